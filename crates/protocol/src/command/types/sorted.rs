//! Sorted sets.

use super::{ElementScan, SeveralOp, TypedOp, counted, element_scan, on_key, on_several};
use crate::command::parse::{Call, Parsed, keyword, number};
use crate::command::reply::errors;
use crate::command::{Args, Names};
use std::borrow::Cow;

/// An operation on one sorted set.
#[derive(Clone, Copy, Debug)]
pub enum SortedOp<'a> {
    /// ZADD: score, member, score, member …
    Add {
        /// The pairs; the scores are numbers.
        pairs: Args<'a>,
        /// Its options.
        how: AddHow,
    },
    /// ZINCRBY.
    IncrBy(f64, &'a [u8]),
    /// ZREM.
    Remove(Args<'a>),
    /// ZCARD.
    Len,
    /// ZSCORE.
    Score(&'a [u8]),
    /// ZMSCORE.
    Scores(Args<'a>),
    /// ZRANK, ZREVRANK.
    Rank {
        /// Which member.
        member: &'a [u8],
        /// Whether it is counted from the highest score.
        is_back: bool,
        /// WITHSCORE.
        with_score: bool,
    },
    /// ZCOUNT, ZLEXCOUNT.
    Count(Between<'a>),
    /// ZRANGE and its older forms.
    Range(RangeOp<'a>),
    /// ZREMRANGEBYRANK, ZREMRANGEBYSCORE, ZREMRANGEBYLEX.
    RemoveRange(Between<'a>),
    /// ZPOPMIN, ZPOPMAX.
    Pop {
        /// Whether the highest scores go first.
        is_max: bool,
        /// How many; `None`: one.
        count: Option<u64>,
    },
    /// ZRANDMEMBER, with a random number.
    Random {
        /// How many different ones; negative: how many, perhaps repeated.
        count: Option<i64>,
        /// WITHSCORES.
        with_scores: bool,
        /// A random number.
        chance: u64,
    },
    /// ZSCAN.
    Scan(ElementScan<'a>),
}

/// The options of ZADD.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AddHow {
    /// Only add members.
    pub nx: bool,
    /// Only change members.
    pub xx: bool,
    /// Only raise scores.
    pub gt: bool,
    /// Only lower scores.
    pub lt: bool,
    /// Return how many were added or changed.
    pub ch: bool,
    /// Add to the score, and return it.
    pub incr: bool,
}

/// What the bounds of a range refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By {
    /// Places.
    Rank,
    /// Scores.
    Score,
    /// The members themselves.
    Lex,
}

/// A part of a sorted set. The bounds were checked by the parser.
#[derive(Clone, Copy, Debug)]
pub struct Between<'a> {
    /// What the bounds refer to.
    pub by: By,
    /// The lower bound, as given.
    pub min: &'a [u8],
    /// The upper bound, as given.
    pub max: &'a [u8],
}

/// ZRANGE with its options.
#[derive(Clone, Copy, Debug)]
pub struct RangeOp<'a> {
    /// Which part.
    pub between: Between<'a>,
    /// REV.
    pub is_back: bool,
    /// WITHSCORES.
    pub with_scores: bool,
    /// LIMIT: how many to skip, and how many to return if that is not negative.
    pub limit: (i32, i32),
}

/// An operation on several sorted sets.
#[derive(Clone, Copy, Debug)]
pub enum SeveralSorted<'a> {
    /// ZRANGESTORE from the second key to the first.
    StoreRange(RangeOp<'a>),
    /// ZUNION, ZINTER, ZDIFF and their STORE forms, for which the first key is the destination.
    Combine {
        /// How.
        how: super::Combine,
        /// Whether the result is stored.
        is_stored: bool,
        /// WEIGHTS; none: all are 1.
        weights: Args<'a>,
        /// How the scores of a member become one.
        aggregate: Aggregate,
        /// WITHSCORES.
        with_scores: bool,
    },
    /// ZINTERCARD.
    CountCommon {
        /// Count no further than this; 0: no limit.
        limit: u64,
    },
    /// ZMPOP from the first sorted set that has members.
    Pop {
        /// Whether the highest scores go first.
        is_max: bool,
        /// How many.
        count: u64,
    },
}

/// How the scores of a member in several sorted sets become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregate {
    /// Their sum.
    Sum,
    /// The lowest.
    Min,
    /// The highest.
    Max,
    /// The sum of the weights of the sets that contain the member.
    Count,
}

type Refused = Cow<'static, str>;

/// A bound by score: the score, and whether it is excluded.
pub fn score_bound(text: &[u8]) -> Option<(f64, bool)> {
    let (digits, is_excluded) = text.strip_prefix(b"(").map_or((text, false), |rest| (rest, true));
    let score = if digits.is_empty() { 0.0 } else { number::saturating_float(digits)? };
    Some((score, is_excluded))
}

/// A bound by member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LexBound<'a> {
    /// Before all members.
    Min,
    /// Behind all members.
    Max,
    /// This member, included.
    With(&'a [u8]),
    /// This member, excluded.
    Without(&'a [u8]),
}

/// Parses a bound by member.
pub fn lex_bound(text: &[u8]) -> Option<LexBound<'_>> {
    match text {
        b"-" => Some(LexBound::Min),
        b"+" => Some(LexBound::Max),
        [b'[', rest @ ..] => Some(LexBound::With(rest)),
        [b'(', rest @ ..] => Some(LexBound::Without(rest)),
        _ => None,
    }
}

fn between<'a>(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Between<'a>, Refused> {
    let bounds = [min, max];
    match by {
        By::Rank if bounds.iter().any(|bound| number::integer(bound).is_none()) => {
            Err(errors::NOT_AN_INTEGER.into())
        }
        By::Score if bounds.iter().any(|bound| score_bound(bound).is_none()) => {
            Err("ERR min or max is not a float".into())
        }
        By::Lex if bounds.iter().any(|bound| lex_bound(bound).is_none()) => {
            Err("ERR min or max not valid string range item".into())
        }
        By::Rank | By::Score | By::Lex => Ok(Between { by, min, max }),
    }
}

fn sorted<'a>(call: Call<'a>, op: SortedOp<'a>) -> Parsed<'a> {
    on_key(call, TypedOp::Sorted(op))
}

fn float(text: &[u8]) -> Result<f64, Refused> {
    number::float(text).ok_or(errors::NOT_A_FLOAT.into())
}

pub(in crate::command) fn zadd(call: Call<'_>) -> Parsed<'_> {
    let (args, mut how, mut i) = (call.args, AddHow::default(), 2);
    while i < args.len() {
        match keyword(args.get(i)).as_slice() {
            b"nx" => how.nx = true,
            b"xx" => how.xx = true,
            b"gt" => how.gt = true,
            b"lt" => how.lt = true,
            b"ch" => how.ch = true,
            b"incr" => how.incr = true,
            _ => break,
        }
        i += 1;
    }
    let pairs = args.from(i);
    if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
        return Err(errors::SYNTAX.into());
    }
    if how.nx && how.xx {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    }
    if [how.gt, how.lt, how.nx].iter().filter(|given| **given).count() > 1 {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    }
    if how.incr && pairs.len() > 2 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    for i in (0..pairs.len()).step_by(2) {
        float(pairs.get(i))?;
    }
    sorted(call, SortedOp::Add { pairs, how })
}

pub(in crate::command) fn zincrby(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::IncrBy(float(call.args.get(2))?, call.args.get(3)))
}

pub(in crate::command) fn zrem(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::Remove(call.args.from(2)))
}

