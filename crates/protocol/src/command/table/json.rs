//! Rows of the command table: JSON documents. The versions are those of the module RedisJSON.

use crate::command::parse::Parser;
use crate::command::session::SessionOp;
use crate::command::spec::Flag::{DenyOom, Loading, ReadOnly, Stale, Write};
use crate::command::spec::KeyFlag::{Access, Delete, Ro, Rw, Update};
use crate::command::spec::{Argument, Category, Docs, Family, Flag, KeySpec, Spec};
use crate::command::types::json;

const KEY: Argument = Argument::key("key", 0);
const PATH: Argument = Argument::string("path");
const VALUE: Argument = Argument::string("value");
const NUMBER: Argument = Argument::double("number");
const INDEX: Argument = Argument::integer("index");
const START: Argument = Argument::integer("start");
const STOP: Argument = Argument::integer("stop");

const fn row(name: &'static str, arity: i16, parser: Parser, flags: &[Flag]) -> Spec {
    Spec::new(name, arity, Family::Json, parser).flags(flags).categories(&[Category::Json])
}

const fn reading(name: &'static str, arity: i16) -> Spec {
    const KEYS: &[KeySpec] = &[KeySpec::at(1, &[Ro, Access])];
    row(name, arity, json::on_document, &[ReadOnly]).keys(KEYS)
}

/// All changes need the right to read: filters and replies reveal what a document contains.
const fn adding(name: &'static str, arity: i16) -> Spec {
    const KEYS: &[KeySpec] = &[KeySpec::at(1, &[Rw, Access, Update])];
    row(name, arity, json::on_document, &[Write, DenyOom]).keys(KEYS)
}

const fn removing(name: &'static str, arity: i16) -> Spec {
    const KEYS: &[KeySpec] = &[KeySpec::at(1, &[Rw, Access, Delete])];
    row(name, arity, json::on_document, &[Write]).keys(KEYS)
}

