//! `crabcache cluster config` and CONFIG SET with the settings that all nodes share.

use crabcache_common::config::{KEYS, Scope};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, TcpStream};
use testkit::acl::{as_user, ask, ok};
use testkit::database_scenarios::check;
use testkit::nodes::Nodes;
use testkit::{Client, eventually};

/// A value other than the default for every shared setting, as CONFIG GET shows it.
const VALUES: &[(&str, &str)] = &[
    ("server.acl_log_len", "7"),
    ("server.max_clients", "500"),
    ("server.idle_timeout", "1h"),
    ("server.partial_timeout", "2m"),
    ("server.auth_timeout", "3m"),
    ("server.write_timeout", "4m"),
    ("server.output_limit", "2MiB"),
    ("server.subscriber_limit", "3MiB"),
    ("server.tracking_keys", "1234"),
    ("server.keyspace_events", "xE"),
    ("server.query_limit", "5MiB"),
    ("server.validation", "strict"),
    ("server.script_time", "9s"),
    ("server.stop_writing_scripts", "true"),
    ("server.migrate_targets", "127.0.0.1:1,127.0.0.1:2"),
    ("server.tcp_keepalive", "6m"),
    ("guard.allow", "10.0.0.0/8"),
    ("guard.deny", "10.1.0.0/16,10.2.0.0/16"),
    ("guard.connections_per_address", "400"),
    ("guard.trusted_proxies", "10.3.0.0/16"),
    ("guard.rate_per_address", "100000"),
    ("guard.wait", "2s"),
    ("guard.audit", "off"),
    ("memory.max_memory", "80MiB"),
    ("memory.max_items", "100000"),
    ("memory.policy", "noeviction"),
    ("memory.keep_prefixes", "session:"),
    ("memory.compression", "false"),
    ("memory.stream_block_entries", "10"),
    ("databases.policy", "1=allkeys-lru,2=volatile-ttl"),
    ("databases.max_memory", "3=8MiB"),
    ("cluster.leave_wait", "7s"),
    ("cluster.routing", "forward"),
    ("cluster.replica_staleness_max", "3s"),
    ("slowlog.threshold", "5ms"),
    ("slowlog.max_len", "11"),
    ("slowlog.latency", "250ms"),
    ("metrics.redis_compat", "false"),
    ("insight.enabled", "false"),
    ("insight.prefixes", "a:,b:"),
];

/// The test kit gives each node a memory limit, which would override the cluster's.
fn start(nodes: &mut Nodes, number: u16) {
    nodes.start_program(number, &testkit::binary(), &["memory.max_memory"]);
    // Of the two ports that the tests use, this one opens last.
    let port = nodes.forward_port(number);
    eventually("a listening node", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok());
}

fn value(client: &mut Client, name: &str) -> String {
    client.send_command(&["CONFIG", "GET", name]);
    client.skip(4);
    client.line()
}

/// Whether a node has all of [`VALUES`].
fn has_values(nodes: &Nodes, number: u16) -> bool {
    let mut client = nodes.client(number);
    VALUES.iter().all(|(name, wanted)| value(&mut client, name) == *wanted)
}

/// Runs `cluster config` on node 1, and returns whether it succeeded and what it printed.
fn config(nodes: &Nodes, words: &str) -> (bool, String) {
    let words: Vec<&str> = ["config"].into_iter().chain(words.split_whitespace()).collect();
    let done = nodes.try_operate(1, &words);
    (done.status.success(), String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into())
}

#[track_caller]
fn expect(nodes: &Nodes, words: &str, succeeds: bool, text: &str) {
    let (succeeded, printed) = config(nodes, words);
    let printed = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(succeeded == succeeds && printed.contains(text), "{words}: {printed}");
}

