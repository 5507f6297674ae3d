//! SORT and SORT_RO.

use super::{SeveralOp, on_several};
use crate::command::parse::{Call, Parsed, keyword, number};
use crate::command::reply::errors;
use crate::command::{Args, Names};

/// SORT with all its options.
#[derive(Clone, Copy, Debug)]
pub struct SortOp<'a> {
    /// BY.
    pub by: Option<&'a [u8]>,
    /// All options, among them the patterns of GET.
    options: Args<'a>,
    /// How many to skip.
    pub offset: i64,
    /// How many to return, if not negative.
    pub count: i64,
    /// DESC.
    pub is_descending: bool,
    /// ALPHA.
    pub is_alpha: bool,
    /// STORE, in the second key.
    pub is_stored: bool,
}

impl<'a> SortOp<'a> {
    /// The patterns of GET.
    pub fn gets(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (options, mut i) = (self.options, 0);
        std::iter::from_fn(move || {
            while i < options.len() {
                let word = options.get(i);
                let (at, is_get) = (i + 1, word.eq_ignore_ascii_case(b"get"));
                i += words_of(word);
                if is_get {
                    return Some(options.get(at));
                }
            }
            None
        })
    }

    /// Whether other keys are read.
    pub fn reads_others(&self) -> bool {
        self.by.is_some_and(|by| by.contains(&b'*')) || self.gets().any(|get| get != b"#")
    }
}

/// Number of words of an option.
fn words_of(word: &[u8]) -> usize {
    match keyword(word).as_slice() {
        b"by" | b"get" | b"store" => 2,
        b"limit" => 3,
        _ => 1,
    }
}

pub(in crate::command) fn sort(call: Call<'_>) -> Parsed<'_> {
    parse(call, true)
}

pub(in crate::command) fn sort_ro(call: Call<'_>) -> Parsed<'_> {
    parse(call, false)
}

fn parse(call: Call<'_>, may_store: bool) -> Parsed<'_> {
    let (options, mut i, mut to) = (call.args.from(2), 0, call.args.take(0));
    let mut op = SortOp {
        by: None,
        options,
        offset: 0,
        count: -1,
        is_descending: false,
        is_alpha: false,
        is_stored: false,
    };
    while i < options.len() {
        let word = options.get(i);
        let words = words_of(word);
        if i + words > options.len() {
            return Err(errors::SYNTAX.into());
        }
        match keyword(word).as_slice() {
            b"asc" => op.is_descending = false,
            b"desc" => op.is_descending = true,
            b"alpha" => op.is_alpha = true,
            b"limit" => {
                let part = |i| number::integer(options.get(i)).ok_or(errors::NOT_AN_INTEGER);
                (op.offset, op.count) = (part(i + 1)?, part(i + 2)?);
            }
            b"store" if may_store => {
                (op.is_stored, to) = (true, options.from(i + 1).take(1));
            }
            b"by" => op.by = Some(options.get(i + 1)),
            b"get" => {}
            _ => return Err(errors::SYNTAX.into()),
        }
        i += words;
    }
    on_several(Names { first: Some(call.args.get(1)), words: to }, SeveralOp::Sort(op))
}
