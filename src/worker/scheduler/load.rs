//! Decides how many workers serve connections, and which connections move. A few busy workers need
//! less CPU than many half-idle ones: each wake-up does more work, and other programs keep their
//! cores. A node therefore starts with one worker, and adds another when those are busy and a core
//! is idle (`docs/internals/workers.md`). This module does no I/O.

use super::dormant::DormantWorkers;
use crate::limits;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};

/// The workers that serve connections.
#[derive(Debug)]
pub struct Load {
    active: AtomicUsize,
    /// Number of connections that each worker should hand over.
    shed: Box<[AtomicU32]>,
    /// Whether a script keeps each worker from serving its connections.
    stuck: Box<[AtomicBool]>,
    /// Whether the number of workers follows the load.
    elastic: bool,
    /// Whether an administrator has fixed the number. Locked while the number changes.
    held: Mutex<bool>,
    pub(super) dormant: DormantWorkers,
}

impl Load {
    /// Creates the state for this number of workers. If their number follows the load, only the
    /// first one serves, otherwise all.
    pub fn new(workers: usize, elastic: bool) -> Load {
        let shed = (0..workers).map(|_| AtomicU32::new(0)).collect();
        let stuck = (0..workers).map(|_| AtomicBool::new(false)).collect();
        let active = AtomicUsize::new(if elastic { 1 } else { workers.max(1) });
        Load {
            active,
            shed,
            stuck,
            elastic,
            held: Mutex::new(false),
            dormant: DormantWorkers::default(),
        }
    }

    /// Number of serving workers.
    #[inline]
    pub fn active(&self) -> usize {
        self.active.load(Ordering::Relaxed)
    }

    /// Number of all workers.
    pub fn workers(&self) -> usize {
        self.shed.len()
    }

    /// Notes whether a script keeps a worker from serving its connections.
    /// Returns whether that is a change.
    pub(crate) fn set_stuck(&self, worker: usize, is_stuck: bool) -> bool {
        if is_stuck {
            self.dormant.wake_all();
        }
        self.stuck[worker].swap(is_stuck, Ordering::Relaxed) != is_stuck
    }

    /// Whether any worker could serve connections now.
    pub(crate) fn has_free(&self) -> bool {
        (0..self.workers()).any(|worker| self.is_free(worker))
    }

    fn is_free(&self, worker: usize) -> bool {
        !self.stuck[worker].load(Ordering::Relaxed)
    }

    /// How many workers, from the first on, should accept connections: the serving ones, or all
    /// while a script keeps one of those from accepting.
    pub(crate) fn accepting(&self) -> usize {
        let active = self.active();
        if (0..active).all(|worker| self.is_free(worker)) { active } else { self.workers() }
    }

    /// Whether a worker should serve connections. If scripts run on all that usually do, another
    /// one does.
    pub(crate) fn serves(&self, worker: usize) -> bool {
        let active = self.active();
        match (0..active).any(|active| self.is_free(active)) {
            true => worker < active && self.is_free(worker),
            false => (active..self.workers()).find(|other| self.is_free(*other)) == Some(worker),
        }
    }

    /// Lets `active` workers serve, given their numbers of connections, unless an administrator has
    /// fixed the number. Returns whether it did.
    pub(crate) fn follow(&self, active: usize, connections: &[u64]) -> bool {
        let held = self.held.lock();
        if !*held {
            self.set_active(active, connections);
        }
        !*held
    }

    /// Fixes the number of workers for an administrator, until [`Load::release`].
    pub(crate) fn hold(&self, active: usize, connections: &[u64]) {
        let mut held = self.held.lock();
        *held = true;
        self.set_active(active, connections);
    }

    /// Lets the number follow the load again, or all workers serve if it never does.
    pub(crate) fn release(&self, connections: &[u64]) {
        let mut held = self.held.lock();
        *held = false;
        if !self.elastic {
            self.set_active(self.workers(), connections);
        }
    }

    /// Whether this worker is handing over connections.
    #[inline]
    pub(crate) fn is_moving(&self, worker: usize) -> bool {
        worker >= self.active() || self.shed[worker].load(Ordering::Relaxed) > 0
    }

