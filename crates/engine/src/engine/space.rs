//! Commands on all keys of a database, one shard and group after another. Except for a flush, a
//! lock is held for one step only, so that other commands run in between. Names that begin like
//! the pattern are copied under the lock, and matched against the rest of it without the lock.

pub(super) mod flush;
mod locked;
mod parts;

pub(super) use locked::execute_locked;

use super::execute::type_name;
use super::glob::{Glob, TooCostly, literal_prefix};
use super::long::Rest;
use super::names::{Found, Names};
use super::{Engine, Item, Shard, Unserved};
use crate::limits::commands::SCAN_FILTERED_KEYS_MAX;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::slot::{Group, SLOTS_PER_GROUP, Slot};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{ScanOp, SpaceOp, Time};
use smallvec::SmallVec;

/// Which groups a question is about; `None`: all.
pub(super) type Within<'a> = Option<&'a GroupSet>;

/// The prefix of the names that a step visits, and the most items that it examines.
type Wanted<'a> = (&'a [u8], usize);
/// Where a walk continues after a step; `None` after the last group.
type Step = Result<Option<Cursor>, Unserved>;

/// Executes `op` on those groups and writes its one reply, if the node is primary of them; what is
/// left of it when there is no room.
pub(super) fn execute<W: ReplyWriter>(
    engine: &Engine,
    op: &SpaceOp<'_>,
    within: Within<'_>,
    now: Time,
    out: &mut W,
) -> Result<Option<Rest>, Unserved> {
    if let Some((group, groups)) = engine.database.group().zip(within)
        && !groups.contains(group)
    {
        return Err(Unserved(group));
    }
    match (op, within) {
        (SpaceOp::DbSize, None) => out.integer(len(engine) as i64),
        (SpaceOp::DbSize, Some(groups)) => out.integer(parts::len(engine, groups)? as i64),
        (SpaceOp::Keys { pattern }, _) => return keys(engine, pattern, within, now, out),
        (SpaceOp::Scan(op), _) => {
            scan(engine.database, op, within, out, |at, wanted, seen, found| {
                at.step(engine, within, wanted, now, seen, |name, item| found.add(op, name, item))
            })?
        }
        (SpaceOp::RandomKey { chance }, None) => random_key(engine, *chance, now, out),
        (SpaceOp::RandomKey { chance }, Some(groups)) => {
            parts::random_key(engine, groups, *chance, now, out)?;
        }
        (SpaceOp::Flush, _) => {
            flush::database(engine, engine.database, within, now)?;
            out.simple("OK");
        }
        (SpaceOp::FlushAll { with_spread }, _) => {
            flush::all(engine, *with_spread, within, now)?;
            out.simple("OK");
        }
    }
    Ok(None)
}

/// Visits the live keys of a slot, whoever keeps its group, until `visit` has had enough.
pub(super) fn keys_in_slot(
    engine: &Engine,
    slot: Slot,
    now: Time,
    mut visit: impl FnMut(&[u8]) -> bool,
) {
    let (group, mut more) = (slot.group(), true);
    let mut cursor = Some(Cursor { group, position: 0 });
    while let Some(at) = cursor.filter(|at| more && at.group == group) {
        cursor = at.step_anyway(engine, now, |name, _| {
            if more && group.database().slot_of(name) == slot {
                more = visit(name);
            }
        });
    }
}

impl Engine {
    /// The number of live keys in each slot of a group. Locks the shard for a limited number of
    /// items at a time.
    pub fn keys_per_slot(&self, group: Group, now: Time) -> [u64; SLOTS_PER_GROUP as usize] {
        let mut counts = [0; SLOTS_PER_GROUP as usize];
        let mut cursor = Some(Cursor { group, position: 0 });
        while let Some(at) = cursor.filter(|at| at.group == group) {
            cursor = at.step_anyway(self, now, |name, _| {
                counts[usize::from(Slot::of(name).number() % SLOTS_PER_GROUP)] += 1;
            });
        }
        counts
    }
}

