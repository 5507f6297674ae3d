//! Rows of the command table: Bloom filters. The versions are those of the module RedisBloom.

use crate::command::parse::Parser;
use crate::command::spec::Flag::{DenyOom, Fast, ReadOnly, Write};
use crate::command::spec::KeyFlag::{Access, Insert, Ro, Rw};
use crate::command::spec::{Argument, Category, Docs, Family, Flag, KeySpec, Spec};
use crate::command::types::bloom;

const KEY: Argument = Argument::key("key", 0);
const ITEM: Argument = Argument::string("item");
const ERROR_RATE: Argument = Argument::double("error-rate");
const CAPACITY: Argument = Argument::integer("capacity");
const EXPANSION: Argument = Argument::integer("expansion").token("EXPANSION").optional();
const NONSCALING: Argument = Argument::flag("nonscaling", "NONSCALING").optional();

const fn row(name: &'static str, arity: i16, parser: Parser, flags: &[Flag]) -> Spec {
    Spec::new(name, arity, Family::Bloom, parser).flags(flags).categories(&[Category::Bloom])
}

const fn reading(name: &'static str, arity: i16, parser: Parser) -> Spec {
    const KEYS: &[KeySpec] = &[KeySpec::at(1, &[Ro, Access])];
    row(name, arity, parser, &[ReadOnly, Fast]).keys(KEYS)
}

/// Additions need the right to read, because their replies reveal what a filter contains.
const fn adding(name: &'static str, arity: i16, parser: Parser) -> Spec {
    const KEYS: &[KeySpec] = &[KeySpec::at(1, &[Rw, Access, Insert])];
    row(name, arity, parser, &[Write, DenyOom]).keys(KEYS)
}

const fn docs(summary: &'static str, since: &'static str, arguments: &'static [Argument]) -> Docs {
    Docs::new(summary, since, "bf")
        .complexity("O(L) per item for a filter of L layers. O(N) to create or grow to N bytes.")
        .arguments(arguments)
}

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    adding("bf.reserve", -4, bloom::reserve).docs(&docs(
        "Creates an empty Bloom filter.",
        "1.0.0",
        &[KEY, ERROR_RATE, CAPACITY, EXPANSION, NONSCALING],
    )),
    adding("bf.add", 3, bloom::add).docs(&docs(
        "Adds an item to a Bloom filter, which is created if it is missing.",
        "1.0.0",
        &[KEY, ITEM],
    )),
    adding("bf.madd", -3, bloom::add).docs(&docs(
        "Adds items to a Bloom filter, which is created if it is missing.",
        "1.0.0",
        &[KEY, ITEM.multiple()],
    )),
    adding("bf.insert", -4, bloom::insert).docs(&docs(
        "Adds items to a Bloom filter, with options for creating it.",
        "1.0.0",
        &[
            KEY,
            CAPACITY.token("CAPACITY").optional(),
            ERROR_RATE.token("ERROR").optional(),
            EXPANSION,
            Argument::flag("nocreate", "NOCREATE").optional(),
            NONSCALING,
            ITEM.token("ITEMS").multiple(),
        ],
    )),
    reading("bf.exists", 3, bloom::exists).docs(&docs(
        "Returns whether a Bloom filter may contain an item.",
        "1.0.0",
        &[KEY, ITEM],
    )),
    reading("bf.mexists", -3, bloom::exists).docs(&docs(
        "Returns for each item whether a Bloom filter may contain it.",
        "1.0.0",
        &[KEY, ITEM.multiple()],
    )),
    reading("bf.card", 2, bloom::count).docs(&docs(
        "Returns the number of items that a Bloom filter has accepted as new.",
        "2.4.4",
        &[KEY],
    )),
    reading("bf.info", -2, bloom::info).docs(&docs(
        "Returns the capacity, size and other properties of a Bloom filter.",
        "1.0.0",
        &[KEY, Argument::string("property").optional()],
    )),
];