    /// The worker to which a connection of this one should move now, given their numbers of
    /// connections. Counts it as handed over. `None` if it stays.
    pub(crate) fn destination(
        &self,
        worker: usize,
        connections: impl Fn(usize) -> u64,
    ) -> Option<usize> {
        // Read the values in the opposite order to that in which they are set.
        let shed = &self.shed[worker];
        let left = shed.load(Ordering::Acquire);
        let active = self.active();
        let to = self.lightest(&connections);
        if worker >= active || !self.is_free(worker) {
            return (to != worker).then_some(to);
        }
        // This is as even as possible; others came or went meanwhile.
        let even = connections(to) + 1 >= connections(worker);
        let after = if even { 0 } else { left.saturating_sub(1) };
        // Fails if the number of workers changes at this moment. A later turn will try again.
        let counted = shed.compare_exchange(left, after, Ordering::Relaxed, Ordering::Relaxed);
        (left > 0 && !even && counted.is_ok()).then_some(to)
    }

    fn set_active(&self, active: usize, connections: &[u64]) {
        let active = active.clamp(1, self.workers());
        let fair = connections.iter().sum::<u64>().div_ceil(active as u64);
        // A destination must exist before connections are to be handed over.
        self.active.store(active, Ordering::Relaxed);
        for (shed, have) in self.shed.iter().zip(connections) {
            let over = have.saturating_sub(fair).min(u64::from(u32::MAX)) as u32;
            shed.store(over, Ordering::Release);
        }
    }

    /// The serving worker with the fewest connections.
    pub(crate) fn lightest(&self, connections: impl Fn(usize) -> u64) -> usize {
        let serving = (0..self.workers()).filter(|worker| self.serves(*worker));
        serving.min_by_key(|worker| connections(*worker)).unwrap_or(0)
    }
}

/// Load since the last measurement, in cores: 1.0 is one core all the time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    /// CPU use of the active workers.
    pub busy: f64,
    /// Share of the time in which they were ready but had no core.
    pub delayed: f64,
    /// Number of idle cores.
    pub idle: f64,
}

/// Decides how many workers serve, called every `RATE_SAMPLE_MS`.
#[derive(Debug, Default)]
pub struct Elastic {
    wanted: u32,
    unneeded: u32,
    crowded: u32,
    /// Number of measurements before another worker may be added.
    hold: u32,
    /// Next value of `hold` if another worker again proves too many.
    penalty: u32,
}

impl Elastic {
    /// The number of workers that should serve after `demand`, with `active` out of `max` serving
    /// now.
    pub fn decide(&mut self, demand: Demand, active: usize, max: usize) -> usize {
        self.hold = self.hold.saturating_sub(1);
        let saturated = demand.busy >= limits::LOAD_SATURATED * active as f64
            && demand.idle >= limits::LOAD_IDLE_MIN;
        let spare = demand.busy <= limits::LOAD_SPARE * (active - 1) as f64;
        let crowded = demand.idle < limits::LOAD_CROWDED_IDLE
            && demand.delayed >= limits::LOAD_CROWDED_DELAY * active as f64;
        count(&mut self.wanted, saturated);
        count(&mut self.unneeded, spare);
        count(&mut self.crowded, crowded);
        if active < max && self.wanted >= limits::LOAD_GROW_TICKS && self.hold == 0 {
            self.wanted = 0;
            return (active + (demand.idle as usize).clamp(1, active)).min(max);
        }
        if active > 1 && self.crowded >= limits::LOAD_CROWDED_TICKS {
            self.crowded = 0;
            self.penalty = (self.penalty * 2).clamp(limits::LOAD_HOLD_MIN, limits::LOAD_HOLD_MAX);
            self.hold = self.penalty;
            return active - 1;
        }
        if active > 1 && self.unneeded >= limits::LOAD_SHRINK_TICKS {
            self.unneeded = 0;
            self.penalty = 0;
            return active - 1;
        }
        active
    }
}

/// Counts how many times in a row a condition was true.
fn count(ticks: &mut u32, held: bool) {
    *ticks = if held { *ticks + 1 } else { 0 };
}

#[cfg(test)]
mod tests {
    use super::{Demand, Elastic, Load};

    fn run(elastic: &mut Elastic, demand: Demand, mut active: usize, max: usize) -> usize {
        for _ in 0..30 {
            active = elastic.decide(demand, active, max);
        }
        active
    }

    #[test]
    fn grows_while_busy_and_cores_are_idle() {
        let mut elastic = Elastic::default();
        let mut active = 1;
        for _ in 0..40 {
            let demand = Demand { busy: active as f64, delayed: 0.0, idle: 8.0 - active as f64 };
            active = elastic.decide(demand, active, 8);
        }
        assert_eq!(active, 8);
    }

