//! A transaction or script is refused before its first write or runs to its end, whichever resource
//! runs out: reply space, memory, a quota, log space, Lua memory or time.

use serde_json::json;
use testkit::replies::Reply;
use testkit::rest::Http;
use testkit::{Client, Node};

const NO_EVICTION: [&str; 3] =
    ["memory.max_memory=32MiB", "memory.policy=noeviction", "memory.shards=2"];

/// Runs commands, whose words are separated by spaces, as a transaction.
fn exec(client: &mut Client, lines: &[&str]) -> Reply {
    let lines = [&["MULTI"], lines, &["EXEC"]].concat();
    let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    client.run_all(&commands).pop().expect("a reply")
}

/// The number or the length that each command of a transaction has returned.
#[track_caller]
fn sizes(reply: Reply) -> Vec<usize> {
    let size = |reply| match reply {
        Reply::Array(items) => items.len(),
        Reply::Bulk(bytes) => bytes.len(),
        Reply::Integer(number) => number as usize,
        Reply::Error(text) => panic!("a command failed: {text}"),
        _ => 0,
    };
    reply.array().into_iter().map(size).collect()
}

/// Asserts that commands are refused together with a write that precedes them.
#[track_caller]
fn check_refused(client: &mut Client, lines: &[&str]) {
    let reply = exec(client, &[&["INCR begun"], lines].concat());
    assert!(is_refused(&reply), "{:.60} was not refused", lines[0]);
    assert_eq!(client.number(&["EXISTS", "begun"]), 0);
}

fn is_refused(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("EXECABORT") && text.contains("OOM "))
}

/// Runs a command `count` times, with another value of 10 kB at its end each time.
fn add(client: &mut Client, command: &str, count: usize) {
    for i in 0..count {
        let line = format!("{command} {i:06}{}", "v".repeat(9994));
        client.number(&line.split(' ').collect::<Vec<_>>());
    }
}

/// Writes until nothing more is accepted.
fn fill(client: &mut Client) {
    let value = "f".repeat(10_000);
    let is_refused = |i: &u32| client.run(&["SET", &format!("fill:{i}"), &value]) != Reply::ok();
    assert_eq!((0..10_000).filter(is_refused).take(50).count(), 50);
}

/// A client that has read only the start of a transaction's replies; `None` if it was refused.
fn slow_reader(node: &Node, words: &[&str]) -> Option<Client> {
    let mut client = node.connect();
    client.send_all(&[&["MULTI"], words, &["EXEC"]]);
    client.skip(2);
    (client.line() == "*1").then_some(client)
}

#[test]
fn slow_readers_cost_other_transactions_no_command() {
    let node = Node::start(&["memory.max_memory=64MiB"]);
    let client = &mut node.connect();
    add(client, "RPUSH big", 1500);
    let reads = [&["LRANGE", "big", "0", "-1"], &["SORT", "big", "BY", "nosort"]];
    let mut readers: Vec<_> = reads.iter().map(|words| slow_reader(&node, *words)).collect();
    for is_exhausted in [false, true] {
        add(client, "RPUSH a", 2);
        add(client, "RPUSH b", 2);
        assert_eq!(sizes(exec(client, &["LRANGE a 0 -1", "LRANGE b 0 -1", "DEL a b"])), [2, 2, 2]);
        if cfg!(feature = "scripts") {
            let script = "EVAL return(redis.call('RPUSH','c',1)) 0";
            assert_eq!(sizes(exec(client, &["LPOP big 4", script, "DEL c"])), [4, 1, 1]);
        }
        if !is_exhausted {
            readers.extend((0..8).map(|_| slow_reader(&node, reads[0])));
        }
    }
    assert!(readers[9].is_none(), "unread replies are not bounded");
    check_refused(client, &["LRANGE big 0 -1", "DEL big"]);
    check_refused(client, &["LPOP big 2000"]);
}

#[test]
fn long_replies_arrive_whole_or_nothing_runs() {
    let node = Node::start(&["memory.max_memory=48MiB"]);
    let client = &mut node.connect();
    ["RPUSH a", "RPUSH b", "RPUSH c"].iter().for_each(|command| add(client, command, 1000));
    for line in ["LRANGE a 0 -1", "SORT a BY nosort", "DUMP a"] {
        check_refused(client, &[line; 6]);
    }
    let lines = ["LRANGE a 0 -1", "LRANGE b 0 -1", "LRANGE c 0 -1", "DEL a b c"];
    assert_eq!(sizes(exec(client, &lines)), [1000, 1000, 1000, 3]);
}

#[test]
fn short_replies_from_large_keys_are_not_refused() {
    let node = Node::start(&NO_EVICTION);
    let client = &mut node.connect();
    add(client, "RPUSH list", 500);
    add(client, "ZADD sorted 1", 500);
    client.number(&["SETRANGE", "string", "200000", "x"]);
    let reads = ["LRANGE list 0 0", "ZRANGEBYSCORE sorted 2 3", "GET string", "GET none"];
    assert_eq!(sizes(exec(client, &reads.repeat(200))), [1, 0, 200_001, 0].repeat(200));
    let stats = client.text(&["INFO", "stats"]);
    assert!(stats.contains("keyspace_hits:600\r") && stats.contains("keyspace_misses:200\r"));
    let writes =
        ["LPOP list 400", "ZRANGESTORE top sorted 0 0", "SORT sorted BY nosort LIMIT 0 1 STORE s"];
    assert_eq!(sizes(exec(client, &writes.repeat(100)))[..7], [400, 1, 1, 100, 1, 1, 0]);
}

