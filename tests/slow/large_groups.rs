//! Commands that change much of a group at once get their reply, and replicas follow them whole.

use std::ops::Range;
use testkit::nodes::{Nodes, check_answered};
use testkit::{Client, eventually};

/// Sends one command for each thousand numbers, with the arguments that `arguments` makes of them.
fn load(client: &mut Client, head: &[&str], count: usize, arguments: fn(Range<usize>) -> String) {
    for from in (0..count).step_by(1000) {
        let rest = arguments(from..from + 1000);
        client
            .send_command(&head.iter().copied().chain(rest.split_whitespace()).collect::<Vec<_>>());
        let reply = client.line();
        assert!(!reply.starts_with('-'), "{reply}");
    }
}

fn reader(nodes: &Nodes, number: u16) -> Client {
    let mut client = nodes.client(number);
    client.check(&["READONLY"], "+OK\r\n");
    client
}

#[test]
fn flushall_of_a_large_group_frees_it_on_every_node() {
    let nodes = Nodes::steady();
    let mut client = nodes.plain(1);
    load(&mut client, &["MSET"], 100_000, |all| {
        all.map(|i| format!("{{t}}{i} {i:0100} ")).collect()
    });
    // Keys of other groups share the shards, so that none is cleared as a whole.
    load(&mut client, &["MSET"], 1000, |all| all.map(|i| format!("{i} v ")).collect());
    client.check(&["FLUSHALL"], "+OK\r\n");
    client.check(&["SET", "{t}7", "new"], "+OK\r\n");
    check_answered(&mut client, &["DBSIZE"], ":1\r\n");
    for number in 1..=3 {
        eventually("free memory", || {
            let info = nodes.client(number).text(&["INFO", "memory"]);
            let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
            used.and_then(|bytes| bytes.parse::<u64>().ok()).expect("used_memory") < 4 << 20
        });
    }
    client.check(&["GET", "{t}7"], "$3\r\nnew\r\n");
}

mod quiet {
    use super::{Client, Nodes, eventually, load, reader};

    #[test]
    fn long_sunionstore_is_answered_and_never_half_visible_on_a_replica() {
        const MEMBERS: usize = 300_000;
        // With the default lease, which must be renewed while the command holds its shard.
        let sets = ["cluster.replication_factor=3", "memory.max_memory=256MiB"];
        let nodes = Nodes::with_default_timeouts(3, &sets);
        nodes.operate(1, &["config", "set", "in_sync_timeout=4s"]);
        let mut writer = nodes.plain(1);
        load(&mut writer, &["SADD", "{t}all"], MEMBERS, |all| {
            all.map(|i| format!("m{i} ")).collect()
        });
        writer.check(&["SADD", "{t}out", "old"], ":1\r\n");
        writer.check(&["WAIT", "2", "0"], ":2\r\n");
        let mut readers: Vec<Client> = (1..=3).map(|number| reader(&nodes, number)).collect();
        let whole = format!(":{MEMBERS}");
        writer.send_command(&["SUNIONSTORE", "{t}out", "{t}all"]);
        eventually("the result on every node", || {
            readers.retain_mut(|reader| {
                reader.send_command(&["SCARD", "{t}out"]);
                let size = reader.line();
                // A replica that falls out of sync meanwhile redirects its readers.
                assert!(size == ":1" || size == whole || size.starts_with("-MOVED"), "{size}");
                size != whole
            });
            readers.is_empty()
        });
        assert_eq!(writer.line(), whole);
    }
}
