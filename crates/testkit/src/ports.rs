//! Hands out ports that no concurrent test uses, also across processes.

use crate::slots::{lock_directory, open};
use socket2::{Domain, Socket, Type};
use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread;

/// Above most ports of `tests/deploy` and `docker/`, and below the ephemeral ports, which the
/// system may give to another socket while a node restarts.
const PORTS: Range<u16> = 19_200..32_768;
/// The other ports of `tests/deploy` and `docker/`.
const FIXED: [Range<u16>; 4] = [21_000..21_300, 23_000..24_000, 25_100..25_200, 26_379..26_380];
/// A process keeps this many ports of tests that have ended, so that a client which outlives its
/// test for a moment does not reach the nodes of the next one.
const QUARANTINE_MAX: usize = 1000;

static POOL: Mutex<Pool> = Mutex::new(Pool { owned: BTreeSet::new(), quarantine: VecDeque::new() });
/// A process owns a port while it locks the byte at that offset.
static LOCKS: LazyLock<File> = LazyLock::new(|| open(&lock_directory(), "ports"));

thread_local! {
    static TEST_PORTS: RefCell<TestPorts> = const { RefCell::new(TestPorts(Vec::new())) };
}

/// The ports that this process has locked.
struct Pool {
    owned: BTreeSet<u16>,
    /// The owned ports whose tests have ended, the oldest first.
    quarantine: VecDeque<u16>,
}

fn pool() -> MutexGuard<'static, Pool> {
    POOL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The ports of one test, which go back to the pool when its thread ends.
struct TestPorts(Vec<u16>);

impl Drop for TestPorts {
    fn drop(&mut self) {
        let Pool { owned, quarantine } = &mut *pool();
        quarantine.extend(&self.0);
        for port in quarantine.drain(..quarantine.len().saturating_sub(QUARANTINE_MAX)) {
            set_lock(port, libc::F_UNLCK);
            owned.remove(&port);
        }
    }
}

/// Locks or unlocks a port. Returns false if another process has it.
fn set_lock(port: u16, kind: libc::c_int) -> bool {
    let (l_type, l_whence) = (kind as libc::c_short, libc::SEEK_SET as libc::c_short);
    let lock = libc::flock { l_type, l_whence, l_start: port.into(), l_len: 1, l_pid: 0 };
    // SAFETY: the file stays open, and F_SETLK only reads the structure.
    unsafe { libc::fcntl(LOCKS.as_raw_fd(), libc::F_SETLK, &raw const lock) == 0 }
}

/// Does not listen: a child process that another test is just starting would inherit the listener
/// for a moment.
fn is_free(port: u16) -> bool {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("a socket option");
    socket.bind(&address.into()).is_ok() && UdpSocket::bind(address).is_ok()
}

/// Returns a base such that `base + offset` is a free TCP and UDP port for each offset. No other
/// test gets these ports while this one runs.
pub fn reserve(offsets: &[u16]) -> u16 {
    let owned = &mut pool().owned;
    let is_allowed = |port| PORTS.contains(&port) && !FIXED.iter().any(|it| it.contains(&port));
    // Processes start at different ports, or each would take those that another has just used.
    let first = PORTS.start + (std::process::id() as usize * 101 % PORTS.len()) as u16;
    for base in (first..PORTS.end).chain(PORTS.start..first) {
        let ports = || offsets.iter().map(|offset| base + offset);
        if !ports().all(|port| is_allowed(port) && !owned.contains(&port)) {
            continue;
        }
        let locked = ports().take_while(|port| set_lock(*port, libc::F_WRLCK)).count();
        if locked == offsets.len() && ports().all(is_free) {
            owned.extend(ports());
            // Tests run on named threads. Any other thread may end before its test does, so its
            // ports stay reserved until the process ends.
            if thread::current().name().is_some() {
                TEST_PORTS.with_borrow_mut(|test| test.0.extend(ports()));
            }
            return base;
        }
        for port in ports().take(locked) {
            set_lock(port, libc::F_UNLCK);
        }
    }
    panic!("no free ports in {PORTS:?}");
}

/// One port, for a server that cannot choose its own.
pub fn free_port() -> u16 {
    reserve(&[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: usize = 100;

    fn reserve_block() -> Range<u16> {
        let base = reserve(&Vec::from_iter(0..BLOCK as u16));
        base..base + BLOCK as u16
    }

    #[test]
    fn ports_are_released_some_time_after_their_test_has_ended() {
        let of_running_test = reserve_block();
        let of_unnamed_thread = thread::spawn(reserve_block).join().unwrap();
        let mut of_ended_tests = Vec::new();
        for number in 0..3 * QUARANTINE_MAX / BLOCK {
            let test = thread::Builder::new().name(format!("test_{number}"));
            of_ended_tests.extend(test.spawn(reserve_block).unwrap().join().unwrap());
        }
        let recent = of_ended_tests.into_iter().rev().take(QUARANTINE_MAX);
        let expected = BTreeSet::from_iter(recent.chain(of_running_test).chain(of_unnamed_thread));
        assert_eq!(expected.len(), QUARANTINE_MAX + 2 * BLOCK, "a port was handed out twice");
        assert_eq!(pool().owned, expected);
    }
}
