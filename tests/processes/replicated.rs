//! Changes of the four documents that Raft stores: users, functions, indexes and settings.

use crabcache_common::clock::boot_millis;
use testkit::acl::next;
use testkit::nodes::Nodes;
use testkit::{Client, eventually};

const SETTINGS: [&str; 3] =
    ["slowlog-max-len", "slowlog-log-slower-than", "latency-monitor-threshold"];

/// A change, and a read whose reply shows it.
struct Change {
    command: Vec<String>,
    read: Vec<String>,
    shown: String,
}

/// A change of each document. Numbers that follow each other change different entries.
fn changes(number: usize) -> [Change; 4] {
    let (name, setting) = (&*format!("name{number}"), SETTINGS[number % SETTINGS.len()]);
    let library = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
    let value = &*(7000 + number).to_string();
    let change = |command: &[&str], read: &[&str], shown: &str| Change {
        command: Vec::from_iter(command.iter().map(|word| word.to_string())),
        read: Vec::from_iter(read.iter().map(|word| word.to_string())),
        shown: shown.into(),
    };
    [
        change(&["ACL", "SETUSER", name], &["ACL", "USERS"], name),
        change(&["FUNCTION", "LOAD", &library], &["FUNCTION", "LIST"], name),
        change(&["FT.CREATE", name, "SCHEMA", "n", "TAG"], &["FT._LIST"], name),
        change(&["CONFIG", "SET", setting, value], &["CONFIG", "GET", setting], value),
    ]
}

fn send(client: &mut Client, words: &[String]) {
    client.send_command(&Vec::from_iter(words.iter().map(String::as_str)));
}

/// Sends each change through its node, on a connection of its own.
fn begin(nodes: &Nodes, changes: impl IntoIterator<Item = (u16, Change)>) -> Vec<(Client, Change)> {
    let begin = |(number, change): (u16, Change)| {
        let mut client = nodes.plain(number);
        send(&mut client, &change.command);
        (client, change)
    };
    changes.into_iter().map(begin).collect()
}

/// Each change must succeed, and then be in force on all nodes. It is repeated after `TRYAGAIN`.
fn finish(nodes: &Nodes, pending: Vec<(Client, Change)>) {
    for (mut client, Change { command, read, shown }) in pending {
        eventually("a decision", || {
            let reply = next(&mut client);
            let is_refused = reply.starts_with("-TRYAGAIN ");
            assert!(is_refused || !reply.starts_with('-'), "{command:?}: {reply}");
            if is_refused {
                send(&mut client, &command);
            }
            !is_refused
        });
        for number in 1..=3 {
            let mut client = nodes.client(number);
            send(&mut client, &read);
            assert!(next(&mut client).contains(&shown), "{command:?} on node {number}");
        }
    }
}

#[test]
fn changes_are_in_force_when_confirmed_despite_conflicts_unknown_outcomes_and_a_slow_node() {
    let nodes = Nodes::steady();
    // A paused node must not count as down.
    nodes.operate(1, &["config", "set", "heartbeat=5s", "lease=50s", "in_sync_timeout=20s"]);
    let conflicting = (1..=3).flat_map(|number| changes(number.into()).map(|it| (number, it)));
    finish(&nodes, begin(&nodes, conflicting));

    // Without both followers, an outcome is unknown after 1.5 s. Without one, the change commits.
    for (round, count) in [(4, 2), (5, 1)] {
        let leader = nodes.leader(1);
        let paused = Vec::from_iter((1..=3).filter(|number| *number != leader).take(count));
        paused.iter().for_each(|number| nodes.pause(*number));
        let mut pending = begin(&nodes, changes(round).map(|change| (leader, change)));
        let until = boot_millis() + 2500;
        eventually("the timeout of a proposal", || boot_millis() > until);
        if count == 1 {
            pending.iter_mut().for_each(|(client, _)| client.check_nothing());
        }
        paused.iter().for_each(|number| nodes.signal(*number, "CONT"));
        finish(&nodes, pending);
    }
}
