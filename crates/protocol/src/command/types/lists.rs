//! Lists.

use super::{SeveralOp, TypedOp, counted, on_key, on_several};
use crate::command::parse::{Call, Parsed, keyword};
use crate::command::reply::errors;
use crate::command::{Args, Names};
use std::borrow::Cow;

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The head.
    Left,
    /// The tail.
    Right,
}

/// An operation on one list.
#[derive(Clone, Copy, Debug)]
pub enum ListsOp<'a> {
    /// LPUSH, RPUSH, LPUSHX, RPUSHX.
    Push {
        /// The values, in the order in which they are added.
        values: Args<'a>,
        /// Where.
        end: End,
        /// Whether only an existing list is changed.
        if_present: bool,
    },
    /// LPOP, RPOP.
    Pop {
        /// From where.
        end: End,
        /// How many; `None`: one, which is the reply itself.
        count: Option<u64>,
    },
    /// LLEN.
    Len,
    /// LRANGE: bounds as given, negative counts from the end.
    Range(i64, i64),
    /// LINDEX.
    Index(i64),
    /// LSET.
    Set(i64, &'a [u8]),
    /// LINSERT.
    Insert {
        /// Whether the value goes before the pivot.
        is_before: bool,
        /// The value looked for, and the new one.
        words: Args<'a>,
    },
    /// LREM.
    Remove {
        /// How many, from the tail if negative; 0: all.
        count: i64,
        /// Which value.
        value: &'a [u8],
    },
    /// LTRIM.
    Trim(i64, i64),
    /// LPOS.
    Find(FindOp<'a>),
    /// LINDEX or LSET with an index that is no integer. A missing key or a wrong type is reported
    /// before that.
    InvalidIndex {
        /// LSET.
        is_write: bool,
    },
}

/// LPOS with its options.
#[derive(Clone, Copy, Debug)]
pub struct FindOp<'a> {
    /// Which value.
    pub value: &'a [u8],
    /// Which match is the first; negative: from the tail. Never 0.
    pub rank: i64,
    /// How many matches, 0: all; `None`: one, which is the reply itself.
    pub count: Option<u64>,
    /// How many elements to compare; 0: all.
    pub compared_max: u64,
}

/// An operation on several lists.
#[derive(Clone, Copy, Debug)]
pub enum SeveralLists {
    /// LMOVE, RPOPLPUSH from the first key to the second.
    Move {
        /// From which end.
        from: End,
        /// To which end.
        to: End,
    },
    /// LMPOP from the first list that has elements.
    Pop {
        /// From which end.
        end: End,
        /// How many.
        count: u64,
    },
}

fn list<'a>(call: Call<'a>, op: ListsOp<'a>) -> Parsed<'a> {
    on_key(call, TypedOp::List(op))
}

