//! Empties the shards' sample buffers, runs simulations and walks, and publishes the results. It
//! never holds the results and a shard at the same time.

use super::Insight;
use super::estimator::Estimator;
use super::walk::{Census, Pace, Walk};
use cluster::database::Database;
use crabcache_engine::engine::Engine;
use crabcache_engine::engine::sampling::Plan;
use crabcache_engine::limits::insight::{COLLECT_MS_MAX, COLLECT_MS_MIN, WALK_INTERVAL_MS};
use crabcache_protocol::command::Time;
use std::collections::BTreeMap;

/// Buffers are emptied when they are expected to be this full, which leaves space for bursts.
const TARGET_FILL: f64 = 0.2;
/// The interval grows by this share of the time that passes, so that it stays short between bursts.
const INTERVAL_GROWTH: f64 = 0.02;

/// The periodic work behind an [`Insight`]. `now_ms` is the time of `clock::boot_millis`.
pub struct Collector<'a> {
    insight: &'a Insight,
    engine: &'a Engine,
    /// Whether any shard may be sampling.
    is_sampling: bool,
    /// One for each database that has been used.
    estimators: BTreeMap<Database, Estimator>,
    /// How often the buffers of events must be emptied.
    interval_ms: f64,
    walk: Option<Walk>,
    last_walk_ms: u64,
    last_tick_ms: u64,
    last_step_ms: u64,
}

impl<'a> Collector<'a> {
    /// Creates a collector, which does nothing before its first [`Collector::tick`].
    pub fn new(insight: &'a Insight, engine: &'a Engine, now_ms: u64) -> Collector<'a> {
        Collector {
            insight,
            engine,
            is_sampling: true,
            estimators: BTreeMap::new(),
            interval_ms: COLLECT_MS_MAX as f64,
            walk: None,
            last_walk_ms: now_ms,
            last_tick_ms: now_ms,
            last_step_ms: now_ms,
        }
    }

    /// Memory of the simulations, which must count against the limit.
    pub fn bytes(&self) -> u64 {
        self.estimators.values().map(Estimator::bytes).sum()
    }

    /// Collects from all databases, publishes the results and starts a walk if one is due. Call it
    /// a few times per second, after [`Engine::rebalance`].
    pub fn tick(&mut self, now_ms: u64) {
        if !self.insight.state.lock().is_enabled {
            let is_sampling = self.is_sampling && !self.engine.stop_sampling();
            *self = Collector { is_sampling, ..Collector::new(self.insight, self.engine, now_ms) };
            return;
        }
        self.is_sampling = true;
        for database in Database::all() {
            self.collect(database, now_ms);
            self.adjust(database, now_ms);
        }
        self.last_tick_ms = now_ms;
        self.plan_walk(now_ms);
    }

    /// Continues the simulations and the walk. Call it after each tick, and again within the
    /// returned number of milliseconds, if any.
    pub fn step(&mut self, now: Time, now_ms: u64) -> Option<u64> {
        for database in Database::all() {
            if self.estimators.get(&database).is_some_and(Estimator::is_simulating) {
                self.collect(database, now_ms);
            }
        }
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.last_step_ms, now_ms));
        self.interval_ms = (self.interval_ms + elapsed_ms as f64 * INTERVAL_GROWTH)
            .clamp(COLLECT_MS_MIN as f64, COLLECT_MS_MAX as f64);
        if let Some(walk) = self.walk.take_if(|walk| walk.advance(self.engine, now, elapsed_ms)) {
            let mut state = self.insight.state.lock();
            // A change of the settings cancels the walk.
            if std::mem::take(&mut state.is_walking) {
                let duration_ms = now_ms.saturating_sub(walk.census.began_ms);
                state.census = Some(Census { duration_ms, ..walk.census });
            }
        }
        let pause_ms = self.walk.as_ref().map_or(u64::MAX, Walk::pause_ms);
        Some(pause_ms.min(self.interval_ms as u64)).filter(|ms| *ms < COLLECT_MS_MAX)
    }

    fn collect(&mut self, database: Database, now_ms: u64) {
        let plan = self.estimators.get(&database).map(Estimator::plan);
        let batch = self.engine.collect_samples(database, plan.unwrap_or_default());
        if plan.is_none() && batch.traffic.is_empty() && batch.hits + batch.misses == 0 {
            return;
        }
        self.estimators.entry(database).or_default().add(&batch, now_ms);
        if batch.fill > TARGET_FILL {
            // After an overflow it is not known how fast the buffer fills.
            let share = if batch.dropped_events > 0 { 0.0 } else { TARGET_FILL / batch.fill };
            let elapsed_ms = now_ms.saturating_sub(self.last_step_ms) as f64;
            self.interval_ms = self.interval_ms.min(elapsed_ms * share);
        }
        let state = &mut *self.insight.state.lock();
        if state.is_enabled {
            state.now_ms = now_ms;
            let traffic = &mut state.databases.entry(database).or_default().traffic;
            traffic.add(&state.prefixes, &batch.traffic, self.last_tick_ms..now_ms);
        }
    }

    fn adjust(&mut self, database: Database, now_ms: u64) {
        let Some(usage) = self.engine.usage(database) else { return };
        if database.is_pinned() && usage.keys == 0 && !self.estimators.contains_key(&database) {
            return;
        }
        let estimator = self.estimators.entry(database).or_default();
        let old_plan = estimator.plan();
        let estimate = estimator.adjust(&usage, now_ms);
        if estimator.plan() != old_plan {
            if old_plan == Plan::default() {
                self.interval_ms = COLLECT_MS_MIN as f64;
            }
            // This passes the new plan to the shards.
            self.collect(database, now_ms);
        }
        let mut state = self.insight.state.lock();
        if state.is_enabled {
            let own = state.databases.entry(database).or_default();
            (own.usage, own.estimate) = (usage, estimate);
        }
    }

    fn plan_walk(&mut self, now_ms: u64) {
        let mut state = self.insight.state.lock();
        // A refresh replaces a slow walk. It waits for a fast one, so that repeated requests cannot
        // keep all walks from finishing.
        let is_refresh = state.requested_walk == Some(Pace::Fast);
        self.walk.take_if(|walk| !state.is_walking || is_refresh && walk.pace == Pace::Slow);
        if self.walk.is_some() || !state.is_enabled {
            return;
        }
        // The metrics of configured prefixes must not count the keys of another node for long.
        let is_due = now_ms >= self.last_walk_ms + WALK_INTERVAL_MS
            || !state.prefixes.is_empty() && state.is_census_outdated();
        if let Some(pace) = state.requested_walk.take().or(is_due.then_some(Pace::Slow)) {
            let databases = state.databases.iter().map(|(database, own)| (*database, own.usage));
            self.walk = Some(Walk::new(pace, state.prefixes.clone(), databases, now_ms));
            (state.is_walking, self.last_walk_ms) = (true, now_ms);
        }
    }
}
