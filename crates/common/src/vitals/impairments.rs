//! Findings about nodes that run but cannot do their work, and about broken data links.

use super::Finding;
use crate::limits::board::NAMED_LINKS_MAX;
use cluster::liveness::{Fault, Fitness, Impairments};
use cluster::node::NodeId;
use cluster::published::Published;
use std::collections::BTreeSet;

/// The findings that follow from what the nodes have reported on the control plane.
pub fn impairment_findings(published: &Published, reports: &Impairments) -> Vec<Finding> {
    let nodes = reports.iter().filter_map(|(id, report)| of_node(published, *id, report.fitness));
    nodes.chain(of_links(published, reports)).collect()
}

fn of_node(published: &Published, id: NodeId, fitness: Fitness) -> Option<Finding> {
    let node = id.number();
    let finding =
        |code, state: &str| Finding::new(code, Some(node), format!("node {node} {state}"));
    if fitness == Fitness::Recovering {
        let detail = "it gets its groups back if the fault does not return";
        return Some(finding("node_recovering", "works again").detail(detail));
    }
    let detail = match fitness.fault()? {
        cut @ Fault::DataPortCut => {
            format!("{} (UDP {})", cut.description(), data_address(published, id))
        }
        fault => fault.description().to_owned(),
    };
    let state = match fitness.is_withdrawn() || published.down.contains(&id) {
        true => "has given up its groups",
        false => "is impaired but keeps its groups",
    };
    Some(finding("node_impaired", state).detail(detail))
}

fn of_links(published: &Published, reports: &Impairments) -> Option<Finding> {
    // Both ends may report a link.
    let mut links = BTreeSet::new();
    for (&from, report) in reports {
        links.extend(report.broken_links.iter().map(|&(to, _)| (from.min(to), from.max(to))));
    }
    let mut names = Vec::new();
    let mut addresses = BTreeSet::new();
    for &(a, b) in links.iter().take(NAMED_LINKS_MAX) {
        names.push(format!("node {} and node {}", a.number(), b.number()));
        addresses.extend([a, b].map(|id| data_address(published, id)));
    }
    let names = names.join(", ");
    let title = match links.len() {
        0 => return None,
        1 => format!("the data link between {names} is down"),
        2..=NAMED_LINKS_MAX => format!("the data links between {names} are down"),
        count => format!("{count} data links are down, including those between {names}"),
    };
    let detail = format!("check UDP traffic to {}", Vec::from_iter(addresses).join(", "));
    Some(Finding::new("data_link_down", None, title).detail(detail))
}

fn data_address(published: &Published, id: NodeId) -> &str {
    published.state.nodes.get(&id).map_or("unknown", |node| node.addresses.data.as_str())
}

#[cfg(test)]
mod tests {
    use super::{Fault, Finding, Fitness, NodeId, Published, impairment_findings};
    use cluster::control::{ControlCommand, ControlState, Settings};
    use cluster::liveness::Impairment;
    use cluster::node::{ClusterId, Registration};

    #[test]
    fn findings_name_the_node_its_fault_and_each_link_once() {
        let node = |number| NodeId::new(number).unwrap();
        let register = |number| {
            let mut registration = Registration::current(node(number), 1);
            registration.addresses.data = format!("host{number}:7301");
            registration
        };
        let mut state = ControlState::blank();
        let nodes = (1..=3).map(register).collect();
        state.apply(&ControlCommand::form(ClusterId(1), Settings::default(), nodes));
        let report = |fitness, to| Impairment { fitness, broken_links: vec![(node(to), 4000)] };
        let reports = [
            (node(1), report(Fitness::Fit, 3)),
            (node(3), report(Fitness::Withdrawn(Fault::DataPortCut), 1)),
        ];
        let findings = impairment_findings(&Published::of(state), &reports.into());
        assert_eq!(
            findings.iter().map(Finding::line).collect::<Vec<_>>(),
            [
                "node 3 has given up its groups: its data port is unreachable (UDP host3:7301)",
                "the data link between node 1 and node 3 is down: check UDP traffic to host1:7301, \
                 host3:7301",
            ]
        );
    }
}
