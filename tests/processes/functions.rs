//! Libraries of functions on real nodes: loaded once, they are on all nodes, whoever was there.

use std::fs;
use std::thread;
use testkit::eventually;
use testkit::nodes::{Nodes, answered, check_answered};

/// A library with one function of the same name, which replies with a number.
fn library(name: &str, number: u32) -> String {
    format!(
        "#!lua name={name}\n\
         redis.register_function{{function_name='{name}', flags={{'no-writes'}}, \
         callback=function() return {number} end}}"
    )
}

/// A node changes the libraries, which every node can do while it has a leader.
fn load(nodes: &Nodes, number: u16, name: &str, reply: u32) {
    let source = library(name, reply);
    let words = ["FUNCTION", "LOAD", "REPLACE", &source];
    check_answered(&mut nodes.client(number), &words, &format!("${}\r\n{name}\r\n", name.len()));
}

/// Waits until a node calls the function like this.
fn until_called(nodes: &Nodes, number: u16, name: &str, reply: &str) {
    eventually("a node that answers", || nodes.status(number).is_some());
    let mut client = nodes.client(number);
    eventually(&format!("{reply} from {name} on node {number}"), || {
        answered(&mut client, &["FCALL", name, "0"]) == reply
    });
}

/// Names of the libraries of a node.
fn names(nodes: &Nodes, number: u16) -> Vec<String> {
    let mut client = nodes.client(number);
    client.send_command(&["FUNCTION", "LIST"]);
    let count: usize = client.line()[1..].parse().expect("a list");
    let mut names = Vec::new();
    for _ in 0..count {
        let lines: Vec<String> = (0..5).map(|_| client.line()).collect();
        names.push(lines[4].clone());
        // Its engine, and its only function with a flag.
        (0..19).for_each(|_| drop(client.line()));
    }
    names
}

#[test]
fn a_library_that_one_node_loads_is_on_all() {
    let mut nodes = Nodes::start(3, &[]);
    load(&nodes, 1, "shared", 1);
    for number in 1..=3 {
        until_called(&nodes, number, "shared", ":1");
    }
    let read = "#!lua name=reads\nredis.register_function('read', function(keys) \
                return redis.call('INCR', keys[1]) end)";
    check_answered(&mut nodes.client(2), &["FUNCTION", "LOAD", read], "$5\r\nreads\r\n");
    let again = answered(&mut nodes.plain(3), &["FUNCTION", "LOAD", read]);
    assert_eq!(again, "-ERR Library 'reads' already exists");
    // Ports that forward have the node of the key call it.
    for key in ["a", "b", "c", "d", "e", "f"] {
        check_answered(&mut nodes.plain(3), &["FCALL", "read", "1", key], ":1\r\n");
    }

    // Who is down misses nothing, nor does a cluster that starts again.
    nodes.stop(3);
    load(&nodes, 2, "shared", 2);
    check_answered(&mut nodes.client(1), &["FUNCTION", "DELETE", "reads"], "+OK\r\n");
    nodes.start_one(3);
    until_called(&nodes, 3, "shared", ":2");
    until_called(&nodes, 3, "read", "-ERR Function not found");
    (1..=3).for_each(|number| nodes.kill(number));
    (1..=3).for_each(|number| nodes.start_one(number));
    for number in 1..=3 {
        until_called(&nodes, number, "shared", ":2");
        until_called(&nodes, number, "read", "-ERR Function not found");
    }
}

#[test]
fn cluster_clients_can_send_a_change_to_every_primary() {
    let nodes = Nodes::start(2, &[]);
    let on_all = |words: &[&str], reply: &str| {
        (1..=2).for_each(|number| check_answered(&mut nodes.client(number), words, reply));
    };
    let (source, other) = (library("lib", 1), library("lib", 2));
    on_all(&["FUNCTION", "LOAD", &source], "$3\r\nlib\r\n");
    on_all(&["FUNCTION", "LOAD", &other], "-ERR Library 'lib' already exists\r\n");
    on_all(&["FUNCTION", "DELETE", "lib"], "+OK\r\n");
    on_all(&["FUNCTION", "DELETE", "misspelt"], "-ERR Library not found\r\n");
    let deleted = answered(&mut nodes.plain(1), &["FUNCTION", "DELETE", "lib"]);
    assert_eq!(deleted, "-ERR Library not found");

    for (source, reply) in [(source, "+OK"), (other, "-ERR Library lib already exists")] {
        let payload = rdb::dump_functions([source.as_bytes()]);
        let head = format!("*3\r\n$8\r\nFUNCTION\r\n$7\r\nRESTORE\r\n${}\r\n", payload.len());
        for number in 1..=2 {
            let mut client = nodes.client(number);
            eventually("a reply other than TRYAGAIN", || {
                client.send([head.as_bytes(), &payload, b"\r\n"].concat());
                let line = client.line();
                assert!(line == reply || line.starts_with("-TRYAGAIN "), "{line}");
                line == reply
            });
        }
    }
    until_called(&nodes, 2, "lib", ":1");
}

