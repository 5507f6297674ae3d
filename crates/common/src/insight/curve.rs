//! The miss-ratio curve as counts that add up across nodes, and the advice that follows from it.

use crabcache_engine::limits::insight::{RATIO_SAMPLES_MIN, SCALES, SIZES};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Positions in [`SCALES`].
const HALF: usize = 0;
pub(super) const CURRENT: usize = 1;
const DOUBLE: usize = 2;
const QUADRUPLE: usize = 3;

/// No advice is given if the estimate for the current size is further from the measured hit ratio.
const ERROR_MAX: f64 = 0.03;
/// No advice is given if a larger share of the events was dropped.
const DROPPED_MAX: f64 = 0.01;
/// No advice is given if replicas served a larger share of the reads.
const REPLICA_READS_MAX: f64 = 0.1;
/// Another size makes a difference if it changes the misses by this share of the misses …
const DIFFERENCE_OF_MISSES: f64 = 0.05;
/// … and by this share of the reads.
const DIFFERENCE_OF_READS: f64 = 0.002;

/// The misses that a database would have at each of [`SCALES`] times its memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Curve {
    /// The memory that the database can use now, including replicas.
    pub memory_bytes: u64,
    /// Whether `memory.max_items` is reached before the memory limit, so that it must grow too.
    pub is_limited_by_items: bool,
    /// For each size, whether its simulated cache is still filling.
    pub is_warming_up: [bool; SIZES],
    /// The last hour.
    pub hour: Tally,
    /// The last day.
    pub day: Tally,
    /// For how long the nodes have been counting: the shortest and the longest time. A tally covers
    /// no more than that. `None` for a node that has no part in the database.
    pub counted_ms: Option<[u64; 2]>,
}

/// Measured and simulated reads of one period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    /// All reads.
    pub reads: u64,
    /// The reads that really missed.
    pub misses: u64,
    /// Estimated reads on replicas. They count with their real outcome at every size.
    pub replica_reads: u64,
    /// The reads that the estimates are based on.
    pub sampled_reads: u64,
    /// Estimated misses at each size.
    pub estimated_misses: [u64; SIZES],
    /// Estimated real misses of evicted keys that each size would have kept.
    pub avoidable_misses: [u64; SIZES],
    /// Events that were simulated.
    pub events: u64,
    /// Events that were lost because a buffer was full.
    pub dropped_events: u64,
}

/// What the last hour says about the size of a database. It displays as a sentence.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Advice {
    /// There were too few reads.
    TooFewReads,
    /// Too many events were dropped.
    EventsDropped,
    /// Replicas serve too many of the reads.
    ReplicaReads,
    /// The simulated caches are still filling.
    WarmingUp,
    /// The simulation of the current size disagrees with the measured hit ratio.
    Inaccurate,
    /// A larger cache would miss less.
    Grow {
        /// The factor, 2 or 4.
        scale: u8,
        /// The share of the misses that it would avoid, from 0 to 1.
        avoided: f64,
        /// Whether the limit to raise is `memory.max_items`.
        is_limited_by_items: bool,
    },
    /// More memory would not help.
    Keep,
    /// More memory would not help, and half of it would do as well. Needs an hour of reads.
    Shrink,
}

impl Curve {
    /// Adds the curve of another node.
    pub fn add(&mut self, other: &Curve) {
        self.memory_bytes = self.memory_bytes.saturating_add(other.memory_bytes);
        self.is_limited_by_items |= other.is_limited_by_items;
        (0..SIZES).for_each(|size| self.is_warming_up[size] |= other.is_warming_up[size]);
        self.hour.add(&other.hour);
        self.day.add(&other.day);
        let times = self.counted_ms.into_iter().chain(other.counted_ms);
        self.counted_ms = times.reduce(|a, b| [a[0].min(b[0]), a[1].max(b[1])]);
    }

    /// Whether another size would pay off, or why that is not known.
    pub fn advice(&self) -> Advice {
        if let Some(doubt) = self.doubt() {
            return doubt;
        }
        let Tally { reads, estimated_misses, avoidable_misses, dropped_events, events, .. } =
            self.hour;
        let misses = estimated_misses[CURRENT];
        // A dropped deletion makes a later miss look avoidable.
        let noise = DIFFERENCE_OF_READS + share(dropped_events, events);
        let matters = |difference: u64| {
            share(difference, misses) >= DIFFERENCE_OF_MISSES && share(difference, reads) >= noise
        };
        for size in [DOUBLE, QUADRUPLE] {
            // Misses of expired and absent keys are never avoidable, whatever the sampling error.
            let avoided = misses.saturating_sub(estimated_misses[size]).min(avoidable_misses[size]);
            if self.is_warming_up[size] {
                return Advice::WarmingUp;
            }
            if matters(avoided) {
                return Advice::Grow {
                    scale: SCALES[size] as u8,
                    avoided: share(avoided, misses),
                    is_limited_by_items: self.is_limited_by_items,
                };
            }
        }
        let added = estimated_misses[HALF].saturating_sub(misses);
        // A new cache is small only because it has not filled yet.
        let is_over_an_hour_old = self.day.reads > reads;
        if is_over_an_hour_old && share(added, reads) < DIFFERENCE_OF_READS {
            Advice::Shrink
        } else {
            Advice::Keep
        }
    }