const fn docs(summary: &'static str, since: &'static str, arguments: &'static [Argument]) -> Docs {
    Docs::new(summary, since, "json")
        .complexity("O(N) where N is the size of the document.")
        .arguments(arguments)
}

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    reading("json.get", -2).docs(&docs(
        "Returns the values at one or more paths as JSON text.",
        "1.0.0",
        &[
            KEY,
            Argument::string("indent").token("INDENT").optional(),
            Argument::string("newline").token("NEWLINE").optional(),
            Argument::string("space").token("SPACE").optional(),
            PATH.optional().multiple(),
        ],
    )),
    row("json.mget", -3, json::mget, &[ReadOnly])
        .keys(&[KeySpec::at(1, &[Ro, Access]).to(-2, 1)])
        .docs(&docs(
            "Returns the values at a path in several documents.",
            "1.0.0",
            &[KEY.multiple(), PATH],
        )),
    reading("json.type", -2).docs(&docs(
        "Returns the types of the values at a path.",
        "1.0.0",
        &[KEY, PATH.optional()],
    )),
    reading("json.resp", -2).docs(&docs(
        "Returns the values at a path as nested replies.",
        "1.0.0",
        &[KEY, PATH.optional()],
    )),
    reading("json.strlen", -2).docs(&docs(
        "Returns the lengths in bytes of the strings at a path.",
        "1.0.0",
        &[KEY, PATH.optional()],
    )),
    reading("json.arrlen", -2).docs(&docs(
        "Returns the lengths of the arrays at a path.",
        "1.0.0",
        &[KEY, PATH.optional()],
    )),
    reading("json.arrindex", -4).docs(&docs(
        "Finds a value in the arrays at a path.",
        "1.0.0",
        &[KEY, PATH, VALUE, START.optional(), STOP.optional()],
    )),
    reading("json.objlen", -2).docs(&docs(
        "Returns the numbers of members of the objects at a path.",
        "1.0.0",
        &[KEY, PATH.optional()],
    )),
    reading("json.objkeys", -2).docs(&docs(
        "Returns the names in the objects at a path.",
        "1.0.0",
        &[KEY, PATH.optional()],
    )),
    adding("json.set", -4).docs(&docs(
        "Stores a document, or sets the values at a path.",
        "1.0.0",
        &[
            KEY,
            PATH,
            VALUE,
            Argument::one_of(
                "condition",
                &[Argument::flag("nx", "NX"), Argument::flag("xx", "XX")],
            )
            .optional(),
        ],
    )),
    row("json.mset", -4, json::mset, &[Write, DenyOom])
        .keys(&[KeySpec::at(1, &[Rw, Access, Update]).to(-1, 3)])
        .docs(&docs(
            "Atomically sets values in one or more documents.",
            "2.6.0",
            &[Argument::block("triple", &[KEY, PATH, VALUE]).multiple()],
        )),
    adding("json.merge", 4).docs(&docs(
        "Applies a merge patch to the values at a path.",
        "2.6.0",
        &[KEY, PATH, VALUE],
    )),
    removing("json.del", -2).docs(&docs(
        "Deletes the values at a path, or the whole document.",
        "1.0.0",
        &[KEY, PATH.optional()],
    )),
    removing("json.forget", -2).docs(&docs(
        "Another name for JSON.DEL.",
        "1.0.0",
        &[KEY, PATH.optional()],
    )),
    removing("json.clear", -2).docs(&docs(
        "Empties the arrays and objects at a path, and sets numbers to 0.",
        "2.0.0",
        &[KEY, PATH.optional()],
    )),
    adding("json.toggle", 3).docs(&docs("Negates the booleans at a path.", "2.0.0", &[KEY, PATH])),
    adding("json.numincrby", 4).docs(&docs(
        "Adds to the numbers at a path.",
        "1.0.0",
        &[KEY, PATH, NUMBER],
    )),
    adding("json.nummultby", 4).docs(&docs(
        "Multiplies the numbers at a path.",
        "1.0.0",
        &[KEY, PATH, NUMBER],
    )),
    adding("json.numpowby", 4).docs(&docs(
        "Raises the numbers at a path to a power.",
        "1.0.0",
        &[KEY, PATH, NUMBER],
    )),
    adding("json.strappend", -3).docs(&docs(
        "Appends to the strings at a path.",
        "1.0.0",
        &[KEY, PATH.optional(), VALUE],
    )),
    adding("json.arrappend", -4).docs(&docs(
        "Appends values to the arrays at a path.",
        "1.0.0",
        &[KEY, PATH, VALUE.multiple()],
    )),
    adding("json.arrinsert", -5).docs(&docs(
        "Inserts values into the arrays at a path.",
        "1.0.0",
        &[KEY, PATH, INDEX, VALUE.multiple()],
    )),
    removing("json.arrpop", -2).docs(&docs(
        "Removes and returns an element of each array at a path.",
        "1.0.0",
        &[KEY, PATH.optional(), INDEX.optional()],
    )),
    removing("json.arrtrim", 5).docs(&docs(
        "Keeps only a range of each array at a path.",
        "1.0.0",
        &[KEY, PATH, START, STOP],
    )),
    Spec::container("json.debug", Family::Json).docs(&Docs::new(
        "A container for commands that inspect documents.",
        "1.0.0",
        "json",
    )),
    row("json.debug|memory", -3, json::debug_memory, &[ReadOnly])
        .keys(&[KeySpec::at(2, &[Ro, Access])])
        .docs(&docs(
            "Returns the sizes in bytes of the values at a path.",
            "1.0.0",
            &[KEY, PATH.optional()],
        )),
    Spec::session("json.debug|help", 2, Family::Json, SessionOp::Help)
        .flags(&[Loading, Stale])
        .categories(&[Category::Json])
        .docs(&Docs::new("Describes the subcommands.", "1.0.0", "json")),
];
