//! The `crabcache` command.

use crabcache::worker::Allocator;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    use_built_in_resolver();
    crabcache::cli::main()
}

/// Resolves host names only through `/etc/hosts` and DNS. Otherwise a static glibc loads the host's
/// modules from `nsswitch.conf`, such as systemd's, and these can crash the process.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
fn use_built_in_resolver() {
    use std::ffi::{c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    // SAFETY: both arguments are static C strings, and no other thread exists yet.
    unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
}
