//! Rows of the command table: streams.

use crate::command::session::SessionOp;
use crate::command::spec::Flag::{Blocking, DenyOom, Fast, Loading, ReadOnly, Stale, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::streams;

/// What removing entries does to the pending entries of consumer groups.
pub(super) const REFERENCES: Argument = Argument::one_of(
    "condition",
    &[
        Argument::flag("keepref", "KEEPREF"),
        Argument::flag("delref", "DELREF"),
        Argument::flag("acked", "ACKED"),
    ],
)
.optional();

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("xadd", -5, Family::Streams, streams::xadd)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Stream])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])
            .notes("UPDATE instead of INSERT because of the optional trimming feature")])
        .docs(
            &Docs::new(
                "Appends a new message to a stream. Creates the key if it doesn't \
                 exist.",
                "5.0.0",
                "stream",
            )
            .complexity(
                "O(1) when adding a new entry, O(N) when trimming where N being the \
                 number of entries evicted.",
            )
            .history(&[
                (
                    "6.2.0",
                    "Added the `NOMKSTREAM` option, `MINID` trimming strategy and the \
                 `LIMIT` option.",
                ),
                ("7.0.0", "Added support for the `<ms>-*` explicit ID form."),
            ])
            .arguments(&[
                Argument::key("key", 0),
                Argument::flag("nomkstream", "NOMKSTREAM").since("6.2.0").optional(),
                REFERENCES.since("8.2.0"),
                Argument::one_of(
                    "idmp",
                    &[
                        Argument::string("pid").token("IDMPAUTO"),
                        Argument::block(
                            "idmp",
                            &[Argument::string("pid"), Argument::string("iid")],
                        )
                        .token("IDMP"),
                    ],
                )
                .since("8.6.0")
                .optional(),
                Argument::block(
                    "trim",
                    &[
                        Argument::one_of(
                            "strategy",
                            &[
                                Argument::flag("maxlen", "MAXLEN"),
                                Argument::flag("minid", "MINID").since("6.2.0"),
                            ],
                        ),
                        Argument::one_of(
                            "operator",
                            &[Argument::flag("equal", "="), Argument::flag("approximately", "~")],
                        )
                        .optional(),
                        Argument::string("threshold"),
                        Argument::integer("count").token("LIMIT").since("6.2.0").optional(),
                    ],
                )
                .optional(),
                Argument::one_of(
                    "id-selector",
                    &[Argument::flag("auto-id", "*"), Argument::string("id")],
                ),
                Argument::block("data", &[Argument::string("field"), Argument::string("value")])
                    .multiple(),
            ]),
        ),
    Spec::new("xlen", 2, Family::Streams, streams::xlen)
        .flags(&[ReadOnly, Fast])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Return the number of messages in a stream.", "5.0.0", "stream")
                .complexity("O(1)")
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("xrange", -4, Family::Streams, streams::xrange)
        .flags(&[ReadOnly])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns the messages from a stream within a range of IDs.",
                "5.0.0",
                "stream",
            )
            .complexity(
                "O(N) with N being the number of elements being returned. If N is \
                 constant (e.g. always asking for the first 10 elements with COUNT), \
                 you can consider it O(1).",
            )
            .history(&[("6.2.0", "Added exclusive ranges.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("start"),
                Argument::string("end"),
                Argument::integer("count").token("COUNT").optional(),
            ]),
        ),
    Spec::new("xrevrange", -4, Family::Streams, streams::xrevrange)
        .flags(&[ReadOnly])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns the messages from a stream within a range of IDs in reverse \
                 order.",
                "5.0.0",
                "stream",
            )
            .complexity(
                "O(N) with N being the number of elements returned. If N is constant \
                 (e.g. always asking for the first 10 elements with COUNT), you can \
                 consider it O(1).",
            )
            .history(&[("6.2.0", "Added exclusive ranges.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("end"),
                Argument::string("start"),
                Argument::integer("count").token("COUNT").optional(),
            ]),
        ),
    Spec::new("xdel", -3, Family::Streams, streams::xdel)
        .flags(&[Write, Fast])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Returns the number of messages after removing them from a stream.",
                "5.0.0",
                "stream",
            )
            .complexity(
                "O(1) for each single item to delete in the stream, regardless of the \
                 stream size.",
            )
            .arguments(&[Argument::key("key", 0), Argument::string("id").multiple()]),
        ),
    Spec::new("xdelex", -5, Family::Streams, streams::xdelex)
        .flags(&[Write, Fast])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Deletes entries of a stream, depending on its consumer groups.",
                "8.2.0",
                "stream",
            )
            .complexity("O(1) for each entry.")
            .arguments(&[
                Argument::key("key", 0),
                REFERENCES,
                Argument::block(
                    "ids",
                    &[Argument::integer("numids"), Argument::string("id").multiple()],
                )
                .token("IDS"),
            ]),
        ),
    Spec::new("xtrim", -4, Family::Streams, streams::xtrim)
        .flags(&[Write])
        .categories(&[Category::Stream])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new("Deletes messages from the beginning of a stream.", "5.0.0", "stream")
                .complexity(
                    "O(N), with N being the number of evicted entries. Constant times are \
                 very small however, since entries are organized in macro nodes \
                 containing multiple entries that can be released with a single \
                 deallocation.",
                )
                .history(&[(
                    "6.2.0",
                    "Added the `MINID` trimming strategy and the `LIMIT` option.",
                )])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "trim",
                        &[
                            Argument::one_of(
                                "strategy",
                                &[
                                    Argument::flag("maxlen", "MAXLEN"),
                                    Argument::flag("minid", "MINID").since("6.2.0"),
                                ],
                            ),
                            Argument::one_of(
                                "operator",
                                &[
                                    Argument::flag("equal", "="),
                                    Argument::flag("approximately", "~"),
                                ],
                            )
                            .optional(),
                            Argument::string("threshold"),
                            Argument::integer("count").token("LIMIT").since("6.2.0").optional(),
                            REFERENCES.since("8.2.0"),
                        ],
                    ),
                ]),
        ),
    Spec::new("xread", -4, Family::Streams, streams::xread)
        .flags(&[ReadOnly, Blocking])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::behind("STREAMS", 1, &[KeyFlag::Ro, KeyFlag::Access])
            .to(KeySpec::FIRST_HALF, 1)])
        .docs(
            &Docs::new(
                "Returns messages from multiple streams with IDs greater than the ones \
                 requested. Blocks until a message is available otherwise.",
                "5.0.0",
                "stream",
            )
            .complexity(
                "For each stream mentioned: O(N) with N being the number of elements \
                 being returned, it means that XREAD-ing with a fixed COUNT is O(1). \
                 Note that when the BLOCK option is used, XADD will pay O(M) time in \
                 order to serve the M clients blocked on the stream getting new data.",
            )
            .arguments(&[
                Argument::integer("count").token("COUNT").optional(),
                Argument::integer("milliseconds").token("BLOCK").optional(),
                Argument::block(
                    "streams",
                    &[Argument::key("key", 0).multiple(), Argument::string("id").multiple()],
                )
                .token("STREAMS"),
            ]),
        ),
    Spec::new("xcfgset", -2, Family::Streams, streams::xcfgset)
        .flags(&[Write, Fast])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Sets how a stream remembers idempotent IDs.", "8.6.0", "stream")
                .complexity("O(N) with N being the number of idempotent IDs that are forgotten.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("idmp-duration").token("IDMP-DURATION").optional(),
                    Argument::integer("idmp-maxsize").token("IDMP-MAXSIZE").optional(),
                ]),
        ),
    Spec::new("xidmprecord", 5, Family::Streams, streams::xidmprecord)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Gives an existing entry an idempotent ID.", "8.6.2", "stream")
                .complexity("O(1)")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("pid"),
                    Argument::string("iid"),
                    Argument::string("stream-id"),
                ]),
        ),
    Spec::new("xsetid", -3, Family::Streams, streams::xsetid)
        .flags(&[Write, DenyOom, Fast])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("An internal command for replicating stream values.", "5.0.0", "stream")
                .complexity("O(1)")
                .history(&[(
                    "7.0.0",
                    "Added the `entries_added` and `max_deleted_entry_id` arguments.",
                )])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("last-id"),
                    Argument::integer("entries-added")
                        .token("ENTRIESADDED")
                        .since("7.0.0")
                        .optional(),
                    Argument::string("max-deleted-entry-id")
                        .token("MAXDELETEDID")
                        .since("7.0.0")
                        .optional(),
                ]),
        ),
    Spec::container("xinfo", Family::Streams).docs(
        &Docs::new("A container for stream introspection commands.", "5.0.0", "stream")
            .complexity("Depends on subcommand."),
    ),
    Spec::new("xinfo|stream", -3, Family::Streams, streams::xinfo_stream)
        .flags(&[ReadOnly])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Returns information about a stream.", "5.0.0", "stream")
                .complexity("O(1)")
                .history(&[
                    ("6.0.0", "Added the `FULL` modifier."),
                    (
                        "7.0.0",
                        "Added the `max-deleted-entry-id`, `entries-added`, \
                 `recorded-first-entry-id`, `entries-read` and `lag` fields.",
                    ),
                    (
                        "7.2.0",
                        "Added the `active-time` field, and changed the meaning of `seen-time`.",
                    ),
                ])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::block(
                        "full",
                        &[Argument::integer("count").token("COUNT").optional()],
                    )
                    .token("FULL")
                    .optional(),
                ]),
        ),
    Spec::new("xinfo|groups", 3, Family::Streams, streams::xinfo_groups)
        .flags(&[ReadOnly])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Returns a list of the consumer groups of a stream.", "5.0.0", "stream")
                .complexity("O(1)")
                .history(&[("7.0.0", "Added the `entries-read` and `lag` fields.")])
                .arguments(&[Argument::key("key", 0)]),
        ),
    Spec::new("xinfo|consumers", 4, Family::Streams, streams::xinfo_consumers)
        .flags(&[ReadOnly])
        .categories(&[Category::Stream])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(2, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new("Returns a list of the consumers in a consumer group.", "5.0.0", "stream")
                .complexity("O(1)")
                .history(&[(
                    "7.2.0",
                    "Added the `inactive` field, and changed the meaning of `idle`.",
                )])
                .arguments(&[Argument::key("key", 0), Argument::string("group")]),
        ),
    Spec::session("xinfo|help", 2, Family::Streams, SessionOp::Help)
        .flags(&[Loading, Stale])
        .categories(&[Category::Stream])
        .docs(
            &Docs::new("Returns helpful text about the different subcommands.", "5.0.0", "stream")
                .complexity("O(1)"),
        ),
];
