//! Relief for a worker whose script takes long: other workers serve its clients meanwhile.

use super::handover;
use crate::limits::{ACCEPTING_MS, NEWCOMERS_MAX};
use crate::script::Lateness;
use crate::worker::Worker;
use crate::worker::connection::accept;
use crate::worker::connection::listener::Acceptor;
use crabcache_common::clock;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The listeners of a worker, until it accepts no more clients.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    all: RefCell<Vec<Weak<Acceptor>>>,
    /// Until when their tasks may have work, in monotonic nanoseconds.
    busy_until: Cell<u64>,
}

impl Listeners {
    /// Adds the listener of the next entrance.
    pub(crate) fn add(&self, listener: &Rc<Acceptor>) {
        self.all.borrow_mut().push(Rc::downgrade(listener));
    }

    /// Notes that a client has arrived, or that one could not be accepted.
    pub(crate) fn note_use(&self) {
        self.busy_until.set(clock::monotonic_nanos() + ACCEPTING_MS * 1_000_000);
    }

    /// Whether their tasks wait for nothing but the next client.
    #[inline]
    pub(super) fn are_idle(&self, now: u64) -> bool {
        now >= self.busy_until.get()
    }
}

impl Worker {
    /// A script of this worker has begun to take long or goes on to do so, or it has ended.
    pub(crate) fn is_late(self: &Rc<Worker>, lateness: Lateness) {
        let (status, load) = (&self.shared.status, &self.shared.load);
        let is_running = lateness != Lateness::Over;
        if load.set_stuck(self.index, is_running) {
            status.count_long_script(is_running);
            self.shared.steering.follow(load);
        }
        let was_busy = self.is_busy.replace(lateness == Lateness::Busy);
        match lateness {
            Lateness::Busy if !status.flags().is_busy() => status.set_busy(true),
            Lateness::Over if was_busy => status.set_busy(false),
            Lateness::Over => status.wake(),
            Lateness::Long | Lateness::Busy => {}
        }
        if is_running && load.has_free() {
            self.accept_for_others();
            handover::send_on(self);
            self.connections.hand_over(self);
        }
    }

    /// Accepts the clients that have connected to this worker, which others will serve.
    fn accept_for_others(self: &Rc<Worker>) {
        let listeners = self.listeners.all.borrow();
        for (entrance, listener) in (0..).zip(listeners.iter()) {
            let Some(listener) = listener.upgrade() else { continue };
            // Stop at any error: the backlog is empty, or the accept loop reports it later.
            for _ in 0..NEWCOMERS_MAX {
                let Ok((stream, peer)) = listener.accept_now() else { break };
                accept::place(self, listener.arrival(&self.shared, stream, peer, entrance));
            }
        }
    }
}
