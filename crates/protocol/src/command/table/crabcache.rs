//! Rows of the command table: CRABCACHE, with which operators inspect and change a cluster.

use crate::command::session::{CrabcacheOp, SessionOp};
use crate::command::spec::Flag::{Admin, Loading, NoScript, Stale};
use crate::command::spec::{Argument, Docs, Family, Spec};

const NODE: Argument = Argument::integer("node");

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::container("crabcache", Family::Server).docs(
        &Docs::new("A container for CrabCache cluster administration commands.", SINCE, "server")
            .complexity("Depends on subcommand."),
    ),
    row(
        "crabcache|status",
        2,
        CrabcacheOp::Status,
        &Docs::new("Returns the state of nodes, groups and migrations as JSON.", SINCE, "server"),
    ),
    row(
        "crabcache|plan",
        2,
        CrabcacheOp::Plan,
        &Docs::new(
            "Returns the migrations that would balance the cluster, as JSON.",
            SINCE,
            "server",
        ),
    ),
    row(
        "crabcache|settings",
        -2,
        CrabcacheOp::Settings,
        &Docs::new("Returns or changes cluster-wide settings.", SINCE, "server").arguments(&[
            Argument::block("data", &[Argument::string("setting"), Argument::string("value")])
                .multiple()
                .optional(),
            FORCE,
            Argument::flag("nodes", "NODES").optional(),
        ]),
    ),
    row(
        "crabcache|drain",
        3,
        CrabcacheOp::Drain,
        &Docs::new("Moves all groups off a node until it is undrained.", SINCE, "server")
            .arguments(&[NODE]),
    ),
    row(
        "crabcache|undrain",
        3,
        CrabcacheOp::Undrain,
        &Docs::new("Lets a drained node hold groups again.", SINCE, "server").arguments(&[NODE]),
    ),
    row(
        "crabcache|remove",
        -3,
        CrabcacheOp::Remove,
        &Docs::new("Moves all groups off a node in order to remove it.", SINCE, "server")
            .arguments(&[NODE, FORCE]),
    ),
    row(
        "crabcache|forget",
        -3,
        CrabcacheOp::Forget,
        &Docs::new("Removes an empty or lost node from the cluster.", SINCE, "server")
            .arguments(&[NODE, FORCE]),
    ),
    row(
        "crabcache|failover",
        -3,
        CrabcacheOp::Failover,
        &Docs::new(
            "Promotes replicas of the groups for which a node is the primary.",
            SINCE,
            "server",
        )
        .arguments(&[NODE, FORCE]),
    ),
    row(
        "crabcache|move",
        5,
        CrabcacheOp::Move,
        &Docs::new("Moves slots to a node, in groups of 16.", SINCE, "server").arguments(&[
            Argument::integer("first-slot"),
            Argument::integer("last-slot"),
            NODE,
        ]),
    ),
    row(
        "crabcache|movedb",
        4,
        CrabcacheOp::MoveDb,
        &Docs::new(
            "Moves a pinned database to a node, or with FOLLOW back to database 16.",
            SINCE,
            "server",
        )
        .arguments(&[Argument::integer("database"), Argument::string("node-or-follow")]),
    ),
    row(
        "crabcache|recover",
        -2,
        CrabcacheOp::Recover,
        &Docs::new("Restarts synchronous groups that have no in-sync replica.", SINCE, "server")
            .arguments(&[Argument::flag("accept-data-loss", "ACCEPT-DATA-LOSS").optional()]),
    ),
    row(
        "crabcache|recover-majority",
        -3,
        CrabcacheOp::RecoverMajority,
        &Docs::new("Continues without these nodes after most voters were lost.", SINCE, "server")
            .arguments(&[
                NODE.multiple(),
                Argument::flag("accept-data-loss", "ACCEPT-DATA-LOSS").optional(),
            ]),
    ),
    row(
        "crabcache|token",
        -4,
        CrabcacheOp::Token,
        &Docs::new(
            "Registers the SHA-256 hash of a one-time join token for a node.",
            SINCE,
            "server",
        )
        .arguments(&[
            Argument::string("sha256"),
            NODE,
            Argument::integer("seconds").optional(),
        ]),
    ),
    row(
        "crabcache|form",
        -3,
        CrabcacheOp::Form,
        &Docs::new("Forms the cluster without waiting for the given seeds.", SINCE, "server")
            .arguments(&[Argument::string("seed").multiple()]),
    ),
    Spec::session("crabcache|insight", -2, Family::Server, SessionOp::Insight)
        .flags(&[Admin, NoScript, Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Returns memory and hit ratios by key prefix, as JSON.", SINCE, "server")
                .arguments(&[
                    Argument::integer("database").token("DB").optional(),
                    Argument::flag("refresh", "REFRESH").optional(),
                ]),
        ),
    Spec::session("crabcache|help", 2, Family::Server, SessionOp::Help)
        .flags(&[Loading, Stale])
        .docs(
            &Docs::new("Returns helpful text about the different subcommands.", SINCE, "server")
                .complexity("O(1)"),
        ),
];

/// Own commands need a version for COMMAND DOCS: the Redis version that this node reports.
const SINCE: &str = "7.4.0";
const FORCE: Argument = Argument::flag("force", "FORCE").optional();

const fn row(name: &'static str, arity: i16, op: CrabcacheOp, docs: &'static Docs) -> Spec {
    Spec::session(name, arity, Family::Server, SessionOp::Crabcache(op))
        .flags(&[Admin, NoScript, Loading, Stale])
        .tips(&["nondeterministic_output"])
        .docs(docs)
}
