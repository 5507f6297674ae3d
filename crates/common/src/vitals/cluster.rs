//! Findings about a cluster, from its state as one node sees it.

use super::{Finding, REPLICAS_DO_NOT_FIT};
use crate::limits::CLOCKS_APART_MS_MAX;
use crate::limits::board::COPIES_BEHIND_MS_MAX;
use crate::metrics::{Groups, SyncFacts};
use cluster::database::{Database, DatabaseSet, name_databases};
use cluster::replication::Shortage;
use std::collections::{BTreeMap, BTreeSet};

const REPAIR_IT: &str = "which runs but has no lease: repair its disk or its links";

/// A cluster as seen by one node.
#[derive(Clone, Debug, Default)]
pub struct ClusterFacts {
    /// Whether there is a cluster yet.
    pub is_formed: bool,
    /// The node that was asked.
    pub asked: Option<u64>,
    /// Whether it reaches a majority.
    pub leased: bool,
    /// Whether it has given up its lease because of a fault of its own.
    pub has_withdrawn: bool,
    /// Why it reaches no majority and what to do, once it has asked the other nodes.
    pub lost_majority: Option<String>,
    /// Whether it knows the leader.
    pub has_leader: bool,
    /// Why it cannot join or follow the cluster.
    pub trouble: Option<String>,
    /// Copies of each item that are wanted.
    pub factor: u32,
    /// Its nodes.
    pub members: Vec<Member>,
    /// Its slot groups.
    pub groups: Groups,
    /// The groups of its pinned databases; none before all nodes support them.
    pub pinned_groups: Groups,
    /// The pinned databases that wait for nodes that are down, by the numbers of those nodes.
    pub awaited: BTreeMap<Vec<u64>, Vec<Database>>,
    /// The nodes that are down and for which slot groups wait.
    pub awaited_by_slots: BTreeSet<u64>,
    /// The databases with groups that cannot serve.
    pub unavailable: Unavailable,
    /// Findings about impaired nodes and broken data links.
    pub impairments: Vec<Finding>,
    /// The nodes that count as down, but still run.
    pub running: BTreeSet<u64>,
    /// A failure that it would not survive.
    pub tolerance: Option<Finding>,
    /// Its synchronous groups, if there are any.
    pub sync: Option<SyncFacts>,
}

/// The databases with groups that cannot serve, by reason.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unavailable {
    /// A group has no primary that is up.
    pub without_primary: DatabaseSet,
    /// A synchronous group has no in-sync replica.
    pub offline: DatabaseSet,
    /// A synchronous group has some in-sync replicas, but too few.
    pub below_min_isr: DatabaseSet,
}

/// A node of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Its number.
    pub node: u64,
    /// Whether it seems to be up.
    pub up: bool,
    /// How far its replicas are behind, in milliseconds.
    pub behind_ms: u64,
    /// By how many milliseconds its clock is ahead of most.
    pub clock_ahead_ms: i64,
}

impl ClusterFacts {
    /// The findings about the cluster. The most urgent come first.
    pub fn findings(&self) -> Vec<Finding> {
        if !self.is_formed {
            let why = self.trouble.as_deref().unwrap_or("the cluster is being formed");
            return vec![Finding::new("no_cluster", None, "no cluster yet".into()).detail(why)];
        }
        let mut found = self.served();
        found.extend(self.impairments.iter().cloned());
        let name = self.asked.map_or("this node".into(), |id| format!("node {id}"));
        let trouble = self.trouble.as_deref().map(|why| {
            Finding::new("trouble", self.asked, format!("{name} is not in sync with its cluster"))
                .detail(why)
        });
        found.extend(trouble);
        let groups = &self.groups;
        let is_well = groups.under_replicated == 0 && groups.without_primary == 0;
        if is_well && groups.one_copy > 0 && self.factor > 1 {
            found.push(
                Finding::new("one_copy", None, "keys have no replicas".into())
                    .detail("no other node can hold replicas; add a node"),
            );
        }
        for member in self.members.iter().filter(|member| member.up) {
            found.extend(member.behind());
            found.extend(member.clock());
        }
        found.extend(self.tolerance.clone().filter(|_| self.leased));
        // Those of a node that is down wait for it.
        let title = match (groups.moving, self.pinned_groups.moving) {
            (0, 0) => None,
            (0, 1) => Some("1 database is migrating".to_owned()),
            (0, count) => Some(format!("{count} databases are migrating")),
            (1, _) => Some("1 group is migrating".to_owned()),
            (count, _) => Some(format!("{count} groups are migrating")),
        };
        let is_served = groups.without_primary + self.pinned_groups.without_primary == 0;
        if let Some(title) = title.filter(|_| is_served && self.are_all_up()) {
            found.push(Finding::new("moving", None, title).detail("this needs no action"));
        }
        found
    }

