//! A node's numbers over the last ten minutes and the last day, in rings of fixed size.

use crate::limits::board::{
    DAY_POINTS_MAX, POINTS_MAX, POINTS_PER_DAY_POINT, PULSE_MS, PULSES_PER_POINT, RECOVERY_POINTS,
};
use std::collections::{BTreeMap, VecDeque};

/// A number that is followed over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Series {
    /// Commands a second from clients of this node.
    Ops,
    /// Commands a second that other nodes have forwarded.
    PeerOps,
    /// 99th percentile of the execution time of reads and writes, in microseconds.
    P99,
    /// 99th percentile of the time from a request to its reply, in microseconds.
    ClientP99,
    /// Reads a second that found an item.
    Hits,
    /// Reads a second that found none.
    Misses,
    /// Memory that the data uses, in bytes.
    Memory,
    /// Connected clients.
    Clients,
    /// Bytes a second from clients.
    BytesIn,
    /// Bytes a second to clients.
    BytesOut,
    /// Evicted items a second.
    Evictions,
    /// Error replies a second.
    Errors,
    /// Commands a second that could not be served: no memory, no disk, no primary.
    Refused,
    /// 99th percentile of the duration of the log's syncs, in milliseconds.
    Sync,
    /// Processors in use.
    Cpu,
}

const COUNT: usize = 15;

impl Series {
    /// All of them, with their names in JSON.
    pub const ALL: [(Series, &'static str); COUNT] = [
        (Series::Ops, "ops"),
        (Series::PeerOps, "peer_ops"),
        (Series::P99, "p99_us"),
        (Series::ClientP99, "client_p99_us"),
        (Series::Hits, "hits"),
        (Series::Misses, "misses"),
        (Series::Memory, "memory"),
        (Series::Clients, "clients"),
        (Series::BytesIn, "bytes_in"),
        (Series::BytesOut, "bytes_out"),
        (Series::Evictions, "evictions"),
        (Series::Errors, "errors"),
        (Series::Refused, "refused"),
        (Series::Sync, "sync_ms"),
        (Series::Cpu, "cpu"),
    ];

    /// Whether the highest value stands for several, not their mean.
    fn is_peak(self) -> bool {
        matches!(self, Series::P99 | Series::ClientP99 | Series::Sync)
    }
}

/// All series at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Pulse([f32; COUNT]);

/// Totals that only grow, from whose growth rates are computed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// Monotonic nanoseconds.
    pub nanos: u64,
    /// The totals, by series.
    pub counts: [(Option<Series>, f64); 10],
}

impl Pulse {
    /// A value.
    pub fn get(&self, series: Series) -> f32 {
        self.0[series as usize]
    }

    /// Sets a value.
    pub fn set(&mut self, series: Series, value: f64) {
        self.0[series as usize] = value as f32;
    }

    /// Sets the rates between two totals.
    pub fn set_rates(&mut self, before: &Totals, now: &Totals) {
        let seconds = now.nanos.saturating_sub(before.nanos) as f64 / 1e9;
        for ((series, then), (_, count)) in before.counts.iter().zip(&now.counts) {
            if let Some(series) = series.filter(|_| seconds > 0.0) {
                self.set(series, (count - then).max(0.0) / seconds);
            }
        }
    }

    /// One for several.
    fn of(all: &[Pulse]) -> Pulse {
        let mut one = Pulse::default();
        for (series, _) in Series::ALL {
            let values = all.iter().map(|pulse| pulse.get(series));
            one.0[series as usize] = match series.is_peak() {
                true => values.fold(0.0, f32::max),
                false => values.sum::<f32>() / all.len().max(1) as f32,
            };
        }
        one
    }
}

/// The numbers of ten minutes and of a day.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Those that do not make a point yet.
    latest: Vec<Pulse>,
    points: VecDeque<Pulse>,
    /// Points that do not make one of a day yet.
    pending: Vec<Pulse>,
    day: VecDeque<Pulse>,
    now: Pulse,
}

impl History {
    /// Adds the numbers of the last [`PULSE_MS`].
    pub fn push(&mut self, pulse: Pulse) {
        self.now = pulse;
        self.latest.push(pulse);
        if self.latest.len() < PULSES_PER_POINT {
            return;
        }
        let point = Pulse::of(&self.latest);
        self.latest.clear();
        keep(&mut self.points, point, POINTS_MAX);
        self.pending.push(point);
        if self.pending.len() >= POINTS_PER_DAY_POINT {
            keep(&mut self.day, Pulse::of(&self.pending), DAY_POINTS_MAX);
            self.pending.clear();
        }
    }

    /// The latest numbers.
    pub fn now(&self) -> Pulse {
        self.now
    }

    /// Points of the last ten minutes, oldest first; the last one is still growing.
    pub fn line(&self, series: Series) -> Vec<f32> {
        let growing = (!self.latest.is_empty()).then(|| Pulse::of(&self.latest));
        let all = self.points.iter().chain(&growing);
        let values: Vec<f32> = all.map(|pulse| rounded(pulse.get(series))).collect();
        values[values.len().saturating_sub(POINTS_MAX)..].to_vec()
    }

