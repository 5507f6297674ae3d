//! Commands on all keys of the groups that a node leads. One shard is locked at a time, so that
//! other commands run in between.

use super::super::{Duty, Engine, Role, Shard, Unserved, log};
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::ReplyWriter;

/// Checks that the node is primary of a group. A handover in progress does not matter, since the
/// content is still valid.
pub(super) fn check(shard: &mut Shard, group: Group) -> Result<(), Unserved> {
    if shard.store().role(group) == Role::Primary { Ok(()) } else { Err(Unserved(group)) }
}

/// Number of items in the groups, including expired ones that were not removed.
pub(super) fn len(engine: &Engine, groups: &GroupSet) -> Result<u64, Unserved> {
    engine.own_shards().map(|shard| shard_len(engine, shard, groups)).sum()
}

fn shard_len(engine: &Engine, shard: usize, groups: &GroupSet) -> Result<u64, Unserved> {
    let mut guard = engine.lock(shard);
    let groups = of_shard(engine, shard).filter(|group| groups.contains(*group));
    let mut count = |group| {
        check(&mut guard, group)?;
        Ok(guard.store().count(group))
    };
    groups.map(&mut count).sum()
}

/// The groups of a shard.
fn of_shard(engine: &Engine, shard: usize) -> impl Iterator<Item = Group> {
    engine.layout.groups(shard).iter()
}

/// Empties the groups, one shard after another; a shard is emptied as a whole if it contains
/// nothing else.
pub(super) fn flush(
    engine: &Engine,
    database: Database,
    groups: &GroupSet,
    now: Time,
) -> Result<(), Unserved> {
    for shard in engine.shards_of(database) {
        if !of_shard(engine, shard).any(|group| groups.contains(group)) {
            continue;
        }
        let mut guard = engine.lock(shard);
        for group in of_shard(engine, shard).filter(|group| groups.contains(*group)) {
            Duty::Primary.check(&guard, group)?;
        }
        let others = of_shard(engine, shard).filter(|group| !groups.contains(*group));
        if others.map(|group| guard.store().count(group)).sum::<u64>() == 0 {
            log::defer(std::iter::once(&mut guard), now);
            guard.store().clear();
            log::join_deferred(std::iter::once(&mut guard));
            continue;
        }
        drop(guard);
        for group in of_shard(engine, shard).filter(|group| groups.contains(*group)) {
            let mut guard = engine.lock(shard);
            Duty::Primary.check(&guard, group)?;
            log::defer(std::iter::once(&mut guard), now);
            guard.store().flush_group(group);
            log::join_deferred(std::iter::once(&mut guard));
        }
    }
    Ok(())
}

/// RANDOMKEY: chooses a group according to its number of items, then one of its items.
pub(super) fn random_key<W: ReplyWriter>(
    engine: &Engine,
    groups: &GroupSet,
    chance: u64,
    now: Time,
    out: &mut W,
) -> Result<(), Unserved> {
    let list: Vec<Group> =
        groups.iter().filter(|group| group.database() == engine.database).collect();
    let count = |group: Group| engine.lock(engine.shard_of_group(group)).store().count(group);
    let mut target = chance % len(engine, groups)?.max(1);
    let first = list.iter().position(|group| {
        let len = count(*group);
        let here = target < len;
        target = target.saturating_sub(len);
        here
    });
    // The choice within the group must be independent of the choice of the group.
    let chance = chance.rotate_left(32) ^ chance;
    let (before, behind) = list.split_at(first.unwrap_or(0));
    for group in behind.iter().chain(before) {
        let mut guard = engine.lock(engine.shard_of_group(*group));
        check(&mut guard, *group)?;
        if guard.store().random_in(*group, chance, now, |name| out.bulk(name)) {
            return Ok(());
        }
    }
    out.null();
    Ok(())
}
