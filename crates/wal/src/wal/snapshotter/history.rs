//! Keeps replaced snapshots for `crabcache import`, in a directory that recovery does not read.

use super::SnapshotterOptions;
use crate::limits::SNAPSHOT_LOG_BYTES_MIN;
use crate::wal::snapshot;
use crabcache_common::config::machine;
use crabcache_common::logging;
use std::io;
use std::path::PathBuf;

/// A sibling of the directory of snapshots.
const DIRECTORY: &str = "previous-snapshots";

impl SnapshotterOptions {
    fn history(&self) -> PathBuf {
        self.folder.with_file_name(DIRECTORY)
    }

    /// Moves a replaced snapshot into the history.
    pub(super) fn archive(&self, name: &str) -> io::Result<()> {
        self.files.make_dir(&self.history())?;
        self.files.rename(&self.folder.join(name), &self.history().join(name))
    }

    /// Deletes the oldest snapshots of the history until at most `count` are left, and the disk
    /// has space for another snapshot of `snapshot_bytes` and the log before it.
    pub(super) fn prune_history(&self, count: usize, snapshot_bytes: u64) {
        let directory = self.history();
        let listed = self.files.list(&directory).unwrap_or_default();
        let mut numbers: Vec<_> =
            listed.iter().filter_map(|it| snapshot::number_of(&it.name)).collect();
        numbers.sort_unstable();
        let needed = snapshot_bytes + snapshot_bytes.max(SNAPSHOT_LOG_BYTES_MIN);
        let is_short = || machine::disk_bytes(&directory).is_some_and(|(free, _)| free < needed);
        for (index, number) in numbers.iter().enumerate() {
            if (numbers.len() - index > count || is_short())
                && let Err(error) = self.files.remove(&directory.join(snapshot::file_name(*number)))
            {
                logging::warn!("cannot remove a previous snapshot: {error}");
            }
        }
    }
}
