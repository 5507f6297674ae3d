//! Commands on values as bytes: STRLEN, GETRANGE, APPEND and SETRANGE. The last two keep the
//! deadline and the client flags.

use super::change::Change;
use super::{Full, Held, Item, ItemValue, Target, prepared, write_count};
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{Metadata, Time, Value};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

/// STRLEN.
pub(super) fn len<W: ReplyWriter>(at: &mut Target<'_>, out: &mut W) {
    match at.get().map_or(ItemValue::EMPTY, |item| item.value) {
        value if value.is_string() => out.integer(value.string_len() as i64),
        _ => out.error(errors::WRONG_TYPE),
    }
}

/// APPEND. For a missing key it is a SET, even of an empty value.
pub(super) fn append<W: ReplyWriter>(at: &mut Target<'_>, value: Value<'_>, out: &mut W) {
    let more = value.bytes();
    if at.peek().is_none() {
        return write_count(at.put(value, None), more.len() as i64, at, out);
    }
    write_changed(at, Change::append(more), out);
}

/// SETRANGE. An empty argument changes nothing; gaps are filled with zeros.
pub(super) fn set_range<W: ReplyWriter>(
    at: &mut Target<'_>,
    offset: u64,
    value: &[u8],
    out: &mut W,
) {
    write_changed(at, Change::set_range(offset, value), out);
}

/// Changes a value and replies its new length.
fn write_changed<W: ReplyWriter>(at: &mut Target<'_>, how: Change<'_>, out: &mut W) {
    match change(at, how) {
        Ok(len) => out.integer(len as i64),
        Err(text) => out.error(text),
    }
}

/// Changes a value and returns its new length, or the error to reply.
pub(super) fn change(at: &mut Target<'_>, change: Change<'_>) -> Result<usize, &'static str> {
    let item = at.peek();
    let old =
        item.map_or(ItemValue::EMPTY, |item| item.value).string().ok_or(errors::WRONG_TYPE)?;
    if change.is_nothing() {
        return Ok(old.len());
    }
    let len = change.len(old.len());
    if len > at.store.value_bytes_max() {
        return Err(errors::TOO_LONG);
    }
    let prepared = if len < SHARED_VALUE_BYTES_MIN {
        None
    } else {
        prepared::take(item.map(|item| item.value), change)
    };
    let done = if item.is_some_and(|item| change.is_patch_of(item.value)) {
        let patch = (change.offset(old.len()) as usize, change.bytes());
        prepared.transpose().and_then(|patched| at.patch_with([patch], patched))
    } else {
        let kept = Kept::of(at, item, len);
        let new = match prepared {
            Some(new) => new.map(|new| Held::Shared(new.value())),
            None => Held::changed(at.store, &old, change),
        };
        let metadata = kept.metadata.after_change();
        put_changed(at, new, kept, &metadata)
    };
    done.map(|()| len).map_err(|Full| at.store.out_of_memory())
}

/// Properties of an item whose value is being changed.
pub(super) struct Kept {
    deadline: Option<Time>,
    metadata: Metadata,
    /// The old value, if the new one is so large that the old one may be evicted first.
    value: Option<Held>,
}

impl Kept {
    pub(super) fn of(at: &Target<'_>, item: Option<Item<'_>>, new_len: usize) -> Kept {
        let is_large = new_len >= SHARED_VALUE_BYTES_MIN;
        let value = item.filter(|_| is_large).map(|item| Held::of(item.value));
        let metadata = item.map_or(Metadata::NONE, |_| at.metadata());
        Kept { deadline: item.and_then(|item| item.deadline), metadata, value }
    }
}

/// Stores a changed value and keeps the deadline. If there is no space, the old value stays.
pub(super) fn put_changed(
    at: &mut Target<'_>,
    new: Result<Held, Full>,
    kept: Kept,
    metadata: &Metadata,
) -> Result<(), Full> {
    let done = new.and_then(|new| at.put_with(new.value(), kept.deadline, true, metadata));
    if let (Err(_), Some(old)) = (done, kept.value)
        && at.peek().is_none()
    {
        // The old value was evicted to make space, but without success. It fits again, unless the
        // policy wants to evict it.
        let _ = at.put_with(old.value(), kept.deadline, false, &kept.metadata);
    }
    done
}

/// GETRANGE, SUBSTR.
pub(super) fn get_range<W: ReplyWriter>(at: &mut Target<'_>, start: i64, end: i64, out: &mut W) {
    let Some(item) = at.get() else { return out.bulk(b"") };
    if item.value.elements().is_some() {
        return out.error(errors::WRONG_TYPE);
    }
    let Some((from, to)) = clamp(start, end, item.value.string_len()) else {
        return out.bulk(b"");
    };
    match item.value {
        ItemValue::Shared(bytes) if to - from >= SHARED_VALUE_BYTES_MIN => {
            out.bulk_shared(&bytes.slice(from..to));
        }
        value => out.bulk(&value.bytes()[from..to]),
    }
}

/// Converts Redis's inclusive bounds, which may count from the end, to a range; `None` if it is
/// empty.
fn clamp(start: i64, end: i64, len: usize) -> Option<(usize, usize)> {
    if start < 0 && end < 0 && start > end {
        return None;
    }
    let signed = i64::try_from(len).ok()?;
    let place = |i: i64| if i < 0 { signed.saturating_add(i).max(0) } else { i };
    let (start, end) = (place(start), place(end).min(signed - 1));
    (start <= end && len > 0).then(|| (start as usize, end as usize + 1))
}

#[cfg(test)]
mod tests {
    use super::clamp;

    #[test]
    fn bounds() {
        assert_eq!(clamp(0, -1, 5), Some((0, 5)));
        assert_eq!(clamp(-3, -2, 5), Some((2, 4)));
        assert_eq!(clamp(-2, -3, 5), None);
        assert_eq!(clamp(-100, -90, 5), Some((0, 1)));
        assert_eq!(clamp(3, 2, 5), None);
        assert_eq!(clamp(5, 9, 5), None);
        assert_eq!(clamp(1, i64::MAX, 5), Some((1, 5)));
        assert_eq!(clamp(i64::MIN, i64::MAX, 5), Some((0, 5)));
        assert_eq!(clamp(0, -1, 0), None);
        assert_eq!(clamp(-1, -1, 0), None);
    }
}
