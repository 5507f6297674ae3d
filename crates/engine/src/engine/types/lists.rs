//! Commands on lists.

use super::needs::MOVED;
use super::reply::{is_huge, reply_bytes, write_huge};
use super::rows::Row;
use super::selection::{self, Extent};
use super::{Done, Refusal};
use crate::engine::Working;
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::engine::listen::Names;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::{End, FindOp, ListsOp, SeveralLists};
use smallvec::SmallVec;
use std::ops::Range;
use values::{Edits, Kind, View};

/// Executes `op` and writes its reply.
pub(super) fn execute(at: &mut Target<'_>, op: &ListsOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    match *op {
        ListsOp::Push { values, end, if_present } => {
            let (len, mut edits) = (at.look(Kind::List)?.len(), Edits::new());
            if if_present && len == 0 {
                out.integer(0);
                return Ok(());
            }
            match end {
                End::Right => edits.splice(len as u64, 0, values.iter()),
                End::Left => edits.splice(0, 0, Backwards(values, values.len())),
            }
            at.change(Kind::List, &edits)?;
            out.integer((len + values.len()) as i64);
        }
        ListsOp::Pop { end, count } => pop(at, end, count, false, out)?,
        ListsOp::Len => out.integer(at.read(Kind::List)?.len() as i64),
        ListsOp::Range(start, end) => {
            let places = places(start, end, at.read(Kind::List)?.len());
            out.array(places.len());
            at.write_rows(places, false, Row::Element, out);
        }
        ListsOp::Index(place) => {
            let view = at.read(Kind::List)?;
            match index(place, view.len()).and_then(|place| Some((place, view.get(place)?))) {
                Some((place, value)) if is_huge(value) => {
                    write_huge(at, move |list| list.view().get(place).unwrap_or_default(), out)?;
                }
                Some((_, value)) => out.bulk(value),
                None => out.null(),
            }
        }
        ListsOp::Set(place, value) => {
            let (len, mut edits) = (at.look(Kind::List)?.len(), Edits::new());
            if len == 0 {
                return Err(Refusal::Other(errors::NO_SUCH_KEY));
            }
            let place = index(place, len).ok_or(Refusal::Other("ERR index out of range"))?;
            edits.splice(place as u64, 1, std::iter::once(value));
            at.change(Kind::List, &edits)?;
            out.simple("OK");
        }
        ListsOp::Insert { is_before, words } => {
            let (view, mut edits) = (at.look(Kind::List)?, Edits::new());
            let (pivot, value, len) = (words.get(0), words.get(1), view.len() as i64);
            let found = view.iter().position(|one| one == pivot);
            let Some(place) = found else {
                out.integer(if len == 0 { 0 } else { -1 });
                return Ok(());
            };
            let place = place + usize::from(!is_before);
            edits.splice(place as u64, 0, std::iter::once(value));
            at.change(Kind::List, &edits)?;
            out.integer(len + 1);
        }
        ListsOp::Remove { count, value } => remove(at, count, value, out)?,
        ListsOp::Trim(start, end) => trim(at, start, end, out)?,
        ListsOp::InvalidIndex { is_write } => match at.look(Kind::List)?.len() {
            0 if is_write => return Err(Refusal::Other(errors::NO_SUCH_KEY)),
            0 => out.null(),
            _ => return Err(Refusal::Other(errors::NOT_AN_INTEGER)),
        },
        ListsOp::Find(ref op) => find(at.working(0)?, at.read(Kind::List)?, op, out)?,
    }
    Ok(())
}

/// Arguments from the last to the first.
struct Backwards<'a>(crabcache_protocol::command::Args<'a>, usize);

impl<'a> Iterator for Backwards<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        self.1 = self.1.checked_sub(1)?;
        Some(self.0.get(self.1))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.1, Some(self.1))
    }
}

impl ExactSizeIterator for Backwards<'_> {}

/// A place as given, negative from the end.
fn index(place: i64, len: usize) -> Option<usize> {
    let place = if place < 0 { place.checked_add(len as i64)? } else { place };
    usize::try_from(place).ok().filter(|place| *place < len)
}

/// Inclusive bounds as given, negative from the end, as places.
pub(super) fn places(start: i64, end: i64, len: usize) -> Range<usize> {
    let signed = len as i64;
    let absolute = |i: i64| if i < 0 { i.saturating_add(signed) } else { i };
    let (start, end) = (absolute(start).max(0), absolute(end).min(signed - 1));
    if start > end { 0..0 } else { start as usize..end as usize + 1 }
}

