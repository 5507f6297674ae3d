//! Receives large values of a connection, each in a buffer of its own, as far as the node has
//! memory for them and for the copies that their command makes.

use super::{Connection, Next, Pause, received};
use crate::worker::connection::incoming_value::Big;
use crate::worker::{Desk, arguments};
use crabcache_common::clock;
use std::ops::ControlFlow::{self, Break, Continue};

impl Connection {
    /// Begins a value of `len` bytes, which starts after `kept` bytes of the received data.
    #[cold]
    pub(super) fn begin_big(&mut self, kept: usize, len: usize) -> ControlFlow<Pause> {
        let engine = &*self.worker.shared.engine;
        let payload = self.rest.get(kept..).unwrap_or_default();
        let decoder = &self.state.decoder;
        let before = decoder.shared_bytes() as u64;
        let (session, args) = (&self.state.session, decoder.unfinished(&self.rest));
        // A transaction may use more memory than a single command.
        let hopeless = engine.max_memory().is_some_and(|max| len as u64 > max)
            || !session.is_queueing()
                && arguments::is_hopeless(
                    engine.database(session.database),
                    args,
                    before,
                    len as u64,
                );
        let (big, taken) = if hopeless || decoder.is_refused() {
            Big::skip(payload, len)
        } else {
            let Some(buffer) = engine.incoming_buffer(len) else { return Break(Pause::NoMemory) };
            Big::begin(engine, payload, buffer, before, clock::now())
        };
        self.rest.drain(kept..kept + taken);
        self.big = Some(Box::new(big));
        self.end_big();
        Continue(())
    }

    /// Continues to read a large value.
    #[cold]
    pub(super) fn read_big(&mut self, desk: &mut Desk) -> ControlFlow<Pause, Next> {
        let Some(big) = &mut self.big else { return Continue(Next::Read) };
        big.make_room(&self.worker.shared.engine, clock::now());
        let n = received(big.read(&mut self.socket, &mut desk.read))?;
        self.heard(n);
        self.state.session.client.heard_nanos.set(clock::monotonic_nanos());
        self.end_big();
        self.check_length()?;
        Continue(Next::Read)
    }

    /// Passes a large value to the decoder once it is complete.
    fn end_big(&mut self) {
        if let Some(big) = self.big.take_if(|big| big.is_whole()) {
            match big.finish() {
                Some(value) => self.state.decoder.shared(value),
                None => self.state.decoder.refuse(),
            }
            self.ready = true;
        }
        self.note_buffers();
    }
}
