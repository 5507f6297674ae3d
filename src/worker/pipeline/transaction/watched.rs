//! The keys that a connection watches, on this node and on others, and their limits. Watching a key
//! again changes nothing.

use crate::dispatch::Buffers;
use crate::limits::WATCHED_KEYS_MAX;
use crate::worker::Shared;
use crate::worker::clients::Watching;
use cluster::database::Database;
use crabcache_engine::engine::{Charge, Charges, MemoryClass, Watch};
use crabcache_protocol::command::Args;
use std::collections::{BTreeMap, BTreeSet};

const TOO_MANY_KEYS: &str = "ERR too many keys are watched: a connection may watch 65536";
const NO_MEMORY: &str = "ERR too many keys are watched: the keys of all clients together are \
                         limited to an eighth of memory.max_memory, and one client may use \
                         two thirds of what others have left";

const _: () = assert!(WATCHED_KEYS_MAX == 65536, "the error names it");

/// The keys that a connection watches.
#[derive(Debug, Default)]
pub(super) struct WatchedKeys {
    /// Those on this node, with one watch for each database.
    pub(super) watches: Vec<Watch>,
    /// The watches that another node keeps.
    pub(super) tickets: Vec<i64>,
    /// The keys of those watches.
    elsewhere: BTreeMap<Database, BTreeSet<Box<[u8]>>>,
    charge: Option<Charge>,
    /// Counts the client while it watches anything.
    watching: Option<Watching>,
}

impl WatchedKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.watching.is_none()
    }

    /// Number of keys.
    pub(super) fn len(&self) -> usize {
        let elsewhere = self.elsewhere.values().map(BTreeSet::len);
        self.watches.iter().map(Watch::len).chain(elsewhere).sum()
    }

    /// The distinct names that are not watched yet.
    pub(super) fn new_names<'a>(&self, database: Database, names: Args<'a>) -> Vec<&'a [u8]> {
        let watch = self.watches.iter().find(|watch| watch.database() == database);
        let elsewhere = self.elsewhere.get(&database);
        let is_watched = |name: &[u8]| {
            watch.is_some_and(|it| it.contains(name))
                || elsewhere.is_some_and(|it| it.contains(name))
        };
        let mut new: Vec<&[u8]> = names.iter().filter(|name| !is_watched(name)).collect();
        new.sort_unstable();
        new.dedup();
        new
    }

    /// The error for watching these further keys, if they exceed a limit.
    pub(super) fn refusal(&self, shared: &Shared, new: &[&[u8]]) -> Option<&'static str> {
        if self.len() + new.len() > WATCHED_KEYS_MAX {
            return Some(TOO_MANY_KEYS);
        }
        let added: usize = new.iter().map(|name| Watch::bytes_of(name)).sum();
        let own =
            self.watches.iter().map(Watch::bytes).chain(self.charge.iter().map(Charge::bytes));
        // The watches of other nodes' clients have a limit of their own.
        let all = shared.engine.charges().bytes(MemoryClass::Watches);
        let all = all.saturating_sub(shared.watch_tickets.bytes()) + added as u64;
        let bytes_max = Buffers::bytes_max(shared.engine.max_memory());
        let fits = added == 0 || Charges::admits(own.sum::<usize>() + added, all, bytes_max);
        (!fits).then_some(NO_MEMORY)
    }

    /// The watch of a database on this node, if there is one.
    pub(super) fn watch_mut(&mut self, database: Database) -> Option<&mut Watch> {
        self.watches.iter_mut().find(|watch| watch.database() == database)
    }

    pub(super) fn add_watch(&mut self, shared: &Shared, watch: Watch) {
        self.watching.get_or_insert_with(|| shared.clients.count_watching());
        self.watches.push(watch);
    }

    /// Notes that another node watches these new keys under a ticket.
    pub(super) fn add_ticket(
        &mut self,
        shared: &Shared,
        ticket: i64,
        (database, new): (Database, &[&[u8]]),
    ) {
        self.watching.get_or_insert_with(|| shared.clients.count_watching());
        self.tickets.push(ticket);
        self.elsewhere.entry(database).or_default().extend(new.iter().map(|name| Box::from(*name)));
        let empty = || shared.engine.charges().charge(MemoryClass::Watches);
        self.charge.get_or_insert_with(empty).add(new.iter().map(|it| Watch::bytes_of(it)).sum());
    }
}
