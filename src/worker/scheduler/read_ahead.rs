//! Collects the short requests of several connections, so that their keys are prefetched together
//! like those of one pipeline.

use crate::limits::{AHEAD_BYTES_MAX, AHEAD_CONNECTIONS_MAX, READ_BYTES};
use crate::worker::Worker;
use crate::worker::connection::Connection;
use crabcache_engine::engine::Prefetcher;
use crabcache_protocol::resp::{begins_with_script, has_further_command, likely_key};
use std::ops::Range;
use std::rc::Rc;

/// Requests that were read but not executed.
pub(super) struct ReadAhead {
    /// The requests, with space for a whole read behind them.
    buffer: Box<[u8]>,
    requests: Vec<Request>,
}

struct Request {
    connection: Box<Connection>,
    /// Position in the buffer.
    bytes: Range<usize>,
    /// Position of the first key in these bytes.
    key: Range<usize>,
}

impl ReadAhead {
    pub(super) fn new() -> ReadAhead {
        ReadAhead {
            buffer: vec![0; READ_BYTES + AHEAD_CONNECTIONS_MAX * AHEAD_BYTES_MAX].into(),
            requests: Vec::with_capacity(AHEAD_CONNECTIONS_MAX),
        }
    }

    /// Gives a connection its turn, at the latest in [`ReadAhead::flush`]. Turns keep their order.
    #[inline]
    pub(super) fn serve(&mut self, worker: &Rc<Worker>, mut connection: Box<Connection>) {
        let start = self.requests.last().map_or(0, |last| last.bytes.end);
        let len = connection.read_ahead(&mut self.buffer[start..start + READ_BYTES]);
        let bytes = start..start + len.unwrap_or(0);
        if let Some(key) = key_to_prefetch(&self.buffer[bytes.clone()]) {
            // A later command may be a script, for which no other connection must wait.
            let is_pipeline = has_further_command(&self.buffer[bytes.clone()][key.end..]);
            self.requests.push(Request { connection, bytes, key });
            if is_pipeline || self.requests.len() == AHEAD_CONNECTIONS_MAX {
                self.flush(worker);
            }
            return;
        }
        self.flush(worker);
        let pause = match len {
            Some(_) => connection.turn_with(&self.buffer[bytes]),
            None => connection.turn(),
        };
        worker.connections.put_back(worker, connection.index(), connection, pause);
    }

    /// Executes the collected requests.
    pub(super) fn flush(&mut self, worker: &Rc<Worker>) {
        let engine = &*worker.shared.engine;
        let mut prefetcher = Prefetcher::new(engine);
        if self.requests.len() > 1 {
            for Request { connection, bytes, key } in &self.requests {
                let name = &self.buffer[bytes.clone()][key.clone()];
                let value_bytes = (bytes.len() - key.end).saturating_sub(b"\r\n".len());
                let database = engine.database(connection.state.session.database);
                prefetcher.add(&database.key(name), value_bytes);
            }
            prefetcher.start();
        }
        for Request { mut connection, bytes, .. } in self.requests.drain(..) {
            prefetcher.advance();
            let pause = connection.turn_with(&self.buffer[bytes]);
            worker.connections.put_back(worker, connection.index(), connection, pause);
        }
    }
}

/// The key of a request that may wait for others. A long request has several commands, which
/// prefetch for each other. A script may take long, and another worker can take over only those
/// connections that were not read ahead. MULTI and EXEC have no key, so they do not wait either.
#[inline]
fn key_to_prefetch(request: &[u8]) -> Option<Range<usize>> {
    let may_wait = request.len() < AHEAD_BYTES_MAX && !begins_with_script(request);
    may_wait.then(|| likely_key(request)).flatten()
}
