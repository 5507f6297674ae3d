//! A multiplexed connection. Callers append their commands to one buffer, a task sends all that
//! wait with one write, and replies are matched in order. One timer serves all requests.

use super::resp::{Decoder, Frame, Invalid, Value, write_command};
use super::transport::Socket;
use crate::clock::millis;
use crate::limits::{BUFFER_BYTES, PING_INTERVAL, REQUESTS_MAX, UNSENT_BYTES_MAX};
use bytes::BytesMut;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// Checks for progress within one response timeout.
const CHECKS: u32 = 4;
const TIMED_OUT: &str = "no reply within response_timeout";

/// Receives what is not a reply.
pub(crate) trait Listener: Send + Sync {
    fn pushed(&self, message: &[Value]);

    /// Called before any request learns that the connection has ended.
    fn closed(&self, node: &str, reason: &str);

    /// Follows [`Listener::closed`] if the server had stopped replying.
    fn timed_out(&self) {}

    /// The client no longer needs the connection.
    fn dropped(&self) {}
}

/// The connection closes when this is dropped.
pub(crate) struct Connection {
    shared: Arc<Shared>,
    task: AbortHandle,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    has_output: Notify,
    /// Checks since the server last made progress.
    silent_checks: AtomicU32,
}

#[derive(Default)]
struct State {
    unsent: Vec<u8>,
    /// One for each unanswered command; `None` discards the reply.
    waiting: VecDeque<Option<oneshot::Sender<Value>>>,
    listener: Option<Arc<dyn Listener>>,
    latency: Option<Duration>,
    /// Why the connection has ended.
    failure: Option<String>,
}

/// Why a command was not sent.
pub(crate) enum Refused {
    Closed,
    Full,
}

/// Fails if the connection ends first.
pub(crate) type Reply = oneshot::Receiver<Value>;

impl Connection {
    pub(super) fn start(socket: Box<dyn Socket>, node: String, timeout: Duration) -> Connection {
        let shared = Arc::new(Shared::default());
        let driver =
            Driver { shared: shared.clone(), node, reason: "its runtime has stopped".into() };
        Connection { shared, task: tokio::spawn(driver.run(socket, timeout)).abort_handle() }
    }

    pub(crate) fn listen(&self, listener: Arc<dyn Listener>) {
        self.shared.state.lock().listener = Some(listener);
    }

    /// Sends a command, directly behind another whose reply is discarded if `before` has words.
    pub(crate) fn send(&self, before: &[&[u8]], words: &[&[u8]]) -> Result<Reply, Refused> {
        self.shared.send(before, words)
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.shared.state.lock().failure.clone()
    }

    pub(super) fn latency(&self) -> Option<Duration> {
        self.shared.state.lock().latency
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let listener = self.shared.state.lock().listener.take();
        listener.inspect(|listener| listener.dropped());
        self.task.abort();
    }
}

/// The connection's task. It reports the end also when its runtime stops.
struct Driver {
    shared: Arc<Shared>,
    node: String,
    reason: String,
}

impl Driver {
    async fn run(mut self, socket: Box<dyn Socket>, timeout: Duration) {
        let (shared, (reader, writer)) = (&self.shared, tokio::io::split(socket));
        let Err(error) = tokio::select! {
            biased;
            ended = shared.write(writer) => ended,
            ended = shared.read(reader) => ended,
            ended = shared.watch(timeout) => ended,
            ended = shared.ping() => ended,
        };
        self.reason = error.to_string();
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let listener = self.shared.state.lock().listener.take();
        listener.as_ref().inspect(|listener| listener.closed(&self.node, &self.reason));
        *self.shared.state.lock() =
            State { failure: Some(self.reason.clone()), ..State::default() };
        listener.filter(|_| self.reason == TIMED_OUT).inspect(|listener| listener.timed_out());
    }
}

