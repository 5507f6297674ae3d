//! Memcached clients on one node: the examples of docs/use/memcached.md, users, limits and stored
//! data.

mod differential;
mod listing;

use std::path::Path;
use std::process::Command;
use testkit::acl::ok;
use testkit::certificates::Pki;
use testkit::memcached::{
    GET, NO_OP, SASL_AUTH, SET, ask, call, check, connect, contents, fill, listener, packet,
    response, token,
};
use testkit::ports::free_port;
use testkit::{Client, Node, acl};

fn start(sets: &[&str]) -> (Node, u16) {
    let port = free_port();
    (Node::start(&[&[&*listener(port, "")], sets].concat()), port)
}

/// In blocks marked `memcached`, `>` begins a request line, and `redis>` a Redis command.
#[test]
fn examples_of_the_page_are_true() {
    let (node, port) = start(&[]);
    let (mut client, mut redis, mut count) = (connect(port), node.connect(), 0);
    for block in include_str!("../../../docs/use/memcached.md").split("```memcached\n").skip(1) {
        let mut lines = block.lines().take_while(|line| *line != "```");
        while let Some(line) = lines.next() {
            count += 1;
            if let Some(request) = line.strip_prefix("> ") {
                client.send(format!("{request}\r\n"));
            } else if let Some(command) = line.strip_prefix("redis> ") {
                let reply = acl::ask(&mut redis, command);
                assert_eq!(Some(reply.trim_start_matches(['+', ':'])), lines.next());
            } else {
                assert_eq!(client.line(), line);
            }
        }
    }
    assert!(count > 20);
}

#[test]
fn only_one_of_two_identical_swaps_wins() {
    let (node, port) = start(&[]);
    let mut client = connect(port);
    check(&mut client, "set k 1 0 1|a", "STORED");
    let swap = format!("cas k 1 0 1 {}|a", token(&mut client, "k"));
    check(&mut client, &format!("{swap}|{swap}"), "STORED|EXISTS");
    for command in ["SETRANGE k 0 b", "APPEND k c", "SET k d"] {
        let swap = format!("cas k 1 0 1 {}|a", token(&mut client, "k"));
        acl::ask(&mut node.connect(), command);
        check(&mut client, &swap, "EXISTS");
    }
}

#[test]
fn repeating_a_store_never_restores_a_token() {
    let (node, port) = start(&[]);
    let mut client = connect(port);
    let long = format!("set k 0 0 20000|{}|append k 0 0 1|b", "a".repeat(20_000));
    for (stores, replies) in [
        ("set k 0 0 7|DELETED", "STORED"),
        ("replace k 0 0 1|a", "STORED"),
        ("delete k|add k 0 0 1|a", "DELETED|STORED"),
        ("ms k 1|5", "HD"),
        ("incr k 1|decr k 1", "6|5"),
        ("append k 0 0 0|", "STORED"),
        ("set k 0 0 1|a|prepend k 0 0 1|b", "STORED|STORED"),
        ("set k 0 0 1|a|append k 0 0 1|b", "STORED|STORED"),
        (&long, "STORED|STORED"),
        ("append k 0 0 1|b", "STORED"),
        ("ms k 1 E7|a|append k 0 0 1|b", "HD|STORED"),
        ("md k|ms k 1 MA N0|a", "HD|HD"),
        ("md k|ma k N0", "HD|HD"),
    ] {
        check(&mut client, stores, replies);
        let old = token(&mut client, "k");
        check(&mut client, stores, replies);
        check(&mut client, &format!("cas k 0 0 3 {old}|old|md k C{}", old as u32), "EXISTS|EX");
    }
    let mut binary = node.connect();
    let [first, second] = [0; 2].map(|_| call(&mut binary, SET, [&[0; 8], b"k", b"v"]).cas);
    assert_ne!(first, second);
    check(&mut client, &format!("touch k 100|cas k 0 0 3 {second}|new"), "TOUCHED|STORED");
}

