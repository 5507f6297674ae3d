//! Commands that wait until a list or sorted set has elements.

use super::lists::end;
use super::sorted::is_max;
use super::{End, SeveralOp, counted, on_several, pop_count};
use crate::command::parse::{Call, Parsed, number};
use crate::command::{Args, Names};
use std::borrow::Cow;

/// A command that waits for elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitOp {
    /// What it takes.
    pub take: Take,
    /// How long it waits; 0: for ever.
    pub timeout_ms: u64,
    /// Whether it has waited already: keys of another type are then nothing to it.
    pub is_again: bool,
}

/// What a command that waits takes from the first key that has elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Take {
    /// BLPOP, BRPOP.
    Value(End),
    /// BLMOVE, BRPOPLPUSH from the first key to the second.
    Move(End, End),
    /// BLMPOP.
    Values(End, u64),
    /// BZPOPMIN, BZPOPMAX: whether it is the highest.
    Member(bool),
    /// BZMPOP.
    Members(bool, u64),
}

impl Take {
    /// How many of the command's first keys it may take from. The second key of a move is where
    /// the value goes.
    pub fn sources_max(self) -> usize {
        if matches!(self, Take::Move(..)) { 1 } else { usize::MAX }
    }
}

/// The longest time to wait, about 290 million years.
const TIMEOUT_MS_MAX: f64 = 9.2e18;

/// Argument `i` as a time in seconds, in milliseconds.
fn timeout(call: Call<'_>, i: usize) -> Result<u64, Cow<'static, str>> {
    let seconds = number::saturating_float(call.args.get(i))
        .ok_or("ERR timeout is not a float or out of range")?;
    match seconds * 1000.0 {
        ..0.0 => Err("ERR timeout is negative".into()),
        ms if ms > TIMEOUT_MS_MAX => Err("ERR timeout is out of range".into()),
        ms => Ok(ms.ceil() as u64),
    }
}

fn wait<'a>(names: Names<'a>, take: Take, timeout_ms: u64) -> Parsed<'a> {
    on_several(names, SeveralOp::Wait(WaitOp { take, timeout_ms, is_again: false }))
}

/// All arguments but the last, which is the timeout, are keys.
fn pop(call: Call<'_>, take: Take) -> Parsed<'_> {
    let last = call.args.len() - 1;
    let timeout_ms = timeout(call, last)?;
    wait(Names { first: None, words: call.args.take(last).from(1) }, take, timeout_ms)
}

pub(in crate::command) fn blpop(call: Call<'_>) -> Parsed<'_> {
    pop(call, Take::Value(End::Left))
}

pub(in crate::command) fn brpop(call: Call<'_>) -> Parsed<'_> {
    pop(call, Take::Value(End::Right))
}

pub(in crate::command) fn bzpopmin(call: Call<'_>) -> Parsed<'_> {
    pop(call, Take::Member(false))
}

pub(in crate::command) fn bzpopmax(call: Call<'_>) -> Parsed<'_> {
    pop(call, Take::Member(true))
}

fn two(args: Args<'_>) -> Names<'_> {
    Names { first: Some(args.get(1)), words: args.from(2).take(1) }
}

pub(in crate::command) fn blmove(call: Call<'_>) -> Parsed<'_> {
    let take = Take::Move(end(call.args.get(3))?, end(call.args.get(4))?);
    wait(two(call.args), take, timeout(call, 5)?)
}

pub(in crate::command) fn brpoplpush(call: Call<'_>) -> Parsed<'_> {
    wait(two(call.args), Take::Move(End::Right, End::Left), timeout(call, 3)?)
}

pub(in crate::command) fn blmpop(call: Call<'_>) -> Parsed<'_> {
    let (words, rest) = counted(call, 2)?;
    let take = Take::Values(end(rest.get(0))?, pop_count(rest.from(1))?);
    wait(Names { first: None, words }, take, timeout(call, 1)?)
}

pub(in crate::command) fn bzmpop(call: Call<'_>) -> Parsed<'_> {
    let (words, rest) = counted(call, 2)?;
    let take = Take::Members(is_max(rest.get(0))?, pop_count(rest.from(1))?);
    wait(Names { first: None, words }, take, timeout(call, 1)?)
}