impl Shared {
    fn send(&self, before: &[&[u8]], words: &[&[u8]]) -> Result<Reply, Refused> {
        let (sender, reply) = oneshot::channel();
        let mut state = self.state.lock();
        if state.failure.is_some() {
            return Err(Refused::Closed);
        }
        if state.waiting.len() >= REQUESTS_MAX || state.unsent.len() >= UNSENT_BYTES_MAX {
            return Err(Refused::Full);
        }
        let is_first = state.unsent.is_empty();
        if !before.is_empty() {
            write_command(before, &mut state.unsent);
            state.waiting.push_back(None);
        }
        write_command(words, &mut state.unsent);
        state.waiting.push_back(Some(sender));
        drop(state);
        if is_first {
            self.has_output.notify_one();
        }
        Ok(reply)
    }

    async fn write(&self, mut socket: impl AsyncWrite + Unpin) -> io::Result<Infallible> {
        let mut output = Vec::new();
        loop {
            self.has_output.notified().await;
            std::mem::swap(&mut output, &mut self.state.lock().unsent);
            for piece in output.chunks(8 * BUFFER_BYTES) {
                socket.write_all(piece).await?;
                // A long upload is progress. Short writes succeed even if the server is gone.
                if piece.len() < output.len() {
                    self.silent_checks.store(0, Relaxed);
                }
            }
            socket.flush().await?;
            output.clear();
            output.shrink_to(BUFFER_BYTES);
        }
    }

    async fn read(&self, mut socket: impl AsyncRead + Unpin) -> io::Result<Infallible> {
        let (mut input, mut decoder) = (BytesMut::new(), Decoder::default());
        let invalid =
            |Invalid| io::Error::other("the reply is not RESP: check the port and rediss://");
        loop {
            input.reserve(BUFFER_BYTES);
            if socket.read_buf(&mut input).await? == 0 {
                return Err(io::Error::other("the server closed the connection"));
            }
            let is_large = input.len() > 8 * BUFFER_BYTES;
            let mut has_reply = false;
            while let Some(frame) = decoder.next(&mut input).map_err(invalid)? {
                has_reply |= self.deliver(frame)?;
            }
            // Pushes alone must not keep a request waiting forever.
            if has_reply || !input.is_empty() {
                self.silent_checks.store(0, Relaxed);
            }
            if is_large && input.len() < BUFFER_BYTES {
                input = BytesMut::from(&input[..]);
            }
        }
    }

    /// Returns whether the frame was a reply.
    fn deliver(&self, frame: Frame) -> io::Result<bool> {
        let confirms = |push: &Value| {
            matches!(
                push.elements().first().and_then(Value::as_str),
                Some("subscribe" | "psubscribe")
            )
        };
        match frame {
            Frame::Push(push) if !confirms(&push) => {
                let listener = self.state.lock().listener.clone();
                listener.inspect(|listener| listener.pushed(push.elements()));
                Ok(false)
            }
            Frame::Push(reply) | Frame::Reply(reply) => {
                let waiter = self.state.lock().waiting.pop_front();
                match (waiter, reply) {
                    (Some(Some(waiter)), reply) => drop(waiter.send(reply)),
                    // After a refused CLIENT CACHING, the next value would never be invalidated.
                    (_, Value::Error(text)) => return Err(io::Error::other(text)),
                    (Some(None), _) => {}
                    (None, _) => return Err(io::Error::other("a reply has no request")),
                }
                Ok(true)
            }
        }
    }

    /// Counts checks instead of time, so that a stall of this process does not end the connection.
    async fn watch(&self, timeout: Duration) -> io::Result<Infallible> {
        loop {
            sleep((timeout / CHECKS).max(millis(1))).await;
            if !self.state.lock().waiting.is_empty()
                && self.silent_checks.fetch_add(1, Relaxed) >= CHECKS
            {
                return Err(io::Error::other(TIMED_OUT));
            }
        }
    }

    async fn ping(&self) -> io::Result<Infallible> {
        loop {
            sleep(PING_INTERVAL).await;
            let sent = Instant::now();
            if let Ok(reply) = self.send(&[], &[b"PING"])
                && reply.await.is_ok()
            {
                self.state.lock().latency = Some(sent.elapsed());
            }
        }
    }
}
