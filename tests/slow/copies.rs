//! Copies on other nodes as clients and operators meet them: WAIT, a copy that answers nothing, a
//! disk that is damaged. Real nodes as processes.

use crate::stalls::move_databases;
use crate::synchronous::select;
use std::path::Path;
use testkit::mount::{Filler, Mount};
use testkit::nodes::{Nodes, answered, check_answered};
use testkit::{Client, eventually};

/// Keys of all slots.
fn key(i: usize) -> String {
    format!("key:{i}")
}

/// Writes these keys, and returns whether the connection lasted.
fn write(client: &mut Client, count: usize, value: &str) -> bool {
    let mut lasted = true;
    for i in 0..count {
        // What a node did not answer that has died is not known: the same again.
        let mut last = String::new();
        eventually("a write", || {
            client.send_command(&["SET", &key(i), value]);
            // A node that lost its lease meanwhile closes the connection.
            let Some(line) = client.line_or_end() else {
                client.reconnect();
                lasted = false;
                return false;
            };
            if line != "+OK" && line != last {
                eprintln!("{}: {line}", key(i));
                last.clone_from(&line);
            }
            line == "+OK"
        });
    }
    lasted
}

/// The same, and waits until so many other nodes have all of it.
#[track_caller]
fn write_copied(client: &mut Client, count: usize, value: &str, copies: u32) {
    assert!(write(client, count, value), "the node closed the connection");
    client.check(&["WAIT", &copies.to_string(), "60000"], &format!(":{copies}\r\n"));
}

#[test]
fn wait_counts_the_nodes_that_have_what_was_written() {
    let nodes = Nodes::start(3, &["cluster.replication_factor=3"]);
    let mut plain = nodes.plain(1);
    // Most of it on other nodes, whose primaries are asked.
    write_copied(&mut plain, 200, "a value", 2);
    write(&mut plain, 1, "another");
    // One is enough; two may have it by then.
    plain.send_command(&["WAIT", "1", "60000"]);
    assert!([":1", ":2"].contains(&plain.line().as_str()));
    // No more copies than there are, and not for longer than was asked.
    write_copied(&mut plain, 20, "a third", 2);
    eventually("as many copies as there are", || {
        plain.send_command(&["WAIT", "3", "100"]);
        let said = plain.line();
        // Of a node that does not answer in that time none is known.
        assert!([":0", ":1", ":2"].contains(&said.as_str()), "{said}");
        said == ":2"
    });
    // Who was sent on is told of what this node leads.
    let mut client = nodes.client(1);
    let mine = (0..1000).map(key).find(|key| {
        client.send_command(&["SET", key, "here"]);
        client.line() == "+OK"
    });
    assert!(mine.is_some());
    client.check(&["WAIT", "2", "60000"], ":2\r\n");
}

#[test]
fn wait_tells_of_groups_that_went_from_another_node_to_a_third() {
    let mut nodes = Nodes::start(3, &["cluster.replication_factor=3"]);
    let [mut settled, mut writer, mut other] = [(); 3].map(|()| nodes.plain(1));
    // That took time, and is settled all the same.
    write_copied(&mut settled, 200, "a value", 2);
    assert!(write(&mut writer, 200, "another"));
    nodes.kill(2);
    write(&mut other, 200, "a third");
    writer.send_command(&["WAIT", "1", "60000"]);
    let answer = writer.line();
    assert!(answer.starts_with("-UNCERTAIN Groups that this connection wrote to"), "{answer}");
    for client in [&mut writer, &mut settled] {
        client.check(&["WAIT", "1", "60000"], ":1\r\n");
    }
}

/// Reads until everybody's answer is that.
fn read(client: &mut Client, count: usize, value: &str) {
    for i in 0..count {
        eventually(&format!("the value of {}", key(i)), || {
            client.send_command(&["GET", &key(i)]);
            let mut last = client.line();
            if last.starts_with('$') && last != "$-1" {
                last = client.line();
            }
            assert_ne!(last, "$-1", "{} is lost", key(i));
            last == value
        });
    }
}

/// Turns bits of every file of a node's data that holds anything.
fn damage(folder: &Path) -> usize {
    let mut done = 0;
    for name in ["wal", "snapshots"] {
        let files = std::fs::read_dir(folder.join("data").join(name)).into_iter().flatten();
        for file in files.map(|file| file.expect("an entry").path()) {
            let mut bytes = std::fs::read(&file).expect("a file");
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
            if used > 1000 {
                bytes[used / 2..used / 2 + 16].iter_mut().for_each(|byte| *byte ^= 0x55);
                std::fs::write(&file, bytes).expect("a file");
                done += 1;
            }
        }
    }
    done
}