#[test]
fn meta_tokens_have_32_bits_unless_a_client_has_chosen_them() {
    let (_node, port) = start(&[]);
    let mut client = connect(port);
    let short = |client: &mut Client, request: &str| -> u32 {
        let reply = ask(client, request);
        let word = reply.split([' ', '|']).find_map(|word| word.strip_prefix('c'));
        word.and_then(|digits| digits.parse().ok()).unwrap_or_else(|| panic!("{reply}"))
    };
    // Each way to get a token, also after a text client's swap.
    let first = short(&mut client, "ms k 1 c|1");
    let second = short(&mut client, &format!("ma k C{first} c"));
    check(&mut client, &format!("ms k 1 C{first}|9|md k C{first}"), "EX|EX");
    let long = token(&mut client, "k");
    check(&mut client, &format!("cas k 0 0 1 {long}|3|ms k 1 C{second}|9"), "STORED|EX");
    let third = short(&mut client, "mg k c");
    check(&mut client, &format!("ms k 1 C{third}|3|ms k 1 C{third}|3"), "HD|EX");
    short(&mut client, "md k I|mg k c");
    short(&mut client, "mg new N30 c");
    check(&mut client, "ms k 1 E1790000000000000|a|mg k c h l", "HD|HD c1790000000000000 h1 l0");
}

#[test]
fn a_pinned_database_evicts_items_only_under_a_chosen_policy() {
    let (cache, shared) = (free_port(), free_port());
    let more = format!("database 7, shared 127.0.0.1:{shared} memcached database 8");
    let sets = ["memory.max_memory=64MiB", "databases.max_memory=7=4MiB,8=4MiB"];
    let policy = "databases.policy=7=allkeys-tinylfu";
    let node = Node::start(&[&listener(cache, &more), sets[0], sets[1], policy]);
    node.logged("database 8 has a memcached listener and the policy noeviction");
    let value = "v".repeat(30_000);
    let stored = |port| {
        let mut client = connect(port);
        let set = |i: &usize| ask(&mut client, &format!("set {i} 0 0 30000|{value}")) == "STORED";
        (0..400).filter(set).count()
    };
    assert_eq!(stored(cache), 400);
    assert!(stored(shared) < 200);
    check(&mut connect(shared), "mg 0 s", "HD s30000");
}

#[test]
fn keys_whose_ttl_is_renewed_are_not_evicted() {
    let (node, port) = start(&["memory.max_memory=16MiB", "memory.compression=false"]);
    let (mut client, mut redis) = (connect(port), node.connect());
    let (small, large) = ("v".repeat(1000), "v".repeat(40_000));
    let flood = |client: &mut Client, round: usize| {
        let set = |i| format!("set {round}:{i} 0 0 1000 noreply|{small}|");
        check(client, &format!("{}verbosity 1", (0..100).map(set).collect::<String>()), "OK");
    };
    (0..200).for_each(|round| flood(&mut client, round));
    (0..12).for_each(|i| check(&mut client, &format!("set k{i} 0 900 40000|{large}"), "STORED"));
    for round in 200..500 {
        for i in 0..12 {
            let key = format!("k{i}");
            match i % 4 {
                0 => check(&mut client, &format!("touch {key} {}", 900 + round), "TOUCHED"),
                1 => redis.check(&["PEXPIRE", &key, "900000"], ":1\r\n"),
                2 => redis.check(&["EXPIRE", &key, "900", "NX"], ":0\r\n"),
                _ => redis.check(&["SETNX", &key, "new"], ":0\r\n"),
            }
        }
        flood(&mut client, round);
    }
    (0..12).for_each(|i| check(&mut client, &format!("mg k{i} s"), "HD s40000"));
    assert!(redis.info("evicted_keys") > 0);
}

#[test]
fn collections_are_misses() {
    let (node, port) = start(&[]);
    let (mut client, mut redis) = (connect(port), node.connect());
    redis.check(&["RPUSH", "list", "a"], ":1\r\n");
    check(
        &mut client,
        "get list|mg list N9|incr list 1|touch list 1",
        "END|EN|NOT_FOUND|NOT_FOUND",
    );
    for name in ["add", "replace", "append", "prepend"] {
        check(&mut client, &format!("{name} list 0 0 1|a"), "NOT_STORED");
    }
    check(&mut client, "ma list N0|delete list", "NS|DELETED");
}

