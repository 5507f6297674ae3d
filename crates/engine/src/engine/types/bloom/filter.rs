//! The bytes of a scalable Bloom filter (Almeida and others, 2007), and the sizes of its layers.
//!
//! A filter is a sequence of layers. Each has a header of six little-endian 64-bit words, in the
//! order of [`Layer::header`], and then its bits. Files and replicas depend on this layout. Sizes
//! and bit positions equal those of RedisBloom, so that filters can move in both directions.

use crate::engine::types::sketch::{MURMUR_MULTIPLIER, murmur};
use crate::limits::{BLOOM_HASHES_MAX, BLOOM_LAYERS_MAX};
use crabcache_protocol::command::types::bloom::FilterOptions;
use rdb::{Bloom, BloomLayer};
use smallvec::SmallVec;
use std::f64::consts::LN_2;
use std::ops::Range;
use values::TEXT_HEAD_BYTES;

const HEADER_WORDS: usize = 6;
const HEADER_BYTES: usize = 8 * HEADER_WORDS;
/// Keeps the sums over all layers within an integer reply.
const COUNT_MAX: u64 = i64::MAX as u64 / BLOOM_LAYERS_MAX as u64;

const FULL: &str = "ERR non scaling filter is full";
const TOO_LARGE: &str = "ERR the Bloom filter would exceed the maximum size of a value";
const TOO_COMPLEX: &str = "ERR the Bloom filter would need more than 256 layers or hash functions";
const _: () = assert!(BLOOM_HASHES_MAX == 256 && BLOOM_LAYERS_MAX == 256, "the reply names them");

/// The two hashes from which all bit positions of an item follow.
#[derive(Clone, Copy)]
pub(super) struct ItemHash(u64, u64);

impl ItemHash {
    pub(super) fn of(item: &[u8]) -> ItemHash {
        let first = murmur(item, MURMUR_MULTIPLIER);
        ItemHash(first, murmur(item, first))
    }
}

/// The header of a layer and its place in the filter. The last layer determines all further ones.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::engine) struct Layer {
    pub(super) items: u64,
    pub(super) capacity: u64,
    /// How many times as many items the next layer holds; 0 if there can be none.
    pub(super) expansion: u64,
    error_rate: f64,
    pub(super) hashes: u64,
    /// The size of its bits.
    bytes: usize,
    /// The offset of its header.
    pub(super) start: usize,
    /// The number of layers before it.
    pub(super) index: usize,
}

