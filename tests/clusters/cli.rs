//! `crabcache cluster` from outside: what it prints and how it ends, against a real node whose
//! cluster is a control state in the test's own hands.

use crate::cluster_desk;

use crate::cluster_world::World;
use cluster::control::{Change, ControlCommand, GroupChange, Outcome};
use cluster::node::{ClusterId, Phase};
use cluster::slot::Group;
use cluster_desk::{Desk, node, registration};
use crabcache_common::security::{Authority, JoinToken};
use socket2::{Domain, Socket, Type};
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;

#[test]
fn status_shows_who_keeps_what() {
    let desk = Desk::start(3, 0);
    let text = desk.well(&["status"]);
    assert!(text.starts_with("cluster 00000000  3 nodes, replication factor 2"), "{text}");
    assert!(text.contains("\nhealthy: every group has a primary and all its replicas\n"), "{text}");
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines.iter().all(|line| line.chars().count() <= 90), "{text}");
    let rows = lines.iter().filter(|line| line.contains("127.0.0.1:")).count();
    assert_eq!(rows, 3, "{text}");
    assert!(text.contains("leader") && text.contains(" z2 "), "{text}");
    let json: serde_json::Value =
        serde_json::from_str(&desk.well(&["status", "--json"])).expect("JSON");
    assert_eq!(json["nodes"].as_array().map(Vec::len), Some(3));
    let primaries =
        json["nodes"].as_array().expect("it works").iter().map(|n| n["primaries"].as_u64());
    assert_eq!(primaries.map(Option::unwrap).sum::<u64>(), 1024);
    assert_eq!(json["groups"]["without_primary"], 0);
}

#[test]
fn a_node_that_is_down_is_seen_first() {
    let desk = Desk::start(3, 1);
    let text = desk.unwell();
    assert!(text.contains("UNHEALTHY: "), "{text}");
    assert!(
        text.contains("groups are under-replicated") && text.contains("down: node 3"),
        "{text}"
    );
}

#[test]
fn drain_empties_and_undrain_gives_back() {
    let desk = Desk::start(3, 0);
    let text = desk.well(&["drain", "2"]);
    let told = "node 2 is drained; `crabcache cluster undrain 2` moves groups back to it\n";
    assert!(text.ends_with(told), "{text}");
    assert!(desk.state().groups().all(|(_, config)| !config.is_holder(node(2))));
    // Again, as after an interruption.
    assert!(desk.well(&["drain", "2"]).starts_with("node 2 is already draining\n"));
    let text = desk.well(&["undrain", "2"]);
    assert!(text.ends_with("the cluster is balanced\n"), "{text}");
    let own =
        desk.state().groups().filter(|(_, c)| c.primary.is_some_and(|p| p.node == node(2))).count();
    assert!((341..=342).contains(&own), "{own}");
}

#[test]
fn who_waits_for_shares_waits_for_groups_that_have_not_begun_to_move() {
    let desk = Desk::start(3, 0);
    desk.well(&["drain", "2"]);
    desk.fake.stuck.store(true, Ordering::Relaxed);
    let mut run = desk.command(&["undrain", "2"]).stderr(Stdio::piped()).spawn().expect("it runs");
    let mut told = BufReader::new(run.stderr.take().expect("a pipe")).lines();
    let line = told.next().expect("a line").expect("text");
    assert!(line.ends_with(" groups still to move"), "{line}");
    desk.fake.stuck.store(false, Ordering::Relaxed);
    assert!(run.wait().expect("ended").success());
    let kept = desk.state().groups().filter(|(_, config)| config.is_holder(node(2))).count();
    assert!((682..=683).contains(&kept), "{kept}");
}

#[test]
fn remove_takes_a_node_off_the_list_and_may_be_repeated() {
    let desk = Desk::start(3, 0);
    let begun = desk.well(&["remove", "3", "--no-wait"]);
    assert!(begun.contains("node 3 is moving its groups to other nodes"), "{begun}");
    assert_eq!(desk.state().nodes[&node(3)].phase, Phase::Leaving);
    let text = desk.well(&["remove", "3"]);
    assert!(text.ends_with("node 3 was removed; you can stop its process\n"), "{text}");
    assert_eq!(desk.state().nodes[&node(3)].phase, Phase::Gone);
    assert_eq!(desk.well(&["remove", "3"]), "node 3 was removed\n");
    let refused = desk.refused(&["drain", "3"]);
    assert_eq!(refused, "crabcache: node 3 was removed: restart it to join again\n");
}

