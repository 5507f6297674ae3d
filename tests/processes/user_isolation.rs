//! A user that is restricted to `~app:* &app:*` can neither read, change nor learn the name of any
//! other key or channel: with every command of the table, at every entry point.
//!
//! The commands are built from their documented arguments, and not from the key specifications that
//! the check uses.

use crabcache_protocol::command::spec::docs::Kind;
use crabcache_protocol::command::spec::{self, Argument, Spec};
use std::net::{Ipv4Addr, TcpStream};
use testkit::acl::{as_user, ask, call, next, ok};
use testkit::nodes::Nodes;
use testkit::{Client, resp};

/// In the names and values of everything that the user must not see.
const SECRET: &str = "s3cret";
/// All keys have one hash tag, so that no command fails for its slots.
const OWN: &str = "app:{t}";
const OTHERS: [&str; 6] = [
    "s3cret{t}string",
    "s3cret{t}list",
    "s3cret{t}hash",
    "s3cret{t}set",
    "s3cret{t}z",
    "s3cret{t}x",
];
const FILL: [&str; 6] = [
    "SET s3cret{t}string s3cret",
    "RPUSH s3cret{t}list s3cret",
    "HSET s3cret{t}hash 1 s3cret",
    "SADD s3cret{t}set s3cret",
    "ZADD s3cret{t}z 1 s3cret",
    "XADD s3cret{t}x 1-1 1 s3cret",
];
const CALL: &str = "return redis.pcall(unpack(ARGV))";
const LIBRARY: &str = "#!lua name=test\n\
    redis.register_function('call', function(_, args) return redis.pcall(unpack(args)) end)";

/// Commands without keys that would disturb the test, or only print the command table.
/// Subscriptions and MONITOR have their own test.
const SKIPPED: &str = "acl|setuser acl|deluser auth hello quit reset shutdown monitor select multi \
    subscribe psubscribe ssubscribe client|kill client|pause client|reply client|routing \
    client|tracking config|set function|flush function|delete function|restore wait waitaof \
    slowlog|reset readonly save bgsave bgrewriteaof crabcache|drain crabcache|remove \
    crabcache|forget crabcache|failover crabcache|move crabcache|movedb crabcache|form \
    command command|docs command|info";

fn standalone(nodes: &Nodes, number: u16) -> Client {
    Client::new(
        TcpStream::connect((Ipv4Addr::LOCALHOST, nodes.standalone_port(number))).expect("a node"),
    )
}

fn cluster() -> Nodes {
    let nodes = Nodes::start(2, &["slowlog.threshold=0us", "server.keyspace_events=KEA"]);
    let mut admin = nodes.plain(1);
    ok(&mut admin, "ACL SETUSER app on >pw ~app:* &app:* &__key* &__redis__:invalidate +@all");
    assert_eq!(call(&mut admin, &["FUNCTION", "LOAD", LIBRARY]), "test");
    for mut admin in [admin, standalone(&nodes, 1)] {
        FILL.iter().for_each(|line| assert!(!ask(&mut admin, line).starts_with('-'), "{line}"));
    }
    nodes
}

fn contents(nodes: &Nodes) -> Vec<String> {
    let describe = |mut admin: Client| {
        let mut one = |key| ["DUMP", "PTTL"].map(|name| call(&mut admin, &[name, key])).concat();
        OTHERS.map(&mut one).concat()
    };
    [nodes.plain(1), standalone(nodes, 1)].map(describe).into()
}

/// Appends the words for arguments. Of the optional ones, only those with keys are given.
fn add_words(arguments: &[Argument], words: &mut Vec<&'static str>) {
    fn has_key(argument: &Argument) -> bool {
        argument.kind == Kind::Key || argument.arguments.iter().any(has_key)
    }
    for argument in arguments.iter().filter(|it| !it.optional || has_key(it)) {
        words.extend(argument.token);
        match argument.kind {
            Kind::Key => words.push(OWN),
            Kind::Pattern => words.push("*"),
            Kind::PureToken => {}
            Kind::OneOf => add_words(&argument.arguments[..1], words),
            Kind::Block => add_words(argument.arguments, words),
            Kind::String | Kind::Integer | Kind::Double | Kind::UnixTime => words.push("1"),
        }
    }
}

