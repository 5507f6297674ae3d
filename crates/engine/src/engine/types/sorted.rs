//! Commands on sorted sets.

use super::draws::{self, Choice};
use super::lookup::NameMap;
use super::places::{limited, places_between};
use super::random::Dice;
use super::reply::reply_bytes;
use super::rows::Row;
use super::scan::scan;
use super::{Done, Refusal};
use crate::engine::execute::Target;
use crate::engine::listen::Names;
use crate::limits::commands::REPLY_NUMBER_BYTES;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number::float;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::{AddHow, RangeOp, SortedOp};
use values::{Edits, Kind, View, member};

/// Executes `op` and writes its reply.
pub(super) fn execute(at: &mut Target<'_>, op: &SortedOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    let kind = Kind::Sorted;
    match *op {
        SortedOp::Add { pairs, how } => add(at, pairs, how, out)?,
        SortedOp::IncrBy(by, name) => {
            let mut edits = Edits::new();
            let new = incremented(edits.find(at.look(kind)?, name), by)?;
            edits.score(name, new);
            at.change_as(&["zincr"], kind, &edits)?;
            out.double(new);
        }
        SortedOp::Remove(names) => out.integer(at.remove_named(kind, names, |_| true)?),
        SortedOp::Len => out.integer(at.read(kind)?.len() as i64),
        SortedOp::Score(name) => write_score(at.read(kind)?.score(name), out),
        SortedOp::Scores(names) => {
            let view = at.read(kind)?;
            out.array(names.len());
            names.iter().for_each(|name| write_score(view.score(name), out));
        }
        SortedOp::Rank { member, is_back, with_score } => {
            rank(at.read(kind)?, member, (is_back, with_score), out);
        }
        SortedOp::Count(ref between) => {
            out.integer(places_between(at.read(kind)?, between, false).len() as i64);
        }
        SortedOp::Range(ref op) => range(at, op, out)?,
        SortedOp::RemoveRange(ref between) => {
            let (places, mut edits) =
                (places_between(at.look(kind)?, between, false), Edits::new());
            if !places.is_empty() {
                edits.cut(places.start as u64, places.len() as u64);
            }
            at.change(kind, &edits)?;
            out.integer(places.len() as i64);
        }
        SortedOp::Pop { is_max, count } => match count {
            Some(count) => pop(at, is_max, count, Listed::Paired, out)?,
            None => pop(at, is_max, 1, Listed::Flat, out)?,
        },
        SortedOp::Random { count, with_scores, chance } => {
            let row = if with_scores { Row::Scored } else { Row::Member };
            let choice = Choice { row, dice: Dice::new(chance), live: None };
            draws::write(at, kind, count, choice, out)?;
        }
        SortedOp::Scan(ref op) => {
            let row = if op.is_bare { Row::Member } else { Row::Scored };
            scan(at, kind, op, row, out)?;
        }
    }
    Ok(())
}

fn write_score(score: Option<f64>, out: &mut dyn ReplyWriter) {
    match score {
        Some(score) => out.double(score),
        None => out.null(),
    }
}

fn incremented(old: Option<&[u8]>, by: f64) -> Result<f64, Refusal> {
    let new = old.map_or(by, |old| member(old).score + by);
    if new.is_nan() { Err(Refusal::Other(NAN_SCORE)) } else { Ok(new) }
}

const NAN_SCORE: &str = "ERR resulting score is not a number (NaN)";

/// ZADD.
fn add(at: &mut Target<'_>, pairs: Args<'_>, how: AddHow, out: &mut dyn ReplyWriter) -> Done {
    let (view, mut edits) = (at.look(Kind::Sorted)?, Edits::new());
    let (mut known, mut added, mut changed, mut result) = (NameMap::default(), 0, 0, None);
    for i in (0..pairs.len()).step_by(2) {
        let name = pairs.get(i + 1);
        let old = known.get(name).copied().or_else(|| Some(member(edits.find(view, name)?).score));
        if how.nx && old.is_some() || how.xx && old.is_none() {
            continue;
        }
        let mut new = float(pairs.get(i)).ok_or(Refusal::Other(errors::NOT_A_FLOAT))?;
        if let Some(old) = old.filter(|_| how.incr) {
            new += old;
            if new.is_nan() {
                return Err(Refusal::Other(NAN_SCORE));
            }
        }
        if old.is_some_and(|old| how.gt && new <= old || how.lt && new >= old) {
            continue;
        }
        result = Some(new);
        if old != Some(new) {
            edits.score(name, new);
            if pairs.len() > 2 {
                known.insert(name, new);
            }
            added += i64::from(old.is_none());
            changed += 1;
        }
    }
    at.change_as(if how.incr { &["zincr"] } else { &["zadd"] }, Kind::Sorted, &edits)?;
    match how.incr {
        true => write_score(result, out),
        false => out.integer(if how.ch { changed } else { added }),
    }
    Ok(())
}

/// ZRANK, ZREVRANK.
fn rank(
    view: View<'_>,
    name: &[u8],
    (is_back, with_score): (bool, bool),
    out: &mut dyn ReplyWriter,
) {
    let Some(place) = view.place_of(name) else {
        return if with_score { out.null_array() } else { out.null() };
    };
    if with_score {
        out.array(2);
    }
    out.integer(if is_back { view.len() - 1 - place } else { place } as i64);
    if with_score {
        write_score(view.score(name), out);
    }
}

/// ZRANGE.
fn range(at: &mut Target<'_>, op: &RangeOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    let places = limited(places_between(at.read(Kind::Sorted)?, &op.between, op.is_back), op);
    if op.with_scores {
        out.pairs(places.len());
    } else {
        out.array(places.len());
    }
    let row = if op.with_scores { Row::Scored } else { Row::Member };
    at.write_rows(places, op.is_back, row, out);
    Ok(())
}

/// How a reply lists the members that were taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listed {
    /// Names and scores in turn.
    Flat,
    /// Pairs in RESP3, flat in RESP2.
    Paired,
    /// Pairs in both, behind the name of the key.
    Nested,
}

/// The event of taking members from an end.
pub(super) fn popped(is_max: bool) -> Names {
    if is_max { &["zpopmax"] } else { &["zpopmin"] }
}

/// ZPOPMIN, ZPOPMAX, and ZMPOP on the key that it has chosen.
pub(super) fn pop(
    at: &mut Target<'_>,
    is_max: bool,
    count: u64,
    listed: Listed,
    out: &mut dyn ReplyWriter,
) -> Done {
    let view = at.look(Kind::Sorted)?;
    let count = usize::try_from(count).unwrap_or(usize::MAX).min(view.len());
    let start = if is_max { view.len() - count } else { 0 };
    let taken = view.iter_from(start).take(count);
    let _working = at.reserve(reply_bytes(taken, REPLY_NUMBER_BYTES))?;
    match listed {
        Listed::Flat => out.array(2 * count),
        Listed::Paired => out.pairs(count),
        Listed::Nested => {
            out.array(2);
            out.bulk(at.key.bytes);
            out.array(count);
        }
    }
    let mut write = |element: &[u8]| {
        let member = member(element);
        match listed {
            Listed::Flat => {}
            Listed::Paired => out.pair(),
            Listed::Nested => out.array(2),
        }
        out.bulk(member.name);
        out.double(member.score);
    };
    match is_max {
        true => view.last(count).for_each(&mut write),
        false => view.iter().take(count).for_each(&mut write),
    }
    let mut edits = Edits::new();
    if count > 0 {
        edits.cut(start as u64, count as u64);
    }
    at.change_as(popped(is_max), Kind::Sorted, &edits)
}
