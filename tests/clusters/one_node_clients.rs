//! What client libraries and Redis's own tools need of a cluster: replies in the shapes of a real
//! Redis where one is installed, each field that some client breaks without, and the tools at work.

use crate::cluster_world;

use cluster::slot::SLOTS;
use cluster_world::{Value, World, ask};
use std::process::{Command, Stdio};
use testkit::{Client, Redis, eventually, ports, require_some};

/// A Redis node that keeps all slots of a cluster of its own.
fn redis_cluster() -> Option<Redis> {
    let options = "--cluster-enabled yes --cluster-announce-ip 127.0.0.1";
    let redis = Redis::start(&format!("{options} --cluster-port {}", ports::free_port()))?;
    let mut client = redis.client();
    client.check(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"], "+OK\r\n");
    eventually("a Redis that serves", || {
        client.text(&["CLUSTER", "INFO"]).starts_with("cluster_state:ok")
    });
    Some(redis)
}

/// What is asked of both.
const QUESTIONS: &[&str] = &[
    "CLUSTER SLOTS",
    "CLUSTER SHARDS",
    "CLUSTER MYID",
    "CLUSTER LINKS",
    "CLUSTER KEYSLOT {a}b",
    "CLUSTER COUNTKEYSINSLOT 5",
    "CLUSTER COUNTKEYSINSLOT 16384",
    "CLUSTER COUNTKEYSINSLOT -1",
    "CLUSTER COUNTKEYSINSLOT x",
    "CLUSTER GETKEYSINSLOT 5 3",
    "CLUSTER GETKEYSINSLOT 5 -1",
    "CLUSTER GETKEYSINSLOT 16384 1",
    "CLUSTER GETKEYSINSLOT x 1",
    "CLUSTER GETKEYSINSLOT 1 x",
    "CLUSTER REPLICAS nobody",
    "CLUSTER SLAVES nobody",
    "CLUSTER COUNT-FAILURE-REPORTS nobody",
    "CLUSTER SLOTS now",
    "CLUSTER KEYSLOT",
    "READONLY",
    "READWRITE",
    "ASKING",
    "ROLE",
    "WAIT 0 0",
    "WAIT x 1",
    "WAIT 1 x",
    "WAIT 1 -1",
    "MGET a b",
    "SELECT 0",
    "DBSIZE",
    "INFO cluster",
    "COMMAND INFO get mset nosuch",
];

#[test]
fn replies_have_the_shapes_of_redis() {
    let Some(redis) = redis_cluster() else { return };
    let world = World::start(1, &[]);
    for protocol in ["2", "3"] {
        let (mut theirs, mut ours) = (redis.client(), world.connect(0));
        ask(&mut theirs, &["HELLO", protocol]);
        ask(&mut ours, &["HELLO", protocol]);
        for line in QUESTIONS {
            let words: Vec<&str> = line.split(' ').collect();
            let (theirs, ours) = (ask(&mut theirs, &words), ask(&mut ours, &words));
            assert_eq!(ours.shape(), theirs.shape(), "{line}");
        }
        for form in ["REPLICAS", "COUNT-FAILURE-REPORTS"] {
            let about_itself = |client: &mut Client| {
                let id = ask(client, &["CLUSTER", "MYID"]).text().to_owned();
                ask(client, &["CLUSTER", form, &id]).shape()
            };
            assert_eq!(about_itself(&mut ours), about_itself(&mut theirs), "{form}");
        }
        let fields = |client: &mut Client| {
            let text = ask(client, &["CLUSTER", "INFO"]);
            let lines = text.text().split("\r\n").filter(|line| !line.contains("_messages_"));
            lines.map(|l| l.split(':').next().unwrap_or_default().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(fields(&mut ours), fields(&mut theirs));
        let line = |client: &mut Client| {
            let text = ask(client, &["CLUSTER", "NODES"]);
            let words = text.text().trim_end_matches('\n').split(' ').map(str::to_owned);
            (words.collect::<Vec<_>>(), text.text().ends_with('\n'))
        };
        let (theirs, ours) = (line(&mut theirs), line(&mut ours));
        assert_eq!((ours.0.len(), ours.1), (theirs.0.len(), theirs.1), "{ours:?} {theirs:?}");
        for field in [2, 3, 7, 8] {
            assert_eq!(ours.0[field], theirs.0[field]);
        }
    }
}

/// The break matrix: what each client library that was tried does not work without.
#[test]
fn what_clients_break_without_is_there() {
    let world = World::start(2, &[]);
    let mut client = world.connect(0);
    for protocol in [2, 3] {
        // redis-py ("Invalid RESP version") and its near cache, which wants "redis" 7.4.0.
        let hello = ask(&mut client, &["HELLO", &protocol.to_string()]);
        assert_eq!(matches!(hello, Value::Map(_)), protocol == 3);
        assert_eq!(hello.field("proto"), &Value::Integer(protocol));
        assert_eq!(hello.field("server").text(), "redis");
        assert_eq!(hello.field("version").text(), "7.4.0");
        assert_eq!(hello.field("mode").text(), "cluster");
        assert_eq!(hello.field("role").text(), "master");
        // redis-py: "SET command doesn't exist in Redis commands".
        let commands = ask(&mut client, &["COMMAND"]);
        assert!(commands.list().iter().any(|c| c.list()[0].text() == "set"));
        assert!(commands.list().iter().all(|c| c.list().len() == 10));
        let config = ask(&mut client, &["COMMAND", "INFO", "config"]);
        assert!(matches!(&config.list()[0].list()[9], Value::Array(list) if list.len() > 3));
        // redis-cli --cluster wants cluster_enabled, ioredis loading, lettuce all of it.
        let info = text(&ask(&mut client, &["INFO"]), protocol);
        for line in ["cluster_enabled:1", "loading:0", "redis_version:7.4.0", "redis_mode:cluster"]
        {
            assert!(info.contains(&format!("\r\n{line}\r\n")), "{line}");
        }
        // fred, ioredis, RedisInsight.
        let info = text(&ask(&mut client, &["CLUSTER", "INFO"]), protocol);
        assert!(info.split("\r\n").any(|line| line == "cluster_state:ok"), "{info}");
        check_slots(&ask(&mut client, &["CLUSTER", "SLOTS"]));
        check_shards(&ask(&mut client, &["CLUSTER", "SHARDS"]));
        check_nodes(&text(&ask(&mut client, &["CLUSTER", "NODES"]), protocol));
    }
}

/// A text for people: verbatim in the newer protocol, a string in the older.
fn text(answer: &Value, protocol: i64) -> String {
    match answer {
        Value::Verbatim(text) if protocol == 3 => text.clone(),
        Value::Bulk(text) if protocol == 2 => text.clone(),
        other => panic!("RESP{protocol}: {other:?}"),
    }
}

/// Hosts are bulk strings, not empty and not null (redis-py, ioredis, fred, redis-rs, GLIDE), ports
/// integers (redis-rs, GLIDE), entries have an id (fred) and at most four elements (go-redis), and
/// every slot is covered (redis-py).
fn check_slots(slots: &Value) {
    let mut next = 0;
    for range in slots.list() {
        let [Value::Integer(first), Value::Integer(last), nodes @ ..] = range.list() else {
            panic!("{range:?}")
        };
        assert_eq!(*first, next);
        next = last + 1;
        assert_eq!(nodes.len(), 1, "one role per address");
        let [Value::Bulk(host), Value::Integer(port), Value::Bulk(id), metadata] = nodes[0].list()
        else {
            panic!("{range:?}")
        };
        assert!(!host.is_empty() && *port > 0 && id.len() == 40);
        assert!(
            matches!(metadata, Value::Array(list) if list.is_empty())
                || matches!(metadata, Value::Map(pairs) if pairs.is_empty())
        );
    }
    assert_eq!(next, i64::from(SLOTS));
}

/// What lettuce needs.
fn check_shards(shards: &Value) {
    assert_eq!(shards.list().len(), 2);
    for shard in shards.list() {
        assert!(shard.field("slots").list().len().is_multiple_of(2));
        let node = &shard.field("nodes").list()[0];
        assert_eq!(node.field("id").text().len(), 40);
        assert!(matches!(node.field("port"), Value::Integer(1..)));
        assert!(matches!(node.field("endpoint"), Value::Bulk(host) if !host.is_empty()));
        assert_eq!(node.field("role").text(), "master");
        assert_eq!(node.field("health").text(), "online");
        assert!(matches!(node.field("replication-offset"), Value::Integer(0..)));
    }
}

/// redis-cli and redis-benchmark: every line ends, exactly one is `myself`, hosts are there,
/// masters have `-` as their master.
fn check_nodes(text: &str) {
    assert!(text.ends_with('\n') && !text.contains('\r'), "{text:?}");
    assert_eq!(text.matches("myself,").count(), 1);
    for line in text.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        assert_eq!(words.len(), 9, "{line}");
        assert_eq!((words[0].len(), words[3], words[7]), (40, "-", "connected"));
        assert!(!words[1].starts_with(':') && words[1].contains('@'), "{line}");
        assert!(words[2] == "master" || words[2] == "myself,master");
        assert!(words[6].parse::<u64>().is_ok());
    }
}

#[test]
fn redirections_name_the_hosts_that_slots_name() {
    let world = World::start(2, &["server.advertise=localhost"]);
    let mut client = world.connect(0);
    let slots = ask(&mut client, &["CLUSTER", "SLOTS"]);
    let node = slots.list()[1].list()[2].list().to_vec();
    let moved = Value::Error(format!("MOVED 12182 localhost:{}", world.port(1)));
    assert_eq!(ask(&mut client, &["GET", "foo"]), moved);
    assert_eq!(node[0].text(), "localhost");
    let nodes = client.text(&["CLUSTER", "NODES"]);
    assert!(nodes.contains(&format!(" localhost:{}@7101,localhost ", world.port(1))), "{nodes}");
}

/// A program of Redis's, or `None` where there is none.
fn tool(name: &str, args: &[&str]) -> Option<String> {
    let output =
        require_some(name, Command::new(name).args(args).stdin(Stdio::null()).output().ok())?;
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(output.status.success(), "{name} {args:?}: {text}");
    Some(text)
}

#[test]
fn redis_cli_follows_and_checks() {
    let world = World::start(2, &[]);
    let ports = [world.port(0).to_string(), world.port(1).to_string()];
    let cli = |args: &[&str]| tool("redis-cli", &[&["-p", &ports[0]], args].concat());
    let Some(set) = cli(&["-c", "SET", "foo", "v"]) else { return };
    assert_eq!(set, "OK\n");
    assert_eq!(cli(&["-c", "GET", "foo"]).as_deref(), Some("v\n"));
    assert_eq!(cli(&["-c", "-3", "GET", "foo"]).as_deref(), Some("v\n"));
    for node in &ports {
        let seed = format!("127.0.0.1:{node}");
        let check = tool("redis-cli", &["--cluster", "check", &seed]).unwrap_or_default();
        assert!(check.contains("[OK] All nodes agree about slots configuration."), "{check}");
        assert!(check.contains("[OK] All 16384 slots covered."), "{check}");
        let info = tool("redis-cli", &["--cluster", "info", &seed]).unwrap_or_default();
        assert!(info.contains("[OK] 1 keys in 2 masters."), "{info}");
        let call = tool("redis-cli", &["--cluster", "call", &seed, "dbsize"]).unwrap_or_default();
        let told = |port: &String| call.contains(&format!("127.0.0.1:{port}: "));
        assert!(ports.iter().all(told), "{call}");
    }
    let benchmark = ["--cluster", "-p", &ports[1], "-n", "2000", "-c", "4", "-q", "-t"];
    for kind in ["set", "get", "mset"] {
        let Some(text) = tool("redis-benchmark", &[&benchmark[..], &[kind]].concat()) else {
            return;
        };
        assert!(text.contains("requests per second"), "{text}");
        assert!(!text.contains("rror") && !text.contains("WARNING"), "{text}");
    }
}

/// What each client says first, with what is to come of it.
const FIRST_WORDS: &str = include_str!("first_words.txt");

/// A line, and how the answer to it begins where that is said.
type Line = (Vec<&'static str>, Option<&'static str>);

/// The clients by name, each with its lines.
fn first_words() -> impl Iterator<Item = (&'static str, Vec<Line>)> {
    let line = |line: &'static str| {
        let (words, begins) = line.split_once(" -> ").map_or((line, None), |(w, b)| (w, Some(b)));
        (words.split(' ').collect(), begins)
    };
    let clients = FIRST_WORDS.split("\n\n").skip(1);
    clients.map(move |client| {
        let (name, lines) = client.split_once('\n').expect("a name and lines");
        (name, lines.lines().map(line).collect())
    })
}

#[test]
fn what_clients_say_first_is_answered() {
    let world = World::start(2, &[]);
    // The key that they ask for is kept by the second node.
    world.connect(1).check(&["SET", "foo", "v"], "+OK\r\n");
    for (name, lines) in first_words() {
        let check = |(words, begins): &Line, answer: Value| {
            let shape = answer.shape();
            let is_well = begins.map_or(!shape.starts_with('-'), |text| shape.starts_with(text));
            assert!(is_well, "{name}: {words:?}: {answer:?}");
        };
        let mut client = world.connect(1);
        lines.iter().for_each(|line| check(line, client.run(&line.0).into()));
        // Whatever it was told, its connection is still good.
        assert_eq!(ask(&mut client, &["PING"]), Value::Simple("PONG".into()), "{name}");
        // Many do not wait for the answers.
        let mut client = world.connect(1);
        let replies = client.run_all(&lines.iter().map(|line| &line.0[..]).collect::<Vec<_>>());
        lines.iter().zip(replies).for_each(|(line, answer)| check(line, answer.into()));
    }
    // redis-benchmark warns where it learns nothing, and redis_exporter wants commandstats.
    let mut client = world.connect(0);
    for name in ["save", "appendonly", "databases"] {
        let pair = ask(&mut client, &["CONFIG", "GET", name]);
        assert_eq!(pair.list().len(), 2, "{name}");
    }
    assert!(client.text(&["INFO", "ALL"]).contains("\r\ncmdstat_config|get:calls="));
}

/// redis-py asks for the keys of commands that it does not know, and reads these errors; it and
/// go-redis refuse a COMMAND with tips that they do not know.
#[test]
fn keys_and_tips_of_commands_are_told_as_clients_read_them() {
    let world = World::start(2, &[]);
    let mut client = world.connect(0);
    let keys = ask(&mut client, &["COMMAND", "GETKEYS", "MSET", "a", "1", "b", "2"]);
    assert_eq!(keys, Value::Array(vec![Value::Bulk("a".into()), Value::Bulk("b".into())]));
    let error = |text: &str| Value::Error(text.into());
    let none = ask(&mut client, &["COMMAND", "GETKEYS", "PING"]);
    assert_eq!(none, error("ERR The command has no key arguments"));
    let few = ask(&mut client, &["COMMAND", "GETKEYS", "GET"]);
    assert_eq!(few, error("ERR Invalid number of arguments specified for command"));
    let request = ["all_nodes", "all_shards", "multi_shard", "special"];
    let response = [
        "one_succeeded",
        "all_succeeded",
        "agg_sum",
        "agg_min",
        "agg_max",
        "agg_logical_and",
        "agg_logical_or",
        "special",
    ];
    for command in ask(&mut client, &["COMMAND"]).list() {
        for tip in command.list()[7].list() {
            let known = match tip.text().split_once(':') {
                Some(("request_policy", policy)) => request.contains(&policy),
                Some(("response_policy", policy)) => response.contains(&policy),
                Some(_) => false,
                None => tip.text().starts_with("nondeterministic_"),
            };
            assert!(known, "{:?}: {tip:?}", command.list()[0]);
        }
    }
}
