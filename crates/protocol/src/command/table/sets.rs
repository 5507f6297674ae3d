//! Rows of the command table: sets.

use crate::command::spec::Flag::{DenyOom, Fast, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::sets;

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("sadd", -3, Family::Sets, sets::sadd)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Set])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new("Add one or more members to a set.", "1.0.0", "set")
                .complexity(
                    "O(1) for each element added, so O(N) to add N elements when the \
                 command is called with multiple arguments.",
                )
                .history(&[("2.4.0", "Accepts multiple `member` arguments.")])
                .arguments(&[Argument::key("key", 0), Argument::string("member").multiple()]),
        ),
    Spec::new("srem", -3, Family::Sets, sets::srem)
        .flags(&[Write, Fast])
        .categories(&[Category::Set])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new("Remove one or more members from a set.", "1.0.0", "set")
                .complexity("O(N) where N is the number of members to be removed.")
                .history(&[("2.4.0", "Accepts multiple `member` arguments.")])
                .arguments(&[Argument::key("key", 0), Argument::string("member").multiple()]),
        ),
    Spec::new("smembers", 2, Family::Sets, sets::smembers)
        .flags(&[ReadOnly])
        .categories(&[Category::Set])
        .tips(&["nondeterministic_output_order"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get all the members in a set.", "1.0.0", "set")
                .complexity("O(N) where N is the set cardinality.")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("sismember", 3, Family::Sets, sets::sismember)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Set])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Determine if a given value is a member of a set.", "1.0.0", "set")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0), Argument::string("member")]),
        ),
    Spec::new("smismember", -3, Family::Sets, sets::smismember)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Set])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns the membership associated with the given elements for a \
                 set.",
                "6.2.0",
                "set",
            )
            .complexity(
                "O(N) where N is the number of elements being checked for \
                 membership",
            )
            .arguments(&[Argument::key("key", 0), Argument::string("member").multiple()]),
        ),
    Spec::new("scard", 2, Family::Sets, sets::scard)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Set])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Get the number of members in a set.", "1.0.0", "set")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("spop", -2, Family::Sets, sets::spop)
        .flags(&[Write, Fast])
        .categories(&[Category::Set])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Remove and return one or multiple random members from a set.",
                "1.0.0",
                "set",
            )
            .complexity(
                "Without the count argument O(1), otherwise O(N) where N is the \
                 value of the passed count.",
            )
            .history(&[("3.2.0", "Added the `count` argument.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::integer("count").since("3.2.0").optional(),
            ]),
        ),
    Spec::new("srandmember", -2, Family::Sets, sets::srandmember)
        .flags(&[ReadOnly])
        .categories(&[Category::Set])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get one or multiple random members from a set.", "1.0.0", "set")
                .complexity(
                    "Without the count argument O(1), otherwise O(N) where N is the \
                 absolute value of the passed count.",
                )
                .history(&[("2.6.0", "Added the optional `count` argument.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("count").since("2.6.0").optional(),
                ]),
        ),
    Spec::new("smove", 4, Family::Sets, sets::smove)
        .flags(&[Write, Fast])
        .categories(&[Category::Set])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]),
            KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Insert]),
        ])
        .docs(
            &Docs::new("Move a member from one set to another.", "1.0.0", "set")
                .complexity("O(1)")
                .arguments(&[
                    Argument::key("source", 0),
                    Argument::key("destination", 1),
                    Argument::string("member"),
                ]),
        ),
    Spec::new("sinter", -2, Family::Sets, sets::sinter)
        .flags(&[ReadOnly])
        .categories(&[Category::Set])
        .tips(&["nondeterministic_output_order"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access]).to(-1, 1)])
        .docs(
            &Docs::new("Intersect multiple sets.", "1.0.0", "set")
                .complexity(
                    "O(N*M) worst case where N is the cardinality of the smallest set \
                 and M is the number of sets.",
                )
                .arguments(&[Argument::key("key", 0).multiple()]),
        ),
    Spec::new("sinterstore", -3, Family::Sets, sets::sinterstore)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Set])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update]),
            KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access]).to(-1, 1),
        ])
        .docs(
            &Docs::new(
                "Intersect multiple sets and store the resulting set in a key.",
                "1.0.0",
                "set",
            )
            .complexity(
                "O(N*M) worst case where N is the cardinality of the smallest set \
                 and M is the number of sets.",
            )
            .arguments(&[Argument::key("destination", 0), Argument::key("key", 1).multiple()]),
        ),
    Spec::new("sintercard", -3, Family::Sets, sets::sintercard)
        .flags(&[ReadOnly])
        .categories(&[Category::Set])
        .keys(&[KeySpec::counted(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Intersect multiple sets and return the cardinality of the result.",
                "7.0.0",
                "set",
            )
            .complexity(
                "O(N*M) worst case where N is the cardinality of the smallest set \
                 and M is the number of sets.",
            )
            .arguments(&[
                Argument::integer("numkeys"),
                Argument::key("key", 0).multiple(),
                Argument::integer("limit").token("LIMIT").optional(),
            ]),
        ),
    Spec::new("sunion", -2, Family::Sets, sets::sunion)
        .flags(&[ReadOnly])
        .categories(&[Category::Set])
        .tips(&["nondeterministic_output_order"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access]).to(-1, 1)])
        .docs(
            &Docs::new("Add multiple sets.", "1.0.0", "set")
                .complexity("O(N) where N is the total number of elements in all given sets.")
                .arguments(&[Argument::key("key", 0).multiple()]),
        ),
    Spec::new("sunionstore", -3, Family::Sets, sets::sunionstore)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Set])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access]).to(-1, 1),
        ])
        .docs(
            &Docs::new("Add multiple sets and store the resulting set in a key.", "1.0.0", "set")
                .complexity("O(N) where N is the total number of elements in all given sets.")
                .arguments(&[Argument::key("destination", 0), Argument::key("key", 1).multiple()]),
        ),
    Spec::new("sdiff", -2, Family::Sets, sets::sdiff)
        .flags(&[ReadOnly])
        .categories(&[Category::Set])
        .tips(&["nondeterministic_output_order"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access]).to(-1, 1)])
        .docs(
            &Docs::new("Subtract multiple sets.", "1.0.0", "set")
                .complexity("O(N) where N is the total number of elements in all given sets.")
                .arguments(&[Argument::key("key", 0).multiple()]),
        ),
    Spec::new("sdiffstore", -3, Family::Sets, sets::sdiffstore)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Set])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access]).to(-1, 1),
        ])
        .docs(
            &Docs::new(
                "Subtract multiple sets and store the resulting set in a key.",
                "1.0.0",
                "set",
            )
            .complexity("O(N) where N is the total number of elements in all given sets.")
            .arguments(&[Argument::key("destination", 0), Argument::key("key", 1).multiple()]),
        ),
    Spec::new("sscan", -3, Family::Sets, sets::sscan)
        .flags(&[ReadOnly])
        .categories(&[Category::Set])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Incrementally iterate Set elements.", "2.8.0", "set")
                .complexity(
                    "O(1) for every call. O(N) for a complete iteration, including \
                 enough command calls for the cursor to return back to 0. N is the \
                 number of elements inside the collection..",
                )
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("cursor"),
                    Argument::pattern("pattern").token("MATCH").optional(),
                    Argument::integer("count").token("COUNT").optional(),
                ]),
        ),
];
