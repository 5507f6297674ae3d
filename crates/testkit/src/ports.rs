//! What concurrent tests must not share, also across processes: ports, and the machine while a
//! real cluster runs. Both are guarded by file locks, which end with the process.
#![allow(dead_code, reason = "each test program uses a part of it")]

use crabcache::worker::check_free;
use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Below the ephemeral ports, which the system may give to another socket while a node restarts.
const BASES: Range<u16> = 10_000..30_000;
const PORTS_PER_LOCK: u16 = 100;

/// The ranges that this process has locked, and the ports that it has handed out.
struct Allocator {
    locks: BTreeMap<u16, File>,
    issued: BTreeSet<u16>,
}

static ALLOCATOR: Mutex<Allocator> =
    Mutex::new(Allocator { locks: BTreeMap::new(), issued: BTreeSet::new() });

impl Allocator {
    fn is_available(&mut self, port: u16) -> bool {
        // Does not listen: a child process that another test is just starting would inherit the
        // listener for a moment.
        !self.issued.contains(&port)
            && self.lock_range(port / PORTS_PER_LOCK)
            && check_free((Ipv4Addr::LOCALHOST, port).into()).is_ok()
            && UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
    }

    /// Returns false if another process has the range.
    fn lock_range(&mut self, range: u16) -> bool {
        let Entry::Vacant(entry) = self.locks.entry(range) else { return true };
        let file = lock_file(&format!("ports-{range}"));
        file.try_lock().map(|()| entry.insert(file)).is_ok()
    }
}

fn lock_file(name: &str) -> File {
    let user = fs::metadata("/proc/self").expect("a process").uid();
    let directory = std::env::temp_dir().join(format!("crabcache-test-locks-{user}"));
    fs::create_dir_all(&directory).expect("a directory for locks");
    File::create(directory.join(name)).expect("a lock file")
}

/// Returns a base such that `base + offset` is a free TCP and UDP port for each offset. No other
/// test gets these ports while this process runs.
pub(crate) fn reserve(offsets: &[u16]) -> u16 {
    let mut allocator = ALLOCATOR.lock().unwrap_or_else(PoisonError::into_inner);
    let fits = |base: &u16| offsets.iter().all(|offset| allocator.is_available(base + offset));
    let base = BASES.into_iter().find(fits).expect("free ports");
    allocator.issued.extend(offsets.iter().map(|offset| base + offset));
    base
}

/// One port, for a server that cannot choose its own.
pub(crate) fn free_port() -> u16 {
    reserve(&[0])
}

/// While this exists, no other test runs a real cluster. Two clusters on few cores starve each
/// other's heartbeats, which causes failovers that no test asked for.
pub(crate) struct ClusterLock(Arc<File>);

impl ClusterLock {
    /// Waits for the lock, unless this test already holds it.
    pub(crate) fn acquire() -> ClusterLock {
        thread_local! {
            static HELD: RefCell<Weak<File>> = const { RefCell::new(Weak::new()) };
        }
        HELD.with_borrow_mut(|held| {
            let file = held.upgrade().unwrap_or_else(|| {
                let file = lock_file("cluster");
                file.lock().expect("the cluster lock");
                Arc::new(file)
            });
            *held = Arc::downgrade(&file);
            ClusterLock(file)
        })
    }
}
