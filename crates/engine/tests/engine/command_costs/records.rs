//! Every write command states what it logs, and is checked against that on large data.

use crate::engine_large::{NOW, apply, command, logging, records};
use cluster::replication::Digester;
use cluster::slot::Slot;
use crabcache_engine::engine::{Engine, EngineOptions};
use crabcache_protocol::command::reply::Reply;
use crabcache_protocol::command::spec::{self, Spec};

/// Size of each element of the collections, and their number.
const ELEMENT_BYTES: usize = 400;
const ELEMENTS: usize = 400;
/// What a command may log in addition to its statement: lengths, times, IDs and positions.
const OVERHEAD_BYTES: usize = 80;

const PAGE: &str = include_str!("../../../../../docs/operate/persistence.md");

/// These log at most twice their arguments, however large the data is. In all examples, `@name` is
/// a key of [`create`], all in one group, and `#n` is the n-th element of the collections.
#[rustfmt::skip]
const ARGUMENTS: &[&str] = &[
    "set @text v", "put @text v", "setnx @new v", "setex @text 9 v", "psetex @text 9 v",
    "getset @text v", "getdel @text", "getex @text ex 9", "getex @text persist",
    "mset @text v @new w", "msetnx @new v", "msetex 1 @text v ex 9", "incr @number",
    "decr @number", "incrby @number 2", "decrby @number 2", "incrbyfloat @number 0.5",
    "append @text v", "append @short v", "setrange @text 7 v", "setrange @short 7 v",
    "delex @text", "delifeq @number 1",

    "del @list", "unlink @list", "flushall", "flushdb", "expire @text 9", "pexpire @list 9",
    "expireat @hash 1900000000", "pexpireat @short 1900000000000", "persist @text",
    "rename @text @new", "rename @short @list", "rename @list @new", "rename @few @new",
    "rename @medium @new", "rename @stream @new", "renamenx @text @new", "copy @text @new",
    "copy @short @new", "copy @sorted @new",

    "setbit @text 7 1", "bitfield @text set u8 800 7", "pfadd @dense a b c d e f g h i j k l",
    "pfadd @sparse a", "pfadd @sparse a b c", "pfadd @sparse a b c d e f g h i j",

    "hset @hash f v", "hmset @hash f v", "hsetnx @hash f v", "hdel @hash doc",
    "hincrby @hash n 1", "hincrbyfloat @hash n 0.5", "hgetdel @hash fields 1 doc",
    "hexpire @hash 9 fields 3 doc 7 8", "hpexpire @hash 9 fields 1 doc",
    "hexpireat @hash 1900000000 fields 1 doc", "hpexpireat @hash 1 fields 1 doc",
    "hexpire @few 9 fields 1 doc", "hpersist @hash fields 1 doc",
    "hgetex @hash ex 9 fields 1 doc", "hgetex @hash persist fields 1 doc",
    "hsetex @hash ex 9 fields 1 doc v",

    "lpush @list v", "rpush @list v", "lpushx @list v", "rpushx @list v", "lpop @list 100",
    "rpop @list 100", "lset @list 200 v", "linsert @list before #200 v", "lrem @list 0 #200",
    "ltrim @list 100 200", "lmpop 1 @list left count 100", "blpop @list 0", "brpop @list 0",
    "blmpop 0 1 @list right count 100",

    "sadd @set v", "srem @set #7", "smove @set @new #7",

    "zadd @sorted 1 v", "zincrby @sorted 1 #7", "zrem @sorted #7", "zpopmin @sorted 100",
    "zpopmax @sorted 100", "zmpop 1 @sorted min count 100", "bzpopmin @sorted 0",
    "bzpopmax @sorted 0", "bzmpop 0 1 @sorted max count 100", "zremrangebyrank @sorted 9 200",
    "zremrangebyscore @sorted 9 200", "zremrangebylex @names [#9 [#200", "geoadd @places 1 2 v",

    "xadd @stream * f v", "xadd @stream maxlen 9 * f v", "xdel @stream 7-0",
    "xdelex @stream delref ids 1 7-0", "xtrim @stream maxlen 9", "xsetid @stream 999-0",
    "xadd @stream idmp p 1 * f v", "xcfgset @stream idmp-maxsize 9", "xidmprecord @stream p 1 7-0",
    "xack @stream group 7-0", "xackdel @stream group ids 1 7-0",
    "xreadgroup group group me count 1 streams @stream >", "xclaim @stream group you 0 7-0",
    "xautoclaim @stream group you 0 0 count 1", "xgroup create @stream other 0",
    "xgroup setid @stream group 0", "xgroup destroy @stream group",
    "xgroup createconsumer @stream group you", "xgroup delconsumer @stream group me",

    "json.set @new $ [1]", "json.set @json $.n 2", "json.set @json $.new 2", "json.del @json $.a",
    "json.mset @json $.n 2 @json $.b 3 @new $ 1", r#"json.merge @json $ {"n":null,"m":1}"#,
    "json.forget @json", "json.clear @json $.a", "json.toggle @json $.b", "json.arrpop @json .a 0",
    "json.numincrby @json $.n 1", "json.nummultby @json $.n 2", "json.numpowby @json $.n 2",
    r#"json.strappend @json $.s "v""#, "json.arrappend @json $.a 1", "json.arrtrim @json $.a 1 1",
    "json.arrinsert @json $.a 1 1", "rename @json @new",

    "bf.add @bloom v", "bf.madd @bloom v w", "bf.insert @bloom items v w", "rename @bloom @new",
];

