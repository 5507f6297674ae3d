//! Rows of the command table: waiting.

use crate::command::spec::Flag::{Blocking, DenyOom, Fast, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::waiting;

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("blpop", -3, Family::Lists, waiting::blpop)
        .flags(&[Write, Blocking])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]).to(-2, 1)])
        .docs(
            &Docs::new(
                "Remove and get the first element in a list, or block until one is \
                 available.",
                "2.0.0",
                "list",
            )
            .complexity("O(N) where N is the number of provided keys.")
            .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
            .arguments(&[Argument::key("key", 0).multiple(), Argument::double("timeout")]),
        ),
    Spec::new("brpop", -3, Family::Lists, waiting::brpop)
        .flags(&[Write, Blocking])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]).to(-2, 1)])
        .docs(
            &Docs::new(
                "Remove and get the last element in a list, or block until one is \
                 available.",
                "2.0.0",
                "list",
            )
            .complexity("O(N) where N is the number of provided keys.")
            .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
            .arguments(&[Argument::key("key", 0).multiple(), Argument::double("timeout")]),
        ),
    Spec::new("blmove", 6, Family::Lists, waiting::blmove)
        .flags(&[Write, DenyOom, Blocking])
        .categories(&[Category::List])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]),
            KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Insert]),
        ])
        .docs(
            &Docs::new(
                "Pop an element from a list, push it to another list and return it; \
                 or block until one is available.",
                "6.2.0",
                "list",
            )
            .complexity("O(1)")
            .arguments(&[
                Argument::key("source", 0),
                Argument::key("destination", 1),
                Argument::one_of(
                    "wherefrom",
                    &[Argument::flag("left", "LEFT"), Argument::flag("right", "RIGHT")],
                ),
                Argument::one_of(
                    "whereto",
                    &[Argument::flag("left", "LEFT"), Argument::flag("right", "RIGHT")],
                ),
                Argument::double("timeout"),
            ]),
        ),
    Spec::new("brpoplpush", 4, Family::Lists, waiting::brpoplpush)
        .flags(&[Write, DenyOom, Blocking])
        .categories(&[Category::List])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]),
            KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Insert]),
        ])
        .docs(
            &Docs::new(
                "Pop an element from a list, push it to another list and return it; \
                 or block until one is available.",
                "2.2.0",
                "list",
            )
            .complexity("O(1)")
            .deprecated("6.2.0", "`BLMOVE` with the `RIGHT` and `LEFT` arguments")
            .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
            .arguments(&[
                Argument::key("source", 0),
                Argument::key("destination", 1),
                Argument::double("timeout"),
            ]),
        ),
    Spec::new("blmpop", -5, Family::Lists, waiting::blmpop)
        .flags(&[Write, Blocking])
        .categories(&[Category::List])
        .keys(&[KeySpec::counted(2, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Pop elements from a list, or block until one is available.",
                "7.0.0",
                "list",
            )
            .complexity(
                "O(N+M) where N is the number of provided keys and M is the number \
                 of elements returned.",
            )
            .arguments(&[
                Argument::double("timeout"),
                Argument::integer("numkeys"),
                Argument::key("key", 0).multiple(),
                Argument::one_of(
                    "where",
                    &[Argument::flag("left", "LEFT"), Argument::flag("right", "RIGHT")],
                ),
                Argument::integer("count").token("COUNT").optional(),
            ]),
        ),
    Spec::new("bzpopmin", -3, Family::SortedSets, waiting::bzpopmin)
        .flags(&[Write, Blocking, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]).to(-2, 1)])
        .docs(
            &Docs::new(
                "Remove and return the member with the lowest score from one or \
                 more sorted sets, or block until one is available.",
                "5.0.0",
                "sorted-set",
            )
            .complexity("O(log(N)) with N being the number of elements in the sorted set.")
            .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
            .arguments(&[Argument::key("key", 0).multiple(), Argument::double("timeout")]),
        ),
    Spec::new("bzpopmax", -3, Family::SortedSets, waiting::bzpopmax)
        .flags(&[Write, Blocking, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]).to(-2, 1)])
        .docs(
            &Docs::new(
                "Remove and return the member with the highest score from one or \
                 more sorted sets, or block until one is available.",
                "5.0.0",
                "sorted-set",
            )
            .complexity("O(log(N)) with N being the number of elements in the sorted set.")
            .history(&[("6.0.0", "`timeout` is interpreted as a double instead of an integer.")])
            .arguments(&[Argument::key("key", 0).multiple(), Argument::double("timeout")]),
        ),
    Spec::new("bzmpop", -5, Family::SortedSets, waiting::bzmpop)
        .flags(&[Write, Blocking])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::counted(2, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Remove and return members with scores in a sorted set or block \
                 until one is available.",
                "7.0.0",
                "sorted-set",
            )
            .complexity(
                "O(K) + O(M*log(N)) where K is the number of provided keys, N being \
                 the number of elements in the sorted set, and M being the number \
                 of elements popped.",
            )
            .arguments(&[
                Argument::double("timeout"),
                Argument::integer("numkeys"),
                Argument::key("key", 0).multiple(),
                Argument::one_of(
                    "where",
                    &[Argument::flag("min", "MIN"), Argument::flag("max", "MAX")],
                ),
                Argument::integer("count").token("COUNT").optional(),
            ]),
        ),
];
