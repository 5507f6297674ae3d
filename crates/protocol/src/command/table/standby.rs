//! Rows of the command table: STANDBY, which pairs a cluster with one in another region.

use crate::command::session::{SessionOp, StandbyOp};
use crate::command::spec::Flag::{Admin, Loading, NoScript, Stale};
use crate::command::spec::{Argument, Docs, Family, Spec};

const VERSION: Argument = Argument::integer("version");

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::container("standby", Family::Server).docs(
        &Docs::new("A container for commands about a standby cluster.", SINCE, "server")
            .complexity("Depends on subcommand."),
    ),
    row(
        "standby|status",
        2,
        StandbyOp::Status,
        &Docs::new("Returns the roles of both clusters and the lag, as JSON.", SINCE, "server"),
    ),
    row(
        "standby|follow",
        -2,
        StandbyOp::Follow,
        &Docs::new("Makes this cluster the standby of its peer.", SINCE, "server")
            .arguments(&[Argument::flag("discard", "DISCARD").optional()]),
    ),
    row(
        "standby|switchover",
        -2,
        StandbyOp::Switchover,
        &Docs::new("Swaps the roles of this standby and its peer without loss.", SINCE, "server")
            .arguments(&[
                Argument::integer("milliseconds").token("TIMEOUT").optional(),
                Argument::flag("accept-data-loss", "ACCEPT-DATA-LOSS").optional(),
            ]),
    ),
    row(
        "standby|promote",
        -2,
        StandbyOp::Promote,
        &Docs::new("Makes this standby active without its peer.", SINCE, "server").arguments(&[
            Argument::flag("accept-data-loss", "ACCEPT-DATA-LOSS").optional(),
            Argument::string("databases").token("FLUSH").optional(),
        ]),
    ),
    row(
        "standby|detach",
        2,
        StandbyOp::Detach,
        &Docs::new("Ends the pairing with the other cluster.", SINCE, "server"),
    ),
    row(
        "standby|state",
        -3,
        StandbyOp::State,
        &Docs::new("Internal: describes this cluster to its peer.", SINCE, "server").arguments(&[
            VERSION,
            Argument::string("known-state").optional(),
            Argument::flag("summary", "SUMMARY").optional(),
        ]),
    ),
    row(
        "standby|change",
        4,
        StandbyOp::Change,
        &Docs::new("Internal: changes this cluster's role for its peer.", SINCE, "server")
            .arguments(&[VERSION, Argument::string("request")]),
    ),
    row(
        "standby|read",
        5,
        StandbyOp::Read,
        &Docs::new("Internal: returns the next records for the standby.", SINCE, "server")
            .arguments(&[VERSION, Argument::string("standby"), Argument::string("request")]),
    ),
    Spec::session("standby|help", 2, Family::Server, SessionOp::Help)
        .flags(&[Loading, Stale])
        .docs(
            &Docs::new("Returns helpful text about the different subcommands.", SINCE, "server")
                .complexity("O(1)"),
        ),
];

/// Own commands need a version for COMMAND DOCS: the Redis version that this node reports.
const SINCE: &str = "7.4.0";

const fn row(name: &'static str, arity: i16, op: StandbyOp, docs: &'static Docs) -> Spec {
    Spec::session(name, arity, Family::Server, SessionOp::Standby(op))
        .flags(&[Admin, NoScript, Stale])
        .tips(&["nondeterministic_output"])
        .docs(docs)
}
