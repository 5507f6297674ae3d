//! Judges the members' replies to a node without a majority: what the cause is, and whether the
//! survivors may continue without the nodes that an operator has named.

use crate::node::{NodeId, is_majority};
use std::collections::{BTreeMap, BTreeSet};

/// What was found at the address of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// The node runs with the Raft store that the cluster knows.
    Survivor,
    /// The node runs, but has neither its Raft state nor data.
    Blank,
    /// The node runs with an unknown Raft store, and may have data.
    Detached,
    /// The node does not reply.
    Unreachable,
}

/// The members as one node has found them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// All members, including the node that asked.
    pub members: BTreeMap<NodeId, Presence>,
    /// The sets of voters in each of which Raft needs a majority. There are two during a change.
    pub voters: Vec<BTreeSet<NodeId>>,
}

impl Census {
    /// The members with this presence.
    pub fn nodes(&self, presence: Presence) -> BTreeSet<NodeId> {
        self.members.iter().filter(|(_, it)| **it == presence).map(|(id, _)| *id).collect()
    }

    /// The members that are not survivors.
    pub fn lost(&self) -> BTreeSet<NodeId> {
        &self.members.keys().copied().collect() - &self.nodes(Presence::Survivor)
    }

    /// Whether the survivors can elect a leader.
    pub fn has_majority(&self) -> bool {
        let survivors = self.nodes(Presence::Survivor);
        self.voters.iter().all(|voters| is_majority(voters, |it| survivors.contains(it)))
    }

    /// Why there is no majority and what an operator can do; `None` if there is one.
    pub fn diagnosis(&self) -> Option<String> {
        if self.has_majority() {
            return None;
        }
        let unreachable = self.nodes(Presence::Unreachable);
        let restarted = &self.lost() - &unreachable;
        let causes =
            [(&unreachable, "cannot be reached"), (&restarted, "came back without Raft state")];
        let causes = causes.iter().filter(|(nodes, _)| !nodes.is_empty());
        let causes: Vec<String> =
            causes.map(|(nodes, cause)| format!("{} {cause}", name_nodes(nodes))).collect();
        let advice = match unreachable.is_empty() {
            true => "Keep the other nodes running, and",
            false => "Start or reconnect the missing nodes; if they are permanently lost,",
        };
        Some(format!(
            "{}. {advice} see `crabcache cluster recover-majority --without {}`",
            causes.join(", and "),
            numbers(&self.lost(), ",")
        ))
    }

    /// Checks that the majority is lost, and that `without` names exactly the lost members. `heard`
    /// are the nodes from which some survivor still receives heartbeats.
    ///
    /// # Errors
    /// The reason against a recovery, for the operator.
    pub fn check(
        &self,
        without: &BTreeSet<NodeId>,
        heard: &BTreeSet<NodeId>,
    ) -> Result<(), String> {
        if self.has_majority() {
            return Err("a majority of the voters is running, so there is nothing to recover; \
                remove a lost node with `crabcache cluster forget`"
                .into());
        }
        let lost = self.lost();
        let objections = [
            (without & &self.nodes(Presence::Survivor), "--without names a working member"),
            (&lost - without, "--without omits a member that is unreachable or has no Raft state"),
        ];
        if let Some((nodes, what)) = objections.iter().find(|(nodes, _)| !nodes.is_empty()) {
            let (nodes, lost) = (name_nodes(nodes), numbers(&lost, ","));
            return Err(format!("{what}: {nodes}. The lost nodes are now --without {lost}"));
        }
        let (detached, alive) = (self.nodes(Presence::Detached), &lost & heard);
        if !detached.is_empty() {
            return Err(format!(
                "{} may still have data, under a Raft store that this node does not know: save \
                 that data, and stop or empty each such node first",
                name_nodes(&detached)
            ));
        }
        if !alive.is_empty() {
            return Err(format!(
                "a survivor received heartbeats from {} a moment ago; once they have stopped, you \
                 can safely try again",
                name_nodes(&alive)
            ));
        }
        Ok(())
    }
}

/// Names nodes in a sentence, as in "node 3" or "nodes 1, 2".
pub fn name_nodes(nodes: &BTreeSet<NodeId>) -> String {
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, numbers(nodes, ", "))
}

fn numbers(nodes: &BTreeSet<NodeId>, separator: &str) -> String {
    nodes.iter().map(|node| node.number().to_string()).collect::<Vec<_>>().join(separator)
}
