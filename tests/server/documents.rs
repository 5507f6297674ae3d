//! JSON documents on a node: their replies, and how files, tools and other features treat them.

use crate::backup_files::run;
use crate::producers::open;
use testkit::import::{Connection, migrate, start_node};
use testkit::{Client, Node};

/// Sends a command whose words are separated by spaces, and checks a reply with `¶` for line ends.
#[track_caller]
pub(crate) fn check(client: &mut Client, line: &str, reply: &str) {
    client.check(&line.split(' ').collect::<Vec<_>>(), &reply.replace('¶', "\r\n"));
}

#[test]
fn replies_are_those_of_redisjson() {
    const REPLIES: &str = include_str!("documents.tsv");
    assert!(REPLIES.lines().count() > 300);
    let node = Node::start(&[]);
    for protocol in [2, 3] {
        let (mut client, mut document) = (node.connect(), "");
        client.run(&["HELLO", &protocol.to_string()]);
        for line in REPLIES.lines().filter(|line| !line.starts_with('#')) {
            let mut columns = line.split('\t');
            let [command, resp2, resp3, after] = [(); 4].map(|()| columns.next().unwrap_or(""));
            if let Some(next) = command.strip_prefix("k = ") {
                document = next;
                continue;
            }
            println!("RESP{protocol}: {command}");
            client.run_all(&[vec!["DEL", "missing"], vec!["JSON.SET", "k", "$", document]]);
            let reply = if protocol == 2 || resp3.is_empty() { resp2 } else { resp3 };
            check(&mut client, &format!("JSON.{command}"), reply);
            let after = if after.is_empty() { document } else { after };
            assert_eq!(client.text(&["JSON.GET", "k"]), after);
        }
    }
}