/// These also log each element that they choose, here one.
#[rustfmt::skip]
const CHOSEN_ELEMENTS: &[&str] = &[
    "spop @set", "lmove @list @new left right", "rpoplpush @list @new",
    "blmove @list @new left right 0", "brpoplpush @list @new 0",
];

/// These log the whole value that they store.
#[rustfmt::skip]
const WHOLE_RESULT: &[&str] = &[
    "bitop not @new @text", "pfmerge @new @dense", "sunionstore @new @set", "sinterstore @new @set",
    "sdiffstore @new @set", "zunionstore @new 1 @sorted", "zinterstore @new 1 @sorted",
    "zdiffstore @new 1 @sorted", "zrangestore @new @sorted 0 -1", "sort @list alpha store @new",
    "geosearchstore @new @places fromlonlat 0 0 byradius 999 km",
    "georadius @places 0 0 999 km store @new", "georadiusbymember @places #7 999 km store @new",
    "move @text 1", "copy @text @new db 1", "copy @text elsewhere", "copy @medium @new",
    "rename @text elsewhere", "renamenx @list elsewhere", "setbit @new 800000 1",
    "setrange @new 100000 v", "bitfield @new set u8 800000 7", "bf.reserve @new 0.01 99999",
];

/// These cannot be written as a line of words, or are not executed by the engine.
const NOT_MEASURED: &[(&str, &str)] = &[
    ("restore", "logs the value in its argument"),
    ("migrate", "logs the deletion of its keys"),
    ("swapdb", "is always refused"),
    ("eval", "logs what its commands log"),
    ("evalsha", "logs what its commands log"),
    ("fcall", "logs what its commands log"),
    ("function|load", "stores libraries outside of the log"),
    ("function|restore", "stores libraries outside of the log"),
    ("function|delete", "stores libraries outside of the log"),
    ("function|flush", "stores libraries outside of the log"),
    ("ft.create", "stores definitions outside of the log"),
    ("ft.alter", "stores definitions outside of the log"),
    ("ft.aliasadd", "stores definitions outside of the log"),
    ("ft.aliasupdate", "stores definitions outside of the log"),
    ("ft.aliasdel", "stores definitions outside of the log"),
    ("ft.dropindex", "logs the deletion of its documents"),
];

fn element(number: usize) -> String {
    format!("{number:0ELEMENT_BYTES$}")
}

