//! Findings about nodes that run but cannot do their work, and about broken links.

use super::Finding;
use crate::limits::board::NAMED_LINKS_MAX;
use cluster::control::majority::name_nodes;
use cluster::liveness::{Fault, Fitness, Impairments, Links, Reachability};
use cluster::node::{Addresses, NodeId};
use cluster::published::Published;
use std::collections::BTreeSet;

/// The findings that follow from what the nodes have reported on the control plane.
pub fn impairment_findings(published: &Published, reports: &Impairments) -> Vec<Finding> {
    reachability_findings(published, reports, &Reachability::default())
}

/// Like [`impairment_findings`], with what follows from the heartbeats of all nodes.
pub fn reachability_findings(
    published: &Published,
    reports: &Impairments,
    view: &Reachability,
) -> Vec<Finding> {
    let nodes = reports.iter().filter_map(|(id, report)| of_node(published, *id, report.fitness));
    let is_unexplained = |id: &&NodeId| reports.get(id).is_none_or(|it| it.fitness == Fitness::Fit);
    let leaseless =
        view.running.iter().filter(is_unexplained).map(|id| of_leaseless(published, *id));
    let mut data = of_links(published, &Links::reported(reports), Plane::Data);
    if let Some(finding) = data.as_mut().filter(|_| !view.sidelined.is_empty()) {
        finding.detail +=
            &format!("; groups move away from {} meanwhile", name_nodes(&view.sidelined));
    }
    let control = of_links(published, &view.lasting_control, Plane::Control);
    nodes.chain(leaseless).chain(data).chain(control).collect()
}

#[derive(Clone, Copy)]
enum Plane {
    Data,
    Control,
}

fn of_leaseless(published: &Published, id: NodeId) -> Finding {
    let (node, address) = (id.number(), address(published, id, Plane::Control));
    let detail = format!("check that its disk has space, and UDP traffic to {address}");
    Finding::new("node_impaired", Some(node), format!("node {node} runs but has no lease"))
        .detail(detail)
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
            format!("{} (UDP {})", cut.description(), address(published, id, Plane::Data))
        }
        fault => fault.description().to_owned(),
    };
    let state = match fitness.is_withdrawn() || published.down.contains(&id) {
        true => "has given up its groups",
        false => "is impaired but keeps its groups",
    };
    Some(finding("node_impaired", state).detail(detail))
}

fn of_links(published: &Published, links: &Links, plane: Plane) -> Option<Finding> {
    let (code, kind) = match plane {
        Plane::Data => ("data_link_down", "data"),
        Plane::Control => ("control_link_down", "control"),
    };
    let mut names = Vec::new();
    let mut addresses = BTreeSet::new();
    for (a, b) in links.iter().take(NAMED_LINKS_MAX) {
        names.push(format!("node {} and node {}", a.number(), b.number()));
        addresses.extend([a, b].map(|id| address(published, id, plane)));
    }
    let names = names.join(", ");
    let title = match links.iter().count() {
        0 => return None,
        1 => format!("the {kind} link between {names} is down"),
        2..=NAMED_LINKS_MAX => format!("the {kind} links between {names} are down"),
        count => format!("{count} {kind} links are down, including those between {names}"),
    };
    let detail = format!("check UDP traffic to {}", Vec::from_iter(addresses).join(", "));
    let ends = links.iter().take(NAMED_LINKS_MAX).flat_map(|(a, b)| [a.number(), b.number()]);
    Some(Finding::new(code, None, title).detail(detail).naming(ends))
}

fn address(published: &Published, id: NodeId, plane: Plane) -> &str {
    match (published.state.nodes.get(&id).map(|node| &node.addresses), plane) {
        (Some(Addresses { data, .. }), Plane::Data) => data,
        (Some(Addresses { control, .. }), Plane::Control) => control,
        (None, _) => "unknown",
    }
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
        let report = |fitness, to| Impairment {
            fitness,
            broken_links: vec![(node(to), 4000)],
            keeps_failing: false,
        };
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
