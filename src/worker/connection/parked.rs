//! Waits of blocked clients, and of those that have woken them. Such a connection needs no future:
//! it stays in its worker's table, and gets a turn when it is called or its timer is due.

use super::Connection;
use super::deliver::Delivery;
use super::wait::Waiting;
use crate::dispatch::Wakeup;
use crate::limits::WAKEUP_MS_MAX;
use crate::worker::pipeline::blocked::Blocked;
use crate::worker::pipeline::pause::Pause;
use crate::worker::scheduler::timers::Timer;
use crate::worker::{Client, Desk, Worker};
use crabcache_common::clock;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::task::{Wake, Waker};

/// What a parked connection waits for.
pub(super) struct Parked {
    wait: Wait,
    timer: Option<Timer>,
}

enum Wait {
    /// A key that its command can take something from.
    Keys {
        _counted: Waiting,
        /// Whether it was woken before it was parked.
        has_just_checked: bool,
    },
    /// The blocked clients that its last command has woken.
    Woken(Wakeup),
}

impl Wake for Client {
    fn wake(self: Arc<Client>) {
        self.ring();
    }
}

impl Connection {
    /// Begins the wait after [`Pause::Keys`] or [`Pause::Woken`]. Returns whether the connection
    /// needs a turn without being called.
    pub(crate) fn park(&mut self, pause: Pause) -> bool {
        // This keeps it from being read ahead, and from moving to another worker.
        self.ready = true;
        let (wait, until, is_due) = if pause == Pause::Woken {
            let Some(mut wakeup) = self.client().wakeup.lock().take() else { return true };
            if wakeup.is_served(&self.waker()) {
                return true;
            }
            (Wait::Woken(wakeup), Some(clock::monotonic_nanos() + WAKEUP_MS_MAX * 1_000_000), false)
        } else {
            let Some(blocked) = self.blocked() else { return true };
            let (has_just_checked, until) = (blocked.is_woken(&self.waker()), blocked.until());
            let has_input = self.socket.is_readable() || self.socket.is_ended();
            let has_work = has_input || self.client().has_mail() || self.is_shed();
            (
                Wait::Keys { _counted: self.waiting(), has_just_checked },
                until,
                has_just_checked || has_work,
            )
        };
        let timer = until.map(|until| Timer::new(&self.worker, until, self.index()));
        self.state.rare.parked = Some(Box::new(Parked { wait, timer }));
        is_due
    }

    fn waker(&self) -> Waker {
        self.client().clone().into()
    }

    fn blocked(&self) -> Option<&Blocked> {
        self.state.postponed.as_ref()?.blocked.as_ref()
    }

    /// Called when its unsent output keeps a connection from executing commands. If it was woken to
    /// take an element, the clients behind it must not wait for that.
    pub(super) fn pass_turn_on(&self) {
        self.blocked().inspect(|blocked| blocked.suspend());
    }

    /// Whether the connection waits for clients that it has woken, in the middle of a pipeline. Its
    /// replies so far are then sent with the later ones, since otherwise each push would cost a
    /// write. A wait that has timed out holds them no longer.
    pub(super) fn is_feeding(&self) -> bool {
        let parked = self.state.rare.parked.as_ref();
        let in_time = parked.filter(|parked| !parked.timer.as_ref().is_some_and(Timer::is_due));
        let wait = in_time.map(|parked| &parked.wait);
        let can_continue = self.held.is_none() && !self.rest.is_empty() && !self.is_full();
        matches!(wait, Some(Wait::Woken(_))) && can_continue
    }

    /// The turn of a parked connection. It continues if the wait is over.
    pub(super) fn unpark(&mut self, desk: &mut Desk, worker: &Worker) -> ControlFlow<Pause> {
        let Some(mut parked) = self.state.rare.parked.take() else { return Continue(()) };
        let timed_out = parked.timer.as_ref().is_some_and(Timer::is_due);
        let turn = match &mut parked.wait {
            Wait::Keys { has_just_checked, .. } => {
                self.poll_blocked(desk, worker, std::mem::take(has_just_checked), timed_out)
            }
            Wait::Woken(wakeup) => match timed_out || wakeup.is_served(&self.waker()) {
                true => Continue(()),
                false => Break(Pause::Event),
            },
        };
        if matches!(turn, Break(Pause::Event | Pause::Yield)) {
            self.state.rare.parked = Some(parked);
        }
        turn
    }

    /// Sends replies and messages to a blocked client, and reads its further commands up to their
    /// limit, since a hang-up arrives behind them. Continues if its command is to be repeated.
    fn poll_blocked(
        &mut self,
        desk: &mut Desk,
        worker: &Worker,
        has_just_checked: bool,
        timed_out: bool,
    ) -> ControlFlow<Pause> {
        if self.sender.is_behind() {
            if self.sender.flush(&mut self.socket, &self.state, worker).is_err() {
                return Break(Pause::Gone);
            }
            self.note_buffers();
        }
        let has_mail = self.client().has_mail() && self.send_mail(desk, worker)? == Delivery::More;
        let Ok(has_input) = self.read_early(&mut desk.read) else { return Break(Pause::Gone) };
        let Some(blocked) = self.blocked() else { return Continue(()) };
        let is_woken = blocked.is_woken(&self.waker());
        // What a client that has hung up takes would be lost. Its event may still be missing,
        // unless the worker has polled since the push, as it has for most clients of a long queue.
        let must_check = is_woken
            && !has_just_checked
            && blocked.takes()
            && !worker.connections.has_polled_since(blocked.last_push_nanos());
        if self.socket.is_ended() || must_check && self.socket.has_ended_by_now() {
            Break(Pause::Gone)
        } else if is_woken || timed_out {
            Continue(())
        } else if self.client().closes_in_outage() && self.is_shed() {
            Break(Pause::Close)
        } else {
            Break(if has_mail || has_input { Pause::Yield } else { Pause::Event })
        }
    }
}
