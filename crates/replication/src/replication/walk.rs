//! Produces an outgoing resync in steps: the group's items with the changes made meanwhile, and
//! then their digest.

use super::{Driver, Host, ResyncId};
use crate::limits::{RESYNC_BATCH_BYTES_MAX, RESYNC_CHUNK_BYTES, RESYNC_COUNT_MS_MAX};
use cluster::control::Position;
use cluster::message::ResyncEnd;
use cluster::record::GroupTime;
use cluster::replication::Input;
use crabcache_engine::engine::{Count, WalkChunk, WalkId, WalkStep};
use crabcache_protocol::command::Time;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Replaces the number of items if they could not be counted, because the group changed all the
/// time.
pub(super) const NOT_COUNTED: u64 = u64::MAX;

/// The progress of a [`super::Task::SendResync`]. Its group must not be
/// [blocked](Driver::is_blocked) during a call.
#[derive(Debug)]
pub struct Walk {
    resync: ResyncId,
    /// The caller passes this to `Engine::end_walk` when it drops the walk.
    pub id: WalkId,
    /// The effects to send next.
    pub chunk: WalkChunk,
    /// The size at which the chunk is complete.
    chunk_bytes: usize,
    /// The size of the changes that wait for the next step. The engine updates it.
    waiting_bytes: Arc<AtomicUsize>,
    /// Once all items are walked: the position and time that they reflect.
    walked: Option<(Position, GroupTime)>,
    /// The digest so far, and the time up to which expiring items are left out of it.
    count: Option<(Count, Time)>,
}

/// What follows a step of a [`Walk`].
#[derive(Debug)]
pub enum Step {
    /// Another step.
    Continue,
    /// Send the chunk and clear it, then take another step.
    Send,
    /// Send this last message.
    End(ResyncEnd),
    /// The resync has failed, because the group changed faster than it was sent.
    Overrun,
}

impl Walk {
    /// Begins to walk the group.
    pub fn begin<H: Host>(driver: &Driver<H>, resync: ResyncId) -> Walk {
        let (id, outgoing) = (driver.engine.begin_walk(resync.1), driver.resyncs.get(&resync));
        let waiting_bytes = outgoing.map(|it| it.waiting_bytes.clone()).unwrap_or_default();
        driver.engine.meter_walk(id, driver.unsent_bytes_max(), waiting_bytes.clone());
        let chunk = WalkChunk::default();
        Walk { resync, id, chunk, chunk_bytes: 0, waiting_bytes, walked: None, count: None }
    }

    /// Whether the next step begins a chunk, which must wait for [`Driver::resync_wait_ns`].
    pub fn begins_chunk(&self) -> bool {
        self.chunk.is_empty() && self.walked.is_none()
    }

    /// Takes one step.
    pub fn advance<H: Host>(&mut self, driver: &mut Driver<H>) -> Step {
        if let Some((position, time)) = self.walked {
            return self.count(driver, position, time);
        }
        let (is_first, before) =
            (self.chunk.is_empty(), self.waiting_bytes.load(Ordering::Relaxed));
        let step = driver.engine.walk_step(self.id, driver.host.wall_time(), &mut self.chunk);
        if is_first {
            // Items get as much of the link as changes do, or busy writers would starve the walk.
            let changes = before.saturating_sub(self.waiting_bytes.load(Ordering::Relaxed));
            self.chunk_bytes = changes + changes.clamp(RESYNC_CHUNK_BYTES, RESYNC_BATCH_BYTES_MAX);
        }
        match step {
            WalkStep::Overrun => Step::Overrun,
            WalkStep::More if self.chunk.len() < self.chunk_bytes => Step::Continue,
            WalkStep::More => Step::Send,
            WalkStep::End { epoch, seq, time } => {
                let ((to, group, id), now) = (self.resync, driver.host.now());
                driver.resyncs.entry(self.resync).and_modify(|it| it.is_walked = true);
                driver.shared().with_core(|core| core.resync_walked(to, group, id, seq, now));
                self.walked = Some((Position { epoch, seq }, time));
                Step::Send
            }
        }
    }

    fn count<H: Host>(&mut self, driver: &mut Driver<H>, at: Position, time: GroupTime) -> Step {
        let (to, group, id) = self.resync;
        let (count, counted) = self.count.get_or_insert_with(|| {
            // Later than any time by which one of the two may have given up an item.
            let counted = Time(driver.host.wall_time().0.max(time.0) + RESYNC_COUNT_MS_MAX);
            (Count::new(group, counted), counted)
        });
        if driver.engine.count_some(count, &driver.digester()) {
            return Step::Continue;
        }
        let digest = count.end().filter(|(seq, _)| *seq == at.seq);
        let (items, digest) = digest.map_or((NOT_COUNTED, 0), |(_, it)| (it.items, it.sum));
        // Do this first, because another thread may receive the reply at any time.
        driver.handle(Input::ResyncSent(to, group, id, at));
        let counted = GroupTime(counted.0);
        Step::End(ResyncEnd { group, id, position: at, time, counted, items, digest })
    }
}