#[test]
fn every_shared_setting_reaches_all_nodes_and_survives_restarts() {
    let shared = KEYS.iter().filter(|key| key.scope == Scope::Cluster).map(|key| key.name);
    assert_eq!(BTreeSet::from_iter(shared), VALUES.iter().map(|it| it.0).collect());
    let mut nodes = Nodes::prepare(4, &["cluster.join=certificate"], (0, ""));
    nodes.set_for_all(&format!("cluster.seeds={}", nodes.control_addresses()[..3].join(",")));
    (1..=3).for_each(|number| start(&mut nodes, number));
    eventually("a healthy cluster", || (1..=3).all(|number| nodes.is_well(number)));
    for (name, wanted) in VALUES {
        assert_ne!(value(&mut nodes.client(1), name), *wanted, "{name}");
    }
    assert!(nodes.page(2, "/metrics").contains("\nredis_"));

    nodes.stop(3);
    let pairs: Vec<String> = VALUES.iter().map(|(name, value)| format!("{name}={value}")).collect();
    expect(&nodes, &format!("set {}", pairs.join(" ")), true, "3 did not confirm");
    eventually("the values on the running nodes", || {
        has_values(&nodes, 1) && has_values(&nodes, 2)
    });
    assert!(!nodes.page(2, "/metrics").contains("\nredis_"));

    // One node was down, and the other is new. Neither serves before it obeys the settings.
    for number in [3, 4] {
        start(&mut nodes, number);
        let mut client = nodes.plain(number);
        eventually("a node that serves", || ask(&mut client, "SET a 1") == "+OK");
        assert!(has_values(&nodes, number), "node {number}");
    }

    let copy = |nodes: &Nodes, number| nodes.folder(number).join("data/cluster-settings.toml");
    eventually("copies on disk", || (1..=4).all(|number| copy(&nodes, number).exists()));
    (1..=4).for_each(|number| nodes.kill(number));
    // Alone, a node has only its copy. Without that, it has only Raft.
    start(&mut nodes, 1);
    assert!(has_values(&nodes, 1));
    std::fs::remove_file(copy(&nodes, 2)).expect("the copy");
    (2..=4).for_each(|number| start(&mut nodes, number));
    eventually("the values after a restart", || (1..=4).all(|number| has_values(&nodes, number)));
}

#[test]
fn a_cluster_that_forms_again_keeps_its_settings() {
    let mut nodes = Nodes::steady();
    expect(&nodes, "set maxmemory-policy=noeviction", true, "changed");
    let data = [1, 2, 3].map(|number| nodes.folder(number).join("data"));
    eventually("copies on disk", || {
        data.iter().all(|it| it.join("cluster-settings.toml").exists())
    });
    (1..=3).for_each(|number| nodes.kill(number));
    // The first two nodes have outdated copies, as if they had been down during that change.
    for copy in data[..2].iter().map(|it| it.join("cluster-settings.toml")) {
        let text = std::fs::read_to_string(&copy).expect("the copy");
        let text = text.replace("noeviction", "allkeys-lru").replace("version = 1", "version = 0");
        std::fs::write(copy, text).expect("the copy");
    }
    data.iter().for_each(|it| std::fs::remove_dir_all(it.join("control")).expect("the store"));
    // This limit is too low for the nodes' shards, as if it had been set before they joined.
    for copy in data.map(|it| it.join("cluster-settings.toml")) {
        let text = std::fs::read_to_string(&copy).expect("the copy");
        std::fs::write(copy, text + "\"memory.max_items\" = \"2\"\n").expect("the copy");
    }
    nodes.set_for_all("memory.shards=4");
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    assert_eq!(value(&mut nodes.client(1), "memory.max_items"), "4");
    eventually("the imported setting", || {
        config(&nodes, "get memory.policy").1.contains("noeviction  cluster")
    });
}

