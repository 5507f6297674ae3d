//! The runtime that drives an endpoint. Knows no endpoint.

use crabcache_common::clock::ticks::Origin;
use std::io;
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// A timeout that is effectively infinite.
const FOR_GOOD: Duration = Duration::from_secs(u32::MAX as u64);

/// A runtime for one thread, and from the start a second one for what blocks, such as looking up a
/// name. Others come and go as they are needed; where the system has none left, the second one does
/// all of it. Without that one a runtime that needs a thread panics.
///
/// # Errors
/// When the system refuses a thread or a file.
pub fn runtime() -> io::Result<Runtime> {
    runtime_with_origin().map(|(runtime, _)| runtime)
}

/// Like [`runtime`], with the origin of its timers.
pub fn runtime_with_origin() -> io::Result<(Runtime, Origin)> {
    let runtime = Builder::new_current_thread().enable_all().thread_keep_alive(FOR_GOOD).build()?;
    let origin = Origin::now();
    // The runtime would panic; this does not.
    let _ = thread::Builder::new().spawn(|| ())?.join();
    drop(runtime.spawn_blocking(|| ()));
    Ok((runtime, origin))
}
