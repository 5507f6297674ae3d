//! Applies incoming records to the engine. The shared state is locked only to claim their groups
//! and to report the result, so any number of threads can apply different flows at once.

use super::busy::{SHARD_WAIT, held_with};
use super::commits::advance_commits;
use super::messages::Invalid;
use super::prefetch::prefetched;
use super::{Host, Link, State, settle};
use crate::limits::{INLINE_APPLY_NANOS_MAX, INLINE_SHARD_WAIT, TRICKLE_BYTES_MAX};
use crate::logging::log;
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::message::STREAM_SALT;
use cluster::node::NodeId;
use cluster::record::frame::Frame;
use cluster::record::{Header, Record};
use cluster::replication::Claim;
use cluster::slot::Group;
use crabcache_engine::engine::Followed;
use std::sync::Arc;

/// The sender of records.
#[derive(Clone, Copy)]
pub struct Origin {
    /// The primary.
    pub node: NodeId,
    /// The token of their channel; `None` for the node's current stream.
    pub token: Option<u64>,
}

/// The kind of thread that applies records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Applier {
    /// A thread that also serves clients, and so gives up instead of waiting.
    Worker,
    /// A thread that may wait. It skips the records of a shard that a long command holds.
    Background,
}

/// How far a frame was applied.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Progress {
    /// Each record was applied, or will be requested again.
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

/// While this exists, no records are applied to some groups. Only the driver creates it, and never
/// keeps it beyond a call.
#[must_use]
pub(super) struct Exclusion<H: Host> {
    host: Arc<H>,
    before: GroupSet,
}

impl<H: Host> Exclusion<H> {
    /// Keeps further records away from these groups, and waits for those that are being applied.
    pub(super) fn new(host: &Arc<H>, groups: &GroupSet) -> Exclusion<H> {
        let mut state = host.shared().state.lock();
        let before = state.excluded.clone();
        state.excluded = before.union(groups);
        while state.core.as_ref().is_some_and(|core| core.is_claimed(groups)) {
            host.shared().released.wait(&mut state);
        }
        Exclusion { host: host.clone(), before }
    }
}

impl<H: Host> Drop for Exclusion<H> {
    fn drop(&mut self) {
        self.host.shared().state.lock().excluded = std::mem::take(&mut self.before);
        self.host.shared().released.notify_all();
    }
}

/// Applies the records of a frame, and acknowledges them if that is due. Otherwise that is left to
/// [`acknowledge_when_due`], or to the driver's next turn.
///
/// # Errors
/// When the frame is invalid, or its channel no longer counts.
pub fn apply(
    host: &impl Host,
    origin: Origin,
    frame: &Bytes,
    applier: Applier,
) -> Result<Progress, Invalid> {
    let checked = Frame::read(frame, STREAM_SALT).map_err(|error| {
        log!(WARN, node = origin.node.number(), ?error, "invalid replication records");
        Invalid
    })?;
    let mut records = checked.records().collect();
    let Some(claim) = claim(host, origin, &mut records, applier)? else {
        return Ok(Progress::Blocked);
    };
    let outcome = follow(host, frame, &records, applier);
    let (mut state, now) = (host.lock(), host.now());
    let core = state.core.as_mut().ok_or(Invalid)?;
    core.end_claim(claim, outcome.applied);
    if !outcome.skipped.is_empty() {
        core.defer(&outcome.skipped);
        state.rejected = state.rejected.union(&outcome.rejected);
        state.held_shards.extend(outcome.held_shards);
        host.wake();
    }
    host.shared().released.notify_all();
    let peer = state.peers.of(origin.node);
    peer.unacked_bytes += frame.len();
    if peer.unacked_bytes > TRICKLE_BYTES_MAX {
        host.note_activity(now);
    }
    if peer.ack_due_in(now) == Some(0) {
        acknowledge(host, &mut state, origin.node);
    } else {
        settle(host, &mut state);
    }
    Ok(outcome.progress)
}

/// Acknowledges the applied records if that is due. If it is not, returns in how many milliseconds
/// to call this again.
pub fn acknowledge_when_due<H: Host>(
    host: &H,
    state: &mut State<H::Link>,
    node: NodeId,
) -> Option<u64> {
    match state.peers.of(node).ack_due_in(host.now())? {
        0 => acknowledge(host, state, node),
        left => return Some(left),
    }
    None
}

/// Acknowledges all applied records now.
pub fn acknowledge<H: Host>(host: &H, state: &mut State<H::Link>, node: NodeId) {
    // This comes first, because synchronous groups need `Stored` instead of `Ack`.
    advance_commits(host, state);
    state.core.iter_mut().for_each(|core| core.acknowledge(node));
    state.peers.of(node).note_ack(host.now());
    settle(host, state);
}

/// Returns `None` if a worker would have to wait for the claim.
fn claim(
    host: &impl Host,
    Origin { node, token }: Origin,
    records: &mut Vec<Record<'_>>,
    applier: Applier,
) -> Result<Option<Claim>, Invalid> {
    let groups: GroupSet = records.iter().map(|record| record.header.group).collect();
    let mut state = host.shared().state.lock();
    while state.core.as_ref().ok_or(Invalid)?.is_claimed(&groups)
        || !state.excluded.intersection(&groups).is_empty()
    {
        match applier {
            Applier::Worker => return Ok(None),
            Applier::Background => host.shared().released.wait(&mut state),
        }
    }
    if token.is_some_and(|token| !state.peers.of(node).link.accepts(token)) {
        return Err(Invalid);
    }
    let ready = ready_groups(host, &state);
    Ok(state
        .core
        .as_mut()
        .map(|core| core.claim(node, records, host.now(), |it| ready.contains(it))))
}

/// The groups whose records can be applied now.
pub(super) fn ready_groups<H: Host>(host: &H, state: &State<H::Link>) -> GroupSet {
    let ready = state.replicas.difference(&state.rejected);
    let is_free =
        |group: &Group| !state.held_shards.contains(&host.shared().engine.shard_of_group(*group));
    match (host.log_has_space(), state.held_shards.is_empty()) {
        (true, true) => ready,
        (true, false) => ready.iter().filter(is_free).collect(),
        (false, _) => GroupSet::default(),
    }
}

fn follow(host: &impl Host, frame: &Bytes, records: &[Record<'_>], applier: Applier) -> Outcome {
    let (engine, time) = (&*host.shared().engine, host.wall_time());
    let wait = if applier == Applier::Worker { INLINE_SHARD_WAIT } else { SHARD_WAIT };
    let mut outcome = Outcome { applied: Vec::with_capacity(records.len()), ..Outcome::default() };
    let deadline = host.coarse_nanos() + INLINE_APPLY_NANOS_MAX;
    for &Record { header, payload } in prefetched(engine, records) {
        if applier == Applier::Worker && host.coarse_nanos() > deadline {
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
        match host.follow(&header, &frame.slice_ref(payload), time, wait) {
            Ok(Some(Followed::Applied | Followed::Known)) => outcome.applied.push(header),
            Ok(None) if applier == Applier::Worker => {
                outcome.progress = Progress::Blocked;
                break;
            }
            Ok(None) => {
                outcome.skipped.insert(group);
                outcome.held_shards.extend(held_with(host, group));
            }
            other => {
                log!(
                    WARN,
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
