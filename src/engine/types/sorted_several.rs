//! Commands on several sorted sets. Sets count as sorted sets whose scores are 1.

use super::places::{limited, places_between};
use super::{Done, Refusal, sorted};
use crate::command::Args;
use crate::command::parse::number::float;
use crate::command::reply::ReplyWriter;
use crate::command::types::{Aggregate, Combine, SeveralSorted};
use crate::engine::keys::Locked;
use std::collections::HashMap;
use values::{Collection, Edit, Kind, View, member, score_bytes};

/// Executes `op` and writes its reply.
pub(super) fn execute(
    locked: &mut Locked<'_, '_>,
    op: &SeveralSorted<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    match *op {
        SeveralSorted::StoreRange(ref op) => {
            let view = locked.look_all(1, Kind::Sorted)?[0];
            let places = limited(places_between(view, &op.between, op.is_back), op);
            let len = places.len();
            let (seed, mut result) = (locked.seed(), Collection::new(Kind::Sorted, locked.seed()));
            view.iter_from(places.start).take(len).for_each(|one| {
                result.apply(&Edit::Put(one), seed);
            });
            locked.at(0).replace(result)?;
            out.integer(len as i64);
        }
        SeveralSorted::Combine { how, is_stored, weights, aggregate, with_scores } => {
            let views = inputs(locked, usize::from(is_stored))?;
            let members = combine(&views, how, weights, aggregate);
            if !is_stored {
                write(&members, with_scores, out);
                return Ok(());
            }
            let (result, len) = (collected(locked.seed(), &members), members.len());
            locked.at(0).replace(result)?;
            out.integer(len as i64);
        }
        SeveralSorted::CountCommon { limit } => {
            let views = inputs(locked, 0)?;
            let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
            let smallest = views.iter().min_by_key(|view| view.len());
            let names =
                smallest.into_iter().flat_map(|view| view.iter().map(|one| name(*view, one)));
            let is_common = |name: &&[u8]| views.iter().all(|view| view.find(name).is_some());
            let common = names.filter(is_common).take(limit.unwrap_or(usize::MAX));
            out.integer(common.count() as i64);
        }
        SeveralSorted::Pop { is_max, count } => {
            for i in 0..locked.len() {
                if !locked.at(i).look(Kind::Sorted)?.is_empty() {
                    return pop_from(locked, i, is_max, count, out);
                }
            }
            out.null_array();
        }
    }
    Ok(())
}

/// Removes members and writes them behind the name of their key, as pairs in RESP2 too.
pub(super) fn pop_from(
    locked: &mut Locked<'_, '_>,
    i: usize,
    is_max: bool,
    count: u64,
    out: &mut dyn ReplyWriter,
) -> Done {
    let name = locked.name(i).to_vec();
    out.array(2);
    out.bulk(&name);
    sorted::pop(&mut locked.at(i), is_max, count, sorted::Listed::Nested, out)
}

/// The inputs from key `from` on: sorted sets, or sets.
fn inputs<'l>(locked: &'l Locked<'_, '_>, from: usize) -> Result<Vec<View<'l>>, Refusal> {
    (from..locked.len())
        .map(|i| match locked.elements(i) {
            None => Ok(View::empty(Kind::Sorted)),
            Some(Some(view)) if matches!(view.kind(), Kind::Sorted | Kind::Set) => Ok(view),
            Some(_) => Err(Refusal::WrongType),
        })
        .collect()
}

fn name<'a>(view: View<'_>, element: &'a [u8]) -> &'a [u8] {
    if view.kind() == Kind::Set { element } else { member(element).name }
}

fn score(view: View<'_>, element: &[u8]) -> f64 {
    if view.kind() == Kind::Set { 1.0 } else { member(element).score }
}

/// Members with their scores, in order.
fn combine<'a>(
    views: &[View<'a>],
    how: Combine,
    weights: Args<'_>,
    aggregate: Aggregate,
) -> Vec<(f64, &'a [u8])> {
    let mut scores: HashMap<&'a [u8], (f64, usize)> = HashMap::new();
    for (i, view) in views.iter().enumerate() {
        let weight = float(weights.get(i)).filter(|_| !weights.is_empty()).unwrap_or(1.0);
        for element in view.iter() {
            let (name, new) = (name(*view, element), score(*view, element));
            if how == Combine::Diff {
                match i {
                    0 => drop(scores.insert(name, (new, 1))),
                    _ => drop(scores.remove(name)),
                }
                continue;
            }
            // Zero times infinity counts as zero.
            let new = if (new * weight).is_nan() { 0.0 } else { new * weight };
            match scores.get_mut(name) {
                Some((old, seen)) => {
                    *old = joined(*old, new, aggregate);
                    *seen += 1;
                }
                None if how == Combine::Inter && i > 0 => {}
                None => drop(scores.insert(name, (new, 1))),
            }
        }
    }
    let wanted = if how == Combine::Inter { views.len() } else { 1 };
    let found = scores.into_iter().filter(|(_, (_, seen))| *seen >= wanted);
    let mut members: Vec<_> = found.map(|(name, (score, _))| (score, name)).collect();
    members.sort_unstable_by(|a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(b.1)));
    members
}

fn joined(a: f64, b: f64, aggregate: Aggregate) -> f64 {
    match aggregate {
        // Opposite infinities make zero.
        Aggregate::Sum if (a + b).is_nan() => 0.0,
        Aggregate::Sum => a + b,
        Aggregate::Min => a.min(b),
        Aggregate::Max => a.max(b),
    }
}

fn write(members: &[(f64, &[u8])], with_scores: bool, out: &mut dyn ReplyWriter) {
    match with_scores {
        true => out.pairs(members.len()),
        false => out.array(members.len()),
    }
    for (score, name) in members {
        if with_scores {
            out.pair();
        }
        out.bulk(name);
        if with_scores {
            out.double(*score);
        }
    }
}

fn collected(seed: u64, members: &[(f64, &[u8])]) -> Collection {
    let mut result = Collection::new(Kind::Sorted, seed);
    for (score, name) in members {
        result.apply(&Edit::Put(&[&score_bytes(*score)[..], name].concat()), seed);
    }
    result
}
