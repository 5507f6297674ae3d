//! Wakes a worker's event loop from any thread, wherever it waits. Waking a loop that is running
//! costs no system call.

use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::task::{Wake, Waker};

/// What the event loop is doing.
#[derive(Clone, Copy)]
pub(super) enum Activity {
    Running,
    WaitingInEpoll,
    WaitingInRuntime,
}

/// The reasons for which an event loop was woken, as bits.
pub(super) struct Signals {
    raised: AtomicU8,
    activity: AtomicU8,
    epoll: mio::Waker,
    task: OnceLock<Waker>,
}

impl Signals {
    pub(super) fn new(epoll: mio::Waker) -> Arc<Signals> {
        let activity = AtomicU8::new(Activity::Running as u8);
        Arc::new(Signals { raised: 0.into(), activity, epoll, task: OnceLock::new() })
    }

    /// A waker that raises these bits.
    pub(super) fn waker(self: &Arc<Signals>, bits: u8) -> Waker {
        Arc::new(Signal { signals: self.clone(), bits }).into()
    }

    /// Sets the waker of the loop's task in the runtime.
    pub(super) fn register(&self, task: &Waker) {
        self.task.get_or_init(|| task.clone());
    }

    /// Lowers the selected bits, and returns those of them that were raised.
    #[inline]
    pub(super) fn take(&self, bits: u8) -> u8 {
        match self.raised.load(SeqCst) & bits {
            0 => 0,
            _ => self.raised.fetch_and(!bits, SeqCst) & bits,
        }
    }

    /// Announces a wait. Returns false if a bit is raised, so that the loop must keep running.
    #[inline]
    pub(super) fn begin_wait(&self, wait: Activity) -> bool {
        self.activity.store(wait as u8, SeqCst);
        let may_wait = self.raised.load(SeqCst) == 0;
        if !may_wait {
            self.end_wait();
        }
        may_wait
    }

    #[inline]
    pub(super) fn end_wait(&self) {
        self.activity.store(Activity::Running as u8, SeqCst);
    }
}

struct Signal {
    signals: Arc<Signals>,
    bits: u8,
}

impl Wake for Signal {
    fn wake(self: Arc<Signal>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Signal>) {
        let Signals { raised, activity, epoll, task } = &*self.signals;
        raised.fetch_or(self.bits, SeqCst);
        let before = activity.swap(Activity::Running as u8, SeqCst);
        if before == Activity::WaitingInEpoll as u8 {
            // Even if this fails, the wait ends with the next step of maintenance.
            let _ = epoll.wake();
        } else if before == Activity::WaitingInRuntime as u8 {
            task.get().inspect(|task| task.wake_by_ref());
        }
    }
}
