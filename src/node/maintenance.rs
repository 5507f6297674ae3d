//! The thread for periodic work on the whole node that may wait for shards: dividing the memory
//! limit between them, and dropping abandoned backups.

use crate::limits::REBALANCE_MS;
use crate::server::Server;
use crate::worker::Shared;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The running thread, which ends when this is dropped.
pub(super) struct Maintenance {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Maintenance {
    pub(super) fn start(shared: Arc<Shared>, server: Arc<Server>) -> io::Result<Maintenance> {
        let (stop, stopped) = mpsc::channel();
        let interval = Duration::from_millis(REBALANCE_MS);
        let thread = thread::Builder::new().name("maintenance".into()).spawn(move || {
            loop {
                server.apply_data_limit();
                if !shared.status.flags().is_loading() {
                    shared.engine.rebalance();
                }
                server.sweep();
                if stopped.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        })?;
        Ok(Maintenance { stop, thread: Some(thread) })
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        // This fails only if the thread has already ended.
        let _ = self.stop.send(());
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the maintenance thread panicked");
        }
    }
}
