//! Limits the number of HTTP connections. If all places are taken, a new connection replaces the
//! one that has been idle longest. Knows no socket.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// The open connections.
#[derive(Debug, Default)]
pub(crate) struct OpenConnections {
    list: Mutex<BTreeMap<u64, Arc<OpenConnection>>>,
    /// Counts activities of all connections, to order them by their last one.
    deeds: AtomicU64,
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    open: Arc<OpenConnections>,
    number: u64,
    /// Number of its last activity; [`BUSY`] while a request is being answered.
    newest: AtomicU64,
    leave: Notify,
}

const BUSY: u64 = u64::MAX;

/// A connection's hold on its place, which is released on drop.
#[derive(Debug)]
pub(crate) struct Taken(pub(crate) Arc<OpenConnection>);

impl OpenConnections {
    /// Takes a place for a new connection.
    pub(crate) fn take(self: &Arc<Self>) -> Taken {
        let number = self.next();
        let newest = AtomicU64::new(number);
        let activity =
            Arc::new(OpenConnection { open: self.clone(), number, newest, leave: Notify::new() });
        self.list.lock().insert(number, activity.clone());
        Taken(activity)
    }

    /// Asks the connection that has been idle longest to close, unless all are busy.
    pub(crate) fn ask_idlest_to_leave(&self) {
        let mut list = self.list.lock();
        let newest = |activity: &OpenConnection| activity.newest.load(Ordering::Relaxed);
        let idle = list.values().filter(|activity| newest(activity) != BUSY);
        if let Some(number) =
            idle.min_by_key(|activity| newest(activity)).map(|activity| activity.number)
            && let Some(activity) = list.remove(&number)
        {
            activity.ask_to_leave();
        }
    }

    fn next(&self) -> u64 {
        self.deeds.fetch_add(1, Ordering::Relaxed)
    }
}

impl OpenConnection {
    /// A request has arrived.
    pub(crate) fn begin(&self) {
        self.newest.store(BUSY, Ordering::Relaxed);
    }

    /// The reply is complete.
    pub(crate) fn end(&self) {
        self.newest.store(self.open.next(), Ordering::Relaxed);
    }

    /// Closes the connection.
    pub(crate) fn ask_to_leave(&self) {
        self.leave.notify_one();
    }

    /// Returns when the connection must close.
    pub(crate) async fn left(&self) {
        self.leave.notified().await;
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.0.open.list.lock().remove(&self.0.number);
    }
}
