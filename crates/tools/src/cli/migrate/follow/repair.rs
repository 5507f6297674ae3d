//! Reads stale keys and fields from the source again, within its memory budget. A key keeps its old
//! value on the target until the new one replaces it.

use super::ledger::{Key, Patch};
use super::mirror::Mirror;
use super::topology::{Role, source_offset};
use crate::cli::client::{ClientError, Reply};
use crate::cli::migrate::MigrateError;
use crate::cli::migrate::budget::Budget;
use crate::cli::migrate::large::{CHANGED, LargeCopy};
use crate::cli::migrate::outcome::Outcome;
use crate::cli::migrate::progress::Meter;
use crate::cli::migrate::server::{Server, Side};
use crate::limits::operators::{
    FOLLOW_LARGE_KEY_BYTES, FOLLOW_THROTTLED_REPAIR_KEYS, MIGRATE_BUDGET_BYTES_MIN,
    MIGRATE_SCAN_KEYS,
};
use crabcache_common::clock;
use crabcache_protocol::command::Metadata;
use crabcache_protocol::command::error_codes::ErrorClass;
use crabcache_wal::wal::backup::StoredKey;
use std::ops::RangeInclusive;

/// Repairs one page of the keys that are due.
pub(super) fn repair_keys(
    mirror: &mut Mirror<'_>,
    source: &mut Server,
) -> Result<(), MigrateError> {
    let mut keys: Vec<_> =
        mirror.ledger.due(clock::boot_millis()).take(page(mirror)).cloned().collect();
    let Some(&(database, _)) = keys.first() else { return Ok(()) };
    keys.retain(|key| key.0 == database);
    source.select(database)?;
    let names: Vec<_> = keys.iter().map(|key| key.1.clone()).collect();
    let sized = keys.into_iter().zip(Budget::LEAST.sizes(source, &names)?);
    let ledger = &mut mirror.ledger;
    let (ready, waiting): (Vec<_>, Vec<_>) =
        sized.partition(|(key, size)| *size <= FOLLOW_LARGE_KEY_BYTES || ledger.was_postponed(key));
    waiting.iter().for_each(|(key, _)| ledger.postpone(key, clock::boot_millis()));
    let (small, large): (Vec<_>, Vec<_>) =
        ready.into_iter().partition(|it| it.1 <= MIGRATE_BUDGET_BYTES_MIN);
    for (key, _) in small.iter().chain(large.first()).filter(|it| it.1 > FOLLOW_LARGE_KEY_BYTES) {
        ledger.large_keys.note_reread(key);
    }
    let mut rest = small.as_slice();
    while !rest.is_empty() {
        let part;
        (part, rest) = rest.split_at(Budget::LEAST.keys_that_fit(rest.iter().map(|it| it.1)));
        copy_whole(mirror, source, part.iter().map(|it| it.0.clone()).collect())?;
    }
    if let Some((key, size)) = large.first() {
        copy_large(mirror, source, key, *size)?;
        if mirror.ledger.is_stale(key) {
            mirror.ledger.postpone(key, clock::boot_millis());
        }
    }
    Ok(())
}

fn page(mirror: &Mirror<'_>) -> usize {
    let has_throttled = mirror.loader.writer.target.server.has_throttled;
    if has_throttled { FOLLOW_THROTTLED_REPAIR_KEYS } else { MIGRATE_SCAN_KEYS }
}

fn copy_whole(
    mirror: &mut Mirror<'_>,
    source: &mut Server,
    keys: Vec<Key>,
) -> Result<(), MigrateError> {
    let reads =
        keys.iter().map(|(_, name)| [vec![b"DUMP".as_slice(), name], vec![b"PEXPIRETIME", name]]);
    let mut values = Vec::new();
    for (key, read) in keys.iter().zip(read_with_offsets(source, reads)?) {
        let (offset, [payload, deadline]) = read;
        let mut value =
            stored_key(key, payload, deadline).map_err(|e| source.refused("DUMP", e))?;
        if let Some(value) = &mut value {
            value.deadline_ms = mirror.plan_expiry(key, value.deadline_ms);
        }
        values.push((offset, (key.clone(), value)));
    }
    let (offsets, values): (Vec<_>, _) = values.into_iter().unzip();
    keys.into_iter().zip(offsets).for_each(|(key, at)| mirror.ledger.repaired(key, at));
    mirror.replace(values)
}

