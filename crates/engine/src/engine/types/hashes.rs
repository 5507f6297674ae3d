//! Commands on hashes. Expired fields are not there, even before they are removed.

use super::draws::{self, Choice};
use super::random::Dice;
use super::reply::{is_huge, reply_bytes, write_huge};
use super::rows::Row;
use super::scan::scan;
use super::{Done, Given, Refusal, fields};
use crate::engine::Working;
use crate::engine::execute::{Target, parse_integer};
use crate::engine::repeats::Repeats;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::HashOp;
use crabcache_protocol::command::{Args, LongDouble, Time};
use values::{Edits, Field, Kind, View, field};

/// Executes `op` and writes its reply.
pub(super) fn execute(at: &mut Target<'_>, op: &HashOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    let (kind, now) = (Kind::Hash, at.now);
    if is_write(op) {
        // A new field must not revive a hash whose fields have all expired, and inherit its TTL.
        at.store.expire_hash(at.key, now);
    }
    match *op {
        HashOp::Set { pairs, is_old } => set(at, pairs, is_old, out)?,
        HashOp::SetNew(pair) => {
            let (name, value) = (pair.get(0), pair.get(1));
            let mut edits = Edits::new();
            let is_new = live_for(&mut edits, at.look(kind)?, name, now).is_none();
            if is_new {
                put(at, edits, &Field { name, value, deadline: None })?;
            }
            out.integer(is_new.into());
        }
        HashOp::Get(name) => get(at, name, out)?,
        HashOp::GetSeveral(names) => {
            let mut working = at.working(0)?;
            let view = at.read(kind)?;
            let values = names.iter().map(|name| live(view, name, now).map(|field| field.value));
            write_values(&values.collect::<Vec<_>>(), &mut working, out)?;
        }
        HashOp::GetAll { names, values } => get_all(at, (names, values), out)?,
        HashOp::Delete(names) => out.integer(delete(at, names)?),
        HashOp::Len => out.integer(at.read(kind)?.len() as i64),
        HashOp::Exists(name) => out.integer(live(at.read(kind)?, name, now).is_some().into()),
        HashOp::StrLen(name) => {
            let field = live(at.read(kind)?, name, now);
            out.integer(field.map_or(0, |field| field.value.len() as i64));
        }
        HashOp::IncrBy(name, by) => incr_by(at, name, by, out)?,
        HashOp::IncrByFloat(name, by) => incr_by_float(at, name, by, out)?,
        HashOp::Random { count, with_values, chance } => {
            let has_expired = at.remove_expired_fields()?;
            let view = at.look(kind)?;
            let _working =
                at.reserve(usize::from(has_expired) * 2 * size_of::<usize>() * view.len())?;
            let live = has_expired.then(|| live_places(view, now));
            let row = if with_values { Row::Field } else { Row::FieldName };
            draws::write(at, kind, count, Choice { row, dice: Dice::new(chance), live }, out)?;
        }
        HashOp::Scan(ref op) => {
            let row = if op.is_bare { Row::FieldName } else { Row::Field };
            scan(at, kind, op, row, out)?;
        }
        HashOp::Expire { at: deadline, condition, fields } => {
            fields::expire(at, deadline, condition, fields, out)?;
        }
        HashOp::Ttl { absolute, millis, fields } => {
            fields::ttl(at, (absolute, millis), fields, out)?;
        }
        HashOp::Persist(names) => fields::persist(at, names, out)?,
        HashOp::GetDelete(names) => get_delete(at, names, out)?,
        HashOp::GetExpire(expiry, names) => fields::get_expire(at, expiry, names, out)?,
        HashOp::SetExpire { expiry, if_there, pairs } => {
            fields::set_expire(at, expiry, if_there, pairs, out)?;
        }
        HashOp::SetExpireIf { key_exists, expiry, if_there, pairs } => {
            if at.look(kind)?.is_empty() == key_exists {
                out.integer(0);
            } else {
                fields::set_expire(at, expiry, if_there, pairs, out)?;
            }
        }
    }
    Ok(())
}

fn is_write(op: &HashOp<'_>) -> bool {
    use HashOp::{Exists, Get, GetAll, GetSeveral, Len, Random, Scan, StrLen, Ttl};
    !matches!(
        op,
        Get(_)
            | GetSeveral(_)
            | GetAll { .. }
            | Len
            | Exists(_)
            | StrLen(_)
            | Random { .. }
            | Scan(_)
            | Ttl { .. }
    )
}

/// HGET.
fn get(at: &mut Target<'_>, name: &[u8], out: &mut dyn ReplyWriter) -> Done {
    let now = at.now;
    match live(at.read(Kind::Hash)?, name, now) {
        Some(field) if is_huge(field.value) => {
            let name = name.to_vec();
            write_huge(at, move |hash| hash.view().field(&name).map_or(&[], |it| it.value), out)?;
        }
        Some(field) => out.bulk(field.value),
        None => out.null(),
    }
    Ok(())
}

/// HGETDEL. A field that is named again is already deleted.
fn get_delete(at: &mut Target<'_>, names: Args<'_>, out: &mut dyn ReplyWriter) -> Done {
    let (mut working, now, mut given) = (at.working(0)?, at.now, Given::default());
    let view = at.read(Kind::Hash)?;
    let value = |name| live(view, name, now).filter(|_| given.is_new(name)).map(|it| it.value);
    write_values(&names.iter().map(value).collect::<Vec<_>>(), &mut working, out)?;
    delete(at, names).map(drop)
}