#[test]
fn redis_clients_cannot_send_translated_commands() {
    let (node, _) = start(&[]);
    let mut redis = node.connect();
    assert!(acl::call(&mut redis, &["mc set F1", "k", "v"]).starts_with("-ERR unknown command"));
    let script = "return redis.call('mc set F1', 'k', 'v')";
    assert!(acl::call(&mut redis, &["EVAL", script, "0"]).starts_with("-ERR"));
    redis.check(&["EXISTS", "k"], ":0\r\n");
}

#[test]
fn binary_is_detected_by_the_first_byte_of_a_connection() {
    let (node, port) = start(&[]);
    for mut client in [node.connect(), connect(port)] {
        let cas = call(&mut client, SET, [&[0, 0, 0, 7, 0, 0, 0, 0], b"k", b"v"]).cas;
        let found = call(&mut client, GET, [b"", b"k", b""]);
        assert_eq!((found.cas, found.parts.concat()), (cas, b"\0\0\0\x07v".to_vec()));
        assert_eq!(call(&mut client, 0x7f, [b"", b"k", b"ignored"]).status, 0x81);
        assert_eq!(call(&mut client, GET, [b"x", b"k", b""]).status, 0x04);
        client.expect_end();
    }
    let mut redis = node.connect();
    redis.check(&["PING"], "+PONG\r\n");
    redis.send(packet(NO_OP, 0, [b""; 3]));
    assert!(redis.line().starts_with("-ERR Protocol error"));
}

#[test]
fn users_need_the_rights_of_the_redis_equivalent() {
    let (node, port) = start(&["server.tokens=a-long-enough-token"]);
    let mut admin = node.connect();
    ok(&mut admin, "AUTH a-long-enough-token");
    ok(&mut admin, "ACL SETUSER app on >pw ~app:* %W~drop:* +get +set +del");
    let mut client = connect(port);
    for (request, reply) in [
        ("get app:1", "unauthenticated"),
        ("add app:1 0 0 1\r\na", "unauthenticated"),
        ("ms app:1 1\r\na", "unauthenticated"),
        ("set auth 0 0 6\r\napp no", "authentication failure"),
    ] {
        client.send(format!("{request}\r\n"));
        assert_eq!(client.line(), format!("CLIENT_ERROR {reply}"));
    }
    check(&mut client, "set auth 0 0 6|app pw|set app:1 3 0 1|a", "STORED|STORED");
    check(&mut client, "set drop:1 3 9 1|a|md drop:1 I|delete drop:1", "STORED|HD|DELETED");
    let no_key = "CLIENT_ERROR NOPERM No permissions to access a key";
    check(&mut client, "get app:1 other app:1", &format!("VALUE app:1 3 1|a|{no_key}"));
    check(&mut client, "get drop:1", no_key);
    for (request, name) in [
        ("gat 1 app:1", "getex"),
        ("mg app:1 R1", "getex"),
        ("mg app:1 N1", "getset"),
        ("prepend app:1 0 0 1|a", "append"),
        ("touch app:1 1", "expire"),
        ("incr app:1 1", "incrby"),
        ("ma app:1 MD", "decrby"),
        ("flush_all", "flushdb"),
        ("stats", "info"),
    ] {
        let error = format!("User app has no permissions to run the '{name}' command");
        check(&mut client, request, &format!("CLIENT_ERROR NOPERM {error}"));
    }
    assert!(acl::ask(&mut admin, "ACL LOG 1").contains("info"));

    let mut binary = node.connect();
    assert_eq!(call(&mut binary, GET, [b"", b"app:1", b""]).status, 0x20);
    assert_eq!(call(&mut binary, SASL_AUTH, [b"", b"PLAIN", b"\0app\0no"]).status, 0x20);
    assert_eq!(call(&mut binary, SASL_AUTH, [b"", b"PLAIN", b"\0app\0pw"]).status, 0);
    assert_eq!(call(&mut binary, GET, [b"", b"app:1", b""]).status, 0);
    assert_eq!(call(&mut binary, GET, [b"", b"other", b""]).status, 0x20);
    check(&mut connect(port), "set auth 0 0 19|a-long-enough-token|flush_all", "STORED|OK");
}