/// Copies a key in pieces. If it changes meanwhile, it is read with one DUMP if the source has the
/// memory, and otherwise stays stale.
fn copy_large(
    mirror: &mut Mirror<'_>,
    source: &mut Server,
    key: &Key,
    size: u64,
) -> Result<(), MigrateError> {
    let meter = &mut Meter::new(true, mirror.scope.selection.options.rate, 0);
    let budget = Budget::new(&source.info(&[b"memory"])?, meter.rate);
    if size <= budget.bytes {
        return copy_whole(mirror, source, vec![key.clone()]);
    }
    mirror.select(key.0)?;
    let (began, writer) = (source_offset(source)?, &mut mirror.loader.writer);
    let mut copy =
        LargeCopy { source, writer, meter, key: &key.1, size, budget, has_field_ttls: false };
    let ((kind, outcome), has_field_ttls) = (copy.run(1)?, copy.has_field_ttls);
    let needs_dump = |reason: &str| reason == CHANGED || rdb::MODULE_TYPES.contains(&&*kind);
    match &outcome {
        Outcome::Failed(reason) if needs_dump(reason) && size <= budget.dump_bytes => {
            return copy_whole(mirror, source, vec![key.clone()]);
        }
        Outcome::Failed(reason) if reason == CHANGED => return Ok(()),
        Outcome::Retry(_) | Outcome::Gone => return Ok(()),
        _ => {}
    }
    let deadline = deadline_in(source.call(&[b"PEXPIRETIME", &key.1])?);
    let deadline = deadline.map_err(|error| source.refused("PEXPIRETIME", error))?;
    let deadline = mirror.plan_expiry(key, deadline);
    if let Some(at) = deadline {
        // The copy has the remaining TTL, which is off by the time in transit and may have passed.
        let writer = &mut mirror.loader.writer;
        let (name, at) = (writer.name(&key.1), at.to_string());
        let reply = writer.target.server.call(&[b"PEXPIREAT", &name, at.as_bytes()])?;
        if outcome == Outcome::Copied && reply == Reply::Integer(0) {
            return Ok(());
        }
    }
    mirror.ledger.repaired(key.clone(), began..=source_offset(source)?);
    mirror.ledger.deadlines.replace(key, deadline, has_field_ttls);
    mirror.loader.report.database = key.0;
    mirror.loader.report.record(&key.1, &kind, outcome)
}

/// Reads one page of stale fields as patches.
pub(super) fn read_fields(
    mirror: &mut Mirror<'_>,
    source: &mut Server,
) -> Result<(), MigrateError> {
    let mut fields: Vec<_> =
        mirror.ledger.stale_fields.iter().take(page(mirror)).cloned().collect();
    let Some(&((database, _), _)) = fields.first() else { return Ok(()) };
    fields.retain(|(key, _)| key.0 == database);
    source.select(database)?;
    let lengths = fields.iter().map(|(key, field)| [b"HSTRLEN".as_slice(), &key.1, field]);
    let sizes = source.pipeline(lengths)?.into_iter().map(|it| it.into_integer().unwrap_or(0));
    fields.truncate(Budget::LEAST.keys_that_fit(sizes.map(i64::unsigned_abs)));
    let reads = fields.iter().map(|((_, name), field)| {
        [
            vec![b"HGET".as_slice(), name, field],
            vec![b"HPEXPIRETIME", name, b"FIELDS", b"1", field],
            vec![b"PEXPIRETIME", name],
        ]
    });
    let found = read_with_offsets(source, reads)?;
    for ((key, field), (offsets, [value, of_field, of_key])) in fields.into_iter().zip(found) {
        let (offset, end) = offsets.into_inner();
        if offset != end {
            continue;
        }
        // A key that has another type by now has no such field.
        let (value, key_deadline_ms) = (value.into_bulk().ok(), deadline_in(of_key).ok().flatten());
        let field_deadline_ms =
            of_field.into_tuple().and_then(|[it]| deadline_in(it)).ok().flatten();
        mirror.ledger.patches.push_back(Patch {
            key,
            field,
            value,
            field_deadline_ms,
            key_deadline_ms,
            offset,
        });
    }
    Ok(())
}