#[test]
fn a_consumer_is_charged_only_for_the_entries_that_it_can_get() {
    let node = Node::start(&NO_EVICTION);
    let client = &mut node.connect();
    add(client, "RPUSH list", 500);
    let value = "v".repeat(10_000);
    let entry = ["XADD", "s", "*", "field", &value];
    (0..1500).for_each(|_| drop(client.run(&entry)));
    sizes(exec(client, &["XGROUP CREATE s current $", "XGROUP CREATE s late 0"]));
    client.run(&entry);
    // These leave less reply space than the stream takes.
    let beside_reads = |line| [&[line][..], &["LRANGE list 0 -1"; 4]].concat();
    for line in ["XREADGROUP GROUP current c STREAMS s >", "XREADGROUP GROUP late c STREAMS s 0"] {
        assert_eq!(sizes(exec(client, &beside_reads(line)))[0], 1);
    }
    check_refused(client, &beside_reads("XREADGROUP GROUP late c STREAMS s >"));
}

#[test]
fn large_stored_results_are_refused_before_the_first_write() {
    let quota = ["memory.max_memory=256MiB", "databases.max_memory=1=32MiB"];
    for (settings, database) in [(&NO_EVICTION[..], "0"), (&quota, "1")] {
        let node = Node::start(settings);
        let client = &mut node.connect();
        client.check(&["SELECT", database], "+OK\r\n");
        add(client, "RPUSH list", 1300);
        add(client, "GEOADD places 10 50", 600);
        for line in [
            "SORT list BY nosort STORE new",
            "ZRANGESTORE new places 0 -1",
            "GEOSEARCHSTORE new places FROMLONLAT 10 50 BYRADIUS 1 km",
        ] {
            check_refused(client, &[line]);
        }
        check_refused(client, &["RENAME list other", "COPY other new"]);
        check_refused(client, &["SETRANGE a 3000000 x", "COPY a b", "COPY b c", "COPY c d"]);
        let restore = [&b"RESTORE"[..], b"new", b"0", &compressed_string(50_000)];
        let mut replies = client.run_all(&[&[&b"MULTI"[..]][..], &restore, &[b"EXEC"]]);
        assert!(is_refused(&replies.remove(2)));
    }
}

/// The payload of a string that LZF has compressed to `runs` repetitions of 264 bytes.
fn compressed_string(runs: u32) -> Vec<u8> {
    let mut payload = vec![0, 0xc3];
    for len in [2 + 3 * runs, 1 + 264 * runs] {
        payload.push(0x80);
        payload.extend(len.to_be_bytes());
    }
    payload.extend([&[0, b'x'][..], &[0xe0, 0xff, 0].repeat(runs as usize), &[9, 0]].concat());
    let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * 0x95ac_9329_ac4b_c9b5);
    let crc = payload.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift));
    [&payload[..], &crc.to_le_bytes()].concat()
}

#[test]
fn a_huge_element_moves_on_a_nearly_full_node() {
    let node = Node::start(&NO_EVICTION);
    let client = &mut node.connect();
    client.number(&["RPUSH", "from", &"v".repeat(11_000_000)]);
    client.number(&["SETRANGE", "rest", "17000000", "x"]);
    let reply = exec(client, &["INCR n", "LMOVE from to LEFT LEFT", "LLEN to"]);
    assert_eq!(sizes(reply), [1, 11_000_000, 1]);
    fill(client);
    check_refused(client, &["LMOVE to from LEFT LEFT"]);
}

#[test]
fn the_rest_api_returns_what_a_transaction_has_removed() {
    let port = testkit::ports::free_port();
    let node = Node::start(&["memory.max_memory=32MiB", &format!("api.port={port}")]);
    let (client, mut http) = (&mut node.connect(), Http::connect(port));
    client.check(&["SET", "a", &"v".repeat(17 << 20)], "+OK\r\n");
    let pipeline = json!([["EVAL", "return 1", "0"], ["GET", "a"]]).to_string();
    assert_eq!(Http::connect(port).call("POST /v1/commands/pipeline", &[], pipeline).status, 413);
    let mut call = |commands: serde_json::Value| {
        http.call("POST /v1/commands/multi-exec", &[], commands.to_string())
    };
    assert_eq!(call(json!([["GET", "a"], ["GET", "a"], ["DEL", "a"]])).status, 400);
    let taken = call(json!([["GET", "a"], ["DEL", "a"]]));
    assert!(taken.status == 200 && taken.body.len() > 17 << 20);
}

#[cfg(feature = "scripts")]
mod scripts {
    use super::{NO_EVICTION, exec, fill, is_refused, sizes};
    use crate::single_node::full_node::start_loaded;
    use testkit::replies::Reply;
    use testkit::{Node, eventually};

