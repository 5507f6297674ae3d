//! Drops the search indexes of flushed databases, as Redis does. The flush is answered only when
//! they are gone, so that its client can create them again through any node.

use crate::catalog::Edit;
use crate::command::{Command, SpaceOp};
use crate::dispatch::{Dispatch, NodeContext};
use crate::wal::commits::Commits;
use cluster::database::DatabaseSet;
use cluster::slot::Group;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

/// Resolves when the indexes of a flush have been dropped, or that has failed.
pub(crate) type IndexRemoval = Shared<BoxFuture<'static, ()>>;

/// Makes held replies check their conditions again.
struct EndRound(Arc<Commits>);

impl Wake for EndRound {
    fn wake(self: Arc<EndRound>) {
        self.0.end_round();
    }
}

impl NodeContext {
    /// The removal of the last flush's indexes, unless it is known to have ended. Definitions
    /// change in order, so it is also the last one to take effect.
    pub(crate) fn pending_index_removal(&self) -> Option<IndexRemoval> {
        self.queries.removal.lock().as_ref().filter(|removal| removal.peek().is_none()).cloned()
    }

    /// Whether a removal that holds back replies has ended. Do not ask again afterwards.
    pub(in crate::dispatch) fn has_removed(&self, removal: &mut IndexRemoval) -> bool {
        let waker = Waker::from(Arc::new(EndRound(self.commits.clone())));
        removal.poll_unpin(&mut Context::from_waker(&waker)).is_ready()
    }
}

impl Dispatch<'_> {
    /// Begins to drop the indexes of the databases that a command has flushed, if any.
    #[inline]
    pub(in crate::dispatch) fn drop_indexes_if_flush(&self, command: &Command<'_>) {
        if let Command::Space(op @ (SpaceOp::Flush | SpaceOp::FlushAll { .. })) = command
            && !self.node.catalog.is_empty()
        {
            self.drop_indexes(self.local_groups(op).iter().map(Group::database).collect());
        }
    }

    #[cold]
    fn drop_indexes(&self, flushed: DatabaseSet) {
        let catalog = &self.node.catalog;
        let indexed = Vec::from_iter(flushed.iter().filter(|it| !catalog.list(*it).is_empty()));
        if indexed.is_empty() {
            return;
        }
        let report = |result: Result<(), String>| {
            if let Err(reason) = result {
                tracing::warn!(reason, "a flush has emptied search indexes but cannot drop them");
            }
        };
        let mut last = self.node.queries.removal.lock();
        *last = Some(catalog.change(Edit::Flush(indexed)).map(report).boxed().shared());
        self.drops_indexes.set(true);
    }
}