    /// Points of the last day, oldest first, by name.
    pub fn day(&self) -> BTreeMap<&'static str, Vec<f32>> {
        let line = |series| self.day.iter().map(|pulse| rounded(pulse.get(series))).collect();
        Series::ALL.iter().map(|(series, name)| (*name, line(*series))).collect()
    }

    /// Points of the last ten minutes, oldest first, by name.
    pub fn lines(&self) -> BTreeMap<&'static str, Vec<f32>> {
        Series::ALL.iter().map(|(series, name)| (*name, self.line(*series))).collect()
    }

    /// The lower quartile of a latency over the last `seconds`, ignoring idle points. It is capped
    /// by the highest of the latest [`RECOVERY_POINTS`], so that it falls soon after a recovery.
    /// `None` if over two thirds of the points are idle, or the node has not run for that long.
    pub fn sustained(&self, series: Series, seconds: u64) -> Option<f32> {
        let count = (seconds * 1000 / (PULSE_MS * PULSES_PER_POINT as u64)) as usize;
        let from = self.points.len().checked_sub(count)?;
        let values = self.points.range(from..).map(|pulse| pulse.get(series));
        let recent = values.clone().rev().take(RECOVERY_POINTS).fold(0.0, f32::max);
        let mut active: Vec<f32> = values.filter(|value| *value > 0.0).collect();
        active.sort_by(f32::total_cmp);
        let quartile = active.get(active.len() / 4)?;
        (active.len() * 3 >= count).then_some(quartile.min(recent))
    }
}

fn keep(ring: &mut VecDeque<Pulse>, one: Pulse, most: usize) {
    if ring.len() >= most {
        ring.pop_front();
    }
    ring.push_back(one);
}

/// Three digits are enough for a line, and short in JSON.
pub(super) fn rounded(value: f32) -> f32 {
    if value >= 100.0 { value.round() } else { (value * 100.0).round() / 100.0 }
}

#[cfg(test)]
mod tests {
    use super::{History, Pulse, Series, Totals};
    use crate::limits::board::{DAY_POINTS_MAX, POINTS_MAX, PULSES_PER_POINT};

    fn pulse(ops: f64, p99: f64) -> Pulse {
        let mut pulse = Pulse::default();
        pulse.set(Series::Ops, ops);
        pulse.set(Series::P99, p99);
        pulse
    }

    #[test]
    fn a_point_is_the_mean_or_the_peak() {
        let mut history = History::default();
        (0..PULSES_PER_POINT).for_each(|i| history.push(pulse(i as f64, i as f64)));
        assert_eq!((history.line(Series::Ops), history.line(Series::P99)), (vec![2.0], vec![4.0]));
        history.push(pulse(9.0, 9.0));
        assert_eq!(history.line(Series::Ops), [2.0, 9.0], "the last one grows");
    }

    #[test]
    fn rings_are_bounded() {
        let mut history = History::default();
        (0..500_000).for_each(|i| history.push(pulse(f64::from(i), 1.0)));
        assert_eq!(history.line(Series::Ops).len(), POINTS_MAX);
        assert_eq!(history.day()["ops"].len(), DAY_POINTS_MAX);
        assert!(history.sustained(Series::Ops, 60) > Some(499_000.0));
        assert_eq!(History::default().sustained(Series::Ops, 60), None);
    }

    #[test]
    fn idle_or_single_good_points_do_not_hide_lasting_latency() {
        let sustained = |points: &[f64]| {
            let mut history = History::default();
            for p99 in points {
                (0..PULSES_PER_POINT).for_each(|_| history.push(pulse(1.0, *p99)));
            }
            history.sustained(Series::P99, 10 * points.len() as u64)
        };
        assert_eq!(sustained(&[9.0, 0.0, 9.0, 0.0, 9.0, 0.0]), Some(9.0));
        assert_eq!(sustained(&[9.0, 9.0, 1.0, 9.0, 9.0, 9.0]), Some(9.0));
        assert_eq!(sustained(&[1.0, 1.0, 1.0, 1.0, 9.0, 9.0]), Some(1.0));
        assert_eq!(sustained(&[0.0, 0.0, 0.0, 0.0, 0.0, 9.0]), None);
        assert_eq!(sustained(&[&[9.0; 26][..], &[1.0; 4]].concat()), Some(1.0), "it has recovered");
    }

    #[test]
    fn rates_are_growth_by_time() {
        let totals = |nanos, ops| {
            let mut totals = Totals { nanos, ..Totals::default() };
            totals.counts[0] = (Some(Series::Ops), ops);
            totals
        };
        let mut now = Pulse::default();
        now.set_rates(&totals(0, 100.0), &totals(2_000_000_000, 300.0));
        assert_eq!(now.get(Series::Ops), 100.0);
        now.set_rates(&totals(5, 300.0), &totals(5, 900.0));
        assert_eq!(now.get(Series::Ops), 100.0, "no time has passed");
    }
}
