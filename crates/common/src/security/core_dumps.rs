//! Keeps passwords, private keys and cached data out of core dumps.

/// Disables core dumps of this process. It stays dumpable in the sense of `prctl`, since profilers
/// and monitoring agents of the same user could not read `/proc` otherwise.
pub fn disable_core_dumps() {
    let none = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the call only reads the struct it is given. Lowering a limit needs no privilege.
    unsafe { libc::setrlimit(libc::RLIMIT_CORE, &raw const none) };
    // The limit does not apply where the kernel pipes dumps to a program, but this filter does.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
}
