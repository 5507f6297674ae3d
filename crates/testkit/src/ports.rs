//! Hands out ports that no concurrent test uses, also across processes.

use crate::slots::{lock_directory, open};
use socket2::{Domain, Socket, Type};
use std::collections::BTreeSet;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::{LazyLock, Mutex, PoisonError};

/// Above most ports of `tests/deploy` and `docker/`, and below the ephemeral ports, which the
/// system may give to another socket while a node restarts.
const PORTS: Range<u16> = 19_200..32_768;
/// The other ports of `tests/deploy` and `docker/`.
const FIXED: [Range<u16>; 4] = [21_000..21_300, 23_000..24_000, 25_100..25_200, 26_379..26_380];

/// The ports that this process has handed out.
static ISSUED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
/// A process owns a port while it locks the byte at that offset.
static LOCKS: LazyLock<File> = LazyLock::new(|| open(&lock_directory(), "ports"));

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
/// test gets these ports while this process runs.
pub fn reserve(offsets: &[u16]) -> u16 {
    let mut issued = ISSUED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_allowed = |port| PORTS.contains(&port) && !FIXED.iter().any(|it| it.contains(&port));
    for base in PORTS {
        let ports = || offsets.iter().map(|offset| base + offset);
        if !ports().all(|port| is_allowed(port) && !issued.contains(&port)) {
            continue;
        }
        let locked = ports().take_while(|port| set_lock(*port, libc::F_WRLCK)).count();
        if locked == offsets.len() && ports().all(is_free) {
            issued.extend(ports());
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
