//! Carries the copies of whole groups over streams, while the driver produces and applies them.

use super::drive::{Drive, RETRY};
use super::streams::RESYNC;
use crate::limits;
use bytes::Bytes;
use cluster::message::{Message, ResyncBegin, ResyncChunk};
use cluster::node::NodeId;
use cluster::record::Epoch;
use crabcache_common::clock;
use crabcache_control::peer::{PeerError, Receiver, Sender};
use crabcache_engine::engine::{Engine, WalkChunk, WalkId};
use crabcache_replication::limits::RESYNC_CHUNK_BYTES;
use crabcache_replication::replication::{IncomingResync, Invalid, Next, ResyncId, Step, Walk};
use crabcache_wal::wal::snapshot::chunk;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::sleep;

/// Ends a walk in the engine when it is dropped.
struct EndWalk(Arc<Engine>, WalkId);

impl Drop for EndWalk {
    fn drop(&mut self) {
        let (engine, id) = (self.0.clone(), self.1);
        let is_held = engine.try_lock(engine.shard_of_group(id.group)).is_none();
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if is_held => drop(runtime.spawn_blocking(move || engine.end_walk(id))),
            _ => engine.end_walk(id),
        }
    }
}

/// Sends a copy of a group.
pub(super) async fn send(drive: Rc<Drive>, resync: ResyncId, epoch: Epoch) {
    let (to, group, _) = resync;
    let sent = walk(&drive, resync, epoch).await;
    if let Err(error) = &sent {
        tracing::debug!(node = to.number(), group = group.number(), ?error, "a full sync failed");
    }
    drive.sending.borrow_mut().remove(&resync);
    drive.call(|driver| driver.resync_ended(resync, sent.is_ok()));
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

async fn walk(drive: &Rc<Drive>, resync: ResyncId, epoch: Epoch) -> Result<Sender, Failed> {
    let (to, group, id) = resync;
    let time = Duration::from_millis(limits::REPLICATION_OPEN_MS_MAX);
    let sender = drive.endpoint.open(to, RESYNC, time).await?;
    say(&sender, &Message::ResyncBegin(ResyncBegin { group, epoch, id })).await?;
    drive.shard_turn(group).await;
    let (mut walk, mut took_ns) = (drive.call(|driver| Walk::begin(driver, resync)), 0);
    let _end = EndWalk(drive.shared.driver.engine.clone(), walk.id);
    loop {
        // All waiting copies wake together. The first one must pay for its chunk before it yields,
        // or the others would pass too, and their chunks would reach the receiver in one burst.
        if walk.begins_chunk() {
            wait_for_turn(drive, resync).await;
        }
        drive.shard_turn(group).await;
        // This excludes time in which other threads have the CPU.
        let begun = clock::thread_nanos();
        let step = drive.call(|driver| walk.advance(driver));
        took_ns += clock::thread_nanos() - begun;
        match step {
            Step::Continue => {}
            Step::Send => {
                note_spent(drive, resync, std::mem::take(&mut took_ns), 0);
                send_chunk(drive, &sender, resync, &walk.chunk).await?;
                walk.chunk.clear();
            }
            Step::End(end) => {
                say(&sender, &Message::ResyncEnd(end)).await?;
                return Ok(sender);
            }
            Step::Overrun => return Err(Failed::Overrun),
        }
        if walk.chunk.is_empty() || took_ns > limits::RESYNC_TURN_NANOS_MAX {
            yield_now().await;
        }
    }
}

/// Waits until another part of a copy may be sent, and checks the limit now and then.
async fn wait_for_turn(drive: &Rc<Drive>, resync: ResyncId) {
    let most = Duration::from_millis(limits::RESYNC_LOOK_MS);
    while let wait_ns @ 1.. = drive.call(|it| it.resync_wait_ns(resync, clock::monotonic_nanos())) {
        sleep(Duration::from_nanos(wait_ns).min(most)).await;
    }
}

fn note_spent(drive: &Rc<Drive>, resync: ResyncId, took_ns: u64, bytes: usize) {
    drive.call(|driver| driver.resync_spent(resync, clock::monotonic_nanos(), took_ns, bytes));
}

/// Sends the result of a walk. Large values are sent in pieces, at the pace of copies.
async fn send_chunk(
    drive: &Rc<Drive>,
    sender: &Sender,
    resync: ResyncId,
    walked: &WalkChunk,
) -> Result<(), PeerError> {
    let (_, group, id) = resync;
    let mut values = walked.values.iter().map(|(_, value)| value);
    for payload in chunk::split(walked, RESYNC_CHUNK_BYTES) {
        let mut parts =
            vec![message(&Message::ResyncChunk(ResyncChunk { group, id, payload: &[] }))];
        // Every second part is a large value, which is not copied.
        parts.extend(payload.into_iter().enumerate().map(|(i, part)| {
            let value = if i % 2 == 1 { values.next() } else { None };
            value.cloned().unwrap_or_else(|| Bytes::copy_from_slice(part))
        }));
        if parts.len() <= 2 {
            note_spent(drive, resync, 0, parts.last().map_or(0, Bytes::len));
            sender.send(&parts).await?;
            continue;
        }
        let turn = async |bytes: usize| {
            wait_for_turn(drive, resync).await;
            note_spent(drive, resync, bytes as u64 / limits::RESYNC_BYTES_PER_NS, bytes);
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
pub(super) async fn receive(drive: Rc<Drive>, from: NodeId, mut receiver: Receiver) {
    let (mut incoming, mut is_refused) = (IncomingResync::new(from), false);
    let make_room = || drive.shared.make_room_for_arrivals();
    while !is_refused && let Ok(Some(body)) = receiver.next_with(make_room).await {
        incoming.push(body);
        is_refused = take_message(&drive, &mut incoming).await.is_err();
    }
    drive.call(|driver| incoming.end(driver, is_refused));
}

/// Returns when an incoming resync can take its next message.
async fn take_message(drive: &Rc<Drive>, incoming: &mut IncomingResync) -> Result<(), Invalid> {
    let mut has_yielded = false;
    loop {
        match drive.call(|driver| incoming.advance(driver))? {
            Next::Message if has_yielded => return Ok(()),
            Next::Message | Next::Step => yield_now().await,
            Next::Decision => sleep(Duration::from_millis(limits::DISCARD_POLL_MS)).await,
            Next::Shard => sleep(RETRY).await,
        }
        has_yielded = true;
    }
}
