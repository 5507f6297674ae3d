//! Finds nodes that are up but whose reports do not arrive, so that their findings are unknown.

use super::{Finding, Vitals};
use crate::limits::board::MISSED_REPORTS_MIN;
use std::collections::BTreeMap;

/// The number of consecutive polls that lacked the report of each node.
#[derive(Debug, Default)]
pub struct Silence(BTreeMap<u64, u64>);

impl Silence {
    /// Counts a poll of these nodes.
    pub fn update(&mut self, polled: impl Iterator<Item = u64>, reports: &[Vitals]) {
        let missing = polled.filter(|node| reports.iter().all(|report| report.id != *node));
        self.0 = missing.map(|node| (node, self.0.get(&node).unwrap_or(&0) + 1)).collect();
    }

    /// A finding for each node that has been silent for too long.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        self.0.iter().filter(|(_, missed)| **missed >= MISSED_REPORTS_MIN).map(|(&node, _)| {
            Finding::new("node_silent", Some(node), format!("node {node} does not answer queries"))
                .detail("it sends heartbeats, but it or its data link is overloaded or broken")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Silence, Vitals};

    #[test]
    fn only_consecutive_misses_count() {
        let mut silence = Silence::default();
        let found = [2, 3, 2, 2, 3].map(|id| {
            silence.update(2..=3, &[Vitals { id, ..Vitals::default() }]);
            silence.findings().find_map(|finding| finding.node)
        });
        assert_eq!(found, [None, None, None, Some(3), None]);
    }
}
