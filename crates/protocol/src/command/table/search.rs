//! Rows of the command table: search indexes. The versions are those of the module RediSearch.

use crate::command::session::{SearchOp, SessionOp};
use crate::command::spec::Flag::{DenyOom, NoScript, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, Flag, Spec};

const INDEX: Argument = Argument::string("index");
const ALIAS: Argument = Argument::string("alias");
const QUERY: Argument = Argument::string("query");
const OPTIONS: Argument = Argument::string("option").optional().multiple();
const FIELDS: Argument = Argument::string("field").multiple();
const SCHEMA: Argument = Argument::flag("schema", "SCHEMA");

const READS: &[Flag] = &[ReadOnly, NoScript];
const ADDS: &[Flag] = &[Write, DenyOom, NoScript];
const CHANGES: &[Flag] = &[Write, NoScript];

const fn row(name: &'static str, arity: i16, op: SearchOp, flags: &[Flag]) -> Spec {
    Spec::session(name, arity, Family::Search, SessionOp::Search(op))
        .flags(flags)
        .categories(&[Category::Search])
}

const fn docs(summary: &'static str, since: &'static str, arguments: &'static [Argument]) -> Docs {
    Docs::new(summary, since, "search").arguments(arguments)
}

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    row("ft.create", -2, SearchOp::Create, ADDS).docs(&docs(
        "Defines an index on hashes or JSON documents.",
        "1.0.0",
        &[INDEX, OPTIONS, SCHEMA, FIELDS],
    )),
    row("ft.alter", -2, SearchOp::Alter, ADDS).docs(&docs(
        "Adds fields to an index.",
        "1.0.0",
        &[INDEX, SCHEMA, Argument::flag("add", "ADD"), FIELDS],
    )),
    row("ft.dropindex", -2, SearchOp::DropIndex, CHANGES).docs(&docs(
        "Deletes an index, and optionally its documents.",
        "2.0.0",
        &[INDEX, Argument::flag("delete-documents", "DD").optional()],
    )),
    row("ft.aliasadd", 3, SearchOp::AliasAdd, CHANGES).docs(&docs(
        "Gives an index a second name.",
        "1.0.0",
        &[ALIAS, INDEX],
    )),
    row("ft.aliasupdate", 3, SearchOp::AliasUpdate, CHANGES).docs(&docs(
        "Adds an alias, or points it at another index.",
        "1.0.0",
        &[ALIAS, INDEX],
    )),
    row("ft.aliasdel", 2, SearchOp::AliasDel, CHANGES).docs(&docs(
        "Deletes an alias.",
        "1.0.0",
        &[ALIAS],
    )),
    row("ft._list", 1, SearchOp::List, READS).docs(&docs(
        "Returns the names of the database's indexes.",
        "2.0.0",
        &[],
    )),
    row("ft.info", 2, SearchOp::Info, READS).docs(&docs(
        "Returns the definition and the statistics of an index.",
        "1.0.0",
        &[INDEX],
    )),
    row("ft.search", -3, SearchOp::Search, READS).docs(&docs(
        "Returns the documents that match a query.",
        "1.0.0",
        &[INDEX, QUERY, OPTIONS],
    )),
    row("ft.aggregate", -3, SearchOp::Aggregate, READS).docs(&docs(
        "Groups, transforms and sorts the documents that match a query.",
        "1.1.0",
        &[INDEX, QUERY, OPTIONS],
    )),
    row("ft.hybrid", -7, SearchOp::Hybrid, READS).docs(&docs(
        "Combines the rankings of a query and of a vector.",
        "8.4.0",
        &[
            INDEX,
            QUERY.token("SEARCH"),
            Argument::string("field").token("VSIM"),
            Argument::string("vector"),
            OPTIONS,
        ],
    )),
    row("ft.tagvals", 3, SearchOp::TagValues, READS).docs(&docs(
        "Returns the distinct tags of a field.",
        "1.0.0",
        &[INDEX, Argument::string("field")],
    )),
    row("ft.cursor", -4, SearchOp::Cursor, READS).docs(&docs(
        "Reads the next rows of an aggregation, or deletes its cursor.",
        "1.1.0",
        &[
            Argument::one_of(
                "action",
                &[Argument::flag("read", "READ"), Argument::flag("del", "DEL")],
            ),
            INDEX,
            Argument::integer("cursor"),
            Argument::integer("count").token("COUNT").optional(),
        ],
    )),
];