#[test]
fn a_removal_that_is_interrupted_goes_on_or_is_taken_back() {
    let desk = Desk::start(3, 0);
    desk.fake.stuck.store(true, Ordering::Relaxed);
    let mut child = desk.command(&["remove", "3"]).stderr(Stdio::piped()).spawn().expect("it runs");
    let mut told = BufReader::new(child.stderr.take().expect("a pipe")).lines();
    let line = told.next().expect("a line").expect("text");
    assert!(line.starts_with("node 3 has 683 of 683 replicas left"), "{line}");
    child.kill().expect("killed");
    child.wait().expect("ended");
    assert_eq!(desk.state().nodes[&node(3)].phase, Phase::Leaving);
    // What was begun is taken back, or begun again, or gone on with.
    desk.well(&["undrain", "3", "--no-wait"]);
    assert_eq!(desk.state().nodes[&node(3)].phase, Phase::Active);
    desk.well(&["remove", "3", "--no-wait"]);
    assert!(desk.well(&["remove", "3", "--no-wait"]).contains("is already being removed"));
    desk.fake.stuck.store(false, Ordering::Relaxed);
    let text = desk.well(&["remove", "3"]);
    assert!(text.ends_with("node 3 was removed; you can stop its process\n"), "{text}");
}

#[test]
fn refusals_say_what_to_do() {
    let desk = Desk::start(2, 0);
    assert!(
        desk.refused(&["drain", "9"]).contains("unknown node 9; the cluster's nodes are 1, 2\n")
    );
    let few = desk.refused(&["remove", "2"]);
    assert!(
        few.contains("only 1 would be left for replication factor 2") && few.contains("--force"),
        "{few}"
    );
    let forced = desk.well(&["remove", "2", "--force"]);
    assert!(forced.contains("replication factor will be 1 instead of 2"), "{forced}");
    let last = desk.refused(&["remove", "1", "--force"]);
    assert!(last.contains("the last node with data cannot be drained"), "{last}");
    let up = desk.refused(&["forget", "1"]);
    assert!(up.contains("node 1 is up and stores 1024 groups"), "{up}");
    let up = desk.refused(&["failover", "1"]);
    assert!(up.contains("drain it to avoid data loss"), "{up}");
}

#[test]
fn what_only_a_lost_node_has_is_not_given_up_unasked() {
    let desk = Desk::start(2, 1);
    // Node 1 falls out of a group of node 2's, which then dies.
    let state = desk.state();
    let of_second = state.groups().find(|(_, c)| c.primary.is_some_and(|p| p.node == node(2)));
    let (group, version, by) =
        of_second.map(|(g, c)| (g, c.version, c.primary.expect("it works"))).expect("it works");
    let change = Change::Shrink { by, remove: node(1), clear: true };
    let shrunk = ControlCommand::Change(vec![GroupChange { group, version, change }]);
    let done = desk.fake.state.lock().expect("it works").apply(&shrunk);
    assert_eq!(done, Outcome::Changed(vec![Ok(())]));
    let refused = desk.refused(&["forget", "2"]);
    assert!(refused.contains("has the only complete replica of 1 group:"), "{refused}");
    assert_eq!(desk.well(&["forget", "2", "--force"]), "node 2 was removed\n");
}

/// Its groups have other primaries and copies of it are missed by nobody: what is left of its share
/// need not be made elsewhere first.
#[test]
fn a_stopped_node_is_gone_as_soon_as_nothing_depends_on_it() {
    let desk = Desk::start(3, 1);
    desk.well(&["failover", "3"]);
    desk.fake.stuck.store(true, Ordering::Relaxed);
    let text = desk.well(&["remove", "3", "--force"]);
    assert!(text.ends_with("node 3 was removed; you can stop its process\n"), "{text}");
    assert_eq!(desk.state().nodes[&node(3)].phase, Phase::Gone);
}

