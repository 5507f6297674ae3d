//! Drops the search indexes of flushed databases, as Redis does. The flush is answered only when
//! they are gone, so that its client can create them again through any node. If they cannot be
//! dropped, it gets no reply, like a write that the log has lost. If several primaries share a
//! flush of the spread database, `forward` drops its indexes on the client's node.

use crate::catalog::Edit;
use crate::dispatch::{Dispatch, NodeContext, ReplyState};
use cluster::database::{Database, DatabaseSet};
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_protocol::command::{Command, SpaceOp};
use crabcache_wal::wal::commits::Commits;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// Resolves to whether the indexes of a flush have been dropped.
pub(crate) type IndexRemoval = Shared<BoxFuture<'static, bool>>;

/// Makes held replies check their conditions again.
struct EndRound(Arc<Commits>);

impl Wake for EndRound {
    fn wake(self: Arc<EndRound>) {
        self.0.end_round();
    }
}

impl NodeContext {
    /// The removal of a database's indexes by its last flush, unless it is known to have ended.
    pub(crate) fn pending_index_removal(&self, database: Database) -> Option<IndexRemoval> {
        let removals = self.queries.removals.lock();
        removals.get(&database).map(|(_, it)| it).filter(|it| it.peek().is_none()).cloned()
    }

    /// Forgets the removals that have succeeded, and returns the state of the replies behind them.
    pub(in crate::dispatch) fn poll_removals(
        &self,
        removals: &mut Vec<IndexRemoval>,
    ) -> ReplyState {
        while let Some(removal) = removals.last_mut() {
            let waker = Waker::from(Arc::new(EndRound(self.commits.clone())));
            // A finished future cannot be polled again, but its clone can.
            let unpolled = removal.clone();
            match removal.poll_unpin(&mut Context::from_waker(&waker)) {
                Poll::Pending => return ReplyState::Waiting,
                Poll::Ready(true) => drop(removals.pop()),
                Poll::Ready(false) => {
                    *removal = unpolled;
                    return ReplyState::Lost;
                }
            }
        }
        ReplyState::Ready
    }
}

impl Dispatch<'_> {
    /// After a flush, tells tracking clients to empty their caches, and drops search indexes. A
    /// flush that has failed keeps the indexes, but may have emptied some groups.
    #[inline]
    pub(in crate::dispatch) fn finish_if_flush(&self, command: &Command<'_>, has_succeeded: bool) {
        if let Command::Space(op @ (SpaceOp::Flush | SpaceOp::FlushAll { .. })) = command {
            self.node.tracking.forget_all();
            if has_succeeded && !self.node.catalog.is_empty() {
                self.drop_indexes(&self.local_groups(op));
            }
        }
    }

    #[cold]
    fn drop_indexes(&self, groups: &GroupSet) {
        let catalog = &self.node.catalog;
        let flushed: DatabaseSet = groups.iter().map(Group::database).collect();
        let is_own = |it: &Database| it.is_pinned() || self.scope.is_none();
        let indexed = flushed.iter().filter(is_own).filter(|it| !catalog.list(*it).is_empty());
        let indexed = Vec::from_iter(indexed);
        if indexed.is_empty() {
            return;
        }
        let report = |result: Result<(), String>| {
            if let Err(reason) = &result {
                tracing::warn!(reason, "a flush has emptied search indexes but cannot drop them");
            }
            result.is_ok()
        };
        let mut removals = self.node.queries.removals.lock();
        // Flushes of the same definitions share a pending removal, or a pipeline of them would
        // overflow the queue of changes.
        let version = catalog.stored().version;
        let needs_removal = |database: &Database| {
            removals
                .get(database)
                .is_none_or(|(of, it)| *of != version || it.clone().now_or_never().is_some())
        };
        let new = Vec::from_iter(indexed.iter().copied().filter(needs_removal));
        if !new.is_empty() {
            let removal =
                catalog.change(Edit::flush(new.clone(), groups)).map(report).boxed().shared();
            removals.extend(new.into_iter().map(|database| (database, (version, removal.clone()))));
        }
        self.dropped_indexes.set(self.dropped_indexes.get().iter().chain(indexed).collect());
    }

    /// The removals that this batch's replies wait for. A later flush of a database stands for the
    /// earlier ones, since definitions change in order.
    pub(in crate::dispatch) fn index_removals(&self) -> Vec<IndexRemoval> {
        let removals = self.node.queries.removals.lock();
        self.dropped_indexes
            .get()
            .iter()
            .filter_map(|it| Some(removals.get(&it)?.1.clone()))
            .collect()
    }
}
