//! Decides when the replies of a batch may be sent: after the log has synced what they depend on,
//! and only if the node has kept its lease.

use super::{ClientSession, ClusterView, Dispatch, NodeContext};
use crate::limits::FORWARD_CALL_MS_MAX;
use cluster::record::Seq;
use cluster::slot::Group;
use std::time::Duration;

/// What must hold before the replies of one or more batches are sent.
#[derive(Debug)]
#[must_use]
pub struct ReplyCondition {
    /// Records that the replies depend on and that are not on disk yet.
    records: Vec<(Group, Seq)>,
    /// Whether there were such records.
    had_records: bool,
    /// Whether a command wrote on a node of a cluster.
    wrote: bool,
    /// When the first batch began, in monotonic nanoseconds.
    began_nanos: u64,
}

/// Whether replies may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyState {
    /// Yes.
    Ready,
    /// Not before another round of the log.
    Waiting,
    /// Never. The node has lost its lease, dropped a group or restarted its log, so it is unknown
    /// whether the writes took effect.
    Lost,
}

impl Dispatch<'_> {
    /// Ends the batch at this monotonic time and publishes its statistics.
    #[inline(always)]
    pub(crate) fn commit(mut self, ended_nanos: u64) -> ReplyCondition {
        self.publish_stats(ended_nanos);
        self.write_audit_entries();
        self.condition
    }

    /// Records that a command has used a group. `seq` returns the group's last record.
    #[inline]
    pub(super) fn touch(
        &mut self,
        group: Group,
        writes: bool,
        seq: impl FnOnce() -> Seq,
        client: &mut (impl ClientSession + ?Sized),
    ) {
        if self.view.is_some() && writes {
            self.condition.wrote = true;
            client.note_write(group);
        }
        if let Some(log) = self.log {
            // Reads wait too, because they may have seen a write that is not durable.
            let seq = seq();
            if !log.is_durable(group, seq) {
                self.condition.records.push((group, seq));
                self.condition.had_records = true;
            }
        }
    }

    /// Like [`Dispatch::touch`], for groups whose shards are no longer locked.
    #[inline]
    pub(super) fn touch_groups(
        &mut self,
        groups: impl Iterator<Item = Group>,
        writes: bool,
        client: &mut dyn ClientSession,
    ) {
        if self.is_recording(writes) {
            let engine = &*self.node.engine;
            groups.for_each(|group| self.touch(group, writes, || engine.log_seq(group), client));
        }
    }

    /// Whether [`Dispatch::touch`] has anything to record.
    #[inline]
    pub(super) fn is_recording(&self, writes: bool) -> bool {
        self.log.is_some() || self.view.is_some() && writes
    }
}

impl ReplyCondition {
    /// The condition of a batch that begins at this monotonic time and has done nothing yet.
    #[inline]
    pub(crate) fn new(began_nanos: u64) -> ReplyCondition {
        ReplyCondition { records: Vec::new(), had_records: false, wrote: false, began_nanos }
    }

    /// Adds the condition of a later batch.
    pub(crate) fn merge(&mut self, mut later: ReplyCondition) {
        self.records.append(&mut later.records);
        self.had_records |= later.had_records;
        self.wrote |= later.wrote;
    }

    /// Whether the replies have to wait for the log.
    #[inline]
    pub(crate) fn needs_log(&self) -> bool {
        self.had_records
    }

    /// Whether the lease lapsed after a write, so that another node may have been primary.
    #[inline]
    pub(crate) fn wrote_without_lease(&self, view: &ClusterView, now_nanos: u64) -> bool {
        self.wrote && !view.was_leased(self.began_nanos, now_nanos)
    }

    /// Whether the caller has to slow down, because it wrote while replicas lag.
    #[inline]
    pub(crate) fn is_throttled(&self, node: &NodeContext) -> bool {
        self.wrote && node.pressure.is_on()
    }

    /// Whether the replies may be sent now.
    pub(crate) fn poll(&mut self, node: &NodeContext) -> ReplyState {
        if let Some(log) = node.log.as_deref().filter(|log| log.is_gating()) {
            self.records.retain(|&(group, seq)| !log.is_durable(group, seq));
            if self.records.iter().any(|&(group, seq)| log.is_gone(group, seq)) {
                return ReplyState::Lost;
            }
            if !self.records.is_empty() {
                return ReplyState::Waiting;
            }
        }
        let view = node.views.load();
        let view = view.as_ref().and_then(|view| view.as_deref());
        let needs_lease = self.wrote || self.had_records;
        match view.filter(|_| needs_lease) {
            Some(view) if !view.was_leased_since(self.began_nanos) => ReplyState::Lost,
            Some(_) | None => ReplyState::Ready,
        }
    }

    /// Waits, for a limited time, until the replies may be sent. Returns whether they may. For
    /// tasks; workers poll the conditions of all their connections after each round of the log.
    pub(crate) async fn wait(mut self, node: &NodeContext) -> bool {
        if self.is_throttled(node) {
            node.pressure.pass().await;
        }
        let Some(log) = node.log.as_deref().filter(|_| self.needs_log()) else {
            return self.poll(node) == ReplyState::Ready;
        };
        let synced = async {
            loop {
                let round = log.rounds();
                match self.poll(node) {
                    ReplyState::Waiting => log.ask(1),
                    state => return state == ReplyState::Ready,
                }
                log.round_behind(round).await;
            }
        };
        let longest = Duration::from_millis(FORWARD_CALL_MS_MAX);
        tokio::time::timeout(longest, synced).await.unwrap_or(false)
    }
}
