//! Rows of the command table: sketches.

use crate::command::spec::Flag::{DenyOom, Fast, MayReplicate, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::sketches;

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("pfadd", -2, Family::StringOther, sketches::pfadd)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::HyperLogLog])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new(
                "Adds the specified elements to the specified HyperLogLog.",
                "2.8.9",
                "hyperloglog",
            )
            .complexity("O(1) to add every element.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("element").optional().multiple(),
            ]),
        ),
    Spec::new("pfcount", -2, Family::StringOther, sketches::pfcount)
        .flags(&[ReadOnly, MayReplicate])
        .categories(&[Category::HyperLogLog])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access]).to(-1, 1).notes(
            "RW because it may change the internal representation of the key, \
                 and propagate to replicas",
        )])
        .docs(
            &Docs::new(
                "Return the approximated cardinality of the set(s) observed by the \
                 HyperLogLog at key(s).",
                "2.8.9",
                "hyperloglog",
            )
            .complexity(
                "O(1) with a very small average constant time when called with a \
                 single key. O(N) with N being the number of keys, and much bigger \
                 constant times, when called with multiple keys.",
            )
            .arguments(&[Argument::key("key", 0).multiple()]),
        ),
    Spec::new("pfmerge", -2, Family::StringOther, sketches::pfmerge)
        .flags(&[Write, DenyOom])
        .categories(&[Category::HyperLogLog])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Insert]),
            KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access]).to(-1, 1),
        ])
        .docs(
            &Docs::new("Merge N different HyperLogLogs into a single one.", "2.8.9", "hyperloglog")
                .complexity("O(N) to merge N HyperLogLogs, but with high constant times.")
                .arguments(&[
                    Argument::key("destkey", 0),
                    Argument::key("sourcekey", 1).multiple(),
                ]),
        ),
];
