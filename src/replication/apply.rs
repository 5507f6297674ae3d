//! Applies incoming records to the engine. The shared state is locked only to claim their groups
//! and to report the result, so any number of threads can apply different flows at once.

use super::busy::{SHARD_WAIT, held_with};
use super::messages::Invalid;
use super::prefetch::prefetched;
use super::shared::{Locked, Shared, State, now};
use crate::clock;
use crate::engine::Followed;
use crate::limits::flows::{
    ACK_BYTES, ACK_DELAY_MS_MAX, INLINE_APPLY_NANOS_MAX, INLINE_SHARD_WAIT,
};
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::message::STREAM_SALT;
use cluster::node::NodeId;
use cluster::record::frame::Frame;
use cluster::record::{Header, Record};
use cluster::replication::Claim;
use cluster::slot::Group;
use std::sync::Arc;

/// The sender of records.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) node: NodeId,
    /// The token of their channel; `None` for the node's current stream.
    pub(super) token: Option<u64>,
}

/// The kind of thread that applies records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Applier {
    /// A lane's driver, which gives up instead of waiting.
    Driver,
    /// A thread that may wait. It skips the records of a shard that a long command holds.
    Background,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Done,
    /// The frame must be applied again by [`Applier::Background`].
    Blocked,
}

/// What has become of claimed records.
#[derive(Default)]
struct Outcome {
    progress: Progress,
    applied: Vec<Header>,
    skipped: GroupSet,
    rejected: GroupSet,
    held_shards: Vec<usize>,
}

/// While this exists, no records are applied to some groups. Only the data thread creates it, and
/// never holds it across an await.
#[must_use]
pub(super) struct Exclusion {
    shared: Arc<Shared>,
    before: GroupSet,
}

impl Drop for Exclusion {
    fn drop(&mut self) {
        self.shared.state.lock().excluded = std::mem::take(&mut self.before);
        self.shared.released.notify_all();
    }
}

impl Shared {
    /// Keeps further records away from these groups, and waits for those that are being applied.
    pub(super) fn exclude(self: &Arc<Shared>, groups: &GroupSet) -> Exclusion {
        let mut state = self.state.lock();
        let before = state.excluded.clone();
        state.excluded = before.union(groups);
        while state.core.as_ref().is_some_and(|core| core.is_claimed(groups)) {
            self.released.wait(&mut state);
        }
        Exclusion { shared: self.clone(), before }
    }

    pub(super) fn apply(
        &self,
        origin: Origin,
        frame: &Bytes,
        applier: Applier,
    ) -> Result<Progress, Invalid> {
        let checked = Frame::read(frame, STREAM_SALT).map_err(|error| {
            tracing::warn!(node = origin.node.number(), ?error, "invalid replication records");
            Invalid
        })?;
        let mut records = checked.records().collect();
        let Some(claim) = self.claim(origin, &mut records, applier)? else {
            return Ok(Progress::Blocked);
        };
        let outcome = self.follow(frame, &records, applier);
        let (mut state, now) = (self.lock(), now());
        let core = state.core.as_mut().ok_or(Invalid)?;
        core.end_claim(claim, outcome.applied);
        if !outcome.skipped.is_empty() {
            core.defer(&outcome.skipped);
            state.rejected = state.rejected.union(&outcome.rejected);
            state.held_shards.extend(outcome.held_shards);
            self.has_work.notify_one();
        }
        self.released.notify_all();
        self.note_activity(now);
        let session = &mut state.streams.of(origin.node).session;
        session.unacked_bytes += frame.len();
        if session.unacked_bytes >= ACK_BYTES || now.since(session.acked_at) >= ACK_DELAY_MS_MAX {
            self.acknowledge(&mut state, origin.node);
        } else {
            self.settle(&mut state);
        }
        Ok(outcome.progress)
    }

    /// Acknowledges all applied records now, instead of at the next tick.
    pub(super) fn acknowledge(&self, state: &mut Locked<'_>, node: NodeId) {
        // This comes first, because synchronous groups need `Stored` instead of `Ack`.
        self.advance_commits(state);
        state.core.iter_mut().for_each(|core| core.acknowledge(node));
        state.streams.of(node).session.note_ack();
        self.settle(state);
    }

    /// Returns `None` if a driver would have to wait for the claim.
    fn claim(
        &self,
        Origin { node, token }: Origin,
        records: &mut Vec<Record<'_>>,
        applier: Applier,
    ) -> Result<Option<Claim>, Invalid> {
        let groups: GroupSet = records.iter().map(|record| record.header.group).collect();
        let mut state = self.state.lock();
        while state.core.as_ref().ok_or(Invalid)?.is_claimed(&groups)
            || !state.excluded.intersection(&groups).is_empty()
        {
            match applier {
                Applier::Driver => return Ok(None),
                Applier::Background => self.released.wait(&mut state),
            }
        }
        let accepted = &state.streams.of(node).session.accepted;
        if token.is_some() && token != accepted.as_ref().map(|it| it.token) {
            return Err(Invalid);
        }
        let ready = self.ready_groups(&state);
        Ok(state
            .core
            .as_mut()
            .map(|core| core.claim(node, records, now(), |it| ready.contains(it))))
    }

    /// The groups whose records can be applied now.
    pub(super) fn ready_groups(&self, state: &State) -> GroupSet {
        let ready = state.replicas.difference(&state.rejected);
        let is_free =
            |group: &Group| !state.held_shards.contains(&self.engine.shard_of_group(*group));
        match (self.source.has_space(), state.held_shards.is_empty()) {
            (true, true) => ready,
            (true, false) => ready.iter().filter(is_free).collect(),
            (false, _) => GroupSet::default(),
        }
    }

    fn follow(&self, frame: &Bytes, records: &[Record<'_>], applier: Applier) -> Outcome {
        let (engine, time) = (&*self.engine, clock::now());
        let wait = if applier == Applier::Driver { INLINE_SHARD_WAIT } else { SHARD_WAIT };
        let mut outcome =
            Outcome { applied: Vec::with_capacity(records.len()), ..Outcome::default() };
        let deadline = clock::tick() + INLINE_APPLY_NANOS_MAX;
        for &Record { header, payload } in prefetched(engine, records) {
            if applier == Applier::Driver && clock::tick() > deadline {
                outcome.progress = Progress::Blocked;
                break;
            }
            let group = header.group;
            if outcome.skipped.contains(group)
                || outcome.held_shards.contains(&engine.shard_of_group(group))
            {
                outcome.skipped.insert(group);
                continue;
            }
            match engine.follow_soon(&header, &frame.slice_ref(payload), time, wait) {
                Ok(Some(Followed::Applied | Followed::Known)) => outcome.applied.push(header),
                Ok(None) if applier == Applier::Driver => {
                    outcome.progress = Progress::Blocked;
                    break;
                }
                Ok(None) => {
                    outcome.skipped.insert(group);
                    outcome.held_shards.extend(held_with(engine, group));
                }
                other => {
                    tracing::warn!(
                        group = group.number(),
                        seq = header.seq.0,
                        ?other,
                        "cannot apply a record: the replica needs a full sync"
                    );
                    outcome.skipped.insert(group);
                    outcome.rejected.insert(group);
                }
            }
        }
        outcome
    }
}
