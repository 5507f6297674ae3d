//! Rows of the command table: consumer groups of streams.

use super::streams::REFERENCES;
use crate::command::session::SessionOp;
use crate::command::spec::Flag::{Blocking, DenyOom, Fast, Loading, ReadOnly, Stale, Write};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};
use crate::command::types::streams;

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::new("xreadgroup", -7, Family::Streams, streams::xreadgroup)
        .flags(&[Write, Blocking])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::behind("STREAMS", 4, &[KeyFlag::Ro, KeyFlag::Access])
            .to(KeySpec::FIRST_HALF, 1)])
        .docs(
            &Docs::new(
                "Returns new or historical messages from a stream for a consumer in a \
                 group. Blocks until a message is available otherwise.",
                "5.0.0",
                "stream",
            )
            .complexity(
                "For each stream mentioned: O(M) with M being the number of elements \
                 returned. If M is constant (e.g. always asking for the first 10 \
                 elements with COUNT), you can consider it O(1). On the other side when \
                 XREADGROUP blocks, XADD will pay the O(N) time in order to serve the N \
                 clients blocked on the stream getting new data.",
            )
            .arguments(&[
                Argument::block(
                    "group-consumer",
                    &[Argument::string("group"), Argument::string("consumer")],
                )
                .token("GROUP"),
                Argument::integer("count").token("COUNT").optional(),
                Argument::integer("milliseconds").token("BLOCK").optional(),
                Argument::integer("min-idle-time").token("CLAIM").since("8.4.0").optional(),
                Argument::flag("noack", "NOACK").optional(),
                Argument::block(
                    "streams",
                    &[Argument::key("key", 0).multiple(), Argument::string("id").multiple()],
                )
                .token("STREAMS"),
            ]),
        ),
    Spec::new("xack", -4, Family::Streams, streams::xack)
        .flags(&[Write, Fast])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Returns the number of messages that were successfully acknowledged by \
                 the consumer group member of a stream.",
                "5.0.0",
                "stream",
            )
            .complexity("O(1) for each message ID processed.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("group"),
                Argument::string("id").multiple(),
            ]),
        ),
    Spec::new("xackdel", -6, Family::Streams, streams::xackdel)
        .flags(&[Write, Fast])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Acknowledges entries for a consumer group and deletes them.",
                "8.2.0",
                "stream",
            )
            .complexity("O(1) for each entry.")
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("group"),
                REFERENCES,
                Argument::block(
                    "ids",
                    &[Argument::integer("numids"), Argument::string("id").multiple()],
                )
                .token("IDS"),
            ]),
        ),
    Spec::new("xpending", -3, Family::Streams, streams::xpending)
        .flags(&[ReadOnly])
        .categories(&[Category::Stream])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro, KeyFlag::Access])])
        .docs(
            &Docs::new(
                "Returns the information and entries from a stream consumer group's \
                 pending entries list.",
                "5.0.0",
                "stream",
            )
            .complexity(
                "O(N) with N being the number of elements returned, so asking for a \
                 small fixed number of entries per call is O(1). O(M), where M is the \
                 total number of entries scanned when used with the IDLE filter. When \
                 the command returns just the summary and the list of consumers is \
                 small, it runs in O(1) time; otherwise, an additional O(N) time for \
                 iterating every consumer.",
            )
            .history(&[("6.2.0", "Added the `IDLE` option and exclusive range intervals.")])
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("group"),
                Argument::block(
                    "filters",
                    &[
                        Argument::integer("min-idle-time").token("IDLE").since("6.2.0").optional(),
                        Argument::string("start"),
                        Argument::string("end"),
                        Argument::integer("count"),
                        Argument::string("consumer").optional(),
                    ],
                )
                .optional(),
            ]),
        ),
    Spec::new("xclaim", -6, Family::Streams, streams::xclaim)
        .flags(&[Write, Fast])
        .categories(&[Category::Stream])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new(
                "Changes, or acquires, ownership of a message in a consumer group, as \
                 if the message was delivered a consumer group member.",
                "5.0.0",
                "stream",
            )
            .complexity(
                "O(log N) with N being the number of messages in the PEL of the \
                 consumer group.",
            )
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("group"),
                Argument::string("consumer"),
                Argument::string("min-idle-time"),
                Argument::string("id").multiple(),
                Argument::integer("ms").token("IDLE").optional(),
                Argument::unix_time("unix-time-milliseconds").token("TIME").optional(),
                Argument::integer("count").token("RETRYCOUNT").optional(),
                Argument::flag("force", "FORCE").optional(),
                Argument::flag("justid", "JUSTID").optional(),
                Argument::string("id").token("LASTID").optional(),
            ]),
        ),
    Spec::new("xautoclaim", -6, Family::Streams, streams::xautoclaim)
        .flags(&[Write, Fast])
        .categories(&[Category::Stream])
        .tips(&["nondeterministic_output"])
        .keys(&[KeySpec::at(1, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new(
                "Changes, or acquires, ownership of messages in a consumer group, as if \
                 the messages were delivered to as consumer group member.",
                "6.2.0",
                "stream",
            )
            .complexity("O(1) if COUNT is small.")
            .history(&[(
                "7.0.0",
                "Added an element to the reply array, containing deleted entries the \
                 command cleared from the PEL.",
            )])
            .arguments(&[
                Argument::key("key", 0),
                Argument::string("group"),
                Argument::string("consumer"),
                Argument::string("min-idle-time"),
                Argument::string("start"),
                Argument::integer("count").token("COUNT").optional(),
                Argument::flag("justid", "JUSTID").optional(),
            ]),
        ),
    Spec::container("xgroup", Family::Streams).docs(
        &Docs::new("A container for consumer groups commands.", "5.0.0", "stream")
            .complexity("Depends on subcommand."),
    ),
    Spec::new("xgroup|create", -5, Family::Streams, streams::xgroup_create)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new("Creates a consumer group.", "5.0.0", "stream")
                .complexity("O(1)")
                .history(&[("7.0.0", "Added the `entries_read` named argument.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("group"),
                    Argument::one_of(
                        "id",
                        &[Argument::string("id"), Argument::flag("new-id", "$")],
                    ),
                    Argument::flag("mkstream", "MKSTREAM").optional(),
                    Argument::integer("entries-read").token("ENTRIESREAD").optional(),
                ]),
        ),
    Spec::new("xgroup|setid", -5, Family::Streams, streams::xgroup_setid)
        .flags(&[Write])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Update])])
        .docs(
            &Docs::new("Sets the last-delivered ID of a consumer group.", "5.0.0", "stream")
                .complexity("O(1)")
                .history(&[("7.0.0", "Added the optional `entries_read` argument.")])
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("group"),
                    Argument::one_of(
                        "id",
                        &[Argument::string("id"), Argument::flag("new-id", "$")],
                    ),
                    Argument::integer("entries-read").token("ENTRIESREAD").optional(),
                ]),
        ),
    Spec::new("xgroup|destroy", 4, Family::Streams, streams::xgroup_destroy)
        .flags(&[Write])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new("Destroys a consumer group.", "5.0.0", "stream")
                .complexity(
                    "O(N) where N is the number of entries in the group's pending entries \
                 list (PEL).",
                )
                .arguments(&[Argument::key("key", 0), Argument::string("group")]),
        ),
    Spec::new("xgroup|createconsumer", 5, Family::Streams, streams::xgroup_createconsumer)
        .flags(&[Write, DenyOom])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Insert])])
        .docs(
            &Docs::new("Creates a consumer in a consumer group.", "6.2.0", "stream")
                .complexity("O(1)")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("group"),
                    Argument::string("consumer"),
                ]),
        ),
    Spec::new("xgroup|delconsumer", 5, Family::Streams, streams::xgroup_delconsumer)
        .flags(&[Write])
        .categories(&[Category::Stream])
        .keys(&[KeySpec::at(2, &[KeyFlag::Rw, KeyFlag::Delete])])
        .docs(
            &Docs::new("Deletes a consumer from a consumer group.", "5.0.0", "stream")
                .complexity("O(1)")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::string("group"),
                    Argument::string("consumer"),
                ]),
        ),
    Spec::session("xgroup|help", 2, Family::Streams, SessionOp::Help)
        .flags(&[Loading, Stale])
        .categories(&[Category::Stream])
        .docs(
            &Docs::new("Returns helpful text about the different subcommands.", "5.0.0", "stream")
                .complexity("O(1)"),
        ),
];
