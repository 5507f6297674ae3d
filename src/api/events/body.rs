//! The endless body of a stream. The connection asks for a piece only when it can send it, so a
//! client that does not read falls behind in the shared log and holds no queue.

use super::access::Access;
use super::framing::{Format, Output};
use crate::api::buffers::Reservation;
use crate::limits::streams::{KEEP_ALIVE_MS, RETRY_MS_MAX, RETRY_MS_MIN};
use crate::messages::streams::{Entry, EventStream, GapReason};
use crate::worker::StreamClient;
use axum::body::Body;
use bytes::Bytes;
use crabcache_common::acl::ConnectionPermit;
use crabcache_common::clock;
use futures_util::stream::unfold;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

struct Source {
    stream: EventStream,
    format: Format,
    access: Access,
    client: StreamClient,
    reservation: Reservation,
    /// They count the stream as a connection of its user and as a stream of the port.
    _permits: (ConnectionPermit, OwnedSemaphorePermit),
    output: Output,
    /// Whether `output` has the last event.
    is_ending: bool,
}

pub(super) fn new(
    stream: EventStream,
    format: Format,
    access: Access,
    client: StreamClient,
    reservation: Reservation,
    _permits: (ConnectionPermit, OwnedSemaphorePermit),
) -> Body {
    let mut output = Output::default();
    let retry_ms = RETRY_MS_MIN + clock::random_u64() % (RETRY_MS_MAX - RETRY_MS_MIN);
    output.begin(retry_ms, stream.positions());
    let source = Box::new(Source {
        stream,
        format,
        access,
        client,
        reservation,
        _permits,
        output,
        is_ending: false,
    });
    Body::from_stream(unfold(source, |mut source| async move {
        Some((Ok::<_, Infallible>(source.next().await?), source))
    }))
}

impl Source {
    /// The next piece; `None` ends the response.
    async fn next(&mut self) -> Option<Bytes> {
        let keep_alive = Instant::now() + Duration::from_millis(KEEP_ALIVE_MS);
        loop {
            if self.reservation.wait_for_room(0).await {
                self.fill();
            } else {
                self.output.keep_alive();
            }
            // Checked after reading, so that nothing published after a revocation is sent.
            if self.client.is_ended() || !self.access.holds(self.stream.channels()) {
                return None;
            }
            let piece = self.output.take();
            if piece.is_some() || self.is_ending {
                return piece.map(|piece| self.reservation.attach(piece));
            }
            if timeout_at(keep_alive, self.stream.changed()).await.is_err() {
                self.output.keep_alive();
            }
        }
    }

    fn fill(&mut self) {
        while !self.is_ending
            && !self.output.is_full()
            && let Some(event) = self.stream.try_next()
        {
            self.output.event(self.format, &event, self.stream.positions());
            self.is_ending = event.entry == Entry::Gap(GapReason::Unavailable);
        }
    }
}
