//! Clients that write as fast as they can, to fill a database or a link.

use jepsen::clock;
use jepsen::health::select;
use jepsen::limits::{POLL_NS, WELL_NS_MAX};
use jepsen::reply::Reply;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// A database with a small quota that evicts.
pub const CACHE: u8 = 1;
/// A database with a small quota that does not evict.
pub const QUEUE: u8 = 2;
const VALUE_BYTES: usize = 20_000;

pub struct Flood {
    database: u8,
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Flood {
    pub fn start(port: SocketAddr, database: u8) -> Flood {
        let is_over = Arc::new(AtomicBool::new(false));
        let flag = is_over.clone();
        Flood { database, is_over, thread: thread::spawn(move || write(port, database, &flag)) }
    }

    /// Stops writing, and empties the database through this port.
    pub fn end(self, port: SocketAddr) -> Result<(), &'static str> {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| "a client has panicked")?;
        empty(port, self.database)
    }
}

/// Deletes all keys of a database.
pub fn empty(port: SocketAddr, database: u8) -> Result<(), &'static str> {
    let flush = || select(port, database)?.ask(&["FLUSHDB"]).ok()?.text().map(drop);
    clock::eventually(WELL_NS_MAX, flush).ok_or("cannot empty a database")
}

fn write(port: SocketAddr, database: u8, is_over: &AtomicBool) {
    let (mut connection, mut value) = (select(port, database), "v".repeat(VALUE_BYTES));
    while !is_over.load(Ordering::Relaxed) {
        let key = fastrand::u64(..).to_string();
        match connection.as_mut().and_then(|it| it.ask(&["SET", &key, &value]).ok()) {
            // Shorter values fill the space that is left.
            Some(Reply::Error(it)) if it.starts_with("OOM") => value.truncate(value.len() / 2),
            Some(Reply::Error(_)) => {}
            Some(_) => continue,
            None => connection = select(port, database),
        }
        clock::wait(POLL_NS);
    }
}