/// Writes a field, once the stream has been applied exactly up to the patch's offset.
pub(super) fn apply_patch(mirror: &mut Mirror<'_>, patch: Patch) -> Result<(), MigrateError> {
    let Patch { key, field, value, field_deadline_ms, key_deadline_ms, offset } = patch;
    mirror.ledger.stale_fields.remove(&(key.clone(), field.clone()));
    if !mirror.is_current(&key, offset) {
        return Ok(());
    }
    mirror.select(key.0)?;
    let key_deadline_ms = mirror.plan_expiry(&key, key_deadline_ms);
    let name = mirror.loader.writer.name(&key.1);
    let [of_field, of_key] =
        [field_deadline_ms, key_deadline_ms].map(|at| Some(at?.to_string().into_bytes()));
    let mut commands: Vec<Vec<&[u8]>> = vec![match &value {
        Some(value) => vec![b"HSET", &name, &field, value],
        None => vec![b"HDEL", &name, &field],
    }];
    commands.extend(
        of_field
            .iter()
            .map(|at| vec![b"HPEXPIREAT".as_slice(), &name, at, b"FIELDS", b"1", &field]),
    );
    commands.extend(of_key.iter().map(|at| vec![b"PEXPIREAT".as_slice(), &name, at]));
    let replies = mirror.loader.writer.target.server.send_in_order(commands)?;
    if replies.iter().any(|reply| matches!(reply, Reply::Error(_))) {
        mirror.miss(&key, offset);
    }
    mirror.ledger.deadlines.set_field(&key, &field, field_deadline_ms);
    mirror.ledger.deadlines.set_key(&key, key_deadline_ms);
    Ok(())
}

/// Replies, with the source's offsets before and after them.
type Reading<const N: usize> = (RangeInclusive<u64>, [Reply; N]);

/// Sends groups of reads with ROLE between them. A server rarely interrupts a pipeline, so both
/// offsets of a group are usually equal. A transaction would be refused by a full source.
fn read_with_offsets<'w, const N: usize>(
    source: &mut Server,
    reads: impl Iterator<Item = [Vec<&'w [u8]>; N]>,
) -> Result<Vec<Reading<N>>, MigrateError> {
    let role = || [vec![b"ROLE".as_slice()]].into_iter();
    let replies = source.send_once(reads.flat_map(|reads| role().chain(reads)).chain(role()))?;
    let is_refusal =
        |it: &&Reply| matches!(it, Reply::Error(text) if !text.starts_with("WRONGTYPE"));
    if let Some(Reply::Error(text)) = replies.iter().find(is_refusal) {
        return Err(match ErrorClass::of_any_server(text) == ErrorClass::Redirect {
            true => MigrateError::Interrupted(Side::Source, format!("{source} replied: {text}")),
            false => source.refused("to read a key", ClientError::Refused(text.clone())),
        });
    }
    let offset = |reply| match Role::parse(reply) {
        Ok(Role::Primary { offset, .. }) => Ok(offset),
        _ => Err(MigrateError::Interrupted(Side::Source, format!("{source} is not a primary"))),
    };
    let (groups, mut replies) = (replies.len() / (N + 1), replies.into_iter());
    let mut next = || replies.next().unwrap_or(Reply::Null);
    let mut before = offset(next())?;
    let read = |_| {
        let (group, after) = ([(); N].map(|()| next()), offset(next())?);
        Ok((std::mem::replace(&mut before, after)..=after, group))
    };
    (0..groups).map(read).collect()
}

/// The key for the replies to DUMP and PEXPIRETIME; `None` if it does not exist.
pub(super) fn stored_key(
    key: &Key,
    payload: Reply,
    deadline: Reply,
) -> Result<Option<StoredKey>, ClientError> {
    if payload == Reply::Null {
        return Ok(None);
    }
    let ((database, name), payload) = (key.clone(), Ok(payload.into_bulk()?));
    let deadline_ms = deadline_in(deadline)?;
    Ok(Some(StoredKey { database, name, deadline_ms, payload, metadata: Metadata::NONE }))
}

/// The expiry time in a reply to PEXPIRETIME.
pub(super) fn deadline_in(reply: Reply) -> Result<Option<u64>, ClientError> {
    Ok(reply.into_integer()?.try_into().ok())
}