#[test]
fn failover_takes_the_groups_of_a_node_that_is_down() {
    let desk = Desk::start(3, 1);
    let text = desk.well(&["failover", "3"]);
    assert!(text.contains("failed over") && text.contains("groups from node 3"), "{text}");
    assert!(desk.state().groups().all(|(_, c)| c.primary.is_some_and(|p| p.node != node(3))));
    assert_eq!(desk.well(&["failover", "3"]), "node 3 is not the primary of any group\n");
}

#[test]
fn a_moved_group_stays_where_it_was_moved() {
    let desk = Desk::start(3, 0);
    let first = desk
        .state()
        .group(Group::new(0).expect("it works"))
        .primary
        .expect("it works")
        .node
        .number();
    let to = first % 3 + 1;
    let text = desk.well(&["move", "0-31", "--to", &to.to_string()]);
    assert!(text.starts_with(&format!("node {to} will be the primary of 2 groups")), "{text}");
    assert!(!text.contains("rebalancing will move"), "{text}");
    for number in 0..2 {
        let owner = desk
            .state()
            .group(Group::new(number).expect("it works"))
            .primary
            .expect("it works")
            .node;
        assert_eq!(owner, node(to));
    }
    let again = desk.well(&["move", "0-31", "--to", &to.to_string()]);
    assert!(again.contains(&format!("already assigned to node {to}")), "{again}");
}

#[test]
fn settings_are_shown_and_changed() {
    let desk = Desk::start(3, 0);
    let text = desk.well(&["config", "get"]);
    assert!(text.lines().any(|line| line.split_whitespace().eq(["down_to_lost", "5m"])), "{text}");
    assert!(
        text.lines().any(|line| line.contains("virtual_nodes") && line.ends_with("fixed")),
        "{text}"
    );
    assert_eq!(desk.well(&["config", "set", "moves_max=32"]), "changed\n");
    assert_eq!(desk.state().settings.moves_max, 32);
    assert_eq!(desk.well(&["config", "set", "moves_max=32"]), "already set\n");
    // Who has seen something else looks again.
    let json: serde_json::Value =
        serde_json::from_str(&desk.well(&["config", "get", "--json"])).expect("JSON");
    assert_eq!(json["revision"], desk.state().revision);
    let late = desk.refused(&["config", "set", "revision=0", "moves_max=33"]);
    assert!(late.contains("the cluster is at revision 1, not 0"), "{late}");
    let set = desk.well(&["config", "set", "revision=1", "moves_max=33"]);
    assert_eq!(set, "changed\n");
    // More copies than there are nodes.
    let set = desk.well(&["config", "set", "replication_factor=5"]);
    assert!(
        set.ends_with("; the effective replication factor is 3 until more nodes are added\n"),
        "{set}"
    );
    assert!(desk.refused(&["config", "set", "lease=soon"]).contains("expected a duration such as"));
    assert!(desk.refused(&["config", "set", "hash_seed=1"]).contains("cannot be changed after"));
    assert!(
        desk.refused(&["config", "get", "x"]).contains("unknown setting x; available settings:")
    );
}

#[test]
fn the_plan_is_shown_and_not_carried_out() {
    let desk = Desk::start(3, 0);
    assert_eq!(
        desk.well(&["rebalance", "--plan"]),
        "the cluster is balanced: nothing would move\n"
    );
    // Another node, which the fake's planner serves with the next look but one.
    let registration = registration(4, desk.world.port(0));
    let credential = cluster::control::Credential::Seed;
    let join = ControlCommand::Join { registration, credential };
    desk.fake.state.lock().expect("it works").apply(&join);
    let text = desk.well(&["rebalance"]);
    assert_eq!(text, "the cluster is balanced\n");
}

#[test]
fn before_there_is_a_cluster_one_can_form_it() {
    let desk = Desk::start(0, 0);
    let text = desk.unwell();
    assert_eq!(text, "no cluster yet: waiting for seed b:7101 to respond\n");
    let refused = desk.refused(&["drain", "1"]);
    assert!(refused.contains("there is no cluster yet: waiting for seed b:7101"), "{refused}");
    let text = desk.well(&["form", "--without", "b:7101", "--without", "c:7101"]);
    assert_eq!(text, "no longer waiting for b:7101, c:7101\n");
    assert_eq!(*desk.fake.without.lock().expect("it works"), ["b:7101", "c:7101"]);
}

