//! Decides when a lane needs its next turn, and whether its timer or its worker keeps that time.
//! Reads no clock.
//!
//! Nearly every packet starts, postpones or cancels one of QUIC's timeouts. Those that a worker
//! causes on its own lanes only limit its next wait, which costs no system call. The timer is for
//! the others. It is only ever moved forward, or set again after it has expired.

use super::links::earliest;
use crate::limits::lanes::DISTANT_TIMEOUT_MS_MIN;
use std::time::{Duration, Instant};

/// Finding the first timeout visits all links, so a busy worker does it only this often.
const REFRESH: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Times {
    /// When the timer expires.
    armed: Option<Instant>,
    /// When the worker ends its wait.
    watched: Option<Instant>,
    /// When `watched` was last compared with the timeouts of the links.
    refreshed: Option<Instant>,
    /// A time that is added to the next request.
    next: Option<Instant>,
    has_expired: bool,
    /// The earliest and the latest turn that were noted with [`Times::schedule`].
    scheduled: Option<(Instant, Instant)>,
}

impl Times {
    pub(super) fn armed(&self) -> Option<Instant> {
        self.armed
    }

    pub(super) fn watched(&self) -> Option<Instant> {
        self.watched
    }

    pub(super) fn take_watched(&mut self) -> Option<Instant> {
        self.watched.take()
    }

    /// Notes a turn that no link asks for, so that an earlier one does not replace it.
    pub(super) fn schedule(&mut self, at: Instant) {
        let (first, last) = self.scheduled.unwrap_or((at, at));
        self.scheduled = Some((first.min(at), last.max(at)));
    }

    /// Adds a time to the next request.
    pub(super) fn defer(&mut self, at: Option<Instant>) {
        self.next = earliest(self.next, at);
    }

    /// Requests a turn no later than `at`, and returns whether the timer must be set.
    pub(super) fn request(&mut self, at: Option<Instant>, now: Instant, is_worker: bool) -> bool {
        let mut at = earliest(at, self.next.take());
        let distant = now + Duration::from_millis(DISTANT_TIMEOUT_MS_MIN);
        let left = at.take_if(|at| is_worker && (*at >= distant || Some(*at) == self.watched));
        self.watched = earliest(self.watched, left);
        let at = earliest(at, self.armed);
        let has_moved = std::mem::replace(&mut self.armed, at) != at;
        std::mem::take(&mut self.has_expired) || has_moved
    }

    /// Whether [`Times::refresh`] may spare the worker a wake-up.
    pub(super) fn is_outdated(&self, now: Instant) -> bool {
        self.watched.is_some() && self.refreshed.is_none_or(|at| now >= at + REFRESH)
    }

    /// Replaces the worker's timeout, given the first one of all links.
    pub(super) fn refresh(&mut self, of_links: Option<Instant>, now: Instant) {
        self.watched = earliest(of_links, self.scheduled.map(|(first, _)| first));
        self.refreshed = Some(now);
    }

    /// Returns whether a requested time has come since the last call. The links must then request
    /// their timeouts again.
    pub(super) fn take_expiry(&mut self, now: Instant) -> bool {
        let has_expired = self.armed.take_if(|at| *at <= now).is_some();
        if self.watched.take_if(|at| *at <= now).is_none() && !has_expired {
            return false;
        }
        self.has_expired |= has_expired;
        self.scheduled = match self.scheduled.filter(|(_, last)| *last > now) {
            Some((first, last)) if first <= now => Some((last, last)),
            pending => pending,
        };
        self.defer(self.scheduled.map(|(first, _)| first));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Times};
    use crabcache_common::clock;

    fn timeline() -> impl Fn(u64) -> Instant {
        let start = clock::instant();
        move |ms| start + Duration::from_millis(ms)
    }

    #[test]
    fn a_workers_distant_timeout_never_sets_the_timer() {
        let (at, mut times) = (timeline(), Times::default());
        assert!(!times.request(Some(at(25)), at(0), true));
        assert!(!times.request(Some(at(25)), at(20), true), "the same one, now near");
        assert_eq!((times.watched(), times.armed()), (Some(at(25)), None));
        assert!(!times.take_expiry(at(24)) && times.take_expiry(at(25)));
        assert!(!times.request(Some(at(1000)), at(25), true));
    }

    #[test]
    fn near_timeouts_and_those_of_other_threads_set_the_timer() {
        let (at, mut times) = (timeline(), Times::default());
        assert!(times.request(Some(at(25)), at(0), false));
        assert!(times.request(Some(at(2)), at(0), true));
        assert!(!times.request(Some(at(3)), at(0), true), "it expires earlier");
        assert_eq!((times.watched(), times.armed()), (None, Some(at(2))));
        assert!(times.take_expiry(at(2)));
        assert!(times.request(None, at(2), true), "it stays readable until it is set");
    }

    #[test]
    fn a_cancelled_timeout_wakes_nobody_but_a_scheduled_turn_stays() {
        let (at, mut times) = (timeline(), Times::default());
        times.schedule(at(60));
        times.request(Some(at(60)), at(0), true);
        times.request(Some(at(27)), at(0), true);
        assert!(times.is_outdated(at(1)));
        times.refresh(Some(at(1000)), at(1));
        assert_eq!(times.watched(), Some(at(60)));
        assert!(!times.is_outdated(at(1)));
    }
}
