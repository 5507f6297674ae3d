//! The thread that drives a lane while its worker is busy with a long command. Without it, other
//! nodes would wait for that command, and their connections would time out.

use super::{Driver, Lanes};
use crate::limits::lanes::{STANDBY_BELL_MS, STANDBY_HURRIED_CHECKS, STANDBY_MS};
use crabcache_common::clock::{self, Timer};
use crabcache_common::free_memory;
use std::io;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

// What has happened since the last check.
const USED: u8 = 1;
const HURRIED: u8 = 2;
// The events for which the thread needs its bell, because it may not check in time otherwise.
const RING_IF_USED: u8 = USED << 2;
const RING_IF_HURRIED: u8 = HURRIED << 2;

/// What other threads share with the standby thread.
pub(super) struct Standby {
    flags: AtomicU8,
    has_stopped: AtomicBool,
    bell: Timer,
}

impl Standby {
    pub(super) fn new() -> io::Result<Standby> {
        Ok(Standby { flags: USED.into(), has_stopped: false.into(), bell: Timer::new()? })
    }

    /// Makes the thread check the lanes regularly, until they are idle again.
    #[inline]
    pub(super) fn note_use(&self) {
        self.note(USED);
    }

    /// Makes the thread check within [`STANDBY_MS`].
    #[inline]
    pub(super) fn hurry(&self) {
        self.note(HURRIED);
    }

    #[inline]
    fn note(&self, event: u8) {
        if self.flags.load(Ordering::Relaxed) & event != 0 {
            return;
        }
        let before = self.flags.fetch_or(event, Ordering::SeqCst);
        // Setting the bell again for a second event would postpone it.
        let requested = before >> 2;
        if requested & event != 0 && requested & before == 0 {
            let delay_ms = if event == HURRIED { STANDBY_BELL_MS } else { STANDBY_MS };
            self.bell.set(Some(Duration::from_millis(delay_ms)));
        }
    }

    /// Requests the bell for some events. Returns false if one of them has happened already.
    fn listen(&self, requests: u8) -> bool {
        self.flags.fetch_or(requests, Ordering::SeqCst) & requests >> 2 == 0
    }

    pub(super) fn stop(&self) {
        self.has_stopped.store(true, Ordering::SeqCst);
        self.bell.set(Some(Duration::ZERO));
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped.load(Ordering::SeqCst)
    }
}

/// What a worker is doing: the monotonic time at which its last round began, or `UNKNOWN` or
/// `WAITING`.
#[derive(Default)]
pub(super) struct Presence(AtomicU64);

impl Presence {
    const UNKNOWN: u64 = 0;
    const WAITING: u64 = u64::MAX;

