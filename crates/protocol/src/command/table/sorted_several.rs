//! Rows of the command table: commands on several sorted sets.

use crate::command::spec::Flag::{DenyOom, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::sorted;

const AGGREGATE: Argument = Argument::one_of(
    "aggregate",
    &[
        Argument::flag("sum", "SUM"),
        Argument::flag("min", "MIN"),
        Argument::flag("max", "MAX"),
        Argument::flag("count", "COUNT").since("8.8.0"),
    ],
)
.token("AGGREGATE")
.optional();

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("zunion", -3, Family::SortedSets, sorted::zunion)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::counted(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Add multiple sorted sets.", "6.2.0", "sorted-set")
                .complexity(
                    "O(N)+O(M*log(M)) with N being the sum of the sizes of the input \
                 sorted sets, and M being the number of elements in the resulting \
                 sorted set.",
                )
                .arguments(&[
                    Argument::integer("numkeys"),
                    Argument::key("key", 0).multiple(),
                    Argument::integer("weight").token("WEIGHTS").optional().multiple(),
                    AGGREGATE,
                    Argument::flag("withscores", "WITHSCORES").optional(),
                ]),
        ),
    Spec::new("zinter", -3, Family::SortedSets, sorted::zinter)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::counted(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Intersect multiple sorted sets.", "6.2.0", "sorted-set")
                .complexity(
                    "O(N*K)+O(M*log(M)) worst case with N being the smallest input \
                 sorted set, K being the number of input sorted sets and M being \
                 the number of elements in the resulting sorted set.",
                )
                .arguments(&[
                    Argument::integer("numkeys"),
                    Argument::key("key", 0).multiple(),
                    Argument::integer("weight").token("WEIGHTS").optional().multiple(),
                    AGGREGATE,
                    Argument::flag("withscores", "WITHSCORES").optional(),
                ]),
        ),
    Spec::new("zdiff", -3, Family::SortedSets, sorted::zdiff)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::counted(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Subtract multiple sorted sets.", "6.2.0", "sorted-set")
                .complexity(
                    "O(L + (N-K)log(N)) worst case where L is the total number of \
                 elements in all the sets, N is the size of the first set, and K is \
                 the size of the result set.",
                )
                .arguments(&[
                    Argument::integer("numkeys"),
                    Argument::key("key", 0).multiple(),
                    Argument::flag("withscores", "WITHSCORES").optional(),
                ]),
        ),
    Spec::new("zintercard", -3, Family::SortedSets, sorted::zintercard)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::counted(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Intersect multiple sorted sets and return the cardinality of the \
                 result.",
                "7.0.0",
                "sorted-set",
            )
            .complexity(
                "O(N*K) worst case with N being the smallest input sorted set, K \
                 being the number of input sorted sets.",
            )
            .arguments(&[
                Argument::integer("numkeys"),
                Argument::key("key", 0).multiple(),
                Argument::integer("limit").token("LIMIT").optional(),
            ]),
        ),
    Spec::new("zunionstore", -4, Family::SortedSets, sorted::zunionstore)
        .flags(&[Write, DenyOom])
        .categories(&[Category::SortedSet])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::counted(2, &[KeyFlag::Ro, KeyFlag::Access]),
        ])
        .docs(
            &Docs::new(
                "Add multiple sorted sets and store the resulting sorted set in a \
                 new key.",
                "2.0.0",
                "sorted-set",
            )
            .complexity(
                "O(N)+O(M log(M)) with N being the sum of the sizes of the input \
                 sorted sets, and M being the number of elements in the resulting \
                 sorted set.",
            )
            .arguments(&[
                Argument::key("destination", 0),
                Argument::integer("numkeys"),
                Argument::key("key", 1).multiple(),
                Argument::integer("weight").token("WEIGHTS").optional().multiple(),
                AGGREGATE,
            ]),
        ),
    Spec::new("zinterstore", -4, Family::SortedSets, sorted::zinterstore)
        .flags(&[Write, DenyOom])
        .categories(&[Category::SortedSet])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::counted(2, &[KeyFlag::Ro, KeyFlag::Access]),
        ])
        .docs(
            &Docs::new(
                "Intersect multiple sorted sets and store the resulting sorted set \
                 in a new key.",
                "2.0.0",
                "sorted-set",
            )
            .complexity(
                "O(N*K)+O(M*log(M)) worst case with N being the smallest input \
                 sorted set, K being the number of input sorted sets and M being \
                 the number of elements in the resulting sorted set.",
            )
            .arguments(&[
                Argument::key("destination", 0),
                Argument::integer("numkeys"),
                Argument::key("key", 1).multiple(),
                Argument::integer("weight").token("WEIGHTS").optional().multiple(),
                AGGREGATE,
            ]),
        ),
    Spec::new("zdiffstore", -4, Family::SortedSets, sorted::zdiffstore)
        .flags(&[Write, DenyOom])
        .categories(&[Category::SortedSet])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::counted(2, &[KeyFlag::Ro, KeyFlag::Access]),
        ])
        .docs(
            &Docs::new(
                "Subtract multiple sorted sets and store the resulting sorted set \
                 in a new key.",
                "6.2.0",
                "sorted-set",
            )
            .complexity(
                "O(L + (N-K)log(N)) worst case where L is the total number of \
                 elements in all the sets, N is the size of the first set, and K is \
                 the size of the result set.",
            )
            .arguments(&[
                Argument::key("destination", 0),
                Argument::integer("numkeys"),
                Argument::key("key", 1).multiple(),
            ]),
        ),
];