#[test]
fn listener_has_a_database_and_tls() {
    let (pki, port) = (Pki::new(), free_port());
    let sets = [pki.settings(), vec![listener(port, "database 3 tls")]].concat();
    let node = Node::start(&sets.iter().map(String::as_str).collect::<Vec<_>>());
    let mut client = pki.connect(port, None);
    client.send("set k 1 0 1\r\na\r\n");
    client.expect("STORED\r\n");
    let mut redis = node.connect();
    redis.send("EXISTS k\r\nSELECT 3\r\nGET k\r\n");
    redis.expect(":0\r\n+OK\r\n$1\r\na\r\n");
}

#[test]
fn long_requests_and_replies_keep_their_order() {
    let (_node, port) = start(&[]);
    let (mut client, value) = (connect(port), "v".repeat(300_000));
    check(&mut client, &format!("set large 1 0 300000|{value}|set s 2 0 1|a"), "STORED|STORED");
    let keys = format!("{} large", " s missing".repeat(500)).repeat(40);
    client.send(format!("get{keys}\r\nquit\r\n"));
    let part = format!("{}VALUE large 1 300000\r\n{value}\r\n", "VALUE s 2 1\r\na\r\n".repeat(500));
    assert!(client.rest() == format!("{}END\r\n", part.repeat(40)).into_bytes());

    let (mut client, len) = (connect(port), 9 << 20);
    client.send(format!("set s 0 0 {len}\r\n{}\r\n", "mn\r\n".repeat(len / 4)));
    check(&mut client, "get s", "SERVER_ERROR object too large for cache|END");
}

#[test]
fn full_node_refuses_writes() {
    let (_node, port) = start(&["memory.max_memory=16MiB", "memory.policy=noeviction"]);
    let (mut client, value) = (connect(port), "v".repeat(100_000));
    let mut replies = (0..1000).map(|i| ask(&mut client, &format!("set {i} 1 0 100000|{value}")));
    let error = replies.find(|reply| reply != "STORED");
    assert_eq!(error.as_deref(), Some("SERVER_ERROR out of memory storing object"));
    check(&mut client, "mg 0 f s", "HD f1 s100000");
}

#[test]
fn paused_writes_wait_and_run_once() {
    let (node, port) = start(&[]);
    let (mut client, mut redis) = (connect(port), node.connect());
    check(&mut client, "set n 0 0 1|0", "STORED");
    ok(&mut redis, "CLIENT PAUSE 60000 WRITE");
    client.send(format!("mg n v\r\n{}", "incr n 1 noreply\r\n".repeat(300)));
    client.expect("VA 1\r\n0\r\n");
    ok(&mut redis, "CLIENT UNPAUSE");
    check(&mut client, "incr n 0", "300");
}

#[test]
fn rate_limits_delay_or_refuse_requests() {
    for (wait, is_refused) in [("guard.wait=10s", false), ("guard.wait=0s", true)] {
        let (_node, port) = start(&["guard.rate_per_address=200", wait]);
        let replies = ask(&mut connect(port), &["ma n N0 J1 v"; 400].join("|"));
        let refused = replies.matches("SERVER_ERROR THROTTLED").count();
        let counts = replies.split('|').filter_map(|line| line.parse::<usize>().ok());
        assert!(counts.eq(1..=400 - refused), "{replies}");
        assert_eq!(refused > 0, is_refused, "{wait}");
    }
}

#[test]
fn noreply_requests_wait_for_the_rate_limit() {
    let (node, port) = start(&["guard.rate_per_address=200", "guard.wait=0s"]);
    let mut client = connect(port);
    client
        .send(format!("set n 0 0 1 noreply\r\n0\r\n{}mn\r\n", "incr n 1 noreply\r\n".repeat(300)));
    client.expect("MN\r\n");
    node.until("a token", |redis| {
        let reply = acl::ask(redis, "GET n");
        assert!(reply == "300" || reply.starts_with("-THROTTLED"), "{reply}");
        reply == "300"
    });
}

