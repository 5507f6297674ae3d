//! The thread that drives a lane while its worker is busy with a long command. Without it, other
//! nodes would wait for that command, and their connections would time out.

use super::timer::Timer;
use super::{Driver, Lanes};
use crate::clock;
use crate::limits::lanes::STANDBY_MS;
use std::io;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// The lanes were used since the last check.
const USED: u8 = 0;
const UNUSED: u8 = 1;
/// The thread waits without a time limit.
const ASLEEP: u8 = 2;

/// What other threads share with the standby thread.
pub(super) struct Standby {
    activity: AtomicU8,
    has_stopped: AtomicBool,
    bell: Timer,
}

impl Standby {
    pub(super) fn new() -> io::Result<Standby> {
        Ok(Standby { activity: USED.into(), has_stopped: false.into(), bell: Timer::new()? })
    }

    /// Makes the thread check the lanes regularly, until they are idle again.
    #[inline]
    pub(super) fn note_use(&self) {
        if self.activity.load(Ordering::Relaxed) != USED
            && self.activity.swap(USED, Ordering::SeqCst) == ASLEEP
        {
            self.ring();
        }
    }

    pub(super) fn stop(&self) {
        self.has_stopped.store(true, Ordering::SeqCst);
        self.ring();
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped.load(Ordering::SeqCst)
    }

    fn ring(&self) {
        self.bell.set(Some(std::time::Duration::ZERO));
    }
}

/// Decides who drives a lane. The numbers count the rounds of its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Watch {
    /// Nothing waited for the worker at the last check.
    Served,
    Waiting(u64),
    TakenOver(u64),
}

impl Watch {
    /// The state after a check.
    fn next(self, has_work: bool, rounds: u64) -> Watch {
        match self {
            Watch::TakenOver(before) if before == rounds => self,
            _ if !has_work => Watch::Served,
            Watch::Waiting(before) if before == rounds => Watch::TakenOver(rounds),
            _ => Watch::Waiting(rounds),
        }
    }
}

/// Runs until the lanes are closed.
pub(super) fn run(lanes: &Lanes) {
    let standby = &lanes.0.standby;
    let mut watches = vec![Watch::Served; lanes.count()];
    while !standby.has_stopped() {
        let was_used = standby.activity.swap(UNUSED, Ordering::SeqCst) == USED;
        check(lanes, &mut watches);
        let order = Ordering::SeqCst;
        if !was_used
            && watches.iter().all(|watch| *watch == Watch::Served)
            && standby.activity.compare_exchange(UNUSED, ASLEEP, order, order).is_ok()
        {
            readable(lanes, 0..lanes.count(), None);
            standby.bell.set(None);
            continue;
        }
        let until = clock::boot_millis() + STANDBY_MS;
        while let left @ 1.. = until.saturating_sub(clock::boot_millis())
            && !standby.has_stopped()
        {
            let is_ours = |lane: &usize| watches[*lane] == Watch::TakenOver(lanes.rounds(*lane));
            let ready = readable(lanes, (0..lanes.count()).filter(is_ours), Some(left));
            ready.into_iter().filter(is_ours).for_each(|lane| drive(lanes, lane));
        }
    }
}

fn check(lanes: &Lanes, watches: &mut [Watch]) {
    let ready = readable(lanes, 0..lanes.count(), Some(0));
    // A worker may have been blocked between a scheduled turn and the hook.
    lanes.call_hook();
    for (index, watch) in watches.iter_mut().enumerate() {
        let lane = lanes.lane(index);
        // A worker may have queued messages just before a long command.
        lane.flush();
        let next = watch.next(ready.contains(&index) || lane.is_delivering(), lanes.rounds(index));
        if std::mem::replace(watch, next) != next && matches!(next, Watch::TakenOver(_)) {
            // The worker takes the lane back with its next round.
            lanes.wake_worker(index);
            // It may have stopped in the middle of a channel's input.
            lane.links.lock().notify_all();
            drive(lanes, index);
        }
    }
}

fn drive(lanes: &Lanes, lane: usize) {
    let _batch = lanes.batch();
    lanes.turn(lane, Driver::Standby);
    lanes.call_hook();
}

/// Waits until some of the lanes need a turn or the bell rings, and returns those lanes.
pub(super) fn readable(
    lanes: &Lanes,
    selected: impl Iterator<Item = usize>,
    wait_ms: Option<u64>,
) -> Vec<usize> {
    let bell = &lanes.0.standby.bell;
    let watched: Vec<(usize, RawFd)> =
        selected.flat_map(|lane| lanes.descriptors(lane).map(move |fd| (lane, fd))).collect();
    let fds = watched.iter().map(|(_, fd)| *fd).chain(wait_ms.is_none().then(|| bell.fd()));
    let mut fds: Vec<_> =
        fds.map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 }).collect();
    let wait_ms = wait_ms.map_or(-1, |ms| ms as libc::c_int);
    // SAFETY: the pointer and the length describe `fds`. After an error, no event is set.
    unsafe { libc::poll(fds.as_mut_ptr(), fds.len() as libc::nfds_t, wait_ms) };
    let ready = watched.iter().zip(&fds).filter(|(_, fd)| fd.revents != 0);
    let mut ready: Vec<usize> = ready.map(|((lane, _), _)| *lane).collect();
    ready.dedup();
    ready
}

#[cfg(test)]
mod tests {
    use super::Watch;

    fn after(checks: &[(bool, u64)]) -> Watch {
        checks.iter().fold(Watch::Served, |watch, (work, rounds)| watch.next(*work, *rounds))
    }

    #[test]
    fn idle_and_busy_workers_keep_their_lanes() {
        assert_eq!(after(&[(false, 1), (false, 1), (true, 1)]), Watch::Waiting(1));
        assert_eq!(after(&[(true, 1), (true, 2), (true, 3)]), Watch::Waiting(3));
    }

    #[test]
    fn a_blocked_worker_loses_its_lane_until_its_next_round() {
        assert_eq!(after(&[(true, 1), (true, 1), (false, 1)]), Watch::TakenOver(1));
        assert_eq!(after(&[(true, 1), (true, 1), (false, 2)]), Watch::Served);
    }
}
