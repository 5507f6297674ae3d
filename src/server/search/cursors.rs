//! Keeps the unread rows of aggregations until their clients ask for them.

use super::reply::Found;
use crate::dispatch::Caller;
use crate::limits::queries::CURSORS_MAX;
use cluster::database::Database;
use crabcache_common::acl::UserId;
use crabcache_common::clock;
use parking_lot::Mutex;
use search::{CursorOptions, Definition};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const NOT_FOUND: &str = "ERR Cursor not found; it has expired or belongs to another node";

/// Who may read a cursor, and through which index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    user: UserId,
    database: Database,
    fingerprint: u64,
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
    pub(super) fn open(
        self: &Arc<Cursors>,
        owner: Owner,
        options: CursorOptions,
    ) -> Result<Cursor, String> {
        let slot = self.slots.clone().try_acquire_owned();
        let _slot =
            slot.map_err(|_| format!("ERR too many cursors: the limit is {CURSORS_MAX} per node"))?;
        // A random ID is unknown to other nodes, and 52 bits are exact in JavaScript too.
        let id = 1 + (clock::random_u64() >> 12);
        Ok(Cursor { all: self.clone(), id, state: State { owner, options, _slot } })
    }

    /// Removes a cursor for reading. `count` changes its number of rows per reply.
    pub(super) fn take(
        self: &Arc<Cursors>,
        id: u64,
        owner: Owner,
        count: Option<usize>,
    ) -> Result<(Found, Cursor), &'static str> {
        let is_own = |_: &u64, idle: &mut Idle| idle.state.owner == owner;
        let taken = self.idle.lock().extract_if(id..=id, is_own).next();
        let (_, Idle { found, mut state, .. }) = taken.ok_or(NOT_FOUND)?;
        state.options.count = count.unwrap_or(state.options.count);
        Ok((found, Cursor { all: self.clone(), id, state }))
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