/// The places of `count` elements at an end, in the order in which they are taken.
fn taken(len: usize, end: End, count: usize) -> Range<usize> {
    let count = count.min(len);
    match end {
        End::Left => 0..count,
        End::Right => len - count..len,
    }
}

/// Removes elements of a list and writes them behind its name.
pub(super) fn pop_from(
    locked: &mut Locked<'_, '_>,
    i: usize,
    end: End,
    count: Option<u64>,
    out: &mut dyn ReplyWriter,
) -> Done {
    pop(&mut locked.at(i), end, count, true, out)
}

/// Removes elements from an end and writes them as an array, or the only one by itself. With
/// `is_named`, the list has elements, and its name precedes them.
fn pop(
    at: &mut Target<'_>,
    end: End,
    count: Option<u64>,
    is_named: bool,
    out: &mut dyn ReplyWriter,
) -> Done {
    let view = at.look(Kind::List)?;
    let places = taken(view.len(), end, usize::try_from(count.unwrap_or(1)).unwrap_or(usize::MAX));
    if view.is_empty() {
        match count {
            None => out.null(),
            Some(_) => out.null_array(),
        }
        return Ok(());
    }
    let mut edits = Edits::new();
    if !places.is_empty() {
        edits.cut(places.start as u64, places.len() as u64);
    }
    let mut values = view.iter_from(places.start).take(places.len());
    let only = if places.len() == 1 { values.next() } else { None };
    let _working = at.reserve(reply_bytes(only.into_iter().chain(values), 0))?;
    if is_named {
        out.array(2);
        out.bulk(at.key.bytes);
    }
    if count.is_some() {
        out.array(places.len());
    }
    match (only, end) {
        (Some(value), _) => out.bulk(value),
        (None, End::Left) => view.iter().take(places.len()).for_each(|value| out.bulk(value)),
        (None, End::Right) => view.last(places.len()).for_each(|value| out.bulk(value)),
    }
    // Removing needs no room, so it does not fail.
    at.change_as(popped(end), Kind::List, &edits)
}

/// The event of taking values from an end.
fn popped(end: End) -> Names {
    if end == End::Left { &["lpop"] } else { &["rpop"] }
}

/// LTRIM.
fn trim(at: &mut Target<'_>, start: i64, end: i64, out: &mut dyn ReplyWriter) -> Done {
    let (len, mut edits) = (at.look(Kind::List)?.len(), Edits::new());
    let kept = places(start, end, len);
    // The tail first, so that the places of the rest stay.
    if kept.end < len {
        edits.cut(kept.end as u64, (len - kept.end) as u64);
    }
    // A trim that removes nothing still counts as a change.
    if kept.start > 0 || edits.is_empty() {
        edits.cut(0, kept.start as u64);
    }
    at.change(Kind::List, &edits)?;
    out.simple("OK");
    Ok(())
}

/// The places of a value among the first `compared` elements.
fn places_of(view: View<'_>, value: &[u8], compared: usize) -> impl Iterator<Item = usize> {
    let elements = view.iter().take(compared).enumerate();
    elements.filter(move |(_, one)| *one == value).map(|(place, _)| place)
}

/// The places of a value among the last `compared` elements, in descending order.
fn places_from_end(view: View<'_>, value: &[u8], compared: usize) -> impl Iterator<Item = usize> {
    let elements = view.iter_back_from(view.len()).take(compared).enumerate();
    elements.filter(move |(_, one)| *one == value).map(move |(i, _)| view.len() - 1 - i)
}

/// Joins neighbouring places, which are in ascending or descending order.
fn runs_of(places: impl Iterator<Item = usize>) -> impl Iterator<Item = Range<usize>> {
    let mut places = places.peekable();
    std::iter::from_fn(move || {
        let mut run = places.next().map(|place| place..place + 1)?;
        while let Some(place) = places.next_if(|it| *it == run.end || *it + 1 == run.start) {
            run = run.start.min(place)..run.end.max(place + 1);
        }
        Some(run)
    })
}

