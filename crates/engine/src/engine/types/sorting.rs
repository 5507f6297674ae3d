//! SORT. Patterns name other keys, for which all shards are locked.

use super::lookup::{NameSet, name};
use super::reply::reply_bytes;
use super::results::built;
use super::selection::{self, Extent};
use super::{Done, Refusal};
use crate::engine::keys::Locked;
use crate::engine::repeats::{Repeats, TooManyRepeats};
use crate::engine::unpacked::Unpacked;
use crate::engine::{ItemValue, Working};
use crate::limits::commands::REPEATED_BYTES_STORED_MAX;
use crabcache_protocol::command::parse::number::float;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::SortOp;
use crabcache_protocol::limits::KEY_BYTES_MAX;
use std::cmp::Ordering;
use std::ops::Range;
use values::{Kind, View};

/// A result is measured if it has this part of the elements. A smaller one may be unlike the rest.
const MEASURED_PART: usize = 16;

/// An element with what it is sorted by.
struct Sorted<'a> {
    element: &'a [u8],
    number: f64,
    text: Option<&'a [u8]>,
}

/// Sorts the first key, and stores the result in the second if the command says so.
pub(super) fn sort(
    locked: &mut Locked<'_, '_>,
    op: &SortOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    if op.reads_others() && locked.is_distributed() {
        let is_by = op.by.is_some_and(|by| by.contains(&b'*'));
        return Err(Refusal::Other(match is_by {
            true => "ERR BY option of SORT denied in cluster mode",
            false => "ERR GET option of SORT denied in cluster mode",
        }));
    }
    let repeated_max = match op.is_stored {
        true => locked.at(1).store.memory_max().min(REPEATED_BYTES_STORED_MAX) as usize,
        false => out.repeated_bytes_max(),
    };
    let (mut working, unpacked) = (locked.working(0)?, Unpacked::default());
    let elements = selected((locked, &unpacked), op, &mut working)?;
    let rows = rows((locked, &unpacked), op, elements, repeated_max, &mut working)?;
    if !op.is_stored {
        working.add(reply_bytes(rows.iter().map(|row| row.unwrap_or_default()), 0))?;
        out.array(rows.len());
        rows.iter().for_each(|row| match row {
            Some(row) => out.bulk(row),
            None => out.null(),
        });
        return Ok(());
    }
    // This reuses the memory of the rows.
    let values: Vec<&[u8]> = rows.into_iter().map(Option::unwrap_or_default).collect();
    let len = values.len();
    let result = built(Kind::List, values, locked.seed(), working)?;
    drop(unpacked);
    locked.at(1).replace(result)?;
    out.integer(len as i64);
    Ok(())
}

/// The elements within LIMIT, in the order of the result.
fn selected<'l>(
    (locked, unpacked): (&'l Locked<'_, '_>, &'l Unpacked),
    op: &SortOp<'_>,
    working: &mut Working,
) -> Result<Vec<&'l [u8]>, Refusal> {
    let view = match locked.elements(0) {
        None => return Ok(Vec::new()),
        Some(Some(view)) if matches!(view.kind(), Kind::List | Kind::Set | Kind::Sorted) => view,
        Some(_) => return Err(Refusal::WrongType),
    };
    let skip = usize::try_from(op.offset).unwrap_or(0).min(view.len());
    let count = usize::try_from(op.count).unwrap_or(usize::MAX).min(view.len() - skip);
    let window = skip..skip + count;
    let is_sorted = op.by.is_none_or(|by| by.contains(&b'*'));
    let is_ordered = !is_sorted && view.kind() != Kind::Set;
    let values = count.saturating_mul(op.gets().count().max(1));
    if selection::is_many(values) || !is_ordered && selection::is_many(view.len()) {
        check_result(locked, op, (view, count), working)?;
    }
    if is_ordered {
        working.add(count * size_of::<&[u8]>())?;
        return Ok(in_stored_order(view, window, op.is_descending));
    }
    // A stable sort needs memory for half of the list.
    let list_bytes = view.len() * size_of::<Sorted<'_>>() / 2 * 3;
    working.add(list_bytes)?;
    let new = |element| Sorted { element: name(view, element), number: 0.0, text: None };
    let mut list = Vec::with_capacity(view.len());
    list.extend(view.iter().map(new));
    if is_sorted {
        weigh((locked, unpacked), op, &mut list, working)?;
    }
    list.sort_by(|a, b| {
        // A set has no order of its own that scripts and STORE could keep.
        let order = if is_sorted { compare(a, b, op) } else { a.element.cmp(b.element) };
        if op.is_descending { order.reverse() } else { order }
    });
    working.remove(list_bytes);
    working.add(count * size_of::<&[u8]>())?;
    Ok(list[window].iter().map(|one| one.element).collect())
}

