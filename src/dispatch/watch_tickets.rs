//! Keeps the watches of clients of other nodes, which refer to them by ticket.
//!
//! A ticket is good for one EXEC. An unknown ticket, after a restart or because the keys were on
//! another node, counts as a watch of keys that have changed.

use crate::limits::{FORWARD_WATCH_MS_MAX, FORWARD_WATCHED_KEYS_MAX};
use cluster::group_set::GroupSet;
use crabcache_common::clock;
use crabcache_engine::engine::Watch;
use crabcache_protocol::command::Args;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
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
    /// The tickets and the memory of the watches, by the binary logarithm of their size.
    by_size: BTreeMap<Option<u32>, (BTreeSet<u64>, usize)>,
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
        let (watches, by_size) = Default::default();
        let kept = Kept { last, watches, by_size, keys: 0, bytes: 0, is_cleaned: false };
        Arc::new(WatchTickets(Mutex::new(kept)))
    }

    /// The memory of all watches.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.lock().bytes
    }

    /// Keeps a watch and returns its ticket. Others end while all take over `bytes_max`.
    pub(super) fn add(self: &Arc<WatchTickets>, watch: Watch, bytes_max: u64) -> u64 {
        let mut kept = self.0.lock();
        kept.last += 1;
        let ticket = kept.last;
        kept.keys += watch.len();
        kept.bytes += watch.bytes() as u64;
        let (tickets, bytes) = kept.by_size.entry(watch.bytes().checked_ilog2()).or_default();
        tickets.insert(ticket);
        *bytes += watch.bytes();
        kept.watches.insert(ticket, (clock::monotonic_nanos(), watch));
        while (kept.keys > FORWARD_WATCHED_KEYS_MAX || kept.bytes > bytes_max)
            && kept.watches.len() > 1
        {
            kept.make_room();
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
        self.by_size.entry(watch.bytes().checked_ilog2()).and_modify(|(tickets, bytes)| {
            tickets.remove(&ticket);
            *bytes -= watch.bytes();
        });
        Some(watch)
    }

    /// Ends the oldest watch of the size that takes the most memory. Abandoned watches stay until
    /// they are old, and the large ones of one client must not displace the small ones of others.
    fn make_room(&mut self) {
        let fullest = self.by_size.values().max_by_key(|(tickets, bytes)| (*bytes, tickets.len()));
        if let Some(&oldest) = fullest.and_then(|(tickets, _)| tickets.first()) {
            self.remove(oldest);
        }
    }

    fn remove_oldest(&mut self) {
        if let Some((&oldest, _)) = self.watches.first_key_value() {
            self.remove(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WatchTickets;
    use crabcache_engine::engine::{Access, Duty, Engine, EngineOptions, When};
    use crabcache_protocol::command::Time;

    #[test]
    fn large_watches_do_not_displace_a_small_one() {
        let (engine, tickets) = (Engine::new(&EngineOptions::default()), WatchTickets::new());
        let when = When { now: Time(1), access: Access::Counted, duty: Duty::Any };
        let add = |name: &[u8]| {
            let watch = engine.watch([name].into_iter(), when).expect("a watch");
            tickets.add(watch, 100_000).to_string()
        };
        let (small, large) = (add(b"mine"), Vec::from_iter((0..50).map(|i| add(&[i; 10_000]))));
        assert!(tickets.bytes() <= 100_000);
        let kept = [&small, &large[0], &large[49]].map(|it| tickets.take(it.as_bytes()).is_some());
        assert_eq!(kept, [true, false, true]);
    }
}
