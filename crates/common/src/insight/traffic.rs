//! Adds up a database's traffic samples by prefix, over the last few minutes.

use super::prefixes::{PrefixTable, configured_prefix};
use super::report::Counts;
use crabcache_engine::engine::sampling::{Operation, TrafficSample};
use crabcache_engine::limits::insight::TRAFFIC_PERIOD_MS;
use std::ops::Range;

#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// A period begins with its first sample, so that earlier idle time does not lower the rates.
    current: Option<Period>,
    previous: Option<Period>,
    /// The configured prefixes, since they were configured.
    totals: PrefixTable,
}

#[derive(Debug)]
struct Period {
    began_ms: u64,
    table: PrefixTable,
}

impl Traffic {
    /// Adds the samples that were taken during `span_ms`, and forgets old ones.
    pub(super) fn add(
        &mut self,
        prefixes: &[String],
        samples: &[(TrafficSample, u32)],
        span_ms: Range<u64>,
    ) {
        let age_ms = |period: &Period| span_ms.end.saturating_sub(period.began_ms);
        if let Some(ended) = self.current.take_if(|it| age_ms(it) >= TRAFFIC_PERIOD_MS) {
            self.previous = Some(ended);
        }
        self.previous.take_if(|it| age_ms(it) >= 2 * TRAFFIC_PERIOD_MS);
        for (sample, weight) in samples {
            let begin = || Period { began_ms: span_ms.start, table: PrefixTable::default() };
            let counts = counts_of(sample.operation, u64::from(*weight));
            let table = &mut self.current.get_or_insert_with(begin).table;
            table.add_key(prefixes, sample.key(), &counts);
            if let Some(prefix) = configured_prefix(prefixes, sample.key()) {
                self.totals.add_configured(prefix, &counts, None);
            }
        }
    }

    /// The recent traffic, and the milliseconds that it covers.
    pub(super) fn recent(&self, now_ms: u64) -> (PrefixTable, u64) {
        let (mut table, mut began_ms) = (PrefixTable::default(), now_ms);
        for period in self.current.iter().chain(&self.previous) {
            table.add_table(&period.table);
            began_ms = began_ms.min(period.began_ms);
        }
        (table, now_ms - began_ms)
    }

    /// All traffic of a configured prefix.
    pub(super) fn total_of(&self, prefix: &str) -> Counts {
        self.totals.configured(prefix)
    }
}

fn counts_of(operation: Operation, weight: u64) -> Counts {
    let mut counts = Counts::default();
    match operation {
        Operation::Hit => (counts.hits, counts.read_samples) = (weight, 1),
        Operation::Miss => (counts.misses, counts.read_samples) = (weight, 1),
        Operation::Write | Operation::SetTtl | Operation::Delete => counts.writes = weight,
        Operation::Evict => counts.evictions = weight,
        Operation::Expire => counts.expiries = weight,
    }
    counts
}
