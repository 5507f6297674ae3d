//! Keeps a worker's epoll watching the lanes that it drives. The serving workers divide all lanes
//! among them, so a parked worker is not woken by other nodes.

use crate::worker::Worker;
use crabcache_control::limits::lanes::LANES_MAX;
use crabcache_control::peer::Lanes;
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use std::task::Waker;

/// The token of lane 0. Those of connections are lower.
pub(super) const FIRST_TOKEN: usize = usize::MAX / 2;

/// The lanes in a worker's epoll.
#[derive(Default)]
pub(super) struct WatchedLanes {
    /// The number of serving workers for which they were chosen.
    active: usize,
    bits: u64,
}

/// The bit of the lane with this token, or 0.
pub(super) fn bit_of(token: Token) -> u64 {
    token.0.checked_sub(FIRST_TOKEN).filter(|lane| *lane < LANES_MAX).map_or(0, |lane| 1 << lane)
}

impl WatchedLanes {
    /// Follows the number of serving workers. `waker` makes this worker run a round.
    #[inline]
    pub(super) fn update(&mut self, worker: &Worker, registry: &Registry, waker: &Waker) {
        let Some(lanes) = worker.shared.lanes() else { return };
        let serving = worker.shared.load.active().min(lanes.count());
        if serving != lanes.active() {
            lanes.set_active(serving);
        }
        if serving != self.active {
            lanes.attach(worker.index, waker.clone());
            self.active = serving;
            self.watch(lanes, worker.index, registry);
        }
    }

    #[cold]
    fn watch(&mut self, lanes: &Lanes, worker: usize, registry: &Registry) {
        for lane in 0..lanes.count() {
            let is_ours = lane % self.active == worker;
            if is_ours == (self.bits & 1 << lane != 0) {
                continue;
            }
            self.bits ^= 1 << lane;
            let token = Token(FIRST_TOKEN + lane);
            let changed = lanes.descriptors(lane).try_for_each(|fd| match is_ours {
                true => registry.register(&mut SourceFd(&fd), token, Interest::READABLE),
                false => registry.deregister(&mut SourceFd(&fd)),
            });
            if let Err(error) = changed {
                tracing::error!(%error, lane, "cannot watch the connections to other nodes");
            }
        }
    }
}
