//! Search commands on a node, together with rights, memory limits, flushes and other clients.

use testkit::acl::{as_user, ask, call, next, ok};
use testkit::replies::Reply;
use testkit::{Client, Node, eventually};

const CREATE: &str = "FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC";
const COUNT: &str = "FT.SEARCH docs * LIMIT 0 0";

/// Writes the documents with these numbers, each with this much data that is not indexed.
fn write(client: &mut Client, numbers: std::ops::Range<usize>, bytes: usize) {
    let data = "x".repeat(bytes);
    for numbers in Vec::from_iter(numbers).chunks(100) {
        let line = |n| format!("HSET doc:{n} n {n} data {data}\r\n");
        client.send(numbers.iter().map(line).collect::<String>());
        numbers.iter().for_each(|_| client.expect(":2\r\n"));
    }
}

fn start(settings: &[&str], documents: usize, bytes: usize) -> (Node, Client) {
    let node = Node::start(settings);
    let mut client = node.connect();
    ok(&mut client, CREATE);
    write(&mut client, 0..documents, bytes);
    (node, client)
}

#[track_caller]
fn fails(client: &mut Client, line: &str, start: &str) {
    let reply = ask(client, line);
    assert!(reply.starts_with(&format!("-{start}")), "{line}: {reply:.200}");
}

/// Returns the ID of a new cursor, after its first row.
fn open_cursor(client: &mut Client, options: &str) -> String {
    let line = format!("FT.AGGREGATE docs * SORTBY 1 @n WITHCURSOR COUNT 1{options}");
    let reply = ask(client, &line);
    reply.rsplit_once("[n 0]] :").expect(&reply).1.trim_end_matches(']').into()
}

#[test]
fn a_flush_drops_the_indexes_of_its_databases_before_it_replies() {
    let (node, mut client) = start(&[], 3, 1);
    let mut other = node.connect();
    ok(&mut other, "SELECT 3");
    ok(&mut other, CREATE);
    assert_eq!((ask(&mut client, COUNT), ask(&mut other, COUNT)), ("[:3]".into(), "[:0]".into()));
    for flush in ["FLUSHDB", "MULTI\r\nFLUSHDB\r\nEXEC", "EVAL redis.call(ARGV[1]) 0 FLUSHDB"] {
        client.send(format!("{flush}\r\n"));
        flush.lines().for_each(|_| assert!(!next(&mut client).starts_with('-'), "{flush}"));
        fails(&mut client, COUNT, "docs: no such index");
        ok(&mut client, CREATE);
    }
    client.send(format!("FLUSHDB\r\nFT._LIST\r\n{CREATE}\r\nHSET doc:1 n 1\r\n{COUNT}\r\n"));
    client.expect("+OK\r\n*0\r\n+OK\r\n:1\r\n*1\r\n:1\r\n");
    assert_eq!(ask(&mut other, "FT._LIST"), "[docs]");
    ok(&mut client, "FLUSHALL");
    assert_eq!(ask(&mut other, "FT._LIST"), "[]");
}

#[test]
fn a_flush_that_cannot_drop_its_indexes_is_not_acknowledged() {
    let directory = tempfile::tempdir().expect("a directory");
    let (node, ..) = crate::producers::open(directory.path());
    let (mut client, file) = (node.connect(), directory.path().join("indexes"));
    ok(&mut client, CREATE);
    std::fs::remove_file(&file).expect("the definitions");
    std::fs::create_dir(&file).expect("an obstacle");
    client.send("FLUSHALL\r\n");
    assert_eq!(client.line_or_end(), None);
    std::fs::remove_dir(&file).expect("the obstacle");
    let mut client = node.connect();
    assert_eq!(ask(&mut client, "FT._LIST"), "[docs]");
    ok(&mut client, "FLUSHALL");
    assert_eq!(ask(&mut client, "FT._LIST"), "[]");
}

#[test]
fn documents_are_dropped_while_their_index_waits_for_memory() {
    let node = Node::start(&["memory.policy=noeviction", "server.workers=1"]);
    let mut client = node.connect();
    write(&mut client, 0..12_000, 1);
    // The entries of these invalid documents alone exceed what a build may take on a full node.
    let invalid = "for n = 1, 4000 do redis.call('HSET', KEYS[1] .. n, 'n', 'none') end";
    client.run(&["EVAL", invalid, "1", "doc:{invalid}"]);
    client.number(&["SETRANGE", "ballast", "40000000", "x"]);
    ok(&mut client, "CONFIG SET maxmemory 32mb");
    ok(&mut client, CREATE);
    fails(&mut client, "FT.SEARCH docs * TIMEOUT 50", "LOADING");
    ok(&mut client, "FT.DROPINDEX docs DD");
    assert_eq!((client.number(&["DBSIZE"]), ask(&mut client, "FT._LIST")), (4001, "[]".into()));
}

