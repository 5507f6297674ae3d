//! Formats a cluster's status for people: a summary, a table of nodes, and moves. Pure, except for
//! the query itself.

use super::document::{Move, Node, Plan, Status, read};
use super::ports::is_local;
use super::{print, usage};
use crate::cli::client::{CallError, Target};
use cluster::database::{Database, name_databases};
pub(in crate::cli) use comfy_table::CellAlignment as Side;
use comfy_table::{Table, presets};
use crabcache_common::config::plural;
use crabcache_common::limits::CLOCKS_APART_MS_MAX;
use crabcache_common::vitals::{Finding, Level};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Queries and prints the status. Returns whether the cluster is healthy.
pub(super) fn status(target: &Target) -> Result<bool, CallError> {
    let answer = target.ask(&["STATUS"])?;
    let status: Status = read(&answer)?;
    print(&if target.json { format!("{answer}\n") } else { text(&status) });
    Ok(status.cluster.is_some() && wrong(&status).is_empty())
}

/// The whole status as text.
pub(in crate::cli) fn text(status: &Status) -> String {
    let Some(cluster) = &status.cluster else {
        let reason = status.trouble.as_deref().unwrap_or("the cluster is being formed");
        return format!("no cluster yet: {reason}\n");
    };
    let nodes = status.nodes.len();
    let mut text = format!(
        "cluster {}  {nodes} node{}, replication factor {}, topology {}\n",
        &cluster[..cluster.len().min(8)],
        if nodes == 1 { "" } else { "s" },
        status.replication_factor,
        status.version,
    );
    headline(status, &mut text);
    attention(status, &mut text);
    hosts(status, &mut text);
    clocks(status, &mut text);
    synchronous(status, &mut text);
    if let Some(standby) = &status.standby {
        let _ = writeln!(text, "role: {}", crate::cli::standby::summary(standby));
    }
    text.push('\n');
    let rows: Vec<Vec<String>> = status.nodes.iter().map(|node| row(node, status)).collect();
    table(&HEAD, &rows, &mut text);
    usage::nodes(status, &mut text);
    usage::databases(status, &mut text);
    moves(status, &mut text);
    text
}

/// Appends a line about the synchronous databases.
fn synchronous(status: &Status, text: &mut String) {
    let Some(sync) = status.sync else { return };
    let databases = status.sync_databases.iter().copied().filter_map(Database::new);
    let which = match databases.clone().eq(Database::all()) {
        true => "all databases".into(),
        false => name_databases(&databases.collect::<Vec<_>>()),
    };
    let _ = writeln!(
        text,
        "synchronous: {which}; at least {} of {} copies in sync (min_isr {}), commit lag {} ms",
        sync.in_sync_min, sync.replication_factor, sync.min_isr, sync.commit_lag_ms
    );
}

const HEAD: [(&str, Side); 8] = [
    ("node", Side::Right),
    ("state", Side::Left),
    ("address", Side::Left),
    ("zone", Side::Left),
    ("raft", Side::Left),
    ("primary of", Side::Right),
    ("groups held", Side::Right),
    ("lag", Side::Right),
];

