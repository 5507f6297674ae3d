//! What the shards of a node share for compressing cold strings: the dictionaries of each database,
//! and the savings with their bounds. `store/compress.rs` does the work. See
//! `docs/internals/compression.md`.

mod codec;
mod prefix;
mod training;
mod verdict;

pub(super) use codec::{Decoder, Encoder};

use super::Engine;
use crate::limits::compression::{SAVED_EIGHTHS_MAX, SAVINGS_TOLERANCE_PART};
use arc_swap::{ArcSwap, Guard};
use cluster::database::{DATABASES, Database};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// The state of compression on one node.
#[derive(Default)]
pub(super) struct Compression {
    is_enabled: AtomicBool,
    /// The largest snapshot for which the disk has space; 0 if there is no such bound.
    snapshot_bytes_max: AtomicU64,
    databases: [DatabaseState; DATABASES],
    /// Locked while dictionaries are trained. It holds the number of samplings so far.
    training: Mutex<u64>,
    wake_trainer: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// Compresses every string as it is written; see [`Engine::compress_everything`].
    for_everything: OnceLock<Encoder>,
}

#[derive(Default)]
struct DatabaseState {
    dictionaries: ArcSwap<Dictionaries>,
    /// Whether any prefix has an encoder.
    is_useful: AtomicBool,
    /// Counts the encoders that were published.
    version: AtomicU64,
    /// Values whose dictionary has an earlier generation must be compressed again.
    generation: AtomicU64,
    wants_survey: AtomicBool,
    wants_renewal: AtomicBool,
    saved_bytes: AtomicU64,
}

/// The dictionaries with which a database compresses, by key prefix.
#[derive(Clone, Default)]
pub(super) struct Dictionaries {
    /// The entry with the empty prefix is for all keys without one of their own.
    entries: Vec<Entry>,
    /// When the first one was trained, in milliseconds.
    since_ms: u64,
}

#[derive(Clone)]
struct Entry {
    prefix: Box<[u8]>,
    /// `None` if the values do not shrink.
    encoder: Option<Arc<Encoder>>,
    expected: verdict::Ratios,
}

impl std::fmt::Debug for Compression {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compression").field("is_enabled", &self.is_enabled).finish_non_exhaustive()
    }
}

impl Dictionaries {
    /// The encoder for the value of a key.
    pub(super) fn encoder_of(&self, key: &[u8]) -> Option<&Encoder> {
        self.entry(prefix::of(key)).or_else(|| self.entry(b""))?.encoder.as_deref()
    }

    /// An encoder for values that must be compressed again, although their prefix has none.
    pub(super) fn any_encoder(&self) -> Option<&Encoder> {
        self.entries.iter().find_map(|entry| entry.encoder.as_deref())
    }

    fn entry(&self, prefix: &[u8]) -> Option<&Entry> {
        self.entries.iter().find(|entry| *entry.prefix == *prefix)
    }
}

