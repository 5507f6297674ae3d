//! What the loss of a zone would cost, judged by the actual voters and in-sync sets.

use super::state::ControlState;
use crate::node::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// The consequences of losing all nodes of one zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZoneRisk {
    /// The zone's voters and all voters, if the others would be no majority.
    pub voters: Option<(usize, usize)>,
    /// Groups without a complete replica in another zone.
    pub groups_lost: usize,
    /// Other groups that would fall below `min_isr`.
    pub groups_blocked: usize,
}

impl ControlState {
    /// The zones whose loss would stop the cluster or some of its groups. Nodes without a zone
    /// count as safe.
    pub fn zone_risks(&self, voters: &BTreeSet<NodeId>) -> BTreeMap<String, ZoneRisk> {
        let zone = |node: &NodeId| self.nodes.get(node).map_or("", |known| known.zone.as_str());
        let mut risks: BTreeMap<&str, ZoneRisk> = BTreeMap::new();
        for name in voters.iter().map(zone) {
            let inside = voters.iter().filter(|voter| zone(voter) == name).count();
            if 2 * inside >= voters.len() {
                risks.entry(name).or_default().voters = Some((inside, voters.len()));
            }
        }
        let mut zones = Vec::new();
        for (group, config) in self.groups_with_pinned() {
            let members = config.in_sync.iter().filter(|member| self.is_current(**member));
            zones.clear();
            zones.extend(members.map(|member| zone(&member.node)));
            zones.sort_unstable();
            for inside in zones.chunk_by(|a, b| a == b) {
                let left = zones.len() - inside.len();
                if left == 0 {
                    risks.entry(inside[0]).or_default().groups_lost += 1;
                } else if left < self.settings.floor(group.database()) {
                    risks.entry(inside[0]).or_default().groups_blocked += 1;
                }
            }
        }
        risks.remove("");
        risks.into_iter().map(|(name, risk)| (name.to_owned(), risk)).collect()
    }
}