/// Checks the memory that is needed after the sort, for a result from `count` of the elements.
/// They count as average ones, or as empty if they are a small part.
#[cold]
fn check_result(
    locked: &Locked<'_, '_>,
    op: &SortOp<'_>,
    (view, count): (View<'_>, usize),
    working: &Working,
) -> Done {
    let patterns: Vec<_> = op.gets().collect();
    let need = |values: Extent| {
        let rows = match patterns.is_empty() {
            true => 0,
            false => values.list_bytes::<&[u8]>() + values.len * Repeats::VALUE_BYTES,
        };
        let result = match op.is_stored {
            true => working.results.building_bytes(Kind::List, values),
            false => working.results.required_for_reply(values, 0),
        };
        count * size_of::<&[u8]>() + rows + result
    };
    let mut values = Extent { len: count * patterns.len().max(1), bytes: 0 };
    let has_repeats = || NameSet::from_iter(patterns.iter().copied()).len() < patterns.len();
    if !working.could_add(need(values)) && has_repeats() {
        return Err(TooManyRepeats.into());
    }
    working.check(need(values))?;
    let is_bounded = patterns.is_empty() && working.could_add(need(Extent::whole(view)));
    if count < view.len() / MEASURED_PART || is_bounded || working.could_add(usize::MAX) {
        return Ok(());
    }
    for element in view.iter().map(|element| name(view, element)) {
        values.bytes += if patterns.is_empty() { element.len() } else { 0 };
        for pattern in &patterns {
            values.bytes += look_up(locked, pattern, element)?.map_or(0, ItemValue::string_len);
        }
    }
    values.bytes = Extent { len: view.len(), ..values }.scaled_to(count).bytes;
    Ok(working.check(need(values))?)
}

/// Reads only these places of a list or sorted set, counted from the end if `is_back`.
fn in_stored_order(view: View<'_>, places: Range<usize>, is_back: bool) -> Vec<&[u8]> {
    let (name, count) = (|element| name(view, element), places.len());
    let mut elements = Vec::with_capacity(count);
    match is_back {
        true => {
            elements.extend(view.iter_back_from(view.len() - places.start).take(count).map(name))
        }
        false => elements.extend(view.iter_from(places.start).take(count).map(name)),
    }
    elements
}

/// The values of the result: the elements, or what the patterns of GET name for each.
fn rows<'l>(
    (locked, unpacked): (&'l Locked<'_, '_>, &'l Unpacked),
    op: &SortOp<'_>,
    elements: Vec<&'l [u8]>,
    repeated_max: usize,
    working: &mut Working,
) -> Result<Vec<Option<&'l [u8]>>, Refusal> {
    let patterns: Vec<_> = op.gets().collect();
    if patterns.is_empty() {
        return Ok(elements.into_iter().map(Some).collect());
    }
    let (mut rows, mut repeats) = (Vec::new(), Repeats::new(repeated_max, elements.len()));
    for element in elements {
        for pattern in &patterns {
            let row = look_up(locked, pattern, element)?;
            let row = row.map(|value| unpacked.bytes(value, working)).transpose()?;
            working.add(Repeats::VALUE_BYTES)?;
            repeats.add(row.unwrap_or_default())?;
            working.push(&mut rows, row)?;
        }
    }
    Ok(rows)
}

/// Finds what the elements are sorted by.
fn weigh<'l>(
    (locked, unpacked): (&'l Locked<'_, '_>, &'l Unpacked),
    op: &SortOp<'_>,
    list: &mut [Sorted<'l>],
    working: &mut Working,
) -> Done {
    for one in list {
        let weight = match op.by {
            Some(by) => look_up(locked, by, one.element)?,
            None => Some(ItemValue::Inline(one.element)),
        };
        let weight = weight.map(|value| unpacked.bytes(value, working)).transpose()?;
        match (op.is_alpha, weight) {
            (true, weight) => one.text = weight,
            (false, None) => {}
            (false, Some(weight)) => {
                let text = "ERR One or more scores can't be converted into double";
                // Adding zero turns -0 into 0, so that the two are equal.
                one.number = float(weight).ok_or(Refusal::Other(text))? + 0.0;
            }
        }
    }
    Ok(())
}

fn compare(a: &Sorted<'_>, b: &Sorted<'_>, op: &SortOp<'_>) -> Ordering {
    match op.is_alpha {
        true => a.text.cmp(&b.text),
        false => a.number.total_cmp(&b.number).then_with(|| a.element.cmp(b.element)),
    }
}

/// The string that a pattern names for an element: `#`, a key, or a field of a hash behind `->`.
fn look_up<'l>(
    locked: &'l Locked<'_, '_>,
    pattern: &[u8],
    element: &'l [u8],
) -> Result<Option<ItemValue<'l>>, Refusal> {
    if pattern == b"#" {
        return Ok(Some(ItemValue::Inline(element)));
    }
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else { return Ok(None) };
    let arrow = pattern[star..].windows(2).position(|two| two == b"->").map(|at| star + at);
    let field = arrow.map(|at| &pattern[at + 2..]).filter(|field| !field.is_empty());
    let end = if field.is_some() { arrow.unwrap_or(pattern.len()) } else { pattern.len() };
    if end - 1 + element.len() > KEY_BYTES_MAX {
        return Ok(None);
    }
    let name = [&pattern[..star], element, &pattern[star + 1..end]].concat();
    locked.look_up(&name, field).ok_or(Refusal::Other(
        "ERR SORT with BY or GET patterns cannot run here: the transaction or script has not \
         locked all keys",
    ))
}
