//! Spreads connections over threads, which start and end as the number of connections requires.

use crate::http::spawn_thread;
use crate::limits::api::CONNECTIONS_PER_THREAD;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The threads that serve connections. The first is the one that accepts them.
pub(super) struct Threads {
    running: Vec<Thread>,
    count_max: usize,
}

struct Thread {
    runtime: Handle,
    /// Each of its connections holds a clone.
    token: Arc<()>,
    /// Dropping the sender ends the thread. The first thread has none.
    stop: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Threads {
    /// Begins with only the current thread.
    pub(super) fn new(count_max: usize) -> Threads {
        let first = Thread { runtime: Handle::current(), token: Arc::default(), stop: None };
        Threads { running: vec![first], count_max }
    }

    /// Serves a connection on the first thread that has less than its share, else on a new thread,
    /// else on the one with the fewest connections.
    pub(super) fn spawn(&mut self, connection: impl Future<Output = ()> + Send + 'static) {
        let has_room = |thread: &Thread| thread.connections() < CONNECTIONS_PER_THREAD;
        if self.running.len() < self.count_max && !self.running.iter().any(has_room) {
            match Thread::start(self.running.len()) {
                Ok(thread) => self.running.push(thread),
                Err(error) => tracing::debug!(%error, "cannot start another thread for the API"),
            }
        }
        let load = |thread: &&Thread| if has_room(thread) { 0 } else { thread.connections() };
        let thread = self.running.iter().min_by_key(load).expect("the first thread never ends");
        // Boxed, because the task would otherwise have space for two copies of it.
        let (token, connection) = (thread.token.clone(), Box::pin(connection));
        thread.runtime.spawn(async move {
            connection.await;
            drop(token);
        });
    }

    /// Ends the most recent threads, as far as they have no connections.
    pub(super) fn end_unused(&mut self) {
        while self.running.pop_if(|it| it.stop.is_some() && it.connections() == 0).is_some() {}
    }
}

impl Thread {
    fn start(number: usize) -> io::Result<Thread> {
        let (stop, stopped) = oneshot::channel();
        let (report, started) = std::sync::mpsc::sync_channel(1);
        // The new thread builds its runtime, since the caller's task could not drop one.
        let thread = spawn_thread(format!("api-{number}"), move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = report.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(stopped);
                    runtime.shutdown_background();
                }
                Err(error) => drop(report.send(Err(error))),
            }
        })?;
        let runtime = started.recv().map_err(io::Error::other)??;
        Ok(Thread { runtime, token: Arc::default(), stop: Some((stop, thread)) })
    }

    fn connections(&self) -> usize {
        Arc::strong_count(&self.token) - 1
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.stop.take() {
            drop(stop);
            if thread.join().is_err() {
                tracing::error!("a thread of the API panicked");
            }
        }
    }
}
