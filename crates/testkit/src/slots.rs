//! Limits how many real clusters run at once, across all test processes of a user.
//!
//! Too many clusters starve each other's heartbeats, which causes failovers that no test asked
//! for. The slots are file locks, so they end with their process.

use crate::process::test_name;
use crate::variable;
use crate::wait::{PAUSE_MAX, poll};
use std::cell::RefCell;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

const SLOTS_DEFAULT: usize = 3;
/// Longest wait for one lock, which may last for all the quiet tests of another process.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// Permission to run real clusters. All clusters of a test share it.
pub struct Slots {
    _held: Arc<Held>,
}

struct Held {
    _locks: Vec<File>,
    is_exclusive: bool,
}

impl Slots {
    /// Takes one slot, for a cluster that tolerates a busy machine.
    pub fn one() -> Slots {
        Slots::acquire(false)
    }

    /// Takes all slots, for default timeouts, heavy load, many nodes or CPU measurements.
    ///
    /// # Panics
    /// Unless the test is in a module named `quiet`. The gate runs those tests on an idle machine.
    pub fn all() -> Slots {
        assert!(is_quiet(), "move {} to a `quiet` module in tests/slow", test_name());
        Slots::acquire(true)
    }

    /// Takes all slots for a test in a `quiet` module, and one for any other test.
    pub(crate) fn for_this_test() -> Slots {
        Slots::acquire(is_quiet())
    }

    fn acquire(is_exclusive: bool) -> Slots {
        thread_local! {
            static HELD: RefCell<Weak<Held>> = const { RefCell::new(Weak::new()) };
        }
        let held = HELD.with_borrow(Weak::upgrade).unwrap_or_else(|| {
            let directory = lock_directory();
            let _locks = if is_exclusive {
                lock_all(&directory)
            } else {
                lock_one(&directory, slot_count())
            };
            Arc::new(Held { _locks, is_exclusive })
        });
        assert!(held.is_exclusive || !is_exclusive, "a test that holds one slot cannot take all");
        HELD.set(Arc::downgrade(&held));
        Slots { _held: held }
    }
}

fn is_quiet() -> bool {
    test_name().contains("quiet::")
}

fn slot_count() -> usize {
    variable("CRABCACHE_CLUSTER_SLOTS").map_or(SLOTS_DEFAULT, |count| {
        count.parse().ok().filter(|count| *count > 0).expect("a positive number of cluster slots")
    })
}

/// Locks are always taken in the order queue, slot, turnstile, machine, so they cannot deadlock.
fn lock_one(directory: &Path, count: usize) -> Vec<File> {
    // Without the queue, the thread that has just released a slot would always get it again.
    let _queue = lock(directory, "queue");
    let mut slot = None;
    poll(WAIT_MAX, PAUSE_MAX, || {
        let mut slots = (0..count).map(|number| open(directory, &format!("slot-{number}")));
        slot = slots.find(|file| file.try_lock().is_ok());
        slot.is_some()
    });
    let slot = slot.expect("a free cluster slot");
    let (_turnstile, machine) = (lock(directory, "turnstile"), open(directory, "machine"));
    assert!(
        poll(WAIT_MAX, PAUSE_MAX, || machine.try_lock_shared().is_ok()),
        "a quiet test never ends"
    );
    vec![slot, machine]
}

/// Holding the turnstile keeps new clusters from starting while the running ones finish.
fn lock_all(directory: &Path) -> Vec<File> {
    let _turnstile = lock(directory, "turnstile");
    vec![lock(directory, "machine")]
}

fn lock(directory: &Path, name: &str) -> File {
    let file = open(directory, name);
    assert!(
        poll(WAIT_MAX, PAUSE_MAX, || file.try_lock().is_ok()),
        "the {name} lock is never released"
    );
    file
}

pub(crate) fn open(directory: &Path, name: &str) -> File {
    File::create(directory.join(name)).expect("a lock file")
}

pub(crate) fn lock_directory() -> PathBuf {
    let user = fs::metadata("/proc/self").expect("a process").uid();
    // Not in `TMPDIR`, because the gate gives each test its own.
    let directory = PathBuf::from(format!("/tmp/crabcache-test-locks-{user}"));
    fs::create_dir_all(&directory).expect("a directory for locks");
    directory
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eventually;

    #[test]
    fn exclusive_request_waits_for_running_clusters_and_precedes_later_ones() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let is_locked = |name| open(path, name).try_lock().is_err();
        std::thread::scope(|scope| {
            let running = [lock_one(path, 3), lock_one(path, 3)];
            let exclusive = scope.spawn(|| lock_all(path));
            eventually("an exclusive request", || is_locked("turnstile"));
            let later = scope.spawn(|| lock_one(path, 3));
            eventually("a later request", || is_locked("slot-2"));
            assert!(!exclusive.is_finished());
            drop(running);
            let _all = exclusive.join().unwrap();
            assert!(!later.is_finished());
        });
    }

    #[test]
    fn other_tests_cannot_take_all_slots() {
        assert!(std::panic::catch_unwind(Slots::all).is_err());
    }
}
