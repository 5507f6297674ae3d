//! SORT. Patterns name other keys, for which all shards are locked.

use super::{Done, Refusal};
use crate::command::parse::number::float;
use crate::command::reply::ReplyWriter;
use crate::command::types::SortOp;
use crate::engine::Duty;
use crate::engine::keys::Locked;
use std::cmp::Ordering;
use values::{Collection, Edit, Kind, member};

/// An element with what it is sorted by.
struct Sorted {
    element: Vec<u8>,
    number: f64,
    text: Option<Vec<u8>>,
}

/// Sorts the first key, and stores the result in the second if the command says so.
pub(super) fn sort(
    locked: &mut Locked<'_, '_>,
    op: &SortOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    if op.reads_others() && locked.duty() != Duty::Any {
        let is_by = op.by.is_some_and(|by| by.contains(&b'*'));
        return Err(Refusal::Other(match is_by {
            true => "ERR BY option of SORT denied in cluster mode",
            false => "ERR GET option of SORT denied in cluster mode",
        }));
    }
    let mut list = elements(locked)?;
    let is_sorted = op.by.is_none_or(|by| by.contains(&b'*'));
    if !is_sorted && locked.elements(0).flatten().is_some_and(|view| view.kind() == Kind::Set) {
        // A set has no order of its own that scripts and STORE could keep.
        list.sort_by(|a, b| a.element.cmp(&b.element));
    }
    if !is_sorted && op.is_descending {
        list.reverse();
    } else if is_sorted {
        weigh(locked, op, &mut list)?;
        list.sort_by(|a, b| {
            let order = compare(a, b, op);
            if op.is_descending { order.reverse() } else { order }
        });
    }
    let skip = usize::try_from(op.offset).unwrap_or(0).min(list.len());
    let most = usize::try_from(op.count).unwrap_or(usize::MAX);
    let found = list[skip..].iter().take(most);
    let mut rows: Vec<Option<Vec<u8>>> = Vec::new();
    for one in found {
        let before = rows.len();
        for pattern in op.gets() {
            rows.push(look_up(locked, pattern, &one.element)?);
        }
        if rows.len() == before && op.gets().next().is_none() {
            rows.push(Some(one.element.clone()));
        }
    }
    if !op.is_stored {
        out.array(rows.len());
        rows.iter().for_each(|row| match row {
            Some(row) => out.bulk(row),
            None => out.null(),
        });
        return Ok(());
    }
    let (seed, len) = (locked.seed(), rows.len());
    let mut result = Collection::new(Kind::List, seed);
    rows.iter().for_each(|row| result.apply(&Edit::Put(row.as_deref().unwrap_or(b"")), seed));
    locked.at(1).replace(result)?;
    out.integer(len as i64);
    Ok(())
}

/// The elements of a list, set or sorted set, in the order that they have there.
fn elements(locked: &Locked<'_, '_>) -> Result<Vec<Sorted>, Refusal> {
    let view = match locked.elements(0) {
        None => return Ok(Vec::new()),
        Some(Some(view)) if !matches!(view.kind(), Kind::Hash | Kind::Stream) => view,
        Some(_) => return Err(Refusal::WrongType),
    };
    let is_scored = view.kind() == Kind::Sorted;
    let new = |element: &[u8]| {
        let name = if is_scored { member(element).name } else { element };
        Sorted { element: name.to_vec(), number: 0.0, text: None }
    };
    Ok(view.iter().map(new).collect())
}

/// Finds what the elements are sorted by.
fn weigh(locked: &Locked<'_, '_>, op: &SortOp<'_>, list: &mut [Sorted]) -> Done {
    for one in list {
        let weight = match op.by {
            Some(by) => look_up(locked, by, &one.element)?,
            None => Some(one.element.clone()),
        };
        match (op.is_alpha, weight) {
            (true, weight) => one.text = weight,
            (false, None) => {}
            (false, Some(weight)) => {
                let text = "ERR One or more scores can't be converted into double";
                // Adding zero turns -0 into 0, so that the two are equal.
                one.number = float(&weight).ok_or(Refusal::Other(text))? + 0.0;
            }
        }
    }
    Ok(())
}

fn compare(a: &Sorted, b: &Sorted, op: &SortOp<'_>) -> Ordering {
    match op.is_alpha {
        true => a.text.cmp(&b.text),
        false => a.number.total_cmp(&b.number).then_with(|| a.element.cmp(&b.element)),
    }
}

/// The string that a pattern names for an element: `#`, a key, or a field of a hash behind `->`.
fn look_up(
    locked: &Locked<'_, '_>,
    pattern: &[u8],
    element: &[u8],
) -> Result<Option<Vec<u8>>, Refusal> {
    if pattern == b"#" {
        return Ok(Some(element.to_vec()));
    }
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else { return Ok(None) };
    let arrow = pattern[star..].windows(2).position(|two| two == b"->").map(|at| star + at);
    let field = arrow.map(|at| &pattern[at + 2..]).filter(|field| !field.is_empty());
    let end = if field.is_some() { arrow.unwrap_or(pattern.len()) } else { pattern.len() };
    let name = [&pattern[..star], element, &pattern[star + 1..end]].concat();
    locked.look_up(&name, field).ok_or(Refusal::Other(
        "ERR SORT with BY or GET patterns cannot run here: the transaction or script has not \
         locked all keys",
    ))
}
