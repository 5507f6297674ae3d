//! Commands on deadlines: EXPIRE, TTL and their variants, PERSIST and GETEX. A deadline that has
//! passed deletes the key, which counts as success.

use super::{Held, Item, Target, write_count, write_value};
use crate::engine::{types, working};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{ExpireCondition, ExpiryChange, Time};

/// EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT: 1 if the deadline was set, 0 if the condition was false or
/// the key is missing.
pub(super) fn expire<W: ReplyWriter>(
    at: &mut Target<'_>,
    time: i64,
    condition: ExpireCondition,
    out: &mut W,
) {
    let deadline = Time(u64::try_from(time).unwrap_or(0));
    let Some(item) = at.peek() else {
        at.store.sample_ttl(at.key, Some(deadline), at.now);
        return out.integer(0);
    };
    let is_wanted = wanted(condition, item.deadline, deadline);
    at.count_access();
    if !is_wanted {
        return out.integer(0);
    }
    write_count(at.set_deadline(Some(deadline)), 1, at, out);
}

/// Whether the condition allows `new` to replace `old`. No deadline counts as infinitely late.
pub(in crate::engine) fn wanted(condition: ExpireCondition, old: Option<Time>, new: Time) -> bool {
    let ExpireCondition { nx, xx, gt, lt } = condition;
    let refused = (nx && old.is_some())
        || (xx && old.is_none())
        || (gt && old.is_none_or(|old| new <= old))
        || (lt && old.is_some_and(|old| new >= old));
    !refused
}

/// TTL, PTTL, EXPIRETIME, PEXPIRETIME: -2 if the key is missing, -1 if it has no deadline.
pub(super) fn ttl<W: ReplyWriter>(at: &Target<'_>, absolute: bool, millis: bool, out: &mut W) {
    let Some(item) = at.peek() else { return out.integer(-2) };
    let Some(Time(deadline)) = item.deadline else { return out.integer(-1) };
    let time = if absolute { deadline } else { deadline.saturating_sub(at.now.0) };
    // Seconds are rounded to the nearest, as in Redis.
    let time = if millis { time } else { time.saturating_add(500) / 1000 };
    out.integer(i64::try_from(time).unwrap_or(i64::MAX));
}

/// PERSIST: 1 if a deadline was removed.
pub(super) fn persist<W: ReplyWriter>(at: &mut Target<'_>, out: &mut W) {
    let Some(Item { deadline, .. }) = at.peek() else { return out.integer(0) };
    at.count_access();
    if deadline.is_none() {
        return out.integer(0);
    }
    types::run(at, out, |at, out| {
        working::begin_command();
        at.set_deadline(None)?;
        out.integer(1);
        Ok(())
    });
}

/// GETEX. The value is returned only if the deadline could be changed, so it is kept meanwhile.
pub(super) fn get_ex<W: ReplyWriter>(at: &mut Target<'_>, change: ExpiryChange, out: &mut W) {
    let Some(item) = at.get() else { return out.null() };
    if item.value.elements().is_some() {
        return out.error(errors::WRONG_TYPE);
    }
    let deadline = match change {
        ExpiryChange::Keep => item.deadline,
        ExpiryChange::Clear => None,
        ExpiryChange::At(deadline) => Some(deadline),
        ExpiryChange::Refused(text) => return out.error(text),
    };
    if deadline == item.deadline {
        return write_value(item.value, out);
    }
    let held = Held::of(item.value);
    match at.set_deadline(deadline) {
        Ok(()) => held.write(out),
        Err(_) => out.error(at.store.out_of_memory()),
    }
}

#[cfg(test)]
mod tests {
    use super::wanted;
    use crabcache_protocol::command::{ExpireCondition, Time};

    #[test]
    fn conditions() {
        let none = ExpireCondition::default();
        let (early, late) = (Time(1), Time(2));
        assert!(wanted(none, None, early) && wanted(none, Some(late), early));
        let nx = ExpireCondition { nx: true, ..none };
        assert!(wanted(nx, None, early) && !wanted(nx, Some(late), early));
        let xx = ExpireCondition { xx: true, ..none };
        assert!(!wanted(xx, None, early) && wanted(xx, Some(late), early));
        let gt = ExpireCondition { gt: true, ..none };
        assert!(!wanted(gt, None, late) && wanted(gt, Some(early), late));
        assert!(!wanted(gt, Some(late), late) && !wanted(gt, Some(late), early));
        let lt = ExpireCondition { lt: true, ..none };
        assert!(wanted(lt, None, late) && wanted(lt, Some(late), early));
        assert!(!wanted(lt, Some(late), late) && !wanted(lt, Some(early), late));
        let both = ExpireCondition { xx: true, lt: true, ..none };
        assert!(!wanted(both, None, late) && wanted(both, Some(late), early));
    }
}
