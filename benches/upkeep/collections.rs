//! Thread time of each step on a collection of ten million elements, in an engine with a log.

use crate::common::{EPOCH, Options, Report, Table, engine, upkeep_step};
use crate::steps::{COLUMNS, row};
use crate::world::Steps;
use bytes::Bytes;
use crabcache_engine::engine::{Access, Duty, Engine, WalkChunk, WalkStep};
use crabcache_protocol::command::parse::{Action, parse};
use crabcache_protocol::command::{Arg, Args};
use crabcache_protocol::resp::{Encoder, Output, Version};

const ELEMENTS: u64 = 10_000_000;
const ELEMENTS_PER_COMMAND: u64 = 50;

pub(crate) fn measure(options: &Options, report: &mut Report) {
    let mut table = Table::new("Thread CPU time of single steps, 10 M elements", &COLUMNS);
    for (kind, add, read) in [
        ("hash", "HSET", "HGETALL {a}1"),
        ("sorted set", "ZADD", "ZRANGE {a}1 0 -1 WITHSCORES"),
        ("set", "SADD", "SMEMBERS {a}1"),
        ("list", "RPUSH", "LRANGE {a}1 0 -1"),
    ] {
        let (primary, replica, steps) = (&engine(None), &engine(None), &mut Steps::default());
        primary.open_log();
        primary.start_log();
        let element = |i: u64| match add {
            "HSET" | "ZADD" => format!(" {} {i:016}", i * 7919 % ELEMENTS),
            _ => format!(" {i:016}"),
        };
        for from in (0..options.scaled(ELEMENTS)).step_by(ELEMENTS_PER_COMMAND as usize) {
            let elements: String = (from..from + ELEMENTS_PER_COMMAND).map(element).collect();
            execute(primary, &format!("{add} {{a}}1{elements}"), steps);
        }
        row(&mut table, kind, "fill", steps);
        execute(primary, read, steps);
        row(&mut table, kind, "read all", steps);
        copy(primary, replica, steps);
        row(&mut table, kind, "copy to a node", steps);
        execute(primary, "RENAME {a}1 {a}2", steps);
        execute(primary, "RENAME {a}2 other", steps);
        row(&mut table, kind, "RENAME", steps);
        primary.set_limits(Some(primary.max_memory_min()), None);
        upkeep(primary, steps);
        row(&mut table, kind, "evict", steps);
        execute(replica, "DEL {a}1", steps);
        upkeep(replica, steps);
        row(&mut table, kind, "DEL", steps);
    }
    report.table(table);
}

/// Executes a command with all steps of its reply, and collects its records as the log's thread
/// would.
fn execute(engine: &Engine, line: &str, steps: &mut Steps) {
    let args: Vec<Arg> = line.split(' ').map(|word| Arg::Shared(word.to_owned().into())).collect();
    let Action::Data(command) = parse(Args::new(&[], &args), EPOCH, 0).expect("a command").action
    else {
        unreachable!("all commands are on data")
    };
    let (mut rest, duty, access) = (None, Duty::Any, Access::Counted);
    while steps.time(|| {
        let mut output = Output::new();
        let out = &mut Encoder::new(&mut output, Version::Resp2);
        if let Some(rest) = &mut rest {
            return engine.go_on(&command, rest, duty, EPOCH, access, out).expect("served");
        }
        rest = engine.begin(&command, duty, EPOCH, access, out).expect("served");
        rest.is_some()
    }) {}
    engine.take_log(&mut Vec::new(), &mut Vec::new());
}

fn copy(from: &Engine, to: &Engine, steps: &mut Steps) {
    let walk = from.begin_walk(from.key(b"a").group());
    let (mut chunk, mut step) = (WalkChunk::default(), WalkStep::More);
    while step == WalkStep::More {
        chunk.clear();
        step = steps.time(|| from.walk_step(walk, EPOCH, &mut chunk));
        let payload = Bytes::from(chunk.parts().concat());
        steps.time(|| to.copy_at(walk.group, &payload, EPOCH)).expect("effects");
    }
}

fn upkeep(engine: &Engine, steps: &mut Steps) {
    for shard in 0..engine.shard_count() {
        while steps.time(|| upkeep_step(engine, shard, EPOCH)) {}
    }
}
