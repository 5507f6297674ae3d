//! Fills a new search index with the keys that a shard already has, in bounded steps.
//!
//! Writes always update the keys that the build has passed or the index contains, so every entry is
//! current. After a restart, a node first loads its data and then builds its indexes, so that an
//! index takes no memory that the data needs, and new writes none that an index needs.

use crate::engine::pool::signed;
use crate::engine::{Full, Key, Store};
use crate::limits::{INDEX_BUILD_BYTES_MAX, INDEX_DOCUMENT_WORK_BYTES, INDEX_NAME_WORK_BYTES};
use crabcache_protocol::command::Time;

/// What a build may take when the node has no free memory and cannot evict.
#[derive(Clone, Copy)]
pub(super) enum Allowance {
    /// It continues while its valid documents take less than this.
    Bytes(usize),
    /// It takes the overdraft, like an operation that must not fail halfway.
    Overdraft,
}

/// How far a build has come.
#[derive(Default)]
pub(super) struct Build {
    /// The next key to list: its group's number within the shard, and its position in hash order.
    next: (usize, u32),
    /// Keys that were listed but not indexed yet.
    listed: Vec<Box<[u8]>>,
    /// Since when no step has found memory for the next document.
    paused_since: Option<Time>,
}

impl Build {
    pub(super) fn has_passed(&self, local: usize, key: &Key<'_>) -> bool {
        (local, key.position()) < self.next
    }

    /// The part of a shard with this many groups that is indexed, which is always below 1.
    pub(super) fn progress(&self, groups: usize) -> f64 {
        let (local, position) = self.next;
        ((local as f64 + f64::from(position) / f64::from(u32::MAX)) / groups as f64).min(0.99)
    }
}

impl Store {
    /// Whether a write indexes its key although a build has not passed it. Otherwise a primary with
    /// a slow build would accept more documents than a replica with a complete index can hold.
    pub(super) fn may_index_ahead_of_builds(&mut self) -> bool {
        if !self.has_memory_limit() || self.share().is_loading() || self.is_loading() {
            return false;
        }
        // Writes reserve nothing for the older part of a document, so its entry may not be charged
        // to the pool yet.
        let overdraft = if self.share().is_cache() { self.overdraft_max() } else { 0 };
        signed(self.missing_for(0)) <= self.share().free() + signed(overdraft)
    }

    /// Since when a build has been waiting for memory.
    pub(in crate::engine) fn build_paused_since(&self) -> Option<Time> {
        self.search.entries.iter().filter_map(|it| it.build.as_ref()?.paused_since).min()
    }

    /// Performs a step of the first build that can continue, and returns whether there was one.
    pub(in crate::engine::store) fn build_indexes_step(&mut self, now: Time) -> bool {
        self.build_any_step(Allowance::Bytes(0), now)
    }

    /// The same for the indexes that the node had before it was restarted.
    pub(in crate::engine) fn rebuild_indexes_step(&mut self, now: Time) -> bool {
        self.build_any_step(Allowance::Overdraft, now)
    }

    fn build_any_step(&mut self, allowance: Allowance, now: Time) -> bool {
        self.search.date_failures(now);
        (0..self.search.entries.len()).any(|at| {
            self.search.entries[at].build.is_some() && self.build_step(at, allowance, now).is_ok()
        })
    }

    /// Continues to build the index at this position.
    ///
    /// # Errors
    /// [`Full`] when the node has no memory for the next document and cannot evict.
    pub(super) fn build_step(
        &mut self,
        at: usize,
        allowance: Allowance,
        now: Time,
    ) -> Result<(), Full> {
        let Some(mut build) = self.search.entries[at].build.take() else { return Ok(()) };
        self.settle_later(now);
        let is_complete = self.advance(at, allowance, &mut build, now);
        if is_complete.is_err() {
            build.paused_since.get_or_insert(now);
        }
        if is_complete != Ok(true) {
            self.search.entries[at].build = Some(build);
        }
        is_complete.map(drop)
    }

    /// Returns whether the build is complete.
    fn advance(
        &mut self,
        at: usize,
        allowance: Allowance,
        build: &mut Build,
        now: Time,
    ) -> Result<bool, Full> {
        let mut work = 0;
        while work < INDEX_BUILD_BYTES_MAX {
            if let Some(name) = build.listed.last() {
                work += self.index_listed(at, allowance, name, now)? + INDEX_DOCUMENT_WORK_BYTES;
                build.listed.pop();
                build.paused_since = None;
            } else if build.next.0 < self.groups.len() {
                work += (1 + self.list_next_keys(at, build)) * INDEX_NAME_WORK_BYTES;
            } else {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lists the documents in one leaf of the key table, and returns the number of keys examined.
    fn list_next_keys(&self, at: usize, build: &mut Build) -> usize {
        let (entry, (local, position), mut seen) = (&self.search.entries[at], build.next, 0);
        let from = (self.groups.group(local), position);
        let next = self.walk_leaf(from, (b"", usize::MAX), Time(0), &mut seen, |name, item| {
            if item.value.elements().is_some_and(|view| entry.applies_to(name, view.kind())) {
                build.listed.push(name.into());
            }
        });
        build.next = next.map_or((local + 1, 0), |position| (local, position));
        seen
    }

    /// Indexes a key unless it is gone or a write has indexed it, and returns the bytes read.
    fn index_listed(
        &mut self,
        at: usize,
        allowance: Allowance,
        name: &[u8],
        now: Time,
    ) -> Result<usize, Full> {
        let entry = &self.search.entries[at];
        if entry.index.is_current(name) {
            return Ok(0);
        }
        let key = self.key(name);
        let Some(bytes) = self.item_bytes(&key, Time(0)) else { return Ok(0) };
        let (serial, growth) = (entry.serial, entry.index.estimate(name.len(), bytes as usize));
        let excess = self.working(entry.index.excess_estimate(bytes as usize), now);
        // Eviction has to keep up, so the build also pauses while the node owes too much.
        let growth = growth as u64;
        let fits = excess.is_ok()
            && (self.acquire(growth) || self.is_within_overdraft(0) && self.is_repayable(growth));
        let fits = match allowance {
            _ if fits => true,
            Allowance::Overdraft if self.is_within_overdraft(growth) => true,
            Allowance::Bytes(most) if self.search.entries[at].index.valid_bytes() < most => false,
            _ => return Err(Full),
        };
        self.index_key(&key, Time(0), |entry| entry.serial == serial);
        if !fits {
            // FT.DROPINDEX DD keeps invalid documents, so their entries would never be repaid.
            self.search.change(|it| it.serial == serial, |index| index.remove_if_invalid(name));
        }
        Ok(bytes as usize)
    }
}
