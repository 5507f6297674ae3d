//! Keeps the miss-ratio curve of one database: starts, sizes and stops its simulation, and adds up
//! the results by hour and day.

use super::curve::{CURRENT, Curve, Tally};
use crabcache_engine::engine::Policy;
use crabcache_engine::engine::sampling::{Batch, Operation, Plan, Simulation, Usage};
use crabcache_engine::limits::insight::{
    BYTES_PER_MINIATURE_KEY, MINIATURE_KEYS, MINIATURE_KEYS_MIN, SCALES, SIZES,
};
use std::collections::VecDeque;

const HOUR_MS: u64 = 60 * 60 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// A window moves in this many steps.
const WINDOW_STEPS: u64 = 24;
/// The simulation starts when the database is this full. Until then every size holds all keys.
const START_FILL: f64 = 0.25;
/// It restarts when the ideal sampling rate has changed by this factor, and stops when the database
/// is this many times below [`START_FILL`].
const DRIFT_FACTOR: f64 = 2.0;
/// Limits and the number of groups count as changed when they differ by more than this part. Shares
/// of a limit move a little all the time.
const CHANGE_PART: u64 = 8;

/// The results of an [`Estimator`].
#[derive(Debug, Default)]
pub(super) struct Estimate {
    pub(super) curve: Option<Curve>,
    /// Everything since the node started.
    pub(super) total: Tally,
}

#[derive(Debug, Default)]
pub(super) struct Estimator {
    /// The database when its curve began; `None` while it has no curve.
    baseline: Option<Usage>,
    /// The simulation, with the sampling rate at its start.
    running: Option<(Box<Simulation>, f64)>,
    /// Whether keys were evicted since the last [`Estimator::adjust`].
    has_evicted: bool,
    /// Memory that was free when the database last had to evict, and so is not available for keys.
    reserve_bytes: f64,
    /// Fractions of estimated and avoidable misses. Rounding small batches would bias the sums.
    remainders: [[f64; SIZES]; 2],
    /// When the baseline was taken. The windows hold nothing older.
    began_ms: u64,
    hour: Window<HOUR_MS>,
    day: Window<DAY_MS>,
    total: Tally,
}

impl Estimator {
    pub(super) fn plan(&self) -> Plan {
        self.running.as_ref().map(|(simulation, _)| simulation.plan()).unwrap_or_default()
    }

    pub(super) fn is_simulating(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.running.as_ref().map_or(0, |(simulation, _)| simulation.bytes())
    }

    /// Simulates and counts a batch.
    pub(super) fn add(&mut self, batch: &Batch, now_ms: u64) {
        self.has_evicted |= batch.evictions > 0;
        let (reads, misses) = (batch.hits + batch.misses, batch.misses);
        let on_replicas = |operation| -> u64 {
            let samples = batch.traffic.iter();
            let samples = samples.filter(|(it, _)| it.is_replica && it.operation == operation);
            samples.map(|(_, weight)| u64::from(*weight)).sum()
        };
        let mut tally = Tally { reads, misses, ..Tally::default() };
        if let Some((simulation, _)) = &mut self.running {
            let (outcome, replica_misses) = (simulation.run(batch), on_replicas(Operation::Miss));
            tally.replica_reads = on_replicas(Operation::Hit) + replica_misses;
            tally.sampled_reads = outcome.reads;
            let [estimated, avoidable] = &mut self.remainders;
            tally.estimated_misses = carry(estimated, outcome.misses).map(|it| it + replica_misses);
            tally.avoidable_misses = carry(avoidable, outcome.avoidable_misses);
            (tally.events, tally.dropped_events) = (outcome.operations, batch.dropped_events);
        } else {
            let has_only_replicas = self.baseline.is_some_and(|it| it.primary_groups == 0);
            tally.replica_reads = if has_only_replicas { reads } else { 0 };
            (tally.sampled_reads, tally.estimated_misses) = (reads, [misses; SIZES]);
        }
        self.hour.add(&tally, now_ms);
        self.day.add(&tally, now_ms);
        self.total.add(&tally);
    }

    /// Follows the size, limits and policy of the database, and returns the results so far.
    pub(super) fn adjust(&mut self, usage: &Usage, now_ms: u64) -> Estimate {
        let policy = usage.policy.filter(|policy| {
            Simulation::supports(*policy)
                && usage.max_bytes.or(usage.max_keys).is_some()
                && miniature_keys(usage) >= MINIATURE_KEYS_MIN
        });
        if policy.is_none() || self.baseline.is_some_and(|old| has_changed(&old, usage)) {
            *self = Estimator { total: self.total, ..Estimator::default() };
        }
        let curve = policy.map(|policy| {
            if self.baseline.is_none() {
                (self.baseline, self.began_ms) = (Some(*usage), now_ms);
            }
            self.resize(policy, usage);
            self.curve(usage, now_ms)
        });
        Estimate { curve, total: self.total }
    }

