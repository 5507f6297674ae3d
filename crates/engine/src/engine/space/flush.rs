//! FLUSHDB and FLUSHALL. Databases are emptied one after another.

use super::{Within, parts};
use crate::engine::{Duty, Engine, Unserved, log};
use cluster::database::Database;
use crabcache_protocol::command::Time;

/// Empties a database, or those of its groups that are covered.
pub(super) fn database(
    engine: &Engine,
    database: Database,
    within: Within<'_>,
    now: Time,
) -> Result<(), Unserved> {
    match within {
        Some(groups) if !database.groups().all(|group| groups.contains(group)) => {
            parts::flush(engine, database, groups, now)
        }
        Some(_) => whole(engine, database, Duty::Primary, now),
        None => whole(engine, database, Duty::Any, now),
    }
}

/// Empties the pinned databases, and database 0 if `with_spread` is set.
pub(super) fn all(
    engine: &Engine,
    with_spread: bool,
    within: Within<'_>,
    now: Time,
) -> Result<(), Unserved> {
    covered(with_spread).try_for_each(|one| database(engine, one, within, now))
}

/// Completes a FLUSHALL inside a transaction, which has emptied only its own database.
#[allow(clippy::manual_try_fold, reason = "try_fold would stop at the first error")]
pub(in crate::engine) fn others(
    engine: &Engine,
    with_spread: bool,
    duty: Duty,
    now: Time,
) -> Result<(), Unserved> {
    let others = covered(with_spread).filter(|database| *database != engine.database);
    // A database that fails does not keep the later ones from being emptied.
    others.map(|database| whole(engine, database, duty, now)).fold(Ok(()), Result::and)
}

fn covered(with_spread: bool) -> impl Iterator<Item = Database> {
    Database::all().filter(move |database| with_spread || database.is_pinned())
}

/// Removes all items of a database. All its shards are locked before the first one is emptied.
fn whole(engine: &Engine, database: Database, duty: Duty, now: Time) -> Result<(), Unserved> {
    let shards = engine.shards_of(database);
    let mut guards: Vec<_> = shards.clone().map(|shard| engine.lock(shard)).collect();
    for group in database.groups().filter(|_| duty != Duty::Any) {
        duty.check(&guards[engine.shard_of_group(group) - shards.start], group)?;
    }
    log::defer(guards.iter_mut(), now);
    guards.iter_mut().for_each(|guard| guard.store().clear());
    log::join_deferred(guards.iter_mut());
    Ok(())
}
