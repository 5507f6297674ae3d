//! The evictions on the source during a whole run. No full copy brings an evicted key back, so they
//! are remembered across failovers, full copies and moved slots.

use crate::cli::migrate::Report;
use crate::cli::migrate::evictions::Evictions;
use crate::cli::migrate::server::Server;
use parking_lot::Mutex;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Losses {
    /// The primaries by their addresses. The lock is not held while one of them is asked.
    watched: Mutex<BTreeMap<String, Watched>>,
    /// The counters of the servers that may be watched later.
    prepared: Mutex<BTreeMap<String, Evictions>>,
    pub(super) report: Mutex<Report>,
}

#[derive(Clone)]
struct Watched {
    evictions: Evictions,
    /// Whether its stream has deleted a key, as an eviction does, since its counter was last read.
    has_deleted: bool,
    /// Set until the target has all changes that this primary took over from that one.
    predecessor: Option<Predecessor>,
}

/// A former primary whose last evictions are unknown. Its replicas received them as deletions.
#[derive(Clone)]
struct Predecessor {
    name: String,
    /// The offset at which its commands end in its successor's stream.
    last_offset: u64,
}

fn unknown_deletions(server: &str) -> String {
    format!(
        "{server} may have evicted keys: some were deleted around the time it was replaced or \
         restarted, and INFO cannot show whether it evicted them"
    )
}

impl Losses {
    /// Reads the counter of a server once, before it is followed. A replica can evict as soon as it
    /// is promoted, which may be long before the follower reaches it.
    pub(super) fn prepare(&self, server: &mut Server) {
        let address = server.endpoint.address.clone();
        if self.get(server).is_none() && !self.prepared.lock().contains_key(&address) {
            let evictions = Evictions::of(server);
            self.prepared.lock().insert(address, evictions);
        }
    }

    /// Counts the evictions of a primary since [`Losses::prepare`], or else since it has started.
    pub(super) fn watch(&self, primary: &mut Server) {
        if self.get(primary).is_none() {
            let earlier = self.prepared.lock().remove(&primary.endpoint.address);
            let evictions = Evictions::since(earlier, primary);
            let watched = Watched { evictions, has_deleted: false, predecessor: None };
            self.watched.lock().insert(primary.endpoint.address.clone(), watched);
        }
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.watched.lock().keys().cloned().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.report.lock().is_complete()
    }

    /// Notes that the command ending at `offset` has deleted a key. A full copy has offset 0.
    pub(super) fn note_deletion(&self, primary: &Server, offset: u64) {
        self.set_deleted(primary, true);
        let predecessor = self.get(primary).and_then(|watched| watched.predecessor);
        if let Some(former) = predecessor.filter(|it| offset <= it.last_offset) {
            self.report.lock().problem(unknown_deletions(&former.name));
        }
    }

    /// Notes that all deletions up to `offset` are known.
    pub(super) fn reached(&self, primary: &Server, offset: u64) {
        if let Some(watched) = self.watched.lock().get_mut(&primary.endpoint.address) {
            watched.predecessor.take_if(|it| it.last_offset <= offset);
        }
    }

    /// Reports the first evictions early. The last check of each primary has its total.
    pub(super) fn check_early(&self, primary: &mut Server) {
        let Some(watched) = self.get(primary).filter(|_| self.is_empty()) else { return };
        let mut found = Report::default();
        if watched.evictions.check(primary, &mut found) {
            self.set_deleted(primary, false);
        }
        self.add(&found);
    }

    /// Checks a primary at the end of the run.
    pub(super) fn check_at_end(&self, primary: &mut Server) {
        let Some(watched) = self.get(primary) else { return };
        let mut found = Report::default();
        watched.evictions.check_source(primary, watched.has_deleted, &mut found);
        self.add(&found);
    }

    /// Checks a server that is no longer a primary, and stops watching it. The watched primaries at
    /// `successors` have its changes in their full copies, and in their streams to `last_offset`.
    /// A primary that has restarted is its own successor.
    pub(super) fn retire(&self, server: &mut Server, successors: &[String], last_offset: u64) {
        let Some(watched) = self.watched.lock().remove(&server.endpoint.address) else { return };
        let mut found = Report::default();
        let mut unchecked = watched.predecessor.map(|it| it.name);
        if !watched.evictions.check(server, &mut found) {
            let name = unchecked.insert(server.to_string());
            if watched.has_deleted {
                found.problem(unknown_deletions(name));
            }
        }
        self.add(&found);
        if successors.contains(&server.endpoint.address) {
            self.watch(server);
        }
        let Some(name) = unchecked else { return };
        for address in successors {
            if let Some(successor) = self.watched.lock().get_mut(address) {
                successor.predecessor = Some(Predecessor { name: name.clone(), last_offset });
            }
        }
    }

    fn get(&self, primary: &Server) -> Option<Watched> {
        self.watched.lock().get(&primary.endpoint.address).cloned()
    }

    fn set_deleted(&self, primary: &Server, has_deleted: bool) {
        if let Some(watched) = self.watched.lock().get_mut(&primary.endpoint.address) {
            watched.has_deleted = has_deleted;
        }
    }

    fn add(&self, found: &Report) {
        self.report.lock().add(found);
    }
}
