//! Remembers since when other nodes are down, and what they reported last. Pure.

use crate::limits::board::{OUTAGE_ASK_MS, OUTAGE_DOUBT_MS, OUTAGE_GAP_MS_MAX};
use crabcache_common::vitals::Vitals;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// When a node went down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Onset {
    /// When it was first seen down, in milliseconds since the Unix epoch.
    pub(super) since_ms: u64,
    /// Whether it was seen up just before. Otherwise it may have gone down much earlier.
    pub(super) exact: bool,
}

/// The last report that arrived from a node.
#[derive(Clone, Debug, Serialize)]
pub(super) struct LastReport {
    /// When it arrived, in milliseconds since the Unix epoch.
    at_ms: u64,
    vitals: Vitals,
}

/// What this node knows about one member.
///
/// A dead node can count as up for a while: when this node starts, and when the node that confirmed
/// the failure fails too. So only a report, or a long time up, proves that a node is alive.
#[derive(Default)]
struct Record {
    /// Since when it counts as up; `None` while it counts as down.
    up_since_ms: Option<u64>,
    /// When it was last known to be alive.
    alive_ms: Option<u64>,
    /// The onset of its outage and when this node noticed it, until it is known to be alive again.
    outage: Option<(Onset, u64)>,
    report: Option<LastReport>,
}

impl Record {
    fn note_up(&mut self, now_ms: u64) {
        let since_ms = *self.up_since_ms.get_or_insert(now_ms);
        let has_reported = self.report.as_ref().is_some_and(|report| report.at_ms >= since_ms);
        if has_reported || now_ms >= since_ms + OUTAGE_DOUBT_MS {
            (self.alive_ms, self.outage) = (Some(now_ms), None);
        }
    }

    fn note_down(&mut self, now_ms: u64) {
        let exact = self.alive_ms.is_some_and(|at| now_ms.abs_diff(at) <= OUTAGE_GAP_MS_MAX);
        self.up_since_ms = None;
        self.outage.get_or_insert((Onset { since_ms: now_ms, exact }, now_ms));
    }

    /// The onset, while the node counts as down.
    fn onset(&self) -> Option<Onset> {
        self.outage.filter(|_| self.up_since_ms.is_none()).map(|(onset, _)| onset)
    }
}

/// One record for each member of the cluster.
#[derive(Default)]
pub(super) struct Outages {
    records: BTreeMap<u64, Record>,
}

impl Outages {
    /// Notes whether each member is up, and drops the records of nodes that have left.
    pub(super) fn update(&mut self, members: impl Iterator<Item = (u64, bool)>, now_ms: u64) {
        let mut before = std::mem::take(&mut self.records);
        for (node, is_up) in members {
            let mut record = before.remove(&node).unwrap_or_default();
            match is_up {
                true => record.note_up(now_ms),
                false => record.note_down(now_ms),
            }
            self.records.insert(node, record);
        }
    }

    /// Keeps the reports that are new. The same report may be passed more than once.
    pub(super) fn remember(&mut self, reports: &[Vitals], now_ms: u64) {
        for vitals in reports {
            let Some(record) = self.records.get_mut(&vitals.id) else { continue };
            if record.report.as_ref().is_none_or(|last| last.vitals.uptime_s != vitals.uptime_s) {
                record.report = Some(LastReport { at_ms: now_ms, vitals: vitals.clone() });
                if record.up_since_ms.is_some() {
                    record.note_up(now_ms);
                }
            }
        }
    }

    /// Whether other nodes may know more about an outage that this node has noticed recently.
    pub(super) fn is_unsure(&self, now_ms: u64) -> bool {
        let mut outages = self.records.values().filter_map(|record| record.outage);
        outages.any(|(onset, noticed_ms)| !onset.exact && now_ms < noticed_ms + OUTAGE_ASK_MS)
    }

    /// Replaces inexact onsets with those of another node, if they are exact or earlier.
    pub(super) fn adopt(&mut self, onsets: BTreeMap<u64, Onset>) {
        for (node, theirs) in onsets {
            if let Some((ours, _)) = self.records.get_mut(&node).and_then(|it| it.outage.as_mut())
                && !ours.exact
                && (theirs.exact || theirs.since_ms < ours.since_ms)
            {
                *ours = theirs;
            }
        }
    }

    /// The onset for each node that is down.
    pub(super) fn onsets(&self) -> BTreeMap<u64, Onset> {
        self.records.iter().filter_map(|(node, record)| Some((*node, record.onset()?))).collect()
    }

    pub(super) fn last_report(&self, node: u64) -> Option<LastReport> {
        self.records.get(&node)?.report.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::{OUTAGE_ASK_MS, OUTAGE_DOUBT_MS, Onset, Outages, Vitals};

    fn look(outages: &mut Outages, up: [bool; 2], now_ms: u64) {
        outages.update([2, 3].into_iter().zip(up), now_ms);
    }

    fn onset(since_ms: u64, exact: bool) -> Onset {
        Onset { since_ms, exact }
    }

    #[test]
    fn each_node_has_its_own_onset_until_it_returns_or_leaves() {
        let (mut outages, start) = (Outages::default(), OUTAGE_DOUBT_MS);
        look(&mut outages, [true, true], 0);
        look(&mut outages, [true, true], start);
        look(&mut outages, [true, false], start + 2000);
        look(&mut outages, [false, false], start + 4000);
        let both = [(2, onset(start + 4000, true)), (3, onset(start + 2000, true))];
        assert_eq!(outages.onsets(), both.into());
        assert!(!outages.is_unsure(start + 4000));
        outages.update([(2, true)].into_iter(), start + 6000);
        assert!(outages.onsets().is_empty());
    }

    #[test]
    fn a_node_that_was_starting_or_paused_adopts_a_better_onset() {
        let mut outages = Outages::default();
        look(&mut outages, [true, true], 10_000);
        outages.remember(&[Vitals { id: 2, ..Vitals::default() }], 10_000);
        look(&mut outages, [true, true], 12_000);
        look(&mut outages, [true, false], 14_000);
        look(&mut outages, [false, false], 50_000);
        assert_eq!(outages.onsets(), [(2, onset(50_000, false)), (3, onset(14_000, false))].into());
        assert!(outages.is_unsure(50_000) && !outages.is_unsure(50_000 + OUTAGE_ASK_MS));

        outages.adopt([(2, onset(60_000, false)), (3, onset(5000, true))].into());
        outages.adopt([(3, onset(1000, false)), (4, onset(1000, true))].into());
        assert_eq!(outages.onsets(), [(2, onset(50_000, false)), (3, onset(5000, true))].into());
    }

    #[test]
    fn an_outage_ends_only_when_the_node_has_reported_again() {
        let mut outages = Outages::default();
        look(&mut outages, [false, false], 1000);
        look(&mut outages, [true, true], 3000);
        assert!(outages.onsets().is_empty());
        outages.remember(&[Vitals { id: 2, ..Vitals::default() }], 4000);
        look(&mut outages, [false, false], 5000);
        assert_eq!(outages.onsets(), [(2, onset(5000, true)), (3, onset(1000, false))].into());
    }

    #[test]
    fn a_repeated_report_keeps_its_time() {
        let mut outages = Outages::default();
        look(&mut outages, [true, true], 0);
        for (uptime_s, now_ms) in [(1, 1000), (6, 6000), (6, 11_000)] {
            outages.remember(&[Vitals { id: 3, uptime_s, ..Vitals::default() }], now_ms);
        }
        assert_eq!(outages.last_report(3).map(|report| report.at_ms), Some(6000));
    }
}
