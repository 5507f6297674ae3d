//! Values larger than the backlog, and databases larger than the staging buffer.

use crate::synchronous::select;
use std::thread;
use testkit::nodes::{Nodes, answered};
use testkit::{Client, dataset, eventually};

const MIB: usize = 1 << 20;
const DATASET_KEYS: usize = 200;
/// Keys per MiB of filling.
const KEYS_PER_MIB: usize = 128;
const DROPPED: &str = "dropping an outdated replica";

/// Three nodes, of which node 1 leads the pinned databases. Database 1 has the dataset, and `mib`
/// of filling.
fn start(settings: &[&str], cluster_settings: &[&str], mib: usize) -> Nodes {
    let nodes = Nodes::start(3, settings);
    nodes.hurry();
    nodes.operate(1, &["move", "--db", "16", "--to", "1"]);
    for setting in cluster_settings {
        eventually(setting, || nodes.try_operate(1, &["config", "set", setting]).status.success());
    }
    nodes.until_well();
    let (mut client, value) = (nodes.plain(1), "f".repeat(MIB / KEYS_PER_MIB));
    dataset::write_keys(&mut client, 1, DATASET_KEYS);
    for part in 0..mib {
        let keys: Vec<_> = (0..KEYS_PER_MIB).map(|i| format!("fill:{part}:{i}")).collect();
        let pairs = keys.iter().flat_map(|key| [key.as_str(), &value]);
        write(&mut client, &["MSET"].into_iter().chain(pairs).collect::<Vec<_>>());
    }
    nodes
}

/// Repeats a write while a synchronous database waits for its replicas.
fn write(client: &mut Client, words: &[&str]) {
    eventually("a write", || {
        let reply = answered(client, words);
        assert!(reply == "+OK" || reply.starts_with("-NOREPLICAS"), "{reply}");
        reply == "+OK"
    });
}

fn items(nodes: &Nodes, node: u16) -> usize {
    nodes.metric(node, "crabcache_items") as usize
}

/// How many full syncs of a pinned database a node has begun. Needs `log.level=debug`.
pub(crate) fn full_syncs(nodes: &Nodes, node: u16, database: u16) -> usize {
    let (log, group) = (nodes.said(node), 1023 + database);
    let fields = [format!("group={group}"), format!("\"group\":{group}")];
    let syncs = log.lines().filter(|line| line.contains("starting a full sync"));
    syncs.filter(|line| fields.iter().any(|field| line.contains(field))).count()
}

/// Pushes all earlier records out of node 1's backlog.
fn overrun_backlog(nodes: &Nodes) {
    let (mut client, value) = (select(nodes, 1, "2"), "o".repeat(MIB / KEYS_PER_MIB));
    for _ in 0..20 {
        client.send_all(&[["SET", "overrun", &value]; KEYS_PER_MIB]);
        client.expect("+OK\r\n".repeat(KEYS_PER_MIB));
    }
    answered(&mut client, &["DEL", "overrun"]);
}

fn restart_without_disk(nodes: &mut Nodes, node: u16) {
    nodes.kill(node);
    std::fs::remove_dir_all(nodes.folder(node).join("data")).expect("a directory");
    nodes.start_one(node);
}

fn check_database(nodes: &Nodes, mib: usize) {
    let mut client = nodes.plain(2);
    assert_eq!(dataset::intact_keys(&mut client, 1, DATASET_KEYS), DATASET_KEYS);
    let size = answered(&mut client, &["DBSIZE"]);
    assert!(
        size[1..].parse().is_ok_and(|keys: usize| keys >= DATASET_KEYS + mib * KEYS_PER_MIB),
        "{size}"
    );
}

#[test]
fn large_writes_cause_no_full_sync_and_survive_the_loss_of_the_primary() {
    let mut nodes =
        start(&["memory.max_memory=600MiB", "log.level=debug"], &["sync_databases=1"], 20);
    let (before, value) = (full_syncs(&nodes, 1, 1), "v".repeat(64 * MIB));
    let large = &value[..20 * MIB];
    thread::scope(|scope| {
        // Database 2 is asynchronous, and node 2 forwards.
        for (node, database) in [(1, "1"), (1, "2"), (1, "2"), (2, "1")] {
            let nodes = &nodes;
            scope.spawn(move || {
                for _ in 0..3 {
                    // A new connection has not been delayed for an earlier write.
                    write(&mut select(nodes, node, database), &["SET", "large", large]);
                    write(&mut select(nodes, node, "1"), &["SET", "small", "v"]);
                }
            });
        }
    });
    let mut client = select(&nodes, 1, "2");
    let set = |key| vec!["SET", key, large];
    client.send_all(&[vec!["MULTI"], set("a"), set("b"), vec!["EXEC"]]);
    client.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n");
    let mut client = select(&nodes, 1, "1");
    if cfg!(feature = "scripts") {
        let script = "for i = 1, 3000 do redis.call('SET', i, ARGV[1]) end return {ok = 'OK'}";
        write(&mut client, &["EVAL", script, "0", &value[..8000]]);
    }
    write(&mut client, &["SET", "large", &value]);
    assert_eq!(full_syncs(&nodes, 1, 1), before);
    restart_without_disk(&mut nodes, 1);
    check_database(&nodes, 20);
    assert_eq!(
        answered(&mut select(&nodes, 2, "1"), &["STRLEN", "large"]),
        format!(":{}", 64 * MIB)
    );
}