#[test]
fn a_formed_cluster_waits_for_nobody_and_keeps_its_seed_to_itself() {
    let desk = Desk::start(3, 0);
    let refused = desk.refused(&["form", "--without", "x:1"]);
    assert!(refused.contains("the cluster is already formed"), "{refused}");
    let text = desk.well(&["config", "get"]);
    assert!(text.contains("virtual_nodes") && !text.contains("hash_seed"), "{text}");
}

#[test]
fn add_makes_all_that_a_node_needs() {
    let desk = Desk::start(3, 0);
    let dir = tempfile::tempdir().expect("a folder");
    let (ca, out) = (dir.path().join("ca"), dir.path().join("node-4"));
    let (ca, out) = (ca.to_str().expect("it works"), out.to_str().expect("it works"));
    desk.well(&["ca", "init", "--dir", ca]);
    let other = desk.refused(&["add", "--ca", ca, "--out", out, "--no-wait"]);
    assert!(other.contains("belongs to a different cluster than"), "{other}");
    assert!(!std::path::Path::new(out).exists());
}

#[test]
fn a_new_node_gets_a_token_that_only_the_cluster_and_it_know() {
    let dir = tempfile::tempdir().expect("a folder");
    let (ca, out) = (dir.path().join("ca"), dir.path().join("node-4"));
    let authority = Authority::init(&ca).expect("an authority");
    let desk = Desk::start_of(authority.cluster(), 3, 0, &["memory.max_memory=96MiB"]);
    let words = ["add", "--ca", ca.to_str().expect("text"), "--out", out.to_str().expect("text")];
    let words = [&words[..], &["--no-wait"]].concat();
    let mut hashes = Vec::new();
    for _ in 0..2 {
        // Again, since the first has not been used in time.
        let text = desk.well(&words);
        let file = out.join("join.token");
        let token = JoinToken::load(&file).expect("read").expect("a token");
        assert!(!text.contains(token.expose()), "{text}");
        assert_eq!(file.metadata().expect("a file").permissions().mode() & 0o777, 0o600);
        assert_eq!(desk.state().tokens[&token.hash()].node, Some(node(4)));
        hashes.push(token.hash());
    }
    assert_ne!(hashes[0], hashes[1]);
    let settings = std::fs::read_to_string(out.join("crabcache.toml")).expect("settings");
    assert!(settings.contains("join_token = "), "{settings}");
    // As the others are.
    assert!(settings.contains("[memory]\nmax_memory = \"96MiB\""), "{settings}");
    let printed = desk.well(&["token", "9", "--seconds", "60"]);
    assert_eq!(printed.trim().len(), 64, "{printed}");
    assert_eq!(desk.state().tokens.len(), 3);
    assert!(desk.refused(&["token", "3"]).contains("node 3 is already in the cluster"));
    assert!(desk.refused(&["token", "9", "--seconds", "0"]).contains("1 to 86400 seconds"));
}

#[test]
fn tokens_are_asked_for_and_given() {
    let desk = Desk::start_of(ClusterId(0xC1), 3, 0, &["server.tokens=alpha"]);
    let refused = desk.refused(&["status"]);
    assert!(refused.contains("--token-file FILE or CRABCACHE_TOKEN"), "{refused}");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "alpha\n").expect("written");
    let text = desk.well(&["status", "--token-file", file.path().to_str().expect("it works")]);
    assert!(text.starts_with("cluster "), "{text}");
}

#[test]
fn a_node_alone_and_nobody_say_so() {
    let world = World::start(1, &[]);
    let address = format!("127.0.0.1:{}", world.port(0));
    let ask = |address: &str| {
        let output = Command::new(env!("CARGO_BIN_EXE_crabcache"))
            .args(["cluster", "status", "--address", address])
            .env_clear()
            .output()
            .expect("the binary runs");
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(
        ask(&address).contains("this node does not belong to a cluster: cluster.enabled is false")
    );
    // Nobody listens there, and nobody else can.
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).expect("a free port");
    let address = socket.local_addr().expect("bound").as_socket().expect("an address").to_string();
    let nobody = ask(&address);
    let told = format!("cannot reach {address}");
    assert!(nobody.contains(&told) && nobody.contains("--address"), "{nobody}");
}
