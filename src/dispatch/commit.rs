//! Decides when the replies of a batch may be sent: after the log and, in synchronous groups, the
//! replicas have what they depend on, and only if the node has kept its lease.

use super::search::IndexRemoval;
use super::{ClientSession, ClusterView, Dispatch, NodeContext, ReplyState};
use crate::limits::{COMMIT_WAIT_MS_MAX, FORWARD_CALL_MS_MAX};
use cluster::control::Position;
use cluster::group_set::GroupSet;
use cluster::record::Seq;
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_engine::engine::Charge;
use crabcache_wal::wal::log::Log;
use std::time::Duration;

/// What must hold before the replies of one or more batches are sent.
#[derive(Debug)]
#[must_use]
pub struct ReplyCondition {
    /// What the replies have had to wait for, if anything.
    waits: Option<Box<Waits>>,
    /// Whether a command wrote on a node of a cluster.
    wrote: bool,
    /// When the first batch began, in monotonic nanoseconds.
    began_nanos: u64,
    /// Counts the reply of another node's script, until this condition is merged or dropped.
    pub(super) held: Option<Box<[Charge; 2]>>,
}

#[derive(Debug, Default)]
struct Waits {
    /// Records that the log has not stored yet.
    records: Vec<(Group, Seq)>,
    /// Records that are not committed yet.
    commits: Vec<CommitWait>,
    /// When the wait for these began.
    since_ms: Option<u64>,
    /// The search indexes of flushes, until they are gone.
    indexes: Vec<IndexRemoval>,
}

/// Which replies wait for the log, besides those of synchronous groups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Logged {
    /// There is no log, or a replica takes over when the process is killed.
    Nothing,
    /// A single node under `wal.policy = async`.
    Writes,
    /// `wal.policy = sync`.
    Everything,
}

impl Logged {
    #[inline]
    pub(super) fn of(node: &NodeContext, is_clustered: bool) -> Logged {
        match node.log.as_deref() {
            Some(log) if log.is_gating() => Logged::Everything,
            Some(log) if !is_clustered && log.holds_replies() => Logged::Writes,
            _ => Logged::Nothing,
        }
    }

    #[inline]
    fn includes(self, writes: bool) -> bool {
        self != Logged::Nothing && (writes || self == Logged::Everything)
    }
}

impl Waits {
    fn poll(&mut self, node: &NodeContext) -> ReplyState {
        let log = node.log.as_deref().filter(|log| log.holds_replies());
        self.records.retain(|&(group, seq)| log.is_some_and(|log| !log.is_stored(group, seq)));
        let is_lost = |log: &Log, &(group, seq): &_| log.is_offline() || log.is_gone(group, seq);
        if log.is_some_and(|log| self.records.iter().any(|record| is_lost(log, record))) {
            return ReplyState::Lost;
        }
        // Under `sync` a reply waits for as long as the disk takes.
        let is_failing = log.is_some_and(|log| log.is_failing() && !log.is_gating());
        if is_failing && !self.records.is_empty() && self.is_late() {
            return ReplyState::Lost;
        }
        while let Some(wait) = self.commits.last() {
            match wait.state(node) {
                ReplyState::Ready => drop(self.commits.pop()),
                ReplyState::Waiting if !self.is_late() => return ReplyState::Waiting,
                ReplyState::Waiting | ReplyState::Lost => return ReplyState::Lost,
            }
        }
        if self.records.is_empty() {
            node.poll_removals(&mut self.indexes)
        } else {
            ReplyState::Waiting
        }
    }

    fn is_late(&mut self) -> bool {
        let now = clock::boot_millis();
        now - *self.since_ms.get_or_insert(now) >= COMMIT_WAIT_MS_MAX
    }
}

/// A record of a synchronous group that a reply depends on.
#[derive(Clone, Copy, Debug)]
struct CommitWait {
    group: Group,
    at: Position,
    /// When the command's batch began.
    began: Millis,
}

impl CommitWait {
    #[inline]
    fn state(&self, node: &NodeContext) -> ReplyState {
        // The log is empty if the group was dropped after the command had unlocked it.
        if self.at.seq == Seq(0) {
            return ReplyState::Lost;
        }
        node.commits.get(self.group).judge(self.at, self.began)
    }
}

impl ClusterView {
    /// Whether any of these groups is synchronous.
    pub(crate) fn has_sync(&self, groups: &GroupSet) -> bool {
        let databases = self.synchronous();
        !databases.is_empty() && groups.iter().any(|group| databases.contains(group.database()))
    }
}

impl NodeContext {
    /// Whether a synchronous group that this node leads can serve at this monotonic time.
    #[inline]
    pub(crate) fn is_open(&self, view: &ClusterView, group: Group, now_nanos: u64) -> bool {
        let epoch = view.topology().holders(group).epoch;
        self.commits.get(group).is_open(epoch, Millis(clock::boot_millis_at(now_nanos)))
    }
}

