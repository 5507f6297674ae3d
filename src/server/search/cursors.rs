//! Keeps the unread rows of aggregations until their clients ask for them.

use super::reply::Found;
use crate::dispatch::Caller;
use crate::limits::queries::CURSORS_MAX;
use cluster::database::Database;
use crabcache_common::acl::UserId;
use crabcache_common::clock;
use parking_lot::Mutex;
use search::{CursorCounts, CursorOptions, Definition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const NO_MEMORY: &str = "OOM unread cursors hold all the memory that they may have; read or delete \
    them, or set a shorter MAXIDLE";

/// What FT.CURSOR does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Action {
    /// `count` changes the number of rows per reply.
    Read {
        count: Option<usize>,
    },
    Delete,
}

impl Action {
    /// The replies of Redis Stack 7.4.
    pub(super) fn not_found(self) -> &'static str {
        if self == Action::Delete { "Cursor does not exist" } else { "Cursor not found" }
    }
}

/// Who may read a cursor, and through which index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) user: UserId,
    pub(super) database: Database,
    pub(super) fingerprint: u64,
}

impl Owner {
    pub(super) fn new(caller: &Caller, index: &Definition) -> Owner {
        Owner { user: caller.user, database: caller.database, fingerprint: index.fingerprint() }
    }
}

/// The cursors of a node.
pub(super) struct Cursors {
    idle: Mutex<BTreeMap<u64, Idle>>,
    slots: Arc<Semaphore>,
}

struct Idle {
    found: Found,
    state: State,
    expires_ms: u64,
}

struct State {
    owner: Owner,
    options: CursorOptions,
    _slot: OwnedSemaphorePermit,
}

/// A cursor whose next rows are being written. Dropping this deletes it.
pub(super) struct Cursor {
    all: Arc<Cursors>,
    id: u64,
    state: State,
}

impl Default for Cursors {
    fn default() -> Cursors {
        Cursors { idle: Mutex::default(), slots: Arc::new(Semaphore::new(CURSORS_MAX)) }
    }
}

impl Cursors {
    /// Refuses a cursor while the unread ones hold more than half of what a query could still take,
    /// so that abandoned cursors leave memory for other queries.
    pub(super) fn open(
        self: &Arc<Cursors>,
        owner: Owner,
        options: CursorOptions,
        results_bytes_max: usize,
    ) -> Result<Cursor, String> {
        let idle_bytes: usize = self.idle.lock().values().map(|idle| idle.found.bytes()).sum();
        if idle_bytes > results_bytes_max / 2 {
            return Err(NO_MEMORY.into());
        }
        let slot = self.slots.clone().try_acquire_owned();
        let _slot =
            slot.map_err(|_| format!("ERR too many cursors: the limit is {CURSORS_MAX} per node"))?;
        // A random ID is unknown to other nodes, and 52 bits are exact in JavaScript too.
        let id = 1 + (clock::random_u64() >> 12);
        Ok(Cursor { all: self.clone(), id, state: State { owner, options, _slot } })
    }

    /// Removes a cursor, if this node has it.
    pub(super) fn take(
        self: &Arc<Cursors>,
        id: u64,
        owner: Owner,
        action: Action,
    ) -> Option<(Found, Cursor)> {
        let is_own = |_: &u64, idle: &mut Idle| idle.state.owner == owner;
        let (_, Idle { found, mut state, .. }) =
            self.idle.lock().extract_if(id..=id, is_own).next()?;
        if let Action::Read { count: Some(count) } = action {
            state.options.count = count;
        }
        Some((found, Cursor { all: self.clone(), id, state }))
    }

    /// The figures of FT.INFO for the owner's index.
    pub(super) fn counts(&self, of: Owner) -> CursorCounts {
        let (idle, total) = (self.idle.lock(), CURSORS_MAX - self.slots.available_permits());
        let is_of_index = |it: &&Idle| Owner { user: of.user, ..it.state.owner } == of;
        let of_index = idle.values().filter(is_of_index).count();
        CursorCounts { idle: idle.len(), total, capacity: CURSORS_MAX, of_index }
    }

    pub(super) fn expire(&self) {
        let now_ms = clock::boot_millis();
        let is_expired = |_: &u64, idle: &mut Idle| idle.expires_ms <= now_ms;
        // Freeing many rows takes long, so it happens after the lock is released.
        let expired = Vec::from_iter(self.idle.lock().extract_if(.., is_expired));
        drop(expired);
    }
}

impl Cursor {
    pub(super) fn rows_per_reply(&self) -> usize {
        self.state.options.count
    }

    /// Keeps the remaining rows. Returns the ID for the client, which is 0 if there are none.
    pub(super) fn keep(self, found: Found) -> u64 {
        if found.is_exhausted() {
            return 0;
        }
        let Cursor { all, id, state } = self;
        let expires_ms = clock::boot_millis() + state.options.idle_ms;
        all.idle.lock().insert(id, Idle { found, state, expires_ms });
        id
    }
}
