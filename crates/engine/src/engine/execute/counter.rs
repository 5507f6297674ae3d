//! INCR, DECR, INCRBY, DECRBY and INCRBYFLOAT. A missing key counts as 0; the deadline and the
//! client flags are kept. A counter without client flags is marked as state.

use super::number;
use super::{Full, Held, Item, ItemValue, Target, write_count};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{LongDouble, Time, Value};

/// INCR, DECR, INCRBY, DECRBY.
pub(super) fn incr_by<W: ReplyWriter>(at: &mut Target<'_>, by: i64, out: &mut W) {
    let (old, deadline) = match at.peek() {
        Some(Item { value: ItemValue::Elements(_), .. }) => return out.error(errors::WRONG_TYPE),
        Some(item) => (number::parse_integer(&item.value.bytes()), item.deadline),
        None => (Some(0), None),
    };
    let Some(old) = old else { return out.error(errors::NOT_AN_INTEGER) };
    let Some(new) = old.checked_add(by) else { return out.error(errors::OVERFLOW) };
    let mut digits = itoa::Buffer::new();
    let value = Value::Slice(digits.format(new).as_bytes());
    write_count(put(at, value, deadline), new, at, out);
}

/// INCRBYFLOAT. The reply is the text that is stored.
pub(super) fn incr_by_float<W: ReplyWriter>(at: &mut Target<'_>, by: LongDouble, out: &mut W) {
    let (old, deadline) = match at.peek() {
        Some(Item { value: ItemValue::Elements(_), .. }) => return out.error(errors::WRONG_TYPE),
        Some(item) => (LongDouble::parse(&item.value.bytes()), item.deadline),
        None => (Some(LongDouble::ZERO), None),
    };
    let Some(old) = old else { return out.error(errors::NOT_A_FLOAT) };
    let Some(sum) = old.plus(by) else { return out.error(errors::NAN) };
    let new = Held::small(|buffer| sum.write(buffer));
    match put(at, new.value(), deadline) {
        Ok(()) => new.write(out),
        Err(_) => out.error(at.store.out_of_memory()),
    }
}

#[inline]
fn put(at: &mut Target<'_>, value: Value<'_>, deadline: Option<Time>) -> Result<(), Full> {
    let metadata = at.metadata().after_change();
    // An item that has expired has no flags to keep.
    if metadata.flags == 0 || at.peek().is_none() {
        return at.put_state(value, deadline);
    }
    at.put_with(value, deadline, false, &metadata)
}
