//! HyperLogLogs, which are strings.

use super::{SeveralOp, TypedOp, on_key, on_several};
use crate::command::parse::{Call, Parsed};
use crate::command::{Args, Names};

/// An operation on several HyperLogLogs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SketchesOp {
    /// PFCOUNT of their union.
    Count,
    /// PFMERGE into the first.
    Merge,
}

/// PFADD.
#[derive(Clone, Copy, Debug)]
pub struct SketchAdd<'a>(pub Args<'a>);

pub(in crate::command) fn pfadd(call: Call<'_>) -> Parsed<'_> {
    on_key(call, TypedOp::Sketch(SketchAdd(call.args.from(2))))
}

pub(in crate::command) fn pfcount(call: Call<'_>) -> Parsed<'_> {
    several(call, SketchesOp::Count)
}

pub(in crate::command) fn pfmerge(call: Call<'_>) -> Parsed<'_> {
    several(call, SketchesOp::Merge)
}

fn several(call: Call<'_>, op: SketchesOp) -> Parsed<'_> {
    on_several(Names { first: None, words: call.args.from(1) }, SeveralOp::Sketches(op))
}
