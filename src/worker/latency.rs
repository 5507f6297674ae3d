//! Events that took long, for LATENCY: commands, and maintenance that keeps them waiting. Bounded,
//! and reads no clock.

use crate::limits::LATENCY_EVENTS_MAX;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// What can take long, by the names of Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// A command.
    Command,
    /// A command that should take the same short time with any amount of data.
    FastCommand,
    /// Removing items whose time is over.
    ExpireCycle,
}

impl Source {
    /// All sources.
    pub const ALL: [Source; 3] = [Source::Command, Source::FastCommand, Source::ExpireCycle];

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Source::Command => "command",
            Source::FastCommand => "fast-command",
            Source::ExpireCycle => "expire-cycle",
        }
    }
}

/// The longest event of a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spike {
    /// The second, since the Unix epoch.
    pub unix_seconds: u64,
    /// Duration in milliseconds.
    pub millis: u64,
}

/// The latest events of a source.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Spikes {
    /// The longest of each second, oldest first.
    pub latest: VecDeque<Spike>,
    /// Duration of the longest since the last reset, in milliseconds.
    pub longest_millis: u64,
}

impl Spikes {
    /// Adds the events of another node.
    pub fn merge(&mut self, other: Spikes) {
        let mut all: Vec<Spike> = self.latest.drain(..).chain(other.latest).collect();
        all.sort_by_key(|spike| (spike.unix_seconds, Reverse(spike.millis)));
        all.dedup_by_key(|spike| spike.unix_seconds);
        self.latest = all.split_off(all.len().saturating_sub(LATENCY_EVENTS_MAX)).into();
        self.longest_millis = self.longest_millis.max(other.longest_millis);
    }
}

/// The events of a node.
#[derive(Debug, Default)]
pub struct Latency {
    /// 0: none are recorded.
    nanos_min: AtomicU64,
    all: Mutex<BTreeMap<Source, Spikes>>,
}

impl Latency {
    /// No events yet. They are recorded if they take so long; zero: none is.
    pub fn new(least: Duration) -> Latency {
        let latency = Latency::default();
        latency.set_least(least);
        latency
    }

    /// Changes how long an event takes to be recorded.
    pub fn set_least(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.nanos_min.store(nanos, Ordering::Relaxed);
    }

    /// Whether an event that took `nanos` is recorded.
    #[inline]
    pub fn is_long(&self, nanos: u64) -> bool {
        let nanos_min = self.nanos_min.load(Ordering::Relaxed);
        nanos_min > 0 && nanos >= nanos_min
    }

    /// Records an event that took `nanos`, if that is long.
    pub fn note(&self, source: Source, unix_millis: u64, nanos: u64) {
        if !self.is_long(nanos) {
            return;
        }
        let spike = Spike { unix_seconds: unix_millis / 1000, millis: nanos / 1_000_000 };
        let mut all = self.all.lock();
        let Spikes { latest, longest_millis } = all.entry(source).or_default();
        *longest_millis = spike.millis.max(*longest_millis);
        match latest.back_mut().filter(|last| last.unix_seconds == spike.unix_seconds) {
            Some(last) => last.millis = last.millis.max(spike.millis),
            None => latest.push_back(spike),
        }
        if latest.len() > LATENCY_EVENTS_MAX {
            latest.pop_front();
        }
    }

    /// The events of all sources that have any.
    pub fn all(&self) -> BTreeMap<Source, Spikes> {
        self.all.lock().clone()
    }

    /// Like [`Latency::all`], and then forgets the events of these sources.
    pub fn read_and_reset(&self, sources: &[Source]) -> BTreeMap<Source, Spikes> {
        let mut all = self.all.lock();
        let before = all.clone();
        all.retain(|source, _| !sources.contains(source));
        before
    }
}

#[cfg(test)]
mod tests {
    use super::{Latency, Source, Spike, Spikes};
    use crate::limits::LATENCY_EVENTS_MAX;
    use std::time::Duration;

    #[test]
    fn the_longest_event_of_each_second_is_kept() {
        let latency = Latency::default();
        let note = |millis: u64, at| latency.note(Source::Command, at, millis * 1_000_000);
        note(50, 0);
        assert!(latency.all().is_empty(), "it is off by default");
        latency.set_least(Duration::from_millis(10));
        [(9, 1000), (10, 1000), (30, 1999), (20, 1999), (15, 2000)]
            .into_iter()
            .for_each(|(millis, at)| note(millis, at));
        let spikes = latency.all().remove(&Source::Command).expect("events");
        let spike = |unix_seconds, millis| Spike { unix_seconds, millis };
        assert_eq!(spikes.latest, [spike(1, 30), spike(2, 15)]);
        assert_eq!(spikes.longest_millis, 30);
        let mut merged = spikes.clone();
        merged.merge(Spikes { latest: [spike(0, 40), spike(2, 16)].into(), longest_millis: 40 });
        assert_eq!(merged.latest, [spike(0, 40), spike(1, 30), spike(2, 16)]);
        assert_eq!(merged.longest_millis, 40);
        (0..500).for_each(|second| note(10, second * 1000));
        assert_eq!(latency.all()[&Source::Command].latest.len(), LATENCY_EVENTS_MAX);
        assert_eq!(latency.read_and_reset(&[Source::ExpireCycle]).len(), 1);
        assert_eq!(latency.read_and_reset(&Source::ALL).len(), 1);
        assert!(latency.all().is_empty());
    }
}