#[test]
fn local_values_override_and_bad_changes_reach_no_node() {
    let nodes = Nodes::start_with(3, &[], (2, "slowlog.max_len=1"));
    let values = |name| [1, 2, 3].map(|number| value(&mut nodes.client(number), name));
    expect(&nodes, "set slowlog-max-len=2 linger=9s", true, "unchanged on node 2");
    ok(&mut nodes.client(3), "CONFIG SET slowlog-max-len 3");
    // A change of another setting leaves both local values alone.
    expect(&nodes, "set timeout=3600", true, "changed");
    eventually("the timeout", || values("server.idle_timeout") == ["1h"; 3]);
    assert_eq!(values("slowlog.max_len"), ["2", "1", "3"]);
    let row = "slowlog.max_len 2 cluster node 2: 1 (variable or argument); node 3: 3 (CONFIG SET)";
    expect(&nodes, "", true, row);
    expect(&nodes, "get linger guard.w*", true, "linger 9s guard.wait 1s default");
    expect(&nodes, "", true, "linger 9s cluster");
    let (_, json) = config(&nodes, "get linger --json");
    assert!(json.contains(r#""settings":{"linger":"9s"}"#) && !json.contains("slowlog"), "{json}");
    expect(&nodes, "set slowlog.max_len=2", true, "changed");
    eventually("the same value again", || values("slowlog.max_len") == ["2", "1", "2"]);

    // These connections would keep the operator out of a node with one client.
    let _others = [1, 1].map(|number| {
        let mut client = nodes.client(number);
        assert_eq!(ask(&mut client, "PING"), "+PONG");
        client
    });
    for (bad, reason) in [
        ("memory.policy=oldest", "\"noeviction\""),
        ("lease=1ms", "at least 4 heartbeats"),
        ("slowlog.treshold=1s", "did you mean slowlog.threshold?"),
        ("server.port=1", "a setting of each node"),
        ("appendonly=yes", "wal.policy is a setting of each node"),
        ("maxmemroy=1gb", "did you mean memory.max_memory?"),
        ("server.requirepass=hunter2", "ACL SETUSER"),
        ("memory.max_items=2", "must be at least 4"),
        ("databases.max_memory=1=1GiB", "memory.max_memory is only 64 MiB"),
        ("maxclients=1", "lock you out"),
        ("server.idle_timeout=1ms", "use --force"),
    ] {
        expect(&nodes, &format!("set slowlog.max_len=4 linger=1s {bad}"), false, reason);
    }
    assert_eq!(values("slowlog.max_len"), ["2", "1", "2"]);
    expect(&nodes, "get linger", true, "linger 9s");
    assert!((1..=3).all(|number| !nodes.said(number).contains("hunter2")));
    expect(&nodes, "set server.auth_timeout=1ms --force", true, "changed");

    expect(&nodes, "unset slowlog.max_len linger", true, "changed");
    eventually("the default", || values("slowlog.max_len") == ["128", "1", "128"]);
    expect(&nodes, "", true, "linger 30s default");
}

/// Three nodes without memory limits of their own, of which one may have a `special` setting.
fn start_three(special: (u16, &str)) -> Nodes {
    let mut nodes = Nodes::prepare(3, &[], special);
    (1..=3).for_each(|number| start(&mut nodes, number));
    nodes.until_well();
    nodes.steady_from_now();
    nodes
}

#[track_caller]
fn refused(client: &mut Client, line: &str, reason: &str) {
    let reply = ask(client, line);
    assert!(reply.starts_with("-ERR CONFIG SET failed") && reply.contains(reason), "{reply}");
}

#[test]
fn config_set_on_a_forwarding_port_is_in_force_everywhere_and_lasts() {
    let mut nodes = start_three((0, ""));
    // It replaces what was set on a single node, and accepts settings that do not change.
    ok(&mut nodes.client(3), "CONFIG SET maxmemory-policy volatile-ttl");
    let pairs = VALUES.iter().map(|(name, value)| format!("{name} {value}"));
    let line = format!("CONFIG SET databases 16 {}", Vec::from_iter(pairs).join(" "));
    ok(&mut nodes.plain(1), &line);
    assert!((1..=3).all(|number| has_values(&nodes, number)));

    let revision = |nodes: &Nodes| nodes.status(2).expect("a status")["revision"].clone();
    let before = revision(&nodes);
    ok(&mut nodes.plain(2), "CONFIG SET notify-keyspace-events Ex MAXMEMORY-POLICY noeviction");
    assert_eq!(revision(&nodes), before, "a repeated command needs no Raft entry");

    (1..=3).for_each(|number| nodes.kill(number));
    (1..=3).for_each(|number| start(&mut nodes, number));
    eventually("the values after a restart", || (1..=3).all(|number| has_values(&nodes, number)));
}

#[test]
fn config_set_changes_all_nodes_or_none() {
    let mut nodes = start_three((2, "slowlog.max_len=1"));
    let values = |nodes: &Nodes, name| [1, 2, 3].map(|it| value(&mut nodes.client(it), name));
    let (client, mut other) = (&mut nodes.plain(1), nodes.client(1));
    assert_eq!(ask(&mut other, "PING"), "+PONG");
    let log = nodes.folder(1).join("audit.log");
    for (bad, reason) in [
        ("slowlog-max-len 2", "of node 2 override slowlog.max_len"),
        ("lua-time-limit soon", "couldn't be parsed"),
        ("maxmemory 1", "send CONFIG SET to its server.port"),
        ("memory.max_items 2", "must be at least 4"),
        ("maxclients 1", "config set --force"),
        ("cluster.replication_factor 3", "crabcache cluster config set"),
        (&format!("guard.audit_file {}", log.display()), "a command of its own"),
    ] {
        refused(client, &format!("CONFIG SET timeout 900 {bad}"), reason);
    }
    ok(client, "ACL SETUSER app on >pw ~* +@all -acl");
    let app = &mut as_user(nodes.plain(3), "app");
    assert!(ask(app, "CONFIG SET timeout 900 guard.audit off").starts_with("-NOPERM"));
    assert_eq!(values(&nodes, "timeout"), ["0"; 3]);
    ok(app, "CONFIG SET slowlog-max-len 1");
    assert_eq!(values(&nodes, "slowlog-max-len"), ["1"; 3]);

    let both = "MULTI|CONFIG SET timeout 800|CONFIG SET timeout 900|CONFIG GET timeout|EXEC";
    check(client, both, "+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|+OK|*2|$7|timeout|$3|900");
    assert_eq!(values(&nodes, "timeout"), ["900"; 3]);

    // Applications that start at the same time keep each other's policies, also that of database 0.
    std::thread::scope(|scope| {
        for number in 1..=3 {
            let mut client = nodes.plain(number);
            scope.spawn(move || {
                ok(&mut client, &format!("SELECT {number}"));
                ok(&mut client, "CONFIG SET maxmemory-policy volatile-ttl");
            });
        }
    });
    ok(client, "CONFIG SET maxmemory-policy allkeys-lru");
    for (database, policy) in ["allkeys-lru", "volatile-ttl", "volatile-ttl", "volatile-ttl"]
        .into_iter()
        .chain(["noeviction"])
        .enumerate()
    {
        ok(app, &format!("SELECT {database}"));
        assert_eq!(value(app, "maxmemory-policy"), policy, "database {database}");
    }

    (2..=3).for_each(|number| nodes.kill(number));
    let reply = ask(client, "CONFIG SET timeout 700");
    // Which error it is depends on whether the node led, and has noticed the loss.
    let errors = [
        "-ERR CONFIG SET failed - the cluster cannot change without a majority",
        "-TRYAGAIN settings cannot be changed now",
        "-UNCERTAIN the change of the settings may or may not be stored",
    ];
    assert!(errors.iter().any(|error| reply.starts_with(error)), "{reply}");
    assert_eq!(value(client, "timeout"), "900");
}

#[test]
fn config_get_returns_the_settings_of_the_cluster_instead_of_the_file() {
    let mut nodes = Nodes::start(2, &["cluster.sync_databases="]);
    nodes.operate(1, &["config", "set", "join=certificate", "lost_group_after=2m"]);
    nodes.stop(2);
    let own = ["cluster.sync_databases=16", "cluster.replication_factor=3"].map(String::from);
    nodes.start_with_more(2, &own);
    nodes.until_well();
    let client = &mut nodes.client(2);
    for (name, in_force) in [
        ("replication", "async"),
        ("replication_factor", "2"),
        ("sync_databases", ""),
        ("lost_group_after", "2m"),
        ("join", "certificate"),
    ] {
        assert_eq!(value(client, &format!("cluster.{name}")), in_force, "{name}");
    }
    let in_file = cluster::control::SETTINGS.iter().filter(|row| row.is_in_file);
    assert_eq!(in_file.count(), 5, "CONFIG GET must report each of them");
    refused(client, "CONFIG SET cluster.sync_databases 16", "crabcache cluster config set");
}
