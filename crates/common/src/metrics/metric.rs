//! The parts of a row of [`METRICS`]. Knows no metric.

use super::{METRICS, Reading};
use crabcache_engine::engine::StoreStats;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::sync::LazyLock;

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// Name in `/metrics`. Rows with the same name have different labels and follow each other.
    pub name: &'static str,
    /// Label in `/metrics`, with its value.
    pub label: Option<(&'static str, &'static str)>,
    /// Meaning, in one sentence.
    pub help: &'static str,
    /// Whether it only grows while the node runs.
    pub is_counter: bool,
    /// Further names in `/metrics`, which redis_exporter uses.
    pub redis: &'static [&'static str],
    /// Field of INFO; `server::info` gives it a place.
    pub info: Option<&'static str>,
    /// Field at the end of INFO crabcache, in the order of this table.
    pub info_crabcache: Option<&'static str>,
    /// Field of STATS, in the order of this table.
    pub stats: Option<(Part, &'static str)>,
    /// Where the number comes from.
    pub source: Source,
    /// Whether `/metrics` shows it.
    pub is_shown: fn(&Reading) -> bool,
}

/// A part of STATS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// About the node.
    Node,
    /// About connections.
    Clients,
    /// About traffic.
    Network,
    /// About reads, for the node and for each shard.
    Reads,
    /// About items, for the node and for each shard.
    Items,
    /// About memory, for the node and for each shard.
    Memory,
    /// About items that came and went, for the node and for each shard.
    Changes,
}

/// Where a number comes from.
#[derive(Clone, Copy, Debug)]
pub enum Source {
    /// A whole number of the node.
    Whole(fn(&Reading) -> u64),
    /// A number of the node with decimals.
    Real(fn(&Reading) -> f64),
    /// A number of each shard; the node's is their sum.
    EachShard(fn(&StoreStats) -> u64),
}

/// A number as it is shown.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Number {
    /// A whole number.
    Whole(u64),
    /// A number with decimals.
    Real(f64),
}

impl Number {
    /// The number with decimals.
    pub fn as_f64(self) -> f64 {
        match self {
            Number::Whole(number) => number as f64,
            Number::Real(number) => number,
        }
    }
}

impl Display for Number {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Number::Whole(number) => number.fmt(f),
            Number::Real(number) => number.fmt(f),
        }
    }
}

impl Metric {
    /// Its number in this reading.
    pub fn number(&self, reading: &Reading) -> Number {
        match self.source {
            Source::Whole(number) => Number::Whole(number(reading)),
            Source::Real(number) => Number::Real(number(reading)),
            Source::EachShard(number) => Number::Whole(reading.sum(number)),
        }
    }

    /// The row of a field of INFO.
    pub fn of_info(field: &str) -> Option<&'static Metric> {
        static BY_FIELD: LazyLock<BTreeMap<&str, &Metric>> = LazyLock::new(|| {
            METRICS.iter().rev().filter_map(|metric| Some((metric.info?, metric))).collect()
        });
        BY_FIELD.get(field).copied()
    }

    /// The rows that a part of STATS shows, with their names there.
    pub fn of_stats(part: Part) -> impl Iterator<Item = (&'static str, &'static Metric)> {
        METRICS.iter().filter_map(move |metric| {
            metric.stats.filter(|(of, _)| *of == part).map(|(_, field)| (field, metric))
        })
    }

    /// A number that can grow and shrink.
    pub(super) const fn gauge(name: &'static str, help: &'static str) -> Metric {
        Metric {
            name,
            label: None,
            help,
            is_counter: false,
            redis: &[],
            info: None,
            info_crabcache: None,
            stats: None,
            source: Source::Whole(|_| 0),
            is_shown: |_| true,
        }
    }

    /// A number that only grows while the node runs.
    pub(super) const fn counter(name: &'static str, help: &'static str) -> Metric {
        Metric { is_counter: true, ..Metric::gauge(name, help) }
    }

    pub(super) const fn whole(self, number: fn(&Reading) -> u64) -> Metric {
        Metric { source: Source::Whole(number), ..self }
    }

    pub(super) const fn real(self, number: fn(&Reading) -> f64) -> Metric {
        Metric { source: Source::Real(number), ..self }
    }

    pub(super) const fn each_shard(self, number: fn(&StoreStats) -> u64) -> Metric {
        Metric { source: Source::EachShard(number), ..self }
    }

    pub(super) const fn label(self, name: &'static str, value: &'static str) -> Metric {
        Metric { label: Some((name, value)), ..self }
    }

    pub(super) const fn redis(self, names: &'static [&'static str]) -> Metric {
        Metric { redis: names, ..self }
    }

    pub(super) const fn info(self, field: &'static str) -> Metric {
        Metric { info: Some(field), ..self }
    }

    pub(super) const fn info_crabcache(self, field: &'static str) -> Metric {
        Metric { info_crabcache: Some(field), ..self }
    }

    pub(super) const fn stats(self, part: Part, field: &'static str) -> Metric {
        Metric { stats: Some((part, field)), ..self }
    }

    pub(super) const fn shown_if(self, condition: fn(&Reading) -> bool) -> Metric {
        Metric { is_shown: condition, ..self }
    }
}
