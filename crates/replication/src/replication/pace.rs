//! Decides when the next part of a full sync may be sent. One token bucket limits the bytes of all
//! syncs together. A second one limits their CPU time, but only while clients keep the node busy.
//! The caller passes in the time and the load.

use crate::limits::{
    REPAIR_PART, RESYNC_BURST_MS, RESYNC_BUSY_BYTES, RESYNC_BUSY_COMMANDS, RESYNC_PART,
};

const BURST_NS: u64 = RESYNC_BURST_MS * 1_000_000;

/// The pace of all outgoing full syncs of a node.
#[derive(Debug)]
pub(super) struct Pace {
    cores: u64,
    /// The limit in bytes per second at which `bytes` was last charged.
    rate: u64,
    bytes: Bucket,
    cpu: Bucket,
}

/// The recent client traffic of a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Commands per second, including those executed for other nodes.
    pub commands: u64,
    /// Bytes per second read from clients and written to them.
    pub bytes: u64,
}

/// What determines the pace of one full sync at the moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    /// The limit in bytes per second; 0 removes both limits.
    pub(super) rate: u64,
    pub(super) traffic: Traffic,
    pub(super) urgency: Urgency,
}

/// How much a full sync may disturb clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Its group has all replicas, and only moves.
    Move,
    /// Its group has too few replicas, so it gets more CPU time.
    Repair,
    /// It is exempt from the CPU limit, and gets its bytes before other syncs.
    Urgent,
}

/// A token bucket whose tokens are measured in the time that it takes to refill them. It can go
/// into debt, so a part that is larger than the bucket is sent at once and paid for afterwards.
#[derive(Debug, Default)]
struct Bucket {
    full_at_ns: u64,
}

impl Bucket {
    fn take(&mut self, now_ns: u64, refill_ns: u64) {
        self.full_at_ns = self.full_at_ns.max(now_ns).saturating_add(refill_ns);
    }

    /// The time until a bucket of this capacity is out of debt.
    fn wait_ns(&self, now_ns: u64, capacity_ns: u64) -> u64 {
        self.full_at_ns.saturating_sub(now_ns).saturating_sub(capacity_ns)
    }
}

impl Pace {
    /// Creates full buckets for a machine with this number of cores.
    pub(super) fn new(cores: usize) -> Pace {
        let (bytes, cpu) = Default::default();
        Pace { cores: cores.max(1) as u64, rate: 0, bytes, cpu }
    }

    /// Nanoseconds to wait; 0 to continue. A new rate cancels all debt, so that an operator can
    /// correct one that was far too low.
    pub(super) fn wait_ns(&self, now_ns: u64, conditions: Conditions) -> u64 {
        if conditions.rate != self.rate {
            return 0;
        }
        // An urgent sync draws deeper, which keeps the bucket empty for the others.
        let capacity_ns =
            if conditions.urgency == Urgency::Urgent { 2 * BURST_NS } else { BURST_NS };
        let for_bytes = self.bytes.wait_ns(now_ns, capacity_ns);
        match self.limits_cpu(conditions) {
            true => for_bytes.max(self.cpu.wait_ns(now_ns, BURST_NS)),
            false => for_bytes,
        }
    }

    /// Records the CPU time and the size of a part.
    pub(super) fn spent(&mut self, now_ns: u64, cpu_ns: u64, bytes: usize, conditions: Conditions) {
        if std::mem::replace(&mut self.rate, conditions.rate) != conditions.rate {
            (self.bytes, self.cpu) = Default::default();
        }
        if self.rate == 0 {
            return;
        }
        self.bytes.take(now_ns, (bytes as u64).saturating_mul(1_000_000_000) / self.rate);
        if self.limits_cpu(conditions) {
            let part = if conditions.urgency == Urgency::Move { RESYNC_PART } else { REPAIR_PART };
            // The thread also sends records, so syncs get at most half of it.
            self.cpu.take(now_ns, cpu_ns.saturating_mul((part / self.cores).max(2)));
        }
    }

    /// The load is judged by traffic and not by the workers' CPU time, which omits forwarded
    /// commands and includes freeing the groups that have just moved away.
    fn limits_cpu(&self, Conditions { traffic, urgency, .. }: Conditions) -> bool {
        let is_busy = traffic.commands >= RESYNC_BUSY_COMMANDS * self.cores
            || traffic.bytes >= RESYNC_BUSY_BYTES * self.cores;
        is_busy && urgency != Urgency::Urgent
    }
}

