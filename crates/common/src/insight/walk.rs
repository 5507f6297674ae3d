//! Walks all keys that a node leads with a bounded share of a core, and counts their memory by
//! prefix. A sample would not do: it misses the few huge keys that operators look for.

use super::prefixes::PrefixTable;
use super::report::{Counts, LargeKey};
use crate::clock;
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_engine::engine::Engine;
use crabcache_engine::engine::sampling::{Progress, Usage, WeighedKey};
use crabcache_engine::limits::insight::{
    LARGEST_KEYS_MAX, LARGEST_NAME_BYTES_MAX, REFRESH_CPU_PERCENT, WALK_BURST_MS, WALK_CPU_PERCENT,
    WALK_DRIFT_PART, WALK_REST_FACTOR, WALK_REST_MS_MIN,
};
use crabcache_protocol::command::Time;
use std::collections::BTreeMap;

const NANOS_PER_MS: u64 = 1_000_000;

/// How much of a core a walk may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    Slow,
    Fast,
}

/// The result of a walk.
#[derive(Debug, Default)]
pub(super) struct Census {
    pub(super) began_ms: u64,
    pub(super) duration_ms: u64,
    pub(super) databases: BTreeMap<Database, DatabaseCensus>,
}

#[derive(Debug, Default)]
pub(super) struct DatabaseCensus {
    /// The database when the walk began.
    usage: Usage,
    pub(super) table: PrefixTable,
    /// Largest first.
    pub(super) largest: Vec<LargeKey>,
}

impl Census {
    /// Whether a database needs a new walk, because the node leads other groups of it or its size
    /// has changed. The size of a queue changes all the time, so that only counts after a rest.
    pub(super) fn is_outdated(&self, database: Database, now: &Usage, now_ms: u64) -> bool {
        let then = self.databases.get(&database).map(|it| it.usage);
        if then.is_some_and(|then| then.policy.is_some() && then.leadership != now.leadership) {
            return true;
        }
        let then = then.unwrap_or_default();
        let differs = |then: u64, now: u64| then.abs_diff(now) > then / WALK_DRIFT_PART;
        let rest_ms = (WALK_REST_FACTOR * self.duration_ms).max(WALK_REST_MS_MIN);
        now_ms >= self.began_ms + self.duration_ms + rest_ms
            && (differs(then.primary_keys, now.primary_keys)
                || differs(then.primary_bytes, now.primary_bytes))
    }
}

impl DatabaseCensus {
    fn add(&mut self, prefixes: &[String], key: WeighedKey<'_>) {
        let WeighedKey { name, kind, bytes, has_ttl } = key;
        let mut counts = Counts { keys: 1, bytes, ..Counts::default() };
        if !has_ttl {
            (counts.keys_without_ttl, counts.bytes_without_ttl) = (1, bytes);
        }
        self.table.add_key(prefixes, name, &counts);
        if self.largest.get(LARGEST_KEYS_MAX - 1).is_none_or(|last| last.bytes < bytes) {
            let is_truncated = name.len() > LARGEST_NAME_BYTES_MAX;
            let name = name[..name.len().min(LARGEST_NAME_BYTES_MAX)].to_vec();
            let key = LargeKey { name, is_truncated, kind: kind.into(), bytes, has_ttl };
            self.largest.insert(self.largest.partition_point(|it| it.bytes >= bytes), key);
            self.largest.truncate(LARGEST_KEYS_MAX);
        }
    }
}

/// A walk in progress.
#[derive(Debug)]
pub(super) struct Walk {
    pub(super) pace: Pace,
    pub(super) census: Census,
    prefixes: Vec<String>,
    /// The groups that are left. The last one continues at `position`.
    groups: Vec<Group>,
    position: u32,
    /// CPU time that the last steps took beyond their budget.
    debt_nanos: u64,
}

impl Walk {
    pub(super) fn new(
        pace: Pace,
        prefixes: Vec<String>,
        databases: impl Iterator<Item = (Database, Usage)>,
        now_ms: u64,
    ) -> Walk {
        let begin = |(db, usage)| (db, DatabaseCensus { usage, ..DatabaseCensus::default() });
        let census =
            Census { began_ms: now_ms, duration_ms: 0, databases: databases.map(begin).collect() };
        let groups = Group::with_pinned().collect();
        Walk { pace, census, prefixes, groups, position: 0, debt_nanos: 0 }
    }

    fn cpu_percent(&self) -> u64 {
        match self.pace {
            Pace::Slow => WALK_CPU_PERCENT,
            Pace::Fast => REFRESH_CPU_PERCENT,
        }
    }

    /// The longest pause after which it can still use its share of the time.
    pub(super) fn pause_ms(&self) -> u64 {
        WALK_BURST_MS * 100 / self.cpu_percent()
    }

    /// Continues for its share of `elapsed_ms`, and returns whether it is complete.
    pub(super) fn advance(&mut self, engine: &Engine, now: Time, elapsed_ms: u64) -> bool {
        let budget = elapsed_ms.min(self.pause_ms()) * NANOS_PER_MS * self.cpu_percent() / 100;
        let (began, debt) = (clock::thread_nanos(), self.debt_nanos);
        let spent = || debt + clock::thread_nanos().saturating_sub(began);
        while let Some(&group) = self.groups.last().filter(|_| spent() < budget) {
            let mut visit = |key: WeighedKey<'_>| {
                self.census.databases.entry(group.database()).or_default().add(&self.prefixes, key);
            };
            match engine.weigh_keys(group, self.position, now, &mut visit) {
                Progress::Blocked => break,
                Progress::At(position) => self.position = position,
                Progress::Done => {
                    self.groups.pop();
                    self.position = 0;
                }
            }
        }
        self.debt_nanos = spent().saturating_sub(budget);
        self.groups.is_empty()
    }
}
