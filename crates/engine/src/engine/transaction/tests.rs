//! What a transaction does, what it may use, and what its log looks like.

use super::{Outside, Reach, TOO_MUCH};
use crate::engine::{Access, Duty, Engine, EngineOptions, LogPiece, Policy, Role, Unserved, When};
use crate::limits::with_forecast_margin;
use cluster::database::Database;
use cluster::record::Salt;
use cluster::record::frame::Frame;
use crabcache_protocol::command::reply::{Reply, ReplyBuilder, errors};
use crabcache_protocol::command::{Arg, Args, Command, KeyOp, KeysOp, SpaceOp, Time, Value};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

const WHEN: When = When { now: Time(1000), access: Access::Counted, duty: Duty::Any };

fn logged(options: &EngineOptions) -> Engine {
    let engine = Engine::new(options);
    engine.open_log();
    engine.start_log();
    engine
}

/// Executes commands together and returns their replies.
fn transact(engine: &Engine, reach: Reach<'_>, commands: &[Command<'_>]) -> Vec<Reply> {
    let mut out = ReplyBuilder::default();
    let done = engine.transact(reach, WHEN, |transaction| {
        commands.iter().try_for_each(|command| transaction.run(command, &mut out))
    });
    assert_eq!(done, Ok(Ok(())));
    out.finish()
}

/// The records of each frame of the log: the number of the group, and the bytes of the effects.
fn frames(engine: &Engine) -> Vec<Vec<(u16, usize)>> {
    let salt = Salt::new(7).expect("not 0");
    let (mut pieces, mut frames): (Vec<LogPiece>, _) = (Vec::new(), Vec::new());
    engine.take_log(&mut Vec::new(), &mut pieces);
    for piece in &pieces {
        for frame in 0..piece.frames() {
            let mut bytes = Vec::new();
            piece.seal(frame, salt, |part| bytes.extend_from_slice(part));
            let records = Frame::read(&bytes, salt).expect("a whole frame").records();
            frames.push(
                records.map(|r| (r.header.group.number(), r.payload.len())).collect::<Vec<_>>(),
            );
        }
    }
    frames
}

fn append(more: &[u8]) -> KeyOp<'_> {
    KeyOp::Append(Value::Slice(more))
}

#[test]
fn commands_see_what_those_before_them_did_and_are_one_record_for_each_group() {
    let engine = logged(&EngineOptions { shards: 4, ..EngineOptions::default() });
    let names: &[&[u8]] = &[b"a", b"b"];
    let list = [Arg::Span { start: 0, end: 1 }, Arg::Span { start: 1, end: 2 }];
    let both = Args::new(b"ab", &list);
    let commands = [
        Command::Key(b"a", append(b"1")),
        Command::Key(b"b", KeyOp::IncrBy(7)),
        Command::Key(b"a", KeyOp::IncrBy(1)),
        Command::Keys(KeysOp::MGet(both)),
        Command::Keys(KeysOp::Rename { from: b"a", to: b"b", if_absent: false }),
        Command::Keys(KeysOp::Exists(both)),
    ];
    let replies = transact(&engine, Reach::Keys(names), &commands);
    let values = Reply::Array(vec![Reply::bulk("2"), Reply::bulk("7")]);
    let number = Reply::Integer;
    assert_eq!(replies, [number(1), number(7), number(2), values, Reply::ok(), number(1)]);
    let [a, b] = [b"a", b"b"].map(|name| engine.key(name).group());
    assert_ne!(engine.shard_of_group(a), engine.shard_of_group(b));
    let frames = frames(&engine);
    let groups: Vec<Vec<u16>> =
        frames.iter().map(|frame| frame.iter().map(|(group, _)| *group).collect()).collect();
    let mut both = [a.number(), b.number()];
    both.sort_by_key(|group| group % 4);
    assert_eq!(groups, [both]);
    assert_eq!([a, b].map(|group| engine.log_seq(group).0), [1, 1]);
}

