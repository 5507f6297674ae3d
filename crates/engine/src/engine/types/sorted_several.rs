//! Commands on several sorted sets. Sets count as sorted sets whose scores are 1.

use super::lookup::{Finder, common, difference, name, reserve_names, union_table};
use super::places::{limited, places_between};
use super::results::{built, collected};
use super::selection::{self, Extent, ResultBytes};
use super::{Done, Refusal, sorted};
use crate::engine::keys::Locked;
use crate::engine::{Full, Working};
use crate::limits::commands::REPLY_NUMBER_BYTES;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number::float;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::{Aggregate, Combine, SeveralSorted};
use values::{Kind, View, member};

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
            let (mut working, list_bytes) = (locked.working(0)?, len * size_of::<&[u8]>());
            if selection::is_many(len) {
                let measure = || Extent::of(view.iter_from(places.start).take(len));
                let need = |all| list_bytes + working.results.building_bytes(Kind::Sorted, all);
                selection::check(&working, Extent::whole(view), &measure, &need)?;
            }
            working.add(list_bytes)?;
            let mut elements = Vec::with_capacity(len);
            elements.extend(view.iter_from(places.start).take(len));
            let result = built(Kind::Sorted, elements, locked.seed(), working)?;
            locked.at(0).replace(result)?;
            out.integer(len as i64);
        }
        SeveralSorted::Combine { how, is_stored, weights, aggregate, with_scores } => {
            let views = inputs(locked, usize::from(is_stored))?;
            let mut working = locked.working(0)?;
            let (results, more) = (working.results, usize::from(with_scores) * REPLY_NUMBER_BYTES);
            let result_bytes = |names| match is_stored {
                true => results.collected_bytes(names),
                false => results.required_for_reply(names, more),
            };
            let members = combine(&views, how, (weights, aggregate), &result_bytes, &mut working)?;
            if !is_stored {
                working.add(Extent::of(members.iter().map(|member| member.1)).reply_bytes(more))?;
                write(&members, with_scores, out);
                return Ok(());
            }
            let len = members.len();
            let result = collected(locked.seed(), members.iter().copied(), &mut working)?;
            drop((members, working));
            locked.at(0).replace(result)?;
            out.integer(len as i64);
        }
        SeveralSorted::CountCommon { limit } => {
            let views = inputs(locked, 0)?;
            let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
            out.integer(common(&views, limit.unwrap_or(usize::MAX)).count() as i64);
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

fn score(view: View<'_>, element: &[u8]) -> f64 {
    if view.kind() == Kind::Set { 1.0 } else { member(element).score }
}

/// A member behind its score.
type Member<'a> = (f64, &'a [u8]);
type Members<'a> = Vec<Member<'a>>;

/// An input of a union or an intersection.
#[derive(Clone, Copy)]
struct Weighted<'a> {
    view: View<'a>,
    weight: f64,
}

impl Weighted<'_> {
    /// What an element contributes to the score of its member. Zero times infinity is NaN.
    fn score(self, element: &[u8], aggregate: Aggregate) -> f64 {
        match aggregate {
            Aggregate::Count => self.weight,
            Aggregate::Sum | Aggregate::Min | Aggregate::Max => {
                score(self.view, element) * self.weight
            }
        }
    }
}

/// Members with their scores, in order.
fn combine<'a>(
    views: &[View<'a>],
    how: Combine,
    (weights, aggregate): (Args<'_>, Aggregate),
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<Members<'a>, Full> {
    let mut members = match how {
        Combine::Union => union(views, (weights, aggregate), result, working),
        Combine::Inter => intersection(&smallest_first(views, weights), aggregate, result, working),
        Combine::Diff => only_in_first(views, result, working),
    }?;
    // Adding zero turns -0 into 0, so that the two are equal.
    members.sort_unstable_by(|a, b| (a.0 + 0.0).total_cmp(&(b.0 + 0.0)).then_with(|| a.1.cmp(b.1)));
    Ok(members)
}

/// The inputs in the order in which Redis adds their scores, which decides how sums are rounded.
fn smallest_first<'a>(views: &[View<'a>], weights: Args<'_>) -> Vec<Weighted<'a>> {
    let weights = weights.iter().filter_map(float).chain(std::iter::repeat(1.0));
    let mut inputs: Vec<_> =
        views.iter().zip(weights).map(|(&view, weight)| Weighted { view, weight }).collect();
    inputs.sort_by_key(|input| input.view.len());
    inputs
}

fn union<'a>(
    views: &[View<'a>],
    (weights, aggregate): (Args<'_>, Aggregate),
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<Members<'a>, Full> {
    let mut indexes = union_table::<usize, Member<'a>>(views, result, working)?;
    let mut members = Members::new();
    for input in smallest_first(views, weights) {
        for element in input.view.iter() {
            let new = zero_if_nan(input.score(element, aggregate));
            let name = name(input.view, element);
            reserve_names(&mut indexes, 1, working)?;
            let index = *indexes.entry(name).or_insert(members.len());
            match members.get_mut(index) {
                Some((old, _)) => *old = joined(*old, new, aggregate),
                None => working.push(&mut members, (new, name))?,
            }
        }
    }
    Ok(members)
}

fn intersection<'a>(
    inputs: &[Weighted<'a>],
    aggregate: Aggregate,
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<Members<'a>, Full> {
    let Some((first, others)) = inputs.split_first() else { return Ok(Vec::new()) };
    let common = || {
        let mut finders = Finder::all(others.iter().map(|other| other.view), first.view.len());
        first.view.iter().filter_map(move |element| {
            let name = name(first.view, element);
            let mut score = zero_if_nan(first.score(element, aggregate));
            for (other, finder) in others.iter().zip(&mut finders) {
                score = joined(score, other.score(finder.find(name)?, aggregate), aggregate);
            }
            Some((score, name))
        })
    };
    let size = (|| Extent::whole(first.view), |member: &Member<'_>| member.1.len());
    selection::collect(common, size, result, working)
}

fn only_in_first<'a>(
    views: &[View<'a>],
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<Members<'a>, Full> {
    let Some((&first, others)) = views.split_first() else { return Ok(Vec::new()) };
    let list_bytes = |len: usize| len * size_of::<Member<'_>>();
    let elements = difference(first, others, &|all| list_bytes(all.len) + result(all), working)?;
    working.add(list_bytes(elements.len()))?;
    Ok(elements.into_iter().map(|element| (score(first, element), name(first, element))).collect())
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn joined(old: f64, new: f64, aggregate: Aggregate) -> f64 {
    match aggregate {
        // Opposite infinities make zero.
        Aggregate::Sum | Aggregate::Count => zero_if_nan(old + new),
        Aggregate::Min if new < old => new,
        Aggregate::Max if new > old => new,
        Aggregate::Min | Aggregate::Max => old,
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