#[test]
fn info_counts_all_documents_of_a_new_index_on_a_busy_node() {
    let node = Node::start(&["server.workers=1"]);
    let (mut client, mut other) = (node.connect(), node.connect());
    write(&mut client, 0..20_000, 1);
    ok(&mut client, CREATE);
    client.send("FT.INFO docs\r\n");
    let spin = "local function now() local t = redis.call('TIME') return t[1] + t[2] / 1e6 end \
        local began = now() for i = 1, 3e6 do if now() > began + 0.4 then break end end";
    other.run(&["EVAL", spin, "0"]);
    let info = next(&mut client);
    assert!(info.contains("num_docs :20000 "), "{info}");
}

#[test]
fn transactions_and_scripts_update_indexes_and_a_transaction_may_end_with_queries() {
    let (_node, mut client) = start(&[], 0, 1);
    client.run_all(&[vec!["MULTI"], vec!["HSET", "doc:1", "n", "1"], vec!["EXEC"]]);
    ask(&mut client, "EVAL redis.call('HSET',KEYS[1],'n',2) 1 doc:2");
    assert_eq!(ask(&mut client, COUNT), "[:2]");
    fails(
        &mut client,
        "EVAL redis.call('FT.SEARCH','docs','*') 0",
        "ERR This Redis command is not",
    );
    write(&mut client, 10..5000, 100);
    let long = "FT.AGGREGATE docs * LOAD * LIMIT 0 5000";
    let mut exec = |lines: &[&str]| {
        ok(&mut client, "MULTI");
        let queued = Vec::from_iter(lines.iter().map(|line| ask(&mut client, line)));
        (queued.concat(), ask(&mut client, "EXEC"))
    };
    let (_, replies) = exec(&["HSET doc:3 n 3", COUNT, long, "HGET doc:3 n", COUNT]);
    assert!(replies.starts_with("[:1 [:4993] [:4993 [n 1] ") && replies.ends_with("]] 3 [:4993]]"));
    for (line, reason) in [
        ("DEL doc:3", "no write"),
        ("EVAL 1 0", "no write"),
        (CREATE, "indexes"),
        ("FT.CURSOR DEL docs 1", "not allowed"),
    ] {
        let (queued, replies) = exec(&[COUNT, line]);
        assert!(queued.contains(reason) && replies.starts_with("-EXECABORT"), "{line}: {queued}");
    }
}

#[test]
fn info_has_the_layout_that_clients_read_by_position() {
    let (_node, mut client) = start(&[], 2, 1);
    client.run(&["HSET", "doc:bad", "n", ""]);
    open_cursor(&mut client, "");
    let Reply::Array(info) = client.run(&["FT.INFO", "docs"]) else { panic!("a list") };
    for (at, name) in [(8, "num_docs"), (40, "indexing"), (44, "gc_stats"), (46, "cursor_stats")] {
        assert_eq!(info[at], Reply::Simple(name.into()));
    }
    let info = ask(&mut client, "FT.INFO docs");
    assert!(info.contains("global_total :1 "), "{info}");
    assert!(info.contains("field `n` must be a number") && info.ends_with(" doc:bad]]"), "{info}");
}

#[test]
fn the_name_of_a_missing_index_cannot_pass_for_an_error_code() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["FT.SEARCH", "MOVED 1 a:1\r\n", "*"], "-MOVED_1_a:1__: no such index\r\n");
    ok(&mut client, "CLIENT SETINFO LIB-NAME valkey-py");
    assert_eq!(ask(&mut client, "FT.INFO docs"), "-Unknown index name: not found");
}

#[test]
fn old_fields_stay_searchable_while_a_new_one_is_indexed() {
    let (_node, mut client) = start(&["memory.policy=noeviction", "server.workers=1"], 12_000, 20);
    client.number(&["SETRANGE", "ballast", "40000000", "x"]);
    ok(&mut client, "CONFIG SET maxmemory 32mb");
    ok(&mut client, "FT.ALTER docs SCHEMA ADD data TAG");
    assert_eq!(call(&mut client, &["FT.SEARCH", "docs", "@n:[1 10]", "LIMIT", "0", "0"]), "[:10]");
    let new = ["FT.SEARCH docs @data:{xx*} LIMIT 0 0", "FT.AGGREGATE docs * GROUPBY 1 @data"];
    new.iter().for_each(|line| fails(&mut client, &format!("{line} TIMEOUT 50"), "LOADING"));
    client.number(&["DEL", "ballast"]);
    assert_eq!(ask(&mut client, new[0]), "[:12000]");
    assert_eq!(ask(&mut client, new[1]), format!("[:1 [data {}]]", "x".repeat(20)));
}