#[cfg(test)]
mod tests {
    use super::{BURST_NS, Conditions, Pace, Traffic, Urgency};
    use crate::limits::{
        REPAIR_PART, RESYNC_BURST_MS, RESYNC_BUSY_BYTES, RESYNC_BUSY_COMMANDS, RESYNC_PART,
    };

    const MS: u64 = 1_000_000;

    /// 1,000 bytes per millisecond, without clients.
    fn idle() -> Conditions {
        Conditions { rate: 1_000_000, traffic: Traffic::default(), urgency: Urgency::Move }
    }

    /// The least traffic that keeps this number of cores busy.
    fn busy(cores: u64) -> Conditions {
        let commands = cores * RESYNC_BUSY_COMMANDS;
        Conditions { traffic: Traffic { commands, ..Traffic::default() }, ..idle() }
    }

    /// The wait after a part that took 100 ms of CPU time.
    fn wait_after_work(cores: usize, conditions: Conditions) -> u64 {
        let mut pace = Pace::new(cores);
        pace.spent(0, 100 * MS, 1, conditions);
        pace.wait_ns(0, conditions)
    }

    #[test]
    fn the_rate_is_reached_in_spite_of_work_and_late_timers() {
        let (mut pace, mut now) = (Pace::new(2), 0);
        for _ in 0..1000 {
            now += pace.wait_ns(now, idle()).next_multiple_of(3 * MS) + MS / 2;
            pace.spent(now, MS / 2, 1000, idle());
        }
        assert!((999 - RESYNC_BURST_MS..=1000).contains(&(now / MS)), "{now}");
    }

    #[test]
    fn a_part_larger_than_the_bucket_is_paid_for_afterwards() {
        let (mut pace, later) = (Pace::new(2), 3_600_000 * MS);
        pace.spent(0, 0, 1, idle());
        assert_eq!(pace.wait_ns(later, idle()), 0);
        pace.spent(later, 0, 5_000_000, idle());
        assert_eq!(pace.wait_ns(later, idle()), 5000 * MS - BURST_NS, "an hour saves one burst");
    }

    #[test]
    fn cpu_time_is_limited_only_while_the_node_is_busy() {
        let limited = 100 * MS * RESYNC_PART / 2 - BURST_NS;
        assert_eq!(wait_after_work(2, idle()), 0);
        assert_eq!(wait_after_work(2, busy(1)), 0);
        assert_eq!(wait_after_work(2, busy(2)), limited);
        let traffic = Traffic { bytes: 2 * RESYNC_BUSY_BYTES, ..Traffic::default() };
        assert_eq!(wait_after_work(2, Conditions { traffic, ..idle() }), limited);
        assert_eq!(wait_after_work(512, busy(512)), 200 * MS - BURST_NS, "half of one core");
        assert_eq!(wait_after_work(2, Conditions { rate: 0, ..busy(2) }), 0);
    }

    #[test]
    fn a_group_that_lacks_a_replica_gets_more_cpu_time() {
        let repair = wait_after_work(2, Conditions { urgency: Urgency::Repair, ..busy(2) });
        assert_eq!(repair, 100 * MS * REPAIR_PART / 2 - BURST_NS);
        assert!(repair < wait_after_work(2, busy(2)) / 2);
    }

    #[test]
    fn a_change_of_load_carries_no_wait_over() {
        for (before, after) in [(idle(), busy(2)), (busy(2), idle())] {
            let mut pace = Pace::new(2);
            pace.spent(0, 100 * MS, 1, before);
            assert_eq!(pace.wait_ns(0, after), 0);
        }
    }

    #[test]
    fn urgent_copies_pause_only_for_bytes() {
        let (mut pace, urgent) = (Pace::new(2), Conditions { urgency: Urgency::Urgent, ..busy(2) });
        pace.spent(0, 100 * MS, 1_000_000, busy(2));
        assert_eq!(pace.wait_ns(0, urgent), 1000 * MS - 2 * BURST_NS);
        assert!(pace.wait_ns(0, urgent) < pace.wait_ns(0, idle()), "they are served first");
    }

    #[test]
    fn a_new_rate_cancels_the_debt() {
        let (mut pace, mistake) = (Pace::new(2), Conditions { rate: 64, ..idle() });
        pace.spent(0, 1, 16_384, mistake);
        assert_eq!(pace.wait_ns(0, mistake), 256_000 * MS - BURST_NS);
        assert_eq!(pace.wait_ns(0, idle()), 0);
        pace.spent(5, 0, 100_000, idle());
        assert_eq!(pace.wait_ns(5, idle()), 100 * MS - BURST_NS);
    }
}