/// Stores documents of three sizes, changes them, and returns their text.
fn fill(server: &mut Connection) -> Vec<String> {
    for (key, len) in [("small", 10), ("medium", 20_000), ("large", 5_000_000)] {
        server.run([format!(r#"JSON.SET {key} $ {{"n":1,"text":"{}"}}"#, "x".repeat(len))]);
        server.run([format!("JSON.NUMINCRBY {key} $.n 0.5")]);
    }
    texts(server)
}

fn texts(server: &mut Connection) -> Vec<String> {
    server.get("JSON.MGET small medium large .")
}

#[test]
fn documents_survive_in_logs_snapshots_and_backups() {
    let directory = tempfile::tempdir().expect("a directory");
    let [data, restored] = ["data", "restored"].map(|name| directory.path().join(name));
    let backup = directory.path().join("all.crab").display().to_string();
    let (node, _, mut server) = open(&data);
    let expected = fill(&mut server);
    drop(node);

    let (node, address, mut server) = open(&data);
    server.run(["SAVE"]);
    run(&format!("backup -a {address} --to {backup}")).expect(0, &[]);
    drop(node);
    run(&format!("restore --from {backup} --data-dir {}", restored.display())).expect(0, &[]);
    for directory in [data, restored] {
        let (_node, _, mut server) = open(&directory);
        assert!(texts(&mut server) == expected);
    }
}

#[test]
fn documents_are_migrated_exported_and_imported() {
    let directory = tempfile::tempdir().expect("a directory");
    let [(_a, source, mut server), (_b, target, mut copy)] = [(); 2].map(|()| start_node(&[]));
    let (expected, file) = (fill(&mut server), directory.path().join("dump.rdb"));
    migrate(&source, &target, &[]).expect(0, &["3 keys"]);
    assert!(texts(&mut copy) == expected);
    let export = format!("export --replace --rdb {} -a {source}", file.display());
    run(&format!("{export} --for redis")).expect(1, &["3 (ReJSON-RL)", "add --modules json"]);
    run(&format!("{export} --modules json")).expect(0, &["3 keys"]);
    copy.run(["FLUSHALL"]);
    run(&format!("import {} -a {target}", file.display())).expect(0, &["3 keys"]);
    assert!(texts(&mut copy) == expected);
}

#[test]
fn restore_reads_the_payload_of_redisjson_and_normalises_others() {
    const TEXT: &str = r#"{"a":[1],"s":"x","n":1,"b":true}"#;
    let body = [b"\x07\x81E\xe2R8\xdf\x91,\x03\x05 ", TEXT.as_bytes(), b"\0"].concat();
    let observed = [&body[..], b"\x0e\0a\x92\x85L\xd9\x1f\xbf\xce"].concat();
    let (node, _, mut server) = start_node(&[]);
    server.get_with::<()>("RESTORE k 0", &[&observed]);
    assert_eq!(server.get::<String>("JSON.GET k"), TEXT);
    assert!(server.get::<Vec<u8>>("DUMP k").starts_with(&body));
    let payload = |text: &str| rdb::dump(&rdb::Value::Json(text.into()));
    server.get_with::<()>("RESTORE spaced 0", &[&payload("[ 1E2 ]")]);
    assert_eq!(server.get::<String>("JSON.GET spaced"), "[100.0]");
    let refusal = node.connect().run(&[&b"RESTORE"[..], b"damaged", b"0", &payload("[1,")]);
    assert!(format!("{refusal:?}").contains("Bad data format"), "{refusal:?}");
}

#[test]
fn changes_have_keyspace_events_of_the_module_class() {
    let node = Node::start(&["server.keyspace_events=Kdg"]);
    let (mut client, mut subscriber) = (node.connect(), node.connect());
    subscriber.run(&["SUBSCRIBE", "__keyspace@0__:k"]);
    for line in ["SET k $ [1]", "DEL k $.no", "ARRPOP k", "MSET k $ 1", "FORGET k", "MERGE k $ 1"] {
        client.run(&format!("JSON.{line}").split(' ').collect::<Vec<_>>());
    }
    for event in ["json.set", "json.arrpop", "json.mset", "json.del", "json.merge"] {
        subscriber.expect(testkit::resp(&["message", "__keyspace@0__:k", event]));
    }
}

#[test]
fn module_is_reported_and_has_an_acl_category() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    let module = "*3¶*8¶$4¶name¶$6¶ReJSON¶$3¶ver¶:20803¶$4¶path¶$0¶¶$4¶args¶*0¶\
        *8¶$4¶name¶$2¶bf¶$3¶ver¶:20802¶$4¶path¶$0¶¶$4¶args¶*0¶\
        *8¶$4¶name¶$6¶search¶$3¶ver¶:21005¶$4¶path¶$0¶¶$4¶args¶*0¶";
    check(&mut client, "MODULE LIST", module);
    check(&mut client, "ACL SETUSER app on nopass ~app:* +@json -@write +json.mset", "+OK¶");
    check(&mut client, "AUTH app any", "+OK¶");
    check(&mut client, "JSON.MSET app:1 $ 1 app:2 $ 2", "+OK¶");
    check(&mut client, "JSON.MGET app:1 app:2 .", "*2¶$1¶1¶$1¶2¶");
    for line in ["JSON.MGET app:1 k .", "JSON.MSET app:1 $ 1 k $ 2", "JSON.DEL app:1", "GET app:1"]
    {
        client.send_command(&line.split(' ').collect::<Vec<_>>());
        assert!(client.line().starts_with("-NOPERM"), "{line}");
    }
}

#[test]
fn scripts_and_transactions_use_documents_and_paths_cannot_multiply_memory() {
    let node = Node::start(&["memory.max_memory=32MiB", "memory.policy=noeviction"]);
    let mut client = node.connect();
    let numbers = format!("[{}]", ["1"; 5000].join(","));
    client.check(&["JSON.SET", "k", "$", &numbers], "+OK\r\n");
    let script = "redis.call('JSON.NUMINCRBY', KEYS[1], '$[0]', 1) \
        redis.setresp(3) return redis.call('JSON.NUMINCRBY', KEYS[1], '$[0]', 1)";
    client.check(&["EVAL", script, "1", "k"], "*1\r\n:3\r\n");
    let mut exec = |name: &str, path: &str| {
        let write = vec![name, "k", path, &numbers];
        let commands = [vec!["MULTI"], vec!["INCR", "runs"], write, vec!["EXEC"]];
        format!("{:?}", client.run_all(&commands).pop())
    };
    assert!(exec("JSON.SET", "$[*]").contains("OOM"));
    assert!(exec("JSON.MSET", "$[*]").contains("OOM"));
    assert!(exec("JSON.SET", "$[1,2]").contains("OK"));
    check(&mut client, "GET runs", "$1¶1¶");
    let indent = " ".repeat(100_000);
    client.send_command(&["JSON.GET", "k", "INDENT", &indent]);
    assert!(client.line().starts_with("-OOM"));
}
