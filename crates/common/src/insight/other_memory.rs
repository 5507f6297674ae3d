//! The memory of a node that holds no keys.

use serde::{Deserialize, Serialize};

/// Bytes of one node, or the sum of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherMemory {
    /// Subscriptions to channels and patterns.
    pub subscriptions_bytes: u64,
    /// Keys and prefixes of client-side caching.
    pub tracking_bytes: u64,
    /// Watched keys.
    pub watches_bytes: u64,
    /// The keys that blocked clients wait for.
    pub waiters_bytes: u64,
    /// Messages that clients have not been sent yet.
    pub messages_bytes: u64,
    /// Waiting commands and unsent replies.
    pub buffers_bytes: u64,
    /// Search indexes.
    pub search_bytes: u64,
    /// Dictionaries and buffers for compression.
    pub dictionary_bytes: u64,
    /// Gaps between large collections that compaction has found and not returned yet.
    pub fragmented_bytes: u64,
    /// The measured memory beside the data that counts against the limit. It may include a part of
    /// the messages, buffers and gaps.
    pub counted_overhead_bytes: u64,
}

impl OtherMemory {
    /// Adds that of another node.
    pub fn add(&mut self, other: &OtherMemory) {
        self.subscriptions_bytes += other.subscriptions_bytes;
        self.tracking_bytes += other.tracking_bytes;
        self.watches_bytes += other.watches_bytes;
        self.waiters_bytes += other.waiters_bytes;
        self.messages_bytes += other.messages_bytes;
        self.buffers_bytes += other.buffers_bytes;
        self.search_bytes += other.search_bytes;
        self.dictionary_bytes += other.dictionary_bytes;
        self.fragmented_bytes += other.fragmented_bytes;
        self.counted_overhead_bytes += other.counted_overhead_bytes;
    }
}
