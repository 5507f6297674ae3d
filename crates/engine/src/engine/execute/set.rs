//! Commands that write a whole value: SET with its options, SETNX and GETSET; also GETDEL.

use super::{Held, Target, write_count, write_done, write_value};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{SetCondition, SetExpiry, SetOp, Value};

/// SET. Without options, the old value is not read.
#[inline(always)]
pub(super) fn set<W: ReplyWriter>(at: &mut Target<'_>, op: &SetOp<'_>, out: &mut W) {
    let deadline = match (op.condition, op.get, op.expiry) {
        (SetCondition::Always, false, SetExpiry::Clear) => None,
        (SetCondition::Always, false, SetExpiry::At(deadline)) => Some(deadline),
        _ => return set_looking(at, op, out),
    };
    write_done(at.put(op.value, deadline), at, out);
}

/// SET with an option that depends on the old value. It is returned only if the new one could be
/// stored, so it is kept during the write.
fn set_looking<W: ReplyWriter>(at: &mut Target<'_>, op: &SetOp<'_>, out: &mut W) {
    let old = if op.get { at.get() } else { at.peek() };
    if op.get && old.is_some_and(|item| item.value.elements().is_some()) {
        return out.error(errors::WRONG_TYPE);
    }
    let wanted = match op.condition {
        SetCondition::Always => true,
        SetCondition::IfAbsent => old.is_none(),
        SetCondition::IfPresent => old.is_some(),
    };
    if !wanted {
        return match old {
            Some(item) if op.get => write_value(item.value, out),
            Some(_) => {
                at.count_access();
                out.null();
            }
            None => out.null(),
        };
    }
    let deadline = match op.expiry {
        SetExpiry::Clear => None,
        SetExpiry::Keep => old.and_then(|item| item.deadline),
        SetExpiry::At(deadline) => Some(deadline),
    };
    let held = old.filter(|_| op.get).map(|item| Held::of(item.value));
    match (at.put_after_look(op.value, deadline, op.condition), held) {
        (Err(_), _) => out.error(at.store.out_of_memory()),
        (Ok(()), Some(held)) => held.write(out),
        (Ok(()), None) if op.get => out.null(),
        (Ok(()), None) => out.simple("OK"),
    }
}

/// GETSET: SET with GET, which removes the deadline.
pub(super) fn get_set<W: ReplyWriter>(at: &mut Target<'_>, value: Value<'_>, out: &mut W) {
    let condition = SetCondition::Always;
    set_looking(at, &SetOp { value, condition, get: true, expiry: SetExpiry::Clear }, out);
}

/// SETNX: 1 if the value was set, 0 if the key exists.
pub(super) fn set_nx<W: ReplyWriter>(at: &mut Target<'_>, value: Value<'_>, out: &mut W) {
    if at.peek().is_some() {
        at.count_access();
        return out.integer(0);
    }
    write_count(at.put_state(value, None), 1, at, out);
}

/// GETDEL.
pub(super) fn get_del<W: ReplyWriter>(at: &mut Target<'_>, out: &mut W) {
    match at.get() {
        Some(item) if item.value.elements().is_some() => return out.error(errors::WRONG_TYPE),
        Some(item) => write_value(item.value, out),
        None => out.null(),
    }
    // Also if the key is absent, because a simulated larger cache may have it.
    at.remove();
}
