//! Commands that report on all nodes of a cluster.

use std::process::Command;
use testkit::eventually;
use testkit::import::Run;
use testkit::nodes::{Nodes, check_answered};
use testkit::replies::Reply;

#[test]
fn forwarding_port_reports_on_the_whole_cluster() {
    let mut nodes = Nodes::start(3, &["wal.policy=async", "cluster.replication_factor=2"]);
    info_counts_each_key_once(&nodes);
    waitaof_counts_primaries_and_replicas(&nodes);
    backups_contain_the_pinned_databases_of_their_nodes(&nodes);
    different_policies_are_a_finding(&nodes);
    writes_in_other_databases_still_count_after_a_wait(&mut nodes);
}

fn info_counts_each_key_once(nodes: &Nodes) {
    let mut client = nodes.plain(1);
    check_answered(&mut client, &["MSET", "a", "1", "b", "2", "c", "3", "d", "4"], "+OK\r\n");
    for key in ["e", "f"] {
        check_answered(&mut client, &["SET", key, "5", "EX", "9000"], "+OK\r\n");
    }
    // The number of keys with a TTL is exact once the replicas have them.
    eventually("the keys of all nodes", || {
        client.text(&["INFO", "keyspace"]).contains("db0:keys=6,expires=2,avg_ttl=8")
    });
    assert!(client.text(&["INFO", "everything"]).contains("# Keyspace\r\ndb0:keys="));
    // Tools add up the numbers of all nodes on the cluster port.
    for node in 1..=3 {
        let mut own = nodes.client(node);
        let (keys, text) = (own.number(&["DBSIZE"]), own.text(&["INFO", "keyspace"]));
        let shown = text.split_once("db0:keys=").and_then(|it| it.1.split(',').next());
        assert_eq!(shown.unwrap_or("0"), keys.to_string(), "node {node}");
        assert_eq!(nodes.metric(node, "redis_db_keys{db=\"db0\"}"), keys as f64, "node {node}");
    }
}

fn backups_contain_the_pinned_databases_of_their_nodes(nodes: &Nodes) {
    let mut client = nodes.plain(1);
    check_answered(&mut client, &["FLUSHALL"], "+OK\r\n");
    client.check(&["SELECT", "3"], "+OK\r\n");
    check_answered(&mut client, &["MSET", "a", "3", "b", "3"], "+OK\r\n");
    client.check(&["WAITAOF", "1", "1", "0"], "*2\r\n:1\r\n:1\r\n");
    let backup = |number| {
        let (file, port) = (nodes.folder(number).join("backup"), nodes.port(number));
        let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
        command.args(["backup", "--node", "-a", &format!("127.0.0.1:{port}"), "--to"]).arg(&file);
        let out = command.env_clear().output().expect("the binary runs");
        assert!(out.status.success(), "{out:?}");
        let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        let mut verify = Command::new(env!("CARGO_BIN_EXE_crabcache"));
        verify.args(["restore", "--verify-only", "--from"]).arg(file);
        let verified = verify.env_clear().output().expect("the binary runs");
        assert_eq!(verified.status.code(), Some(1));
        let warning = String::from_utf8_lossy(&verified.stderr);
        let stored = &nodes.status(number).expect("a status")["nodes"][usize::from(number) - 1];
        let absent = 1024 - stored["copies"].as_u64().expect("a number");
        assert!(warning.contains(&format!("did not store {absent} of the 1024")), "{warning}");
        assert_eq!(warning.contains("databases 1 to 16"), text.contains("without database 3"));
        (text.contains(": 2 items"), text.contains("without database 3"))
    };
    eventually("the database in every status", || {
        (1..=3).all(|n| nodes.status(n).is_some_and(|all| all["databases"][0]["database"] == 3))
    });
    let mut found = [1, 2, 3].map(backup);
    found.sort_unstable();
    assert_eq!(found, [(false, true), (true, false), (true, false)]);

    for number in 1..=3 {
        let file = nodes.folder(number).join("whole").display().to_string();
        Run::of(&["backup", "--to", &file, "-a", &nodes.port(number).to_string()])
            .expect(0, &[": 2 items, 1040 groups"]);
        Run::of(&["restore", "--verify-only", "--from", &file]).expect(0, &["is complete"]);
    }
}

