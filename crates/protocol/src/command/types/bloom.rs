//! Bloom filters.

use super::{TypedOp, on_key};
use crate::command::Args;
use crate::command::parse::{Call, Parsed, number};
use crate::command::reply::errors;

/// The properties of BF.INFO: the argument that selects each, and its name in the reply.
pub const PROPERTIES: [(&str, &str); 5] = [
    ("capacity", "Capacity"),
    ("size", "Size"),
    ("filters", "Number of filters"),
    ("items", "Number of items inserted"),
    ("expansion", "Expansion rate"),
];

/// A command on a Bloom filter.
#[derive(Clone, Copy, Debug)]
pub enum BloomOp<'a> {
    /// BF.RESERVE.
    Reserve(FilterOptions),
    /// BF.ADD, BF.MADD and BF.INSERT.
    Add {
        /// The items.
        items: Args<'a>,
        /// The options for a filter that is missing.
        options: FilterOptions,
        /// Whether a missing filter is created.
        creates: bool,
        /// Whether the reply is an array.
        is_array: bool,
    },
    /// BF.EXISTS and BF.MEXISTS.
    Exists {
        /// The items.
        items: Args<'a>,
        /// Whether the reply is an array.
        is_array: bool,
    },
    /// BF.CARD.
    Count,
    /// BF.INFO, for all [`PROPERTIES`] or for the one at this index.
    Info(Option<usize>),
}

/// The options of a new filter.
#[derive(Clone, Copy, Debug)]
pub struct FilterOptions {
    /// The highest rate of false positives, between 0 and 1.
    pub error_rate: f64,
    /// The number of items in the first layer, at least 1.
    pub capacity: u32,
    /// The factor between the capacities of successive layers; 0 if the filter does not grow.
    pub expansion: u32,
}

const DEFAULTS: FilterOptions = FilterOptions { error_rate: 0.01, capacity: 100, expansion: 2 };

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

fn error_rate(text: &[u8]) -> Result<f64, &'static str> {
    let rate = number::float(text).ok_or("ERR bad error rate")?;
    if rate > 0.0 && rate < 1.0 { Ok(rate) } else { Err("ERR (0 < error rate range < 1)") }
}

fn capacity(text: &[u8]) -> Result<u32, &'static str> {
    match number::integer(text).ok_or("ERR bad capacity")? {
        ..=0 => Err("ERR (capacity should be larger than 0)"),
        capacity => capacity.try_into().or(Err("ERR capacity must be at most 4294967295")),
    }
}

fn expansion(text: &[u8]) -> Result<u32, &'static str> {
    match number::integer(text).ok_or("ERR bad expansion")? {
        ..=0 => Err("ERR expansion should be greater or equal to 1"),
        factor => factor.try_into().or(Err("ERR expansion must be at most 4294967295")),
    }
}

pub(in crate::command) fn reserve(call: Call<'_>) -> Parsed<'_> {
    let (error_rate, capacity) = (error_rate(call.args.get(2))?, capacity(call.args.get(3))?);
    let (mut words, mut factor, mut scales) = (call.args.from(4).iter(), None, true);
    while let Some(word) = words.next() {
        if is(word, "expansion") {
            factor = Some(expansion(words.next().ok_or("ERR no expansion")?)?);
        } else if is(word, "nonscaling") {
            scales = false;
        } else {
            return Err(errors::SYNTAX.into());
        }
    }
    let expansion = match (scales, factor) {
        (true, factor) => factor.unwrap_or(DEFAULTS.expansion),
        (false, None) => 0,
        (false, Some(_)) => return Err("ERR Nonscaling filters cannot expand".into()),
    };
    let options = FilterOptions { error_rate, capacity, expansion };
    on_key(call, TypedOp::Bloom(BloomOp::Reserve(options)))
}

pub(in crate::command) fn add(call: Call<'_>) -> Parsed<'_> {
    let (items, is_array) = (call.args.from(2), call.spec.arity < 0);
    on_key(call, TypedOp::Bloom(BloomOp::Add { items, options: DEFAULTS, creates: true, is_array }))
}

pub(in crate::command) fn insert(call: Call<'_>) -> Parsed<'_> {
    let (mut options, mut creates, mut scales, mut at) = (DEFAULTS, true, true, 1);
    // Every word up to ITEMS must be followed by another.
    let mut next = || {
        at += 1;
        if at + 1 < call.args.len() { Ok(call.args.get(at)) } else { Err(call.wrong_number()) }
    };
    loop {
        match next()? {
            word if is(word, "items") => break,
            word if is(word, "capacity") => options.capacity = capacity(next()?)?,
            word if is(word, "error") => options.error_rate = error_rate(next()?)?,
            word if is(word, "expansion") => options.expansion = expansion(next()?)?,
            word if is(word, "nocreate") => creates = false,
            word if is(word, "nonscaling") => scales = false,
            _ => return Err(errors::SYNTAX.into()),
        }
    }
    if !scales {
        options.expansion = 0;
    }
    let items = call.args.from(at + 1);
    on_key(call, TypedOp::Bloom(BloomOp::Add { items, options, creates, is_array: true }))
}

pub(in crate::command) fn exists(call: Call<'_>) -> Parsed<'_> {
    let (items, is_array) = (call.args.from(2), call.spec.arity < 0);
    on_key(call, TypedOp::Bloom(BloomOp::Exists { items, is_array }))
}

pub(in crate::command) fn count(call: Call<'_>) -> Parsed<'_> {
    on_key(call, TypedOp::Bloom(BloomOp::Count))
}

pub(in crate::command) fn info(call: Call<'_>) -> Parsed<'_> {
    let property = match call.args.len() {
        2 => None,
        3 => {
            let index = PROPERTIES.iter().position(|(name, _)| is(call.args.get(2), name));
            Some(index.ok_or("ERR Invalid information value")?)
        }
        _ => return Err(call.wrong_number()),
    };
    on_key(call, TypedOp::Bloom(BloomOp::Info(property)))
}
