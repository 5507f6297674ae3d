//! Checks that the nodes of a cluster without faults log no warning.
//!
//! Tests cannot raise Raft's timeouts. If the machine stalls for longer, the voters hold an
//! election, and nodes rightly warn of whatever has failed meanwhile.

/// Warnings about peers and their membership, which an election does not explain.
const ABOUT_PEERS: [&str; 5] = [
    "rejected a peer connection",
    "rejected a Raft message",
    "a node is unreachable",
    "was removed from the cluster",
    "control store",
];

/// The warnings and errors in a log.
pub fn warnings(log: &str) -> Vec<&str> {
    // That limit depends on the machine.
    let lines = log.lines().filter(|line| !line.contains("the open file limit"));
    lines.filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).collect()
}

/// Whether the logs of all nodes show an unplanned election. A removed leader explains one election
/// after `leader_left`, the line in which it reports its removal. Lines begin with the time.
pub fn show_a_stall(logs: &[String], leader_left: Option<&str>) -> bool {
    let lines = logs.iter().flat_map(|log| log.lines());
    match Vec::from_iter(lines.filter(|line| line.contains("starting an election")))[..] {
        [] => false,
        [only] => leader_left.is_none_or(|left| only < left),
        _ => true,
    }
}

/// All warnings in a log, or after a stall only those that it does not explain.
pub fn unexplained_warnings(log: &str, has_stalled: bool) -> Vec<&str> {
    let mut found = warnings(log);
    found.retain(|line| !has_stalled || ABOUT_PEERS.iter().any(|text| line.contains(text)));
    found
}