    fn are_all_up(&self) -> bool {
        self.members.iter().all(|member| member.up)
    }

    /// What keeps clients from being served, or data from being safe.
    fn served(&self) -> Vec<Finding> {
        // A node without a majority takes the others for dead, and must not advise a recovery.
        let sync = self.sync.filter(|_| self.leased);
        let mut found = sync
            .map(|it| sync_findings(it, self.unavailable, self.are_all_up()))
            .unwrap_or_default();
        let affected = |count: fn(&Groups) -> u32| {
            let kinds = [(&self.groups, "groups"), (&self.pinned_groups, "pinned databases")];
            let (groups, name) = kinds.into_iter().find(|(groups, _)| count(groups) > 0)?;
            Some(format!("{} of {} {name}", count(groups), groups.total))
        };
        if let Some(affected) = affected(|groups| groups.without_primary) {
            let title = format!("{affected} have no primary");
            let databases = self.unavailable.without_primary;
            let awaited = self.awaited.keys().flatten().chain(&self.awaited_by_slots).copied();
            let finding = outage("groups_unserved", title, databases).detail(self.waits());
            found.push(finding.naming(awaited.filter(|_| self.leased)));
        }
        if let Some(affected) = affected(|groups| groups.under_replicated) {
            let title = format!("{affected} are under-replicated");
            found.push(Finding::new("few_copies", None, title));
        }
        let down = || self.members.iter().filter(|member| !member.up).map(|member| member.node);
        let title = match &Vec::from_iter(down().map(|node| node.to_string()))[..] {
            [] => None,
            [one] => Some(format!("node {one} is down")),
            several => Some(format!("nodes {} are down", several.join(", "))),
        };
        found.extend(title.map(|title| Finding::new("node_down", None, title).naming(down())));
        if !self.leased && !self.has_withdrawn {
            let asked = self.asked.map_or("this node".into(), |id| format!("node {id}"));
            let title = format!("{asked} cannot reach a quorum of voters");
            let cause = self.lost_majority.as_deref().unwrap_or_default();
            let finding = Finding::new("no_majority", None, title).detail(cause);
            found.push(finding.naming(down().chain(self.asked)));
        }
        if !self.has_leader {
            let title = "no Raft leader is known, so the topology cannot change";
            found.push(Finding::new("no_leader", None, title.into()));
        }
        found
    }

    /// Explains what the groups without a primary wait for, and what to do.
    fn waits(&self) -> String {
        // A node without a majority takes the others for dead, and must not advise to forget them.
        let awaited = self.awaited.iter().filter(|_| self.leased);
        let wait = |(nodes, databases): (&Vec<u64>, &Vec<Database>)| {
            let numbers: Vec<String> = nodes.iter().map(u64::to_string).collect();
            if let Some(node) = nodes.iter().find(|node| self.running.contains(node)) {
                let databases = name_databases(databases);
                return format!("the latest writes of {databases} are on node {node}, {REPAIR_IT}");
            }
            let (which, number) = match &numbers[..] {
                [only] => ("it", only.as_str()),
                _ => ("one of them", "N"),
            };
            format!(
                "the latest writes of {} may be only on node {}; start {which}, or give up those \
                 writes with `crabcache cluster forget {number} --force`",
                name_databases(databases),
                numbers.join(" or ")
            )
        };
        let nodes: Vec<String> = self.awaited_by_slots.iter().map(u64::to_string).collect();
        let slots = (self.leased && !nodes.is_empty()).then(|| {
            if let Some(node) = self.awaited_by_slots.intersection(&self.running).next() {
                return format!("slots are waiting for node {node}, {REPAIR_IT}");
            }
            format!(
                "slots are waiting for node {}; start them, or give up the keys of a node that \
                 cannot return with `crabcache cluster forget N --force`",
                nodes.join(" and ")
            )
        });
        let waits = awaited.map(wait).chain(slots);
        let is_stale = self.leased
            && self.are_all_up()
            && self
                .unavailable
                .without_primary
                .without(self.unavailable.offline)
                .iter()
                .any(Database::is_pinned);
        let stale = is_stale.then(|| {
            "if this lasts, the latest writes were lost with a node's data; `crabcache cluster \
             recover` continues from an older replica"
                .to_owned()
        });
        waits.chain(stale).collect::<Vec<_>>().join("; ")
    }
}