    #[inline]
    pub(super) fn set_running(&self, nanos: u64) {
        self.0.store(nanos, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn set_waiting(&self) {
        self.0.store(Presence::WAITING, Ordering::Relaxed);
    }

    pub(super) fn set_unknown(&self) {
        self.0.store(Presence::UNKNOWN, Ordering::Relaxed);
    }

    fn is_waiting(&self) -> bool {
        self.0.load(Ordering::Relaxed) == Presence::WAITING
    }

    /// Whether the worker has been busy for [`STANDBY_MS`] without beginning another round.
    fn is_blocked(&self, nanos: u64) -> bool {
        let since = self.0.load(Ordering::Relaxed);
        since != Presence::UNKNOWN && nanos.saturating_sub(since) >= STANDBY_MS * 1_000_000
    }
}

/// How long the thread waits after a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    /// [`STANDBY_MS`], in which it drives the lanes that it has taken over.
    Short,
    /// Twice as long. All workers were waiting, so the next check sees how long one is blocked and
    /// needs no second check to confirm it.
    Long,
    /// Until a lane is used or has input.
    Sleep,
}

/// Decides how long to wait.
#[derive(Default)]
struct Pace {
    hurried_checks: u32,
    has_slept: bool,
}

impl Pace {
    /// `events` have happened before the check. It found all lanes `served`, and perhaps all
    /// workers `waiting`.
    fn next(&mut self, events: u8, served: bool, waiting: bool) -> Pause {
        self.hurried_checks = match events & HURRIED {
            0 => self.hurried_checks.saturating_sub(1),
            _ => STANDBY_HURRIED_CHECKS,
        };
        // Input that has ended a sleep may still be unread, and would end the next one at once.
        let is_used = events & USED != 0 || self.has_slept;
        let pause = match (served && self.hurried_checks == 0, is_used, waiting) {
            (true, false, _) => Pause::Sleep,
            (true, true, true) => Pause::Long,
            (true, true, false) | (false, ..) => Pause::Short,
        };
        self.has_slept = pause == Pause::Sleep;
        pause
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
    fn next(self, has_work: bool, rounds: u64, is_blocked: bool) -> Watch {
        match self {
            Watch::TakenOver(before) if before == rounds => self,
            _ if !has_work => Watch::Served,
            _ if is_blocked || self == Watch::Waiting(rounds) => Watch::TakenOver(rounds),
            _ => Watch::Waiting(rounds),
        }
    }
}

/// Runs until the lanes are closed.
pub(super) fn run(lanes: &Lanes) {
    let standby = &lanes.0.standby;
    let (mut watches, mut pace) = (vec![Watch::Served; lanes.count()], Pace::default());
    let mut rounds = vec![0; lanes.count()];
    while !standby.has_stopped() {
        let events = standby.flags.swap(0, Ordering::SeqCst);
        let waiting = (0..lanes.count()).all(|lane| lanes.presence(lane).is_waiting());
        check(lanes, &mut watches, &mut rounds);
        free_memory::return_if_requested();
        match pace.next(events, watches.iter().all(|watch| *watch == Watch::Served), waiting) {
            Pause::Sleep if standby.listen(RING_IF_USED | RING_IF_HURRIED) => sleep(lanes),
            Pause::Long if standby.listen(RING_IF_HURRIED) => {
                readable(lanes, std::iter::empty(), Some(2 * STANDBY_MS));
            }
            _ => drive_until_check(lanes, &watches),
        }
    }
}

/// Waits for input, the bell, or a timeout that a worker may have missed.
fn sleep(lanes: &Lanes) {
    let first = (0..lanes.count()).filter_map(|lane| lanes.lane(lane).watched()).min();
    let left = first.map(|at| at.saturating_duration_since(clock::instant()));
    readable(lanes, 0..lanes.count(), left.map(|left| left.as_millis() as u64 + STANDBY_MS));
}

fn drive_until_check(lanes: &Lanes, watches: &[Watch]) {
    let until = clock::boot_millis() + STANDBY_MS;
    while let left @ 1.. = until.saturating_sub(clock::boot_millis())
        && !lanes.0.standby.has_stopped()
    {
        let is_ours = |lane: &usize| watches[*lane] == Watch::TakenOver(lanes.rounds(*lane));
        let ready = readable(lanes, (0..lanes.count()).filter(is_ours), Some(left));
        ready.into_iter().filter(is_ours).for_each(|lane| drive(lanes, lane));
    }
}

/// `last_rounds` has the rounds of each lane's worker at the previous check.
fn check(lanes: &Lanes, watches: &mut [Watch], last_rounds: &mut [u64]) {
    // A waiting worker is woken by its lanes. If it has begun no round, it may get no CPU time.
    let is_unattended = |lane: &usize| {
        !lanes.presence(*lane).is_waiting() || lanes.rounds(*lane) == last_rounds[*lane]
    };
    let ready = readable(lanes, (0..lanes.count()).filter(is_unattended), Some(0));
    // A worker may have been blocked between a record or a scheduled turn and the hook.
    lanes.call_hook();
    for (index, watch) in watches.iter_mut().enumerate() {
        let (lane, presence) = (lanes.lane(index), lanes.presence(index));
        // A worker may have queued messages just before a long command.
        lane.flush();
        let is_late = lane.watched().is_some_and(|at| at <= clock::instant());
        let has_work =
            ready.contains(&index) || lane.is_delivering() || is_late && !presence.is_waiting();
        let rounds = lanes.rounds(index);
        last_rounds[index] = rounds;
        let next = watch.next(has_work, rounds, presence.is_blocked(clock::monotonic_nanos()));
        if std::mem::replace(watch, next) != next && matches!(next, Watch::TakenOver(_)) {
            // The worker takes the lane back with its next round.
            lanes.wake_worker(index);
            // It may have stopped in the middle of a channel's input.
            lane.links.lock().notify_all();
            drive(lanes, index);
        }
        if matches!(next, Watch::TakenOver(_)) {
            lane.arm_watched();
        }
    }
}

fn drive(lanes: &Lanes, lane: usize) {
    let _batch = lanes.batch();
    lanes.handle(lane, Driver::Standby, usize::MAX);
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
    let may_wait = wait_ms != Some(0);
    let fds = watched.iter().map(|(_, fd)| *fd).chain(may_wait.then(|| bell.fd()));
    let mut fds: Vec<_> =
        fds.map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 }).collect();
    if fds.is_empty() {
        return Vec::new();
    }
    let wait_ms = wait_ms.map_or(-1, |ms| ms as libc::c_int);
    // SAFETY: the pointer and the length describe `fds`. After an error, no event is set.
    unsafe { libc::poll(fds.as_mut_ptr(), fds.len() as libc::nfds_t, wait_ms) };
    if fds.get(watched.len()).is_some_and(|bell| bell.revents != 0) {
        bell.set(None);
    }
    let ready = watched.iter().zip(&fds).filter(|(_, fd)| fd.revents != 0);
    let mut ready: Vec<usize> = ready.map(|((lane, _), _)| *lane).collect();
    ready.dedup();
    ready
}

#[cfg(test)]
mod tests {
    use super::Pause::{Long, Short, Sleep};
    use super::{HURRIED, Pace, Presence, STANDBY_MS, USED, Watch};

    fn after(checks: &[(bool, u64)]) -> Watch {
        checks.iter().fold(Watch::Served, |watch, (work, rounds)| watch.next(*work, *rounds, false))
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

    #[test]
    fn a_worker_in_a_long_round_loses_its_lane_at_the_first_check() {
        let (presence, late) = (Presence::default(), 5 + STANDBY_MS * 1_000_000);
        let check = |has_work, nanos| Watch::Served.next(has_work, 1, presence.is_blocked(nanos));
        assert_eq!(check(true, late), Watch::Waiting(1), "a worker outside its loop");
        presence.set_running(5);
        assert_eq!(check(true, late - 1), Watch::Waiting(1));
        assert_eq!((check(true, late), check(false, late)), (Watch::TakenOver(1), Watch::Served));
        presence.set_waiting();
        assert!(!presence.is_blocked(late));
    }

    #[test]
    fn checks_slow_down_only_while_all_workers_wait() {
        let mut pace = Pace::default();
        assert_eq!([pace.next(USED, true, true), pace.next(USED, true, false)], [Long, Short]);
        assert_eq!(pace.next(0, false, true), Short);
        assert_eq!([(); 3].map(|()| pace.next(0, true, true)), [Sleep, Long, Sleep]);
    }

    #[test]
    fn records_keep_the_checks_frequent_for_a_while() {
        let mut pace = Pace::default();
        let pauses = [HURRIED, 0, 0, USED, USED, 0].map(|events| pace.next(events, true, true));
        assert_eq!(pauses, [Short, Short, Short, Short, Long, Sleep]);
    }
}