#[test]
fn redis_clients_observe_memcached_writes() {
    let (node, port) = start(&["server.keyspace_events=KA"]);
    let (mut client, mut tracker, mut subscriber) = (connect(port), node.connect(), node.connect());
    for command in ["HELLO 3", "CLIENT TRACKING ON", "GET k"] {
        acl::ask(&mut tracker, command);
    }
    acl::ask(&mut subscriber, "SUBSCRIBE __keyspace@0__:k");
    check(
        &mut client,
        "set k 1 9 1|1|incr k 1|get k x|delete k",
        "STORED|2|VALUE k 1 1|2|END|DELETED",
    );
    assert_eq!(acl::next(&mut tracker), "[invalidate [k]]");
    for event in ["set", "expire", "incrby", "del"] {
        assert_eq!(acl::next(&mut subscriber), format!("[message __keyspace@0__:k {event}]"));
    }
    check(&mut client, "set a 0 0 1|a", "STORED");
    let stats = ask(&mut client, "stats");
    for stat in ["curr_items 1", "cmd_set 2", "get_hits 1", "get_misses 2", "curr_connections 3"] {
        assert!(stats.contains(&format!("|STAT {stat}|")), "{stat}: {stats}");
    }
}

#[test]
fn tokens_and_flags_take_few_bytes() {
    let (node, port) = start(&[]);
    let mut redis = node.connect();
    ok(&mut redis, "SET a v");
    check(&mut connect(port), "set b 0 0 1|v|set c 255 0 1|v", "STORED|STORED");
    let [a, b, c] = ["a", "b", "c"].map(|key| -> u64 {
        acl::call(&mut redis, &["MEMORY", "USAGE", key])[1..].parse().expect("a number")
    });
    assert_eq!((b, c), (a + 9, a + 10));
}

fn open(directory: &Path) -> (Node, Client) {
    let (node, port) = start(&[&format!("data.dir={}", directory.display()), "wal.policy=sync"]);
    node.until("its data is loaded", |client| !acl::ask(client, "DBSIZE").starts_with('-'));
    (node, connect(port))
}

fn crabcache(words: &[&str]) {
    let done = Command::new(env!("CARGO_BIN_EXE_crabcache")).args(words).output().expect("it runs");
    assert!(done.status.success(), "{done:?}");
}

#[test]
fn flags_and_tokens_survive_restart_and_backup() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let all = |client: &mut Client| [contents(client, "snapshot:"), contents(client, "log:")];
    let (mut node, mut client) = open(path("data").as_ref());
    fill(&mut client, "snapshot:");
    ok(&mut node.connect(), "SAVE");
    fill(&mut client, "log:");
    let expected = all(&mut client);
    crabcache(&["backup", "--to", &path("backup"), "--address", &node.address().to_string()]);
    crabcache(&["restore", "--from", &path("backup"), "--data-dir", &path("restored")]);
    node.signal("KILL");
    node.ended();
    for name in ["data", "restored"] {
        let (_node, mut client) = open(path(name).as_ref());
        assert!(all(&mut client) == expected, "{name}");
    }
}

#[test]
fn http_and_overlong_lines_close_the_connection() {
    let (node, port) = start(&[]);
    let mut client = connect(port);
    client.send("POST / HTTP/1.1\r\nHost: here\r\n\r\nset k 0 0 1\r\na\r\n");
    client.expect_end();
    node.connect().check(&["EXISTS", "k"], ":0\r\n");
    let mut client = connect(port);
    client.send("x".repeat(10_000));
    client.expect("CLIENT_ERROR line is too long\r\n");
    client.expect_end();
    let mut client = connect(port);
    client.send([packet(NO_OP, 0, [b""; 3]), b"get k\r\n".to_vec()].concat());
    assert_eq!(response(&mut client).status, 0);
    client.expect_end();
}