/// A finding whose title ends with the affected databases, if they are known.
fn outage(code: &'static str, title: String, databases: DatabaseSet) -> Finding {
    let names = name_databases(&databases.iter().collect::<Vec<_>>());
    let title = if databases.is_empty() { title } else { format!("{title} ({names})") };
    Finding::new(code, None, title).databases(databases.iter())
}

fn sync_findings(sync: SyncFacts, unavailable: Unavailable, are_all_up: bool) -> Vec<Finding> {
    let finding = |code, count: u32, databases, state: &str| {
        let title = format!("{count} of {} synchronous groups have {state}", sync.groups);
        (count > 0).then(|| outage(code, title, databases))
    };
    let advice = match are_all_up {
        true => {
            "every node is up, but none can prove that it has all acknowledged writes; if this \
             lasts, see `crabcache cluster recover`"
        }
        false => "start the nodes that are down, or see `crabcache cluster recover`",
    };
    let offline = finding("sync_offline", sync.offline, unavailable.offline, "no in-sync replica")
        .map(|it| it.detail(advice));
    let state = format!("fewer than {} in-sync copies", sync.min_isr);
    let below = finding("below_min_isr", sync.below_min_isr, unavailable.below_min_isr, &state)
        .map(|it| it.detail("they refuse commands until another replica has caught up"));
    offline.into_iter().chain(below).collect()
}

/// The finding for nodes that evict differently, given each node's policies and database quotas.
pub fn policies_differ(
    policies: &BTreeMap<u64, String>,
    quotas: &BTreeMap<u64, String>,
) -> Option<Finding> {
    let (what, detail) = match (differences(policies), differences(quotas)) {
        (None, None) => return None,
        (Some(policies), None) => ("eviction policies", policies),
        (None, Some(quotas)) => ("database quotas", quotas),
        (Some(policies), Some(quotas)) => {
            ("eviction policies and database quotas", format!("{policies}; {quotas}"))
        }
    };
    let title = format!("nodes have different {what}");
    Some(
        Finding::new("policies_differ", None, title)
            .detail(detail)
            .naming(policies.keys().copied()),
    )
}

/// Lists the value of each node, unless all have the same.
fn differences(values: &BTreeMap<u64, String>) -> Option<String> {
    let first = values.values().next()?;
    values.values().any(|value| value != first).then(|| {
        let each = values.iter().map(|(node, value)| format!("node {node} has {value}"));
        each.collect::<Vec<_>>().join(", ")
    })
}

/// The finding for a node that has no memory for the replicas that it should receive.
pub fn replicas_do_not_fit(node: u64, shortage: Shortage) -> Finding {
    let Shortage { groups, capacity } = shortage;
    let replicas = if groups == 1 { "replica" } else { "replicas" };
    let title = format!("node {node} has no memory for {groups} more {replicas}");
    let (used, limit) = (capacity.used_bytes >> 20, capacity.limit_bytes >> 20);
    Finding::new(REPLICAS_DO_NOT_FIT, Some(node), title).detail(format!(
        "{used} of {limit} MiB hold data that memory.policy cannot evict; raise memory.max_memory \
         or add a node"
    ))
}

impl Member {
    fn behind(&self) -> Option<Finding> {
        let (node, ms) = (self.node, self.behind_ms);
        let title = format!("replication lag on node {node} is {:.1} s", ms as f64 / 1000.0);
        let detail = "recent writes would be lost if their primaries failed now";
        let found = Finding::new("copies_behind", Some(node), title).detail(detail);
        (ms > COPIES_BEHIND_MS_MAX).then_some(found)
    }

