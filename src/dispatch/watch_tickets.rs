//! Keeps the watches of clients of other nodes, which refer to them by ticket.
//!
//! A ticket is good for one EXEC. An unknown ticket, after a restart or because the keys were on
//! another node, counts as a watch of keys that have changed.

use crate::clock;
use crate::command::Args;
use crate::engine::Watch;
use crate::limits::{FORWARD_WATCH_MS_MAX, FORWARD_WATCHED_KEYS_MAX};
use cluster::group_set::GroupSet;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// Watches of clients of other nodes, by ticket.
pub struct WatchTickets(Mutex<Kept>);

struct Kept {
    /// Grows with each ticket, so that the oldest one is first. It begins anywhere, so that tickets
    /// from before a restart are unknown.
    last: u64,
    watches: BTreeMap<u64, (u64, Watch)>,
    /// Number of keys of all watches.
    keys: usize,
    /// Their memory.
    bytes: u64,
    /// Whether a task removes old watches.
    is_cleaned: bool,
}

impl WatchTickets {
    /// Creates an empty set.
    pub fn new() -> Arc<WatchTickets> {
        let last = clock::random_u64() >> 2;
        let kept = Kept { last, watches: BTreeMap::new(), keys: 0, bytes: 0, is_cleaned: false };
        Arc::new(WatchTickets(Mutex::new(kept)))
    }

    /// The memory of all watches.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.lock().bytes
    }

    /// Keeps a watch and returns its ticket. The oldest ones end while all take over `bytes_max`.
    pub(super) fn add(self: &Arc<WatchTickets>, watch: Watch, bytes_max: u64) -> u64 {
        let mut kept = self.0.lock();
        kept.last += 1;
        let ticket = kept.last;
        kept.keys += watch.len();
        kept.bytes += watch.bytes() as u64;
        kept.watches.insert(ticket, (clock::monotonic_nanos(), watch));
        while (kept.keys > FORWARD_WATCHED_KEYS_MAX || kept.bytes > bytes_max)
            && kept.watches.len() > 1
        {
            kept.remove_oldest();
        }
        if !kept.is_cleaned
            && let Ok(runtime) = Handle::try_current()
        {
            kept.is_cleaned = true;
            runtime.spawn(self.clone().clean());
        }
        ticket
    }

    /// The watches of these tickets; `None` if one is not known.
    pub(super) fn take_all(&self, tickets: Args<'_>) -> Option<Vec<Watch>> {
        tickets.iter().map(|ticket| self.take(ticket)).collect()
    }

    /// The groups of the keys that these tickets watch.
    pub(super) fn groups(&self, tickets: Args<'_>) -> GroupSet {
        let groups =
            |ticket| Some(self.0.lock().watches.get(&parse(ticket)?)?.1.groups().collect());
        tickets.iter().filter_map(groups).fold(GroupSet::default(), |all, one| all.union(&one))
    }

    /// The watch of a ticket, if it is known.
    fn take(&self, ticket: &[u8]) -> Option<Watch> {
        self.0.lock().remove(parse(ticket)?)
    }

    /// Removes old watches until none is left.
    async fn clean(self: Arc<WatchTickets>) {
        let longest = Duration::from_millis(FORWARD_WATCH_MS_MAX);
        loop {
            tokio::time::sleep(longest).await;
            let now = clock::monotonic_nanos();
            let mut kept = self.0.lock();
            let is_old = |since: u64| now.saturating_sub(since) >= longest.as_nanos() as u64;
            while kept.watches.first_entry().is_some_and(|first| is_old(first.get().0)) {
                kept.remove_oldest();
            }
            if kept.watches.is_empty() {
                kept.is_cleaned = false;
                return;
            }
        }
    }
}

fn parse(ticket: &[u8]) -> Option<u64> {
    std::str::from_utf8(ticket).ok()?.parse().ok()
}

impl Kept {
    fn remove(&mut self, ticket: u64) -> Option<Watch> {
        let (_, watch) = self.watches.remove(&ticket)?;
        self.keys -= watch.len();
        self.bytes -= watch.bytes() as u64;
        Some(watch)
    }

    fn remove_oldest(&mut self) {
        if let Some((&oldest, _)) = self.watches.first_key_value() {
            self.remove(oldest);
        }
    }
}
