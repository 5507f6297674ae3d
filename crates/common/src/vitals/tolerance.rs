//! Findings about failures that a cluster would not survive: of a zone, or of another voter.

use super::Finding;
use cluster::control::{ZoneRisk, has_spare_voter};
use cluster::node::NodeId;
use cluster::published::Published;
use std::collections::BTreeSet;

/// The finding about the cluster's fault tolerance, given the nodes that are up. Zones are judged
/// only while all nodes are up, because every restart takes replicas out of their in-sync sets.
pub fn tolerance_finding(published: &Published, up: &BTreeSet<NodeId>) -> Option<Finding> {
    let Published { state, voters, .. } = published;
    let members = || state.nodes.iter().filter(|(_, node)| node.is_member());
    if members().any(|(id, _)| !up.contains(id)) {
        let (live, all) = (voters.intersection(up).count(), voters.len());
        let title = "losing another voter stops the cluster".to_owned();
        let finding = Finding::new("quorum_risk", None, title)
            .detail(format!("{live} of {all} voters are up"));
        return (!has_spare_voter(live, all)).then_some(finding);
    }
    let zones: BTreeSet<&str> = members().map(|(_, node)| node.zone.as_str()).collect();
    if members().count() < 2 || zones.iter().all(|zone| zone.is_empty()) {
        return None;
    }
    if let Some((id, _)) = members().find(|(_, node)| node.zone.is_empty()) {
        let title = format!("node {} has no zone, but other nodes do", id.number());
        return Some(
            Finding::new("zone_risk", None, title).detail("set cluster.zone on all nodes"),
        );
    }
    let severity = |it: &ZoneRisk| (it.voters.is_some(), it.groups_lost, it.groups_blocked);
    let (zone, risk) = state.zone_risks(voters).into_iter().max_by_key(|(_, it)| severity(it))?;
    let advice = match zones.len() {
        ..3 => "run nodes in three zones",
        _ if risk.groups_lost > 0 && state.settings.factor == 1 => "raise replication_factor",
        _ => "if this lasts, add nodes to the smaller zones",
    };
    Some(zone_finding(&zone, &risk, advice))
}

fn zone_finding(zone: &str, risk: &ZoneRisk, advice: &str) -> Finding {
    let ZoneRisk { voters, groups_lost: lost, groups_blocked: blocked } = *risk;
    let effect = match (voters, lost) {
        (Some(_), _) => "stops the cluster",
        (None, 1..) => "loses keys",
        (None, 0) => "interrupts synchronous databases",
    };
    let details = [
        voters.map(|(inside, all)| format!("it has {inside} of {all} voters")),
        (lost > 0).then(|| format!("it has all copies of {lost} of the groups")),
        (blocked > 0).then(|| format!("{blocked} of the groups would fall below min_isr")),
        Some(advice.to_owned()),
    ];
    Finding::new("zone_risk", None, format!("losing zone {zone} {effect}"))
        .detail(details.into_iter().flatten().collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::{NodeId, Published, tolerance_finding};
    use cluster::control::{ControlCommand, ControlState, Settings};
    use cluster::features::PROTOCOLS;
    use cluster::node::{ClusterId, Registration};

    /// The finding for nodes in these zones, of which the first `down` are down.
    fn line(zones: &str, down: usize) -> String {
        let register = |(node, zone): (NodeId, &str)| Registration {
            zone: zone.into(),
            protocol: PROTOCOLS,
            ..Registration::current(node, 1)
        };
        let nodes = (1..).filter_map(NodeId::new).zip(zones.split(',')).map(register).collect();
        let mut state = ControlState::blank();
        state.apply(&ControlCommand::form(ClusterId(1), Settings::default(), nodes));
        let up = state.nodes.keys().copied().skip(down).collect();
        let voters = state.voters().collect();
        let published = Published { voters, ..Published::of(state) };
        tolerance_finding(&published, &up).map(|finding| finding.line()).unwrap_or_default()
    }

    #[test]
    fn zones_are_reported_only_if_one_is_indispensable() {
        for safe in ["a", ",,", "a,b,c", "a,a,a,b,c"] {
            assert_eq!(line(safe, 0), "", "{safe}");
        }
        assert_eq!(
            line("a,a,b,b", 0),
            "losing zone a stops the cluster: it has 2 of 3 voters; run nodes in three zones"
        );
        assert!(line("a,a,a,a,a,b,c", 0).starts_with("losing zone a loses keys: it has all"));
        assert!(line("a,,c", 0).starts_with("node 2 has no zone"));
    }

    #[test]
    fn a_bare_majority_is_reported() {
        assert_eq!(line(",,,,", 1), "");
        assert_eq!(line(",,,,", 2), "losing another voter stops the cluster: 3 of 5 voters are up");
    }
}
