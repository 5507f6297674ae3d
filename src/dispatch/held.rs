//! Counts the memory that a node holds for the requests of other nodes: waiting requests, held
//! replies, those of scripts from when they end, and long replies until they are delivered. A
//! worker's window for forwarded commands uses the same counter.

use super::MessageBuffer;
use crate::limits::{FORWARD_HELD_BYTES_MAX, FORWARD_REPLY_BYTES_MAX};
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A total, such as that of all lanes of a node. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeldBytes(Arc<AtomicUsize>);

/// Counts some bytes until it is dropped.
#[derive(Debug)]
pub(crate) struct Held(Arc<AtomicUsize>, usize);

struct HeldReply {
    reply: MessageBuffer<Vec<u8>>,
    _held: Held,
}

impl HeldBytes {
    /// A huge value counts only in part, so that it alone does not stop all other requests.
    pub(crate) fn add(&self, bytes: usize) -> Held {
        let bytes = bytes.min(FORWARD_REPLY_BYTES_MAX);
        self.0.fetch_add(bytes, Relaxed);
        Held(self.0.clone(), bytes)
    }

    /// Counts a reply until its last part is dropped. QUIC keeps a part until it is acknowledged.
    pub(crate) fn until_dropped(&self, reply: Vec<u8>) -> Bytes {
        Bytes::from_owner(HeldReply { _held: self.add(reply.len()), reply: MessageBuffer(reply) })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// Whether further requests are refused.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() >= FORWARD_HELD_BYTES_MAX
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

impl AsRef<[u8]> for HeldReply {
    fn as_ref(&self) -> &[u8] {
        &self.reply.0
    }
}

#[cfg(test)]
mod tests {
    use super::{FORWARD_HELD_BYTES_MAX, HeldBytes};

    #[test]
    fn a_reply_counts_until_its_last_part_is_gone() {
        let held = HeldBytes::default();
        let part = held.until_dropped(vec![0; 100]).slice(90..);
        assert!(!held.is_empty());
        drop(part);
        assert!(held.is_empty());
    }

    #[test]
    fn many_replies_fill_the_budget_but_one_does_not() {
        let held = HeldBytes::default();
        let _huge = held.add(2 * FORWARD_HELD_BYTES_MAX);
        assert!(!held.is_full());
        let _many: Vec<_> = (0..256).map(|_| held.add(FORWARD_HELD_BYTES_MAX / 256)).collect();
        assert!(held.is_full());
    }
}
