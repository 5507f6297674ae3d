//! Operations on collections, one file a family: the enum, and the parsers that make it.

pub(in crate::command) mod bits;
pub mod bloom;
pub(in crate::command) mod conditional;
pub(in crate::command) mod field_expiry;
pub(in crate::command) mod geo;
pub(in crate::command) mod hashes;
pub mod json;
pub(in crate::command) mod lists;
pub(in crate::command) mod serialised;
pub(in crate::command) mod sets;
pub(in crate::command) mod sketches;
pub(in crate::command) mod sorted;
pub(in crate::command) mod sorting;
pub mod streams;
pub(in crate::command) mod waiting;

pub use bits::{BitRange, BitsOp, BitwiseOp, FieldAt, FieldOp, Overflow, field_op};
pub use conditional::{Compare, ConditionalOp};
pub use geo::{Centre, GeoOp, LATITUDE_MAX, LONGITUDE_MAX, Search, SearchArgs, Shape};
pub use hashes::{FieldExpiry, HashOp};
pub use lists::{End, FindOp, ListsOp, SeveralLists};
pub use serialised::{RestoreOp, SerialisedOp};
pub use sets::{Combine, SetsOp, SeveralSets};
pub use sketches::{SketchAdd, SketchesOp};
pub use sorted::{
    AddHow, Aggregate, Between, By, LexBound, RangeOp, SeveralSorted, SortedOp, lex_bound,
    score_bound,
};
pub use sorting::SortOp;
pub use streams::{SeveralStreams, StreamCommand, StreamOp};
pub use waiting::{Take, WaitOp};

use super::parse::{Action, Call, Parsed, keyword, number};
use super::reply::errors;
use super::{Args, Command, KeyOp, KeysOp, Names};
use std::borrow::Cow;

