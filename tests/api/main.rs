//! The library as another program uses it: these paths, signatures and results stay as they are.
//! A change here is a break for users; re-export or deprecate what is renamed instead.

mod earlier;
mod growth;
#[rustfmt::skip]
mod released;

use bytes::Bytes;
use cluster::node::NodeId;
use cluster::ring::Ring;
use cluster::slot::{GROUPS, Group, SLOTS, SLOTS_PER_GROUP, Slot, crc16, hash_tag};
use crabcache::command::effect::{Effect, EffectError};
use crabcache::command::parse::{Action, Refusal, Request, number, parse};
use crabcache::command::reply::{Reply, ReplyBuilder, ReplyWriter, double_text, errors};
use crabcache::command::session::{CommandOp, SessionOp, TransactionOp};
use crabcache::command::spec::{self, Category, Family, Flag, Spec};
use crabcache::command::types::{End, HashOp, ListsOp, SetsOp, SortedOp, TypedOp};
use crabcache::command::{
    Arg, Args, Command, ExpireCondition, KeyOp, KeysOp, LongDouble, ScanOp, SetCondition,
    SetExpiry, SetOp, SpaceOp, Time, Value, introspect,
};
use crabcache::config::{self, Config, ConfigError, MaxMemory, Place, Setting};
use crabcache::engine::{
    self, Access, Change, Duty, Engine, EngineOptions, Key, Listener, Outside, Payload, Policy,
    Reach, Requirements, Shard, Store, Unserved, When, glob_match,
};
use crabcache::node::{self, Around, Environment, NodeError, run_with};
use crabcache::resp::{
    self, DecodeLimits, Decoder, Encoder, Forwarding, Output, ProtocolError, Scope, Step, Version,
    write_command,
};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

const NOW: Time = Time(1_800_000_000_000);
const WHEN: When = When { now: NOW, access: Access::Counted, duty: Duty::Any };

/// Compiles only while each function has this signature.
macro_rules! signatures {
    ($($function:expr => $signature:ty;)*) => { $(
        #[allow(clippy::type_complexity, reason = "the signature is what is checked")]
        const _: $signature = $function;
    )* };
}

type Words = Args<'static>;
type Replies = ReplyBuilder;

