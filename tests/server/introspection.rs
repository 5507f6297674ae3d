//! Options and subcommands of the commands that report on a node and its clients.

use testkit::{Client, Node, eventually};

#[test]
fn waits_and_help_texts_have_the_categories_of_redis() {
    let node = Node::start(&[]);
    for (category, names) in
        [("blocking", ["wait", "waitaof"]), ("stream", ["xgroup|help", "xinfo|help"])]
    {
        let list = testkit::acl::call(&mut node.connect(), &["ACL", "CAT", category]);
        let listed: Vec<_> = list.split([' ', '[', ']']).collect();
        assert!(names.iter().all(|name| listed.contains(name)), "{list}");
    }
}

#[test]
fn waitaof_checks_its_arguments_and_needs_a_log() {
    let node = Node::start(&[]);
    let mut client = node.connect();
    client.check(&["WAITAOF", "0", "0", "0"], "*2\r\n:0\r\n:0\r\n");
    for (args, error) in [
        (["1", "0", "0"], "appendonly is disabled"),
        (["2", "0", "0"], "between 0 and 1"),
        (["0", "-1", "0"], "must be positive"),
        (["0", "0", "-1"], "timeout is negative"),
    ] {
        client.send_command(&[&["WAITAOF"][..], &args].concat());
        assert!(client.line().contains(error), "{args:?}");
    }
}

#[test]
fn client_info_has_the_fields_of_redis_8() {
    let node = Node::start(&[]);
    let info = node.connect().text(&["CLIENT", "INFO"]);
    assert!(info.contains(" multi=-1 watch=0 qbuf=0 "), "{info}");
}

/// The names of the clients that CLIENT LIST selects, in alphabetical order.
fn listed(client: &mut Client, filters: &str) -> String {
    let words: Vec<&str> = ["CLIENT", "LIST"].into_iter().chain(filters.split(' ')).collect();
    let list = client.text(&words);
    let mut names: Vec<&str> = list.split(' ').filter_map(|f| f.strip_prefix("name=")).collect();
    names.sort_unstable();
    names.concat()
}

#[test]
fn client_filters_combine_and_can_be_negated() {
    let node = Node::start(&[]);
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|name| {
        let mut client = node.connect();
        client.check(&["CLIENT", "SETNAME", name], "+OK\r\n");
        client
    });
    b.check(&["CLIENT", "SETINFO", "LIB-NAME", "rq"], "+OK\r\n");
    b.check(&["CLIENT", "NO-TOUCH", "ON"], "+OK\r\n");
    b.send_command(&["CLIENT", "ID"]);
    let id = b.line()[1..].to_owned();
    c.send_command(&["SUBSCRIBE", "news"]);
    c.skip(6);
    for (filters, names) in [
        ("NAME b", "b"),
        ("not-name b", "ac"),
        ("NOT-NAME b SKIPME yes", "c"),
        ("LIB-NAME rq", "b"),
        ("NOT-LIB-NAME rq NOT-TYPE pubsub", "a"),
        ("FLAGS T", "b"),
        ("FLAGS TP", ""),
        ("NOT-FLAGS N", "bc"),
        (&format!("ID {id} 999 TYPE normal"), "b"),
        (&format!("NOT-ID {id} 999"), "ac"),
        ("IP 127.0.0.1 DB 0 USER default NOT-CAPA r", "abc"),
        ("NOT-IP 127.0.0.1", ""),
        ("NOT-USER default", ""),
        ("IDLE 9000", ""),
    ] {
        assert_eq!(listed(&mut a, filters), names, "{filters}");
    }
    for (filters, error) in [
        (["FLAGS", "Q"], "-ERR Unknown flags found in the provided filter: Q"),
        (["FLAGS", ""], "-ERR syntax error"),
        (["NOT-ID", "x"], "-ERR syntax error"),
        (["NOT-MAXAGE", "1"], "-ERR syntax error"),
        (["MAXAGE", "x"], "-ERR maxage is not an integer or out of range"),
        (["IDLE", "0"], "-ERR idle should be greater than 0"),
    ] {
        a.check(&[&["CLIENT", "KILL"][..], &filters].concat(), &format!("{error}\r\n"));
    }
    a.check(&["CLIENT", "KILL", "NOT-NAME", "b"], ":1\r\n");
    c.expect_end();
    b.check(&["PING"], "+PONG\r\n");
}

