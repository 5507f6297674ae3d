//! Rows of the command table: sorting.

use crate::command::spec::Flag::{DenyOom, MovableKeys, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::sorting;

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("sort", -2, Family::Key, sorting::sort)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Set, Category::SortedSet, Category::List, Category::Dangerous])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access]),
            KeySpec::behind("STORE", 2, &[KeyFlag::Ow, KeyFlag::Update]),
        ])
        .docs(
            &Docs::new("Sort the elements in a list, set or sorted set.", "1.0.0", "generic")
                .complexity(
                    "O(N+M*log(M)) where N is the number of elements in the list or set \
                 to sort, and M the number of returned elements. When the elements \
                 are not sorted, complexity is O(N).",
                )
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::pattern("pattern").token("BY").optional(),
                    Argument::block(
                        "offset_count",
                        &[Argument::integer("offset"), Argument::integer("count")],
                    )
                    .token("LIMIT")
                    .optional(),
                    Argument::pattern("pattern")
                        .token("GET")
                        .optional()
                        .multiple()
                        .multiple_token(),
                    Argument::one_of(
                        "order",
                        &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")],
                    )
                    .optional(),
                    Argument::flag("sorting", "ALPHA").optional(),
                    Argument::key("destination", 1).token("STORE").optional(),
                ]),
        ),
    Spec::new("sort_ro", -2, Family::Key, sorting::sort_ro)
        .flags(&[ReadOnly, MovableKeys])
        .categories(&[Category::Set, Category::SortedSet, Category::List, Category::Dangerous])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Sort the elements in a list, set or sorted set. Read-only variant \
                 of SORT.",
                "7.0.0",
                "generic",
            )
            .complexity(
                "O(N+M*log(M)) where N is the number of elements in the list or set \
                 to sort, and M the number of returned elements. When the elements \
                 are not sorted, complexity is O(N).",
            )
            .arguments(&[
                Argument::key("key", 0),
                Argument::pattern("pattern").token("BY").optional(),
                Argument::block(
                    "offset_count",
                    &[Argument::integer("offset"), Argument::integer("count")],
                )
                .token("LIMIT")
                .optional(),
                Argument::pattern("pattern").token("GET").optional().multiple().multiple_token(),
                Argument::one_of(
                    "order",
                    &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")],
                )
                .optional(),
                Argument::flag("sorting", "ALPHA").optional(),
            ]),
        ),
];