pub(in crate::command) fn zcard(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::Len)
}

pub(in crate::command) fn zscore(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::Score(call.args.get(2)))
}

pub(in crate::command) fn zmscore(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::Scores(call.args.from(2)))
}

fn rank(call: Call<'_>, is_back: bool) -> Parsed<'_> {
    let with_score = match call.args.len() {
        3 => false,
        4 if call.args.get(3).eq_ignore_ascii_case(b"withscore") => true,
        4 => return Err(errors::SYNTAX.into()),
        _ => return Err(call.wrong_number()),
    };
    sorted(call, SortedOp::Rank { member: call.args.get(2), is_back, with_score })
}

pub(in crate::command) fn zrank(call: Call<'_>) -> Parsed<'_> {
    rank(call, false)
}

pub(in crate::command) fn zrevrank(call: Call<'_>) -> Parsed<'_> {
    rank(call, true)
}

pub(in crate::command) fn zcount(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::Count(between(By::Score, call.args.get(2), call.args.get(3))?))
}

pub(in crate::command) fn zlexcount(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::Count(between(By::Lex, call.args.get(2), call.args.get(3))?))
}

fn remove_range(call: Call<'_>, by: By) -> Parsed<'_> {
    sorted(call, SortedOp::RemoveRange(between(by, call.args.get(2), call.args.get(3))?))
}

pub(in crate::command) fn zremrangebyrank(call: Call<'_>) -> Parsed<'_> {
    remove_range(call, By::Rank)
}

pub(in crate::command) fn zremrangebyscore(call: Call<'_>) -> Parsed<'_> {
    remove_range(call, By::Score)
}

pub(in crate::command) fn zremrangebylex(call: Call<'_>) -> Parsed<'_> {
    remove_range(call, By::Lex)
}

/// The range of ZRANGE or ZRANGESTORE, whose bounds begin at argument `at`. The older commands
/// have fixed `by` and `is_back`.
fn range(
    args: Args<'_>,
    at: usize,
    fixed: Option<(By, bool)>,
    may_score: bool,
) -> Result<RangeOp<'_>, Refused> {
    let (mut by, mut is_back) = fixed.unwrap_or((By::Rank, false));
    let (mut with_scores, mut limit, mut i) = (false, None, at + 2);
    while i < args.len() {
        match keyword(args.get(i)).as_slice() {
            b"withscores" if may_score => with_scores = true,
            b"limit" if i + 2 < args.len() => {
                let part = |i| number::integer(args.get(i)).ok_or(errors::NOT_AN_INTEGER);
                let clamped = |n: i64| n.clamp(i32::MIN.into(), i32::MAX.into()) as i32;
                limit = Some((clamped(part(i + 1)?), clamped(part(i + 2)?)));
                i += 2;
            }
            b"byscore" if fixed.is_none() => by = By::Score,
            b"bylex" if fixed.is_none() => by = By::Lex,
            b"rev" if fixed.is_none() => is_back = true,
            _ => return Err(errors::SYNTAX.into()),
        }
        i += 1;
    }
    // A count of -1 means no limit, and Redis then ignores the offset.
    if by == By::Rank && limit.take().is_some_and(|(_, count)| count != -1) {
        return Err(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE \
                    or BYLEX"
                .into(),
        );
    }
    if with_scores && by == By::Lex {
        return Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX".into());
    }
    let (mut min, mut max) = (args.get(at), args.get(at + 1));
    if is_back && by != By::Rank {
        std::mem::swap(&mut min, &mut max);
    }
    let between = between(by, min, max)?;
    Ok(RangeOp { between, is_back, with_scores, limit: limit.unwrap_or((0, -1)) })
}

pub(in crate::command) fn zrange(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::Range(range(call.args, 2, None, true)?))
}

fn old_range(call: Call<'_>, by: By, is_back: bool) -> Parsed<'_> {
    sorted(call, SortedOp::Range(range(call.args, 2, Some((by, is_back)), true)?))
}

pub(in crate::command) fn zrevrange(call: Call<'_>) -> Parsed<'_> {
    old_range(call, By::Rank, true)
}

pub(in crate::command) fn zrangebyscore(call: Call<'_>) -> Parsed<'_> {
    old_range(call, By::Score, false)
}

pub(in crate::command) fn zrevrangebyscore(call: Call<'_>) -> Parsed<'_> {
    old_range(call, By::Score, true)
}

pub(in crate::command) fn zrangebylex(call: Call<'_>) -> Parsed<'_> {
    old_range(call, By::Lex, false)
}

pub(in crate::command) fn zrevrangebylex(call: Call<'_>) -> Parsed<'_> {
    old_range(call, By::Lex, true)
}

pub(in crate::command) fn zrangestore(call: Call<'_>) -> Parsed<'_> {
    let op = SeveralSorted::StoreRange(range(call.args, 3, None, false)?);
    let names = Names { first: Some(call.args.get(1)), words: call.args.from(2).take(1) };
    on_several(names, SeveralOp::Sorted(op))
}

fn pop(call: Call<'_>, is_max: bool) -> Parsed<'_> {
    let count = match call.args.len() {
        2 => None,
        3 => Some(super::sets::positive(call, 2)?),
        _ => return Err(errors::SYNTAX.into()),
    };
    sorted(call, SortedOp::Pop { is_max, count })
}

pub(in crate::command) fn zpopmin(call: Call<'_>) -> Parsed<'_> {
    pop(call, false)
}

pub(in crate::command) fn zpopmax(call: Call<'_>) -> Parsed<'_> {
    pop(call, true)
}

/// MIN or MAX: whether it is MAX.
pub(in crate::command) fn is_max(word: &[u8]) -> Result<bool, Refused> {
    match word {
        word if word.eq_ignore_ascii_case(b"min") => Ok(false),
        word if word.eq_ignore_ascii_case(b"max") => Ok(true),
        _ => Err(errors::SYNTAX.into()),
    }
}

pub(in crate::command) fn zmpop(call: Call<'_>) -> Parsed<'_> {
    let (words, rest) = counted(call, 1)?;
    let (is_max, count) = (is_max(rest.get(0))?, super::pop_count(rest.from(1))?);
    let names = Names { first: None, words };
    on_several(names, SeveralOp::Sorted(SeveralSorted::Pop { is_max, count }))
}

pub(in crate::command) fn zrandmember(call: Call<'_>) -> Parsed<'_> {
    let (count, with_scores) = super::random_options(call, b"withscores")?;
    sorted(call, SortedOp::Random { count, with_scores, chance: call.chance })
}

pub(in crate::command) fn zscan(call: Call<'_>) -> Parsed<'_> {
    sorted(call, SortedOp::Scan(element_scan(call, Some(b"noscores"))?))
}

/// Refuses a number of keys, which is argument `at`, below 1.
fn needs_key(call: Call<'_>, at: usize) -> Result<(), Refused> {
    if call.integer(at)? < 1 {
        let name = call.spec.name;
        return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
    }
    Ok(())
}

fn combine(call: Call<'_>, how: super::Combine, is_stored: bool) -> Parsed<'_> {
    let at = 1 + usize::from(is_stored);
    needs_key(call, at)?;
    let (words, rest) = counted(call, at)?;
    let (mut weights, mut aggregate) = (rest.take(0), Aggregate::Sum);
    let (mut with_scores, mut i) = (false, 0);
    let may_aggregate = how != super::Combine::Diff;
    while i < rest.len() {
        match keyword(rest.get(i)).as_slice() {
            b"weights" if may_aggregate && i + words.len() < rest.len() => {
                weights = rest.from(i + 1).take(words.len());
                if weights.iter().any(|weight| number::float(weight).is_none()) {
                    return Err("ERR weight value is not a float".into());
                }
                i += words.len();
            }
            b"aggregate" if may_aggregate && i + 1 < rest.len() => {
                aggregate = match keyword(rest.get(i + 1)).as_slice() {
                    b"sum" => Aggregate::Sum,
                    b"min" => Aggregate::Min,
                    b"max" => Aggregate::Max,
                    b"count" => Aggregate::Count,
                    _ => return Err(errors::SYNTAX.into()),
                };
                i += 1;
            }
            b"withscores" if !is_stored => with_scores = true,
            _ => return Err(errors::SYNTAX.into()),
        }
        i += 1;
    }
    let op = SeveralSorted::Combine { how, is_stored, weights, aggregate, with_scores };
    let first = is_stored.then(|| call.args.get(1));
    on_several(Names { first, words }, SeveralOp::Sorted(op))
}

pub(in crate::command) fn zunion(call: Call<'_>) -> Parsed<'_> {
    combine(call, super::Combine::Union, false)
}

pub(in crate::command) fn zunionstore(call: Call<'_>) -> Parsed<'_> {
    combine(call, super::Combine::Union, true)
}

pub(in crate::command) fn zinter(call: Call<'_>) -> Parsed<'_> {
    combine(call, super::Combine::Inter, false)
}

pub(in crate::command) fn zinterstore(call: Call<'_>) -> Parsed<'_> {
    combine(call, super::Combine::Inter, true)
}

pub(in crate::command) fn zdiff(call: Call<'_>) -> Parsed<'_> {
    combine(call, super::Combine::Diff, false)
}

pub(in crate::command) fn zdiffstore(call: Call<'_>) -> Parsed<'_> {
    combine(call, super::Combine::Diff, true)
}

pub(in crate::command) fn zintercard(call: Call<'_>) -> Parsed<'_> {
    needs_key(call, 1)?;
    let (words, rest) = counted(call, 1)?;
    let limit = super::limit_of(rest)?;
    let op = SeveralOp::Sorted(SeveralSorted::CountCommon { limit });
    on_several(Names { first: None, words }, op)
}