impl Dispatch<'_> {
    /// Ends the batch at this monotonic time and publishes its statistics.
    #[inline(always)]
    pub(crate) fn commit(mut self, ended_nanos: u64) -> ReplyCondition {
        self.publish_stats(ended_nanos);
        if self.is_sampled {
            self.end_sample();
        }
        self.write_audit_entries();
        if !self.dropped_indexes.get().is_empty() {
            self.wait_for_dropped_indexes();
        }
        self.condition
    }

    #[cold]
    fn wait_for_dropped_indexes(&mut self) {
        self.condition.waits.get_or_insert_default().indexes = self.index_removals();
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
        if self.is_sampled {
            self.add_to_sample(group);
        }
        if self.logged.includes(writes) || self.is_sync(group) {
            self.depend_on(group, seq(), writes);
        }
    }

    #[inline]
    pub(super) fn is_sync(&self, group: Group) -> bool {
        !self.synchronous.is_empty() && self.synchronous.contains(group.database())
    }

    /// Makes the replies wait for a record. Reads wait too, because they may have seen it.
    #[inline(never)]
    fn depend_on(&mut self, group: Group, seq: Seq, writes: bool) {
        let log = self.node.log.as_deref();
        if log.is_some_and(|log| !log.is_stored(group, seq) && log.holds_replies()) {
            self.condition.waits.get_or_insert_default().records.push((group, seq));
        }
        let Some(view) = self.view.filter(|_| self.is_sync(group)) else { return };
        let is_replica_read = self.caller.readonly && !writes && !view.primary_of().contains(group);
        let at = Position { epoch: view.topology().holders(group).epoch, seq };
        let wait = CommitWait { group, at, began: Millis(clock::boot_millis_at(self.began)) };
        if !is_replica_read && wait.state(self.node) != ReplyState::Ready {
            let commits = &mut self.condition.waits.get_or_insert_default().commits;
            commits.pop_if(|last| last.group == group && (Seq(1)..=seq).contains(&last.at.seq));
            commits.push(wait);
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
            let (engine, mut is_replica_read) = (&*self.node.engine, false);
            groups.for_each(|group| {
                is_replica_read |= self.has_readable_replica(group);
                self.touch(group, writes, || engine.log_seq(group), client);
            });
            if is_replica_read {
                self.count_replica_read();
            }
        }
    }

    /// Whether [`Dispatch::touch_groups`] has anything to record.
    #[inline]
    pub(super) fn is_recording(&self, writes: bool) -> bool {
        self.logged.includes(writes)
            || self.view.is_some()
                && (writes
                    || self.is_sampled
                    || !self.synchronous.is_empty()
                    || self.caller.readonly)
    }
}

impl ReplyCondition {
    /// The condition of a batch that begins at this monotonic time and has done nothing yet.
    #[inline]
    pub(crate) fn new(began_nanos: u64) -> ReplyCondition {
        ReplyCondition { waits: None, wrote: false, began_nanos, held: None }
    }

    /// Adds the condition of a later batch.
    pub(crate) fn merge(&mut self, later: ReplyCondition) {
        self.wrote |= later.wrote;
        let Some(mut later) = later.waits else { return };
        let waits = self.waits.get_or_insert_default();
        waits.records.append(&mut later.records);
        waits.commits.append(&mut later.commits);
        waits.indexes.append(&mut later.indexes);
    }

    /// Whether the replies have to wait for the log or for replicas.
    #[inline]
    pub(crate) fn must_wait(&self) -> bool {
        self.waits.is_some()
    }

    /// Whether they still wait for the local log.
    pub(crate) fn needs_log(&self) -> bool {
        self.waits.as_ref().is_some_and(|waits| !waits.records.is_empty())
    }

    /// Whether they still wait for replicas.
    pub(crate) fn needs_replicas(&self) -> bool {
        self.waits.as_ref().is_some_and(|waits| !waits.commits.is_empty())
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
        match self.waits.as_mut().map(|waits| waits.poll(node)) {
            None | Some(ReplyState::Ready) => {}
            Some(state) => return state,
        }
        let view = node.views.load();
        let view = view.as_ref().and_then(|view| view.as_deref());
        let needs_lease = self.wrote || self.must_wait();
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
        if !self.must_wait() {
            return self.poll(node) == ReplyState::Ready;
        }
        let log = node.log.as_deref();
        if self.needs_replicas() {
            node.commits.hurry();
        }
        let synced = async {
            loop {
                let (round, commit_round) = (log.map_or(0, Log::rounds), node.commits.rounds());
                match (self.poll(node), log.filter(|_| self.needs_log())) {
                    (ReplyState::Waiting, Some(log)) => {
                        log.ask(1);
                        log.round_behind(round).await;
                    }
                    (ReplyState::Waiting, None) => node.commits.round_behind(commit_round).await,
                    (state, _) => return state == ReplyState::Ready,
                }
            }
        };
        let longest = Duration::from_millis(FORWARD_CALL_MS_MAX);
        tokio::time::timeout(longest, synced).await.unwrap_or(false)
    }
}