/// HSET, HMSET. Setting a field removes its deadline.
fn set(at: &mut Target<'_>, pairs: Args<'_>, is_old: bool, out: &mut dyn ReplyWriter) -> Done {
    let (view, mut edits, mut new) = (at.look(Kind::Hash)?, Edits::new(), 0);
    // Only the first edit is applied without a second search. For several, the growth of a large
    // hash counts the new fields instead, unless some can have expired.
    let has_exact_len =
        pairs.len() > 2 && view.as_large().is_some() && view.first_deadline().is_none();
    let (len_before, mut given) = (view.len(), Given::default());
    for i in (0..pairs.len()).step_by(2) {
        let (name, value) = (pairs.get(i), pairs.get(i + 1));
        if !has_exact_len {
            new +=
                i64::from(live_for(&mut edits, view, name, at.now).is_none() && given.is_new(name));
        }
        edits.field(&Field { name, value, deadline: None });
    }
    at.change(Kind::Hash, &edits)?;
    if has_exact_len {
        new = at.look(Kind::Hash)?.len().saturating_sub(len_before) as i64;
    }
    if is_old {
        out.simple("OK")
    } else {
        out.integer(new)
    }
    Ok(())
}

fn put(at: &mut Target<'_>, mut edits: Edits, field: &Field<'_>) -> Done {
    edits.field(field);
    at.change(Kind::Hash, &edits)
}

/// Removes fields and returns how many there were.
fn delete(at: &mut Target<'_>, names: Args<'_>) -> Result<i64, Refusal> {
    let now = at.now;
    at.remove_named(Kind::Hash, names, |element| !field(element).is_expired(now.0))
}

/// HGETALL, HKEYS, HVALS.
fn get_all(at: &mut Target<'_>, (names, values): (bool, bool), out: &mut dyn ReplyWriter) -> Done {
    at.read(Kind::Hash)?;
    let (len, places) = live_len(at)?;
    let row = match (names, values) {
        (true, true) => Row::Field,
        (true, false) => Row::FieldName,
        (false, _) => Row::FieldValue,
    };
    if row == Row::Field {
        out.map(len)
    } else {
        out.array(len)
    }
    at.write_rows(0..places, false, row, out);
    Ok(())
}

/// HINCRBY. The deadline stays.
fn incr_by(at: &mut Target<'_>, name: &[u8], by: i64, out: &mut dyn ReplyWriter) -> Done {
    let mut edits = Edits::new();
    let old = live_for(&mut edits, at.look(Kind::Hash)?, name, at.now);
    let number = old.map_or(Some(0), |field| parse_integer(field.value));
    let number = number.ok_or(Refusal::Other("ERR hash value is not an integer"))?;
    let new = number.checked_add(by).ok_or(Refusal::Other(errors::OVERFLOW))?;
    let deadline = old.and_then(|field| field.deadline);
    put(at, edits, &Field { name, value: itoa::Buffer::new().format(new).as_bytes(), deadline })?;
    out.integer(new);
    Ok(())
}

/// HINCRBYFLOAT. The reply is the text that is stored.
fn incr_by_float(
    at: &mut Target<'_>,
    name: &[u8],
    by: LongDouble,
    out: &mut dyn ReplyWriter,
) -> Done {
    let mut edits = Edits::new();
    let old = live_for(&mut edits, at.look(Kind::Hash)?, name, at.now);
    let number = old.map_or(Some(LongDouble::ZERO), |field| LongDouble::parse(field.value));
    let number = number.ok_or(Refusal::Other("ERR hash value is not a float"))?;
    let sum = number.plus(by).ok_or(Refusal::Other(errors::NAN))?;
    let mut value = Vec::new();
    sum.write(&mut value);
    let deadline = old.and_then(|field| field.deadline);
    put(at, edits, &Field { name, value: &value, deadline })?;
    out.bulk(&value);
    Ok(())
}

/// The places of the fields that have not expired.
fn live_places(view: View<'_>, now: Time) -> Vec<usize> {
    let live = view.fields().enumerate().filter(|(_, field)| !field.is_expired(now.0));
    live.map(|(place, _)| place).collect()
}

/// A field that has not expired.
pub(super) fn live<'a>(view: View<'a>, name: &[u8], now: Time) -> Option<Field<'a>> {
    view.field(name).filter(|field| !field.is_expired(now.0))
}

/// Like [`live`], for a field that `edits` may change next; see [`Edits::find`].
pub(super) fn live_for<'a>(
    edits: &mut Edits,
    view: View<'a>,
    name: &[u8],
    now: Time,
) -> Option<Field<'a>> {
    edits.find(view, name).map(field).filter(|field| !field.is_expired(now.0))
}

/// The size of the reply of [`write_values`], unless that repeats values too often.
pub(super) fn values_bytes(
    values: &[Option<&[u8]>],
    out: &dyn ReplyWriter,
) -> Result<usize, Refusal> {
    let bytes = values.iter().map(|value| value.unwrap_or_default());
    Repeats::of_reply(out, values.len()).check(bytes.clone())?;
    Ok(reply_bytes(bytes, 0))
}

/// Writes the values of fields that a command has named, perhaps many times each.
pub(super) fn write_values(
    values: &[Option<&[u8]>],
    working: &mut Working,
    out: &mut dyn ReplyWriter,
) -> Done {
    working.add(values_bytes(values, out)?)?;
    out.array(values.len());
    values.iter().for_each(|value| match value {
        Some(value) => out.bulk(value),
        None => out.null(),
    });
    Ok(())
}

/// Number of fields that have not expired, and of all.
fn live_len(at: &Target<'_>) -> Result<(usize, usize), Refusal> {
    let view = at.look(Kind::Hash)?;
    if !at.store.may_have_expired_fields(at.key) {
        return Ok((view.len(), view.len()));
    }
    Ok((view.len() - view.expired_len(at.now.0), view.len()))
}
