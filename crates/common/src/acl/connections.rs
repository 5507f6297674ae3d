//! Counts the connections of a user on this node, for its rule `connections:N`.

use super::User;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Counts as a connection of its user until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit(Arc<AtomicU32>);

/// A user has the most connections that it may have. `Display` gives the error reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("ERR max number of connections reached for user {user} (connections:{limit})")]
pub struct TooManyConnections {
    /// The user's name.
    pub user: String,
    limit: u32,
}

impl User {
    /// Counts a connection. That is also done without a limit, so that one that is set later
    /// includes the existing connections.
    ///
    /// # Errors
    /// If the user has reached its limit.
    pub fn connect(&self) -> Result<ConnectionPermit, TooManyConnections> {
        let limit = self.connections().map_or(u32::MAX, u32::from);
        let one_more = |open: u32| (open < limit).then(|| open + 1);
        match self.open.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more) {
            Ok(_) => Ok(ConnectionPermit(self.open.clone())),
            Err(_) => Err(TooManyConnections { user: self.name().into(), limit }),
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