fn row(node: &Node, status: &Status) -> Vec<String> {
    let state = match (node.up, node.phase.as_str()) {
        (true, "active") => "up".to_owned(),
        (true, phase) => phase.to_owned(),
        (false, "active") => "DOWN".to_owned(),
        (false, phase) => format!("DOWN, {phase}"),
    };
    let raft = match (node.leader, node.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    let mut copies = node.copies.to_string();
    if node.learners > 0 {
        let _ = write!(copies, " +{}", node.learners);
    }
    let percent = f64::from(node.primaries) * 100.0 / f64::from(status.groups.total.max(1));
    vec![
        node.id.to_string(),
        if node.weight > 1 { format!("{state}, weight {}", node.weight) } else { state },
        node.address().unwrap_or("-").to_owned(),
        if node.zone.is_empty() { "-".into() } else { node.zone.clone() },
        raft.to_owned(),
        format!("{:>4} {percent:>3.0}%", node.primaries),
        copies,
        behind(node),
    ]
}

/// How far a node's replicas are behind their primaries.
fn behind(node: &Node) -> String {
    match node.lag {
        None => "-".into(),
        Some(lag) if lag.records == 0 => "0".into(),
        Some(lag) => format!("{}, {} ms", plural(lag.records, "record", "records"), lag.ms),
    }
}

/// All problems of the cluster.
fn wrong(status: &Status) -> Vec<String> {
    let findings = status.findings();
    findings.iter().filter(|one| one.level == Level::Bad).map(|one| line(one, status)).collect()
}

/// A finding as scripts know it.
fn line(finding: &Finding, status: &Status) -> String {
    match &*finding.code {
        "node_down" => {}
        "trouble" => return finding.detail.clone(),
        _ => return finding.line(),
    }
    let down = status.nodes.iter().filter(|node| !node.up);
    format!("down: node {}", down.map(|node| node.id.to_string()).collect::<Vec<_>>().join(", "))
}

/// Appends the findings that need attention even though all groups are served.
fn attention(status: &Status, text: &mut String) {
    // These have a text of their own.
    let is_told = |finding: &Finding| ["one_copy", "clocks_differ"].contains(&&*finding.code);
    let findings = status.findings();
    let attention = findings.iter().filter(|one| one.level == Level::Attention && !is_told(one));
    attention.for_each(|one| {
        let _ = writeln!(text, "warning: {}", one.line());
    });
    let shown =
        ["quorum_risk", "zone_risk", "misplaced_primary", "queue_in_cache", "node_recovering"];
    let notices = findings.iter().filter(|one| shown.contains(&&*one.code));
    for line in notices.map(Finding::line).chain(status.imbalance()) {
        let _ = writeln!(text, "notice: {line}");
    }
}

/// Appends the hosts of the nodes that the findings are about, unless they are on this machine.
fn hosts(status: &Status, text: &mut String) {
    let findings = status.findings();
    for node in status.nodes.iter().filter(|node| !is_local(node.host())) {
        let (id, host) = (node.id, node.host().escape_debug());
        // A node without a majority takes the others for dead, and must not advise to replace them.
        if !node.up && status.lease {
            let _ = writeln!(
                text,
                "node {id} is on {host}; if it is lost, run `crabcache cluster replace {id}` \
                 (not on Kubernetes)"
            );
        } else if !node.up
            || findings.iter().any(|it| it.node == Some(id) && it.level != Level::Notice)
        {
            let _ = writeln!(text, "node {id} is on {host}");
        }
    }
}

/// Appends a summary: healthy, or one problem per line.
fn headline(status: &Status, text: &mut String) {
    let groups = &status.groups;
    let takers = status.nodes.iter().filter(|node| node.phase == "active").count();
    let takers = u32::try_from(takers).unwrap_or(u32::MAX);
    match wrong(status).split_first() {
        None if groups.moving > 0 => {
            let _ = writeln!(
                text,
                "healthy; {} migrating",
                plural(groups.moving.into(), "group", "groups")
            );
        }
        None if status.pinned_groups.moving > 0 => {
            let moving = plural(status.pinned_groups.moving.into(), "database", "databases");
            let _ = writeln!(text, "healthy; {moving} migrating");
        }
        None if groups.one_copy > 0 && status.replication_factor > 1 => text.push_str(
            "every group is available, but keys have no replicas: no other node can hold them\n",
        ),
        None if (1..status.replication_factor).contains(&takers) => {
            let _ = writeln!(
                text,
                "healthy: every group has a primary and is on all {takers} nodes, which are too \
                 few for replication factor {}",
                status.replication_factor
            );
        }
        None => text.push_str("healthy: every group has a primary and all its replicas\n"),
        Some((first, rest)) => {
            let _ = writeln!(text, "UNHEALTHY: {first}");
            rest.iter().for_each(|line| {
                let _ = writeln!(text, "           {line}");
            });
        }
    }
    if groups.lost > 0 {
        let lost = plural(groups.lost, "group was", "groups were");
        let _ = writeln!(
            text,
            "{lost} recovered or recreated since the cluster was formed\n  after a crash of all \
             nodes, a recovered group lacks writes only if their machines went down too"
        );
    }
}

/// Nodes whose clocks differ from the others': all is served, but deadlines go by these clocks.
fn clocks(status: &Status, text: &mut String) {
    let off = |node: &Node| {
        let ahead_ms = node.clock_ahead_ms?;
        let way = if ahead_ms < 0 { "behind" } else { "ahead" };
        let apart_ms = ahead_ms.unsigned_abs();
        let told = || format!("node {} is {} s {way}", node.id, (apart_ms + 500) / 1000);
        (apart_ms > CLOCKS_APART_MS_MAX).then(told)
    };
    let off: Vec<String> = status.nodes.iter().filter_map(off).collect();
    if !off.is_empty() {
        let off = off.join(", ");
        let _ = writeln!(text, "clock skew: {off}; keys expire by their primary's clock");
    }
}

/// Appends the moves in progress, one line for each pair of nodes.
fn moves(status: &Status, text: &mut String) {
    let mut ways: BTreeMap<String, u32> = BTreeMap::new();
    for one in status.all_moves() {
        let waits = waits_for(status, one).map(|node| format!("; waiting for node {node}"));
        *ways.entry(way(one) + &waits.unwrap_or_default()).or_default() += 1;
    }
    if ways.is_empty() {
        return;
    }
    text.push_str("\nmigrations\n");
    for (way, count) in ways {
        let _ = writeln!(text, "  {:>11} {way}", plural(count.into(), "group", "groups"));
    }
    let told = u32::try_from(status.moves.len()).unwrap_or(u32::MAX);
    if let Some(more @ 1..) = status.groups.moving.checked_sub(told) {
        let _ = writeln!(text, "  {more:>4} more");
    }
}

/// The node that a move waits for: one that should have a replica but is down. Nothing happens
/// until it returns, or counts as lost and another node can take its place. Draining nodes receive
/// no replicas, so they are never awaited.
fn waits_for(status: &Status, one: &Move) -> Option<u64> {
    let is_down = |node: &&Node| !node.up && node.phase == "active";
    let mut down = status.nodes.iter().filter(is_down).map(|node| node.id);
    down.find(|id| one.target.contains(id) || keeps_last_replicas(status, one))
}

/// Whether a move has only a replica left to remove, for which no running node can substitute.
fn keeps_last_replicas(status: &Status, one: &Move) -> bool {
    let is_kept = |id: &u64| !one.target.contains(id) && status.node(*id).is_some_and(|it| it.up);
    let mut able = status.nodes.iter().filter(|node| node.up && node.phase == "active");
    one.target.iter().all(|id| one.holders.contains(id))
        && one.holders.iter().any(is_kept)
        && able.all(|node| one.target.contains(&node.id))
}

/// A note about the fault that delays moves and what to do, to append to a progress line; empty if
/// there is none.
pub(super) fn waits(status: &Status) -> String {
    let is_fault =
        |finding: &Finding| ["node_impaired", "data_link_down"].contains(&&*finding.code);
    if let Some(finding) = status.findings().into_iter().find(is_fault) {
        return format!("; {}", finding.line());
    }
    let Some((one, node)) = status.all_moves().find_map(|it| Some((it, waits_for(status, it)?)))
    else {
        return String::new();
    };
    if keeps_last_replicas(status, one) {
        return format!(
            "; waiting for node {node}, which is down, to take the last replicas: start it, run \
             `crabcache cluster replace {node}`, or accept fewer copies with `forget {node}`"
        );
    }
    format!(
        "; waiting for node {node}, which is down: `crabcache cluster remove {node}` continues \
         without it, if it cannot be started again, and `replace {node}` also adds a successor"
    )
}

fn way(one: &Move) -> String {
    let new = one.target.iter().find(|node| !one.holders.contains(node));
    let old = one.holders.iter().find(|node| !one.target.contains(node));
    match (old, new) {
        (Some(old), Some(new)) => format!("from node {old} to node {new}"),
        (None, Some(new)) => format!("getting a new replica on node {new}"),
        (Some(old), None) => format!("leaving node {old}"),
        (None, None) => match one.target.first() {
            Some(first) => format!("returning to node {first} as primary"),
            None => "unassigned".to_owned(),
        },
    }
}

const EVEN_SHARES: &str = "every node has its share of groups";

/// Describes what is still uneven in a cluster in which no group has to move.
pub(super) fn imbalance(status: &Status, has_advice: bool) -> Option<String> {
    if has_advice {
        return Some(format!("{EVEN_SHARES}, but load or memory use is uneven"));
    }
    status.imbalance().map(|line| format!("{EVEN_SHARES}, but {line}"))
}

/// What would move, in addition to the groups that are already moving.
pub(super) fn plan(plan: &Plan, status: &Status) -> String {
    let moving = status.groups.moving;
    let under_way = match moving {
        0 => String::new(),
        some => format!("{} already migrating\n", plural(some.into(), "group", "groups")),
    };
    if plan.groups == 0 && !plan.swaps.is_empty() {
        let about = match imbalance(status, plan.has_advice()) {
            Some(line) if plan.has_advice() => line,
            Some(line) => format!("{line}\nthe latest swaps, newest first"),
            None => format!("{EVEN_SHARES}; the latest swaps, newest first"),
        };
        return format!("{under_way}{about}:\n{}", swaps(plan));
    }
    if plan.groups == 0 {
        if let Some(line) = imbalance(status, false) {
            return format!("{under_way}{line}\n");
        }
        let nothing = if moving == 0 { "the cluster is balanced: nothing" } else { "nothing more" };
        return format!("{under_way}{nothing} would move\n");
    }
    let mut text = under_way;
    let _ = write!(
        text,
        "{} would move, at most {} at a time: {} to sync, {} to hand over\n\n",
        plural(plan.groups.into(), "group", "groups"),
        plan.at_a_time,
        plural(plan.copies.into(), "replica", "replicas"),
        plural(plan.handovers.into(), "primary", "primaries"),
    );
    let head = [
        ("node", Side::Right),
        ("primary of", Side::Right),
        ("after", Side::Right),
        ("groups held", Side::Right),
        ("after", Side::Right),
    ];
    let cells = |share: &super::document::Share| {
        let [[p0, p1], [c0, c1]] = [share.primaries, share.copies];
        [share.id, p0.into(), p1.into(), c0.into(), c1.into()].map(|n| n.to_string()).to_vec()
    };
    let rows: Vec<Vec<String>> = plan.nodes.iter().map(cells).collect();
    table(&head, &rows, &mut text);
    text + &swaps(plan)
}

/// The balancer's advised and recent swaps as a table.
fn swaps(plan: &Plan) -> String {
    let list = |nodes: &[u64]| nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let rows = plan.swaps.iter().cloned().map(|swap| {
        let age =
            swap.started_ms.map(|at| crabcache_common::clock::now().0.saturating_sub(at) / 60_000);
        let when = age.map_or("advised".into(), |minutes| format!("{minutes} min ago"));
        vec![when, swap.hot_slots, list(&swap.from), list(&swap.to), swap.cold_slots, swap.reason]
    });
    let head = ["swap", "slots", "nodes before", "after", "in exchange for", "reason"];
    let mut text = String::new();
    if !plan.swaps.is_empty() {
        text.push('\n');
        table(&head.map(|name| (name, Side::Left)), &rows.collect::<Vec<_>>(), &mut text);
    }
    text
}

/// Appends a table whose columns fit their content, two spaces apart.
pub(in crate::cli) fn table(head: &[(&str, Side)], rows: &[Vec<String>], text: &mut String) {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(head.iter().map(|(name, _)| name)).add_rows(rows);
    for (column, (_, side)) in table.column_iter_mut().zip(head) {
        column.set_padding((2, 0)).set_cell_alignment(*side);
    }
    let _ = writeln!(text, "{}", table.trim_fmt());
}

#[cfg(test)]
mod tests {
    use super::{Status, read, text};
    use crabcache_common::vitals::{ClusterFacts, Groups, Member};
    use serde_json::{Value, json};

    /// Replaces some fields of an object.
    fn with(mut object: Value, fields: &Value) -> Value {
        for (name, value) in fields.as_object().expect("an object") {
            object[name] = value.clone();
        }
        object
    }

    fn groups() -> Groups {
        Groups { total: 1024, ..Groups::default() }
    }

    fn node(id: u64, fields: &Value) -> Value {
        let client = json!({
            "address": format!("127.0.0.1:700{id}"), "forward": false, "tls": false,
            "proxy": false, "listener": ""
        });
        let node = json!({
            "id": id, "up": true, "phase": "active", "zone": "", "weight": 1, "incarnation": 1,
            "voter": true, "leader": id == 1, "control": "h:7101", "clients": [client],
            "primaries": 342, "copies": 683, "learners": 0, "slots": [], "databases": [],
            "primary_of_databases": []
        });
        with(node, fields)
    }

    /// The text for a healthy cluster's status in which these fields differ.
    fn shown(fields: &Value) -> String {
        let status = json!({
            "cluster": "0123456789abcdef", "version": 7, "asked": 1, "leader": 1, "lease": true,
            "replication_factor": 2, "nodes": [], "gone": [], "expected": [], "groups": groups(),
            "pinned_groups": Groups::default(), "moves": [], "database_moves": [], "keys": 8,
            "database_0": { "keys": 3, "bytes": 0 }, "databases": [], "sync_databases": [],
            "findings": []
        });
        text(&read(&with(status, fields).to_string()).expect("a status"))
    }

    #[test]
    fn what_an_operator_sees() {
        let groups = Groups { under_replicated: 3, one_copy: 3, moving: 2, ..groups() };
        let member = |node| {
            let clock_ahead_ms = if node == 2 { -61_234 } else { 12 };
            Member { node, up: node != 3, behind_ms: 0, clock_ahead_ms }
        };
        let facts = ClusterFacts {
            is_formed: true,
            asked: Some(1),
            leased: true,
            has_leader: true,
            factor: 2,
            members: [1, 2, 3].map(member).into(),
            groups,
            ..ClusterFacts::default()
        };
        let draining = json!({
            "phase": "draining", "lag": { "records": 12, "ms": 7 }, "clock_ahead_ms": -61_234
        });
        let status = json!({
            "groups": groups,
            "findings": facts.findings(),
            "nodes": [
                node(1, &json!({ "lag": { "records": 0, "ms": 0 }, "clock_ahead_ms": 12 })),
                node(2, &draining),
                node(3, &json!({ "up": false, "learners": 2, "clock_ahead_ms": 12 })),
            ],
            "databases": [{
                "database": 1, "keys": 5, "bytes": 0, "primary": 1, "replicas": [2, 3],
                "separate": false
            }],
            "moves": [
                { "holders": [2, 1], "target": [1, 3] },
                { "holders": [1, 3], "target": [3, 1] },
            ],
        });
        let wanted = "\
cluster 01234567  3 nodes, replication factor 2, topology 7
UNHEALTHY: down: node 3
           3 of 1024 groups are under-replicated
node 2 is on h
node 3 is on h; if it is lost, run `crabcache cluster replace 3` (not on Kubernetes)
clock skew: node 2 is 61 s behind; keys expire by their primary's clock

  node  state     address         zone  raft    primary of  groups held               lag
     1  up        127.0.0.1:7001  -     leader    342  33%          683                 0
     2  draining  127.0.0.1:7002  -     voter     342  33%          683  12 records, 7 ms
     3  DOWN      127.0.0.1:7003  -     voter     342  33%       683 +2                 -

  database  keys     size  primary  replicas
         0     3  0.0 MiB  by slot  by slot
         1     5  0.0 MiB        1  2, 3 (DOWN)
     total     8  0.0 MiB

migrations
      1 group from node 2 to node 3; waiting for node 3
      1 group returning to node 3 as primary; waiting for node 3
";
        assert_eq!(shown(&status), wanted);
    }

    #[test]
    fn one_node_alone_keeps_nothing_twice() {
        let status = json!({ "groups": Groups { one_copy: 1024, ..groups() } });
        assert!(shown(&status).contains("but keys have no replicas"));
    }

    #[test]
    fn copies_for_which_there_are_too_few_nodes_are_not_claimed() {
        let nodes = [1, 2].map(|id| node(id, &json!({})));
        let text = shown(&json!({ "replication_factor": 3, "nodes": nodes }));
        let told = "is on all 2 nodes, which are too few for replication factor 3";
        assert!(text.contains(told), "{text}");
    }

    #[test]
    fn before_there_is_a_cluster_the_reason_is_shown() {
        let status = json!({ "cluster": null, "trouble": "waiting for seed b:1 to respond" });
        assert_eq!(shown(&status), "no cluster yet: waiting for seed b:1 to respond\n");
    }

    #[test]
    fn incomplete_status_is_refused_with_advice() {
        let error = read::<Status>(r#"{"version":7}"#).expect_err("no status").to_string();
        assert!(error.contains("binary of the server's release"), "{error}");
    }
}
