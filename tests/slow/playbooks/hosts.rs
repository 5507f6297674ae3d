//! Repairs of a node's host: its clock, a hung thread, its cgroup and its limit of open files.

use super::{FAST_PULSE, Single, fill, finding, reports, until_finding};
use crate::stalls::{DATABASES, KEYS, move_databases};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use testkit::cgroup::Cgroup;
use testkit::nodes::{Nodes, answered};
use testkit::{compile_library, dataset, eventually, resp};

const MIB: u64 = 1 << 20;

/// Three nodes with the dataset. Node 3 has preloaded this library, and `variable` names its file
/// `control`, which holds eight zero bytes.
fn start_with_library(source: &str, variable: &'static str) -> (Nodes, File) {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    let [library, control] = ["library.so", "control"].map(|name| nodes.folder(3).join(name));
    compile_library(source, &library);
    let file = File::create(&control).expect("a file");
    file.set_len(8).expect("a file");
    let variables = [("LD_PRELOAD", library), (variable, control)];
    nodes.set_environment(3, variables.map(|(name, it)| (name, it.display().to_string())).into());
    (1..=3).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    nodes.hurry();
    dataset::write(&mut nodes.plain(1), DATABASES, KEYS);
    (nodes, file)
}

#[test]
fn a_corrected_clock_ends_its_finding() {
    let source = include_str!("../../../jepsen/linearizability/src/clock_shift.c");
    let (nodes, shift) = start_with_library(source, "CLOCK_SHIFT_FILE");
    move_databases(&nodes, 3);
    for seconds in [-100_i64, 100] {
        shift.write_all_at(&seconds.to_ne_bytes(), 0).expect("a file");
        eventually("the finding", || {
            finding(&nodes, 1, "clocks_differ").flatten().is_some_and(|it| it["node"] == 3)
        });
        shift.write_all_at(&[0; 8], 0).expect("a file");
        until_finding(&nodes, 1, "clocks_differ", false);
    }
    dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
}

#[test]
fn a_restart_repairs_a_node_with_a_stalled_worker() {
    let (mut nodes, stall) = start_with_library(include_str!("stall.c"), "STALL_FILE");
    move_databases(&nodes, 3);
    stall.write_all_at(&[1], 0).expect("a file");
    eventually("the finding", || reports(nodes.http_port(3), "stalled"));

    nodes.kill(3);
    dataset::verify(&mut nodes.plain(1), DATABASES, KEYS);
    stall.write_all_at(&[0], 0).expect("a file");
    nodes.start_one(3);
    nodes.until_well();
    assert!(!reports(nodes.http_port(3), "stalled"));
    dataset::verify(&mut nodes.plain(3), DATABASES, KEYS);
}

fn start_in(cgroup: &Cgroup, max_memory: &str) -> Single {
    let mut env = cgroup.command();
    env.arg("env");
    Single::start_through(env, FAST_PULSE.1, &[&format!("memory.max_memory={max_memory}")])
}

#[test]
fn the_cache_grows_again_when_its_cgroup_has_space() {
    let Some(cgroup) = Cgroup::new("pressure") else { return };
    let single = start_in(&cgroup, "64MiB");
    let mut client = single.node.connect();
    fill(&mut client, 0..80_000);
    let (keys, used_bytes) = (client.number(&["DBSIZE"]), client.info("used_memory"));
    eventually("the finding", || {
        cgroup.set_limit(cgroup.used_bytes() * 100 / 96);
        single.reports("memory_pressure")
    });
    eventually("evictions", || client.number(&["DBSIZE"]) < keys * 99 / 100);

    cgroup.set_limit(512 * MIB);
    single.until_finding("memory_pressure", false);
    // Fewer keys may fit than before, since the allocator's overhead counts against the limit.
    eventually("the former use of memory", || {
        fill(&mut client, 0..80_000);
        client.info("used_memory") >= used_bytes * 98 / 100
    });
}

#[test]
fn a_node_that_the_kernel_killed_survives_with_a_lower_limit() {
    let Some(cgroup) = Cgroup::new("killed") else { return };
    let mut single = start_in(&cgroup, "1GiB");
    cgroup.set_limit(128 * MIB);
    let (mut client, value) = (single.node.connect(), "v".repeat(1000));
    let is_alive = |key: u32| {
        let written = client.stream().write_all(&resp(&["SET", &key.to_string(), &value]));
        written.is_ok() && client.stream().read_exact(&mut [0; "+OK\r\n".len()]).is_ok()
    };
    assert!(!(0..200_000).all(is_alive));
    assert_eq!(single.node.ended().signal(), Some(9));

    let single = start_in(&cgroup, "64MiB");
    fill(&mut single.node.connect(), 0..200_000);
}

#[test]
fn refused_connections_are_accepted_with_higher_limits_of_files_and_clients() {
    let single = Single::start(&["server.max_clients=100"]);
    let limit_files = |limit: usize| {
        let words = [format!("--pid={}", single.node.process()), format!("--nofile={limit}:")];
        assert!(Command::new("prlimit").args(words).status().expect("prlimit").success());
    };
    let mut clients = vec![single.node.connect()];
    eventually("a single connection", || clients[0].info("connected_clients") == 1);
    clients.extend((1..100).map(|_| single.node.connect()));
    clients.iter_mut().for_each(|client| client.check(&["PING"], "+PONG\r\n"));
    let files = fs::read_dir(format!("/proc/{}/fd", single.node.process())).expect("a process");
    limit_files(files.count() + 15);
    single.until_finding("files_nearly_full", true);
    eventually("the refusals are reported", || {
        assert!(single.node.connect().line().starts_with("-ERR max number of clients"));
        single.reports("connections_refused")
    });

    limit_files(1000);
    clients[0].check(&["CONFIG", "SET", "server.max_clients", "200"], "+OK\r\n");
    assert_eq!(answered(&mut single.node.connect(), &["PING"]), "+PONG");
    for code in ["files_nearly_full", "clients_nearly_full", "connections_refused"] {
        single.until_finding(code, false);
    }
}
