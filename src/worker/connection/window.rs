//! Decides whether a connection waits for its worker's window for forwarded commands. Long input
//! waits in the socket, and a read waits before its long reply is requested. A long command
//! that has been partly read is finished first.

use super::Connection;
use crate::limits::WINDOW_EXEMPT_BYTES;
use crate::worker::pipeline::pause::Pause;
use crate::worker::pipeline::request::{ForwardRequest, Purpose};
use std::ops::ControlFlow::{self, Break, Continue};

impl Connection {
    /// Whether its next commands may be forwarded while the window is full.
    #[inline]
    pub(super) fn has_full_window(&self) -> bool {
        self.worker.window.is_full() && self.state.session.forwards
    }

    /// Whether its next read would be long, and does not continue a command that was admitted.
    #[cold]
    pub(super) fn has_long_input(&self) -> bool {
        self.state.session.authenticated
            && self.state.rare.admitted_command.is_none()
            && self.socket.is_readable()
            && self.socket.unread_bytes() > WINDOW_EXEMPT_BYTES
    }

    /// Queues, or returns the size of a short read. A connection must hold little while it waits,
    /// so it first finishes a command of which it has received much.
    #[cold]
    pub(super) fn finish_command_or_queue(&mut self) -> ControlFlow<Pause, usize> {
        let values = self.state.decoder.shared_bytes() + self.big.as_ref().map_or(0, |it| it.len());
        if self.rest.len() + values > WINDOW_EXEMPT_BYTES {
            return Continue(WINDOW_EXEMPT_BYTES);
        }
        self.queue_for_window();
        Break(Pause::Event)
    }

    /// The likely length of the reply, if the request may wait for that reason; otherwise 0. A
    /// write may not, because it could take an element for a client that has hung up meanwhile.
    #[inline]
    pub(super) fn expected_reply_bytes(&self, request: &ForwardRequest) -> usize {
        let bytes = self.state.last_reply_bytes();
        let may_wait = bytes > 0
            && matches!(request.purpose, Purpose::Client)
            && !self.sender.is_behind()
            && !request.commands.commands.iter().any(|command| command.spec.is_write());
        if may_wait { bytes } else { 0 }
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

    /// Performs that turn. A command that has not arrived whole keeps its place in the window.
    pub(crate) fn admitted_turn(&mut self) -> Pause {
        let pause = self.turn();
        let awaits_input = !self.ready && self.state.forwarded.is_none() && !self.is_full();
        if awaits_input && self.query_bytes() > 0 && matches!(pause, Pause::Event | Pause::Yield) {
            // Counting what is still to come would let a few slow clients fill the window.
            self.state.rare.admitted_command = self.worker.enter_window(self.query_bytes());
        }
        pause
    }
}