#[test]
fn what_is_damaged_on_disk_is_fetched_from_the_other_copy() {
    let mut nodes = Nodes::start(3, &["wal.policy=sync"]);
    let mut plain = nodes.plain(1);
    write_copied(&mut plain, 600, "whole", 1);
    nodes.stop(2);
    assert!(damage(&nodes.folder(2)) > 0);
    nodes.start_one(2);
    nodes.until_well();
    let said = nodes.said(2);
    assert!(said.contains("dropping them here and fetching them from other nodes"), "{said}");
    read(&mut plain, 600, "whole");
    // The copies there are good ones.
    nodes.kill(3);
    read(&mut plain, 600, "whole");
}

#[test]
fn a_node_that_dies_while_it_is_given_copies_gets_them_again() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.hurry();
    let mut plain = nodes.plain(1);
    // Two thirds of what the nodes have room for: nothing is a reason to give any of it up.
    let value = "x".repeat(11_000);
    nodes.kill(3);
    // More than the backlog has: whole copies are to be made.
    let lasted = write(&mut plain, 5000, &value);
    let third = |nodes: &Nodes| {
        let status = nodes.status(1)?;
        status["nodes"].as_array()?.iter().find(|node| node["id"] == 3).cloned()
    };
    for _ in 0..2 {
        let was = |node: &serde_json::Value| node["incarnation"].as_u64().unwrap_or(0);
        let is_left = |node: &serde_json::Value| node["primaries"] == 0;
        eventually("a node that leads nothing", || {
            third(&nodes).is_some_and(|node| is_left(&node))
        });
        let before = third(&nodes).map_or(0, |node| was(&node));
        nodes.start_one(3);
        eventually("copies that are on their way", || {
            let has = |node: &serde_json::Value| was(node) > before && node["copies"] != 0;
            third(&nodes).is_some_and(|node| has(&node))
        });
        nodes.kill(3);
        read(&mut plain, 100, &value);
    }
    nodes.start_one(3);
    nodes.until_well();
    plain.send_command(&["WAIT", "1", "60000"]);
    let said = plain.line();
    let is_told = said.starts_with("-UNCERTAIN ");
    assert!(is_told || !lasted, "it died, and once it led something: {said}");
    // To all groups, so that there are copies of all that is in them.
    write_copied(&mut plain, 2000, &value, 1);
    nodes.kill(2);
    read(&mut plain, 5000, &value);
}

#[test]
fn what_a_small_node_has_no_room_for_its_primaries_give_up() {
    let special = (3, "memory.max_memory=24MiB");
    let nodes = Nodes::start_with(
        3,
        &["wal.policy=none", "data.dir=", "memory.compression=false"],
        special,
    );
    let mut plain = nodes.plain(1);
    let value = "m".repeat(8000);
    // 80 MB, twice, into some 72 MB.
    write(&mut plain, 10_000, &value);
    let used = |number: u16| {
        let info = nodes.client(number).text(&["INFO", "memory"]);
        let line = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
        line.and_then(|bytes| bytes.parse::<u64>().ok()).expect("a number")
    };
    eventually("a small node that is within its bound", || used(3) < 26 * 1024 * 1024);
    // What the primaries have given up is gone from the copies too.
    nodes.until_well();
    write_copied(&mut plain, 1, "last", 1);
    eventually("a small node that stays within its bound", || used(3) < 26 * 1024 * 1024);
}

#[test]
fn who_is_behind_is_told() {
    let nodes = Nodes::start(3, &[]);
    let mut plain = nodes.plain(1);
    write_copied(&mut plain, 100, "a value", 1);
    eventually("copies that are as they should be", || {
        (1..=3).all(|asked| {
            nodes.status(asked).is_some_and(|status| {
                let all = status["nodes"].as_array().expect("a list");
                all.iter().all(|node| node["lag"]["records"] == 0 && node["lag"]["ms"] == 0)
            })
        })
    });
    let info = nodes.client(1).text(&["INFO", "replication"]);
    assert!(info.contains("role:master\r\n") && info.contains("connected_slaves:1\r\n"), "{info}");
    let line = |number| format!("slave0:ip=127.0.0.1,port={},state=online,", nodes.port(number));
    assert!(info.contains(&line(2)) || info.contains(&line(3)), "{info}");
    assert!(!info.contains("slave1:") && !info.contains("master_repl_offset:0\r\n"), "{info}");
}

