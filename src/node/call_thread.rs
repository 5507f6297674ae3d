//! The thread for requests of other nodes that need shard locks and that no worker has received:
//! calls, and commands on the lane of a blocked worker. The threads that receive them must not
//! wait, because their connections would break.

use crate::forward::ForwardServer;
use crabcache_control::peer::{self, Answer};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The running thread. The transport limits how many calls a node may have open, and so the queue.
pub(super) struct CallThread {
    pub(super) runtime: Handle,
    server: Arc<ForwardServer>,
    /// Each unanswered call holds a clone.
    open: Arc<()>,
    /// The thread ends when the sender is dropped.
    running: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

impl CallThread {
    pub(super) fn start(name: &str, server: Arc<ForwardServer>) -> io::Result<CallThread> {
        let runtime = peer::runtime()?;
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        let run = move || drop(runtime.block_on(stopped));
        let thread = thread::Builder::new().name(name.into()).spawn(run)?;
        Ok(CallThread {
            runtime: handle,
            server,
            open: Arc::default(),
            running: Mutex::new(Some((stop, thread))),
        })
    }

    /// Computes a reply on this thread. Calls start in the order in which they are passed in.
    pub(super) fn run(&self, reply: Answer) -> Answer {
        let (task, open) = (self.runtime.spawn(reply), self.open.clone());
        Box::pin(async move {
            let _open = open;
            task.await.ok()?
        })
    }

    /// Whether every request so far has been answered.
    pub(super) fn is_idle(&self) -> bool {
        Arc::strong_count(&self.open) == 1 && self.server.is_idle()
    }

    /// Ends the thread. Calls that are unfinished or arrive later get no reply.
    pub(super) fn stop(&self) {
        let Some((stop, thread)) = self.running.lock().take() else { return };
        drop(stop);
        if thread.join().is_err() {
            tracing::error!("the thread for calls of other nodes panicked");
        }
    }
}
