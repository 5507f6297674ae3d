//! The clock times of the points in a node's history. They cannot be computed from the points'
//! positions, because a node that is paused or starved of CPU records fewer points. Pure.

use crabcache_common::limits::board::{
    DAY_POINTS_MAX, POINTS_MAX, POINTS_PER_DAY_POINT, PULSES_PER_POINT,
};
use serde::Serialize;
use std::collections::VecDeque;

/// When each point of `History::lines` and `History::day` ended, in milliseconds since the Unix
/// epoch.
#[derive(Debug, Default, Serialize)]
pub(super) struct PointTimes {
    lines: VecDeque<u64>,
    day: VecDeque<u64>,
    #[serde(skip)]
    pulses: usize,
}

impl PointTimes {
    /// Notes the time of a pulse that was added to the history.
    pub(super) fn push(&mut self, now_ms: u64) {
        if !self.pulses.is_multiple_of(PULSES_PER_POINT) {
            // The last point is still growing.
            self.lines.pop_back();
        }
        keep(&mut self.lines, now_ms, POINTS_MAX);
        self.pulses += 1;
        if self.pulses.is_multiple_of(PULSES_PER_POINT * POINTS_PER_DAY_POINT) {
            keep(&mut self.day, now_ms, DAY_POINTS_MAX);
        }
    }
}

fn keep(ring: &mut VecDeque<u64>, time_ms: u64, len_max: usize) {
    if ring.len() >= len_max {
        ring.pop_front();
    }
    ring.push_back(time_ms);
}

#[cfg(test)]
mod tests {
    use super::PointTimes;
    use crabcache_common::vitals::{History, Pulse, Series};

    #[test]
    fn every_point_has_the_time_of_its_last_pulse() {
        let (mut history, mut times) = (History::default(), PointTimes::default());
        for now_ms in 1..45_000_u32 {
            // A point of a latency is the peak of its pulses, which here is the last time.
            let mut pulse = Pulse::default();
            pulse.set(Series::P99, now_ms.into());
            history.push(pulse);
            times.push(now_ms.into());
            if now_ms < 400 || now_ms.is_multiple_of(997) {
                let whole = |line: &[f32]| line.iter().map(|it| *it as u64).collect::<Vec<_>>();
                assert_eq!(times.lines, whole(&history.line(Series::P99)));
                assert_eq!(times.day, whole(&history.day()["p99_us"]));
            }
        }
    }
}