#[test]
fn a_node_that_is_emptied_gives_up_nothing_for_a_group_larger_than_the_others() {
    // Room for twice what any of them comes to keep.
    let nodes = Nodes::start(3, &["memory.max_memory=256MiB"]);
    let mut plain = nodes.plain(1);
    write_copied(&mut plain, 1500, "small", 1);
    for i in 0..2 {
        let big = "b".repeat(20 * 1024 * 1024);
        check_answered(&mut plain, &["SET", &format!("big:{i}"), &big], "+OK\r\n");
    }
    nodes.until_well();
    nodes.hurry();
    for number in ["1", "2", "3"] {
        nodes.operate(3, &["drain", number]);
        nodes.operate(3, &["undrain", number]);
        nodes.until_well();
    }
    read(&mut plain, 1500, "small");
}

/// Starts three nodes, of which node 3 has a file system of its own. Its Raft store is there too,
/// unless another directory is given.
fn start_with_small_disk(raft_store: Option<&Path>, more: &[&str]) -> Option<(Mount, Nodes)> {
    // Without the filler, it must hold all the records that the node has missed.
    let mount = Mount::new("size=96m")?;
    let sets = ["wal.policy=async", "wal.segment_bytes=1MiB", "wal.buffer_bytes=1MiB"];
    let folder = format!("data.dir={}", mount.path().join("data").display());
    if let Some(dir) = raft_store {
        std::fs::create_dir(mount.path().join("data")).expect("a directory");
        std::os::unix::fs::symlink(dir, mount.path().join("data/control")).expect("a link");
    }
    let nodes = Nodes::start_with(3, &[&sets, more].concat(), (3, &folder));
    Some((mount, nodes))
}

/// Keeps the small disk full, and waits until the log has given up its spare files.
fn fill(mount: &Mount) -> Filler {
    let filler = mount.fill();
    eventually("a log without spare files", || {
        let mut files = std::fs::read_dir(mount.path().join("data/wal")).expect("a directory");
        !files.any(|it| it.is_ok_and(|it| it.file_name().to_string_lossy().contains("spare")))
    });
    filler
}

/// How often node 3 has left the Raft group because it could not write its store.
fn raft_store_failures(nodes: &Nodes) -> usize {
    nodes.said(3).matches("the control store cannot be written").count()
}

#[test]
fn a_replicated_database_leaves_a_full_node_that_must_keep_its_other_groups() {
    let raft_store = tempfile::tempdir().expect("a directory");
    let sets = ["cluster.replication_factor=1", "cluster.sync_databases=16"];
    let Some((mount, nodes)) = start_with_small_disk(Some(raft_store.path()), &sets) else {
        return;
    };
    nodes.hurry();
    move_databases(&nodes, 3);
    let (mut client, value) = (select(&nodes, 1, "16"), "v".repeat(50_000));
    write(&mut nodes.plain(1), 100, "before");
    let _filler = fill(&mount);
    let mut increments = 0;
    eventually("a write through another primary", || {
        let line = answered(&mut client, &["SET", "large", &value]);
        let is_counted = answered(&mut client, &["INCR", "counter"]).starts_with(':');
        increments += u64::from(is_counted);
        let status = nodes.status(1).unwrap_or_default();
        let led = status["nodes"][2]["primary_of_databases"].as_array();
        line == "+OK" && is_counted && led.is_some_and(|led| !led.contains(&16.into()))
    });
    assert!(client.number(&["INCR", "counter"]) > increments);
    read(&mut nodes.plain(1), 100, "before");
}

#[test]
fn a_node_whose_wal_is_full_is_failed_over_until_it_has_space() {
    const MIB: u64 = 1024 * 1024;
    let raft_store = tempfile::tempdir().expect("a directory");
    let Some((mount, nodes)) = start_with_small_disk(Some(raft_store.path()), &[]) else { return };
    let filler = fill(&mount);
    let (mut client, value) = (nodes.plain(1), "v".repeat(50_000));
    for i in 0..1000 {
        let line = answered(&mut client, &["SET", &key(i % 300), &value]);
        assert!(line == "+OK" || line.starts_with("-MISCONF "), "{line}");
    }
    write(&mut client, 100, "during");
    let primaries = || nodes.status(1)?["nodes"][2]["primaries"].as_u64();
    eventually("node 3 leads nothing", || primaries() == Some(0));
    assert_eq!(raft_store_failures(&nodes), 0);
    let mut there = nodes.client(3);
    there.check(&["PING"], "+PONG\r\n");
    // Others go on to send it records of 30 MB and more.
    let waiting = nodes.metric(3, "crabcache_wal_waiting_bytes") as u64;
    assert!(waiting < 4 * MIB, "{waiting}");
    let errors = nodes.metric(3, "crabcache_wal_errors_total") as u64;
    assert!(errors < 1000, "it tries again without a pause: {errors}");
    drop(filler);
    nodes.hurry();
    eventually("its groups are back", || primaries() > Some(300));
    read(&mut client, 100, "during");
    write(&mut client, 100, "after");
}

