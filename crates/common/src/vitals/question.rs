//! What the dashboard asks about metrics and keys. Nodes send each other the same questions.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::pin::Pin;

/// A question about the node that receives it, or about its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// The cluster at a glance.
    Overview,
    /// Whether all is well.
    Findings,
    /// Everything about a node.
    Node(u64),
    /// The busiest clients.
    Clients,
    /// The slowest commands, and the most wanted keys and groups.
    Traffic,
    /// What happened.
    Events,
    /// Where a key is, its size and deadline.
    Key(Vec<u8>),
    /// Like `Key`, in the database with this number.
    KeyIn(u8, Vec<u8>),
    /// The pinned databases that have keys.
    Databases,
    /// Database 0, and the others that have keys, a quota or failed commands.
    AllDatabases,
}

impl Question {
    /// The question about a key in the database with this number.
    pub fn key(database: u8, name: Vec<u8>) -> Question {
        if database == 0 { Question::Key(name) } else { Question::KeyIn(database, name) }
    }
}

/// A reply that may have to wait for other nodes, for a bounded time.
pub type Later<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Asks other nodes.
pub trait Neighbours: Send + Sync {
    /// Sends a question and waits for the answer, for a bounded time. `None` if there is none: the
    /// node is down, or runs a version that does not know the question.
    fn ask(&self, node: u64, question: Bytes) -> Later<Option<Bytes>>;
}
