//! A timer with a file descriptor, which any thread can set and any epoll can watch.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

/// Readable from the moment it expires until it is set again.
#[derive(Debug)]
pub struct Timer(OwnedFd);

impl Timer {
    /// Creates a timer that is not set.
    ///
    /// # Errors
    /// The system's.
    pub fn new() -> io::Result<Timer> {
        let flags = libc::TFD_NONBLOCK | libc::TFD_CLOEXEC;
        // SAFETY: this call takes no pointer.
        match unsafe { libc::timerfd_create(libc::CLOCK_MONOTONIC, flags) } {
            // SAFETY: the descriptor is new, so nothing else owns it.
            fd @ 0.. => Ok(Timer(unsafe { OwnedFd::from_raw_fd(fd) })),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Lets the timer expire after `delay`, or never.
    pub fn set(&self, delay: Option<Duration>) {
        // For the system, zero means never.
        let delay = delay.map_or(Duration::ZERO, |delay| delay.max(Duration::from_nanos(1)));
        let time = |it: Duration| libc::timespec {
            tv_sec: it.as_secs() as _,
            tv_nsec: it.subsec_nanos() as _,
        };
        let value = libc::itimerspec { it_interval: time(Duration::ZERO), it_value: time(delay) };
        // SAFETY: `value` outlives the call, which cannot fail for a valid timer and time.
        unsafe { libc::timerfd_settime(self.fd(), 0, &raw const value, std::ptr::null_mut()) };
    }

    /// Its file descriptor.
    pub fn fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}
