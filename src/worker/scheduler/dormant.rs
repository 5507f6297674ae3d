//! The parked workers that have stopped checking their home shards. While the first worker is
//! nearly idle, it checks these shards with its own, and wakes the worker whose shards have work.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::task::Waker;

/// The wakers of the dormant workers by their index; `None` while the first worker is busy.
#[derive(Debug, Default)]
pub(super) struct DormantWorkers(Mutex<Option<BTreeMap<usize, Waker>>>);

impl DormantWorkers {
    /// Adds a worker, and returns whether the first worker takes over its checks.
    pub(super) fn enter(&self, worker: usize, waker: &Waker) -> bool {
        self.0.lock().as_mut().map(|all| all.insert(worker, waker.clone())).is_some()
    }

    /// Removes a worker, and returns its waker if it was dormant.
    pub(super) fn leave(&self, worker: usize) -> Option<Waker> {
        self.0.lock().as_mut()?.remove(&worker)
    }

    /// Wakes the workers that have work, and lets further ones become dormant.
    pub(super) fn check(&self, has_work: impl Fn(usize) -> bool) {
        let dormant: Vec<usize> = self.0.lock().get_or_insert_default().keys().copied().collect();
        let needed = dormant.into_iter().filter(|worker| has_work(*worker));
        needed.filter_map(|worker| self.leave(worker)).for_each(Waker::wake);
    }

    /// Wakes all workers. None becomes dormant before the next [`DormantWorkers::check`].
    pub(super) fn wake_all(&self) {
        let all = self.0.lock().take();
        all.into_iter().flat_map(BTreeMap::into_values).for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::DormantWorkers;
    use std::sync::{Arc, mpsc};
    use std::task::{Wake, Waker};

    struct Reporter(usize, mpsc::Sender<usize>);

    impl Wake for Reporter {
        fn wake(self: Arc<Reporter>) {
            self.1.send(self.0).expect("a receiver");
        }
    }

    #[test]
    fn workers_are_dormant_only_while_their_shards_are_checked_and_have_no_work() {
        let (dormant, (sender, woken)) = (DormantWorkers::default(), mpsc::channel());
        let waker = |worker| Waker::from(Arc::new(Reporter(worker, sender.clone())));
        assert!(!dormant.enter(1, &waker(1)));
        dormant.check(|_| true);
        assert!((1..=3).all(|worker| dormant.enter(worker, &waker(worker))));
        dormant.check(|worker| worker == 2);
        assert_eq!(Vec::from_iter(woken.try_iter()), [2]);
        dormant.wake_all();
        assert_eq!(Vec::from_iter(woken.try_iter()), [1, 3]);
        assert!(!dormant.enter(1, &waker(1)));
    }
}