fn different_policies_are_a_finding(nodes: &Nodes) {
    let set = |node| {
        nodes.client(node).check(&["CONFIG", "SET", "maxmemory-policy", "noeviction"], "+OK\r\n");
    };
    let metric = "crabcache_finding{code=\"policies_differ\",level=\"attention\"} 1";
    set(1);
    eventually("the finding", || {
        nodes.page(2, "/metrics").contains(metric)
            && nodes.page(2, "/v1/findings").contains("node 1 has noeviction, node 2 has auto")
    });
    [2, 3].into_iter().for_each(set);
    let set_quota = |node| {
        nodes.client(node).check(&["CONFIG", "SET", "databases.max_memory", "1=32MiB"], "+OK\r\n");
    };
    set_quota(1);
    eventually("the finding about quotas", || {
        nodes.page(2, "/v1/findings").contains("node 1 has 1=32MiB, node 2 has no quotas")
    });
    [2, 3].into_iter().for_each(set_quota);
    eventually("its end", || !nodes.page(2, "/metrics").contains(metric));
}

fn waitaof_counts_primaries_and_replicas(nodes: &Nodes) {
    let mut client = nodes.plain(1);
    check_answered(&mut client, &["MSET", "a", "7", "b", "7", "c", "7"], "+OK\r\n");
    client.check(&["WAITAOF", "1", "1", "0"], "*2\r\n:1\r\n:1\r\n");
    // There is no second replica, so this ends with its timeout.
    client.send_command(&["WAITAOF", "1", "2", "200"]);
    client.skip(2);
    assert_ne!(client.line(), ":2");
    // In a script they wait neither for replicas nor for the shard that the script holds.
    let script = "redis.call('SET', KEYS[1], 8)
        return {redis.call('WAIT', 2, 0), redis.call('WAITAOF', 1, 2, 0)}";
    let nothing = "*2\r\n:0\r\n*2\r\n:0\r\n:0\r\n";
    nodes.plain(1).check(&["EVAL", script, "1", "a"], nothing);
    eventually("WAIT in a script counts the replica", || {
        let mut client = nodes.plain(1);
        client.send_command(&["EVAL", "return redis.call('WAIT', 2, 0)", "0"]);
        client.line() == ":1"
    });
}

/// Kills the node without a copy of database 3, so that only groups of database 0 lose a replica.
fn writes_in_other_databases_still_count_after_a_wait(nodes: &mut Nodes) {
    let database = &nodes.status(1).expect("a status")["databases"][0];
    let [primary, replica] = [&database["primary"], &database["replicas"][0]]
        .map(|node| node.as_u64().expect("a node") as u16);
    let (mut writer, mut other) = (nodes.plain(primary), nodes.plain(primary));
    let keys: Vec<String> = (0..200).map(|number| format!("k{number}")).collect();
    let pairs = keys.iter().flat_map(|key| [key.as_str(), "1"]);
    check_answered(&mut writer, &["MSET"].into_iter().chain(pairs).collect::<Vec<_>>(), "+OK\r\n");
    writer.check(&["WAIT", "1", "0"], ":1\r\n");
    nodes.kill(6 - primary - replica);

    writer.check(&["SELECT", "3"], "+OK\r\n");
    other.check(&["SELECT", "3"], "+OK\r\n");
    eventually("groups without a replica", || writer.number(&["WAIT", "1", "50"]) == 0);
    other.check(&["WAIT", "1", "0"], ":1\r\n");
    other.check(&["WAITAOF", "1", "1", "0"], "*2\r\n:1\r\n:1\r\n");
    writer.send_command(&["WAITAOF", "1", "1", "300"]);
    writer.skip(2);
    assert_eq!(writer.line(), ":0");
}

#[test]
fn a_node_that_is_loading_its_data_reports_cluster_mode() {
    let mut nodes = Nodes::start(1, &["wal.policy=async", "cluster.replication_factor=1"]);
    nodes.kill(1);
    // Opening this file blocks, so the node never finishes loading.
    let endless = nodes.folder(1).join("data/wal/00000000000000000099.wal");
    assert!(Command::new("mkfifo").arg(endless).status().expect("mkfifo runs").success());
    nodes.start_one(1);
    let listens = |port| std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
    eventually("open ports", || listens(nodes.port(1)) && listens(nodes.forward_port(1)));
    for (mut client, mode) in [(nodes.client(1), "cluster"), (nodes.plain(1), "standalone")] {
        assert!(client.run(&["HELLO", "2"]).array().contains(&Reply::bulk(mode)), "{mode}");
        assert!(client.text(&["INFO", "server"]).contains(&format!("redis_mode:{mode}")));
    }
    for words in [["CLUSTER", "SLOTS"], ["CRABCACHE", "STATUS"]] {
        nodes.client(1).check(&words, "-LOADING ");
    }
}
