//! What nodes log when one of them joins or leaves.

/// Raft's timeouts cannot be raised, and a stall that exceeds them is a reason to warn.
mod quiet {
    use testkit::eventually;
    use testkit::logs::{show_a_stall, unexplained_warnings, warnings};
    use testkit::nodes::Nodes;

    const LEFT: &str = "this node has left its cluster";

    /// Starts three nodes, with certificates for `count`.
    fn form(count: u16) -> Nodes {
        let mut nodes = Nodes::prepare(count, &["cluster.join=certificate"], (0, ""));
        let seeds = nodes.control_addresses()[..3].to_vec();
        (1..=3).for_each(|number| nodes.start_with_seeds(number, &seeds));
        nodes.until_well();
        // Few moves at a time, so that even a debug build has time left for Raft.
        nodes.operate(1, &["config", "set", "resync_rate=0", "moves_max=32"]);
        nodes
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Role {
        NonVoter,
        Follower,
        Leader,
    }

    /// Returns a member that has this role in the Raft group.
    fn find(nodes: &Nodes, members: &[u16], wanted: Role) -> u16 {
        let leader = nodes.leader(members[0]);
        let status = nodes.status(members[0]).expect("a status");
        let role = |node: &serde_json::Value| match node["voter"] == true {
            _ if node["id"] == leader => Role::Leader,
            true => Role::Follower,
            false => Role::NonVoter,
        };
        let all = status["nodes"].as_array().expect("a list").iter();
        let mut ids =
            all.filter(|node| role(node) == wanted).filter_map(|node| node["id"].as_u64());
        let id = ids.find_map(|id| members.iter().find(|member| u64::from(**member) == id));
        *id.unwrap_or_else(|| panic!("no {wanted:?} in {status}"))
    }

    #[test]
    fn joins_and_removals_log_no_warning() {
        let mut nodes = form(6);
        let mut members = vec![1, 2, 3];
        for (new, role) in (4..).zip([Role::NonVoter, Role::Follower, Role::Leader]) {
            let addresses = nodes.control_addresses();
            let address = |member: &u16| addresses[usize::from(*member) - 1].clone();
            nodes.start_with_seeds(new, &Vec::from_iter(members.iter().map(address)));
            members.push(new);
            nodes.until_well();
            nodes.operate(new, &["rebalance"]);

            let leaving = find(&nodes, &members, role);
            members.retain(|member| *member != leaving);
            nodes.operate(members[0], &["remove", &leaving.to_string()]);
            // The node keeps running until the last step of its removal, which comes seconds later.
            let step = format!("RemoveNodes({{{leaving}}})");
            eventually("its removal from the Raft group", || {
                members.iter().any(|member| nodes.said(*member).contains(&step))
            });
            nodes.stop(leaving);
            nodes.until_well();

            let (logs, own) =
                (Vec::from_iter((1..=new).map(|it| nodes.said(it))), nodes.said(leaving));
            let left =
                own.lines().find(|line| line.contains(LEFT)).expect("a report of the removal");
            let has_stalled = show_a_stall(&logs, (role == Role::Leader).then_some(left));
            for (number, log) in (1..).zip(&logs) {
                let found = unexplained_warnings(log, has_stalled);
                assert_eq!(found, [""; 0], "node {number}, after a {role:?} left");
            }
        }
    }

    #[test]
    fn a_failed_leader_and_its_return_after_a_removal_cause_warnings() {
        let nodes = form(3);
        let failed = nodes.leader(1);
        let other = failed % 3 + 1;
        let warns = |number, text: &str| {
            eventually(text, || warnings(&nodes.said(number)).iter().any(|it| it.contains(text)));
        };
        nodes.pause(failed);
        warns(other, "a node is unreachable");
        eventually("the removal of the failed node", || {
            nodes.try_operate(other, &["forget", &failed.to_string(), "--force"]).status.success()
        });
        let step = format!("RemoveNodes({{{failed}}})");
        eventually("its removal from the Raft group", || {
            (1..=3).any(|number| nodes.said(number).contains(&step))
        });
        nodes.signal(failed, "CONT");
        warns(failed, "this node was removed from the cluster");
    }
}