#[test]
fn a_full_node_has_its_index_when_it_has_restarted() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = format!("data.dir={}", directory.path().display());
    let settings =
        [&data, "wal.policy=async", "memory.policy=noeviction", "memory.max_memory=32MiB"];
    let start = || {
        let node = Node::start(&settings);
        node.until("the end of loading", |client| client.info("loading") == 0);
        node
    };
    let mut node = start();
    let (mut client, mut count) = (node.connect(), 0);
    ok(&mut client, "FT.CREATE docs PREFIX 1 doc: SCHEMA t TEXT");
    let text = |n: usize| String::from_iter((0..40).map(|word| format!("id{n}x{word},")));
    while ask(&mut client, &format!("HSET doc:{count} t {}", text(count))) == ":1" {
        count += 1;
    }
    client.send("SHUTDOWN\r\n");
    node.ended();
    let node = start();
    let mut client = node.connect();
    let filler = "x".repeat(20_000);
    (0..1000).for_each(|n| drop(client.run(&["SET", &n.to_string(), &filler])));
    assert_eq!(ask(&mut client, COUNT), format!("[:{count}]"));
}

#[test]
fn abandoned_cursors_leave_memory_for_other_queries() {
    let (_node, mut client) = start(&["memory.max_memory=64MiB"], 2000, 1000);
    let open = "FT.AGGREGATE docs * LOAD * LIMIT 0 200 WITHCURSOR COUNT 1";
    let refusal = (0..1000).map(|_| ask(&mut client, open)).find(|reply| reply.starts_with('-'));
    assert!(refusal.expect("a refusal").starts_with("-OOM unread cursors"));
    assert!(ask(&mut client, "FT.SEARCH docs * LIMIT 0 1000").starts_with("[:2000 "));
}

#[test]
fn dropping_an_index_deletes_its_documents_only_on_request() {
    let (_node, mut client) = start(&[], 2500, 1);
    client.run_all(&[vec!["SET", "doc:string", "1"], vec!["HSET", "other", "n", "1"]]);
    fails(&mut client, "FT.DROPINDEX docs KEEP", "ERR syntax error");
    ok(&mut client, "FT.DROPINDEX docs");
    assert_eq!((client.number(&["DBSIZE"]), client.info("mem_search")), (2502, 0));
    ok(&mut client, CREATE);
    ok(&mut client, "FT.DROPINDEX docs DD");
    assert_eq!((client.number(&["DBSIZE"]), ask(&mut client, "FT._LIST")), (2, "[]".into()));
}

#[test]
fn a_user_needs_the_rights_to_all_keys_that_an_index_could_contain() {
    let (node, mut admin) = start(&[], 3, 1);
    ok(&mut admin, "FT.ALIASADD alias docs");
    ok(&mut admin, "FT.CREATE mine PREFIX 1 own: SCHEMA n NUMERIC");
    let cursor = open_cursor(&mut admin, "");
    let mut login = |rules: &str| {
        ok(&mut admin, &format!("ACL SETUSER app reset on >pw +@search ~own:* {rules}"));
        as_user(node.connect(), "app")
    };
    for rules in ["~doc:1*", "~doc:", "~doc:?*", "%W~doc:*", "~doc[:*", "~*:", "(~doc:* +get)"] {
        let mut app = login(rules);
        for line in [
            COUNT,
            "FT.SEARCH alias *",
            "FT.AGGREGATE docs * LOAD *",
            "FT.INFO docs",
            "FT.DROPINDEX docs",
            "FT.ALTER docs SCHEMA ADD m TAG",
            "FT.ALIASADD new docs",
            "FT.ALIASUPDATE alias mine",
            "FT.ALIASDEL alias",
            "FT.CREATE all SCHEMA n NUMERIC",
            "FT.CREATE both PREFIX 2 own: doc: SCHEMA n NUMERIC",
            &format!("FT.CURSOR READ docs {cursor}"),
        ] {
            fails(&mut app, line, "NOPERM");
        }
        fails(&mut app, &format!("FT.CURSOR READ mine {cursor}"), "Cursor not found");
        assert_eq!(ask(&mut app, "FT._LIST"), "[mine]", "{rules}");
    }
    for rules in ["%R~doc:*", "%R~d*", "%R~d?c:*"] {
        let mut app = login(rules);
        assert_eq!(ask(&mut app, COUNT), "[:3]");
        fails(&mut app, "FT.DROPINDEX docs DD", "NOPERM");
        fails(&mut app, &format!("FT.CURSOR DEL docs {cursor}"), "Cursor does not exist");
    }
    assert!(ask(&mut admin, "ACL LOG 1").contains("object doc:"));
}

