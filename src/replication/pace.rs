//! Limits how fast groups are copied to other nodes. All copies together use a small part of the
//! machine: each costs the receiver several times as much as the sender, and clients need the same
//! cores. Knows no clock.

use crate::limits::RESYNC_PART;

/// When the next part of any copy may be sent.
#[derive(Debug)]
pub(super) struct Pace {
    /// Nanoseconds of pause for each nanosecond of work.
    rest: u64,
    next_ns: u64,
    /// The same for urgent copies, which pause only for their bytes. Other copies wait for them.
    urgent_next_ns: u64,
    /// Limit in bytes per second that determined the current pause; 0: none.
    rate: u64,
}

impl Pace {
    /// Creates the state for a machine with this number of cores.
    pub(super) fn new(cores: usize) -> Pace {
        Pace {
            rest: (RESYNC_PART / cores.max(1) as u64).max(1),
            next_ns: 0,
            urgent_next_ns: 0,
            rate: 0,
        }
    }

    /// Nanoseconds to wait; 0 to continue. A pause ends if the limit has changed since.
    pub(super) fn wait_ns(&self, now_ns: u64, rate: u64) -> u64 {
        if rate == self.rate { self.next_ns.saturating_sub(now_ns) } else { 0 }
    }

    /// Like [`Pace::wait_ns`], for a copy that only the rate limits.
    pub(super) fn urgent_wait_ns(&self, now_ns: u64, rate: u64) -> u64 {
        if rate == self.rate { self.urgent_next_ns.saturating_sub(now_ns) } else { 0 }
    }

    /// Records a part that was sent, with its duration and size, and the limit in bytes per second.
    /// Without a limit there is no pause.
    pub(super) fn spent(&mut self, now_ns: u64, took_ns: u64, bytes: usize, rate: u64) {
        if std::mem::replace(&mut self.rate, rate) != rate {
            (self.next_ns, self.urgent_next_ns) = (0, 0);
        }
        let Some(by_bytes) = (bytes as u64 * 1_000_000_000).checked_div(rate) else { return };
        let rest_ns = by_bytes.max(took_ns.saturating_mul(self.rest));
        self.next_ns = self.next_ns.max(now_ns).saturating_add(rest_ns);
        self.urgent_next_ns = self.urgent_next_ns.max(now_ns).saturating_add(by_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::Pace;
    use crate::limits::RESYNC_PART;

    #[test]
    fn copies_rest_by_their_bytes_or_by_what_they_cost() {
        let mut pace = Pace::new(2);
        assert_eq!(pace.wait_ns(5, 1_000_000), 0);
        pace.spent(1000, 10, 1000, 1_000_000);
        assert_eq!(pace.wait_ns(1000, 1_000_000), 1_000_000, "a thousandth of a second");
        // Another one has gone on at the same time: it rests too.
        pace.spent(1000, 100_000, 1, 1_000_000);
        assert_eq!(pace.wait_ns(1_001_000, 1_000_000), 100_000 * RESYNC_PART / 2);
        let mut fast = Pace::new(2 * RESYNC_PART as usize);
        fast.spent(0, 7, 0, 1);
        assert_eq!(fast.wait_ns(0, 1), 7, "never more than half of a core");
        fast.spent(0, 1_000_000, 1_000_000, 0);
        assert_eq!(fast.wait_ns(0, 0), 0, "no bound");
    }

    #[test]
    fn urgent_copies_pause_only_for_bytes() {
        let mut pace = Pace::new(2);
        pace.spent(0, 1_000_000, 1000, 1_000_000);
        assert_eq!(pace.urgent_wait_ns(0, 1_000_000), 1_000_000);
        assert_eq!(pace.wait_ns(0, 1_000_000), 1_000_000 * RESYNC_PART / 2);
    }

    #[test]
    fn another_bound_ends_the_rest_that_the_one_before_asked_for() {
        let mut pace = Pace::new(2);
        pace.spent(0, 1, 16_384, 64);
        assert_eq!(pace.wait_ns(0, 64), 256_000_000_000, "a bound that was a mistake");
        assert_eq!(pace.wait_ns(0, 64 * 1024 * 1024), 0);
        pace.spent(5, 0, 64, 64 * 1_000_000);
        assert_eq!(pace.wait_ns(5, 64 * 1_000_000), 1_000);
    }
}