fn push(call: Call<'_>, end: End, if_present: bool) -> Parsed<'_> {
    list(call, ListsOp::Push { values: call.args.from(2), end, if_present })
}

pub(in crate::command) fn lpush(call: Call<'_>) -> Parsed<'_> {
    push(call, End::Left, false)
}

pub(in crate::command) fn rpush(call: Call<'_>) -> Parsed<'_> {
    push(call, End::Right, false)
}

pub(in crate::command) fn lpushx(call: Call<'_>) -> Parsed<'_> {
    push(call, End::Left, true)
}

pub(in crate::command) fn rpushx(call: Call<'_>) -> Parsed<'_> {
    push(call, End::Right, true)
}

fn pop(call: Call<'_>, end: End) -> Parsed<'_> {
    let count = match call.args.len() {
        2 => None,
        3 => Some(super::sets::positive(call, 2)?),
        _ => return Err(call.wrong_number()),
    };
    list(call, ListsOp::Pop { end, count })
}

pub(in crate::command) fn lpop(call: Call<'_>) -> Parsed<'_> {
    pop(call, End::Left)
}

pub(in crate::command) fn rpop(call: Call<'_>) -> Parsed<'_> {
    pop(call, End::Right)
}

pub(in crate::command) fn llen(call: Call<'_>) -> Parsed<'_> {
    list(call, ListsOp::Len)
}

pub(in crate::command) fn lrange(call: Call<'_>) -> Parsed<'_> {
    list(call, ListsOp::Range(call.integer(2)?, call.integer(3)?))
}

pub(in crate::command) fn lindex(call: Call<'_>) -> Parsed<'_> {
    list(call, call.integer(2).map_or(ListsOp::InvalidIndex { is_write: false }, ListsOp::Index))
}

pub(in crate::command) fn lset(call: Call<'_>) -> Parsed<'_> {
    let set = |index| ListsOp::Set(index, call.args.get(3));
    list(call, call.integer(2).map_or(ListsOp::InvalidIndex { is_write: true }, set))
}

pub(in crate::command) fn linsert(call: Call<'_>) -> Parsed<'_> {
    let is_before = match call.args.get(2) {
        word if word.eq_ignore_ascii_case(b"before") => true,
        word if word.eq_ignore_ascii_case(b"after") => false,
        _ => return Err(errors::SYNTAX.into()),
    };
    list(call, ListsOp::Insert { is_before, words: call.args.from(3) })
}

pub(in crate::command) fn lrem(call: Call<'_>) -> Parsed<'_> {
    match call.integer(2)? {
        i64::MIN => Err(super::NOT_NEGATABLE.into()),
        count => list(call, ListsOp::Remove { count, value: call.args.get(3) }),
    }
}

pub(in crate::command) fn ltrim(call: Call<'_>) -> Parsed<'_> {
    list(call, ListsOp::Trim(call.integer(2)?, call.integer(3)?))
}

pub(in crate::command) fn lpos(call: Call<'_>) -> Parsed<'_> {
    const RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the \
         second ... or use negative to start from the end of the list";
    let args = call.args;
    let mut op = FindOp { value: args.get(2), rank: 1, count: None, compared_max: 0 };
    for i in (3..args.len()).step_by(2) {
        if i + 1 >= args.len() {
            return Err(errors::SYNTAX.into());
        }
        let unsigned = call.integer(i + 1).ok().and_then(|number| u64::try_from(number).ok());
        match keyword(args.get(i)).as_slice() {
            b"rank" => match call.integer(i + 1)? {
                0 => return Err(RANK.into()),
                i64::MIN => return Err(super::NOT_NEGATABLE.into()),
                rank => op.rank = rank,
            },
            b"count" => op.count = Some(unsigned.ok_or("ERR COUNT can't be negative")?),
            b"maxlen" => op.compared_max = unsigned.ok_or("ERR MAXLEN can't be negative")?,
            _ => return Err(errors::SYNTAX.into()),
        }
    }
    list(call, ListsOp::Find(op))
}

/// LEFT or RIGHT.
pub(in crate::command) fn end(word: &[u8]) -> Result<End, Cow<'static, str>> {
    match word {
        word if word.eq_ignore_ascii_case(b"left") => Ok(End::Left),
        word if word.eq_ignore_ascii_case(b"right") => Ok(End::Right),
        _ => Err(errors::SYNTAX.into()),
    }
}

fn moved<'a>(call: Call<'a>, from: End, to: End) -> Parsed<'a> {
    let names = Names { first: Some(call.args.get(1)), words: call.args.from(2).take(1) };
    on_several(names, SeveralOp::Lists(SeveralLists::Move { from, to }))
}

pub(in crate::command) fn lmove(call: Call<'_>) -> Parsed<'_> {
    moved(call, end(call.args.get(3))?, end(call.args.get(4))?)
}

pub(in crate::command) fn rpoplpush(call: Call<'_>) -> Parsed<'_> {
    moved(call, End::Right, End::Left)
}

pub(in crate::command) fn lmpop(call: Call<'_>) -> Parsed<'_> {
    let (words, rest) = counted(call, 1)?;
    let (end, count) = (end(rest.get(0))?, super::pop_count(rest.from(1))?);
    let names = Names { first: None, words };
    on_several(names, SeveralOp::Lists(SeveralLists::Pop { end, count }))
}
