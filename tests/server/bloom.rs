//! Bloom filters on a node: their replies, and how files, tools and other features treat them.

use crate::backup_files::run;
use crate::documents::check;
use crate::producers::open;
use testkit::Node;
use testkit::acl::ask;
use testkit::import::{Connection, migrate, start_node};
use testkit::replies::Reply;

#[test]
fn replies_are_those_of_redisbloom() {
    const REPLIES: &str = include_str!("bloom.tsv");
    assert!(REPLIES.lines().count() > 50);
    let node = Node::start(&[]);
    for protocol in ["2", "3"] {
        let mut client = node.connect();
        client.run_all(&[vec!["HELLO", protocol], vec!["FLUSHALL"]]);
        for line in REPLIES.lines().filter(|line| !line.starts_with('#')) {
            println!("RESP{protocol}: {line}");
            let columns: Vec<_> = line.split('\t').collect();
            let reply = if protocol == "2" { 1 } else { columns.len() - 1 };
            check(&mut client, columns[0], columns[reply]);
        }
    }
}

#[test]
fn example_of_the_manual_runs() {
    let page = include_str!("../../docs/use/bloom-filters.md");
    let node = Node::start(&[]);
    let lines = page.split("```\n").nth(1).expect("an example").lines();
    let replies: Vec<_> = lines.map(|line| ask(&mut node.connect(), line)).collect();
    assert_eq!(replies, ["+OK", "[:1 :1]", ":1", ":0"]);
}

#[test]
fn payloads_equal_those_of_redisbloom() {
    const OBSERVED: &str = "07813016e5a289bef804020a0203020502030202049a9999999999a93f0205044af7d4\
        9edef01840024040020005080044208c1012002002020206049a9999999999993f0206040bd81f7830b61e40\
        024040020005083199c0c644c9298e02060212049a9999999999893f020704655cb528c13d22400240c00200\
        05180000000102040810604000100000040000010200800000200202000e006273ef29347dbbd5";
    let byte = |at| u8::from_str_radix(&OBSERVED[at..at + 2], 16).expect("hexadecimal");
    let observed: Vec<u8> = (0..OBSERVED.len()).step_by(2).map(byte).collect();
    let (_node, _, mut server) = start_node(&[]);
    server.run(["BF.INSERT own CAPACITY 2 ERROR 0.1 EXPANSION 3 ITEMS a b c d e f g h i j"]);
    server.get_with::<()>("RESTORE restored 0", &[&observed]);
    for line in ["DUMP own", "DUMP restored"] {
        // The last ten bytes are the version and a checksum.
        assert!(
            server.get::<Vec<u8>>(line).starts_with(&observed[..observed.len() - 10]),
            "{line}"
        );
    }
}

/// Stores a filter with several layers and a large one, and returns their payloads.
fn fill(server: &mut Connection) -> [Vec<u8>; 2] {
    // The record of this transaction must keep the first filter of a key that gets a second one.
    server.run(["MULTI", "BF.RESERVE {large}k 0.01 4000000 NONSCALING", "RENAME {large}k large"]);
    server.run(["BF.RESERVE {large}k 0.01 200000", "DEL {large}k", "EXEC"]);
    server.run(["BF.RESERVE small 0.01 1"]);
    server.run(["BF.MADD small a b c d", "BF.MADD large a b c d"]);
    payloads(server)
}

fn payloads(server: &mut Connection) -> [Vec<u8>; 2] {
    ["DUMP small", "DUMP large"].map(|line| server.get(line))
}

#[test]
fn filters_survive_in_logs_snapshots_and_backups() {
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
        assert!(payloads(&mut server) == expected);
    }
}

#[test]
fn filters_are_migrated_exported_and_imported() {
    let directory = tempfile::tempdir().expect("a directory");
    let [(_a, source, mut server), (_b, target, mut copy)] = [(); 2].map(|()| start_node(&[]));
    let (expected, file) = (fill(&mut server), directory.path().join("dump.rdb"));
    migrate(&source, &target, &[]).expect(0, &["2 keys"]);
    assert!(payloads(&mut copy) == expected);
    let export = format!("export --replace --rdb {} -a {source}", file.display());
    for flavor in ["any", "valkey"] {
        run(&format!("{export} --for {flavor}")).expect(1, &["2 (MBbloom--)", "--for redis"]);
        run(&format!("{export} --for {flavor} --modules bloom")).expect(2, &["needs --for redis"]);
    }
    run(&format!("{export} --for redis --modules json")).expect(1, &["add --modules bloom"]);
    run(&format!("{export} --for redis --modules json,bloom")).expect(0, &["2 keys"]);
    copy.run(["FLUSHALL"]);
    run(&format!("import {} -a {target}", file.display())).expect(0, &["2 keys"]);
    assert!(payloads(&mut copy) == expected);
}