    #[test]
    fn does_not_take_a_core_that_others_use() {
        let demand = Demand { busy: 1.0, delayed: 0.1, idle: 0.2 };
        assert_eq!(run(&mut Elastic::default(), demand, 1, 2), 1);
    }

    #[test]
    fn steps_back_when_it_pushes_others_off_and_waits_longer_each_time() {
        let (mut elastic, mut active, mut grown) = (Elastic::default(), 1, Vec::new());
        for tick in 0..2000 {
            let crowd = Demand { busy: 1.2, delayed: 1.0, idle: 0.0 };
            let alone = Demand { busy: 1.0, delayed: 0.0, idle: 0.9 };
            let next = elastic.decide(if active == 2 { crowd } else { alone }, active, 2);
            if next > active {
                grown.push(tick);
            }
            active = next;
        }
        assert!(grown.len() > 2 && grown.len() < 15, "{grown:?}");
        let gaps: Vec<_> = grown.windows(2).map(|w| w[1] - w[0]).collect();
        assert!(gaps.is_sorted(), "{gaps:?}");
    }

    #[test]
    fn shrinks_when_fewer_would_do() {
        let demand = Demand { busy: 0.4, delayed: 0.0, idle: 7.0 };
        assert_eq!(run(&mut Elastic::default(), demand, 3, 8), 2);
    }

    /// Lets connections of a worker move while they may. How many did.
    fn move_from(load: &Load, worker: usize, have: &mut [u64]) -> usize {
        let mut moved = 0;
        while let Some(to) = load.destination(worker, |w| have[w]) {
            have[worker] -= 1;
            have[to] += 1;
            moved += 1;
            if have[worker] == 0 {
                break;
            }
        }
        moved
    }

    #[test]
    fn sheds_what_is_above_an_even_share() {
        let (load, mut have) = (Load::new(4, true), [10, 0, 0, 0]);
        load.set_active(2, &have);
        assert!(load.is_moving(0) && !load.is_moving(1));
        assert_eq!((move_from(&load, 0, &mut have), have), (5, [5, 5, 0, 0]));
        assert!(!load.is_moving(0));
        load.set_active(4, &have);
        move_from(&load, 0, &mut have);
        move_from(&load, 1, &mut have);
        assert_eq!(have.iter().max(), Some(&3));
        load.set_active(1, &have);
        assert!(!load.is_moving(0) && (1..4).all(|worker| load.is_moving(worker)));
        let moved: usize = (1..4).map(|worker| move_from(&load, worker, &mut have)).sum();
        assert_eq!((moved, have), (7, [10, 0, 0, 0]));
    }

    #[test]
    fn moves_nothing_that_makes_it_no_more_even() {
        let load = Load::new(2, true);
        load.set_active(2, &[1, 0]);
        assert!(!load.is_moving(0));
        load.set_active(2, &[10, 0]);
        assert_eq!(load.destination(0, |w| [6, 5][w]), None);
        assert!(!load.is_moving(0));
    }

    #[test]
    fn others_serve_while_scripts_run() {
        let (load, serving) = (Load::new(3, true), |load: &Load| {
            (0..3).filter(|worker| load.serves(*worker)).collect::<Vec<_>>()
        });
        assert_eq!(serving(&load), [0]);
        load.set_stuck(0, true);
        assert_eq!(serving(&load), [1]);
        assert_eq!(load.destination(0, |_| 1), Some(1));
        assert_eq!(load.destination(1, |_| 1), None);
        load.set_stuck(1, true);
        assert_eq!(serving(&load), [2]);
        load.set_stuck(2, true);
        assert!(serving(&load).is_empty() && !load.has_free());
        load.set_stuck(0, false);
        assert_eq!(load.destination(1, |_| 1), Some(0));
    }

    #[test]
    fn what_is_set_by_hand_stays() {
        let load = Load::new(4, true);
        assert!(load.follow(2, &[0; 4]));
        load.hold(3, &[0; 4]);
        assert!(!load.follow(1, &[0; 4]));
        assert_eq!(load.active(), 3);
        load.release(&[0; 4]);
        assert!(load.follow(1, &[0; 4]));
        let fixed = Load::new(4, false);
        fixed.hold(1, &[0; 4]);
        fixed.release(&[0; 4]);
        assert_eq!(fixed.active(), 4);
    }
}
