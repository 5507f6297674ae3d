//! Copies whole groups: walks them on the sending side, and receives the result on the other.
//! Decides neither which groups nor when.

use super::drive::{Drive, ResyncId};
use super::incoming::Next;
use super::streams::RESYNC;
use super::unsent_bytes_max;
use crate::clock;
use crate::command::Time;
use crate::engine::{Count, Engine, WalkChunk, WalkId, WalkStep};
use crate::limits;
use crate::peer::{PeerError, Receiver, Sender};
use crate::wal::snapshot::chunk;
use bytes::Bytes;
use cluster::control::Position;
use cluster::message::{Message, ResyncBegin, ResyncChunk, ResyncEnd};
use cluster::node::NodeId;
use cluster::record::{Epoch, GroupTime, Seq};
use cluster::replication::Digest;
use cluster::slot::Group;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Replaces the number of items if they could not be counted, because the group changed all the
/// time.
pub(super) const NOT_COUNTED: u64 = u64::MAX;

/// A walk, which ends when this is dropped.
struct Walk {
    engine: Arc<Engine>,
    id: WalkId,
}

impl Drop for Walk {
    fn drop(&mut self) {
        let (engine, id) = (self.engine.clone(), self.id);
        let is_held = engine.try_lock(engine.shard_of_group(id.group)).is_none();
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if is_held => drop(runtime.spawn_blocking(move || engine.end_walk(id))),
            _ => engine.end_walk(id),
        }
    }
}

/// Sends a copy of a group. `waiting` receives the size of the changes that are yet to be sent.
pub(super) async fn send(drive: Drive, resync: ResyncId, epoch: Epoch, waiting: Arc<AtomicUsize>) {
    let (to, group, _) = resync;
    let sent = walk(&drive, resync, epoch, waiting).await;
    if let Err(error) = &sent {
        tracing::debug!(node = to.number(), group = group.number(), ?error, "a full sync failed");
    }
    drive.resync_ended(resync, sent.is_ok());
    if let Ok(sender) = sent {
        // The other side reports the result, or the copy times out.
        let _ = sender.finish().await;
    }
}

