//! Reloads the node's certificates at intervals and on SIGHUP.

use crate::limits::connections::CERTIFICATE_RELOAD_MS;
use crabcache_common::security::Certificates;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

/// Starts the task that reloads certificates, if the node has any.
///
/// # Errors
/// The system's.
pub(super) fn keep_current(runtime: &Runtime, certificates: &Arc<Certificates>) -> io::Result<()> {
    if certificates.is_empty() {
        return Ok(());
    }
    let _context = runtime.enter();
    let (mut hangup, certificates) = (signal(SignalKind::hangup())?, certificates.clone());
    runtime.spawn(async move {
        loop {
            // Polling notices every kind of change, also the symlinks that Kubernetes swaps.
            let interval = Duration::from_millis(CERTIFICATE_RELOAD_MS);
            let _ = tokio::time::timeout(interval, hangup.recv()).await;
            let certificates = certificates.clone();
            let _ = tokio::task::spawn_blocking(move || certificates.reload()).await;
        }
    });
    Ok(())
}