signatures! {
    Args::value => fn(Words, usize) -> Value<'static>;
    Args::take => fn(Words, usize) -> Words;
    Args::is_empty => fn(Words) -> bool;
    parse => fn(Words, Time, u64) -> Result<Request<'static>, Refusal>;
    number::unsigned => fn(&[u8]) -> Option<u64>;
    number::database => fn(&[u8]) -> Result<(), &'static str>;
    crabcache::command::parse::wrong_number => fn(&Spec) -> String;
    spec::all => fn() -> &'static [Spec];
    spec::lookup_full => fn(&[u8]) -> Option<&'static Spec>;
    Spec::subcommands => fn(&Spec) -> &'static [Spec];
    Spec::session_op => fn(&Spec) -> Option<SessionOp>;
    introspect::help => fn(&Spec, &mut Replies);

    engine::suitable_shards => fn(usize, Option<u64>, Option<u64>) -> usize;
    Engine::shard_of_group => fn(&Engine, Group) -> usize;
    Engine::buffer => fn(&Engine, usize) -> Option<engine::BigBuffer>;
    Engine::prepare => fn(&Engine) -> bool;
    Engine::rebalance => fn(&Engine);
    Engine::max_memory_min => fn(&Engine) -> u64;
    Engine::set_value_bytes_max => fn(&Engine, usize);
    Engine::set_stream_block_entries => fn(&Engine, usize);
    Engine::lock_soon => fn(&Engine, usize, Duration) -> Option<engine::ShardGuard<'_>>;
    Engine::peek => fn(&Engine, usize) -> Option<engine::ShardPeek<'_>>;
    Engine::execute_as => fn(&Engine, &Command<'_>, Time, Access, &mut Replies);
    Engine::begin => fn(&Engine, &Command<'_>, Duty, Time, Access, &mut Replies)
        -> Result<Option<engine::Rest>, Unserved>;
    Engine::go_on => fn(&Engine, &Command<'_>, &mut engine::Rest, Duty, Time, Access, &mut Replies)
        -> Result<bool, Unserved>;
    Engine::role => fn(&Engine, Group) -> engine::Role;
    Engine::become_replica => fn(&Engine, Group);
    Engine::clear_group => fn(&Engine, Group);
    Engine::open_log => fn(&Engine);
    Engine::take_log => fn(&Engine, &mut Vec<engine::LogPiece>, &mut Vec<engine::LogPiece>);
    Engine::begin_walk => fn(&Engine, Group) -> engine::WalkId;
    Engine::walk_step
        => fn(&Engine, engine::WalkId, Time, &mut engine::WalkChunk) -> engine::WalkStep;
    Engine::end_walk => fn(&Engine, engine::WalkId);
    Shard::execute_as => fn(&mut Shard, &Key<'_>, &KeyOp<'_>, Time, Access, &mut Replies);
    Shard::take_rest => fn(&mut Shard) -> Option<engine::Rest>;
    Shard::serves => fn(&Shard, Group) -> bool;
    Store::upkeep => fn(&mut Store, Time) -> bool;
    Store::clear => fn(&mut Store);
    Store::item_bytes => fn(&Store, &Key<'_>, Time) -> Option<u64>;
    Store::set_deadline
        => fn(&mut Store, &Key<'_>, Option<Time>, Time) -> Result<bool, engine::Full>;

    Decoder::shared => fn(&mut Decoder, Bytes);
    Decoder::set_limits => fn(&mut Decoder, DecodeLimits);
    Output::splice => fn(&mut Output, Bytes);
    Output::held_bytes => fn(&Output) -> usize;
    Output::release => fn(&mut Output);
    resp::number => fn(&[u8], usize, u8) -> Option<(i64, usize)>;
    resp::HangUp::raise => fn(&resp::HangUp);
    Forwarding::of_transaction => fn(Forwarding, &'static Spec, Scope, Vec<u8>) -> Forwarding;

    Config::listeners => fn(&Config, bool) -> Vec<config::Listener>;
    config::Server::worker_count => fn(&config::Server) -> usize;
    config::Memory::policy_in_force => fn(&config::Memory) -> Policy;
    config::Cluster::host => fn(&config::Cluster) -> String;
    config::Validation::key_bytes_max => fn(config::Validation) -> usize;
    config::Text::read => fn(&Path) -> Result<config::Text, config::TextError>;
    config::machine::cores => fn() -> usize;
    config::machine::memory_bytes => fn() -> Option<u64>;
    config::host_and_port => fn(&str, u16) -> String;
    node::run => fn(Config, Option<&Path>) -> Result<(), NodeError>;
}

#[test]
fn errors_are_standard_errors_and_shared_types_cross_threads() {
    fn is_error<E: std::error::Error + Send + Sync + 'static>() {}
    fn is_shared<T: Send + Sync>() {}
    is_error::<ConfigError>();
    is_error::<config::TextError>();
    is_error::<NodeError>();
    is_error::<ProtocolError>();
    is_shared::<(Engine, Config, Reply, Ring, Slot, Group)>();
    assert!(matches!(NodeError::from(std::io::Error::other("x")), NodeError::System(_)));
}

/// Gives the engine one command as a client writes it.
fn run(engine: &Engine, now: Time, line: &str) -> Reply {
    let text = format!("{line}\r\n");
    let mut decoder = Decoder::new(DecodeLimits::authenticated(1 << 20));
    let mut args = Vec::new();
    let step = decoder.decode(text.as_bytes(), 0, &mut args);
    assert_eq!(step, Ok(Step::Command { used: text.len() }));
    let request = match parse(Args::new(text.as_bytes(), &args), now, 7) {
        Ok(request) => request,
        Err(refusal) => return Reply::error(refusal.text),
    };
    let Action::Data(command) = request.action else { panic!("{line} is for a session") };
    let mut answer = ReplyBuilder::default();
    engine.execute(&command, now, &mut answer);
    answer.finish().remove(0)
}

#[test]
fn an_engine_runs_commands() {
    let options = EngineOptions {
        shards: 4,
        hash_seed: 1,
        max_memory: Some(64 << 20),
        max_items: None,
        policy: Policy::TinyLfu,
    };
    let engine = Engine::new(&options);
    assert_eq!(run(&engine, NOW, "SET greeting hello EX 10"), Reply::ok());
    assert_eq!(run(&engine, NOW, "GET greeting"), Reply::bulk("hello"));
    assert_eq!(run(&engine, NOW, "APPEND greeting !"), Reply::Integer(6));
    assert_eq!(run(&engine, NOW, "TTL greeting"), Reply::Integer(10));
    let refused = run(&engine, NOW, "GET");
    assert_eq!(refused, Reply::error("ERR wrong number of arguments for 'get' command"));

    let key = engine.key(b"greeting");
    let mut answer = ReplyBuilder::default();
    engine.execute(&Command::Key(key.bytes, KeyOp::Get), NOW, &mut answer);
    assert_eq!(answer.finish(), [Reply::bulk("hello!")]);
    assert_eq!(run(&engine, Time(NOW.0 + 10_000), "GET greeting"), Reply::Null);
    assert!(engine.used_bytes() <= 64 << 20 && engine.max_memory() == Some(64 << 20));
    assert!(glob_match(b"user:*", b"user:1"));
}

#[test]
fn commands_and_answers_are_bytes() {
    let mut bytes = Vec::new();
    write_command([b"GET".as_slice(), b"greeting"].into_iter(), &mut bytes);
    assert_eq!(bytes, b"*2\r\n$3\r\nGET\r\n$8\r\ngreeting\r\n");
    let (mut decoder, mut args) = (Decoder::new(DecodeLimits::authenticated(1024)), Vec::new());
    assert_eq!(decoder.decode(&bytes[..9], 0, &mut args), Ok(Step::More));
    assert_eq!(decoder.decode(&bytes, 0, &mut args), Ok(Step::Command { used: bytes.len() }));
    let words: Vec<&[u8]> = Args::new(&bytes, &args).iter().collect();
    assert_eq!(words, [b"GET".as_slice(), b"greeting"]);

    let pairs = Reply::Map(vec![(Reply::bulk("a"), Reply::Double(0.5))]);
    for (version, expected) in [
        (Version::Resp2, "*2\r\n$1\r\na\r\n$3\r\n0.5\r\n"),
        (Version::Resp3, "%1\r\n$1\r\na\r\n,0.5\r\n"),
    ] {
        let mut out = Output::new();
        pairs.write(&mut Encoder::new(&mut out, version));
        assert_eq!(out.as_one(), Some(expected.as_bytes()));
    }
}

#[test]
fn settings_come_from_a_file_the_environment_and_words() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("node.toml");
    std::fs::write(&file, "[server]\nport = 7005\n[memory]\nmax_memory = \"1GiB\"\n")
        .expect("room");
    let environment = [("CRABCACHE_SERVER__PORT".to_owned(), "7006".to_owned())];
    let sets = ["memory.policy=allkeys-lru".to_owned()];
    let config = Config::load(Some(&file), environment.into_iter(), &sets).expect("good settings");
    assert_eq!(config.server.port, 7006);
    assert_eq!(config.memory.max_memory, MaxMemory::Bytes(1 << 30));
    let wrong = Config::load(None, std::iter::empty(), &["server.prot=1".to_owned()]);
    assert!(wrong.expect_err("no such key").to_string().contains("server.prot"));
}

#[test]
fn a_key_has_a_slot_and_a_group_has_an_owner() {
    assert_eq!(Slot::of(b"foo").number(), 12182);
    assert_eq!(hash_tag(b"{user1}.name"), b"user1");
    assert_eq!(Slot::of(b"{user1}.name"), Slot::of(b"user1"));
    assert_eq!(Slot::of(b"foo").group(), Group::new(761).expect("one of 1024"));
    let nodes: Vec<NodeId> = (1..=3).filter_map(NodeId::new).collect();
    let ring = Ring::new(nodes.iter().copied(), 64, 0);
    for group in Group::all() {
        let owner = ring.owner(group).expect("somebody");
        assert_eq!(ring.walk(group).first(), Some(&owner));
    }
    let fewer = Ring::new(nodes[..2].iter().copied(), 64, 0);
    let stays = |group: &Group| ring.owner(*group) == fewer.owner(*group);
    let moved = Group::all().filter(|group| !stays(group)).count();
    assert!((200..500).contains(&moved), "{moved} of 1024 groups moved with one node of three");
}

#[test]
fn a_node_runs_inside_a_program() {
    let sets = ["server.port=0", "http.port=0", "server.workers=1"].map(str::to_owned);
    let config = Config::load(None, std::iter::empty(), &sets).expect("good settings");
    let around = Around::new(&config);
    let (tell, told) = mpsc::channel::<SocketAddr>();
    let node = std::thread::spawn(move || {
        run_with(config, None, around, |_, addresses| tell.send(addresses[0]).expect("a listener"))
    });
    let mut client = TcpStream::connect(told.recv().expect("an address")).expect("a node");
    client.write_all(b"SET a 1\r\nINCR a\r\nSHUTDOWN NOSAVE\r\n").expect("it reads");
    let mut answers = String::new();
    client.read_to_string(&mut answers).expect("it ends");
    assert_eq!(answers, "+OK\r\n:2\r\n");
    assert!(node.join().expect("no panic").is_ok());
}

#[test]
fn a_node_reports_a_port_that_is_taken() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address");
    let mut config = Config::default();
    (config.server.port, config.http.port) = (address.port(), 0);
    let Environment { files, clustered, protocols } = Environment::new(&config);
    let environment = Environment { files, clustered, protocols };
    let error = run_with(config, None, environment, |_, _| {}).expect_err("no port");
    assert!(matches!(error, NodeError::Taken(at, ..) | NodeError::Listen(at, _) if at == address));
    assert_eq!(node::CONTROL_FOLDER, "control");
}

/// Calls `act` with these words as arguments.
fn with_args<T>(words: &[&'static str], act: impl FnOnce(Args<'_>) -> T) -> T {
    let list: Vec<Arg> = words.iter().map(|word| Arg::Shared(Bytes::from(*word))).collect();
    act(Args::new(&[], &list))
}

fn replies(write: impl FnOnce(&mut ReplyBuilder)) -> Vec<Reply> {
    let mut out = ReplyBuilder::default();
    write(&mut out);
    out.finish()
}

fn execute(engine: &Engine, command: &Command<'_>) -> Reply {
    replies(|out| engine.execute(command, NOW, out)).remove(0)
}

#[test]
fn commands_are_built_without_parsing() {
    let engine = Engine::new(&EngineOptions::default());
    let on_key = |key: &str, op: KeyOp<'_>| execute(&engine, &Command::Key(key.as_bytes(), op));
    let (value, expiry) = (Value::Slice(b"1"), SetExpiry::At(Time(NOW.0 + 5000)));
    let set = SetOp { value, condition: SetCondition::IfAbsent, get: false, expiry };
    assert_eq!(on_key("n", KeyOp::Set(set)), Reply::ok());
    assert_eq!(on_key("n", KeyOp::IncrBy(2)), Reply::Integer(3));
    let half = LongDouble::parse(b"0.5").expect("a number");
    assert_eq!(on_key("n", KeyOp::IncrByFloat(half)), Reply::bulk("3.5"));
    assert_eq!(on_key("n", KeyOp::GetRange { start: 0, end: 0 }), Reply::bulk("3"));
    assert_eq!(on_key("n", KeyOp::Ttl { absolute: false, millis: true }), Reply::Integer(5000));
    let condition = ExpireCondition { nx: true, xx: false, gt: false, lt: false };
    assert_eq!(on_key("n", KeyOp::Expire { at: 1, condition }), Reply::Integer(0));
    assert_eq!(on_key("n", KeyOp::Persist), Reply::Integer(1));

    with_args(&["a", "b"], |words| {
        let typed = |key: &str, op: TypedOp<'_>| on_key(key, KeyOp::Typed(op));
        let push = ListsOp::Push { values: words, end: End::Right, if_present: false };
        assert_eq!(typed("list", TypedOp::List(push)), Reply::Integer(2));
        assert_eq!(typed("set", TypedOp::Set(SetsOp::Add(words))), Reply::Integer(2));
        let put = HashOp::Set { pairs: words, is_old: false };
        assert_eq!(typed("hash", TypedOp::Hash(put)), Reply::Integer(1));
        assert_eq!(typed("hash", TypedOp::Hash(HashOp::Get(b"a"))), Reply::bulk("b"));
        let add = SortedOp::IncrBy(1.5, b"a");
        assert_eq!(typed("sorted", TypedOp::Sorted(add)), Reply::Double(1.5));
        assert_eq!(execute(&engine, &Command::Keys(KeysOp::MSet(words))), Reply::ok());
        let values = Reply::Array(vec![Reply::bulk("b"), Reply::Null]);
        assert_eq!(execute(&engine, &Command::Keys(KeysOp::MGet(words))), values);
    });
    assert_eq!(on_key("list", KeyOp::Get), Reply::error(errors::WRONG_TYPE));
    let rename = KeysOp::Rename { from: b"a", to: b"z", if_absent: false };
    assert!(rename.keys().eq([b"a", b"z"]));
    assert_eq!(execute(&engine, &Command::Keys(rename)), Reply::ok());
    let scan = ScanOp { cursor: 0, pattern: Some(b"z"), count: 100_000, type_name: None };
    let found = Reply::Array(vec![Reply::bulk("0"), Reply::Array(vec![Reply::bulk("z")])]);
    assert_eq!(execute(&engine, &Command::Space(SpaceOp::Scan(scan))), found);
    assert_eq!(execute(&engine, &Command::Space(SpaceOp::DbSize)), Reply::Integer(6));
    assert_eq!(execute(&engine, &Command::Space(SpaceOp::Flush)), Reply::ok());
}

#[test]
fn the_command_table_describes_commands() {
    let mset = spec::lookup(b"MSET").expect("a command");
    assert_eq!((mset.name, mset.arity, mset.family), ("mset", -3, Family::Set));
    assert!(mset.is_write() && mset.takes(3) && mset.flags.contains(Flag::DenyOom));
    assert!(mset.categories.contains(Category::String) && !mset.docs.summary.is_empty());
    assert_eq!((mset.first_key(), mset.last_key(), mset.key_step()), (1, -1, 2));
    with_args(&["MSET", "a", "1", "b", "2"], |args| assert!(mset.key_positions(args).eq([1, 3])));
    assert_eq!(spec::by_id(spec::id_of("mset")), mset);
    assert!(mset.id.index() < spec::COMMAND_IDS && spec::commands().any(|spec| spec == mset));
    let client = spec::lookup(b"client").expect("a command");
    assert_eq!(spec::subcommand(client, b"LIST").map(Spec::own_name), Some("list"));

    with_args(&["MULTI"], |args| {
        let Ok(Request { spec, action }) = parse(args, NOW, 0) else { panic!("refused") };
        assert_eq!(spec.name, "multi");
        assert!(matches!(action, Action::Session(SessionOp::Transaction(TransactionOp::Multi))));
    });
    with_args(&["SET", "a", "1", "NOSUCH"], |args| {
        let Err(Refusal { spec, text }) = parse(args, NOW, 0) else { panic!("accepted") };
        assert_eq!((spec.map(|spec| spec.name), &*text), (Some("set"), errors::SYNTAX));
    });
    let count = with_args(&["COMMAND", "COUNT"], |args| {
        replies(|out| introspect::execute(CommandOp::Count, args, glob_match, out))
    });
    assert!(matches!(count[..], [Reply::Integer(200..)]), "{count:?}");
    assert_eq!((number::integer(b"-7"), number::float(b"1e3")), (Some(-7), Some(1000.0)));
    assert_eq!(double_text(0.25), "0.25");
}

/// Implements only the required methods: a new one needs a default.
#[derive(Default)]
struct Kinds(String);

macro_rules! record_kinds {
    ($($method:ident($($value:ty)?) => $kind:literal,)*) => {
        $(fn $method(&mut self $(, _: $value)?) { self.0.push($kind); })*
    };
}

impl ReplyWriter for Kinds {
    record_kinds! {
        simple(&str) => '+', error(&str) => '-', integer(i64) => ':', bulk(&[u8]) => '$',
        bulk_shared(&Bytes) => '$', null() => '_', array(usize) => '*', map(usize) => '%',
        set(usize) => '~', double(f64) => ',', boolean(bool) => '#', verbatim(&str) => '=',
    }
}

#[test]
fn a_program_has_its_own_reply_writer() {
    let set = Reply::Set(vec![Reply::Boolean(true), Reply::Verbatim("v".into()), Reply::Null]);
    let mut kinds = Kinds::default();
    Reply::Array(vec![Reply::Simple("s".into()), Reply::Error("e".into()), set]).write(&mut kinds);
    let engine = Engine::new(&EngineOptions::default());
    engine.execute(&Command::Key(b"n", KeyOp::IncrBy(1)), NOW, &mut kinds);
    resp::replay(b"*1\r\n$1\r\na\r\n", &mut kinds).expect("a reply");
    assert_eq!(kinds.0, "*+-~#=_:*$");
}

#[test]
fn shards_are_locked_and_inspected() {
    let engine = Engine::new(&EngineOptions { shards: 2, ..EngineOptions::default() });
    let key = engine.key(b"foo");
    assert_eq!((key.slot, key.group()), (Slot::of(b"foo"), Slot::of(b"foo").group()));
    assert!(engine.shard_of(&key) < engine.shard_count());
    let mut shard = engine.lock(engine.shard_of(&key));
    let append = KeyOp::Append(Value::Slice(b"bar"));
    assert_eq!(replies(|out| shard.execute(&key, &append, NOW, out)), [Reply::Integer(3)]);
    let item = shard.store().peek(&key, NOW).expect("an item");
    assert_eq!((item.value.string(), item.deadline), (Some(&b"bar"[..]), None));
    let stats: engine::StoreStats = shard.store().stats();
    assert_eq!((stats.items, stats.evictions, stats.expiries, shard.store().len()), (1, 0, 0, 1));
    drop(shard);
    let mut names = Vec::new();
    engine.keys_in_slot(key.slot, NOW, |name| {
        names.push(name.to_vec());
        true
    });
    assert_eq!(names, [b"foo"]);
    engine.set_limits(Some(128 << 20), None);
    engine.set_policy("allkeys-lru".parse().unwrap_or(Policy::NoEviction));
    assert_eq!(engine.max_memory(), Some(128 << 20));
    assert!(Policy::NAMES.contains(&(Policy::VolatileTtl.name(), Policy::VolatileTtl)));
}

#[test]
fn transactions_and_watches_run_on_the_engine() {
    let engine = Engine::new(&EngineOptions::default());
    let (increment, mut out) = (Command::Key(b"n", KeyOp::IncrBy(1)), ReplyBuilder::default());
    let done: Result<Result<(), Outside>, Unserved> =
        engine.transact(Reach::Keys(&[b"n"]), WHEN, |locked| locked.run(&increment, &mut out));
    assert!(matches!(done, Ok(Ok(()))));
    let mut needs = Requirements::default();
    needs.add(&increment);
    let watches = [engine.watch([&b"n"[..]].into_iter(), WHEN).expect("a watch")];
    // The first run changes the watched key.
    for is_executed in [true, false] {
        let done = engine
            .transact_planned(&needs, &watches, WHEN, |locked| locked.run(&increment, &mut out));
        assert_eq!(done.expect("served").is_some(), is_executed);
    }
    assert_eq!(out.finish(), [Reply::Integer(1), Reply::Integer(2)]);
    let served =
        engine.execute_for(&increment, Duty::Any, NOW, Access::Untouched, &mut Kinds::default());
    assert_eq!(served, Ok(()));
}

#[derive(Debug, Default)]
struct Changes(Mutex<Vec<(Vec<u8>, Change)>>);

impl Listener for Changes {
    fn changed(&self, key: &[u8], change: Change) {
        self.0.lock().expect("a lock").push((key.to_vec(), change));
    }

    fn emptied(&self, _: Group) {}
}

#[test]
fn effects_are_applied_and_changes_reported() {
    let mut bytes = Vec::new();
    Effect::Set { key: b"foo", value: b"bar", deadline: None }.encode(&mut bytes);
    let decoded = Effect::decode(&mut &bytes[..]).expect("an effect");
    assert_eq!((decoded.key(), decoded.encoded_bytes()), (Some(&b"foo"[..]), bytes.len()));
    assert!(matches!(Effect::decode(&mut &bytes[..2]), Err(EffectError::Truncated)));
    let engine = Engine::new(&EngineOptions::default());
    let payload = Payload { group: Slot::of(b"foo").group(), bytes: &bytes, now: NOW };
    assert!(engine.apply(&[payload], &mut Vec::new()).is_ok());

    let changes = Arc::new(Changes::default());
    let listener: Arc<dyn Listener> = changes.clone();
    engine.add_listener(&listener);
    assert_eq!(run(&engine, NOW, "GETDEL foo"), Reply::bulk("bar"));
    engine.remove_listener(&listener);
    assert!(!engine.has_listeners());
    assert!(changes.0.lock().expect("a lock").contains(&(b"foo".to_vec(), Change::Deleted)));
}

#[test]
fn the_protocol_has_limits_buffers_and_helpers() {
    let limits =
        DecodeLimits { args_max: 4, bulk_bytes_max: 8, inline_bytes_max: 64, authenticated: true };
    let decoded = Decoder::new(limits).decode(b"*1\r\n:1\r\n", 0, &mut Vec::new());
    assert_eq!(decoded, Err(ProtocolError::ExpectedDollar(b':')));
    assert!(!Decoder::new(DecodeLimits::UNAUTHENTICATED).limits().authenticated);

    let (mut out, mut sent) = (Output::new(), Vec::new());
    out.raw(b"+OK\r\n");
    let mark: resp::Mark = out.mark();
    Encoder::new(&mut out, Version::default()).integer(1);
    out.rollback(mark);
    out.advance(1);
    assert_eq!(out.len(), 4);
    out.move_to(&mut sent);
    assert!(out.is_empty() && sent == b"OK\r\n");
    assert_eq!(resp::value_end(b":1\r\n:2\r\n", 0), Some(4));
    assert!(resp::outcomes(b":1\r\n-ERR x\r\n").map(|error| error.is_some()).eq([false, true]));

    let (get, words) = (spec::lookup(b"get").expect("a command"), [&b"GET"[..], b"foo"]);
    let mut batch = Forwarding::new(Version::Resp3, false);
    batch.add(get, Scope::Group(Slot::of(b"foo").group()), words.into_iter());
    assert_eq!(resp::split_command(&batch.requests), Some(words.to_vec()));
    let resp::Routed { spec, end, .. } = batch.commands[0];
    assert_eq!((spec, end, batch.version), (get, batch.requests.len(), Version::Resp3));
    assert!(!batch.readonly && !batch.is_transaction && batch.hang_up.is_none());
}

#[test]
fn settings_are_typed_fields() {
    let server = config::Server {
        tokens: vec![config::Secret::new("token")],
        idle_timeout: Duration::from_secs(5),
        validation: config::Validation::Strict,
        ..config::Server::default()
    };
    let mut settings = Config { server, ..Config::default() };
    settings.clients.routing = config::Routing::Forward;
    settings.memory.policy = Some(Policy::AllKeysLfu);
    settings.data.dir = "data".into();
    (settings.wal.policy, settings.wal.on_error) = (config::WalPolicy::Sync, config::OnError::Stop);
    settings.cluster.seeds = vec!["a:7101".to_owned()];
    settings.cluster.join = config::Join::Certificate;
    (settings.log.level, settings.log.format) = (config::Level::Debug, config::Format::Json);
    (settings.slowlog.threshold, settings.metrics.redis_compat) = (None, false);
    assert_eq!((settings.server.tokens[0].expose(), settings.wal.policy.name()), ("token", "sync"));
    assert!(!settings.cluster.enabled && !settings.given.has("server.port"));
    assert_eq!(config::Key::find("server.port").map(config::Key::section), Some("server"));
    let port = config::KEYS.iter().find(|key| key.name == "server.port").expect("a key");
    assert_eq!(port.get(&settings), Setting::Number(7001));
    assert_eq!(port.effective, config::Effective::AtStart);
    assert_eq!(config::parse_size("2MiB").map(config::format_size).as_deref(), Some("2MiB"));
    assert_eq!(config::parse_duration("60s").map(config::format_duration).as_deref(), Some("1m"));
}

#[test]
fn settings_are_changed_by_redis_names_and_saved() {
    let (file, mut settings) = (tempfile::NamedTempFile::new().expect("a file"), Config::default());
    assert_eq!(config::redis::set(&mut settings, &[(b"maxclients", b"77")]), Ok(()));
    assert_eq!(
        config::redis::get(&settings, &[b"maxclients"]),
        [("maxclients".into(), "77".into())]
    );
    let key = config::Key::find("server.max_clients").expect("a key");
    assert_eq!(config::rewrite(file.path(), &settings, &[key]), Ok(()));
    let load = |sets: &[String]| Config::load(Some(file.path()), std::iter::empty(), sets);
    assert_eq!(load(&[]).expect("settings").server.max_clients, 77);
    assert!(matches!(
        load(&["server.port=x".to_owned()]),
        Err(ConfigError::BadValue { place: Place::Argument(_), key: "server.port", .. })
    ));
}

#[test]
fn slots_and_groups_are_bounded_numbers() {
    assert_eq!((SLOTS, SLOTS_PER_GROUP, GROUPS), (16384, 16, 1024));
    assert_eq!(crc16(b"123456789"), 0x31C3);
    assert_eq!(
        (Slot::new(17).map(|slot| slot.group().number()), Slot::new(SLOTS)),
        (Some(1), None)
    );
    assert_eq!(Group::try_from(5).ok().map(u16::from), Some(5));
    assert!(Group::new(GROUPS).is_none() && Group::all().count() == usize::from(GROUPS));
}
