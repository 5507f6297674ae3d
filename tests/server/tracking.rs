//! Clients that keep copies, events of keys, and MONITOR.

use testkit::{Client, Node, eventually};

/// A connection that speaks RESP3.
fn newer(node: &Node) -> Client {
    let mut client = node.connect();
    client.send("HELLO 3\r\nECHO begun\r\n");
    while client.line() != "begun" {}
    client
}

/// What a client is told when these keys have changed.
fn changed(keys: &[&str]) -> String {
    let keys: String = keys.iter().map(|key| format!("${}\r\n{key}\r\n", key.len())).collect();
    let count = keys.matches('$').count();
    format!(">2\r\n$10\r\ninvalidate\r\n*{count}\r\n{keys}")
}

const ALL_CHANGED: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";

#[test]
fn a_change_is_told_once_to_who_has_read_the_key() {
    let node = Node::start(&["server.workers=2"]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    writer.check(&["MSET", "a", "1", "b", "2", "c", "3"], "+OK\r\n");
    reader.check(&["CLIENT", "TRACKING", "ON"], "+OK\r\n");
    reader.send("GET a\r\nMGET a b\r\nGET none\r\n");
    reader.expect("$1\r\n1\r\n*2\r\n$1\r\n1\r\n$1\r\n2\r\n_\r\n");
    for (command, key) in
        [(&["SET", "a", "4"][..], "a"), (&["DEL", "b"], "b"), (&["SETNX", "none", "5"], "none")]
    {
        writer.send_command(command);
        writer.skip(1);
        reader.expect(changed(&[key]));
        // It has not read the key again.
        writer.check(&["SET", key, "6"], "+OK\r\n");
        reader.check(&["PING"], "+PONG\r\n");
    }
    // Deadlines, and what they do.
    reader.check(&["GET", "a"], "$1\r\n6\r\n");
    writer.check(&["PEXPIRE", "a", "1"], ":1\r\n");
    reader.expect(changed(&["a"]));
    // Time enough to read it before it dies.
    writer.check(&["SET", "d", "1", "PX", "4000"], "+OK\r\n");
    reader.check(&["GET", "d"], "$1\r\n1\r\n");
    reader.expect(changed(&["d"]));
    // All keys at once.
    reader.check(&["GET", "c"], "$1\r\n3\r\n");
    writer.check(&["FLUSHALL"], "+OK\r\n");
    reader.expect(ALL_CHANGED);
    reader.check(&["GET", "c"], "_\r\n");
    reader.check(&["CLIENT", "TRACKING", "OFF"], "+OK\r\n");
    writer.check(&["SET", "c", "1"], "+OK\r\n");
    reader.check(&["PING"], "+PONG\r\n");
}

#[test]
fn clients_choose_what_is_registered() {
    let node = Node::start(&[]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    reader.send(
        "CLIENT TRACKING ON OPTIN NOLOOP\r\nGET a\r\nCLIENT CACHING YES\r\nGET b\r\nGET c\r\n",
    );
    reader.expect("+OK\r\n_\r\n+OK\r\n_\r\n_\r\n");
    writer.check(&["MSET", "a", "1", "b", "1", "c", "1"], "+OK\r\n");
    reader.expect(changed(&["b"]));
    reader.send("CLIENT CACHING YES\r\nGET b\r\nSET b 2\r\nPING\r\n");
    reader.expect("+OK\r\n$1\r\n1\r\n+OK\r\n+PONG\r\n");
    reader.send("CLIENT TRACKINGINFO\r\nCLIENT GETREDIR\r\nCLIENT CACHING NO\r\n");
    reader.expect("%3\r\n$5\r\nflags\r\n~3\r\n$2\r\non\r\n$5\r\noptin\r\n$6\r\nnoloop\r\n");
    reader.expect("$8\r\nredirect\r\n:0\r\n$8\r\nprefixes\r\n*0\r\n:0\r\n");
    reader.expect(
        "-ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.\r\n",
    );
    reader.send("CLIENT TRACKING OFF\r\nCLIENT TRACKING ON OPTOUT\r\nCLIENT CACHING NO\r\n");
    reader.send("GET a\r\nGET b\r\n");
    reader.expect("+OK\r\n+OK\r\n+OK\r\n$1\r\n1\r\n$1\r\n2\r\n");
    writer.check(&["MSET", "a", "1", "b", "1"], "+OK\r\n");
    reader.expect(changed(&["b"]));
}

#[test]
fn who_reads_behind_its_own_change_hears_of_the_next() {
    let node = Node::start(&[]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    reader.check(&["CLIENT", "TRACKING", "ON", "NOLOOP"], "+OK\r\n");
    // In one batch, and as a transaction.
    for commands in ["SET a 1\r\nGET a\r\n", "MULTI\r\nSET a 1\r\nGET a\r\nEXEC\r\n"] {
        reader.send(commands);
        while reader.line() != "1" {}
        writer.check(&["SET", "a", "2"], "+OK\r\n");
        reader.expect(changed(&["a"]));
    }
}

#[test]
fn prefixes_are_told_without_reads() {
    let node = Node::start(&[]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    let on = ["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user:", "PREFIX", "item:"];
    reader.check(&on, "+OK\r\n");
    writer.check(&["MSET", "user:2", "a", "other", "b", "item:1", "c", "user:1", "d"], "+OK\r\n");
    reader.expect(changed(&["user:1", "user:2"]) + &changed(&["item:1"]));
    reader.check(
        &["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user:1"],
        "-ERR Prefix 'user:1' overlaps with an existing prefix 'user:'. Prefixes for a single \
         client must not overlap.\r\n",
    );
    reader.check(
        &["CLIENT", "TRACKING", "ON"],
        "-ERR You can't switch BCAST mode on/off before disabling tracking for this client, and \
         then re-enabling it with a different mode.\r\n",
    );
    writer.check(&["FLUSHALL"], "+OK\r\n");
    reader.expect(ALL_CHANGED);
    reader.send("CLIENT TRACKING OFF\r\nCLIENT TRACKING ON BCAST\r\nCLIENT TRACKINGINFO\r\n");
    reader.expect("+OK\r\n+OK\r\n%3\r\n$5\r\nflags\r\n~2\r\n$2\r\non\r\n$5\r\nbcast\r\n");
    reader.expect("$8\r\nredirect\r\n:0\r\n$8\r\nprefixes\r\n*1\r\n$0\r\n\r\n");
    writer.check(&["SET", "any", "1"], "+OK\r\n");
    reader.expect(changed(&["any"]));
}

#[test]
fn older_clients_are_told_by_another_connection() {
    let node = Node::start(&[]);
    let [mut reader, mut listener, mut writer] = [(); 3].map(|()| node.connect());
    listener.send("CLIENT ID\r\n");
    let id = listener.line()[1..].to_owned();
    let channel = "__redis__:invalidate";
    let subscribed = format!("*3\r\n$9\r\nsubscribe\r\n$20\r\n{channel}\r\n:1\r\n");
    listener.check(&["SUBSCRIBE", channel], &subscribed);
    reader.check(&["CLIENT", "TRACKING", "ON", "REDIRECT", &id], "+OK\r\n");
    reader.check(&["CLIENT", "GETREDIR"], &format!(":{id}\r\n"));
    let info = writer.text(&["INFO", "clients"]);
    assert!(info.contains("tracking_clients:1\r\npubsub_clients:1\r\n"), "{info}");
    reader.check(&["GET", "a"], "$-1\r\n");
    writer.check(&["SET", "a", "1"], "+OK\r\n");
    let head = format!("*3\r\n$7\r\nmessage\r\n$20\r\n{channel}\r\n");
    listener.expect(format!("{head}*1\r\n$1\r\na\r\n"));
    writer.check(&["FLUSHALL"], "+OK\r\n");
    listener.expect(format!("{head}$-1\r\n"));
    // Its messages have nowhere to go from now on, although it has not closed its side yet.
    listener.check(&["QUIT"], "+OK\r\n");
    eventually("a broken redirection", || reader.text(&["CLIENT", "INFO"]).contains(" flags=tR "));
    // Clients of the newer protocol learn of it with the next change.
    reader.send("HELLO 3\r\nECHO begun\r\n");
    while reader.line() != "begun" {}
    reader.check(&["GET", "a"], "_\r\n");
    writer.check(&["SET", "a", "1"], "+OK\r\n");
    reader.expect(format!(">2\r\n$21\r\ntracking-redir-broken\r\n:{id}\r\n"));
    reader.check(
        &["CLIENT", "TRACKING", "ON", "REDIRECT", "123456"],
        "-ERR The client ID you want redirect to does not exist\r\n",
    );
}

#[test]
fn the_table_of_keys_is_bounded() {
    let node = Node::start(&["server.tracking_keys=10"]);
    let mut reader = newer(&node);
    reader.check(&["CLIENT", "TRACKING", "ON"], "+OK\r\n");
    for i in 0..11 {
        reader.check(&["GET", &format!("key:{i}")], "_\r\n");
    }
    // One of them was forgotten.
    reader.expect(">2\r\n$10\r\ninvalidate\r\n*1\r\n");
    reader.skip(2);
    let mut admin = node.connect();
    assert!(admin.text(&["INFO", "stats"]).contains("\r\ntracking_total_keys:10\r\n"));
    admin.check(&["CONFIG", "SET", "tracking-table-max-keys", "1"], "+OK\r\n");
    for _ in 0..9 {
        reader.expect(">2\r\n$10\r\ninvalidate\r\n*1\r\n");
        reader.skip(2);
    }
    assert!(admin.text(&["INFO", "stats"]).contains("\r\ntracking_total_items:1\r\n"));
}

#[test]
fn events_of_keys_are_published() {
    let node = Node::start(&["server.workers=2"]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    writer.check(&["CONFIG", "SET", "notify-keyspace-events", "KEA"], "+OK\r\n");
    let shown = "*2\r\n$22\r\nnotify-keyspace-events\r\n$3\r\nAKE\r\n";
    writer.check(&["CONFIG", "GET", "notify-keyspace-events"], shown);
    reader.send("PSUBSCRIBE __key*\r\n");
    reader.skip(6);
    let mut expect = |key: &str, events: &[&str]| {
        for event in events {
            for (channel, text) in [("keyspace", (key, *event)), ("keyevent", (*event, key))] {
                let channel = format!("__{channel}@0__:{}", text.0);
                reader.expect(">4\r\n$8\r\npmessage\r\n$6\r\n__key*\r\n");
                reader.expect(format!("${}\r\n{channel}\r\n", channel.len()));
                reader.expect(format!("${}\r\n{}\r\n", text.1.len(), text.1));
            }
        }
    };
    for (command, key, events) in [
        (&["SET", "a", "1"][..], "a", &["set"][..]),
        (&["SETEX", "a", "9", "1"], "a", &["set", "expire"]),
        (&["INCR", "a"], "a", &["incrby"]),
        (&["EXPIRE", "a", "100"], "a", &["expire"]),
        (&["PERSIST", "a"], "a", &["persist"]),
        (&["DEL", "a"], "a", &["del"]),
        (&["SET", "b", "1", "PX", "30"], "b", &["set", "expire", "expired"]),
    ] {
        writer.send_command(command);
        writer.skip(1);
        expect(key, events);
    }
    writer.check(&["CONFIG", "SET", "notify-keyspace-events", "KEtn"], "+OK\r\n");
    for (line, key, events) in [
        ("SET n 1", "n", &["new"][..]),
        ("XADD s 1 a b", "s", &["new", "xadd"]),
        ("XGROUP CREATE s g 0", "s", &["xgroup-create"]),
        ("XREADGROUP GROUP g one STREAMS s >", "s", &["xgroup-createconsumer"]),
        ("XCLAIM s g two 0 1", "s", &["xgroup-createconsumer"]),
        ("XAUTOCLAIM s g two 0 0", "s", &[]),
        ("XGROUP DELCONSUMER s g two", "s", &["xgroup-delconsumer"]),
    ] {
        writer.send(format!("{line}\r\nECHO done\r\n"));
        while writer.line() != "done" {}
        expect(key, events);
    }
    writer.check(&["CONFIG", "SET", "notify-keyspace-events", "Ex"], "+OK\r\n");
    writer.check(&["SET", "a", "1"], "+OK\r\n");
    writer.check(&["CONFIG", "SET", "notify-keyspace-events", ""], "+OK\r\n");
    reader.check(&["PING"], "+PONG\r\n");
    writer.check(
        &["CONFIG", "SET", "notify-keyspace-events", "xyz"],
        "-ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid \
         event class character. Use 'Ag$lshzxeKEtmdn'.\r\n",
    );
}

#[test]
fn monitors_see_commands() {
    let node = Node::start(&[]);
    let (mut monitor, mut client) = (node.connect(), node.connect());
    monitor.check(&["MONITOR"], "+OK\r\n");
    client.send("SET a \"x\\r\\n\\\"y\"\r\nCONFIG GET port\r\nGET a\r\n");
    client.skip(1);
    let address = client.stream().local_addr().expect("an address");
    for words in [r#""SET" "a" "x\r\n\"y""#, r#""GET" "a""#] {
        let line = monitor.line();
        let (time, rest) = line.split_once(' ').expect("a time");
        assert!(time.starts_with('+') && time.len() == "+1339518083.107412".len(), "{line}");
        assert_eq!(rest, format!("[0 {address}] {words}"));
    }
    let script = "return redis.call('GET', KEYS[1])";
    client.send_command(&["EVAL", script, "1", "b"]);
    client.skip(1);
    let shown = [
        format!("[0 {address}] \"EVAL\" \"{script}\" \"1\" \"b\""),
        "[0 lua] \"GET\" \"b\"".into(),
    ];
    for expected in shown {
        let line = monitor.line();
        assert!(line.ends_with(&expected), "{line}");
    }
    assert!(node.connect().text(&["CLIENT", "LIST"]).contains(" flags=O "));
}

#[test]
fn what_scripts_read_is_registered() {
    let node = Node::start(&[]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    writer.check(&["MSET", "a", "1", "b", "1", "c", "1"], "+OK\r\n");
    reader.check(&["CLIENT", "TRACKING", "ON"], "+OK\r\n");
    reader.check(&["EVAL", "return redis.call('SET', 'c', '2')", "1", "a"], "+OK\r\n");
    writer.check(&["SET", "a", "2"], "+OK\r\n");
    reader.check(&["EVAL", "return redis.call('GET', 'b')", "1", "a"], "$1\r\n1\r\n");
    // A key that is declared but not read is not reported.
    writer.check(&["SET", "a", "3"], "+OK\r\n");
    writer.check(&["SET", "b", "3"], "+OK\r\n");
    reader.expect(changed(&["b"]));
    reader.send("MULTI\r\nEVAL_RO \"return redis.call('GET', KEYS[1])\" 1 c\r\nEXEC\r\n");
    reader.expect("+OK\r\n+QUEUED\r\n*1\r\n$1\r\n2\r\n");
    writer.check(&["SET", "c", "3"], "+OK\r\n");
    reader.expect(changed(&["c"]));
}

#[test]
fn tracking_follows_the_order_of_a_transaction() {
    let node = Node::start(&[]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    reader.send("MULTI\r\nGET b\r\nCLIENT TRACKING ON\r\nSET a 1\r\nGET a\r\nEXEC\r\n");
    reader
        .expect(format!("+OK\r\n{}*4\r\n_\r\n+OK\r\n+OK\r\n$1\r\n1\r\n", "+QUEUED\r\n".repeat(4)));
    reader.check(&["PING"], "+PONG\r\n");
    writer.check(&["MSET", "b", "2", "a", "2"], "+OK\r\n");
    reader.expect(changed(&["a"]));

    reader.send("CLIENT TRACKING OFF\r\nCLIENT TRACKING ON OPTIN\r\n");
    reader.send("MULTI\r\nGET b\r\nCLIENT CACHING YES\r\nGET a\r\nEXEC\r\n");
    reader.expect(format!("+OK\r\n+OK\r\n+OK\r\n{}", "+QUEUED\r\n".repeat(3)));
    reader.expect("*3\r\n$1\r\n2\r\n+OK\r\n$1\r\n2\r\n");
    writer.check(&["MSET", "b", "3", "a", "3"], "+OK\r\n");
    reader.expect(changed(&["a"]));
    reader.check(&["PING"], "+PONG\r\n");
}

#[test]
fn a_client_that_waits_still_gets_its_messages() {
    let node = Node::start(&["server.workers=2"]);
    let (mut reader, mut writer) = (newer(&node), node.connect());
    reader.check(&["SUBSCRIBE", "c"], ">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    reader.send("CLIENT TRACKING ON\r\nGET a\r\nBLPOP q 0\r\n");
    reader.expect("+OK\r\n_\r\n");
    eventually("it waits", || writer.text(&["INFO", "clients"]).contains("blocked_clients:1"));
    writer.check(&["SET", "a", "1"], "+OK\r\n");
    reader.expect(changed(&["a"]));
    writer.check(&["PUBLISH", "c", "x"], ":1\r\n");
    reader.expect(">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n");
    writer.check(&["RPUSH", "q", "job"], ":1\r\n");
    reader.expect("*2\r\n$1\r\nq\r\n$3\r\njob\r\n");
}

#[test]
fn monitors_see_only_what_is_executed() {
    let node = Node::start(&[]);
    let (mut monitor, mut client) = (node.connect(), node.connect());
    monitor.check(&["MONITOR"], "+OK\r\n");
    let sent = "MULTI|SET a 1|DISCARD|WATCH a|INCR a|MULTI|SET a 2|EXEC|MULTI|SET a 3|PING|EXEC|\
                GET|BLPOP q 0.01|ECHO end|";
    client.send(sent.replace('|', "\r\n"));
    let shown =
        "MULTI|DISCARD|WATCH a|INCR a|MULTI|EXEC|MULTI|SET a 3|PING|EXEC|BLPOP q 0.01|ECHO end";
    for expected in shown.split('|') {
        let line = monitor.line().replace('"', "");
        assert_eq!(line.split_once("] ").map(|(_, words)| words), Some(expected));
    }
}
