//! A thread that makes memory resident before workers need it. It serves no client, so it may wait
//! for the machine.

use crabcache_engine::engine::Engine;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// The thread, which ends when this is dropped.
pub(super) struct Preparer {
    thread: Option<JoinHandle<()>>,
    ending: Arc<AtomicBool>,
}

impl Preparer {
    /// Starts the thread. The engine wakes it when there is work.
    pub(super) fn start(engine: &Arc<Engine>) -> io::Result<Preparer> {
        let ending = Arc::new(AtomicBool::new(false));
        let (its_engine, is_ending) = (engine.clone(), ending.clone());
        let thread = thread::Builder::new().name("memory".into()).spawn(move || {
            while !is_ending.load(Ordering::Acquire) {
                if !its_engine.prepare() {
                    thread::park();
                }
            }
        })?;
        let handle = thread.thread().clone();
        engine.on_need(move || handle.unpark());
        Engine::on_freed(crabcache_common::free_memory::return_now);
        // The engine may have needed memory before it could wake this thread.
        thread.thread().unpark();
        Ok(Preparer { thread: Some(thread), ending })
    }
}

impl Drop for Preparer {
    fn drop(&mut self) {
        self.ending.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // If the thread had panicked, only speed would be lost.
            let _ = thread.join();
        }
    }
}