#[test]
fn a_node_that_cannot_write_its_raft_log_is_failed_over_until_it_has_space() {
    let Some((mount, nodes)) = start_with_small_disk(None, &[]) else { return };
    let mut client = nodes.plain(1);
    write_copied(&mut client, 100, "before", 1);
    let filler = fill(&mount);
    // Each new version of a library is stored in the Raft log, whose file must grow for it.
    let function = "redis.register_function('f', function() return 1 end)";
    let mut library = format!("#!lua name=large\n{function}\n-- {}", "x".repeat(100_000));
    eventually("the Raft store fails", || {
        library.push('x');
        client.send_command(&["FUNCTION", "LOAD", "REPLACE", &library]);
        if client.line() == "$5" {
            client.expect("large\r\n");
        }
        raft_store_failures(&nodes) > 0
    });

    read(&mut client, 100, "before");
    write(&mut client, 100, "during");
    assert_eq!(raft_store_failures(&nodes), 1, "the node rejoined while its disk was full");

    drop(filler);
    nodes.until_well();
    read(&mut nodes.plain(3), 100, "during");
}

mod quiet {
    use super::{Client, Nodes, answered, check_answered, eventually, key, write, write_copied};

    #[test]
    fn a_copy_that_answers_nothing_stops_nobody() {
        let nodes = Nodes::with_default_timeouts(3, &[]);
        let mut plain = nodes.plain(1);
        write_copied(&mut plain, 100, "before", 1);
        nodes.pause(3);
        // More than what copies may be behind.
        let value = "v".repeat(1024 * 1024);
        for i in 0..60 {
            check_answered(&mut plain, &["SET", &key(i % 12), &value], "+OK\r\n");
        }
        check_answered(&mut plain, &["GET", &key(50)], "$6\r\nbefore\r\n");
        // When it is back, it gets all of that.
        nodes.signal(3, "CONT");
        nodes.until_well();
        // It may have had to be replaced meanwhile.
        plain.send_command(&["WAIT", "1", "60000"]);
        let said = plain.line();
        assert!(said == ":1" || said.starts_with("-UNCERTAIN "), "{said}");
        write_copied(&mut plain, 1, "after", 1);
    }

    #[test]
    fn who_was_paused_while_others_took_over_takes_no_more_writes() {
        let nodes = Nodes::with_default_timeouts(3, &[]);
        // However long it had been promised.
        nodes.operate(1, &["config", "set", "lease=5s"]);
        let (mut client, mut other) = (nodes.client(3), nodes.client(3));
        let is_set = |client: &mut Client, key: &str| {
            client.send_command(&["SET", key, "before"]);
            client.line() == "+OK"
        };
        let key = (0..100).map(key).find(|key| is_set(&mut client, key)).expect("a key of node 3");
        client.check(&["WAIT", "1", "60000"], ":1\r\n");
        assert!(is_set(&mut other, &key));
        nodes.pause(3);
        client.send_command(&["SET", &key, "lost"]);
        let mut plain = nodes.plain(1);
        eventually("a successor", || {
            plain.send_command(&["SET", &key, "after"]);
            plain.line() == "+OK"
        });
        nodes.signal(3, "CONT");
        let said = client.line();
        if said.starts_with("-CLUSTERDOWN ") || said.starts_with("-TRYAGAIN ") {
            // It heard of its successor too late for that command, and may have the key again.
            let said = answered(&mut client, &["GET", &key]);
            assert!(said.starts_with("-MOVED ") || said == "$5", "{said}");
        } else {
            assert!(said.starts_with("-MOVED "), "{said}");
        }
        // Writes that reached no replica are lost, and WAIT reports that.
        other.send_command(&["WAIT", "1", "1000"]);
        let said = other.line();
        assert!(said.starts_with("-UNCERTAIN "), "{said}");
        check_answered(&mut plain, &["GET", &key], "$5\r\nafter\r\n");
    }

    #[test]
    fn the_largest_values_are_copied() {
        let mut nodes = Nodes::start(3, &["memory.max_memory=512MiB", "memory.shards=16"]);
        let mut plain = nodes.plain(1);
        // More than an even part of the bound for each shard.
        let value = "L".repeat(63 * 1024 * 1024);
        write(&mut plain, 2, &value);
        nodes.until_well();
        plain.check(&["WAIT", "1", "60000"], ":1\r\n");
        // Whole copies of them, too.
        nodes.kill(3);
        eventually("a primary for all", || {
            nodes.status(1).is_some_and(|status| status["groups"]["without_primary"] == 0)
        });
        nodes.start_one(3);
        nodes.until_well();
        nodes.kill(2);
        for i in 0..2 {
            check_answered(&mut plain, &["STRLEN", &key(i)], &format!(":{}\r\n", value.len()));
        }
    }
}