#[test]
fn latency_graph_and_malloc_stats_report_as_text() {
    let node = Node::start(&["memory.shards=2"]);
    let mut client = node.connect();
    let no_samples = "-ERR No samples available for event 'command'\r\n";
    client.check(&["LATENCY", "GRAPH", "command"], no_samples);
    client.check(&["CONFIG", "SET", "latency-monitor-threshold", "10"], "+OK\r\n");
    client.check(&["DEBUG", "SLEEP", "0.02"], "+OK\r\n");
    let graph = client.text(&["LATENCY", "GRAPH", "command"]);
    assert!(graph.starts_with("command - high ") && graph.contains(&"#".repeat(40)), "{graph}");
    let report = client.text(&["MEMORY", "MALLOC-STATS"]);
    assert!(report.starts_with("process: resident=") && report.contains("\nshard 1: used="));
}

#[test]
fn main_thread_cpu_time_grows_with_the_work_of_the_first_worker() {
    let node = Node::start(&["server.workers=1"]);
    let mut client = node.connect();
    eventually("CPU time of the worker", || {
        let info = client.text(&["INFO", "cpu"]);
        let time = info.lines().find_map(|line| line.strip_prefix("used_cpu_user_main_thread:"));
        time.expect("the field").parse::<f64>().expect("seconds") > 0.0
    });
}

#[test]
fn wait_and_waitaof_return_at_once_in_scripts_and_transactions() {
    let directory = tempfile::tempdir().expect("a directory");
    let node =
        Node::start(&[&format!("data.dir={}", directory.path().display()), "wal.policy=async"]);
    node.until("the data is loaded", |client| {
        client.send_command(&["DBSIZE"]);
        client.line() == ":0"
    });
    let mut client = node.connect();
    let script = "redis.call('SET', KEYS[1], 1)
        return {redis.call('WAIT', 1, 0), redis.call('WAITAOF', 1, 1, 0)}";
    client.check(&["EVAL", script, "1", "a"], "*2\r\n:0\r\n*2\r\n:0\r\n:0\r\n");
    let transaction = "MULTI\r\nWAIT 1 0\r\nWAITAOF 1 1 0\r\nEXEC\r\n";
    eventually("the write is on disk", || {
        client.send(transaction);
        client.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:0\r\n*2\r\n");
        [client.line(), client.line()] == [":1", ":0"]
    });
}

#[test]
fn client_list_shows_queued_commands_and_watched_keys() {
    let node = Node::start(&[]);
    let (mut client, mut observer) = (node.connect(), node.connect());
    let mut check = |flags: &str, numbers: &str| {
        let line = observer.text(&["CLIENT", "LIST", "NAME", "queuer"]);
        assert!(line.contains(flags) && line.contains(numbers), "{line}");
    };
    client.send("CLIENT SETNAME queuer\r\nWATCH a b\r\n");
    client.skip(2);
    check(" flags=N ", " multi=-1 watch=2 ");
    client.send("MULTI\r\nPING\r\n");
    client.skip(2);
    check(" flags=x ", " multi=1 watch=2 ");
    client.check(&["EXEC"], "*1\r\n+PONG\r\n");
    check(" flags=N ", " multi=-1 watch=0 ");
}

#[test]
fn an_empty_node_reports_memory_that_tools_can_divide_by() {
    let node = Node::start(&[]);
    let info = node.connect().text(&["INFO", "memory"]);
    assert!(info.contains("used_memory:") && !info.contains("used_memory:0"), "{info}");
    assert!(!info.contains("used_memory_peak:0"), "{info}");
}
