//! Counts the rows of a query among the client buffers until they are freed.
//!
//! A query that runs to its end frees its rows step by step. One that fails or is abandoned cannot
//! take further turns, so the thread `results` frees them if they are many. It also frees long
//! messages, which cannot be freed in parts.

use super::{Pace, QUERY_TIMED_OUT};
use crate::dispatch::NodeContext;
use crate::limits::queries::{
    MESSAGE_FREED_BYTES_MAX, MESSAGES_DISCARDED_BYTES_MAX, RESULTS_DISCARDED_MAX,
    RESULTS_PART_BYTES, RESULTS_PURGED_BYTES_MIN,
};
use bytes::Bytes;
use crabcache_common::free_memory;
use crabcache_engine::engine::Charge;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use tokio::sync::oneshot;

const PRESENT: &str = "only `map` and `drop` take the value";

/// An entry in the queue of the thread `results`.
enum Discarded {
    Value(Box<dyn Send>),
    /// Dropping it tells its receiver that the earlier values are freed.
    Marker(oneshot::Sender<()>),
}

type Queue = SyncSender<Discarded>;

static DISCARDED: OnceLock<Queue> = OnceLock::new();
/// The size of the messages in that queue.
static DISCARDED_BYTES: AtomicUsize = AtomicUsize::new(0);

/// A value with rows, and the charge for their memory.
pub(crate) struct Charged<T: Send + 'static> {
    rows: Option<(T, Charge)>,
    /// The largest size that was measured, in this phase of the query or an earlier one.
    peak_bytes: usize,
}

impl<T: Send + 'static> Charged<T> {
    /// Begins with an empty charge.
    pub(crate) fn new(node: &NodeContext, value: T) -> Charged<T> {
        Charged { rows: Some((value, node.buffers.charge())), peak_bytes: 0 }
    }

    pub(crate) fn charge(&mut self) -> &mut Charge {
        &mut self.rows.as_mut().expect(PRESENT).1
    }

    /// Updates the charge, and fails if it has grown too large.
    pub(crate) fn measure(
        &mut self,
        node: &NodeContext,
        bytes: impl FnOnce(&T) -> usize,
    ) -> Result<(), String> {
        let (value, charge) = self.rows.as_mut().expect(PRESENT);
        let bytes = bytes(value);
        self.peak_bytes = self.peak_bytes.max(bytes);
        node.charge_results(charge, bytes)
    }

    /// Returns the pages of freed rows to the system; call it after each turn. The allocator would
    /// otherwise return those of several turns in one long pause. It visits all of the thread's
    /// pages for this, so a query that never had many rows skips it.
    pub(crate) fn purge(&self) {
        if self.peak_bytes >= RESULTS_PURGED_BYTES_MIN {
            free_memory::return_now();
        }
    }

    /// Lets the thread's other work run if the query's turn is over.
    pub(crate) async fn end_step(&mut self, pace: &mut Pace) -> Result<(), &'static str> {
        if !pace.is_turn_over() {
            return Ok(());
        }
        self.purge();
        pace.end_turn(QUERY_TIMED_OUT).await
    }

    /// Passes the rows and their charge to the next phase of the query.
    pub(crate) fn map<U: Send + 'static>(mut self, next: impl FnOnce(T) -> U) -> Charged<U> {
        let rows = self.rows.take().map(|(value, charge)| (next(value), charge));
        Charged { rows, peak_bytes: self.peak_bytes }
    }
}

impl<T: Send + 'static> Deref for Charged<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.rows.as_ref().expect(PRESENT).0
    }
}

impl<T: Send + 'static> DerefMut for Charged<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.rows.as_mut().expect(PRESENT).0
    }
}

impl<T: Send + 'static> Drop for Charged<T> {
    fn drop(&mut self) {
        if let Some(large) = self.rows.take_if(|(_, charge)| charge.bytes() > RESULTS_PART_BYTES) {
            discard(Box::new(large));
        }
    }
}

/// A message between nodes that is cheap to drop, whatever its length.
pub(crate) struct MessageBuffer<B: AsRef<[u8]> + Default + Into<Bytes>>(pub(crate) B);

impl<B: AsRef<[u8]> + Default + Into<Bytes>> Drop for MessageBuffer<B> {
    fn drop(&mut self) {
        let len = self.0.as_ref().len();
        if len > MESSAGE_FREED_BYTES_MAX
            && DISCARDED_BYTES.load(Relaxed) < MESSAGES_DISCARDED_BYTES_MAX
        {
            DISCARDED_BYTES.fetch_add(len, Relaxed);
            discard(Box::new(QueuedMessage(std::mem::take(&mut self.0).into())));
        }
    }
}

/// A message in the queue, which counts in [`DISCARDED_BYTES`].
struct QueuedMessage(Bytes);

impl Drop for QueuedMessage {
    fn drop(&mut self) {
        DISCARDED_BYTES.fetch_sub(self.0.len(), Relaxed);
    }
}

fn discard(value: Box<dyn Send>) {
    // If the queue is full or its thread could not start, the value is freed here.
    drop(DISCARDED.get_or_init(start_thread).try_send(Discarded::Value(value)));
}

fn start_thread() -> Queue {
    let (queue, discarded): (Queue, _) = sync_channel(RESULTS_DISCARDED_MAX);
    let free = move || {
        for entry in discarded {
            match entry {
                Discarded::Value(value) => {
                    drop(value);
                    // The allocator would leave this to the next thread that allocates.
                    free_memory::return_now();
                }
                Discarded::Marker(marker) => drop(marker),
            }
        }
    };
    if let Err(error) = thread::Builder::new().name("results".into()).spawn(free) {
        tracing::warn!(%error, "cannot start the thread that frees the results of queries");
    }
    queue
}

/// Waits until the rows that were dropped so far are freed, so that the client's next query is not
/// refused because of its previous one.
pub(crate) async fn results_freed() {
    if let Some(queue) = DISCARDED.get() {
        let (marker, dropped) = oneshot::channel::<()>();
        drop(queue.try_send(Discarded::Marker(marker)));
        let _ = dropped.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, Sender, channel};

    /// Occupies the thread that drops it until the sender is gone.
    struct Obstacle(Receiver<()>);

    impl Drop for Obstacle {
        fn drop(&mut self) {
            let _ = self.0.recv();
        }
    }

    /// A message that reports when it is freed.
    struct Reporting(Vec<u8>, Sender<()>);

    impl AsRef<[u8]> for Reporting {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    impl Drop for Reporting {
        fn drop(&mut self) {
            let _ = self.1.send(());
        }
    }

    /// The queue is shared by the whole process, so no other unit test may drop a long message.
    #[tokio::test]
    async fn only_long_messages_wait_to_be_freed_and_only_up_to_the_limit() {
        let (report, freed) = channel();
        let is_freed_at_once = |len: usize| {
            drop(MessageBuffer(Bytes::from_owner(Reporting(vec![0; len], report.clone()))));
            freed.try_recv().is_ok()
        };
        // The second round finds the room that the first one has given back.
        for count in [4, 2] {
            let (release, obstacle) = channel();
            discard(Box::new(Obstacle(obstacle)));
            assert!(is_freed_at_once(MESSAGE_FREED_BYTES_MAX));
            for _ in 0..count {
                assert!(!is_freed_at_once(MESSAGES_DISCARDED_BYTES_MAX / count));
            }
            assert!(is_freed_at_once(MESSAGE_FREED_BYTES_MAX + 1));
            drop(release);
            results_freed().await;
            assert_eq!(freed.try_iter().count(), count);
        }
    }
}