#[test]
fn cursors_end_expire_and_are_limited() {
    let (node, mut client) = start(&[], 4, 1);
    let id = open_cursor(&mut client, "");
    let read = format!("FT.CURSOR READ docs {id} COUNT 2");
    assert!(ask(&mut node.connect(), &read).ends_with(&format!("[n 1] [n 2]] :{id}]")));
    assert!(ask(&mut client, &read).ends_with("[n 3]] :0]"));
    fails(&mut client, &read, "Cursor not found");
    let ids = Vec::from_iter((0..1024).map(|_| open_cursor(&mut client, "")));
    let another = "FT.AGGREGATE docs * WITHCURSOR";
    fails(&mut client, another, "ERR too many cursors");
    ok(&mut client, &format!("FT.CURSOR DEL docs {}", ids[0]));
    open_cursor(&mut client, " MAXIDLE 1");
    eventually("an expired cursor", || ask(&mut client, another).starts_with('['));
}

#[test]
fn long_results_arrive_whole_or_are_refused() {
    let (node, mut client) = start(&["memory.max_memory=64MiB"], 2000, 10_000);
    client.send("FT.SEARCH docs * SORTBY n LIMIT 0 400\r\nPING\r\n");
    assert_eq!(ask(&mut node.connect(), COUNT), "[:2000]");
    let Reply::Array(rows) = testkit::replies::read_reply(client.stream()) else { panic!("rows") };
    assert_eq!((rows.len(), &rows[799]), (801, &Reply::bulk("doc:399")));
    client.expect("+PONG\r\n");
    for _ in 0..3 {
        fails(&mut client, "FT.SEARCH docs * LIMIT 0 2000", "OOM");
    }
    assert!(ask(&mut client, "FT.SEARCH docs * LIMIT 0 400").starts_with("[:2000 "));
}

#[test]
fn many_clients_query_at_once() {
    let (node, _client) = start(&[], 200, 1);
    let mut clients = Vec::from_iter((0..200).map(|_| node.connect()));
    for (n, client) in clients.iter_mut().enumerate() {
        client.send(format!("FT.SEARCH docs * NOCONTENT SORTBY n LIMIT {n} 1\r\n"));
    }
    for (n, client) in clients.iter_mut().enumerate() {
        assert_eq!(next(client), format!("[:200 doc:{n}]"));
    }
}

#[test]
fn a_query_times_out_while_a_script_holds_its_shard() {
    let (node, mut client) = start(&["server.workers=2", "server.script_time=1h"], 3, 1);
    let script = "redis.call('EXISTS', KEYS[1]) while true do end";
    client.send_command(&["EVAL", script, "1", "doc:1"]);
    let mut other = node.connect();
    eventually("a timeout", || {
        ask(&mut other, "FT.SEARCH docs * TIMEOUT 2000") == "-ERR Timeout limit was reached"
    });
    ok(&mut other, "SCRIPT KILL");
    assert_eq!(ask(&mut other, COUNT), "[:3]");
}

#[test]
fn returned_documents_outlive_the_others_on_a_full_node() {
    let settings = ["memory.max_memory=16MiB", "memory.policy=allkeys-lru"];
    let (_node, mut client) = start(&settings, 100, 4000);
    for round in 1..100 {
        // All of the first hundred match, and half of them are returned.
        call(&mut client, &["FT.SEARCH", "docs", "@n:[0 99]", "SORTBY", "n", "LIMIT", "0", "50"]);
        write(&mut client, round * 100..(round + 1) * 100, 4000);
    }
    let counts = ["@n:[0 49]", "@n:[50 99]"]
        .map(|query| call(&mut client, &["FT.SEARCH", "docs", query, "LIMIT", "0", "0"]));
    assert_eq!(counts, ["[:50]", "[:0]"]);
}