#[test]
fn a_full_sync_ends_under_continuing_large_writes() {
    let settings = ["memory.max_memory=300MiB", "cluster.replication_factor=3", "log.level=debug"];
    let mut nodes = start(&settings, &["resync_rate=1MiB"], 20);
    let before = full_syncs(&nodes, 1, 1);
    restart_without_disk(&mut nodes, 3);
    eventually("the full sync", || full_syncs(&nodes, 1, 1) > before);
    eventually("a part of it", || items(&nodes, 3) > 3 * KEYS_PER_MIB);
    let (mut client, value) = (select(&nodes, 1, "1"), "v".repeat(20 * MIB));
    // Different keys, so that some are behind the cursor of the walk.
    let has_ended = (0..100).any(|i| {
        write(&mut client, &["SET", &format!("large:{i}"), &value]);
        answered(&mut client, &["DEL", &format!("large:{i}")]);
        items(&nodes, 3) >= DATASET_KEYS + 20 * KEYS_PER_MIB
    });
    assert!(has_ended);
    client.check(&["WAIT", "2", "60000"], ":2\r\n");
    assert_eq!(full_syncs(&nodes, 1, 1), before + 1);
}

/// Both replicas need a full sync, during which the primary is lost. Returns how many of them have
/// dropped their data by then.
fn lose_the_primary_of_outdated_replicas(max_memory: &str) -> usize {
    let settings = [max_memory, "cluster.replication_factor=3", "wal.policy=async"];
    let mut nodes = start(&settings, &[], 40);
    let all = DATASET_KEYS + 40 * KEYS_PER_MIB;
    eventually("complete replicas", || [2, 3].iter().all(|node| items(&nodes, *node) >= all));
    nodes.operate(1, &["config", "set", "resync_rate=1KiB"]);
    for node in [2, 3] {
        nodes.stop(node);
        write(&mut select(&nodes, 1, "1"), &["SET", "missed", "v"]);
        overrun_backlog(&nodes);
        nodes.start_one(node);
        eventually("its return", || nodes.status(node).is_some_and(|it| it["lease"] == true));
    }
    nodes.operate(1, &["config", "set", "resync_rate=32MiB"]);
    eventually("the full syncs", || {
        [2, 3].iter().any(|node| (all * 2 / 3..all).contains(&items(&nodes, *node)))
            || nodes.is_well(1)
    });
    restart_without_disk(&mut nodes, 1);
    // Outdated replicas do not take over by themselves.
    eventually("a recovered database", || {
        nodes.try_operate(2, &["recover", "--accept-data-loss"]);
        nodes.status(2).is_some_and(|it| it["pinned_groups"]["without_primary"] == 0)
            && nodes.status(1).is_some_and(|it| it["lease"] == true)
    });
    let dropped = [2, 3].into_iter().filter(|node| nodes.said(*node).contains(DROPPED)).count();
    check_database(&nodes, 40);
    dropped
}

#[test]
fn full_replicas_are_rebuilt_one_at_a_time() {
    assert!(lose_the_primary_of_outdated_replicas("memory.max_memory=64MiB") >= 1);
}

#[test]
fn a_full_sync_is_staged_in_free_memory() {
    assert_eq!(lose_the_primary_of_outdated_replicas("memory.max_memory=256MiB"), 0);
}

#[test]
fn a_full_replica_that_min_isr_keeps_in_sync_is_rebuilt() {
    let mut nodes = start(&["wal.policy=sync"], &["sync_databases=1", "min_isr=3"], 40);
    let mut client = select(&nodes, 1, "1");
    // The lease outlasts the replica, so this write is executed but cannot commit.
    nodes.kill(3);
    client.send_command(&["SET", "missed", "v"]);
    let all = DATASET_KEYS + 40 * KEYS_PER_MIB;
    overrun_backlog(&nodes);
    // Running nodes would keep the uncommitted record for the replica.
    [1, 2].into_iter().for_each(|node| nodes.kill(node));
    [1, 2].into_iter().for_each(|node| nodes.start_one(node));
    eventually("their return", || {
        let has_returned = |node| nodes.status(node).is_some_and(|it| it["lease"] == true);
        [1, 2].into_iter().all(|node| has_returned(node) && items(&nodes, node) > all)
    });
    nodes.start_one(3);
    eventually("the rebuild", || (1..=3).any(|node| nodes.said(node).contains(DROPPED)));
    check_database(&nodes, 40);
}
