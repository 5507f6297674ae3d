//! Lets Ctrl-C end a wait for the server, instead of the process.
//!
//! The handler shuts the socket down, because the standard library and the TLS layer repeat
//! interrupted reads. That also ends the blocking command or the subscription on the server.

use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

static SOCKET: AtomicI32 = AtomicI32::new(-1);
static HAS_FIRED: AtomicBool = AtomicBool::new(false);

/// Handles SIGINT until it is dropped. Only one may exist at a time.
pub(super) struct Interrupt {
    /// A duplicate, so that the handler's descriptor stays valid.
    _socket: OwnedFd,
    previous: libc::sighandler_t,
}

impl Interrupt {
    /// Without a free file descriptor, Ctrl-C keeps its usual effect.
    pub(super) fn watch(socket: BorrowedFd<'_>) -> Option<Interrupt> {
        let socket = socket.try_clone_to_owned().ok()?;
        SOCKET.store(socket.as_raw_fd(), Ordering::SeqCst);
        let handler: extern "C" fn(libc::c_int) = shut_down;
        // SAFETY: The handler uses only atomics and a call that is safe in signal handlers.
        let previous = unsafe { libc::signal(libc::SIGINT, handler as libc::sighandler_t) };
        Some(Interrupt { _socket: socket, previous })
    }

    /// Whether Ctrl-C has shut a socket down since the last call.
    pub(super) fn take() -> bool {
        HAS_FIRED.swap(false, Ordering::SeqCst)
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        // SAFETY: `signal` returned this disposition.
        unsafe { libc::signal(libc::SIGINT, self.previous) };
    }
}

extern "C" fn shut_down(_signal: libc::c_int) {
    HAS_FIRED.store(true, Ordering::SeqCst);
    // SAFETY: The call takes no pointers, and the socket is open while this handler is installed.
    unsafe { libc::shutdown(SOCKET.load(Ordering::SeqCst), libc::SHUT_RDWR) };
}
