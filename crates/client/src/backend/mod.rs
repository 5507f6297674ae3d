//! Where values are stored: the only module that talks to servers.

mod circuit_breaker;
mod connection;
mod direct;
mod login;
mod memory;
mod node;
mod operations;
mod pipeline;
mod primary;
mod replicas;
mod resp;
mod router;
mod slots;
mod transport;

pub(crate) use connection::{Connection, Listener};
pub(crate) use memory::Memory;
pub use node::NodeHealth;
pub(crate) use pipeline::send_all;
pub use resp::Value;
pub(crate) use router::{Request, Router};
pub(crate) use transport::{Tls, TlsFiles};

use crate::error::Result;
use bytes::Bytes;
use futures_util::future::BoxFuture;

/// An atomic operation on one key. A TTL of 0 means none.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Op<'a> {
    /// Reads the value. With `track`, the next change is to be reported.
    Get {
        track: bool,
    },
    Set {
        value: &'a [u8],
        ttl_ms: u64,
    },
    /// Sets the value if there is none, and returns the old one.
    Add {
        value: &'a [u8],
        ttl_ms: u64,
    },
    /// Sets the value if it equals `old`.
    Swap {
        old: &'a [u8],
        value: &'a [u8],
        ttl_ms: u64,
    },
    Remove,
    /// Removes the value if it equals `old`.
    RemoveIf {
        old: &'a [u8],
    },
    /// Adds to a counter, which gets the TTL when it is created.
    Increment {
        by: i64,
        ttl_ms: u64,
    },
}

/// A position in a scan. The default is its start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cursor {
    /// The nodes that are left, the current one last.
    nodes: Vec<String>,
    at: Option<Bytes>,
}

/// Keys, and the position after them unless they are the last.
pub(crate) type Page = (Vec<Bytes>, Option<Cursor>);

pub(crate) trait Backend: Send + Sync {
    /// Returns what a server would. A write whose condition is false returns null.
    fn run<'a>(&'a self, key: &'a [u8], op: Op<'a>) -> BoxFuture<'a, Result<Value>>;

    /// The next keys with a prefix.
    fn scan<'a>(&'a self, prefix: &'a [u8], cursor: Cursor) -> BoxFuture<'a, Result<Page>>;

    /// Whether [`Backend::get_from_replica`] can ever return a value.
    fn reads_replicas(&self) -> bool {
        false
    }

    /// A value that may lack the latest changes of other clients. `None` proves nothing.
    fn get_from_replica<'a>(&'a self, _key: &'a [u8]) -> BoxFuture<'a, Option<Bytes>> {
        Box::pin(async { None })
    }

    /// Whether changes of tracked keys are reported.
    fn tracks(&self) -> bool {
        true
    }
}
