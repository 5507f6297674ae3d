//! Divides the time of a query into turns, and ends it at its timeout.

use super::{MessageBuffer, QUERY_TIMED_OUT};
use crate::dispatch::NodeContext;
use crate::limits::queries::{
    QUERY_GRACE_MS, QUERY_MS_DEFAULT, QUERY_MS_MAX, QUERY_QUEUE_PERCENT, QUERY_RETRY_MS,
    QUERY_TURN_NANOS, RESULTS_PART_BYTES,
};
use crabcache_common::clock;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The clock of one query. Its times are monotonic nanoseconds.
pub(crate) struct Pace {
    began: u64,
    turn_began: u64,
    timeout_ms: u64,
}

impl Pace {
    pub(crate) fn new(timeout_ms: Option<u64>) -> Pace {
        let default = || clock::timeout_ms("QUERY_MS_DEFAULT", QUERY_MS_DEFAULT);
        let timeout_ms = timeout_ms.map_or_else(default, |ms| ms.min(QUERY_MS_MAX));
        let began = clock::monotonic_nanos();
        Pace { began, turn_began: began, timeout_ms }
    }

    pub(crate) fn elapsed_ms(&self) -> u64 {
        clock::monotonic_nanos().saturating_sub(self.began) / 1_000_000
    }

    pub(super) fn is_half_over(&self) -> bool {
        self.elapsed_ms() >= self.timeout_ms / 2
    }

    pub(super) fn is_turn_over(&self) -> bool {
        clock::monotonic_nanos().saturating_sub(self.turn_began) >= QUERY_TURN_NANOS
    }

    /// Lets the thread's other work run, and fails with `error` if the time is up afterwards.
    pub(super) async fn end_turn(&mut self, error: &'static str) -> Result<(), &'static str> {
        Pace::yield_turn().await;
        self.begin_turn(error)
    }

    /// Appends encoded results to a buffer, in turns if they are long. Both copies count among the
    /// node's buffers meanwhile.
    pub(crate) async fn append(node: &NodeContext, out: &mut Vec<u8>, results: Vec<u8>) {
        let results = MessageBuffer(results);
        let (mut pace, mut charge) = (Pace::new(Some(QUERY_MS_MAX)), node.buffers.charge());
        charge.set(2 * results.0.len());
        out.reserve(results.0.len());
        for piece in results.0.chunks(RESULTS_PART_BYTES) {
            out.extend_from_slice(piece);
            if pace.is_turn_over() {
                // The caller's own clock decides whether the query has timed out.
                let _ = pace.end_turn(QUERY_TIMED_OUT).await;
            }
        }
    }

    /// Returns to the event loop once. Unlike Tokio's `yield_now`, this also works for the tasks of
    /// lanes, which no runtime polls.
    pub(crate) async fn yield_turn() {
        let mut has_yielded = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Pauses before another attempt, and fails with `error` if no time is left for one.
    pub(crate) async fn sleep(&mut self, error: &'static str) -> Result<(), &'static str> {
        tokio::time::sleep(Duration::from_millis(QUERY_RETRY_MS)).await;
        self.begin_turn(error)
    }

    /// Waits for other nodes until shortly after the timeout.
    pub(crate) async fn wait_for<T>(
        &mut self,
        replies: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        let replies =
            tokio::time::timeout(self.until(self.timeout_ms + QUERY_GRACE_MS), replies).await;
        self.turn_began = clock::monotonic_nanos();
        replies.map_err(|_| QUERY_TIMED_OUT)
    }

    /// The time that is left until the query has lasted this long.
    fn until(&self, elapsed_ms: u64) -> Duration {
        Duration::from_millis(elapsed_ms.saturating_sub(self.elapsed_ms()))
    }

    /// Waits for a permit while there is enough time left to use it.
    pub(super) async fn acquire<'a>(
        &mut self,
        slots: &'a Semaphore,
    ) -> Result<SemaphorePermit<'a>, &'static str> {
        if let Ok(permit) = slots.try_acquire() {
            return Ok(permit);
        }
        let left = self.until(self.timeout_ms * QUERY_QUEUE_PERCENT / 100);
        let permit = tokio::time::timeout(left, slots.acquire()).await;
        self.begin_turn(QUERY_TIMED_OUT)?;
        permit.ok().and_then(Result::ok).ok_or(QUERY_TIMED_OUT)
    }

    fn begin_turn(&mut self, error: &'static str) -> Result<(), &'static str> {
        self.turn_began = clock::monotonic_nanos();
        if self.elapsed_ms() < self.timeout_ms { Ok(()) } else { Err(error) }
    }
}
