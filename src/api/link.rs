//! A connection to a worker on behalf of one client. It serves the requests of an HTTP connection
//! for as long as their address and credentials stay the same.

use super::Api;
use super::buffers::Reservation;
use super::problem::Problem;
use super::reply::{Commands, Replies, Scanner};
use crate::limits::api::{
    BUFFER_BYTES_FREE, LINK_MS_MAX, LINK_RETRY_MS, READ_BYTES_MAX, READ_BYTES_MIN, REPLY_MS_MAX,
};
use crate::worker::RemoteClient;
use axum::http::StatusCode;
use bytes::BytesMut;
use crabcache_protocol::command::error_codes::ends_connection;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::ReadHalf;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

/// A connection to a worker. After an error it must be dropped.
#[derive(Debug)]
pub(super) struct Link {
    stream: UnixStream,
    /// The selected database.
    pub(super) database: u8,
    /// Whether the worker has yet to accept the connection.
    is_new: bool,
    _permit: OwnedSemaphorePermit,
}

impl Link {
    /// Connects to a worker.
    pub(super) async fn open(api: &Api, client: &RemoteClient) -> Result<Link, Problem> {
        let Ok(_permit) = api.links.clone().try_acquire_owned() else {
            return Err(Problem::unavailable("too many requests are in progress"));
        };
        for _ in 0..LINK_MS_MAX / LINK_RETRY_MS {
            match api.shared.connect(api.entrance, client).and_then(UnixStream::from_std) {
                Ok(stream) => return Ok(Link { stream, database: 0, is_new: true, _permit }),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    sleep(Duration::from_millis(LINK_RETRY_MS)).await;
                }
                Err(error) => {
                    return Err(Problem::unavailable(format!("cannot reach a worker: {error}")));
                }
            }
        }
        Err(Problem::unavailable("the node is overloaded or stopping"))
    }

    /// Whether the worker has not closed it, as after CLIENT KILL or an idle timeout. Takes no
    /// system call unless the socket has had an event.
    pub(super) fn is_open(&self) -> bool {
        self.stream.try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }

    /// Sends commands, and receives at most `bytes_max` bytes of replies.
    pub(super) async fn call(
        &mut self,
        commands: &Commands,
        bytes_max: usize,
        reservation: &mut Reservation,
    ) -> Result<Replies, Problem> {
        let is_new = std::mem::take(&mut self.is_new);
        let (reader, mut writer) = self.stream.split();
        let send = async {
            // If the worker has closed the connection, its reason can still be read.
            let _ = writer.write_all(&commands.bytes).await;
            std::future::pending().await
        };
        let exchange = async {
            tokio::select! {
                biased;
                never = send => never,
                replies = receive(reader, commands.count, bytes_max, reservation) => replies,
            }
        };
        let received = timeout(Duration::from_millis(REPLY_MS_MAX), exchange).await;
        let (replies, is_complete) =
            received.map_err(|_| Problem::uncertain("no reply arrived in time"))??;
        if is_new && let Some(refusal) = refusal(&replies) {
            return Err(refusal);
        }
        if !is_complete {
            return Err(Problem::uncertain("the node closed the connection"));
        }
        Ok(replies)
    }
}

/// Why the worker has not accepted a new connection, if its first reply says so.
fn refusal(replies: &Replies) -> Option<Problem> {
    let is_refusal = replies.0.strip_prefix(b"-").is_some_and(ends_connection);
    is_refusal.then(|| replies.clone().next_ok().err())?
}

/// Reads `count` replies, and returns whether all have arrived before the connection ended.
async fn receive(
    mut reader: ReadHalf<'_>,
    count: usize,
    bytes_max: usize,
    reservation: &mut Reservation,
) -> Result<(Replies, bool), Problem> {
    let (mut buffer, mut scanner) = (BytesMut::new(), Scanner::new(count));
    while !scanner.is_complete(&buffer) {
        if scanner.at.max(buffer.len()) > bytes_max {
            let detail = format!(
                "the commands were executed, but their replies exceed {bytes_max} bytes: request \
                 less at a time, or read large values from /v1/keys"
            );
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "ERR", detail));
        }
        if buffer.len() == buffer.capacity() {
            let announced = scanner.at.saturating_sub(buffer.len());
            let more = announced + buffer.len().clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            // The buffer at least doubles.
            let more = more.max(buffer.len());
            // The commands have run, so short replies never wait for memory.
            if buffer.len() + more > BUFFER_BYTES_FREE && !reservation.grow(more).await {
                return Err(Problem::uncertain("too many large responses are in progress"));
            }
            buffer.reserve(more);
        }
        if !matches!(reader.read_buf(&mut buffer).await, Ok(1..)) {
            return Ok((Replies(buffer.freeze()), false));
        }
    }
    Ok((Replies(buffer.freeze()), true))
}
