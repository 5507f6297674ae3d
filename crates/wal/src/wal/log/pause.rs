//! Decides how long the log's thread waits between two rounds. Reads no clock.

use crate::limits::{WAL_IDLE_MS, WAL_TICK_MS};
use std::time::Duration;

pub(super) const TICK: Duration = Duration::from_millis(WAL_TICK_MS);
const IDLE: Duration = Duration::from_millis(WAL_IDLE_MS);

/// The longest wait. A reply that needs a sync, or a ring, ends either kind.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Pause {
    /// New records wait for its end.
    Poll(Duration),
    /// It ends a [`TICK`] after a new record, which is written with those that follow.
    Sleep(Duration),
}

/// The state of the log after a round.
#[derive(Clone, Copy, Default)]
pub(super) struct Outlook {
    /// Whether records wait to be written.
    pub(super) has_records: bool,
    /// Whether written records wait to be synced.
    pub(super) has_unsynced: bool,
    /// Whether the segment was marked as synced after the last sync.
    pub(super) is_marked: bool,
    /// Whether replies wait for the disk, and so request rounds themselves.
    pub(super) is_gating: bool,
    /// Whether writers wait for disk space.
    pub(super) lacks_space: bool,
    pub(super) since_sync: Duration,
    /// `wal.interval`.
    pub(super) interval: Duration,
    /// The time until the size of the log must be checked.
    pub(super) until_check: Duration,
}

impl Outlook {
    pub(super) fn pause(self) -> Pause {
        if self.has_records {
            return Pause::Poll(TICK);
        }
        let longest = if self.lacks_space { IDLE } else { self.until_check };
        match (self.has_unsynced, IDLE.saturating_sub(self.since_sync)) {
            (true, _) => Pause::Sleep(self.interval.saturating_sub(self.since_sync).min(longest)),
            (false, _) if self.is_marked => Pause::Sleep(longest),
            // Otherwise each write would set the timer twice: for its record and for its reply.
            (false, until_mark) if self.is_gating => Pause::Poll(until_mark),
            (false, until_mark) => Pause::Sleep(until_mark),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Pause::{Poll, Sleep};
    use super::{Duration, IDLE, Outlook, TICK};

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn after_sync(since_ms: u64) -> Outlook {
        let (since_sync, interval, until_check) = (ms(since_ms), ms(1000), ms(900));
        Outlook {
            since_sync,
            interval,
            until_check,
            is_marked: since_sync >= IDLE,
            ..Outlook::default()
        }
    }

    #[test]
    fn written_records_need_no_round_before_their_sync() {
        let pause = |since_ms| Outlook { has_unsynced: true, ..after_sync(since_ms) }.pause();
        assert_eq!([pause(300), pause(1200)], [Sleep(ms(700)), Sleep(ms(0))]);
        assert_eq!(Outlook { has_records: true, ..after_sync(300) }.pause(), Poll(TICK));
    }

    #[test]
    fn an_idle_log_marks_its_segment_and_then_only_checks_its_size() {
        assert_eq!(after_sync(10).pause(), Sleep(IDLE - ms(10)));
        assert_eq!(after_sync(60).pause(), Sleep(ms(900)));
        assert_eq!(Outlook { lacks_space: true, ..after_sync(60) }.pause(), Sleep(IDLE));
    }

    #[test]
    fn the_mark_follows_a_slow_sync_at_once() {
        assert_eq!(Outlook { is_marked: false, ..after_sync(60) }.pause(), Sleep(ms(0)));
    }

    #[test]
    fn under_sync_only_the_first_record_after_a_pause_wakes_the_thread() {
        let pause = |since_ms| Outlook { is_gating: true, ..after_sync(since_ms) }.pause();
        assert_eq!([pause(0), pause(60)], [Poll(IDLE), Sleep(ms(900))]);
    }
}