    /// The last hour's hit ratio at `scale` times the memory, interpolated between the simulated
    /// sizes. `None` outside of them, or if the estimates cannot be trusted.
    pub fn hit_ratio_at(&self, scale: f64) -> Option<f64> {
        let lower = SCALES.windows(2).position(|pair| (pair[0]..=pair[1]).contains(&scale))?;
        if self.doubt().is_some() || self.is_warming_up[lower + 1] {
            return None;
        }
        let ratios = self.hour.estimated_hit_ratios()?;
        let position = (scale / SCALES[lower]).log(SCALES[lower + 1] / SCALES[lower]);
        Some(ratios[lower] + position * (ratios[lower + 1] - ratios[lower]))
    }

    /// The reason not to trust the estimates, if there is one.
    fn doubt(&self) -> Option<Advice> {
        let hour = &self.hour;
        if share(hour.replica_reads, hour.reads) > REPLICA_READS_MAX {
            return Some(Advice::ReplicaReads);
        }
        let Some((measured, estimated)) = hour.hit_ratio().zip(hour.estimated_hit_ratios()) else {
            return Some(Advice::TooFewReads);
        };
        if share(hour.dropped_events, hour.events + hour.dropped_events) > DROPPED_MAX {
            Some(Advice::EventsDropped)
        } else if self.is_warming_up[CURRENT] {
            Some(Advice::WarmingUp)
        } else {
            ((measured - estimated[CURRENT]).abs() > ERROR_MAX).then_some(Advice::Inaccurate)
        }
    }
}

impl Tally {
    pub(super) fn add(&mut self, other: &Tally) {
        self.reads += other.reads;
        self.misses += other.misses;
        self.replica_reads += other.replica_reads;
        self.sampled_reads += other.sampled_reads;
        self.events += other.events;
        self.dropped_events += other.dropped_events;
        for size in 0..SIZES {
            self.estimated_misses[size] += other.estimated_misses[size];
            self.avoidable_misses[size] += other.avoidable_misses[size];
        }
    }

    /// The measured hit ratio from 0 to 1; `None` without reads.
    pub fn hit_ratio(&self) -> Option<f64> {
        (self.reads > 0).then(|| 1.0 - share(self.misses, self.reads))
    }

    /// The hit ratio at each of [`SCALES`]; `None` if there are too few samples.
    pub fn estimated_hit_ratios(&self) -> Option<[f64; SIZES]> {
        // Dividing by the sampled reads instead would depend on which hot keys are in the sample.
        (self.sampled_reads >= RATIO_SAMPLES_MIN)
            .then(|| self.estimated_misses.map(|misses| 1.0 - share(misses, self.reads)))
    }
}

fn share(part: u64, whole: u64) -> f64 {
    (part as f64 / whole.max(1) as f64).min(1.0)
}

impl Advice {
    /// A stable name for programs.
    pub fn code(self) -> &'static str {
        match self {
            Advice::TooFewReads => "too_few_reads",
            Advice::EventsDropped => "events_dropped",
            Advice::ReplicaReads => "replica_reads",
            Advice::WarmingUp => "warming_up",
            Advice::Inaccurate => "inaccurate",
            Advice::Grow { .. } => "grow",
            Advice::Keep => "keep",
            Advice::Shrink => "shrink",
        }
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Advice::TooFewReads => "No advice yet: there were too few reads in the last hour.",
            Advice::EventsDropped => "No advice: the simulation could not keep up with the load.",
            Advice::ReplicaReads => "No advice: many reads go to replicas and are not simulated.",
            Advice::WarmingUp => "No advice yet: the simulation is warming up.",
            Advice::Inaccurate => "No advice: the simulation differs from the measured hit ratio.",
            Advice::Keep => "More memory would avoid few misses or none.",
            Advice::Shrink => "Half the memory would give about the same hit ratio.",
            Advice::Grow { scale, avoided, is_limited_by_items } => {
                let factor = if scale == 2 { "Twice" } else { "Four times" };
                let limit = if is_limited_by_items { "keys (memory.max_items)" } else { "memory" };
                let percent = avoided * 100.0;
                return write!(
                    f,
                    "{factor} the {limit} would avoid about {percent:.0} % of misses."
                );
            }
        })
    }
}