    /// Takes a job, and stores 24 MB in a list.
    const GROW: &str = "redis.call('DEL', 'job') local value = ('v'):rep(10000) \
                        for i = 1, 2400 do redis.call('RPUSH', 'result', value) end \
                        return redis.call('LLEN', 'result')";

    #[test]
    fn a_large_script_finishes_on_a_full_node_and_survives_a_restart() {
        let items = "for i = 1, 5000 do redis.call('SET', i, i) end return 2400";
        let cases = [
            ("memory.policy=noeviction", "0", GROW),
            ("memory.policy=auto", "1", GROW),
            ("memory.max_items=100", "1", items),
        ];
        for (setting, database, script) in cases {
            let directory = tempfile::tempdir().expect("a directory");
            let data = format!("data.dir={}", directory.path().display());
            let settings = [NO_EVICTION[0], NO_EVICTION[2], setting, &data, "wal.policy=async"];
            let mut node = start_loaded(&settings);
            let client = &mut node.connect();
            client.check(&["SELECT", database], "+OK\r\n");
            if script == GROW {
                fill(client);
            }
            assert_eq!(client.number(&["EVAL", script, "0"]), 2400, "{setting}");
            let before = sizes(exec(client, &["DBSIZE", "LLEN result"]));
            node.signal("TERM");
            assert!(node.ended().success());
            let node = start_loaded(&settings);
            let client = &mut node.connect();
            client.check(&["SELECT", database], "+OK\r\n");
            assert_eq!(sizes(exec(client, &["DBSIZE", "LLEN result"])), before, "{setting}");
        }
    }

    #[test]
    fn the_keys_of_a_running_script_are_not_evicted() {
        let sets = [NO_EVICTION[0], "memory.policy=allkeys-random", "memory.compression=false"];
        let node = Node::start(&sets);
        let script = "redis.call('SET', 'first', 1) local value = ('v'):rep(10000) \
                      for i = 1, 5000 do redis.call('SET', i, value) end \
                      return redis.call('DBSIZE')";
        assert_eq!(node.connect().number(&["EVAL", script, "0"]), 5001);
        node.until("the debt is repaid", |client| client.number(&["DBSIZE"]) < 3400);
    }

    #[test]
    fn no_write_follows_a_script_that_was_refused() {
        let node = Node::start(&NO_EVICTION);
        let client = &mut node.connect();
        fill(client);
        let script = "EVAL redis.call('SET','copy',redis.call('GET','fill:0')) 0";
        assert!(is_refused(&exec(client, &[script, "DEL fill:0"])));
        assert_eq!(client.number(&["EXISTS", "fill:0"]), 1);
    }

    #[test]
    fn a_script_gets_more_lua_memory_once_it_has_written() {
        let node = Node::start(&["memory.max_memory=128MiB", "server.script_time=1h"]);
        let client = &mut node.connect();
        let mut run = |first: &str, megabytes: &str| {
            let script = "redis.call(ARGV[1], 'n') local all, part = {}, ('x'):rep(1e6) \
                          for i = 1, tonumber(ARGV[2]) do all[i] = part .. i end return all";
            client.run(&["EVAL", script, "0", first, megabytes])
        };
        assert_eq!(run("INCR", "80").array().len(), 80);
        for reply in [run("GET", "80"), run("INCR", "200")] {
            assert!(matches!(reply, Reply::Error(text) if text.contains("not enough memory")));
        }
    }

    #[test]
    fn the_time_limit_does_not_stop_what_has_written() {
        let node = Node::start(&["server.script_time=1ms"]);
        let slow = "redis.call('INCR', 'n') local done = os.clock() + 2.2 \
                    while os.clock() < done do end return redis.call('INCR', 'n')";
        let next = "return redis.call('INCR', 'n')";
        let commands = [&["MULTI"][..], &["EVAL", slow, "0"], &["EVAL", next, "0"], &["EXEC"]];
        assert_eq!(sizes(node.connect().run_all(&commands).remove(3)), [2, 3]);
    }

    #[test]
    fn a_shutdown_discards_the_writes_of_an_endless_script() {
        let directory = tempfile::tempdir().expect("a directory");
        let data = format!("data.dir={}", directory.path().display());
        let settings = [&data, "wal.policy=sync", "server.workers=2", "server.script_time=1ms"];
        for by_signal in [false, true] {
            let mut node = start_loaded(&settings);
            let [mut client, mut operator] = [(); 2].map(|()| node.connect());
            client.check(&["SET", "n", "1"], "+OK\r\n");
            client.send_command(&["EVAL", "redis.call('INCR', 'n') while true do end", "0"]);
            eventually("a busy node", || matches!(operator.run(&["GET", "n"]), Reply::Error(_)));
            match by_signal {
                true => node.signal("TERM"),
                false => operator.send_command(&["SHUTDOWN", "NOSAVE", "NOW"]),
            }
            assert_eq!(node.ended().code(), Some(1));
            start_loaded(&settings).connect().check(&["GET", "n"], "$1\r\n1\r\n");
        }
    }
}
