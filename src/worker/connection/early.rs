//! Reads commands that cannot be executed yet, and limits their size. A connection keeps reading
//! while its replies are unread, because many clients write a whole pipeline before they read.

use super::{Connection, Pause};
use crate::limits::{READ_BYTES, TURN_READS_MAX};
use crabcache_common::clock;
use std::io;
use std::ops::ControlFlow::{self, Break, Continue};
use std::task::Poll;

impl Connection {
    /// Whether there are so many unsent replies that no more commands are executed.
    pub(crate) fn is_full(&self) -> bool {
        self.sender.len() >= self.output_max()
    }

    /// Unsent reply bytes at which no more commands are executed.
    pub(super) fn output_max(&self) -> usize {
        self.state.output_max.min(self.worker.shared.buffers_left().for_answers())
    }

    /// Reads commands without executing them, up to their limit. Returns whether there may be more
    /// to read at once.
    ///
    /// # Errors
    /// The socket's.
    #[cold]
    pub(crate) fn read_early(&mut self, buffer: &mut [u8]) -> io::Result<bool> {
        for _ in 0..TURN_READS_MAX {
            let room = self.worker.shared.buffers_left().for_backlog();
            let early = self.socket.early_bytes();
            if early + self.query_bytes() >= self.state.backlog_max().min(room) {
                return Ok(false);
            }
            match self.socket.read_early(buffer) {
                Poll::Pending | Poll::Ready(Ok(0)) => return Ok(false),
                Poll::Ready(Ok(n)) => {
                    // A client that is still writing cannot be expected to read.
                    if early / READ_BYTES != (early + n) / READ_BYTES {
                        self.client().sent_nanos.set(clock::monotonic_nanos());
                    }
                    self.note_buffers();
                }
                Poll::Ready(Err(error)) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Drops all input that was not executed.
    pub(crate) fn drop_input(&mut self) {
        self.socket.drop_early();
        (self.rest, self.big, self.state.postponed) = (Vec::new(), None, None);
        self.state.rewind();
        self.note_buffers();
    }

    /// Ends the connection if an unfinished command is too long.
    #[cold]
    pub(super) fn check_length(&self) -> ControlFlow<Pause> {
        let values = self.state.decoder.shared_bytes() + self.big.as_ref().map_or(0, |b| b.len());
        if self.rest.len() + values > self.state.query_max() {
            return Break(Pause::TooLong);
        }
        let room = self.worker.shared.buffers_left().for_command();
        // Input that is ready may be many short commands, and executing them frees its space.
        if self.command_bytes() > room && !self.ready { Break(Pause::NoRoom) } else { Continue(()) }
    }

    /// Bytes of the incomplete command. Between two commands they are 0, whatever memory the
    /// decoder keeps, so that an idle client does not seem to have stopped within a command.
    pub(super) fn query_bytes(&self) -> usize {
        if self.rest.is_empty() && self.big.is_none() {
            return 0;
        }
        let big = self.big.as_ref().map_or(0, |big| big.len());
        self.rest.len() + self.state.decoder.held_bytes() + big
    }

    /// Bytes of the incomplete command without its large values.
    pub(crate) fn command_bytes(&self) -> usize {
        self.query_bytes()
            .saturating_sub(self.state.decoder.shared_bytes())
            .saturating_sub(self.big.as_ref().map_or(0, |big| big.len()))
    }
}
