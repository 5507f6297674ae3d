//! Rows of the command table: sorted.

use crate::command::spec::Flag::{DenyOom, Fast, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::sorted;

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("zadd", -4, Family::SortedSets, sorted::zadd)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Add one or more members to a sorted set, or update its score if it \
                 already exists.",
                "1.2.0",
                "sorted-set",
            )
            .complexity(
                "O(log(N)) for each item added, where N is the number of elements \
                 in the sorted set.",
            )
            .history(&[
                ("2.4.0", "Accepts multiple elements."),
                ("3.0.2", "Added the `XX`, `NX`, `CH` and `INCR` options."),
                ("6.2.0", "Added the `GT` and `LT` options."),
            ])
            .arguments(&[
                Argument::key("key", 0),
                Argument::one_of(
                    "condition",
                    &[Argument::flag("nx", "NX"), Argument::flag("xx", "XX")],
                )
                .since("3.0.2")
                .optional(),
                Argument::one_of(
                    "comparison",
                    &[Argument::flag("gt", "GT"), Argument::flag("lt", "LT")],
                )
                .since("6.2.0")
                .optional(),
                Argument::flag("change", "CH").since("3.0.2").optional(),
                Argument::flag("increment", "INCR").since("3.0.2").optional(),
                Argument::block(
                    "score_member",
                    &[Argument::double("score"), Argument::string("member")],
                )
                .multiple(),
            ]),
        ),
    Spec::new("zincrby", 4, Family::SortedSets, sorted::zincrby)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update])])
        .docs(
            &Docs::new("Increment the score of a member in a sorted set.", "1.2.0", "sorted-set")
                .complexity("O(log(N)) where N is the number of elements in the sorted set.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("increment"),
                    Argument::string("member"),
                ]),
        ),
    Spec::new("zrem", -3, Family::SortedSets, sorted::zrem)
        .flags(&[Write, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new("Remove one or more members from a sorted set.", "1.2.0", "sorted-set")
                .complexity(
                    "O(M*log(N)) with N being the number of elements in the sorted set \
                 and M the number of elements to be removed.",
                )
                .history(&[("2.4.0", "Accepts multiple elements.")])
                .arguments(&[Argument::key("key", 0), Argument::string("member").multiple()]),
        ),
    Spec::new("zcard", 2, Family::SortedSets, sorted::zcard)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Get the number of members in a sorted set.", "1.2.0", "sorted-set")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("zscore", 3, Family::SortedSets, sorted::zscore)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Get the score associated with the given member in a sorted set.",
                "1.2.0",
                "sorted-set",
            )
            .complexity("O(1)")
            .arguments(&[Argument::key("key", 0), Argument::string("member")]),
        ),
    Spec::new("zmscore", -3, Family::SortedSets, sorted::zmscore)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Get the score associated with the given members in a sorted set.",
                "6.2.0",
                "sorted-set",
            )
            .complexity("O(N) where N is the number of members being requested.")
            .arguments(&[Argument::key("key", 0), Argument::string("member").multiple()]),
        ),
    Spec::new("zrank", -3, Family::SortedSets, sorted::zrank)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Determine the index of a member in a sorted set.", "2.0.0", "sorted-set")
                .complexity("O(log(N))")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("member"),
                    Argument::flag("withscore", "WITHSCORE").since("7.2.0").optional(),
                ]),
        ),
    Spec::new("zrevrank", -3, Family::SortedSets, sorted::zrevrank)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Determine the index of a member in a sorted set, with scores \
                 ordered from high to low.",
                "2.0.0",
                "sorted-set",
            )
            .complexity("O(log(N))")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("member"),
                Argument::flag("withscore", "WITHSCORE").since("7.2.0").optional(),
            ]),
        ),
    Spec::new("zcount", 4, Family::SortedSets, sorted::zcount)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Count the members in a sorted set with scores within the given \
                 values.",
                "2.0.0",
                "sorted-set",
            )
            .complexity("O(log(N)) with N being the number of elements in the sorted set.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::double("min"),
                Argument::double("max"),
            ]),
        ),
    Spec::new("zlexcount", 4, Family::SortedSets, sorted::zlexcount)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Count the number of members in a sorted set between a given \
                 lexicographical range.",
                "2.8.9",
                "sorted-set",
            )
            .complexity("O(log(N)) with N being the number of elements in the sorted set.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("min"),
                Argument::string("max"),
            ]),
        ),
    Spec::new("zrange", -4, Family::SortedSets, sorted::zrange)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Return a range of members in a sorted set.", "1.2.0", "sorted-set")
                .complexity(
                    "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements returned.",
                )
                .history(&[("6.2.0", "Added the `REV`, `BYSCORE`, `BYLEX` and `LIMIT` options.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("start"),
                    Argument::string("stop"),
                    Argument::one_of(
                        "sortby",
                        &[Argument::flag("byscore", "BYSCORE"), Argument::flag("bylex", "BYLEX")],
                    )
                    .since("6.2.0")
                    .optional(),
                    Argument::flag("rev", "REV").since("6.2.0").optional(),
                    Argument::block(
                        "offset_count",
                        &[Argument::integer("offset"), Argument::integer("count")],
                    )
                    .token("LIMIT")
                    .since("6.2.0")
                    .optional(),
                    Argument::flag("withscores", "WITHSCORES").optional(),
                ]),
        ),
    Spec::new("zrevrange", -4, Family::SortedSets, sorted::zrevrange)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Return a range of members in a sorted set, by index, with scores \
                 ordered from high to low.",
                "1.2.0",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements returned.",
            )
            .deprecated("6.2.0", "`ZRANGE` with the `REV` argument")
            .arguments(&[
                Argument::key("key", 0),
                Argument::integer("start"),
                Argument::integer("stop"),
                Argument::flag("withscores", "WITHSCORES").optional(),
            ]),
        ),
    Spec::new("zrangebyscore", -4, Family::SortedSets, sorted::zrangebyscore)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Return a range of members in a sorted set, by score.",
                "1.0.5",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements being returned. If M is constant \
                 (e.g. always asking for the first 10 elements with LIMIT), you can \
                 consider it O(log(N)).",
            )
            .deprecated("6.2.0", "`ZRANGE` with the `BYSCORE` argument")
            .history(&[("2.0.0", "Added the `WITHSCORES` modifier.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::double("min"),
                Argument::double("max"),
                Argument::flag("withscores", "WITHSCORES").since("2.0.0").optional(),
                Argument::block(
                    "offset_count",
                    &[Argument::integer("offset"), Argument::integer("count")],
                )
                .token("LIMIT")
                .optional(),
            ]),
        ),
    Spec::new("zrevrangebyscore", -4, Family::SortedSets, sorted::zrevrangebyscore)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Return a range of members in a sorted set, by score, with scores \
                 ordered from high to low.",
                "2.2.0",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements being returned. If M is constant \
                 (e.g. always asking for the first 10 elements with LIMIT), you can \
                 consider it O(log(N)).",
            )
            .deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYSCORE` arguments")
            .history(&[("2.1.6", "`min` and `max` can be exclusive.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::double("max"),
                Argument::double("min"),
                Argument::flag("withscores", "WITHSCORES").optional(),
                Argument::block(
                    "offset_count",
                    &[Argument::integer("offset"), Argument::integer("count")],
                )
                .token("LIMIT")
                .optional(),
            ]),
        ),
    Spec::new("zrangebylex", -4, Family::SortedSets, sorted::zrangebylex)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Return a range of members in a sorted set, by lexicographical \
                 range.",
                "2.8.9",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements being returned. If M is constant \
                 (e.g. always asking for the first 10 elements with LIMIT), you can \
                 consider it O(log(N)).",
            )
            .deprecated("6.2.0", "`ZRANGE` with the `BYLEX` argument")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("min"),
                Argument::string("max"),
                Argument::block(
                    "offset_count",
                    &[Argument::integer("offset"), Argument::integer("count")],
                )
                .token("LIMIT")
                .optional(),
            ]),
        ),
    Spec::new("zrevrangebylex", -4, Family::SortedSets, sorted::zrevrangebylex)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Return a range of members in a sorted set, by lexicographical \
                 range, ordered from higher to lower strings.",
                "2.8.9",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements being returned. If M is constant \
                 (e.g. always asking for the first 10 elements with LIMIT), you can \
                 consider it O(log(N)).",
            )
            .deprecated("6.2.0", "`ZRANGE` with the `REV` and `BYLEX` arguments")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("max"),
                Argument::string("min"),
                Argument::block(
                    "offset_count",
                    &[Argument::integer("offset"), Argument::integer("count")],
                )
                .token("LIMIT")
                .optional(),
            ]),
        ),
    Spec::new("zrangestore", -5, Family::SortedSets, sorted::zrangestore)
        .flags(&[Write, DenyOom])
        .categories(&[Category::SortedSet])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ow, KeyFlag::Update]),
            KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access]),
        ])
        .docs(
            &Docs::new(
                "Store a range of members from sorted set into another key.",
                "6.2.0",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements stored into the destination key.",
            )
            .arguments(&[
                Argument::key("dst", 0),
                Argument::key("src", 1),
                Argument::string("min"),
                Argument::string("max"),
                Argument::one_of(
                    "sortby",
                    &[Argument::flag("byscore", "BYSCORE"), Argument::flag("bylex", "BYLEX")],
                )
                .optional(),
                Argument::flag("rev", "REV").optional(),
                Argument::block(
                    "offset_count",
                    &[Argument::integer("offset"), Argument::integer("count")],
                )
                .token("LIMIT")
                .optional(),
            ]),
        ),
    Spec::new("zremrangebyrank", 4, Family::SortedSets, sorted::zremrangebyrank)
        .flags(&[Write])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Remove all members in a sorted set within the given indexes.",
                "2.0.0",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements removed by the operation.",
            )
            .arguments(&[
                Argument::key("key", 0),
                Argument::integer("start"),
                Argument::integer("stop"),
            ]),
        ),
    Spec::new("zremrangebyscore", 4, Family::SortedSets, sorted::zremrangebyscore)
        .flags(&[Write])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Remove all members in a sorted set within the given scores.",
                "1.2.0",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements removed by the operation.",
            )
            .arguments(&[
                Argument::key("key", 0),
                Argument::double("min"),
                Argument::double("max"),
            ]),
        ),
    Spec::new("zremrangebylex", 4, Family::SortedSets, sorted::zremrangebylex)
        .flags(&[Write])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Remove all members in a sorted set between the given \
                 lexicographical range.",
                "2.8.9",
                "sorted-set",
            )
            .complexity(
                "O(log(N)+M) with N being the number of elements in the sorted set \
                 and M the number of elements removed by the operation.",
            )
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("min"),
                Argument::string("max"),
            ]),
        ),
    Spec::new("zpopmin", -2, Family::SortedSets, sorted::zpopmin)
        .flags(&[Write, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Remove and return members with the lowest scores in a sorted set.",
                "5.0.0",
                "sorted-set",
            )
            .complexity(
                "O(log(N)*M) with N being the number of elements in the sorted set, \
                 and M being the number of elements popped.",
            )
            .arguments(&[Argument::key("key", 0), Argument::integer("count").optional()]),
        ),
    Spec::new("zpopmax", -2, Family::SortedSets, sorted::zpopmax)
        .flags(&[Write, Fast])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Remove and return members with the highest scores in a sorted set.",
                "5.0.0",
                "sorted-set",
            )
            .complexity(
                "O(log(N)*M) with N being the number of elements in the sorted set, \
                 and M being the number of elements popped.",
            )
            .arguments(&[Argument::key("key", 0), Argument::integer("count").optional()]),
        ),
    Spec::new("zmpop", -4, Family::SortedSets, sorted::zmpop)
        .flags(&[Write])
        .categories(&[Category::SortedSet])
        .keys(&[KeySpec::counted(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Remove and return members with scores in a sorted set.",
                "7.0.0",
                "sorted-set",
            )
            .complexity(
                "O(K) + O(M*log(N)) where K is the number of provided keys, N being \
                 the number of elements in the sorted set, and M being the number \
                 of elements popped.",
            )
            .arguments(&[
                Argument::integer("numkeys"),
                Argument::key("key", 0).multiple(),
                Argument::one_of(
                    "where",
                    &[Argument::flag("min", "MIN"), Argument::flag("max", "MAX")],
                ),
                Argument::integer("count").token("COUNT").optional(),
            ]),
        ),
    Spec::new("zrandmember", -2, Family::SortedSets, sorted::zrandmember)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Get one or multiple random elements from a sorted set.",
                "6.2.0",
                "sorted-set",
            )
            .complexity("O(N) where N is the number of elements returned")
            .arguments(&[
                Argument::key("key", 0),
                Argument::block(
                    "options",
                    &[
                        Argument::integer("count"),
                        Argument::flag("withscores", "WITHSCORES").optional(),
                    ],
                )
                .optional(),
            ]),
        ),
    Spec::new("zscan", -3, Family::SortedSets, sorted::zscan)
        .flags(&[ReadOnly])
        .categories(&[Category::SortedSet])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Incrementally iterate sorted sets elements and associated scores.",
                "2.8.0",
                "sorted-set",
            )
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
                Argument::flag("noscores", "NOSCORES").optional(),
            ]),
        ),
];
