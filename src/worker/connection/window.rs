//! Decides whether a connection waits for its worker's window for forwarded commands. Long input
//! waits in the socket, a large value before it is copied, and a read before its long reply is
//! requested. Everything else is never delayed.

use super::Connection;
use crate::limits::WINDOW_EXEMPT_BYTES;
use crate::worker::pipeline::request::{ForwardRequest, Purpose};

impl Connection {
    /// Whether its next commands may be forwarded while the window is full.
    #[inline]
    pub(super) fn has_full_window(&self) -> bool {
        self.worker.window.is_full() && self.state.session.forwards
    }

    /// Whether its next step would read long input, or execute a command with a large value.
    #[cold]
    pub(super) fn has_long_input(&self) -> bool {
        match self.ready {
            true => self.state.decoder.shared_bytes() > 0,
            // A large value counts against the memory limit while it is received.
            false if self.big.is_some() => false,
            false => self.socket.is_readable() && self.socket.unread_bytes() > WINDOW_EXEMPT_BYTES,
        }
    }

    /// Whether a request only reads, and will probably get a long reply. A write is not delayed,
    /// because it could take an element for a client that has hung up meanwhile.
    #[cold]
    pub(super) fn expects_long_reply(&self, request: &ForwardRequest) -> bool {
        self.state.expected_reply_bytes() > 0
            && matches!(request.purpose, Purpose::Client)
            && !request.commands.commands.iter().any(|command| command.spec.is_write())
    }

    pub(super) fn is_queued_for_window(&self) -> bool {
        self.worker.window.is_queued(self.state.rare.window_ticket)
    }

    /// Requests a turn for when the window has space.
    #[cold]
    pub(super) fn queue_for_window(&mut self) {
        if !self.is_queued_for_window() {
            let waiter = (self.index(), self.client().clone());
            self.state.rare.window_ticket = self.worker.window.enqueue(waiter);
        }
    }
}