/// Why a copy was not sent.
#[derive(Debug)]
enum Failed {
    Peer(#[expect(dead_code, reason = "told in the log")] PeerError),
    /// The group changed faster than it could be sent.
    Overrun,
}

impl From<PeerError> for Failed {
    fn from(error: PeerError) -> Failed {
        Failed::Peer(error)
    }
}

async fn walk(
    drive: &Drive,
    resync: ResyncId,
    epoch: Epoch,
    waiting: Arc<AtomicUsize>,
) -> Result<Sender, Failed> {
    let (to, group, id) = resync;
    let (endpoint, engine) = (drive.endpoint(), drive.engine());
    let time = Duration::from_millis(limits::REPLICATION_OPEN_MS_MAX);
    let sender = endpoint.open(to, RESYNC, time).await?;
    say(&sender, &Message::ResyncBegin(ResyncBegin { group, epoch, id })).await?;
    drive.shard_turn(group).await;
    let walk = Walk { id: engine.begin_walk(group), engine: engine.clone() };
    engine.meter_walk(walk.id, unsent_bytes_max(&engine), waiting.clone());
    let (mut chunk, mut took_ns, mut chunk_bytes) = (WalkChunk::default(), 0, 0);
    loop {
        // All waiting copies wake together. The first one must pay for its chunk before it yields,
        // or the others would pass too, and their chunks would reach the receiver in one burst.
        if chunk.is_empty() {
            drive.resync_turn(resync).await;
        }
        drive.shard_turn(group).await;
        // This excludes time in which other threads have the CPU.
        let begun = clock::thread_nanos();
        let (is_first, before) = (chunk.is_empty(), waiting.load(Ordering::Relaxed));
        let step = engine.walk_step(walk.id, clock::now(), &mut chunk);
        if is_first {
            // Items get as much of the link as changes do, or busy writers would starve the walk.
            let changes = before.saturating_sub(waiting.load(Ordering::Relaxed));
            chunk_bytes =
                changes + changes.clamp(limits::RESYNC_CHUNK_BYTES, limits::RESYNC_BATCH_BYTES_MAX);
        }
        if let WalkStep::End { seq, .. } = step {
            drive.resync_walked(resync, seq);
        }
        took_ns += clock::thread_nanos() - begun;
        if step == WalkStep::Overrun {
            return Err(Failed::Overrun);
        }
        let is_end = matches!(step, WalkStep::End { .. });
        if is_end || chunk.len() >= chunk_bytes {
            drive.resync_spent(resync, std::mem::take(&mut took_ns), 0);
            send_chunk(drive, &sender, resync, &chunk).await?;
            chunk.clear();
        }
        if let WalkStep::End { epoch, seq, time } = step {
            let position = Position { epoch, seq };
            // Later than any time by which one of the two may have given up an item.
            let latest = clock::now().0.max(time.0);
            let counted = Time(latest + limits::RESYNC_COUNT_MS_MAX);
            let (items, digest) = count(drive, &engine, position, group, counted).await;
            let counted = GroupTime(counted.0);
            let end = ResyncEnd { group, id, position, time, counted, items, digest };
            // Do this first, because a worker may receive the reply at any time.
            drive.resync_sent(resync, position);
            say(&sender, &Message::ResyncEnd(end)).await?;
            return Ok(sender);
        }
        if chunk.is_empty() || took_ns > limits::RESYNC_TURN_NANOS_MAX {
            tokio::task::yield_now().await;
        }
    }
}

/// Digest of the items in the group that expire after `time`, at this record of its log, if the
/// group is still there.
async fn count(
    drive: &Drive,
    engine: &Engine,
    at: Position,
    group: Group,
    time: Time,
) -> (u64, u128) {
    match counted(drive, engine, group, time).await {
        Some((seq, digest)) if seq == at.seq => (digest.items, digest.sum),
        _ => (NOT_COUNTED, 0),
    }
}

/// Digest of the items in a group that expire after `time`. Other work can run in between.
pub(super) async fn counted(
    drive: &Drive,
    engine: &Engine,
    group: Group,
    time: Time,
) -> Option<(Seq, Digest)> {
    let (mut count, digester) = (Count::new(group, time), drive.digester());
    drive.shard_turn(group).await;
    while engine.count_some(&mut count, &digester) {
        tokio::task::yield_now().await;
        drive.shard_turn(group).await;
    }
    count.end()
}

/// Sends the result of a walk. Large values are sent in pieces, at the pace of copies.
async fn send_chunk(
    drive: &Drive,
    sender: &Sender,
    resync: ResyncId,
    walked: &WalkChunk,
) -> Result<(), PeerError> {
    let (_, group, id) = resync;
    let mut values = walked.values.iter().map(|(_, value)| value);
    for payload in chunk::split(walked, limits::RESYNC_CHUNK_BYTES) {
        let mut parts =
            vec![message(&Message::ResyncChunk(ResyncChunk { group, id, payload: &[] }))];
        // Every second part is a large value, which is not copied.
        parts.extend(payload.into_iter().enumerate().map(|(i, part)| {
            let value = if i % 2 == 1 { values.next() } else { None };
            value.cloned().unwrap_or_else(|| Bytes::copy_from_slice(part))
        }));
        if parts.len() <= 2 {
            drive.resync_spent(resync, 0, parts.last().map_or(0, Bytes::len));
            sender.send(&parts).await?;
            continue;
        }
        let turn = async |bytes: usize| {
            drive.resync_turn(resync).await;
            drive.resync_spent(resync, bytes as u64 / limits::RESYNC_BYTES_PER_NS, bytes);
        };
        sender.send_in_turns(&parts, limits::RESYNC_PIECE_BYTES, turn).await?;
    }
    Ok(())
}

async fn say(sender: &Sender, of: &Message<'_>) -> Result<(), PeerError> {
    sender.send(&[message(of)]).await
}

fn message(of: &Message<'_>) -> Bytes {
    of.to_bytes().into()
}

/// Receives a copy of a group.
pub(super) async fn receive(drive: Drive, from: NodeId, mut receiver: Receiver) {
    let (mut begun, mut refused) = (None, false);
    while let Ok(Some(body)) = receiver.next().await {
        refused = take_message(&drive, from, &body, &mut begun).await.is_err();
        if refused {
            break;
        }
    }
    if let Some((group, id)) = begun {
        drive.resync_over(from, group, id, refused);
    }
}

/// Handles a message of an incoming resync. The first one sets `begun`.
async fn take_message(
    drive: &Drive,
    from: NodeId,
    body: &Bytes,
    begun: &mut Option<(Group, u64)>,
) -> Result<(), ()> {
    let message = Message::decode(body).map_err(drop)?;
    let (group, id) = match message {
        Message::ResyncBegin(ResyncBegin { group, id, .. }) => *begun.insert((group, id)),
        Message::ResyncChunk(ResyncChunk { group, id, .. })
        | Message::ResyncEnd(ResyncEnd { group, id, .. }) => (group, id),
        _ => return Err(()),
    };
    drive.shard_turn(group).await;
    drive.change_replica(group, |inner| inner.resync_message(from, message, body))?;
    apply_buffered(drive, (from, group, id)).await
}

/// Returns when an incoming resync can take its next message.
async fn apply_buffered(drive: &Drive, (from, group, id): ResyncId) -> Result<(), ()> {
    let deadline = clock::boot_millis() + limits::DISCARD_WAIT_MS_MAX;
    let mut has_yielded = false;
    loop {
        drive.shard_turn(group).await;
        match drive.advance_resync(from, group, id)? {
            Next::Message if has_yielded => return Ok(()),
            Next::Message | Next::Step => tokio::task::yield_now().await,
            Next::Decision if clock::boot_millis() >= deadline => return Err(()),
            Next::Decision => {
                tokio::time::sleep(Duration::from_millis(limits::DISCARD_POLL_MS)).await
            }
        }
        has_yielded = true;
    }
}
