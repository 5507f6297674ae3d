//! Commands on all keys while all shards are locked, as part of a transaction. Only on a node that
//! serves all keys.

use super::{Cursor, scan};
use crate::engine::glob::{Glob, literal_prefix};
use crate::engine::names::Names;
use crate::engine::{Shard, ShardGuard};
use cluster::database::Database;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{SpaceOp, Time};

/// Executes `op` on the shards of a database and writes its whole reply.
pub(in crate::engine) fn execute_locked<W: ReplyWriter>(
    database: Database,
    shards: &mut [&mut ShardGuard<'_>],
    op: &SpaceOp<'_>,
    now: Time,
    out: &mut W,
) {
    match op {
        SpaceOp::DbSize => out.integer(len(shards) as i64),
        SpaceOp::Keys { pattern } => keys(database, shards, pattern, now, out),
        SpaceOp::Scan(op) => {
            let done = scan(database, op, None, out, |at, wanted, seen, found| {
                Ok(at.walk(shard_of(shards, at), wanted, now, seen, |name, item| {
                    found.add(op, name, item)
                }))
            });
            debug_assert_eq!(done, Ok(()), "no role is required");
        }
        SpaceOp::RandomKey { chance } => random_key(shards, *chance, now, out),
        SpaceOp::Flush | SpaceOp::FlushAll { .. } => {
            shards.iter_mut().for_each(|shard| shard.store().clear());
            out.simple("OK");
        }
    }
}

fn shard_of<'s>(shards: &'s mut [&mut ShardGuard<'_>], at: Cursor) -> &'s mut Shard {
    let shard = usize::from(at.group.number()) & (shards.len() - 1);
    shards[shard]
}

fn len(shards: &mut [&mut ShardGuard<'_>]) -> u64 {
    shards.iter_mut().map(|shard| shard.store().len()).sum()
}

/// KEYS. No space can be taken from the data for the names, since that locks shards.
fn keys<W: ReplyWriter>(
    database: Database,
    shards: &mut [&mut ShardGuard<'_>],
    pattern: &[u8],
    now: Time,
    out: &mut W,
) {
    let (mut found, mut cursor) = (Names::default(), Cursor::from_number(database, 0));
    let (mut seen, mut glob) = (Names::default(), Glob::new(Some(pattern)));
    let wanted = (literal_prefix(pattern), usize::MAX);
    while let Some(at) = cursor {
        let shard = shard_of(shards, at);
        cursor = at.walk(shard, wanted, now, &mut 0, |name, _| seen.push(name));
        if found.add_matching(&mut seen, &mut glob).is_err() {
            return out.error(errors::COSTLY_PATTERN);
        }
        if found.bytes() > out.repeated_bytes_max() {
            return out.error(errors::MANY_NAMES);
        }
    }
    found.write(out);
}

/// RANDOMKEY: chooses a shard according to its number of items, then one of its items.
fn random_key<W: ReplyWriter>(
    shards: &mut [&mut ShardGuard<'_>],
    chance: u64,
    now: Time,
    out: &mut W,
) {
    let mut target = chance % len(shards).max(1);
    let first = shards.iter_mut().position(|shard| {
        let len = shard.store().len();
        let here = target < len;
        target = target.saturating_sub(len);
        here
    });
    // The choice within the shard must be independent of the choice of the shard.
    let chance = chance.rotate_left(32) ^ chance;
    shards.rotate_left(first.unwrap_or(0));
    for shard in shards {
        if shard.store().random(chance, now, |name| out.bulk(name)) {
            return;
        }
    }
    out.null();
}