impl Layer {
    /// The first layer of a filter that may take `bytes_max`.
    pub(in crate::engine) fn first(
        options: FilterOptions,
        bytes_max: usize,
    ) -> Result<Layer, &'static str> {
        // Each layer has half the error rate of the previous one, so they add up to the given rate.
        let error_rate = options.error_rate / if options.expansion == 0 { 1.0 } else { 2.0 };
        let (capacity, expansion) = (options.capacity.into(), options.expansion.into());
        Layer { capacity, expansion, error_rate, ..Layer::default() }.sized(bytes_max)
    }

    /// The empty layer that follows this one.
    pub(super) fn next(&self, bytes_max: usize) -> Result<Layer, &'static str> {
        if self.expansion == 0 {
            return Err(FULL);
        }
        let capacity = self.capacity.saturating_mul(self.expansion);
        let (error_rate, start, index) = (self.error_rate / 2.0, self.end(), self.index + 1);
        Layer { items: 0, capacity, error_rate, start, index, ..*self }.sized(bytes_max)
    }

    fn sized(mut self, bytes_max: usize) -> Result<Layer, &'static str> {
        let bits_per_item = BloomLayer::bits_per_item(self.error_rate);
        self.hashes = (LN_2 * bits_per_item).ceil() as u64;
        self.bytes = ((self.capacity as f64 * bits_per_item) as usize).max(1).div_ceil(64) * 8;
        if self.end() > bytes_max {
            return Err(TOO_LARGE);
        }
        if self.is_valid() { Ok(self) } else { Err(TOO_COMPLEX) }
    }

    fn is_valid(&self) -> bool {
        (1..=BLOOM_HASHES_MAX).contains(&self.hashes)
            && self.index < BLOOM_LAYERS_MAX
            && self.bytes > 0
            && self.capacity > 0
            && self.items.max(self.capacity).max(self.expansion) <= COUNT_MAX
            && self.error_rate > 0.0
            && self.error_rate < 1.0
    }

    /// The last layer once this many new items have been added, or as many as fit.
    pub(in crate::engine) fn after(mut self, items: usize, bytes_max: usize) -> Layer {
        self.items = self.items.min(self.capacity) + items as u64;
        while self.items > self.capacity
            && let Ok(next) = self.next(bytes_max)
        {
            self = Layer { items: self.items - self.capacity, ..next };
        }
        self
    }

    /// The size of the filter up to and including this layer.
    pub(in crate::engine) fn end(&self) -> usize {
        self.start + HEADER_BYTES + self.bytes
    }

    /// Whether a filter of `stored_bytes` that grows up to this layer is stored anew. Otherwise the
    /// new layers are smaller than the old ones, and are logged as an edit.
    pub(super) fn replaces(&self, stored_bytes: usize) -> bool {
        self.end() >= 2 * stored_bytes
    }

    /// The further memory that a filter of `stored_bytes` needs while it grows up to this layer. It
    /// moves to a new buffer, and the layers of an edit also exist as a draft and in that edit.
    pub(in crate::engine) fn peak_bytes(&self, stored_bytes: usize) -> usize {
        match self.end() - stored_bytes {
            0 => 0,
            _ if self.replaces(stored_bytes) => self.end(),
            growth => 2 * growth + self.end(),
        }
    }

    fn bits(&self) -> Range<usize> {
        self.start + HEADER_BYTES..self.end()
    }

    pub(super) fn header(&self) -> [[u8; 8]; HEADER_WORDS] {
        let Layer { items, capacity, expansion, error_rate, hashes, bytes, .. } = *self;
        [items, capacity, expansion, error_rate.to_bits(), hashes, bytes as u64]
            .map(u64::to_le_bytes)
    }

    fn read(filter: &[u8], start: usize, index: usize) -> Option<Layer> {
        let words = filter.get(start..)?.as_chunks().0.first_chunk::<HEADER_WORDS>()?;
        let [items, capacity, expansion, rate, hashes, bytes] = words.map(u64::from_le_bytes);
        let (error_rate, bytes) = (f64::from_bits(rate), usize::try_from(bytes).ok()?);
        let layer = Layer { items, capacity, expansion, error_rate, hashes, bytes, start, index };
        (layer.is_valid() && bytes <= filter.len() - start - HEADER_BYTES).then_some(layer)
    }

    /// The bits of an item, each as the offset of a byte in the filter and a mask.
    pub(super) fn positions(self, hash: ItemHash) -> impl Iterator<Item = (usize, u8)> {
        (0..self.hashes).map(move |i| {
            let bit = hash.0.wrapping_add(i.wrapping_mul(hash.1)) % (8 * self.bytes as u64);
            (self.bits().start + (bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

/// The layers of a filter, oldest first.
pub(super) type Layers = SmallVec<Layer, 4>;

/// Reads the headers of a filter, or returns `None` if they are damaged.
pub(super) fn layers(filter: &[u8]) -> Option<Layers> {
    let (mut layers, mut start) = (Layers::new(), 0);
    while start < filter.len() {
        let layer = Layer::read(filter, start, layers.len())?;
        start = layer.end();
        layers.push(layer);
    }
    Some(layers)
}

/// Whether any layer has all bits of an item. `byte` reads the filter at an offset.
pub(super) fn contains(layers: &[Layer], hash: ItemHash, byte: impl Fn(usize) -> u8) -> bool {
    layers.iter().rev().any(|layer| layer.positions(hash).all(|(at, mask)| byte(at) & mask != 0))
}

/// Converts a filter for DUMP.
pub(in crate::engine) fn to_rdb(filter: &[u8]) -> Bloom {
    let layers = layers(filter).unwrap_or_default();
    let convert = |layer: &Layer| {
        let Layer { capacity, error_rate, hashes, items, .. } = *layer;
        BloomLayer { capacity, error_rate, hashes, items, bits: filter[layer.bits()].to_vec() }
    };
    let expansion = layers.last().map_or(0, |last| last.expansion);
    Bloom { expansion, layers: layers.iter().map(convert).collect() }
}

/// Converts a filter for RESTORE, or returns `None` if its numbers are out of range.
pub(in crate::engine) fn from_rdb(Bloom { expansion, layers }: Bloom) -> Option<Vec<u8>> {
    let len: usize = layers.iter().map(|it| HEADER_BYTES + it.bits.len()).sum();
    let mut filter = Vec::with_capacity(len + TEXT_HEAD_BYTES);
    for (index, layer) in layers.into_iter().enumerate() {
        let BloomLayer { capacity, error_rate, hashes, items, bits } = layer;
        let (bytes, start) = (bits.len(), filter.len());
        let layer = Layer { items, capacity, expansion, error_rate, hashes, bytes, start, index };
        if !layer.is_valid() {
            return None;
        }
        filter.extend_from_slice(layer.header().as_flattened());
        filter.extend_from_slice(&bits);
    }
    (!filter.is_empty()).then_some(filter)
}