#[test]
fn data_of_unknown_length_never_runs_as_commands() {
    let (_node, port) = start(&[]);
    let other = &mut connect(port);
    other.send("set kept 0 0 1\r\n1\r\n");
    other.expect("STORED\r\n");
    for line in [
        "set my key 0 0 13",
        "set my 1 0 0 13",
        "set a b c 0 0 13",
        "set  0 0 13",
        "set a 0 0 x",
        "set a 0 0 1",
        "ms my key 13",
        "ms my 1 13",
        "ms a 1",
    ] {
        let mut client = connect(port);
        client.send(format!("{line}\r\nab\r\nflush_all\r\n"));
        assert!(client.line().contains("ERROR"), "{line}");
        client.expect_end();
        other.send("mg kept\r\n");
        other.expect("HD\r\n");
    }
}

#[test]
fn flags_give_no_further_rights() {
    let (node, port) = start(&[]);
    let (admin, redis) = (&mut connect(port), &mut node.connect());
    admin.send("ms k 1\r\n5\r\nmd k I\r\n");
    admin.expect("HD\r\nHD\r\n");
    for rule in [
        "reader on >pw %R~* +@all",
        "writer on >pw %W~* +@all",
        "ticker on >pw ~* +incrby",
        "default >pw",
    ] {
        ok(redis, &format!("ACL SETUSER {rule}"));
    }
    for (user, request, reply) in [
        ("reader", "mg k", "HD X"),
        ("reader", "mg k", "HD X"),
        ("writer", "cas k 0 0 1 7\r\n6", "CLIENT_ERROR NOPERM No permissions to access a key"),
        ("writer", "md k C7", "CLIENT_ERROR NOPERM No permissions to access a key"),
        ("writer", "ms k 0 MA c\r\n", "CLIENT_ERROR NOPERM No permissions to access a key"),
        ("writer", "ms other 1\r\n1", "HD"),
        (
            "ticker",
            "ma k T-1",
            "CLIENT_ERROR NOPERM User ticker has no permissions to run the 'expire' command",
        ),
        ("ticker", "ma other", "HD"),
    ] {
        let mut client = connect(port);
        client.send(format!("set login 0 0 9\r\n{user} pw\r\n{request}\r\n"));
        client.expect(format!("STORED\r\n{reply}\r\n"));
    }
    ok(redis, "CLIENT PAUSE 600000 WRITE");
    check(admin, "mg k", "HD X");
    ok(redis, "CLIENT UNPAUSE");
    admin.send("mg k\r\n");
    admin.expect("HD X W\r\n");
}

#[test]
fn readers_of_a_huge_value_share_its_memory() {
    let (node, port) = start(&["memory.max_memory=256MiB"]);
    let value = "v".repeat(32 << 20);
    node.connect().check(&["SET", "huge", &value], "+OK\r\n");
    let before = node.resident_bytes();
    let mut readers: Vec<Client> = (0..16).map(|_| connect(port)).collect();
    for reader in &mut readers {
        reader.send("get huge\r\n");
        reader.expect(format!("VALUE huge 0 {}\r\n", value.len()));
    }
    assert!(node.resident_bytes() < before + (64 << 20));
    readers[0].expect(format!("{value}\r\nEND\r\n"));
}

#[test]
fn bench_counts_hits_and_misses_over_the_text_protocol() {
    let (node, port) = start(&[]);
    let run = |options: &str| {
        let line = format!("bench --memcached --port {port} -k 100 -n 500 -P 4 --json {options}");
        let output = Command::new(env!("CARGO_BIN_EXE_crabcache")).args(line.split(' ')).output();
        let report: serde_json::Value =
            serde_json::from_slice(&output.expect("the binary runs").stdout).expect("JSON");
        let all = &report["phases"].as_array().and_then(|it| it.last()).expect("a phase")["all"];
        ["requests", "misses", "errors"].map(|name| all[name].as_u64().expect("a number"))
    };
    assert_eq!(run("--reads 1"), [500, 500, 0]);
    assert_eq!(run("--fill --ttl 900 -d 0-9000"), [500, 0, 0]);
    node.connect().check(&["DBSIZE"], ":100\r\n");
}
