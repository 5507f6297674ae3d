//! Wakes the log's thread and those who wait for it, with at most one wake-up for all of them.
//! Knows nothing of the log.

use super::gather::Gather;
use crabcache_common::clock::{self, Timer};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use parking_lot::{Condvar, Mutex};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::task::Waker;
use std::time::Duration;
use tokio::sync::Notify;

/// Wakes the log's thread once enough replies are waiting.
#[derive(Debug, Default)]
pub(super) struct Bell {
    /// Number of replies that wait for the next round; [`AT_ONCE`] is added for each request that
    /// must not wait for others.
    asked: AtomicU64,
    /// Number of replies at which the thread wakes up.
    wanted: AtomicU64,
    /// Whether the thread sleeps until there are records.
    awaits_record: AtomicBool,
    sleeper: Mutex<Sleeper>,
    /// Ends every wait except a sleep.
    rung: Condvar,
}

/// Lets other threads end a sleep. With a timer, a record needs no context switch before it is due.
#[derive(Debug, Default)]
struct Sleeper {
    is_asleep: bool,
    timer: Option<Timer>,
}

impl Sleeper {
    fn wake_after(&self, delay: Duration) {
        if let (true, Some(timer)) = (self.is_asleep, &self.timer) {
            timer.set(Some(delay));
        }
    }
}

/// Waits for the timer. It is edge-triggered, so the timer needs no system call to clear it.
pub(super) struct Alarm {
    poll: Poll,
    events: Events,
}

/// More than there can be replies.
const AT_ONCE: u64 = 1 << 40;

impl Bell {
    /// Registers more replies that wait for a round.
    pub(super) fn ask(&self, answers: u64) {
        let before = self.asked.fetch_add(answers, Ordering::SeqCst);
        let wanted = self.wanted.load(Ordering::SeqCst);
        // Only the caller that reaches the threshold wakes the thread.
        if before < wanted && before + answers >= wanted {
            self.sleeper.lock().wake_after(Duration::ZERO);
            self.rung.notify_one();
        }
    }

    /// Starts a round, however many replies are waiting.
    pub(super) fn ring(&self) {
        self.ask(AT_ONCE);
    }

    /// Number of waiting replies.
    pub(super) fn asked(&self) -> u64 {
        self.asked.load(Ordering::SeqCst) % AT_ONCE
    }

    /// Begins a round, which serves all replies registered until now.
    pub(super) fn begin(&self) -> u64 {
        self.asked.swap(0, Ordering::SeqCst) % AT_ONCE
    }

    /// Waits for work. If there was some just now, waits until enough replies share a sync;
    /// otherwise until there is one, or for `idle`.
    pub(super) fn gather(&self, busy: Option<&Gather>, idle: Duration) {
        let Some(gather) = busy.filter(|gather| gather.wanted() > 1) else {
            self.wait(1, idle);
            return;
        };
        let longest = gather.longest();
        let until = clock::monotonic_nanos() + longest.as_nanos() as u64;
        let mut enough = self.wait(gather.wanted(), longest);
        if self.asked.load(Ordering::SeqCst) == 0 {
            self.wait(1, idle);
            return;
        }
        while enough && clock::monotonic_nanos() < until {
            let asked = self.asked.load(Ordering::SeqCst);
            let Some(gap) = gather.gap(asked) else { return };
            enough = self.wait(asked + 1, gap);
        }
    }

    /// Creates what the thread sleeps on.
    pub(super) fn alarm(&self) -> io::Result<Alarm> {
        let (timer, poll) = (Timer::new()?, Poll::new()?);
        poll.registry().register(&mut SourceFd(&timer.fd()), Token(0), Interest::READABLE)?;
        self.sleeper.lock().timer = Some(timer);
        Ok(Alarm { poll, events: Events::with_capacity(1) })
    }

    /// Waits for a reply, a ring or [`Bell::wake_after`], at most for `longest`. Returns false
    /// without waiting if there are records already.
    pub(super) fn sleep(
        &self,
        alarm: &mut Alarm,
        has_records: impl FnOnce() -> bool,
        longest: Duration,
    ) -> bool {
        self.sleeper.lock().is_asleep = true;
        self.wanted.store(1, Ordering::SeqCst);
        self.awaits_record.store(true, Ordering::SeqCst);
        // With the fence in `wake_after`: either this thread sees a record, or its writer sees the
        // flag.
        fence(Ordering::SeqCst);
        let has_records = has_records();
        if !has_records && self.asked.load(Ordering::SeqCst) == 0 {
            // An interrupted wait only causes an early round.
            let _ = alarm.poll.poll(&mut alarm.events, Some(longest));
        }
        self.awaits_record.store(false, Ordering::SeqCst);
        self.sleeper.lock().is_asleep = false;
        !has_records
    }

    /// Whether the thread is in [`Bell::sleep`].
    pub(super) fn is_asleep(&self) -> bool {
        self.sleeper.lock().is_asleep
    }

    /// Ends a [`Bell::sleep`] after `delay`, because there are new records. Returns false if there
    /// is no sleep, or if an earlier record has done that.
    #[inline]
    pub(super) fn wake_after(&self, delay: Duration) -> bool {
        fence(Ordering::SeqCst);
        let is_first = self.awaits_record.load(Ordering::Relaxed)
            && self.awaits_record.swap(false, Ordering::SeqCst);
        if is_first {
            let sleeper = self.sleeper.lock();
            // Setting the timer again must not postpone the wake-up for a reply.
            if self.asked.load(Ordering::SeqCst) == 0 {
                sleeper.wake_after(delay);
            }
        }
        is_first
    }

