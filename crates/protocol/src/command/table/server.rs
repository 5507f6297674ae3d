//! Rows of the command table: commands that report on the node or stop it.

use crate::command::session::{NodeOp, SaveOp, SessionOp};
use crate::command::spec::Flag::{
    Admin, AllowBusy, Fast, Loading, NoAsyncLoading, NoMulti, NoScript, ReadOnly, Stale,
};
use crate::command::spec::{Argument, Category, Docs, Family, Spec};

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::session("info", -1, Family::Server, SessionOp::Node(NodeOp::Info))
        .flags(&[Loading, Stale])
        .categories(&[Category::Dangerous])
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
        .docs(
            &Docs::new("Returns information and statistics about the server.", "1.0.0", "server")
                .complexity("O(1)")
                .history(&[("7.0.0", "Added support for taking multiple section arguments.")])
                .arguments(&[Argument::string("section").optional().multiple()]),
        ),
    Spec::session("stats", 1, Family::Server, SessionOp::Node(NodeOp::Stats))
        .flags(&[Loading, Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Returns node and per-shard statistics as JSON.", "0.1.0", "server")
                .complexity("O(N) where N is the number of shards"),
        ),
    Spec::session("time", 1, Family::Server, SessionOp::Node(NodeOp::Time))
        .flags(&[Loading, Stale, Fast])
        .tips(&["nondeterministic_output"])
        .docs(&Docs::new("Returns the server time.", "2.6.0", "server").complexity("O(1)")),
    Spec::session("role", 1, Family::Server, SessionOp::Node(NodeOp::Role))
        .flags(&[NoScript, Loading, Stale, Fast])
        .categories(&[Category::Admin, Category::Dangerous])
        .docs(&Docs::new("Returns the replication role.", "2.8.12", "server").complexity("O(1)")),
    Spec::session("lastsave", 1, Family::Server, SessionOp::Save(SaveOp::LastSave))
        .flags(&[Loading, Stale, Fast])
        .categories(&[Category::Admin, Category::Dangerous])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new(
                "Returns the Unix timestamp of the last successful save to disk.",
                "1.0.0",
                "server",
            )
            .complexity("O(1)"),
        ),
    Spec::session("save", 1, Family::Server, SessionOp::Save(SaveOp::Save))
        .flags(&[Admin, NoScript, NoAsyncLoading, NoMulti])
        .docs(
            &Docs::new("Synchronously saves the database(s) to disk.", "1.0.0", "server")
                .complexity("O(N) where N is the total number of keys in all databases"),
        ),
    Spec::session("bgsave", -1, Family::Server, SessionOp::Save(SaveOp::BgSave))
        .flags(&[Admin, NoScript, NoAsyncLoading])
        .docs(
            &Docs::new("Asynchronously saves the database(s) to disk.", "1.0.0", "server")
                .complexity("O(1)")
                .history(&[("3.2.2", "Added the `SCHEDULE` option.")])
                .arguments(&[Argument::flag("schedule", "SCHEDULE").since("3.2.2").optional()]),
        ),
    Spec::session("bgrewriteaof", 1, Family::Server, SessionOp::Save(SaveOp::BgRewriteAof))
        .flags(&[Admin, NoScript, NoAsyncLoading])
        .docs(
            &Docs::new("Asynchronously rewrites the append-only file to disk.", "1.0.0", "server")
                .complexity("O(1)"),
        ),
    Spec::session("wait", 3, Family::Server, SessionOp::Wait)
        .categories(&[Category::Blocking, Category::Connection])
        .tips(&["request_policy:all_shards", "response_policy:agg_min"])
        .docs(
            &Docs::new(
                "Blocks until the asynchronous replication of all preceding \
                 write commands sent by the connection is completed.",
                "3.0.0",
                "generic",
            )
            .complexity("O(1)")
            .arguments(&[Argument::integer("numreplicas"), Argument::integer("timeout")]),
        ),
    Spec::session("waitaof", 4, Family::Server, SessionOp::Wait)
        .categories(&[Category::Blocking, Category::Connection])
        .tips(&["request_policy:all_shards", "response_policy:agg_min"])
        .docs(
            &Docs::new(
                "Waits until earlier writes are synced to disk on primaries and replicas.",
                "7.2.0",
                "generic",
            )
            .complexity("O(1)")
            .arguments(&[
                Argument::integer("numlocal"),
                Argument::integer("numreplicas"),
                Argument::integer("timeout"),
            ]),
        ),
    Spec::session("lolwut", -1, Family::Server, SessionOp::Node(NodeOp::Lolwut))
        .flags(&[ReadOnly, Fast])
        .docs(
            &Docs::new("Displays computer art and the Redis version", "5.0.0", "server")
                .arguments(&[Argument::integer("version").token("VERSION").optional()]),
        ),
    Spec::session("debug", -2, Family::Server, SessionOp::Debug)
        .flags(&[Admin, NoScript, Loading, Stale])
        .docs(
            &Docs::new("A container for debugging commands.", "1.0.0", "server")
                .complexity("Depends on subcommand.")
                .system(),
        ),
    Spec::session("sentinel", -1, Family::Server, SessionOp::Sentinel)
        .flags(&[Admin, NoScript, Loading, Stale, NoMulti])
        .docs(
            &Docs::new("A container for the commands of the Sentinel port.", "2.8.4", "server")
                .complexity("Depends on subcommand."),
        ),
    Spec::session("shutdown", -1, Family::Server, SessionOp::Shutdown)
        .flags(&[Admin, NoScript, Loading, Stale, NoMulti, AllowBusy])
        .docs(
            &Docs::new(
                "Synchronously saves the database(s) to disk and shuts down the \
                 Redis server.",
                "1.0.0",
                "server",
            )
            .complexity(
                "O(N) when saving, where N is the total number of keys in all \
                 databases when saving data, otherwise O(1)",
            )
            .history(&[("7.0.0", "Added the `NOW`, `FORCE` and `ABORT` modifiers.")])
            .arguments(&[
                Argument::one_of(
                    "save-selector",
                    &[Argument::flag("nosave", "NOSAVE"), Argument::flag("save", "SAVE")],
                )
                .optional(),
                Argument::flag("now", "NOW").since("7.0.0").optional(),
                Argument::flag("force", "FORCE").since("7.0.0").optional(),
                Argument::flag("abort", "ABORT").since("7.0.0").optional(),
            ]),
        ),
];
