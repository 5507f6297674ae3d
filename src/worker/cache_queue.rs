//! Remembers a client that uses database 0 of a cluster as a job queue, for a finding.

use super::clients::{Client, Clients};
use crate::limits::board::NAME_CHARS_MAX;
use crate::limits::clients::{CACHE_QUEUE_NOTE_MS, CACHE_QUEUE_SHOWN_MS};
use crabcache_common::acl::DEFAULT_USER;
use crabcache_common::clock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The forwarding client that has last sent a blocking pop in database 0.
#[derive(Debug, Default)]
pub struct CacheQueue {
    /// The monotonic time in nanoseconds before which no further pop is noted.
    due_nanos: AtomicU64,
    last: Mutex<Option<Pop>>,
}

#[derive(Debug)]
struct Pop {
    client_id: u64,
    nanos: u64,
    description: String,
}

impl CacheQueue {
    /// Notes a blocking pop, unless one was noted a moment ago.
    pub(super) fn note(&self, client: &Client, command: &str, nanos: u64) {
        if nanos < self.due_nanos.load(Relaxed) {
            return;
        }
        self.due_nanos.store(nanos + CACHE_QUEUE_NOTE_MS * 1_000_000, Relaxed);
        let description = format!("{} sends {}", describe(client), command.to_uppercase());
        *self.last.lock() = Some(Pop { client_id: client.id, nanos, description });
    }

    /// The client and its command, if the pop is recent or still waits.
    pub fn recent(&self, clients: &Clients) -> Option<String> {
        let last = self.last.lock();
        let pop = last.as_ref()?;
        let shown_ms = clock::timeout_ms("CACHE_QUEUE_SHOWN_MS", CACHE_QUEUE_SHOWN_MS);
        let is_recent = clock::monotonic_nanos() < pop.nanos + shown_ms * 1_000_000;
        let waits = |client: Arc<Client>| client.database() == 0 && client.has_sent_blocking();
        (is_recent || clients.find(pop.client_id).is_some_and(waits))
            .then(|| pop.description.clone())
    }
}

fn describe(client: &Client) -> String {
    let (user, names) = (client.user(), client.names.lock());
    let user = user.as_ref().map_or(DEFAULT_USER, |user| user.name());
    let mut text = format!("user {user} at {}", client.peer.ip().to_canonical());
    let names = [&names.name, &names.library].into_iter().filter(|name| !name.is_empty());
    let shown = |name: &Vec<u8>| name[..name.len().min(NAME_CHARS_MAX)].escape_ascii().to_string();
    let names: Vec<String> = names.map(shown).collect();
    if !names.is_empty() {
        text += &format!(" ({})", names.join(", "));
    }
    text
}