    /// Returns when `wanted` replies are waiting, after a ring, or after `longest`. The result is
    /// false only for the time limit.
    pub(super) fn wait(&self, wanted: u64, longest: Duration) -> bool {
        let mut lock = self.sleeper.lock();
        self.wanted.store(wanted, Ordering::SeqCst);
        if self.asked.load(Ordering::SeqCst) < wanted {
            self.rung.wait_for(&mut lock, longest);
        }
        self.asked.load(Ordering::SeqCst) >= wanted
    }
}

/// Counts the rounds of the log's thread and notifies listeners, one for each worker.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    done: AtomicU64,
    listeners: Mutex<Vec<Arc<Listener>>>,
    /// Notifies everyone else.
    ended: Notify,
}

/// A worker's subscription to the end of rounds.
#[derive(Debug, Default)]
pub struct Listener {
    waiting: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl Rounds {
    /// Number of completed rounds.
    pub(super) fn done(&self) -> u64 {
        self.done.load(Ordering::SeqCst)
    }

    /// Adds a listener.
    pub(super) fn listen(&self) -> Arc<Listener> {
        let listener = Arc::new(Listener::default());
        self.listeners.lock().push(listener.clone());
        listener
    }

    /// Waits until a round after this one is complete.
    pub(super) async fn behind(&self, round: u64) {
        loop {
            // Register before checking, so that no round is missed in between.
            let mut ended = std::pin::pin!(self.ended.notified());
            ended.as_mut().enable();
            if self.done() > round {
                return;
            }
            ended.await;
        }
    }

    /// Completes a round.
    pub(super) fn end(&self) {
        self.done.fetch_add(1, Ordering::SeqCst);
        self.ended.notify_waiters();
        for listener in &*self.listeners.lock() {
            if listener.waiting.swap(false, Ordering::SeqCst)
                && let Some(waker) = &*listener.waker.lock()
            {
                waker.wake_by_ref();
            }
        }
    }
}

impl Listener {
    /// Sets the task to wake.
    pub fn register(&self, waker: &Waker) {
        let mut mine = self.waker.lock();
        if !mine.as_ref().is_some_and(|mine| mine.will_wake(waker)) {
            *mine = Some(waker.clone());
        }
    }

    /// Requests a single wake-up after the next round. If a round has ended since the caller last
    /// checked, it must check again, because that round may not have seen the request.
    pub fn wait(&self) {
        self.waiting.store(true, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::{Alarm, Bell, Rounds};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::task::{Wake, Waker};
    use std::time::Duration;

    const LONG: Duration = Duration::from_secs(60);

    #[derive(Default)]
    struct Counted(AtomicU32);

    impl Wake for Counted {
        fn wake(self: Arc<Counted>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn who_waits_is_woken_once_and_who_does_not_is_not() {
        let (rounds, counted) = (Rounds::default(), Arc::new(Counted::default()));
        let listener = rounds.listen();
        listener.register(&Waker::from(counted.clone()));
        rounds.end();
        assert_eq!(counted.0.load(Ordering::Relaxed), 0);
        listener.wait();
        rounds.end();
        rounds.end();
        assert_eq!((counted.0.load(Ordering::Relaxed), rounds.done()), (1, 3));
    }

    #[test]
    fn a_sleep_ends_after_the_first_record_and_later_ones_do_not_postpone_that() {
        let (bell, short) = (Bell::default(), Duration::from_millis(1));
        let mut alarm = bell.alarm().unwrap();
        assert!(bell.sleep(&mut alarm, || false, short));
        assert!(!bell.sleep(&mut alarm, || true, LONG), "a record from before the sleep");
        for _ in 0..3 {
            sleep_with_record(&bell, &mut alarm, short, || assert!(!bell.wake_after(LONG)));
        }
    }

    #[test]
    fn a_reply_does_not_wait_for_the_delay_of_a_record() {
        let bell = Bell::default();
        let mut alarm = bell.alarm().unwrap();
        sleep_with_record(&bell, &mut alarm, LONG, || bell.ask(1));
        assert!(bell.sleep(&mut alarm, || false, LONG), "a reply from before the sleep");
    }

    /// Reports a record during a sleep, calls `then`, and checks that the sleep ends early.
    fn sleep_with_record(bell: &Bell, alarm: &mut Alarm, delay: Duration, then: impl FnOnce()) {
        let began = crabcache_common::clock::instant();
        std::thread::scope(|scope| {
            scope.spawn(|| bell.sleep(alarm, || false, LONG));
            while !bell.wake_after(delay) {
                std::thread::yield_now();
            }
            then();
        });
        assert!(crabcache_common::clock::instant() - began < LONG);
    }

    #[test]
    fn the_thread_wakes_when_enough_have_asked_or_somebody_will_not_wait() {
        let bell = Bell::default();
        assert!(!bell.wait(1, Duration::from_millis(1)));
        bell.ask(2);
        assert!(bell.wait(2, Duration::from_secs(60)));
        assert!(!bell.wait(3, Duration::from_millis(1)));
        bell.ring();
        assert!(bell.wait(1000, Duration::from_secs(60)));
        assert_eq!((bell.begin(), bell.asked()), (2, 0));
        std::thread::scope(|scope| {
            scope.spawn(|| (0..10).for_each(|_| bell.ask(1)));
            assert!(bell.wait(10, Duration::from_secs(60)));
        });
        assert_eq!(bell.begin(), 10);
    }
}