/// LREM.
fn remove(at: &mut Target<'_>, count: i64, value: &[u8], out: &mut dyn ReplyWriter) -> Done {
    let mut working = at.working(0)?;
    let (view, mut edits) = (at.look(Kind::List)?, Edits::new());
    let most = usize::try_from(count.unsigned_abs()).ok().filter(|count| *count > 0);
    let most = most.unwrap_or(usize::MAX);
    let size = (|| Extent { len: view.len(), bytes: 0 }, |_: &Range<usize>| 0);
    // The edits are about as long as the list of runs.
    let edit_bytes = |runs: Extent| runs.len * size_of::<Range<usize>>();
    let runs = if count < 0 {
        let runs = || runs_of(places_from_end(view, value, usize::MAX).take(most));
        selection::collect(runs, size, &edit_bytes, &mut working)?
    } else {
        let runs = || runs_of(places_of(view, value, usize::MAX).take(most));
        let mut runs = selection::collect(runs, size, &edit_bytes, &mut working)?;
        runs.reverse();
        runs
    };
    working.add(size_of_val(&runs[..]))?;
    runs.iter().for_each(|run| edits.cut(run.start as u64, run.len() as u64));
    at.change(Kind::List, &edits)?;
    out.integer(runs.iter().map(Range::len).sum::<usize>() as i64);
    Ok(())
}

/// LPOS.
fn find(mut working: Working, view: View<'_>, op: &FindOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    let bounded = |most: u64| usize::try_from(most).ok().filter(|most| *most > 0);
    let compared = bounded(op.compared_max).unwrap_or(usize::MAX);
    let wanted = op.count.map_or(1, |count| bounded(count).unwrap_or(usize::MAX));
    let skipped = usize::try_from(op.rank.unsigned_abs() - 1).unwrap_or(usize::MAX);
    let size = (|| Extent { len: view.len(), bytes: 0 }, |_: &usize| 0);
    let reply_bytes = |places: Extent| places.reply_bytes(4);
    let found = if op.rank < 0 {
        let places = || places_from_end(view, op.value, compared).skip(skipped).take(wanted);
        selection::collect(places, size, &reply_bytes, &mut working)?
    } else {
        let places = || places_of(view, op.value, compared).skip(skipped).take(wanted);
        selection::collect(places, size, &reply_bytes, &mut working)?
    };
    working.add(reply_bytes(Extent { len: found.len(), bytes: 0 }))?;
    match (op.count, found.first()) {
        (None, Some(place)) => out.integer(*place as i64),
        (None, None) => out.null(),
        (Some(_), _) => {
            out.array(found.len());
            found.iter().for_each(|place| out.integer(*place as i64));
        }
    }
    Ok(())
}

/// Executes a command on several lists and writes its reply.
pub(super) fn execute_several(
    locked: &mut Locked<'_, '_>,
    op: &SeveralLists,
    out: &mut dyn ReplyWriter,
) -> Done {
    match *op {
        SeveralLists::Move { from, to } => {
            if locked.at(0).look(Kind::List)?.is_empty() {
                out.null();
                return Ok(());
            }
            let views = locked.look_all(0, Kind::List)?;
            let (len, to_len) = (views[0].len(), views[1].len());
            let place = if from == End::Left { 0 } else { len.saturating_sub(1) };
            drop(views);
            let at = locked.at(0);
            let value = at.look(Kind::List)?.get(place);
            let _working = MOVED.reserve(&at, value.map_or(0, <[u8]>::len), 1)?;
            let value = value.map(SmallVec::<u8, 64>::from);
            let Some(value) = value else {
                out.null();
                return Ok(());
            };
            let (mut gone, mut new) = (Edits::new(), Edits::new());
            gone.cut(place as u64, 1);
            let is_same = locked.are_same(0, 1);
            let to_len = if is_same { len - 1 } else { to_len };
            let (to, pushed) = if to == End::Left { (0, "lpush") } else { (to_len, "rpush") };
            let value_only = std::iter::once(value.as_slice());
            if is_same {
                gone.splice(to as u64, 0, value_only);
                locked.at(0).receive(Kind::List, &gone)?;
                locked.announce(0, pushed);
                locked.announce(0, popped(from)[0]);
            } else {
                new.splice(to as u64, 0, value_only);
                locked.at(1).receive(Kind::List, &new)?;
                locked.announce(1, pushed);
                locked.at(0).change_as(popped(from), Kind::List, &gone)?;
            }
            out.bulk(&value);
        }
        SeveralLists::Pop { end, count } => {
            for i in 0..locked.len() {
                if !locked.at(i).look(Kind::List)?.is_empty() {
                    return pop_from(locked, i, end, Some(count), out);
                }
            }
            out.null_array();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{index, places};

    #[test]
    fn places_from_both_ends() {
        assert_eq!((places(0, -1, 5), places(-3, -2, 5), places(3, 1, 5)), (0..5, 2..4, 0..0));
        assert_eq!((places(-9, 9, 5), places(7, 9, 5), places(0, 0, 0)), (0..5, 0..0, 0..0));
        assert_eq!((index(-1, 3), index(3, 3), index(-4, 3)), (Some(2), None, None));
    }
}