/// Number of items in the database, including expired ones that were not removed, as in Redis.
fn len(engine: &Engine) -> u64 {
    engine.own_shards().map(|shard| engine.lock(shard).store().len()).sum()
}

/// KEYS: returns every key that exists all the time, and none more than once.
fn keys<W: ReplyWriter>(
    engine: &Engine,
    pattern: &[u8],
    within: Within<'_>,
    now: Time,
    out: &mut W,
) -> Result<Option<Rest>, Unserved> {
    let (mut found, mut seen) = (Found::default(), Names::default());
    let (own_max, mut glob) = (out.room(), Glob::new(Some(pattern)));
    let (mut cursor, prefix) = (Cursor::from_number(engine.database, 0), literal_prefix(pattern));
    while let Some(at) = cursor.and_then(|at| at.skip_to(within)) {
        let wanted = (prefix, usize::MAX);
        cursor = at.step(engine, within, wanted, now, &mut 0, |name, _| seen.push(name))?;
        let added = seen.drain(|name| match glob.matches(name) {
            Ok(true) => found.push(name, engine, own_max, now).map_err(|_| errors::MANY_NAMES),
            Ok(false) => Ok(()),
            Err(_) => Err(errors::COSTLY_PATTERN),
        });
        if let Err(text) = added {
            out.error(text);
            return Ok(None);
        }
    }
    out.array(found.len());
    Ok(found.write(out).then_some(Rest::Names(found)))
}

