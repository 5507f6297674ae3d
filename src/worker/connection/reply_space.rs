//! Delays the next forwarded request of a client that has not read its long replies. The size of a
//! reply is known only when it has arrived, so the previous one serves as the estimate.

use super::Connection;
use crate::limits::{FORWARD_FRAME_BYTES_MAX, FORWARD_STEP_MS_MAX, FORWARD_STEP_MS_MIN};
use crabcache_common::clock;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

impl Connection {
    /// Waits until another reply of `len` bytes is likely to fit into the node's buffers, or else
    /// until the socket's buffer is empty and can take it.
    pub(super) async fn make_space_for_reply(&mut self, len: usize) -> io::Result<()> {
        if self.is_full() || self.must_drain(len) {
            // From here on, the time depends on how fast the client reads.
            self.stop_timer();
            self.flush().await?;
        }
        if !self.must_drain(len) {
            return Ok(());
        }
        let _waiting = self.waiting();
        let (mut undelivered, mut progress_ms) = (usize::MAX, 0);
        while self.must_drain(len) {
            // The write timeout applies to a client that stops reading, not to a slow one.
            let (left, now_ms) = (self.socket.undelivered_bytes(), clock::boot_millis());
            if left < undelivered {
                (undelivered, progress_ms) = (left, now_ms);
            }
            let waited_ms = now_ms - progress_ms;
            let limit = self.state.rare.settings.write;
            if !limit.is_zero() && Duration::from_millis(waited_ms) > limit {
                self.metrics().connections_timed_out.add(1);
                return Err(io::ErrorKind::TimedOut.into());
            }
            // The client may write its whole pipeline before it reads.
            let failed = poll_fn(|cx| {
                self.note(self.worker.connections.poll_ready(self.index(), cx));
                self.poll_early(cx).err().map_or(Poll::Pending, Poll::Ready)
            });
            let step_ms = (waited_ms / 2).clamp(FORWARD_STEP_MS_MIN, FORWARD_STEP_MS_MAX);
            if let Ok(error) = tokio::time::timeout(Duration::from_millis(step_ms), failed).await {
                return Err(error);
            }
        }
        Ok(())
    }

    /// All clients that wait for other nodes may get such a reply at the same time.
    fn must_drain(&self, len: usize) -> bool {
        let (shared, others) =
            (&self.worker.shared, self.worker.forwarding.get().saturating_sub(1));
        len > FORWARD_FRAME_BYTES_MAX
            && len * others * shared.load.active() > shared.buffers_left().for_answers()
            && !self.socket.is_ended()
            && !self.socket.is_delivered()
    }
}
