//! What fills a node's memory and whether more of it would help: memory and traffic by key prefix,
//! the largest keys, and the miss-ratio curve. See `docs/internals/observability.md`.
//!
//! One thread drives the [`Collector`]. Any thread reads its results from [`Insight`].

mod collector;
mod curve;
pub mod document;
mod estimator;
mod other_memory;
mod prefixes;
mod report;
mod segments;
mod traffic;
mod walk;

#[cfg(test)]
mod tests;

pub use collector::Collector;
pub use curve::{Advice, Curve, Tally};
pub use other_memory::OtherMemory;
pub use report::{Counts, DatabaseReport, Example, LargeKey, PrefixRow, Report};

use crate::clock;
use cluster::database::Database;
use crabcache_engine::engine::Engine;
use crabcache_engine::engine::sampling::{Plan, Usage};
use crabcache_engine::limits::insight::SIZES;
use estimator::Estimate;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use traffic::Traffic;
use walk::{Census, Pace};

/// A node's latest results. Reading them never waits for a shard.
#[derive(Debug)]
pub struct Insight {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    is_enabled: bool,
    prefixes: Vec<String>,
    /// Monotonic time of the collector's last step.
    now_ms: u64,
    /// Database 0, and the others once they have been used.
    databases: BTreeMap<Database, DatabaseState>,
    /// The result of the last complete walk.
    census: Option<Census>,
    requested_walk: Option<Pace>,
    is_walking: bool,
}

#[derive(Debug, Default)]
struct DatabaseState {
    usage: Usage,
    traffic: Traffic,
    estimate: Estimate,
}

/// The numbers of a database that `/metrics` exports. Its counters only grow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of the database.
    pub database: u8,
    /// Misses at each of [`SCALES`](crabcache_engine::limits::insight::SCALES); `None` if the
    /// database has no curve.
    pub estimated_misses: Option<[u64; SIZES]>,
    /// Events that the simulation has lost.
    pub dropped_events: u64,
    /// The configured prefixes. Others are left out, since they can contain personal data.
    pub prefixes: Vec<(String, Counts)>,
}

impl Insight {
    /// Creates it from the settings `insight.enabled` and `insight.prefixes`.
    pub fn new(is_enabled: bool, prefixes: &[String]) -> Insight {
        let state = State { is_enabled, prefixes: prefixes.to_vec(), ..State::default() };
        Insight { state: Mutex::new(state) }
    }

    /// Starts sampling before the collector's first tick, so that the first commands count too.
    pub fn start_sampling(&self, engine: &Engine) {
        let is_enabled = self.state.lock().is_enabled;
        for database in Database::all().filter(|_| is_enabled) {
            engine.collect_samples(database, Plan::default());
        }
    }

    /// Applies the settings, and discards the results that a change makes invalid.
    pub fn configure(&self, is_enabled: bool, prefixes: &[String]) {
        let mut state = self.state.lock();
        if state.is_enabled != is_enabled {
            *state = State { is_enabled, ..State::default() };
        }
        if state.prefixes != prefixes {
            state.prefixes = prefixes.to_vec();
            (state.census, state.is_walking) = (None, false);
            state.databases.values_mut().for_each(|it| it.traffic = Traffic::default());
        }
    }

    /// Requests a new, fast walk. [`Report::is_walking`] is set until it is complete.
    pub fn refresh(&self) {
        let mut state = self.state.lock();
        state.requested_walk = state.is_enabled.then_some(Pace::Fast);
    }

    /// Reports on one database or all, and requests a walk if the last one is out of date.
    pub fn report(&self, only: Option<Database>) -> Report {
        let mut state = self.state.lock();
        if !state.is_enabled {
            return Report::default();
        }
        if !state.is_walking && state.is_census_outdated() {
            state.requested_walk.get_or_insert(Pace::Slow);
        }
        let wanted = state.databases.iter().filter(|(db, _)| only.is_none_or(|only| only == **db));
        let mut report = Report {
            is_enabled: true,
            is_walking: state.is_walking || state.requested_walk.is_some(),
            walk_age_ms: state
                .census
                .as_ref()
                .map(|it| clock::boot_millis().saturating_sub(it.began_ms)),
            databases: wanted.filter_map(|(db, own)| state.database_report(*db, own)).collect(),
            other_memory: OtherMemory::default(),
        };
        // In a sum, the age of a pinned database's figures is that of its primary's walk.
        let leads = |db| state.databases.get(&db).is_some_and(|it| it.usage.primary_groups > 0);
        let has_keys = report.databases.iter().any(|it| it.total().keys > 0);
        if !has_keys && only.is_some_and(|db| db.is_pinned() && !leads(db)) {
            report.walk_age_ms = report.walk_age_ms.and(Some(0));
        }
        drop(state);
        report.limit_rows();
        report
    }

    /// The miss-ratio curve of a database, if it has one.
    pub fn curve(&self, database: Database) -> Option<Curve> {
        self.state.lock().databases.get(&database)?.estimate.curve.clone()
    }

    /// The numbers for `/metrics`.
    pub fn totals(&self) -> Vec<Totals> {
        let state = self.state.lock();
        let totals = |(database, own): (&Database, &DatabaseState)| {
            let counted = state.census.as_ref().and_then(|census| census.databases.get(database));
            let with_counts = |prefix: &String| {
                let mut counts = own.traffic.total_of(prefix);
                counted.inspect(|it| counts.add(&it.table.configured(prefix)));
                (prefix.clone(), counts)
            };
            let Estimate { curve, total } = &own.estimate;
            Totals {
                database: database.number(),
                estimated_misses: curve.as_ref().map(|_| total.estimated_misses),
                dropped_events: total.dropped_events,
                prefixes: state.prefixes.iter().map(with_counts).collect(),
            }
        };
        state.databases.iter().map(totals).collect()
    }
}

impl State {
    fn is_census_outdated(&self) -> bool {
        self.census.as_ref().is_none_or(|census| {
            self.databases.iter().any(|(db, own)| census.is_outdated(*db, &own.usage, self.now_ms))
        })
    }

    /// `None` for a pinned database that is no longer in use.
    fn database_report(&self, database: Database, own: &DatabaseState) -> Option<DatabaseReport> {
        let (mut table, traffic_ms) = own.traffic.recent(self.now_ms);
        let counted = self.census.as_ref().and_then(|census| census.databases.get(&database));
        if let Some(counted) = counted {
            // Memory comes first, so that it keeps its rows if the table fills up.
            let traffic = std::mem::replace(&mut table, counted.table.clone());
            table.add_table(&traffic);
        }
        let (prefixes, other) = table.rows();
        let is_used = !database.is_pinned() || own.usage.keys > 0 || !prefixes.is_empty();
        is_used.then(|| DatabaseReport {
            database: database.number(),
            prefixes,
            other,
            largest: counted.map(|it| it.largest.clone()).unwrap_or_default(),
            replica_bytes: own.usage.key_bytes.saturating_sub(own.usage.primary_bytes),
            overhead_bytes: (own.usage.used_bytes + own.usage.saved_bytes)
                .saturating_sub(own.usage.key_bytes),
            saved_bytes: own.usage.saved_bytes,
            traffic_ms,
            curve: own.estimate.curve.clone(),
        })
    }
}