/// The commands that create a key of the examples.
fn create(name: &str) -> Vec<String> {
    let all = |count, each: fn(usize) -> String| (1..=count).map(each).collect::<String>();
    let elements = |count| all(count, |i| format!(" #{i}"));
    let long = "0123456789".repeat(10_000);
    match name {
        "new" => vec![],
        "number" => vec!["set @number 1".into()],
        "text" => vec![format!("set @text {long} ex 999")],
        "short" => vec![format!("set @short {}", &long[..1000])],
        "sparse" => vec![format!("pfadd @sparse{}", all(700, |i| format!(" {i}")))],
        "dense" => vec![format!("pfadd @dense{}", all(3000, |i| format!(" {i}")))],
        "json" => {
            vec![format!(r#"json.set @json $ {{"n":3,"b":true,"s":"{long}","a":["{long}",1]}}"#)]
        }
        "bloom" => vec!["bf.reserve @bloom 0.01 1000000".into()],
        "few" => vec!["hset @few doc #1".into()],
        "hash" => vec![
            format!("hset @hash doc {long}{}", all(ELEMENTS, |i| format!(" {i} #{i}"))),
            "hexpire @hash 999 fields 1 doc".into(),
        ],
        "medium" => vec![format!("rpush @medium{}", elements(100))],
        "list" => vec![format!("rpush @list{}", elements(ELEMENTS))],
        "set" => vec![format!("sadd @set{}", elements(ELEMENTS))],
        "sorted" => vec![format!("zadd @sorted{}", all(ELEMENTS, |i| format!(" {i} #{i}")))],
        "names" => vec![format!("zadd @names{}", all(ELEMENTS, |i| format!(" 0 #{i}")))],
        "places" => vec![format!("geoadd @places{}", all(ELEMENTS, |i| format!(" 1 0.{i} #{i}")))],
        "stream" => (1..=ELEMENTS)
            .map(|i| format!("xadd @stream {i}-0 f #{i}"))
            .chain(["xgroup create @stream group 0".into()])
            .chain(["xreadgroup group group me count 200 streams @stream >".into()])
            .collect(),
        _ => panic!("no key is called {name}"),
    }
}

fn expand(line: &str) -> String {
    let word = |word: &str| match word.split_once('#') {
        Some((head, number)) => format!("{head}{} ", element(number.parse().expect("a number"))),
        None => word.replace('@', "{t}") + " ",
    };
    line.split(' ').map(word).collect()
}

/// Runs an example, checks that its records reproduce the data, and returns their size.
fn logged_by(line: &str) -> usize {
    let options = EngineOptions { shards: 1, ..EngineOptions::default() };
    let (engine, replayed) = (logging(&options), Engine::new(&options));
    let run = |line: &str| {
        let reply = command(&engine, &expand(line));
        assert!(!matches!(reply, Reply::Error(_)), "{line:.80}: {reply:?}");
        let records = records(&engine);
        records.iter().for_each(|(header, payload)| apply(&replayed, header.group, payload));
        records.iter().map(|(_, payload)| payload.len()).sum()
    };
    let names = line.split(' ').filter_map(|word| word.strip_prefix('@'));
    names.chain(["number"]).flat_map(create).for_each(|line| _ = run(&line));
    let bytes = run(line);
    let digest = |engine: &Engine| {
        engine.digest(Slot::of(b"t").group(), NOW, &Digester::new(1)).map(|(_, digest)| digest)
    };
    assert_eq!(digest(&engine), digest(&replayed), "{line}");
    bytes
}

fn spec_of(line: &str) -> &'static Spec {
    let mut words = line.split(' ').map(str::as_bytes);
    let command = words.next().and_then(spec::lookup).expect("a command");
    words.next().and_then(|word| spec::subcommand(command, word)).unwrap_or(command)
}

#[track_caller]
fn check(examples: &[&str], is_expected: impl Fn(usize, usize) -> bool) {
    let measured = examples.iter().map(|line| (line, logged_by(line)));
    let wrong: Vec<_> = measured
        .filter(|(line, bytes)| !is_expected(*bytes, 2 * expand(line).len() + OVERHEAD_BYTES))
        .collect();
    assert!(wrong.is_empty(), "these examples logged so many bytes: {wrong:?}");
}

#[test]
fn every_write_command_states_what_it_logs() {
    let examples = [ARGUMENTS, CHOSEN_ELEMENTS, WHOLE_RESULT].concat();
    let mut stated: Vec<_> = examples.iter().map(|line| spec_of(line).name).collect();
    stated.extend(NOT_MEASURED.iter().map(|(name, _)| name));
    let writes = spec::all().iter().filter(|it| it.is_write() && it.subcommands().is_empty());
    let missing: Vec<_> = writes.map(|it| it.name).filter(|name| !stated.contains(name)).collect();
    assert!(missing.is_empty(), "add an example to one of the lists in this file: {missing:?}");
}

#[test]
fn most_commands_log_their_arguments() {
    check(ARGUMENTS, |logged, arguments| (1..=arguments).contains(&logged));
}

#[test]
fn some_commands_log_the_elements_that_they_choose() {
    check(CHOSEN_ELEMENTS, |logged, arguments| {
        (ELEMENT_BYTES..=ELEMENT_BYTES + arguments).contains(&logged)
    });
}

#[test]
fn some_commands_log_their_whole_result() {
    check(WHOLE_RESULT, |logged, _| logged > 10_000);
}

#[test]
fn commands_that_log_more_than_their_arguments_are_documented() {
    let section = PAGE.split("\n## ").find(|it| it.starts_with("What a write logs"));
    let words: Vec<_> = section.expect("a section").split(|c: char| !c.is_alphabetic()).collect();
    for line in [CHOSEN_ELEMENTS, WHOLE_RESULT].concat() {
        let name = spec_of(line).name.to_uppercase();
        assert!(
            name.split('.').all(|word| words.contains(&word)),
            "docs/operate/persistence.md does not list {name}"
        );
    }
}
