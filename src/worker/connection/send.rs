//! Sends replies: at once if the socket accepts them, otherwise later. Knows no command.

use super::socket::Socket;
use super::state::ConnectionState;
use crate::worker::Worker;
use crabcache_common::clock;
use crabcache_protocol::limits;
use crabcache_protocol::resp::Output;
use std::io::{self, IoSlice};

/// Replies that the client has not received yet.
#[derive(Default)]
pub(crate) struct Sender {
    pending: Option<Box<Output>>,
}

impl Sender {
    /// Whether replies are waiting.
    #[inline]
    pub(crate) fn is_behind(&self) -> bool {
        self.pending.is_some()
    }

    /// Number of waiting bytes.
    pub(crate) fn len(&self) -> usize {
        self.pending.as_ref().map_or(0, |out| out.len())
    }

    /// Memory of waiting replies, without values that the engine counts.
    pub(crate) fn own_bytes(&self) -> usize {
        self.pending.as_ref().map_or(0, |out| out.own_bytes())
    }

    /// Where replies are written: after those that wait, or else to the worker's output.
    #[inline]
    pub(crate) fn target<'a>(&'a mut self, out: &'a mut Output) -> &'a mut Output {
        match &mut self.pending {
            Some(pending) => pending,
            None => out,
        }
    }

    /// Sends the worker's output and empties it. What the socket does not accept is kept.
    ///
    /// # Errors
    /// The socket's.
    #[inline]
    pub(crate) fn send(
        &mut self,
        socket: &mut Socket,
        out: &mut Output,
        state: &ConnectionState,
        worker: &Worker,
    ) -> io::Result<()> {
        if out.is_empty() {
            return Ok(());
        }
        let all = out.len();
        let sent = match write(socket, out) {
            Ok(n) => n,
            Err(e) => {
                out.clear();
                return Err(e);
            }
        };
        let metrics = worker.metrics();
        metrics.bytes_out.add(sent as u64);
        metrics.writes.add(1);
        if sent == all {
            out.clear();
        } else {
            self.keep(out, sent, state);
        }
        Ok(())
    }

    /// Writes an output once and empties it. Returns how many bytes the socket has accepted.
    ///
    /// # Errors
    /// The socket's.
    pub(crate) fn offer(
        &self,
        socket: &mut Socket,
        out: &mut Output,
        worker: &Worker,
    ) -> io::Result<usize> {
        debug_assert!(!self.is_behind(), "waiting replies come first");
        let written = if out.is_empty() { Ok(0) } else { write(socket, out) };
        out.clear();
        written.inspect(|sent| {
            worker.metrics().bytes_out.add(*sent as u64);
            worker.metrics().writes.add(1);
        })
    }

    /// The output that waits for the client, which begins now if there was none.
    pub(crate) fn pending_mut(&mut self, state: &ConnectionState) -> &mut Output {
        self.pending.get_or_insert_with(|| {
            state.session.client.sent_nanos.set(clock::monotonic_nanos());
            Box::default()
        })
    }

    /// Keeps the worker's output, which must not be sent yet. Until [`Sender::release`], the client
    /// is not blamed for the delay.
    #[cold]
    pub(crate) fn hold(&mut self, out: &mut Output, state: &ConnectionState) {
        state.session.client.set_held(true);
        if !out.is_empty() {
            self.keep(out, 0, state);
        }
    }

    /// Held replies may be sent now, so the client's time to receive them begins.
    #[cold]
    pub(crate) fn release(state: &ConnectionState) {
        state.session.client.sent_nanos.set(clock::monotonic_nanos());
        state.session.client.set_held(false);
    }

    #[cold]
    fn keep(&mut self, out: &mut Output, sent: usize, state: &ConnectionState) {
        out.advance(sent);
        state.session.client.sent_nanos.set(clock::monotonic_nanos());
        state.session.client.output_bytes.set(out.len() as u64);
        self.pending = Some(Box::new(std::mem::take(out)));
    }

    /// Sends waiting replies as far as the socket accepts them; an event reports when it accepts
    /// more.
    ///
    /// # Errors
    /// The socket's.
    #[cold]
    pub(crate) fn flush(
        &mut self,
        socket: &mut Socket,
        state: &ConnectionState,
        worker: &Worker,
    ) -> io::Result<()> {
        let client = &state.session.client;
        while let Some(out) = &mut self.pending {
            if out.is_empty() {
                self.pending = None;
                break;
            }
            if !socket.is_writable() {
                break;
            }
            let sent = write(socket, out)?;
            if sent > 0 {
                out.advance(sent);
                worker.metrics().bytes_out.add(sent as u64);
                worker.metrics().writes.add(1);
                client.sent_nanos.set(clock::monotonic_nanos());
            }
        }
        client.output_bytes.set(self.len() as u64);
        Ok(())
    }
}

#[inline]
fn write(socket: &mut Socket, out: &Output) -> io::Result<usize> {
    match out.as_one() {
        Some(bytes) => socket.write(bytes),
        None => write_pieces(socket, out),
    }
}

#[cold]
fn write_pieces(socket: &mut Socket, out: &Output) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); limits::OUTPUT_SLICES_MAX];
    let count = out.slices(&mut slices);
    socket.write_pieces(&slices[..count])
}
