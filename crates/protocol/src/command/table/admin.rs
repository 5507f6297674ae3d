//! Rows of the command table: settings and measurements.

use crate::command::parse::keys;
use crate::command::session::{BackupOp, ConfigOp, LatencyOp, MemoryOp, SessionOp, SlowlogOp};
use crate::command::spec::Flag::{Admin, Loading, NoScript, ReadOnly, Stale};
use crate::command::spec::{Argument, Docs, Family, KeyFlag, KeySpec, Spec};

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::container("config", Family::Server).docs(
        &Docs::new("A container for server configuration commands.", "2.0.0", "server")
            .complexity("Depends on subcommand."),
    ),
    Spec::session("config|get", -3, Family::Server, SessionOp::Config(ConfigOp::Get))
        .flags(&[Admin, NoScript, Loading, Stale])
        .docs(
            &Docs::new(
                "Returns the effective values of configuration parameters.",
                "2.0.0",
                "server",
            )
            .complexity("O(N) when N is the number of configuration parameters provided")
            .history(&[(
                "7.0.0",
                "Added the ability to pass multiple pattern parameters in one call",
            )])
            .arguments(&[Argument::string("parameter").multiple()]),
        ),
    Spec::session("config|set", -4, Family::Server, SessionOp::Config(ConfigOp::Set))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Sets configuration parameters in-flight.", "2.0.0", "server")
                .complexity("O(N) when N is the number of configuration parameters provided")
                .history(&[("7.0.0", "Added the ability to set multiple parameters in one call.")])
                .arguments(&[Argument::block(
                    "data",
                    &[Argument::string("parameter"), Argument::string("value")],
                )
                .multiple()]),
        ),
    Spec::session("config|resetstat", 2, Family::Server, SessionOp::Config(ConfigOp::ResetStat))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .docs(&Docs::new("Resets the server's statistics.", "2.0.0", "server").complexity("O(1)")),
    Spec::session("config|rewrite", 2, Family::Server, SessionOp::Config(ConfigOp::Rewrite))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Persists the effective configuration to file.", "2.8.0", "server")
                .complexity("O(1)"),
        ),
    Spec::session("config|help", 2, Family::Server, SessionOp::Help).flags(&[Loading, Stale]).docs(
        &Docs::new("Returns helpful text about the different subcommands.", "5.0.0", "server")
            .complexity("O(1)"),
    ),
    Spec::container("backup", Family::Server).docs(
        &Docs::new("A container for backup commands.", "7.4.0", "server")
            .complexity("Depends on subcommand."),
    ),
    Spec::session("backup|start", -2, Family::Server, SessionOp::Backup(BackupOp::Start))
        .flags(&[Admin, NoScript])
        .docs(
            &Docs::new("Starts a backup of the node's keys and returns its ID.", "7.4.0", "server")
                .complexity("O(1)")
                .arguments(&[Argument::block(
                    "part",
                    &[
                        Argument::integer("first-group"),
                        Argument::integer("last-group"),
                        Argument::integer("salt"),
                    ],
                )
                .optional()]),
        ),
    Spec::session("backup|status", 2, Family::Server, SessionOp::Backup(BackupOp::Status))
        .flags(&[Admin, NoScript])
        .docs(
            &Docs::new("Returns the progress of the running backup.", "7.4.0", "server")
                .complexity("O(1)"),
        ),
    Spec::session("backup|read", 4, Family::Server, SessionOp::Backup(BackupOp::Read))
        .flags(&[Admin, NoScript])
        .docs(
            &Docs::new(
                "Returns the next chunks of a backup, or none when it is complete.",
                "7.4.0",
                "server",
            )
            .complexity("O(N) where N is the number of keys in the returned chunks")
            .arguments(&[Argument::string("id"), Argument::integer("offset")]),
        ),
    Spec::session("backup|end", 3, Family::Server, SessionOp::Backup(BackupOp::End))
        .flags(&[Admin, NoScript])
        .docs(
            &Docs::new("Ends a backup, cancelling it if it is not complete.", "7.4.0", "server")
                .complexity("O(1)")
                .arguments(&[Argument::string("id")]),
        ),
    Spec::session("backup|done", 2, Family::Server, SessionOp::Backup(BackupOp::Done))
        .flags(&[Admin, NoScript])
        .docs(
            &Docs::new("Records that a complete backup was stored just now.", "7.4.0", "server")
                .complexity("O(1)"),
        ),
    Spec::session("backup|indexes", 2, Family::Server, SessionOp::Backup(BackupOp::Indexes))
        .flags(&[Admin, NoScript])
        .docs(
            &Docs::new("Returns the definitions of all search indexes.", "7.4.0", "server")
                .complexity("O(N) where N is the size of the definitions"),
        ),
    Spec::session("backup|help", 2, Family::Server, SessionOp::Help).flags(&[Loading, Stale]).docs(
        &Docs::new("Returns helpful text about the different subcommands.", "7.4.0", "server")
            .complexity("O(1)"),
    ),
    Spec::container("slowlog", Family::Server).docs(
        &Docs::new("A container for slow log commands.", "2.2.12", "server")
            .complexity("Depends on subcommand."),
    ),
    Spec::session("slowlog|get", -2, Family::Server, SessionOp::Slowlog(SlowlogOp::Get))
        .flags(&[Admin, Loading, Stale])
        .tips(&["request_policy:all_nodes", "nondeterministic_output"])
        .docs(
            &Docs::new("Returns the slow log's entries.", "2.2.12", "server")
                .complexity("O(N) where N is the number of entries returned")
                .history(&[("4.0.0", "Added client IP address, port and name to the reply.")])
                .arguments(&[Argument::integer("count").optional()]),
        ),
    Spec::session("slowlog|len", 2, Family::Server, SessionOp::Slowlog(SlowlogOp::Len))
        .flags(&[Admin, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"])
        .docs(
            &Docs::new("Returns the number of entries in the slow log.", "2.2.12", "server")
                .complexity("O(1)"),
        ),
    Spec::session("slowlog|reset", 2, Family::Server, SessionOp::Slowlog(SlowlogOp::Reset))
        .flags(&[Admin, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Clears all entries from the slow log.", "2.2.12", "server")
                .complexity("O(N) where N is the number of entries in the slowlog"),
        ),
    Spec::session("slowlog|help", 2, Family::Server, SessionOp::Help)
        .flags(&[Loading, Stale])
        .docs(
            &Docs::new("Show helpful text about the different subcommands", "6.2.0", "server")
                .complexity("O(1)"),
        ),
    Spec::container("latency", Family::Server).docs(
        &Docs::new("A container for latency diagnostics commands.", "2.8.13", "server")
            .complexity("Depends on subcommand."),
    ),
    Spec::session("latency|latest", 2, Family::Server, SessionOp::Latency(LatencyOp::Latest))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .docs(
            &Docs::new("Returns the latest latency samples for all events.", "2.8.13", "server")
                .complexity("O(1)"),
        ),
    Spec::session("latency|history", 3, Family::Server, SessionOp::Latency(LatencyOp::History))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .docs(
            &Docs::new("Returns timestamp-latency samples for an event.", "2.8.13", "server")
                .complexity("O(1)")
                .arguments(&[Argument::string("event")]),
        ),
    Spec::session("latency|reset", -2, Family::Server, SessionOp::Latency(LatencyOp::Reset))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum"])
        .docs(
            &Docs::new("Resets the latency data for one or more events.", "2.8.13", "server")
                .complexity("O(1)")
                .arguments(&[Argument::string("event").optional().multiple()]),
        ),
    Spec::session(
        "latency|histogram",
        -2,
        Family::Server,
        SessionOp::Latency(LatencyOp::Histogram),
    )
    .flags(&[Admin, NoScript, Loading, Stale])
    .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
    .docs(
        &Docs::new(
            "Returns the cumulative distribution of latencies of a subset \
                 or all commands.",
            "7.0.0",
            "server",
        )
        .complexity(
            "O(N) where N is the number of commands with latency \
                 information being retrieved.",
        )
        .arguments(&[Argument::string("command").optional().multiple()]),
    ),
    Spec::session("latency|doctor", 2, Family::Server, SessionOp::Latency(LatencyOp::Doctor))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .docs(
            &Docs::new("Returns a human-readable latency analysis report.", "2.8.13", "server")
                .complexity("O(1)"),
        ),
    Spec::session("latency|graph", 3, Family::Server, SessionOp::Latency(LatencyOp::Graph))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"])
        .docs(
            &Docs::new("Draws the latency spikes of an event as text.", "2.8.13", "server")
                .complexity("O(1)")
                .arguments(&[Argument::string("event")]),
        ),
    Spec::session("latency|help", 2, Family::Server, SessionOp::Help)
        .flags(&[Loading, Stale])
        .docs(
            &Docs::new("Returns helpful text about the different subcommands.", "2.8.13", "server")
                .complexity("O(1)"),
        ),
    Spec::container("memory", Family::Server).docs(
        &Docs::new("A container for memory diagnostics commands.", "4.0.0", "server")
            .complexity("Depends on subcommand."),
    ),
    Spec::new("memory|usage", -3, Family::Key, keys::memory_usage)
        .flags(&[ReadOnly])
        .keys(&[KeySpec::at(2, &[KeyFlag::Ro])])
        .docs(
            &Docs::new("Estimates the memory usage of a key.", "4.0.0", "server")
                .complexity("O(N) where N is the number of samples.")
                .arguments(&[
                    Argument::key("key", 0),
                    Argument::integer("count").token("SAMPLES").optional(),
                ]),
        ),
    Spec::session("memory|doctor", 2, Family::Server, SessionOp::Memory(MemoryOp::Doctor))
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
        .docs(
            &Docs::new("Outputs a memory problems report.", "4.0.0", "server").complexity("O(1)"),
        ),
    Spec::session("memory|stats", 2, Family::Server, SessionOp::Memory(MemoryOp::Stats))
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
        .docs(
            &Docs::new("Returns details about memory usage.", "4.0.0", "server").complexity("O(1)"),
        ),
    Spec::session("memory|purge", 2, Family::Server, SessionOp::Memory(MemoryOp::Purge))
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Asks the allocator to release memory.", "4.0.0", "server")
                .complexity("Depends on how much memory is allocated, could be slow"),
        ),
    Spec::session(
        "memory|malloc-stats",
        2,
        Family::Server,
        SessionOp::Memory(MemoryOp::MallocStats),
    )
    .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
    .docs(
        &Docs::new("Returns the memory use of the process and its shards.", "4.0.0", "server")
            .complexity("O(N) where N is the number of shards"),
    ),
    Spec::session("memory|help", 2, Family::Server, SessionOp::Help).flags(&[Loading, Stale]).docs(
        &Docs::new("Returns helpful text about the different subcommands.", "4.0.0", "server")
            .complexity("O(1)"),
    ),
];
