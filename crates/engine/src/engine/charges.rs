//! Counts the memory that a node holds beside its data, by class, from the moment it is taken.

use super::compaction::Turnover;
use crate::limits::{
    CLIENT_TABLE_BYTES_MIN, CLIENT_TABLE_SMALL_BYTES, CLIENT_TABLE_TIMES,
    CONNECTIONS_UNCOUNTED_BYTES, TURNOVER_STEP_BYTES,
};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// What some memory beside the data is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryClass {
    /// Subscriptions to channels and patterns.
    Subscriptions,
    /// Keys and prefixes of client-side caching.
    Tracking,
    /// Watched keys.
    Watches,
    /// The keys that blocked clients wait for.
    Blocked,
    /// Dictionaries for compression, which count like the state of clients, …
    Dictionaries,
    /// … as does each thread's working memory for using them.
    Codecs,
    /// Connections and their waits. Beyond an allowance, they count as state of clients.
    Connections,
    /// Commands and replies of this node's clients.
    Buffers,
    /// Requests of other nodes, and the replies to them.
    Peers,
    /// Long messages between nodes, and bodies of the REST API. They are copies of values that
    /// count elsewhere, so they take the machine's spare memory before they displace data.
    Transfers,
    /// What running commands copy without a reservation, because a shard will count it or the
    /// machine has it to spare. It displaces nothing, and must not be mistaken for overhead.
    Unreserved,
    /// What running commands have reserved.
    Working,
}

/// The bytes of each class.
#[derive(Debug, Default)]
pub struct Charges {
    client_state: AtomicU64,
    transient: AtomicU64,
    by_class: [AtomicU64; MemoryClass::Working as usize + 1],
    /// The memory that the machine has beyond what the limit needs.
    spare: AtomicU64,
    turnover: Arc<Turnover>,
    /// The state of clients when its change was last added to `turnover`.
    reported: AtomicU64,
}

impl Charges {
    pub(super) fn new(turnover: Arc<Turnover>) -> Charges {
        Charges { turnover, ..Charges::default() }
    }

    /// Counts `new` bytes of a class instead of `old` ones.
    #[inline]
    pub fn change(&self, class: MemoryClass, old: usize, new: usize) {
        if old != new {
            self.add(class, (new as u64).wrapping_sub(old as u64));
        }
    }

    fn add(&self, class: MemoryClass, difference: u64) {
        self.by_class[class as usize].fetch_add(difference, Relaxed);
        match class {
            MemoryClass::Buffers | MemoryClass::Peers | MemoryClass::Working => {
                self.transient.fetch_add(difference, Relaxed);
            }
            MemoryClass::Connections | MemoryClass::Transfers | MemoryClass::Unreserved => {}
            MemoryClass::Subscriptions
            | MemoryClass::Tracking
            | MemoryClass::Watches
            | MemoryClass::Blocked
            | MemoryClass::Dictionaries
            | MemoryClass::Codecs => self.add_client_state(difference),
        }
    }

    fn add_client_state(&self, difference: u64) {
        let total = self.client_state.fetch_add(difference, Relaxed).wrapping_add(difference);
        if total.abs_diff(self.reported.load(Relaxed)) >= TURNOVER_STEP_BYTES {
            self.turnover.add(total.abs_diff(self.reported.swap(total, Relaxed)));
        }
    }

    /// The bytes of a class.
    #[inline]
    pub fn bytes(&self, class: MemoryClass) -> u64 {
        self.by_class[class as usize].load(Relaxed)
    }

    /// The bytes that the node keeps for its clients, which count like data.
    #[inline]
    pub fn client_state_bytes(&self) -> u64 {
        let connections = self.bytes(MemoryClass::Connections);
        self.client_state.load(Relaxed) + connections.saturating_sub(CONNECTIONS_UNCOUNTED_BYTES)
    }

    /// The bytes of requests in flight, which count beyond an allowance.
    #[inline]
    pub fn transient_bytes(&self) -> u64 {
        let transfers = self.bytes(MemoryClass::Transfers);
        self.transient.load(Relaxed) + transfers.saturating_sub(self.spare.load(Relaxed))
    }

    /// Reports how many bytes of [`MemoryClass::Transfers`] need not count.
    pub(super) fn set_spare(&self, bytes: u64) {
        self.spare.store(bytes, Relaxed);
    }

    /// A charge of `bytes` to a class, for which no space is made.
    pub fn counted(self: &Arc<Charges>, class: MemoryClass, bytes: usize) -> Charge {
        self.change(class, 0, bytes);
        Charge { charges: self.clone(), class, bytes }
    }

    /// Whether a client may have `own` bytes of a table that would then hold `all` of its
    /// `bytes_max`. It may take only a part of what is left, so that others get some too.
    pub fn admits(own: usize, all: u64, bytes_max: u64) -> bool {
        own <= CLIENT_TABLE_BYTES_MIN
            || own <= CLIENT_TABLE_SMALL_BYTES && all <= bytes_max
            || own as u64 <= bytes_max.saturating_sub(all).saturating_mul(CLIENT_TABLE_TIMES)
    }

    /// An empty charge to a class.
    pub fn charge(self: &Arc<Charges>, class: MemoryClass) -> Charge {
        Charge { charges: self.clone(), class, bytes: 0 }
    }
}

/// Bytes of a class that count until this is dropped. To make space for them first, use
/// [`Engine::grow_charge`](super::Engine::grow_charge).
#[derive(Debug)]
pub struct Charge {
    charges: Arc<Charges>,
    class: MemoryClass,
    bytes: usize,
}

impl Charge {
    /// The bytes that it counts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn charges(&self) -> &Arc<Charges> {
        &self.charges
    }

    /// Changes them, and returns the previous number.
    pub fn set(&mut self, bytes: usize) -> usize {
        let old = std::mem::replace(&mut self.bytes, bytes);
        self.charges.change(self.class, old, bytes);
        old
    }

    /// Counts more bytes.
    pub fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    /// Keeps the charge until the last part of this buffer is dropped.
    pub fn attach(self, buffer: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(ChargedBuffer { buffer, _charge: self })
    }
}

struct ChargedBuffer<B> {
    buffer: B,
    _charge: Charge,
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for ChargedBuffer<B> {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_ref()
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::{CONNECTIONS_UNCOUNTED_BYTES, Charges, MemoryClass};
    use std::sync::Arc;

    #[test]
    fn connections_count_beyond_their_allowance() {
        let charges = Arc::<Charges>::default();
        let _first =
            charges.counted(MemoryClass::Connections, CONNECTIONS_UNCOUNTED_BYTES as usize);
        assert_eq!(charges.client_state_bytes(), 0);
        let further = charges.counted(MemoryClass::Connections, 4096);
        assert_eq!((charges.client_state_bytes(), charges.transient_bytes()), (4096, 0));
        drop(further);
        assert_eq!(charges.client_state_bytes(), 0);
    }

    #[test]
    fn many_clients_fill_a_table_and_each_can_still_have_a_few_keys() {
        let (bytes_max, mut all) = (16 << 20, 0);
        for _ in 0..8000 {
            all += if Charges::admits(30_000, all + 30_000, bytes_max) { 30_000 } else { 0 };
        }
        assert!((bytes_max - 30_000..=bytes_max).contains(&all), "{all}");
        assert!(Charges::admits(3000, 2 * bytes_max, bytes_max));
    }
}