/// An operation on one collection.
#[derive(Clone, Copy, Debug)]
pub enum TypedOp<'a> {
    /// A hash.
    Hash(HashOp<'a>),
    /// A set.
    Set(SetsOp<'a>),
    /// A list.
    List(ListsOp<'a>),
    /// A sorted set.
    Sorted(SortedOp<'a>),
    /// The bits of a string.
    Bits(BitsOp<'a>),
    /// Positions.
    Geo(GeoOp<'a>),
    /// A comparison with the value of a string.
    Conditional(ConditionalOp<'a>),
    /// A HyperLogLog.
    Sketch(SketchAdd<'a>),
    /// A stream.
    Stream(StreamOp<'a>),
    /// A whole value of any type.
    Serialised(SerialisedOp<'a>),
    /// A JSON document.
    Json(json::JsonOp<'a>),
    /// A Bloom filter.
    Bloom(bloom::BloomOp<'a>),
}

/// An operation on several collections, whose keys are given apart. It is atomic on a node.
#[derive(Clone, Copy, Debug)]
pub enum SeveralOp<'a> {
    /// Sets.
    Sets(SeveralSets<'a>),
    /// Lists.
    Lists(SeveralLists),
    /// Sorted sets.
    Sorted(SeveralSorted<'a>),
    /// BITOP.
    Bits(BitwiseOp),
    /// A search for positions whose result is stored.
    Geo(SearchArgs<'a>),
    /// HyperLogLogs.
    Sketches(SketchesOp),
    /// A command that waits for elements.
    Wait(WaitOp),
    /// SORT.
    Sort(SortOp<'a>),
    /// Streams.
    Streams(SeveralStreams<'a>),
    /// JSON documents.
    Json(json::SeveralJson<'a>),
}

/// HSCAN, SSCAN and ZSCAN.
#[derive(Clone, Copy, Debug)]
pub struct ElementScan<'a> {
    /// Cursor of the previous reply; 0 at the start.
    pub cursor: u64,
    /// MATCH.
    pub pattern: Option<&'a [u8]>,
    /// COUNT, at least 1.
    pub count: u32,
    /// NOVALUES of HSCAN, NOSCORES of ZSCAN.
    pub is_bare: bool,
}

/// An operation on the collection that the first argument names.
fn on_key<'a>(call: Call<'a>, op: TypedOp<'a>) -> Parsed<'a> {
    Ok(Action::Data(Command::Key(call.args.get(1), KeyOp::Typed(op))))
}

fn on_several<'a>(names: Names<'a>, op: SeveralOp<'a>) -> Parsed<'a> {
    Ok(Action::Data(Command::Keys(KeysOp::Typed(names, op))))
}

/// The keys behind their number, which is argument `i`, and what follows them.
fn counted<'a>(call: Call<'a>, i: usize) -> Result<(Args<'a>, Args<'a>), Cow<'static, str>> {
    let count = number::integer(call.args.get(i)).filter(|count| *count > 0);
    let count = count.ok_or("ERR numkeys should be greater than 0")?;
    let rest = call.args.from(i + 1);
    match usize::try_from(count) {
        Ok(count) if count <= rest.len() => Ok((rest.take(count), rest.from(count))),
        _ => Err(errors::SYNTAX.into()),
    }
}

/// The LIMIT of SINTERCARD and ZINTERCARD.
fn limit_of(rest: Args<'_>) -> Result<u64, Cow<'static, str>> {
    let mut limit = 0;
    for i in (0..rest.len()).step_by(2) {
        if i + 1 == rest.len() || !rest.get(i).eq_ignore_ascii_case(b"limit") {
            return Err(errors::SYNTAX.into());
        }
        let given = number::integer(rest.get(i + 1)).and_then(|limit| u64::try_from(limit).ok());
        limit = given.ok_or("ERR LIMIT can't be negative")?;
    }
    Ok(limit)
}

/// The COUNT of LMPOP and ZMPOP.
fn pop_count(rest: Args<'_>) -> Result<u64, Cow<'static, str>> {
    match rest.len() {
        0 => Ok(1),
        2 if rest.get(0).eq_ignore_ascii_case(b"count") => number::integer(rest.get(1))
            .and_then(|count| u64::try_from(count).ok())
            .filter(|count| *count > 0)
            .ok_or("ERR count should be greater than 0".into()),
        _ => Err(errors::SYNTAX.into()),
    }
}

/// The options of HRANDFIELD and ZRANDMEMBER: a count, and whether the word follows.
fn random_options(call: Call<'_>, word: &[u8]) -> Result<(Option<i64>, bool), Cow<'static, str>> {
    if call.args.len() == 2 {
        return Ok((None, false));
    }
    let count = random_count(call, 2)?;
    match call.args.len() {
        3 => Ok((Some(count), false)),
        4 if call.args.get(3).eq_ignore_ascii_case(word) => match count.checked_mul(2) {
            Some(_) => Ok((Some(count), true)),
            None => Err("ERR value is out of range".into()),
        },
        _ => Err(errors::SYNTAX.into()),
    }
}

/// The error for the smallest integer, where the sign of an argument has a meaning of its own.
const NOT_NEGATABLE: &str = "ERR value is out of range, value must between -9223372036854775807 \
     and 9223372036854775807";

/// Most elements that a command chooses with repetitions.
const RANDOM_COUNT_MAX: i64 = 10_000_000;

/// Argument `i` as the number of elements to choose at random.
fn random_count(call: Call<'_>, i: usize) -> Result<i64, Cow<'static, str>> {
    match call.integer(i)? {
        i64::MIN => Err(NOT_NEGATABLE.into()),
        count if count < -RANDOM_COUNT_MAX => Err("ERR value is out of range".into()),
        count => Ok(count),
    }
}

pub(in crate::command) const NOVALUES_ONLY_IN_HSCAN: &str =
    "ERR NOVALUES option can only be used in HSCAN";

/// The arguments of HSCAN, SSCAN and ZSCAN. `names_only` is the option that omits values or scores.
fn element_scan<'a>(
    call: Call<'a>,
    names_only: Option<&[u8]>,
) -> Result<ElementScan<'a>, Cow<'static, str>> {
    let args = call.args;
    let cursor = std::str::from_utf8(args.get(2)).ok().and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or("ERR invalid cursor")?;
    let mut scan = ElementScan { cursor, pattern: None, count: 10, is_bare: false };
    let mut i = 3;
    while i < args.len() {
        let (word, has_value) = (keyword(args.get(i)), i + 1 < args.len());
        match word.as_slice() {
            b"match" if has_value => scan.pattern = Some(args.get(i + 1)),
            b"count" if has_value => match call.integer(i + 1)? {
                ..1 => return Err(errors::SYNTAX.into()),
                count => scan.count = u32::try_from(count).unwrap_or(u32::MAX),
            },
            word if Some(word) == names_only => {
                scan.is_bare = true;
                i += 1;
                continue;
            }
            b"novalues" => return Err(NOVALUES_ONLY_IN_HSCAN.into()),
            _ => return Err(errors::SYNTAX.into()),
        }
        i += 2;
    }
    Ok(scan)
}
