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