impl Compression {
    fn of(&self, database: Database) -> &DatabaseState {
        &self.databases[database.index()]
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Relaxed)
    }

    pub(super) fn dictionaries(&self, database: Database) -> Guard<Arc<Dictionaries>> {
        self.of(database).dictionaries.load()
    }

    /// Whether the database has a dictionary with which some values shrink.
    #[inline]
    pub(super) fn is_useful(&self, database: Database) -> bool {
        self.of(database).is_useful.load(Relaxed)
    }

    /// A number that grows with each new dictionary of the database.
    pub(super) fn version(&self, database: Database) -> u64 {
        self.of(database).version.load(Relaxed)
    }

    /// Whether the values that use a dictionary must stop doing so.
    pub(super) fn is_retired(&self, database: Database, decoder: &Decoder) -> bool {
        decoder.generation() < self.of(database).generation.load(Relaxed)
    }

    pub(super) fn for_everything(&self) -> Option<&Encoder> {
        self.for_everything.get()
    }

    /// Asks the trainer to examine the newest values of a database.
    pub(super) fn request_survey(&self, database: Database) {
        self.of(database).wants_survey.store(true, Relaxed);
        self.wake_trainer.get().inspect(|wake| wake());
    }

    /// Has the dictionaries of a database replaced soon, because it was flushed.
    pub(super) fn request_renewal(&self, database: Database) {
        self.of(database).wants_renewal.store(true, Relaxed);
    }

    /// Counts `new` saved bytes of a shard instead of `old` ones.
    pub(super) fn change_savings(&self, database: Database, old: u64, new: u64) {
        self.of(database).saved_bytes.fetch_add(new.wrapping_sub(old), Relaxed);
    }

    fn saved_bytes(&self) -> u64 {
        self.databases.iter().map(|database| database.saved_bytes.load(Relaxed)).sum()
    }

    /// Whether the node may save more than it does, under this memory limit.
    pub(super) fn may_save_more(&self, limit: u64) -> bool {
        self.saved_bytes() < (limit / 8).saturating_mul(self.saveable_eighths(limit).into())
    }

    fn saveable_eighths(&self, limit: u64) -> u8 {
        match self.snapshot_bytes_max.load(Relaxed) {
            _ if !self.is_enabled() => 0,
            0 => SAVED_EIGHTHS_MAX,
            bytes => (bytes.saturating_sub(limit) / (limit / 8).max(1))
                .min(SAVED_EIGHTHS_MAX.into()) as u8,
        }
    }

    fn publish(&self, database: Database, dictionaries: Dictionaries) {
        let state = self.of(database);
        let is_useful = dictionaries.any_encoder().is_some();
        state.dictionaries.store(Arc::new(dictionaries));
        state.is_useful.store(is_useful, Relaxed);
    }

    /// Publishes dictionaries of the next generation, which retires all earlier ones.
    fn replace(&self, database: Database, dictionaries: Dictionaries) {
        self.publish(database, dictionaries);
        self.of(database).generation.fetch_add(1, Relaxed);
    }
}

impl Engine {
    /// Turns the compression of cold strings on or off. It is off in a new engine. Once it is off,
    /// maintenance stores all values uncompressed again, and evicts for them.
    pub fn set_compression(&self, is_enabled: bool) {
        self.compression.is_enabled.store(is_enabled, Relaxed);
    }

    /// See [`Engine::set_compression`].
    pub fn is_compression_on(&self) -> bool {
        self.compression.is_enabled()
    }

    /// Sets a callback for when [`Engine::train_dictionaries`] has work to do. It runs while a
    /// shard is locked, so it must be fast and must not call the engine.
    pub fn on_training_wanted(&self, wake: impl Fn() + Send + Sync + 'static) {
        let _ = self.compression.wake_trainer.set(Box::new(wake));
    }

    /// Bounds the savings so that a snapshot, which has the plain values, takes at most `bytes`.
    pub fn set_snapshot_bytes_max(&self, bytes: u64) {
        self.compression.snapshot_bytes_max.store(bytes.max(1), Relaxed);
    }

    /// How many eighths of its memory limit this node could save by compression.
    pub fn saveable_eighths(&self) -> u8 {
        self.compression.saveable_eighths(self.pool.limit())
    }

    /// How many bytes of a database on this node fit into `bytes` on another one, which has these
    /// [`Engine::saveable_eighths`]. They are fewer if it cannot compress as much as this one has.
    pub fn fitting_elsewhere(&self, database: Database, bytes: u64, saveable_eighths: u8) -> u64 {
        let saved = self.compression.of(database).saved_bytes.load(Relaxed);
        let saveable = (self.pool.limit() / 8).saturating_mul(saveable_eighths.into());
        let whole = self
            .share_bytes(database)
            .filter(|_| saved - saved / SAVINGS_TOLERANCE_PART > saveable);
        let Some(whole) = whole else { return bytes };
        let state_bytes = self.pool.share(database).state_bytes();
        let ratio = |saved: u64, stored: u64| {
            1.0 + saved as f64 / stored.saturating_sub(state_bytes).max(1) as f64
        };
        let (ratio_here, ratio_there) =
            (ratio(saved, self.live_bytes(database)), ratio(saveable, whole));
        bytes.min((bytes as f64 * ratio_there / ratio_here) as u64)
    }

    /// The memory that the data would take without compression. Takes no lock.
    pub fn plain_data_bytes(&self) -> u64 {
        self.data_bytes() + self.compression.saved_bytes()
    }

    /// Makes a debug build compress every string as it is written, whatever that gains, so that
    /// tests reach all paths with compressed values.
    pub fn compress_everything(&self) {
        let encoder = Encoder::new(b"A dictionary for tests.", u64::MAX, self.charges());
        let _ = encoder.map(|encoder| self.compression.for_everything.set(encoder));
    }
}
