//! The row of the command table for MIGRATE.

use crate::command::session::SessionOp;
use crate::command::spec::Flag::{NoScript, Write};
use crate::command::spec::KeyFlag::{Access, Delete, Incomplete, Rw};
use crate::command::spec::{Argument, Category, Docs, Family, KeySpec, Spec};

const AUTHENTICATION: &[Argument] = &[
    Argument::string("auth").display("password").token("AUTH").since("4.0.7"),
    Argument::block("auth2", &[Argument::string("username"), Argument::string("password")])
        .token("AUTH2")
        .since("6.0.0"),
];

const DOCS: Docs = Docs::new("Transfers keys to another server.", "2.6.0", "generic")
    .complexity("That of DUMP and DEL on the source, and of RESTORE on the target.")
    .history(&[
        ("3.0.0", "Added the `COPY` and `REPLACE` options."),
        ("3.0.6", "Added the `KEYS` option."),
        ("4.0.7", "Added the `AUTH` option."),
        ("6.0.0", "Added the `AUTH2` option."),
    ])
    .arguments(&[
        Argument::string("host"),
        Argument::integer("port"),
        Argument::one_of(
            "key-selector",
            &[Argument::key("key", 0), Argument::flag("empty-string", "")],
        ),
        Argument::integer("destination-db"),
        Argument::integer("timeout"),
        Argument::flag("copy", "COPY").since("3.0.0").optional(),
        Argument::flag("replace", "REPLACE").since("3.0.0").optional(),
        Argument::one_of("authentication", AUTHENTICATION).optional(),
        Argument::key("keys", 1).display("key").token("KEYS").since("3.0.6").optional().multiple(),
    ]);

/// The rows.
pub(super) const ROWS: &[Spec] = &[Spec::session("migrate", -6, Family::Key, SessionOp::Migrate)
    .flags(&[Write, NoScript])
    .categories(&[Category::Keyspace, Category::Dangerous])
    .tips(&["nondeterministic_output"])
    .keys(&[
        KeySpec::at(3, &[Rw, Access, Delete]),
        KeySpec::behind("KEYS", 6, &[Rw, Access, Delete, Incomplete]).to(-1, 1),
    ])
    .docs(&DOCS)];
