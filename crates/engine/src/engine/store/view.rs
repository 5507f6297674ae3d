//! Reads items under the lock, with their properties, and prefetches them. Changes nothing.

use super::compressed::Compressed;
use super::index::Word;
use super::item::{Outside, Raw};
use super::padding::run_of;
use super::{Key, Store};
use bytes::Bytes;
use cluster::database::Database;
use crabcache_protocol::command::Time;
use std::borrow::Cow;
use values::View;

/// An item under the lock. Dead and expired ones are never returned.
#[derive(Clone, Copy, Debug)]
pub struct Item<'a> {
    /// Its value.
    pub value: ItemValue<'a>,
    /// When the item expires.
    pub deadline: Option<Time>,
}

/// The value of an item.
#[derive(Clone, Copy, Debug)]
pub enum ItemValue<'a> {
    /// A value in a segment, valid only under the lock.
    Inline(&'a [u8]),
    /// A compressed value in a segment.
    Compressed(Compressed<'a>),
    /// A value with a buffer of its own.
    Shared(&'a Bytes),
    /// A collection.
    Elements(View<'a>),
}

impl<'a> ItemValue<'a> {
    /// An empty string.
    pub const EMPTY: ItemValue<'static> = ItemValue::Inline(b"");

    /// Whether it is a string.
    #[inline]
    pub fn is_string(self) -> bool {
        self.elements().is_none()
    }

    /// The bytes of a string; `None` for a collection. Each call decompresses a compressed one.
    #[inline]
    pub fn string(self) -> Option<Cow<'a, [u8]>> {
        self.is_string().then(|| self.bytes())
    }

    /// Like [`ItemValue::string`], with no bytes for a collection.
    #[inline]
    pub fn bytes(self) -> Cow<'a, [u8]> {
        match self {
            ItemValue::Inline(bytes) => Cow::Borrowed(bytes),
            ItemValue::Compressed(value) => Cow::Owned(value.unpack()),
            ItemValue::Shared(bytes) => Cow::Borrowed(bytes),
            ItemValue::Elements(_) => Cow::Borrowed(&[]),
        }
    }

    /// The length of a string; 0 for a collection.
    #[inline]
    pub fn string_len(self) -> usize {
        if let ItemValue::Compressed(value) = self { value.len() } else { self.bytes().len() }
    }

    /// Identifies a string while its shard is locked.
    pub(in crate::engine) fn address(self) -> usize {
        match self {
            ItemValue::Compressed(value) => value.address(),
            ItemValue::Inline(_) | ItemValue::Shared(_) | ItemValue::Elements(_) => {
                self.bytes().as_ptr().addr()
            }
        }
    }

    /// The collection; `None` for a string.
    #[inline]
    pub fn elements(self) -> Option<View<'a>> {
        match self {
            ItemValue::Elements(view) => Some(view),
            ItemValue::Inline(_) | ItemValue::Compressed(_) | ItemValue::Shared(_) => None,
        }
    }
}

impl Store {
    /// The database that the shard belongs to.
    #[inline]
    pub fn database(&self) -> Database {
        self.groups.database()
    }