/// SCAN: a key that exists from the first call to the last is returned exactly once. With a pattern
/// or a type, a call continues until it has found COUNT keys, within a bound. Expired keys count as
/// examined, because there may be very many. A call whose names fill the free space ends early,
/// whatever its COUNT. `step` is [`Cursor::step`].
fn scan<W: ReplyWriter>(
    database: Database,
    op: &ScanOp<'_>,
    within: Within<'_>,
    out: &mut W,
    mut step: impl FnMut(Cursor, Wanted<'_>, &mut usize, &mut Names) -> Step,
) -> Result<(), Unserved> {
    let (mut names, mut found) = (Names::default(), Names::default());
    let (mut glob, prefix) =
        (Glob::new(op.pattern), literal_prefix(op.pattern.unwrap_or_default()));
    let (count, mut examined) = (usize::try_from(op.count).unwrap_or(usize::MAX).max(1), 0);
    let is_filtered = op.pattern.is_some() || op.type_name.is_some();
    let most = if is_filtered { count.max(SCAN_FILTERED_KEYS_MAX) } else { count };
    let mut cursor = Cursor::from_number(database, op.cursor).and_then(|at| at.skip_to(within));
    while let Some(at) = cursor {
        // Beyond COUNT the steps double, so that frequent matches do not exceed it by much.
        let wanted =
            if examined < count { count - examined } else { examined.min(most - examined) };
        cursor = step(at, (prefix, wanted), &mut examined, &mut found)?;
        if names.add_matching(&mut found, &mut glob).is_err() {
            out.error(errors::COSTLY_PATTERN);
            return Ok(());
        }
        cursor = cursor.and_then(|at| at.skip_to(within));
        if examined >= most || names.len() >= count || names.bytes() >= out.room() / 2 {
            break;
        }
    }
    out.array(2);
    let number = cursor.map_or(0, Cursor::number);
    out.bulk(itoa::Buffer::new().format(number).as_bytes());
    names.write(out);
    Ok(())
}

/// RANDOMKEY: chooses a shard according to its number of items, then one of its items.
fn random_key<W: ReplyWriter>(engine: &Engine, chance: u64, now: Time, out: &mut W) {
    let shards = engine.own_shards();
    let lens = shards.clone().map(|shard| engine.lock(shard).store().len());
    let lens = SmallVec::<u64, 32>::from_iter(lens);
    let mut target = chance % lens.iter().sum::<u64>().max(1);
    let first = lens.iter().position(|&len| {
        let here = target < len;
        target = target.saturating_sub(len);
        here
    });
    let first = shards.start + first.unwrap_or(0);
    // The choice within the shard must be independent of the choice of the shard.
    let chance = chance.rotate_left(32) ^ chance;
    for shard in (first..shards.end).chain(shards.start..first) {
        if engine.lock(shard).store().random(chance, now, |name| out.bulk(name)) {
            return;
        }
    }
    out.null();
}

impl Names {
    /// Empties `seen`, and adds its names that match.
    fn add_matching(&mut self, seen: &mut Names, glob: &mut Glob<'_>) -> Result<(), TooCostly> {
        seen.drain(|name| {
            if glob.matches(name)? {
                self.push(name);
            }
            Ok(())
        })
    }

    /// Adds the name of an item that has the type that SCAN asks for.
    fn add(&mut self, op: &ScanOp<'_>, name: &[u8], item: &Item<'_>) {
        if op.type_name.is_none_or(|wanted| wanted == type_name(item).as_bytes()) {
            self.push(name);
        }
    }
}

/// A position in the walk of a database: a group, and a position in its hash order.
#[derive(Clone, Copy)]
struct Cursor {
    group: Group,
    position: u32,
}

impl Cursor {
    /// Parses a client's cursor. 0 is the start, which a continued walk never returns to. `None` if
    /// it is after the last group.
    fn from_number(database: Database, number: u64) -> Option<Cursor> {
        let group = match database.group() {
            Some(group) => (number >> 32 == 0).then_some(group)?,
            None => Group::new(u16::try_from(number >> 32).ok()?)?,
        };
        Some(Cursor { group, position: number as u32 })
    }

    /// The cursor as clients see it.
    fn number(self) -> u64 {
        let group = if self.group.is_pinned() { 0 } else { self.group.number() };
        u64::from(group) << 32 | u64::from(self.position)
    }

    /// This position, or the start of the next group that is covered.
    fn skip_to(self, within: Within<'_>) -> Option<Cursor> {
        let Some(groups) = within else { return Some(self) };
        if groups.contains(self.group) {
            return Some(self);
        }
        let numbers = self.group.number() + 1..;
        let mut later = numbers.map_while(Group::new);
        later.find(|group| groups.contains(*group)).map(|group| Cursor { group, position: 0 })
    }

    /// Visits the valid items among the next ones in a leaf of the index, under its lock, and adds
    /// the number examined to `seen`. Returns where to continue, or `None` after the last group. If
    /// only some groups are covered, the node must be their primary.
    fn step(
        self,
        engine: &Engine,
        within: Within<'_>,
        wanted: Wanted<'_>,
        now: Time,
        seen: &mut usize,
        visit: impl FnMut(&[u8], &Item<'_>),
    ) -> Step {
        let mut guard = engine.lock(engine.shard_of_group(self.group));
        if within.is_some() {
            parts::check(&mut guard, self.group)?;
        }
        Ok(self.walk(&mut guard, wanted, now, seen, visit))
    }

    /// Like `step`, whatever the node's role is.
    fn step_anyway(
        self,
        engine: &Engine,
        now: Time,
        visit: impl FnMut(&[u8], &Item<'_>),
    ) -> Option<Cursor> {
        let mut guard = engine.lock(engine.shard_of_group(self.group));
        self.walk(&mut guard, (b"", usize::MAX), now, &mut 0, visit)
    }

    fn walk(
        self,
        shard: &mut Shard,
        wanted: Wanted<'_>,
        now: Time,
        seen: &mut usize,
        visit: impl FnMut(&[u8], &Item<'_>),
    ) -> Option<Cursor> {
        match shard.store().walk_leaf((self.group, self.position), wanted, now, seen, visit) {
            Some(position) => Some(Cursor { position, ..self }),
            None => Group::new(self.group.number() + 1).map(|group| Cursor { group, position: 0 }),
        }
    }
}