    fn resize(&mut self, policy: Policy, usage: &Usage) {
        let has_evicted = std::mem::take(&mut self.has_evicted);
        let fill_min = if self.is_simulating() { START_FILL / DRIFT_FACTOR } else { START_FILL };
        if usage.primary_keys == 0 || !has_evicted && fill(usage) < fill_min {
            self.running = None;
            return;
        }
        if let Some(max) = usage.max_bytes.filter(|_| has_evicted && !is_limited_by_items(usage)) {
            let most = max as f64 / CHANGE_PART as f64;
            self.reserve_bytes = (max as f64 - usage.used_bytes as f64).clamp(-most, most);
        }
        let growth = SCALES.map(|scale| self.growth(usage, scale));
        let keys = miniature_keys(usage);
        let rate = (keys as f64 / (usage.primary_keys as f64 * growth[CURRENT])).min(1.0);
        self.running.take_if(|(_, first)| (rate / *first).max(*first / rate) > DRIFT_FACTOR);
        // Under a limit on items, the policy ignores sizes.
        let counts_keys = usage.max_keys.is_some();
        let start = || (Box::new(Simulation::new(policy, rate, keys, counts_keys)), rate);
        let held = if counts_keys { usage.primary_keys } else { usage.primary_bytes };
        let (simulation, _) = self.running.get_or_insert_with(start);
        simulation.set_capacities(growth.map(|growth| growth * held as f64));
    }

    /// How many times its present keys the database could hold with `scale` times its limits.
    fn growth(&self, usage: &Usage, scale: f64) -> f64 {
        let by_bytes = usage.max_bytes.map_or(f64::INFINITY, |max| {
            let free = scale * max as f64 - self.reserve_bytes - usage.used_bytes as f64;
            1.0 + free / usage.occupied_bytes.max(1) as f64
        });
        let by_keys = |max| scale * max as f64 / usage.keys.max(1) as f64;
        by_bytes.min(usage.max_keys.map_or(f64::INFINITY, by_keys)).max(0.0)
    }

    fn curve(&self, usage: &Usage, now_ms: u64) -> Curve {
        let is_limited_by_items = is_limited_by_items(usage);
        let memory_bytes = match usage.max_bytes {
            _ if usage.primary_groups == 0 && usage.keys == 0 => 0,
            Some(max) if !is_limited_by_items => max,
            _ => {
                let more_keys = usage.max_keys.unwrap_or(0).saturating_sub(usage.keys);
                let more_bytes = more_keys.saturating_mul(usage.key_bytes / usage.keys.max(1));
                usage.used_bytes.saturating_add(more_bytes)
            }
        };
        let day = self.day.sum();
        let has_part = usage.primary_groups > 0 || day.reads > 0;
        Curve {
            memory_bytes,
            is_limited_by_items,
            is_warming_up: self.running.as_ref().map(|(it, _)| it.warming_up()).unwrap_or_default(),
            hour: self.hour.sum(),
            day,
            counted_ms: has_part.then_some([now_ms.saturating_sub(self.began_ms); 2]),
        }
    }
}

/// Adds `values` to `remainders`, and takes out the whole numbers.
fn carry(remainders: &mut [f64; SIZES], values: [f64; SIZES]) -> [u64; SIZES] {
    std::array::from_fn(|size| {
        let sum = remainders[size] + values[size];
        remainders[size] = sum.fract();
        sum as u64
    })
}

fn miniature_keys(usage: &Usage) -> u64 {
    (usage.max_bytes.unwrap_or(u64::MAX) / BYTES_PER_MINIATURE_KEY).min(MINIATURE_KEYS)
}

fn share(used: u64, max: Option<u64>) -> f64 {
    max.map_or(0.0, |max| used as f64 / max.max(1) as f64)
}

/// The used share of the nearer limit.
fn fill(usage: &Usage) -> f64 {
    share(usage.key_bytes, usage.max_bytes).max(share(usage.keys, usage.max_keys))
}

fn is_limited_by_items(usage: &Usage) -> bool {
    share(usage.keys, usage.max_keys) > share(usage.used_bytes, usage.max_bytes)
}

/// Whether earlier results describe another cache.
fn has_changed(old: &Usage, new: &Usage) -> bool {
    let sizes =
        |it: &Usage| [it.max_bytes.unwrap_or(0), it.max_keys.unwrap_or(0), it.primary_groups];
    let mut pairs = sizes(old).into_iter().zip(sizes(new));
    old.policy != new.policy || pairs.any(|(old, new)| old.abs_diff(new) > old / CHANGE_PART)
}

/// The tallies of the last `MS` milliseconds, each with the number of its step.
#[derive(Debug, Default)]
struct Window<const MS: u64>(VecDeque<(u64, Tally)>);

impl<const MS: u64> Window<MS> {
    fn add(&mut self, tally: &Tally, now_ms: u64) {
        let step = now_ms / (MS / WINDOW_STEPS);
        match self.0.back_mut() {
            Some((last, sum)) if *last == step => sum.add(tally),
            _ => {
                self.0.retain(|(old, _)| old + WINDOW_STEPS > step);
                self.0.push_back((step, *tally));
            }
        }
    }

    fn sum(&self) -> Tally {
        let mut sum = Tally::default();
        self.0.iter().for_each(|(_, tally)| sum.add(tally));
        sum
    }
}