#[test]
fn commands_have_an_acl_category_and_keyspace_events() {
    let node = Node::start(&["server.keyspace_events=Kd", "server.users=app on >pw ~k +@bloom"]);
    let (mut client, mut subscriber) = (node.connect(), node.connect());
    subscriber.run(&["SUBSCRIBE", "__keyspace@0__:k"]);
    check(&mut client, "AUTH app pw", "+OK¶");
    for line in ["RESERVE k 0.01 2", "ADD k a", "ADD k a", "MADD k b c", "INSERT k ITEMS d"] {
        ask(&mut client, &format!("BF.{line}"));
    }
    for event in ["bf.reserve", "bf.add", "bf.madd", "bf.insert"] {
        subscriber.expect(testkit::resp(&["message", "__keyspace@0__:k", event]));
    }
    for line in ["BF.EXISTS other a", "DEL k"] {
        assert!(ask(&mut client, line).starts_with("-NOPERM"), "{line}");
    }
}

#[test]
fn scripts_get_integers_or_booleans_by_their_protocol() {
    let node = Node::start(&[]);
    let script = "local added = redis.call('BF.ADD', KEYS[1], 'a') redis.setresp(3) \
        return tostring(added) .. tostring(redis.call('BF.EXISTS', KEYS[1], 'a'))";
    assert_eq!(node.connect().text(&["EVAL", script, "1", "k"]), "1true");
}

#[test]
fn filter_above_the_memory_limit_gets_an_error_that_says_so() {
    let node = Node::start(&["memory.max_memory=32MiB"]);
    let replies =
        node.connect().run_all(&[&["SELECT", "1"][..], &["BF.RESERVE", "k", "0.01", "40000000"]]);
    assert!(format!("{:?}", replies[1]).contains("larger than its database may be"), "{replies:?}");
}

#[test]
fn transaction_is_refused_as_a_whole_if_its_layers_do_not_fit() {
    let node = Node::start(&["memory.max_memory=32MiB", "memory.policy=noeviction"]);
    let mut client = node.connect();
    for (lines, fits) in [
        ("BF.RESERVE k 0.01 40000000", false),
        ("BF.RESERVE k 0.01 1 EXPANSION 40000000;BF.ADD k a;BF.ADD k b", false),
        ("BF.RESERVE k 0.01 2 EXPANSION 20000000;BF.ADD k a", true),
        ("BF.INSERT k CAPACITY 40000000 ITEMS b", true),
        ("BF.ADD k c", false),
        ("BF.RESERVE half 0.01 14000000", true),
        ("BF.ADD small a;COPY small k;BF.ADD k c", false),
        ("BF.ADD small a;RENAMENX small k;BF.ADD k c", false),
        ("RENAME k new;BF.ADD new c", false),
        ("DEL k;BF.RESERVE k 0.01 40000000", false),
    ] {
        let lines = format!("MULTI;INCR runs;{lines};EXEC");
        let commands: Vec<Vec<_>> = lines.split(';').map(|it| it.split(' ').collect()).collect();
        let reply = format!("{:?}", client.run_all(&commands).pop());
        assert_eq!(!reply.contains("OOM"), fits, "{lines}: {reply}");
    }
    check(&mut client, "GET runs", "$1¶3¶");
}

#[test]
fn transaction_is_refused_if_the_next_layer_of_a_restored_filter_does_not_fit() {
    let node = Node::start(&["memory.max_memory=32MiB", "memory.policy=noeviction"]);
    let mut client = node.connect();
    for line in ["BF.RESERVE full 0.01 1 EXPANSION 40000000", "BF.ADD full a", "BF.ADD small a"] {
        assert!(!ask(&mut client, line).starts_with('-'), "{line}");
    }
    let Reply::Bulk(payload) = client.run(&["DUMP", "full"]) else { panic!("a payload") };
    for (key, option, runs) in [("new", "", 0), ("small", " REPLACE", 0), ("small", "", 1)] {
        let lines = format!("MULTI;INCR runs;RESTORE {key} 0 ?{option};BF.ADD {key} b;EXEC");
        let word = |it: &str| if it == "?" { payload.to_vec() } else { it.as_bytes().to_vec() };
        let commands = lines.split(';').map(|it| Vec::from_iter(it.split(' ').map(word)));
        client.run_all(&Vec::from_iter(commands));
        assert_eq!(client.number(&["EXISTS", "runs"]), runs, "{lines}");
    }
}
