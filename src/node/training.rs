//! The thread that trains the dictionaries for compression, and bounds the savings by what the disk
//! can hold. It sleeps until memory gets short. See `docs/internals/compression.md`.

use crate::limits::{
    SNAPSHOT_DISK_PERCENT, TRAINING_CHECK_MS, TRAINING_PAUSE_FACTOR, TRAINING_PAUSE_MS_MAX,
};
use crabcache_common::clock;
use crabcache_common::config::machine;
use crabcache_engine::engine::Engine;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The running thread, which ends when this is dropped.
pub(super) struct TrainingThread {
    thread: Option<JoinHandle<()>>,
    is_ending: Arc<AtomicBool>,
}

struct Trainer {
    engine: Arc<Engine>,
    /// The data directory; empty without one.
    folder: PathBuf,
    is_ending: Arc<AtomicBool>,
}

impl TrainingThread {
    pub(super) fn start(engine: &Arc<Engine>, folder: &Path) -> io::Result<TrainingThread> {
        if clock::test_value("COMPRESS_EVERYTHING") == Some(1) {
            engine.compress_everything();
        }
        let is_ending = Arc::<AtomicBool>::default();
        let trainer =
            Trainer { engine: engine.clone(), folder: folder.into(), is_ending: is_ending.clone() };
        let thread = thread::Builder::new().name("training".into()).spawn(|| trainer.run())?;
        let handle = thread.thread().clone();
        engine.on_training_wanted(move || handle.unpark());
        Ok(TrainingThread { thread: Some(thread), is_ending })
    }
}

impl Drop for TrainingThread {
    fn drop(&mut self) {
        self.is_ending.store(true, Ordering::Release);
        let thread = self.thread.take().inspect(|thread| thread.thread().unpark());
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the training thread panicked");
        }
    }
}

impl Trainer {
    fn run(self) {
        let (mut measured_ms, mut snapshot_bytes_max, mut has_warned) = (None, None, false);
        while !self.is_ending.load(Ordering::Acquire) {
            let (now_ms, began) = (clock::boot_millis(), clock::thread_nanos());
            if measured_ms.is_none_or(|then| now_ms - then >= TRAINING_CHECK_MS) {
                snapshot_bytes_max = self.measure_disk();
                measured_ms = Some(now_ms);
            }
            let has_dictionaries = self.engine.train_dictionaries(now_ms);
            let is_at_bound = |most: u64| self.engine.plain_data_bytes() > most - most / 16;
            if has_dictionaries && !has_warned && snapshot_bytes_max.is_some_and(is_at_bound) {
                tracing::warn!(
                    "the disk limits compression: a larger one would let the node keep more keys"
                );
                has_warned = true;
            }
            let spent_nanos = clock::thread_nanos() - began;
            let pause_ms =
                (spent_nanos * TRAINING_PAUSE_FACTOR / 1_000_000).min(TRAINING_PAUSE_MS_MAX);
            self.pause_until(clock::boot_millis() + pause_ms);
            // The pause may have used up the wake-up.
            match has_dictionaries {
                _ if self.engine.wants_training() || self.is_ending.load(Ordering::Acquire) => {}
                true => thread::park_timeout(Duration::from_millis(TRAINING_CHECK_MS)),
                false => thread::park(),
            }
        }
    }

    fn pause_until(&self, end_ms: u64) {
        while let left @ 1.. = end_ms.saturating_sub(clock::boot_millis())
            && !self.is_ending.load(Ordering::Acquire)
        {
            thread::park_timeout(Duration::from_millis(left));
        }
    }

    /// Snapshots hold plain values, so the disk decides how much more than its memory a node keeps.
    /// Returns the size of the largest snapshot.
    fn measure_disk(&self) -> Option<u64> {
        let (free_bytes, _) = machine::disk_bytes(&self.folder)?;
        let bytes = (free_bytes + bytes_below(&self.folder)) / 100 * SNAPSHOT_DISK_PERCENT;
        self.engine.set_snapshot_bytes_max(bytes);
        Some(bytes)
    }
}

/// The size of the files in a directory and its subdirectories.
fn bytes_below(folder: &Path) -> u64 {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        metadata => metadata.map_or(0, |metadata| metadata.len()),
    };
    entries.map(size).sum()
}