fn words_of(spec: &'static Spec) -> Vec<&'static str> {
    let mut words = spec.name.split('|').collect();
    add_words(spec.docs.arguments, &mut words);
    if spec.name == "migrate" {
        // It takes either one key or a list.
        words.truncate(6);
    }
    // Some commands need one of their optional arguments.
    words.resize(words.len().max(spec.arity.unsigned_abs().into()), "1");
    words
}

/// The replies to a command alone, in a transaction, in a script and in a function.
fn in_all_forms(client: &mut Client, words: &[&str]) -> [String; 4] {
    let alone = call(client, words);
    client.send([resp(&["MULTI"]), resp(words), resp(&["EXEC"]), resp(&["PING", "end"])].concat());
    let replies = std::iter::repeat_with(|| next(client)).take_while(|reply| reply != "end");
    let queued = replies.collect();
    let [script, function] = [["EVAL", CALL], ["FCALL", "call"]]
        .map(|start| call(client, &[&start[..], &["1", OWN], words].concat()));
    [alone, queued, script, function]
}

#[test]
fn no_command_reaches_or_names_another_key() {
    let nodes = cluster();
    let before = contents(&nodes);
    let mut subscriber = nodes.plain(2);
    for channel in ["s3cret", "__keyspace@0__:s3cret"] {
        call(&mut subscriber, &["SUBSCRIBE", channel]);
    }
    let ports = [1, 2].map(|n| [nodes.client(n), nodes.plain(n), standalone(&nodes, n)]);
    let mut denied = 0;
    for client in ports.into_iter().flatten() {
        let mut app = as_user(client, "app");
        for spec in spec::all().iter().filter(|it| !SKIPPED.split(' ').any(|name| name == it.name))
        {
            let words = words_of(spec);
            let keys: Vec<usize> = (0..words.len()).filter(|at| words[*at] == OWN).collect();
            // Its own attempts would show in ACL LOG.
            if keys.is_empty() && spec.name != "acl|log" {
                let replies = in_all_forms(&mut app, &words).concat();
                assert!(!replies.contains(SECRET), "{words:?}: {replies}");
            }
            for at in keys {
                let mut words = words.clone();
                words[at] = OTHERS[denied % OTHERS.len()];
                let [alone, queued, script, function] = in_all_forms(&mut app, &words);
                assert!(alone.starts_with("-NOPERM"), "{words:?}: {alone}");
                assert!(queued.contains("-NOPERM"), "{words:?}: {queued}");
                for reply in [script, function] {
                    // A node redirects the script before it runs.
                    let errors = ["-NOPERM", "-MOVED", "-ERR This Redis command is not allowed"];
                    assert!(errors.iter().any(|it| reply.starts_with(it)), "{words:?}: {reply}");
                }
                denied += 1;
            }
        }
    }
    assert!(denied > 6 * 200, "{denied}");
    assert_eq!(contents(&nodes), before);
}

#[test]
fn listings_and_patterns_show_only_own_keys() {
    let nodes = cluster();
    let before = contents(&nodes);
    for client in [1, 2].into_iter().flat_map(|n| [nodes.plain(n), standalone(&nodes, n)]) {
        let mut app = as_user(client, "app");
        ask(&mut app, "RPUSH app:{t} string");
        for line in [
            "SORT app:{t} BY s3cret{t}*",
            "SORT_RO app:{t} ALPHA GET s3cret{t}*",
            "SORT app:{t} ALPHA STORE s3cret{t}list BY store",
            "FLUSHDB",
            "FLUSHALL",
            "CLUSTER GETKEYSINSLOT 15891 10",
            "BACKUP START",
            "PUBLISH s3cret 1",
            "SUBSCRIBE s3cret",
            "PSUBSCRIBE *",
        ] {
            let reply = ask(&mut app, line);
            assert!(
                reply.contains("NOPERM") || reply.contains("ACL permissions"),
                "{line}: {reply}"
            );
        }
        assert_eq!(ask(&mut app, "KEYS *"), "[app:{t}]");
        assert_eq!(ask(&mut app, "RANDOMKEY"), OWN);
        let (mut cursor, mut names) = ("0".to_owned(), String::new());
        loop {
            let reply = ask(&mut app, &format!("SCAN {cursor} COUNT 1000"));
            let (next, found) = reply[1..].split_once(' ').unwrap();
            names += found.trim_matches(['[', ']']);
            cursor = next.into();
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(names, OWN);
    }
    let mut app = as_user(standalone(&nodes, 2), "app");
    assert_eq!(
        in_all_forms(&mut app, &["KEYS", "*"])[1..],
        ["+OK+QUEUED[[app:{t}]]", "[app:{t}]", "[app:{t}]"]
    );
    assert_eq!(contents(&nodes), before);
}

#[test]
fn messages_name_only_own_keys() {
    let nodes = cluster();
    for number in [1, 2] {
        let app = || as_user(nodes.plain(number), "app");
        let (mut events, mut monitor, mut receiver) = (app(), app(), app());
        ask(&mut events, "PSUBSCRIBE __key*");
        ok(&mut monitor, "MONITOR");
        let mut broadcast = app();
        ask(&mut broadcast, "HELLO 3");
        ok(&mut broadcast, "CLIENT TRACKING ON BCAST");
        // An unrestricted client redirects its invalidations to a restricted one.
        let id = ask(&mut receiver, "CLIENT ID");
        ask(&mut receiver, "SUBSCRIBE __redis__:invalidate");
        let mut admin = nodes.plain(number);
        ok(&mut admin, &format!("CLIENT TRACKING ON REDIRECT {}", &id[1..]));
        for key in ["s3cret{t}string", "app:{t}"] {
            ask(&mut admin, &format!("GET {key}"));
            ask(&mut admin, "PUBLISH s3cret 1");
            call(&mut admin, &["EVAL", "return 1", "0", SECRET]);
            ok(&mut admin, &format!("SET {key} end"));
        }
        let ends = [OWN, "\"app:{t}\" \"end\"", OWN, OWN];
        for (mut client, end) in [events, monitor, broadcast, receiver].into_iter().zip(ends) {
            let messages = std::iter::repeat_with(|| next(&mut client));
            let seen = messages.inspect(|message| assert!(!message.contains(SECRET), "{message}"));
            seen.take_while(|message| !message.contains(end)).for_each(drop);
        }
        let slow = ask(&mut app(), "SLOWLOG GET -1");
        assert!(slow.contains("[SET app:{t} end]") && !slow.contains(SECRET), "{slow}");
    }
}
