//! Repairs for too many clients, slow commands and uneven load.

use super::{Single, finding, until_finding};
use crate::long_scripts::{ON_ALL_SHARDS, begin};
use crate::stalls::move_databases;
use crate::synchronous::select;
use crabcache_common::clock::boot_millis;
use std::process::Command;
use testkit::dashboard::Browser;
use testkit::nodes::{Nodes, answered};
use testkit::{Client, eventually, ports, resp};

/// Makes the leader judge the load each second, however low it is.
pub(super) const ADVISE: &[&str] =
    &["config", "set", "balance=advise", "balance_interval=1s", "balance_min_cpu=0"];

/// Applies load until a finding has been present or absent for 2 s, which are two judgements.
pub(super) fn until_steady(nodes: &Nodes, code: &str, is_present: bool, mut load: impl FnMut()) {
    let mut since = None;
    eventually(&format!("{code} stays {is_present}"), || {
        load();
        let agrees = finding(nodes, 1, code).is_some_and(|it| it.is_some() == is_present);
        since = agrees.then(|| since.unwrap_or_else(boot_millis));
        since.is_some_and(|since| boot_millis() - since >= 2000)
    });
}

#[test]
fn leaked_connections_are_closed_or_given_more_space() {
    let nodes = Nodes::start(1, &[]);
    let mut admin = nodes.client(1);
    let leaked: Vec<_> = (0..93).map(|_| nodes.client(1)).collect();
    for (limit, is_nearly_full) in [("100", true), ("200", false), ("100", true)] {
        admin.check(&["CONFIG", "SET", "server.max_clients", limit], "+OK\r\n");
        until_finding(&nodes, 1, "clients_nearly_full", is_nearly_full);
    }
    for mut client in leaked {
        let address = client.stream().local_addr().expect("an address").to_string();
        admin.check(&["CLIENT", "KILL", "ADDR", &address], ":1\r\n");
        assert_eq!(client.line_or_end(), None);
    }
    until_finding(&nodes, 1, "clients_nearly_full", false);
}

#[test]
fn an_idle_timeout_closes_leaked_connections() {
    let single = Single::start(&["server.max_clients=100"]);
    let leaked = Vec::from_iter((0..93).map(|_| single.node.connect()));
    single.until_finding("clients_nearly_full", true);

    single.node.connect().check(&["CONFIG", "SET", "server.idle_timeout", "1s"], "+OK\r\n");
    leaked.into_iter().for_each(|mut client| client.expect_end());
    single.until_finding("clients_nearly_full", false);
}

#[test]
fn more_hash_tags_spread_a_hot_group() {
    let nodes = Nodes::start(3, &["data.dir="]);
    nodes.operate(1, ADVISE);
    let mut client = nodes.plain(1);
    for (tags, is_hot) in [(1, true), (300, false)] {
        let keys = Vec::from_iter((0..300).map(|key| format!("{{cart{}}}:{key}", key % tags)));
        let load = Vec::from_iter(keys.iter().map(|key| ["INCR", key]));
        until_steady(&nodes, "hot_group", is_hot, || drop(client.run_all(&load)));
    }
}

#[test]
fn reads_from_replicas_spread_a_hot_group() {
    let mut nodes = Nodes::prepare(3, &["data.dir=", "cluster.replication_factor=3"], (0, ""));
    let local = [1, 2, 3].map(|number| {
        let port = ports::free_port();
        nodes.start_with_more(
            number,
            &[format!("server.listeners=near 127.0.0.1:{port} forward local")],
        );
        port
    });
    nodes.until_well();
    nodes.operate(1, ADVISE);
    assert_eq!(answered(&mut nodes.plain(1), &["SET", "hot", "v"]), "+OK");
    let mut spread = nodes.plain(1);
    let slot = spread.number(&["CLUSTER", "KEYSLOT", "hot"]).to_string();
    nodes.operate(1, &["move", &slot, "--to", "1"]);
    let others = Vec::from_iter((0..60).map(|key| ["GET".into(), key.to_string()]));
    let forwarding = [2, 3].map(|number| nodes.forward_port(number));
    for (ports, is_hot) in [(forwarding, true), ([local[1], local[2]], false)] {
        let mut clients = ports.map(Client::connect);
        until_steady(&nodes, "hot_group", is_hot, || {
            spread.run_all(&others);
            clients.iter_mut().for_each(|client| drop(client.run_all(&[["GET", "hot"]; 300])));
        });
    }
}

#[test]
fn moved_databases_balance_the_load() {
    let nodes = Nodes::start(3, &["data.dir="]);
    nodes.hurry();
    move_databases(&nodes, 1);
    nodes.operate(1, ADVISE);
    let mut clients = ["1", "2", "3"].map(|database| select(&nodes, 1, database));
    let mut load = || clients.iter_mut().for_each(|it| drop(it.run_all(&[["GET", "key"]; 300])));
    until_steady(&nodes, "imbalanced", true, &mut load);

    for number in ["2", "3"] {
        nodes.operate(1, &["move", "--db", number, "--to", number]);
    }
    until_steady(&nodes, "imbalanced", false, &mut load);
}

