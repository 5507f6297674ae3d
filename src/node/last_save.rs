//! Estimates from the last snapshot how long the node will take to save at shutdown, since the
//! process that stops it may not wait that long. Changes nothing.

use crate::limits::{DRAIN_MS_MAX, STOP_KILL_MS};
use crabcache_common::config::{Config, WalPolicy};
use crabcache_wal::wal::segment::{FileKind, HEADER_BYTES, Header};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::UNIX_EPOCH;

/// Warns when the node saves at its end, and saving as much as this snapshot holds takes longer
/// than `docker stop` waits.
pub(super) fn warn_if_slow(config: &Config, snapshot: &Path, bytes: u64) {
    if config.wal.policy != WalPolicy::None {
        return;
    }
    let took_ms = took_ms(snapshot).filter(|ms| !is_paced(bytes, *ms, config.wal.snapshot_rate));
    if let Some(ms) = took_ms.filter(|ms| ms + DRAIN_MS_MAX > STOP_KILL_MS) {
        tracing::warn!(
            bytes,
            seconds = ms / 1000,
            "the snapshot at shutdown may take longer than the 10 s after which `docker stop` \
             kills the node: allow more time (`--time`, stop_grace_period), or set wal.policy"
        );
    }
}

/// How long it took to write the snapshot; `None` where that cannot be read.
fn took_ms(snapshot: &Path) -> Option<u64> {
    let mut file = File::open(snapshot).ok()?;
    let mut head = [0; HEADER_BYTES];
    file.read_exact(&mut head).ok()?;
    let begun_ms = Header::decode_as(FileKind::Snapshot, &head).ok()?.created_ms;
    let written = file.metadata().and_then(|facts| facts.modified()).ok()?;
    let written_ms = u64::try_from(written.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
    written_ms.checked_sub(begun_ms)
}

/// Whether a snapshot was held back to this many bytes a second (0: no bound), as none is at the
/// end of the node.
fn is_paced(bytes: u64, ms: u64, rate: u64) -> bool {
    rate > 0 && ms.saturating_mul(rate) / 1000 >= bytes / 10 * 9
}

#[cfg(test)]
mod tests {
    use super::{is_paced, took_ms};
    use cluster::record::Salt;
    use crabcache_wal::wal::segment::{FileKind, HEADER_BYTES, Header};
    use std::fs::{self, File};
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn the_time_is_from_the_header_to_the_last_change() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("1.snap");
        let salt = Salt::new(7).expect("a salt");
        let mut head = [0; HEADER_BYTES];
        let header = Header { salt, number: 1, created_ms: 1_700_000_000_000 };
        header.encode_as(FileKind::Snapshot, &mut head);
        fs::write(&path, head).expect("written");
        let written = UNIX_EPOCH + Duration::from_millis(1_700_000_012_500);
        let file = File::options().write(true).open(&path).expect("a file");
        file.set_modified(written).expect("set");
        assert_eq!(took_ms(&path), Some(12_500));
        fs::write(&path, "something else").expect("written");
        assert_eq!(took_ms(&path), None);
    }

    #[test]
    fn what_was_held_back_says_nothing_of_the_disk() {
        let (mib, rate) = (1 << 20, 64 << 20);
        assert!(is_paced(640 * mib, 10_000, rate));
        assert!(!is_paced(1920 * mib, 12_000, rate), "faster than the rate: nobody held it back");
        assert!(!is_paced(640 * mib, 10_000, 0));
    }
}
