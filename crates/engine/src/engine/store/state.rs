//! Tells state from cache entries, for [`Policy::CacheEntries`]. State is stored in a region of its
//! own, which no eviction hand visits, whatever the node's role for its group.

use super::item::{Draft, Raw};
use super::segments::Region;
use super::{Full, Key, Policy, Store};
use crabcache_protocol::command::effect::Effect;
use crabcache_protocol::command::{Metadata, Time};
use values::Kind;

/// The prefixes of keys that are state whatever their value is.
#[derive(Debug, Default)]
pub(super) struct KeepPrefixes {
    /// A bit for the first byte of each prefix, modulo 64, which rules out most keys at once.
    initials: u64,
    prefixes: Vec<String>,
}

impl KeepPrefixes {
    fn new(prefixes: &[String]) -> KeepPrefixes {
        let initials = prefixes.iter().fold(0, |bits, prefix| bits | initial(prefix.as_bytes()));
        KeepPrefixes { initials, prefixes: prefixes.to_vec() }
    }

    #[inline]
    fn covers(&self, key: &[u8]) -> bool {
        self.initials & initial(key) != 0 && self.search(key)
    }

    #[inline(never)]
    fn search(&self, key: &[u8]) -> bool {
        let mut prefixes = self.prefixes.iter().map(String::as_bytes);
        prefixes.any(|prefix| prefix.first() == key.first() && key.starts_with(prefix))
    }
}

#[inline]
fn initial(bytes: &[u8]) -> u64 {
    bytes.first().map_or(0, |byte| 1 << (byte % 64))
}

/// Whether a value is state by its type. Caches store records as hashes or documents with a TTL.
#[inline]
fn is_state_type(kind: Option<Kind>, deadline: Option<Time>) -> bool {
    kind.is_some_and(|kind| deadline.is_none() || !matches!(kind, Kind::Hash | Kind::Json))
}

impl Store {
    #[inline]
    fn keeps(&self, key: &[u8], is_state_value: impl FnOnce() -> bool) -> bool {
        self.policy == Policy::CacheEntries && (is_state_value() || self.keep_prefixes.covers(key))
    }

    /// Whether the policy keeps a stored item as state.
    #[inline]
    pub(super) fn keeps_item(&self, raw: &Raw<'_>) -> bool {
        self.keeps(raw.key, || raw.is_state() || is_state_type(raw.kind(), raw.deadline))
    }

    /// Whether a key exists and the policy keeps it as state.
    pub(super) fn keeps_key(&self, key: &Key<'_>) -> bool {
        let raw = self.find(key).map(|at| self.segments.item(self.index.get(&at).offset()));
        raw.is_some_and(|raw| self.keeps_item(&raw))
    }

    /// Whether a key exists, and the policy may evict it when memory is full.
    pub fn may_evict_key(&self, key: &Key<'_>, now: Time) -> bool {
        self.peek(key, now).is_some_and(|item| match self.policy.only_volatile() {
            true => item.deadline.is_some(),
            false => self.policy.is_for_cache() && !self.keeps_key(key),
        })
    }

    /// The region of an item that would be written to `region` if it were a cache entry.
    #[inline]
    pub(super) fn region_for(&self, draft: &Draft<'_>, region: Region) -> Region {
        let is_state = || draft.is_state() || is_state_type(draft.kind, draft.deadline);
        if self.keeps(draft.key, is_state) { Region::State } else { region }
    }

    /// Whether the policy could evict a key as soon as this effect has changed it.
    pub(in crate::engine) fn may_evict_result(&self, effect: &Effect<'_>, key: &Key<'_>) -> bool {
        let is_state_value = || match *effect {
            Effect::Set { .. } => false,
            Effect::SetWith { metadata, .. } => metadata == Metadata::STATE,
            Effect::Put { kind, deadline, .. } => is_state_type(Some(kind), deadline),
            Effect::Deadline { deadline: None, .. } => true,
            Effect::Copy { from, .. } | Effect::CopyString { from, .. } => {
                self.keeps_key(&self.key(from))
            }
            _ => self.keeps_key(key),
        };
        self.policy.is_for_cache() && !self.keeps(key.bytes, is_state_value)
    }

    /// Replicas are never refused, and their state opens blocks in the same region. If the node's
    /// own writes could always fill those, full nodes would keep each other growing.
    pub(super) fn check_room_beside_replicas(&mut self, bytes: u64) -> Result<(), Full> {
        let is_exempt = self.unlimited || self.unit.is_admitted() || !self.roles.has_replicas();
        let fits = is_exempt || self.share().debt() == 0 || self.is_repayable(bytes);
        fits.then_some(()).ok_or(Full)
    }

    /// Changes the prefixes. The hands move the keys of a new one when they reach them.
    pub(in crate::engine) fn set_keep_prefixes(&mut self, prefixes: &[String]) {
        if !self.keep_prefixes.prefixes.iter().all(|old| prefixes.contains(old)) {
            self.release_state();
        }
        self.keep_prefixes = KeepPrefixes::new(prefixes);
    }

    /// Gives all state to the main region, whose hand moves back what is still state.
    pub(super) fn release_state(&mut self) {
        while let Some(head) = self.segments.head(Region::State) {
            self.segments.close(head);
            if self.segments.head(Region::State) == Some(head) {
                self.segments.promote_head(Region::State);
            }
        }
        self.is_unsettled = true;
    }

    /// The memory and the number of the items that are kept as state, with their part of the
    /// shard's index and search indexes.
    pub(in crate::engine) fn state_size(&self) -> (u64, u64) {
        let state = self.segments.sums(Region::State);
        let stats = self.stats();
        let tables = u128::from(stats.index_bytes + self.search_bytes()) * u128::from(state.items);
        let tables = tables / u128::from(self.segments.live_items().max(1));
        (state.total_bytes() + tables as u64, state.items)
    }

    /// Whether the shard is mostly a cache, so that eviction can make up for a small write.
    pub(super) fn is_cache(&self) -> bool {
        let size = |region| self.segments.sums(region).total_bytes();
        self.policy.is_for_cache()
            && size(Region::State)
                <= size(Region::Window) + size(Region::Main) + size(Region::Replica)
    }
}
