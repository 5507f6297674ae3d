//! Rows of the command table: writes that depend on the present value.

use crate::command::parse::strings;
use crate::command::spec::Flag::{DenyOom, Fast, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::conditional;

const COMPARISONS: &[Argument] = &[
    Argument::string("ifeq-value").token("IFEQ"),
    Argument::string("ifne-value").token("IFNE"),
    Argument::string("ifdeq-digest").token("IFDEQ"),
    Argument::string("ifdne-digest").token("IFDNE"),
];

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("digest", 2, Family::Get, conditional::digest)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::String])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Returns the XXH3 hash of a string value.", "8.4.0", "string")
                .complexity("O(N) where N is the length of the string value.")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("delex", -2, Family::StringOther, conditional::delex)
        .flags(&[Write, Fast])
        .categories(&[Category::String])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rm, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Deletes a key if its value or digest meets a condition.",
                "8.4.0",
                "string",
            )
            .complexity("O(1), or O(N) with a digest, where N is the length of the value.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::one_of("condition", COMPARISONS).optional(),
            ]),
        ),
    Spec::new("delifeq", 3, Family::StringOther, conditional::delifeq)
        .flags(&[Write, Fast])
        .categories(&[Category::String])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rm, KeyFlag::Delete])])
        .docs(
            &Docs::new("Deletes a key if its value equals the given one.", "9.0.0", "string")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0), Argument::string("value")]),
        ),
    Spec::new("msetex", -4, Family::Set, strings::msetex)
        .flags(&[Write, DenyOom])
        .categories(&[Category::String])
        .keys(&[KeySpec::counted(1, &[KeyFlag::Ow, KeyFlag::Update]).to(0, 2)])
        .docs(
            &Docs::new("Sets several keys with one expiration time.", "8.4.0", "string")
                .complexity("O(N) where N is the number of keys to set.")
                .arguments(&[
                    Argument::integer("numkeys"),
                    Argument::block("data", &[Argument::key("key", 0), Argument::string("value")])
                        .multiple(),
                    Argument::one_of(
                        "condition",
                        &[Argument::flag("nx", "NX"), Argument::flag("xx", "XX")],
                    )
                    .optional(),
                    Argument::one_of(
                        "expiration",
                        &[
                            Argument::integer("seconds").token("EX"),
                            Argument::integer("milliseconds").token("PX"),
                            Argument::unix_time("unix-time-seconds").token("EXAT"),
                            Argument::unix_time("unix-time-milliseconds").token("PXAT"),
                            Argument::flag("keepttl", "KEEPTTL"),
                        ],
                    )
                    .optional(),
                ]),
        ),
];
