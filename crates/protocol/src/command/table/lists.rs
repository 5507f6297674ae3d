//! Rows of the command table: lists.

use crate::command::spec::Flag::{DenyOom, Fast, ReadOnly, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::lists;

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("lpush", -3, Family::Lists, lists::lpush)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new("Prepend one or multiple elements to a list.", "1.0.0", "list")
                .complexity(
                    "O(1) for each element added, so O(N) to add N elements when the \
                 command is called with multiple arguments.",
                )
                .history(&[("2.4.0", "Accepts multiple `element` arguments.")])
                .arguments(&[Argument::key("key", 0), Argument::string("element").multiple()]),
        ),
    Spec::new("rpush", -3, Family::Lists, lists::rpush)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new("Append one or multiple elements to a list.", "1.0.0", "list")
                .complexity(
                    "O(1) for each element added, so O(N) to add N elements when the \
                 command is called with multiple arguments.",
                )
                .history(&[("2.4.0", "Accepts multiple `element` arguments.")])
                .arguments(&[Argument::key("key", 0), Argument::string("element").multiple()]),
        ),
    Spec::new("lpushx", -3, Family::Lists, lists::lpushx)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new("Prepend an element to a list, only if the list exists.", "2.2.0", "list")
                .complexity(
                    "O(1) for each element added, so O(N) to add N elements when the \
                 command is called with multiple arguments.",
                )
                .history(&[("4.0.0", "Accepts multiple `element` arguments.")])
                .arguments(&[Argument::key("key", 0), Argument::string("element").multiple()]),
        ),
    Spec::new("rpushx", -3, Family::Lists, lists::rpushx)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new("Append an element to a list, only if the list exists.", "2.2.0", "list")
                .complexity(
                    "O(1) for each element added, so O(N) to add N elements when the \
                 command is called with multiple arguments.",
                )
                .history(&[("4.0.0", "Accepts multiple `element` arguments.")])
                .arguments(&[Argument::key("key", 0), Argument::string("element").multiple()]),
        ),
    Spec::new("lpop", -2, Family::Lists, lists::lpop)
        .flags(&[Write, Fast])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new("Remove and get the first elements in a list.", "1.0.0", "list")
                .complexity("O(N) where N is the number of elements returned")
                .history(&[("6.2.0", "Added the `count` argument.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("count").since("6.2.0").optional(),
                ]),
        ),
    Spec::new("rpop", -2, Family::Lists, lists::rpop)
        .flags(&[Write, Fast])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new("Remove and get the last elements in a list.", "1.0.0", "list")
                .complexity("O(N) where N is the number of elements returned")
                .history(&[("6.2.0", "Added the `count` argument.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("count").since("6.2.0").optional(),
                ]),
        ),
    Spec::new("llen", 2, Family::Lists, lists::llen)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Get the length of a list.", "1.0.0", "list")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("lrange", 4, Family::Lists, lists::lrange)
        .flags(&[ReadOnly])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get a range of elements from a list.", "1.0.0", "list")
                .complexity(
                    "O(S+N) where S is the distance of start offset from HEAD for small \
                 lists, from nearest end (HEAD or TAIL) for large lists; and N is \
                 the number of elements in the specified range.",
                )
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("start"),
                    Argument::integer("stop"),
                ]),
        ),
    Spec::new("lindex", 3, Family::Lists, lists::lindex)
        .flags(&[ReadOnly])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Get an element from a list by its index.", "1.0.0", "list")
                .complexity(
                    "O(N) where N is the number of elements to traverse to get to the \
                 element at index. This makes asking for the first or the last \
                 element of the list O(1).",
                )
                .arguments(&[Argument::key("key", 0), Argument::integer("index")]),
        ),
    Spec::new("lset", 4, Family::Lists, lists::lset)
        .flags(&[Write, DenyOom])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Set the value of an element in a list by its index.", "1.0.0", "list")
                .complexity(
                    "O(N) where N is the length of the list. Setting either the first \
                 or the last element of the list is O(1).",
                )
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("index"),
                    Argument::string("element"),
                ]),
        ),
    Spec::new("linsert", 5, Family::Lists, lists::linsert)
        .flags(&[Write, DenyOom])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new(
                "Insert an element before or after another element in a list.",
                "2.2.0",
                "list",
            )
            .complexity(
                "O(N) where N is the number of elements to traverse before seeing \
                 the value pivot. This means that inserting somewhere on the left \
                 end on the list (head) can be considered O(1) and inserting \
                 somewhere on the right end (tail) is O(N).",
            )
            .arguments(&[
                Argument::key("key", 0),
                Argument::one_of(
                    "where",
                    &[Argument::flag("before", "BEFORE"), Argument::flag("after", "AFTER")],
                ),
                Argument::string("pivot"),
                Argument::string("element"),
            ]),
        ),
    Spec::new("lrem", 4, Family::Lists, lists::lrem)
        .flags(&[Write])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new("Remove elements from a list.", "1.0.0", "list")
                .complexity(
                    "O(N+M) where N is the length of the list and M is the number of \
                 elements removed.",
                )
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("count"),
                    Argument::string("element"),
                ]),
        ),
    Spec::new("ltrim", 4, Family::Lists, lists::ltrim)
        .flags(&[Write])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new("Trim a list to the specified range.", "1.0.0", "list")
                .complexity(
                    "O(N) where N is the number of elements to be removed by the \
                 operation.",
                )
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("start"),
                    Argument::integer("stop"),
                ]),
        ),
    Spec::new("lpos", -3, Family::Lists, lists::lpos)
        .flags(&[ReadOnly])
        .categories(&[Category::List])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Return the index of matching elements on a list.", "6.0.6", "list")
                .complexity(
                    "O(N) where N is the number of elements in the list, for the \
                 average case. When searching for elements near the head or the \
                 tail of the list, or when the MAXLEN option is provided, the \
                 command may run in constant time.",
                )
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("element"),
                    Argument::integer("rank").token("RANK").optional(),
                    Argument::integer("num-matches").token("COUNT").optional(),
                    Argument::integer("len").token("MAXLEN").optional(),
                ]),
        ),
    Spec::new("lmove", 5, Family::Lists, lists::lmove)
        .flags(&[Write, DenyOom])
        .categories(&[Category::List])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]),
            KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Insert]),
        ])
        .docs(
            &Docs::new(
                "Pop an element from a list, push it to another list and return it.",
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
            ]),
        ),
    Spec::new("rpoplpush", 3, Family::Lists, lists::rpoplpush)
        .flags(&[Write, DenyOom])
        .categories(&[Category::List])
        .keys(&[
            KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete]),
            KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Insert]),
        ])
        .docs(
            &Docs::new(
                "Remove the last element in a list, prepend it to another list and \
                 return it.",
                "1.2.0",
                "list",
            )
            .complexity("O(1)")
            .deprecated("6.2.0", "`LMOVE` with the `RIGHT` and `LEFT` arguments")
            .arguments(&[Argument::key("source", 0), Argument::key("destination", 1)]),
        ),
    Spec::new("lmpop", -4, Family::Lists, lists::lmpop)
        .flags(&[Write])
        .categories(&[Category::List])
        .keys(&[KeySpec::counted(1, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Delete])])
        .docs(
            &Docs::new("Pop elements from a list.", "7.0.0", "list")
                .complexity(
                    "O(N+M) where N is the number of provided keys and M is the number \
                 of elements returned.",
                )
                .arguments(&[
                    Argument::integer("numkeys"),
                    Argument::key("key", 0).multiple(),
                    Argument::one_of(
                        "where",
                        &[Argument::flag("left", "LEFT"), Argument::flag("right", "RIGHT")],
                    ),
                    Argument::integer("count").token("COUNT").optional(),
                ]),
        ),
];
