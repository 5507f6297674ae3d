//! Counts a connection's buffers in the metrics and in the node's limit on all of them.

use super::Connection;
use crate::worker::Worker;

/// An input buffer may have this many times the size of its contents, …
const SPARE_INPUT_TIMES: usize = 4;
/// … plus this much.
const SPARE_INPUT_BYTES: usize = 1024;

impl Connection {
    /// Tells administrators and metrics how large the buffers are.
    #[cold]
    pub(crate) fn note_buffers(&mut self) {
        if self.rest.capacity() > SPARE_INPUT_TIMES * self.rest.len() + SPARE_INPUT_BYTES {
            // Only the contents are counted.
            self.rest.shrink_to_fit();
        }
        let early = self.socket.early_bytes() + self.socket.partial_bytes();
        let (query, output) = ((self.query_bytes() + early) as u64, self.sender.len() as u64);
        let client = &self.state.session.client;
        client.query_bytes.set(query);
        client.output_bytes.set(output);
        let metrics = self.worker.metrics();
        metrics.buffer_bytes.sub(self.place.noted_bytes);
        metrics.buffer_bytes.add(query + output);
        metrics.input_bytes_max.raise(query);
        metrics.output_bytes_max.raise(output);
        self.place.noted_bytes = query + output;
        self.state.rare.admitted_command.take_if(|_| query == 0);
        // Large values are in the engine's account.
        let postponed = self.state.postponed.as_ref().map_or(0, |command| command.held_bytes());
        let queued = self.state.session.transaction.as_ref().map_or(0, |t| t.held_bytes());
        let counted = self.command_bytes() + early + postponed + queued + self.sender.own_bytes();
        self.place.count((counted + self.translated_bytes()) as u64);
        self.worker.update_read_bytes();
    }
}

impl Worker {
    /// Adapts the size of its reads to the free space in the buffers.
    pub(crate) fn update_read_bytes(&self) {
        self.read_bytes.set(self.shared.buffers_left().for_read());
    }
}
