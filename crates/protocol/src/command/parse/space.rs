//! Parsers for commands on the whole keyspace.

use super::{Action, Call, Parsed, number};
use crate::command::reply::errors;
use crate::command::types::NOVALUES_ONLY_IN_HSCAN;
use crate::command::{Command, ScanOp, SpaceOp};

fn on_space(op: SpaceOp<'_>) -> Parsed<'_> {
    Ok(Action::Data(Command::Space(op)))
}

pub(in crate::command) fn dbsize(_call: Call<'_>) -> Parsed<'_> {
    on_space(SpaceOp::DbSize)
}

pub(in crate::command) fn keys(call: Call<'_>) -> Parsed<'_> {
    on_space(SpaceOp::Keys { pattern: call.args.get(1) })
}

pub(in crate::command) fn randomkey(call: Call<'_>) -> Parsed<'_> {
    on_space(SpaceOp::RandomKey { chance: call.chance })
}

pub(in crate::command) fn flush_database(call: Call<'_>) -> Parsed<'_> {
    flush(call, SpaceOp::Flush)
}

pub(in crate::command) fn flush_all(call: Call<'_>) -> Parsed<'_> {
    flush(call, SpaceOp::FlushAll { with_spread: true })
}

/// Accepts ASYNC and SYNC, which make no difference: memory is always released in steps.
fn flush<'a>(call: Call<'a>, op: SpaceOp<'a>) -> Parsed<'a> {
    let word = call.args.get(1);
    match call.args.len() {
        1 => on_space(op),
        2 if word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync") => {
            on_space(op)
        }
        _ => Err(errors::SYNTAX.into()),
    }
}

/// Default COUNT of SCAN.
const SCAN_COUNT: u64 = 10;

pub(in crate::command) fn scan(call: Call<'_>) -> Parsed<'_> {
    let args = call.args;
    let cursor = number::unsigned(args.get(1)).ok_or("ERR invalid cursor")?;
    let mut op = ScanOp { cursor, pattern: None, count: SCAN_COUNT, type_name: None };
    let mut i = 2;
    while i < args.len() {
        let is = |name: &str| args.get(i).eq_ignore_ascii_case(name.as_bytes());
        if is("novalues") {
            return Err(NOVALUES_ONLY_IN_HSCAN.into());
        } else if i + 1 >= args.len() {
            return Err(errors::SYNTAX.into());
        } else if is("count") {
            let count = u64::try_from(call.integer(i + 1)?).ok().filter(|&count| count > 0);
            op.count = count.ok_or(errors::SYNTAX)?;
        } else if is("match") {
            op.pattern = Some(args.get(i + 1));
        } else if is("type") {
            op.type_name = Some(type_name(args.get(i + 1)));
        } else {
            return Err(errors::SYNTAX.into());
        }
        i += 2;
    }
    on_space(SpaceOp::Scan(op))
}

/// A type's name as TYPE returns it, or the given text if there is no such type.
fn type_name(given: &[u8]) -> &[u8] {
    let names: [&[u8]; 8] =
        [b"string", b"list", b"set", b"zset", b"hash", b"stream", b"ReJSON-RL", b"MBbloom--"];
    names.into_iter().find(|name| name.eq_ignore_ascii_case(given)).unwrap_or(given)
}

/// SWAPDB, which would have to exchange two replication groups.
pub(in crate::command) fn swap_databases(_: Call<'_>) -> Parsed<'_> {
    Err("ERR SWAPDB is not supported".into())
}
