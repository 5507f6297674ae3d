//! The state of a pair of clusters as nodes report it, and its metrics.

use super::{Metric, Reading};
use crate::limits::board::STANDBY_LAG_MS_MAX;
use serde::{Deserialize, Serialize};

/// How many of a standby's groups are in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StandbyGroups {
    /// Groups that have the active cluster's data as of some moment, and apply its records.
    pub following: u32,
    /// Groups that wait for a copy, or have a part of one.
    pub copying: u32,
    /// Groups that keep their data, because the active cluster has lost its own.
    pub diverged: u32,
    /// Groups whose next record does not fit.
    pub full: u32,
    /// Groups in any state that have evicted keys.
    pub partial: u32,
}

impl StandbyGroups {
    /// The number of groups that are in any other state than following.
    pub fn not_following(&self) -> u32 {
        self.copying + self.diverged + self.full
    }
}

/// What one node, or several together, report about their cluster's pair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StandbyFacts {
    /// The cluster's role: `active`, `draining`, `standby` or `superseded`.
    pub role: String,
    /// Its term.
    pub term: u64,
    /// Whether it has a peer.
    pub is_paired: bool,
    /// The groups that the node leads, if the cluster is a standby.
    pub groups: StandbyGroups,
    /// On a standby, the age of the oldest write that it may lack. On the active cluster, the age
    /// of the oldest one that it has not sent.
    pub lag_ms: u64,
    /// Memory of the backlog.
    pub backlog_bytes: u64,
    /// How far the backlog reaches back, once it is full.
    pub backlog_ms: Option<u64>,
    /// Copies of groups that were begun since the node started.
    pub copies: u64,
    /// Why the node cannot reach or follow the other cluster.
    pub error: Option<String>,
    /// Whether the other cluster responds, but is no longer the one that this standby followed.
    pub has_lost_source: bool,
    /// Whether the other cluster accepts writes too.
    pub has_active_peer: bool,
    /// Why one cluster cannot poll the other, although the other one is running.
    pub one_way_error: Option<String>,
}

impl StandbyFacts {
    /// Whether the lag is so large that operators should know.
    pub fn is_behind(&self) -> bool {
        self.is_paired && self.role != "superseded" && self.lag_ms >= STANDBY_LAG_MS_MAX
    }

    /// Adds the report of another node: counts are summed, the role is that of the latest term, and
    /// of the rest the worst is kept.
    pub fn add(&mut self, other: &StandbyFacts) {
        // A node may not have applied the last change of the role yet.
        if other.term > self.term {
            (self.role, self.term, self.is_paired) =
                (other.role.clone(), other.term, other.is_paired);
        }
        let (own, theirs) = (&mut self.groups, other.groups);
        own.following += theirs.following;
        own.copying += theirs.copying;
        own.diverged += theirs.diverged;
        own.full += theirs.full;
        own.partial += theirs.partial;
        self.lag_ms = self.lag_ms.max(other.lag_ms);
        self.backlog_bytes += other.backlog_bytes;
        self.backlog_ms = self.backlog_ms.into_iter().chain(other.backlog_ms).min();
        self.copies += other.copies;
        self.error = self.error.take().or_else(|| other.error.clone());
        self.has_lost_source |= other.has_lost_source;
        self.has_active_peer |= other.has_active_peer;
        self.one_way_error = self.one_way_error.take().or_else(|| other.one_way_error.clone());
    }

    /// The reports of several nodes together; `None` without any.
    pub fn sum<'a>(reports: impl IntoIterator<Item = &'a StandbyFacts>) -> Option<StandbyFacts> {
        let mut reports = reports.into_iter();
        let mut sum = reports.next()?.clone();
        reports.for_each(|report| sum.add(report));
        Some(sum)
    }
}

fn of(reading: &Reading, number: fn(&StandbyFacts) -> u64) -> u64 {
    reading.facts.standby.as_ref().map_or(0, number)
}

const fn gauge(name: &'static str, help: &'static str) -> Metric {
    Metric::gauge(name, help).shown_if(|r| r.facts.standby.is_some())
}

const fn role(name: &'static str) -> Metric {
    gauge("crabcache_standby_role", "The cluster's role in its pair.").label("role", name)
}

const fn groups(state: &'static str) -> Metric {
    const HELP: &str = "Groups that this node leads in a standby, by state; partial overlaps.";
    gauge("crabcache_standby_groups", HELP).label("state", state)
}

/// The rows of the table of metrics about standby clusters.
pub(super) const METRICS: &[Metric] = &[
    role("active").whole(|r| of(r, |it| (it.role == "active").into())),
    role("draining").whole(|r| of(r, |it| (it.role == "draining").into())),
    role("standby").whole(|r| of(r, |it| (it.role == "standby").into())),
    role("superseded").whole(|r| of(r, |it| (it.role == "superseded").into())),
    gauge("crabcache_standby_lag_seconds", "Age of the oldest write that the standby may lack.")
        .real(|r| of(r, |it| it.lag_ms) as f64 / 1000.0),
    groups("following").whole(|r| of(r, |it| it.groups.following.into())),
    groups("copying").whole(|r| of(r, |it| it.groups.copying.into())),
    groups("diverged").whole(|r| of(r, |it| it.groups.diverged.into())),
    groups("full").whole(|r| of(r, |it| it.groups.full.into())),
    groups("partial").whole(|r| of(r, |it| it.groups.partial.into())),
    gauge("crabcache_standby_backlog_bytes", "Memory of the records kept for a standby.")
        .whole(|r| of(r, |it| it.backlog_bytes)),
    Metric::counter("crabcache_standby_copies_total", "Groups copied from the active cluster.")
        .shown_if(|r| r.facts.standby.is_some())
        .whole(|r| of(r, |it| it.copies)),
];

#[cfg(test)]
mod tests {
    use super::StandbyFacts;

    #[test]
    fn sum_has_the_role_of_the_latest_term() {
        let report =
            |role: &str, term| StandbyFacts { role: role.into(), term, ..StandbyFacts::default() };
        let (outdated, latest) = (report("active", 0), report("superseded", 1));
        assert_eq!(StandbyFacts::sum([&outdated, &latest]).as_ref(), Some(&latest));
        assert_eq!(StandbyFacts::sum([&latest, &outdated]).as_ref(), Some(&latest));
    }
}