#[test]
fn where_groups_are_kept_apart_each_has_one_record() {
    let engine = logged(&EngineOptions { shards: 4, ..EngineOptions::default() });
    engine.keep_groups_apart();
    let commands: Vec<Command<'_>> = [b"a", b"b", b"a", b"b"]
        .into_iter()
        .map(|name: &[u8; 1]| Command::Key(name, append(b"1")))
        .collect();
    transact(&engine, Reach::All, &commands);
    let frames = frames(&engine);
    assert_eq!(frames.iter().map(Vec::len).collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn what_is_out_of_reach_is_not_executed() {
    let engine = Engine::new(&EngineOptions { shards: 4, ..EngineOptions::default() });
    let get = |name| Command::Key(name, KeyOp::Get);
    let group = engine.key(b"a").group();
    engine.lock(engine.shard_of_group(group)).store().set_role(group, Role::Replica);
    let mut out = ReplyBuilder::default();
    engine
        .transact(Reach::Keys(&[b"b"]), WHEN, |transaction| {
            assert_eq!(transaction.run(&get(b"a"), &mut out), Err(Outside::Unlocked));
            let space = Command::Space(SpaceOp::DbSize);
            assert_eq!(transaction.run(&space, &mut out), Err(Outside::Unlocked));
        })
        .expect("no role is required");
    let primary = When { duty: Duty::Primary, ..WHEN };
    let refused = engine.transact(Reach::Keys(&[b"b", b"a"]), primary, |_| panic!("not called"));
    assert_eq!(refused, Err(Unserved(group)));
    engine
        .transact(Reach::All, primary, |transaction| {
            let unserved = Err(Outside::Unserved(Unserved(group)));
            assert_eq!(transaction.run(&get(b"a"), &mut out), unserved);
            assert_eq!(transaction.run(&get(b"b"), &mut out), Ok(()));
        })
        .expect("other groups are served");
    assert_eq!(out.finish(), [Reply::Null]);
}

#[test]
fn flushall_reports_a_database_whose_handover_begins_meanwhile() {
    let engine = logged(&EngineOptions::default());
    let pinned = Database::all().find_map(Database::group).expect("a pinned database");
    let flush_all = Command::Space(SpaceOp::FlushAll { with_spread: true });
    for (is_fenced, expected) in [(false, Ok(())), (true, Err(Unserved(pinned)))] {
        let when = When { duty: Duty::Primary, ..WHEN };
        let done = engine.transact(Reach::All, when, |transaction| {
            assert_eq!(transaction.run(&flush_all, &mut ReplyBuilder::default()), Ok(()));
            engine.set_fenced(pinned, is_fenced);
            transaction.complete_flush()
        });
        assert_eq!(done, Ok(expected));
    }
}

#[test]
fn a_large_value_that_grows_is_recorded_once() {
    let engine = logged(&EngineOptions { shards: 1, ..EngineOptions::default() });
    let more = vec![b'x'; SHARED_VALUE_BYTES_MIN];
    let mut commands = vec![Command::Key(b"a", append(b"1")), Command::Key(b"{a}b", append(&more))];
    commands.extend([Command::Key(b"a", append(&more)); 10]);
    commands.push(Command::Key(b"{a}b", append(b"1")));
    transact(&engine, Reach::All, &commands);
    let [records] = &frames(&engine)[..] else { panic!("one frame") };
    let [(_, bytes)] = records[..] else { panic!("one record") };
    let values = 11 * SHARED_VALUE_BYTES_MIN;
    assert!((values..values + 200).contains(&bytes), "{bytes} bytes");
}

#[test]
fn too_many_small_writes_are_refused() {
    let engine = logged(&EngineOptions {
        shards: 1,
        max_memory: Some(32 << 20),
        ..EngineOptions::default()
    });
    let value = vec![b'x'; SHARED_VALUE_BYTES_MIN - 1];
    let times = with_forecast_margin(engine.working_bytes()) as usize / value.len();
    let mut commands = vec![Command::Key(b"a", KeyOp::GetSet(Value::Slice(&value))); times];
    commands.push(Command::Key(b"a", KeyOp::Get));
    let replies = transact(&engine, Reach::All, &commands);
    assert!(!matches!(replies[times - 1], Reply::Error(_)));
    assert_eq!(replies[times], Reply::error(TOO_MUCH));
}

#[test]
fn large_values_find_room_that_was_made_before() {
    let (max_memory, policy) = (Some(16 << 20), Policy::NoEviction);
    let engine = logged(&EngineOptions { shards: 4, max_memory, policy, ..Default::default() });
    let large = vec![b'x'; 8 << 20];
    let set = Command::Key(b"a", KeyOp::GetSet(Value::Slice(&large)));
    let full = [Reply::error(errors::OUT_OF_MEMORY)];
    let pairs = [(&b"a"[..], Value::Slice(&large))];
    let room = engine.make_room_for_several(pairs.into_iter(), WHEN.now);
    let rename = Command::Keys(KeysOp::Rename { from: b"a", to: b"b", if_absent: false });
    let copy = Command::Keys(KeysOp::Copy { from: b"b", to: b"c", replace: false });
    let replies = transact(&engine, Reach::All, &[set, rename, copy]);
    assert_eq!(replies, [Reply::Null, Reply::ok(), full[0].clone()]);
    drop(room);
    engine.rebalance();
    let len = transact(&engine, Reach::All, &[Command::Key(b"b", KeyOp::StrLen)]);
    assert_eq!(len, [Reply::Integer(8 << 20)]);
}