#[test]
fn a_rate_limit_slows_a_noisy_client_down() {
    const KEYS: usize = 3000;
    let by_user: &[&str] = &["ACL", "SETUSER", "batch", "rate:100/s"];
    let by_address: &[&str] = &["CONFIG", "SET", "guard.rate_per_address", "100"];
    std::thread::scope(|scope| {
        for limit in [by_user, by_address] {
            scope.spawn(move || {
                let single = Single::start_through(Command::new("env"), "500", &["guard.wait=0s"]);
                let [mut admin, mut batch] = [(); 2].map(|()| single.node.connect());
                admin.check(&["ACL", "SETUSER", "batch", "on", ">pw", "~*", "+@all"], "+OK\r\n");
                batch.check(&["AUTH", "batch", "pw"], "+OK\r\n");
                eventually("a history of low latency", || {
                    admin.run_all(&[["GET", "key"]; 300]);
                    let history = Browser::new(single.http_port).get("/v1/vitals").json();
                    let points = history["total"]["p99_us"].as_array().into_iter().flatten();
                    points.filter(|it| it.as_f64() > Some(0.0)).count() > 7
                });
                let long = resp(&[&["MSET"][..], &["{big}"; KEYS]].concat());
                let load = [long, resp(&["EXISTS", "key"]).repeat(39)].concat().repeat(25);
                let mut is_throttled = || {
                    batch.send(&load);
                    (0..1000).filter(|_| batch.line().starts_with("-THROTTLED")).count() > 0
                };
                eventually("the finding", || !is_throttled() && single.reports("noisy_client"));

                admin.check(limit, "+OK\r\n");
                eventually("its end", || is_throttled() && !single.reports("noisy_client"));
            });
        }
    });
}

#[test]
fn commands_that_wait_for_a_script_continue_after_script_kill() {
    let nodes = Nodes::start(1, &["server.workers=2", "server.script_time=1h"]);
    let [mut running, mut writer] = [(); 2].map(|()| select(&nodes, 1, "2"));
    let mut admin = nodes.client(1);
    begin(&mut running, &mut admin, &["EVAL", ON_ALL_SHARDS, "0"]);
    writer.send_command(&["SET", "key", "v"]);
    until_finding(&nodes, 1, "commands_waiting", true);

    admin.check(&["SCRIPT", "KILL"], "+OK\r\n");
    assert!(running.line().starts_with("-ERR"));
    writer.expect("+OK\r\n");
    until_finding(&nodes, 1, "commands_waiting", false);
}

#[test]
fn busy_replies_end_with_function_kill() {
    let single = Single::start(&["server.workers=2", "server.script_time=10s"]);
    let [mut running, mut writer, mut admin] = [(); 3].map(|()| single.node.connect());
    let library =
        format!("#!lua name=long\nredis.register_function('spin', function() {ON_ALL_SHARDS} end)");
    assert_eq!(admin.text(&["FUNCTION", "LOAD", &library]), "long");
    begin(&mut running, &mut admin, &["FCALL", "spin", "0"]);
    assert!(answered(&mut writer, &["SET", "key", "v"]).starts_with("-BUSY"));

    admin.check(&["FUNCTION", "KILL"], "+OK\r\n");
    assert!(running.line().starts_with("-ERR"));
    writer.check(&["SET", "key", "v"], "+OK\r\n");
}

/// The finding needs a slow command about every half second, which a busy machine does not manage.
mod quiet {
    use super::super::start_with_fast_pulse;
    use testkit::{eventually, resp};

    /// One MGET of many keys in the slot of `{big}`.
    fn long_read(keys: usize) -> Vec<u8> {
        resp(&[&["MGET"][..], &vec!["{big}"; keys]].concat())
    }

    #[test]
    fn high_latency_follows_a_moved_group_and_ends_with_its_slow_commands() {
        const KEYS: usize = 240_000;
        let nodes = start_with_fast_pulse(2, &["data.dir="]);
        let (read, reply) = (long_read(KEYS), format!("*{KEYS}\r\n{}", "$-1\r\n".repeat(KEYS)));
        let slot = nodes.plain(1).number(&["CLUSTER", "KEYSLOT", "{big}"]).to_string();
        let others = Vec::from_iter((0..20).map(|key| ["GET".into(), key.to_string()]));
        for (owner, slow) in [(1, &[1][..]), (2, &[2]), (2, &[])] {
            nodes.operate(1, &["move", &slot, "--to", &owner.to_string()]);
            let mut client = nodes.plain(owner);
            eventually(&format!("nodes {slow:?} are slow"), || {
                client.run_all(&others);
                if !slow.is_empty() {
                    client.send(&read);
                    client.expect(&reply);
                }
                let status = nodes.status(1).unwrap_or_default();
                let findings = status["findings"].as_array().into_iter().flatten();
                let found =
                    findings.filter(|it| it["code"] == "slow").filter_map(|it| it["node"].as_u64());
                status.is_object() && found.eq(slow.iter().copied())
            });
        }
    }
}