    /// Hashes a key of this shard's database.
    #[inline]
    pub(in crate::engine) fn key<'k>(&self, name: &'k [u8]) -> Key<'k> {
        Key::in_database(self.database(), name, &self.seed)
    }

    /// Prefetches the index leaf of a key, before the first stage.
    #[inline]
    pub fn prefetch_leaf(&self, key: &Key<'_>) {
        prefetch(self.leaf_address(key.group(), key.hash));
    }

    /// First stage: prefetches the cache line of a key in the index.
    #[inline]
    pub fn prefetch_slot(&self, key: &Key<'_>) {
        prefetch(self.bucket_address(key.group(), key.hash));
    }

    /// Second stage: prefetches the item, if the first stage found its slot.
    #[inline]
    pub fn prefetch_item(&self, key: &Key<'_>) {
        let at = self.item_address(key.group(), key.hash);
        if !at.is_null() {
            prefetch(at);
            prefetch(at.wrapping_add(64));
            prefetch(at.wrapping_add(128));
        }
    }

    /// The item at an offset, dead or alive.
    #[inline]
    pub(super) fn view(&self, offset: u64) -> Item<'_> {
        let raw = self.segments.item(offset);
        if raw.is_plain() {
            return Item { value: ItemValue::Inline(raw.value), deadline: raw.deadline };
        }
        self.view_rare(&raw)
    }

    /// A large, padded or compressed string, or a collection.
    fn view_rare<'a>(&'a self, raw: &Raw<'a>) -> Item<'a> {
        let value = match (raw.outside(), raw.kind()) {
            (Some(Outside::String(id)), _) => ItemValue::Shared(self.bigs.get(id)),
            (Some(Outside::Large(id)), _) => ItemValue::Elements(self.larges.get(id).view()),
            (None, Some(kind)) => ItemValue::Elements(View::packed(kind, run_of(raw.value))),
            (None, None) if raw.is_compressed() => {
                ItemValue::Compressed(self.segments.dictionaries.view(raw.value))
            }
            (None, None) => ItemValue::Inline(raw.unpadded()),
        };
        Item { value, deadline: raw.deadline }
    }

    /// Name of the item at an offset, dead or alive.
    pub(in crate::engine) fn name_at(&self, offset: u64) -> &[u8] {
        self.segments.item(offset).key
    }

    /// Reads an item without counting anything.
    pub fn peek(&self, key: &Key<'_>, now: Time) -> Option<Item<'_>> {
        let word = self.index.get(&self.find(key)?);
        let item = self.view(word.offset());
        item.deadline.is_none_or(|d| d > now).then_some(item)
    }

    /// Whether the value results from changing a part of another one. Not remembered for large
    /// values.
    pub fn is_edited(&self, key: &Key<'_>) -> bool {
        let raw = |at| self.segments.item(self.index.get(&at).offset());
        self.find(key).is_some_and(|at| raw(at).is_edited())
    }

    /// Recent number of requests for the item (0–15), if the policy counts them.
    pub fn frequency(&self, key: &Key<'_>) -> u8 {
        match &self.admission {
            Some(admission) => admission.estimate(key.hash),
            None => self.find(key).map_or(0, |at| self.index.get(&at).references()),
        }
    }

    /// Upper bound of the item's idle time: milliseconds since it was written, at most.
    pub fn idle_ms(&self, key: &Key<'_>, now: Time) -> u64 {
        let Some(at) = self.find(key) else { return 0 };
        let segment = self.segments.segment_of(self.index.get(&at).offset());
        now.0.saturating_sub(self.segments.get(segment).opened.0)
    }

    /// Memory used by an item: index slot, header, key, value and deadline. A compressed value
    /// counts as plain, since its size would reveal how much it resembles those of other keys.
    pub fn item_bytes(&self, key: &Key<'_>, now: Time) -> Option<u64> {
        self.peek(key, now)?;
        Some(self.bytes_at(self.index.get(&self.find(key)?).offset()))
    }

    /// Like [`Store::item_bytes`], for the item at an offset.
    pub(super) fn bytes_at(&self, offset: u64) -> u64 {
        let raw = self.segments.item(offset);
        let big = match self.view(offset).value {
            ItemValue::Inline(_) | ItemValue::Compressed(_) | ItemValue::Elements(_) => {
                raw.big_bytes() as usize
            }
            ItemValue::Shared(b) => self.bigs.bytes_of(b.len()) as usize + size_of::<Bytes>(),
        };
        (raw.plain_len() + big + size_of::<Word>()) as u64
    }
}

/// Prefetches a cache line. Any address is safe.
#[inline]
pub fn prefetch(at: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a hint; it never faults.
    unsafe {
        std::arch::x86_64::_mm_prefetch(at.cast(), std::arch::x86_64::_MM_HINT_T0);
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: a hint; it never faults.
    unsafe {
        std::arch::asm!(
            "prfm pldl1keep, [{}]",
            in(reg) at,
            options(nostack, preserves_flags, readonly),
        );
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let _ = at;
}

/// Prefetches a cache line for writing, so that no other core holds it then. Any address is safe.
#[inline]
pub(in crate::engine) fn prefetch_to_write(at: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a hint; it never faults, and processors that do not know it do nothing.
    unsafe {
        std::arch::asm!("prefetchw [{}]", in(reg) at, options(nostack, preserves_flags, readonly));
    }
    #[cfg(target_arch = "aarch64")]
    // SAFETY: a hint; it never faults.
    unsafe {
        std::arch::asm!(
            "prfm pstl1keep, [{}]",
            in(reg) at,
            options(nostack, preserves_flags, readonly),
        );
    }
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    prefetch(at);
}