#[test]
fn two_nodes_that_load_at_once_lose_nothing() {
    let nodes = Nodes::start(2, &[]);
    let all: Vec<String> = (0..16).map(|i| format!("lib{i:02}")).collect();
    thread::scope(|scope| {
        for number in 1..=2 {
            let (nodes, mine) = (&nodes, all.iter().skip(usize::from(number) - 1).step_by(2));
            scope.spawn(move || mine.for_each(|name| load(nodes, number, name, 1)));
        }
    });
    for number in 1..=2 {
        eventually("all libraries", || names(&nodes, number) == all);
    }
}

#[test]
fn a_node_that_joins_brings_its_libraries() {
    let mut nodes = Nodes::prepare(3, &["cluster.join=certificate"], (0, ""));
    let seeds = nodes.control_addresses();
    nodes.start_with_seeds(1, &seeds[..2]);
    nodes.start_with_seeds(2, &seeds[..2]);
    nodes.until_well();
    nodes.steady_from_now();
    nodes.hurry();
    load(&nodes, 1, "both", 1);
    load(&nodes, 1, "early", 1);
    // What the third had when it was alone.
    let own = [library("both", 2), library("late", 3)];
    let data = nodes.folder(3).join("data");
    fs::create_dir_all(&data).expect("a folder");
    let file = rdb::dump_functions(own.iter().map(String::as_bytes));
    fs::write(data.join("functions"), &file).expect("a file");
    nodes.start_one(3);
    nodes.until_well();
    for number in 1..=3 {
        until_called(&nodes, number, "late", ":3");
        until_called(&nodes, number, "early", ":1");
        until_called(&nodes, number, "both", ":1");
    }
    assert_eq!(fs::read(data.join("functions.old")).expect("a file"), file);
    // It does so once: what is removed does not come back with it.
    nodes.stop(3);
    check_answered(&mut nodes.client(2), &["FUNCTION", "DELETE", "late"], "+OK\r\n");
    nodes.start_one(3);
    until_called(&nodes, 3, "late", "-ERR Function not found");
    until_called(&nodes, 1, "late", "-ERR Function not found");
}

#[test]
fn a_cluster_serves_with_a_stored_library_that_fails() {
    let broken = "#!lua name=broken\nlocal arg = ''\n\
                  local function name(...) return arg .. select(1, ...) end\n\
                  redis.register_function(name('broken'), function() return '\\x41' end)";
    let mut nodes = Nodes::prepare(2, &[], (0, ""));
    // The cluster forms with the libraries of the first node's previous one.
    let data = nodes.folder(1).join("data");
    fs::create_dir_all(&data).expect("a folder");
    let file = rdb::dump_functions([broken.as_bytes(), library("sound", 1).as_bytes()]);
    fs::write(data.join("functions"), file).expect("a file");
    fs::write(data.join(crabcache_common::folder::FUNCTIONS_VERSION_FILE), "3").expect("a file");
    (1..=2).for_each(|number| nodes.start_one(number));
    nodes.until_well();
    load(&nodes, 2, "later", 2);
    for number in 1..=2 {
        until_called(&nodes, number, "sound", ":1");
        until_called(&nodes, number, "later", ":2");
        let log = nodes.said(number);
        for words in ["failed to load", "broken", "own `arg`", "plain letters"] {
            assert!(log.contains(words), "{words} on node {number}: {log}");
        }
    }
    let again = answered(&mut nodes.client(2), &["FUNCTION", "LOAD", broken]);
    assert!(again.starts_with("-ERR Error registering functions"), "{again}");
    load(&nodes, 2, "broken", 3);
    until_called(&nodes, 1, "broken", ":3");
}