    fn clock(&self) -> Option<Finding> {
        let apart_ms = self.clock_ahead_ms.unsigned_abs();
        let way = if self.clock_ahead_ms < 0 { "behind" } else { "ahead" };
        let seconds = (apart_ms + 500) / 1000;
        let title = format!("the clock of node {} is {seconds} s {way}", self.node);
        let found = Finding::new("clocks_differ", Some(self.node), title);
        let detail = "keys expire by their primary's clock";
        (apart_ms > CLOCKS_APART_MS_MAX).then(|| found.detail(detail))
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterFacts, Database, Groups, Member};

    fn well() -> ClusterFacts {
        let member = |node| Member { node, up: true, ..Member::default() };
        ClusterFacts {
            is_formed: true,
            asked: Some(1),
            leased: true,
            has_leader: true,
            factor: 2,
            members: (1..=3).map(member).collect(),
            groups: Groups { total: 1024, ..Groups::default() },
            ..ClusterFacts::default()
        }
    }

    fn lines(facts: &ClusterFacts) -> Vec<String> {
        facts.findings().iter().map(|one| format!("{} {}", one.code, one.line())).collect()
    }

    #[test]
    fn a_cluster_that_is_well_has_no_findings() {
        assert!(lines(&well()).is_empty());
    }

    #[test]
    fn pinned_databases_are_reported_when_the_slots_are_well() {
        let pinned_groups =
            Groups { total: 16, without_primary: 2, under_replicated: 3, ..Groups::default() };
        assert_eq!(
            lines(&ClusterFacts { pinned_groups, ..well() }),
            [
                "groups_unserved 2 of 16 pinned databases have no primary",
                "few_copies 3 of 16 pinned databases are under-replicated"
            ]
        );
    }

    #[test]
    fn a_database_without_a_primary_is_not_reported_as_migrating() {
        let pinned_groups =
            Groups { total: 16, without_primary: 1, moving: 1, ..Groups::default() };
        assert_eq!(
            lines(&ClusterFacts { pinned_groups, ..well() }),
            ["groups_unserved 1 of 16 pinned databases have no primary"]
        );
    }

    #[test]
    fn a_waiting_database_names_its_node_unless_the_majority_is_missing() {
        let databases = [1, 2, 3, 7, 8].into_iter().filter_map(Database::new).collect();
        let pinned_groups = Groups { total: 16, without_primary: 5, ..Groups::default() };
        let facts =
            ClusterFacts { pinned_groups, awaited: [(vec![2], databases)].into(), ..well() };
        assert_eq!(
            facts.findings()[0].detail,
            "the latest writes of databases 1 to 3, 7, 8 may be only on node 2; start it, or give \
             up those writes with `crabcache cluster forget 2 --force`"
        );
        assert_eq!(
            ClusterFacts { running: [2].into(), ..facts.clone() }.findings()[0].detail,
            "the latest writes of databases 1 to 3, 7, 8 are on node 2, which runs but has no \
             lease: repair its disk or its links"
        );
        assert_eq!(ClusterFacts { leased: false, ..facts }.findings()[0].detail, "");
    }

    #[test]
    fn a_dead_node_is_named_with_what_follows() {
        let mut facts = well();
        facts.members[2].up = false;
        facts.groups.under_replicated = 683;
        facts.groups.one_copy = 683;
        assert_eq!(
            lines(&facts),
            ["few_copies 683 of 1024 groups are under-replicated", "node_down node 3 is down"]
        );
    }

    #[test]
    fn what_is_late_or_alone_wants_attention() {
        let mut facts = well();
        facts.members[0].behind_ms = 7_200;
        facts.members[1].clock_ahead_ms = -61_234;
        facts.groups.one_copy = 1024;
        let codes: Vec<String> = facts.findings().iter().map(|one| one.code.to_string()).collect();
        assert_eq!(codes, ["one_copy", "copies_behind", "clocks_differ"]);
        assert!(lines(&facts)[2].contains("node 2 is 61 s behind"));
    }

    #[test]
    fn before_there_is_a_cluster_only_that_counts() {
        let trouble = Some("waiting for seed b:1 to respond".into());
        let facts = ClusterFacts { trouble, ..ClusterFacts::default() };
        assert_eq!(lines(&facts), ["no_cluster no cluster yet: waiting for seed b:1 to respond"]);
    }
}
