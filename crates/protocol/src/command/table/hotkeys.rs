//! Rows of the command table: HOTKEYS.

use crate::command::session::{HotKeysOp, SessionOp};
use crate::command::spec::Flag::{Admin, Loading, NoScript, Stale};
use crate::command::spec::{Argument, Docs, Family, Spec};

const SINCE: &str = "8.6.0";
const COUNT: Argument = Argument::integer("count");
const METRICS: &[Argument] =
    &[COUNT, Argument::flag("cpu", "CPU").optional(), Argument::flag("net", "NET").optional()];
const SLOTS: &[Argument] = &[COUNT, Argument::integer("slot").multiple()];

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::container("hotkeys", Family::Server).docs(
        &Docs::new("A container for commands that find the most costly keys.", SINCE, "server")
            .complexity("Depends on subcommand."),
    ),
    row("hotkeys|start", -2, HotKeysOp::Start).docs(
        &Docs::new("Starts measuring the time and bytes of each key.", SINCE, "server").arguments(
            &[
                Argument::block("metrics", METRICS).token("METRICS"),
                Argument::integer("k").token("COUNT").optional(),
                Argument::integer("seconds").token("DURATION").optional(),
                Argument::integer("ratio").token("SAMPLE").optional(),
                Argument::block("slots", SLOTS).token("SLOTS").optional(),
            ],
        ),
    ),
    row("hotkeys|stop", 2, HotKeysOp::Stop).docs(&Docs::new(
        "Stops measuring and keeps the results.",
        SINCE,
        "server",
    )),
    row("hotkeys|get", 2, HotKeysOp::Get)
        .tips(&["nondeterministic_output", "request_policy:special", "response_policy:special"])
        .docs(&Docs::new("Returns the keys with the most time and bytes.", SINCE, "server")),
    row("hotkeys|reset", 2, HotKeysOp::Reset).docs(&Docs::new(
        "Discards the results.",
        SINCE,
        "server",
    )),
    Spec::session("hotkeys|help", 2, Family::Server, SessionOp::Help)
        .flags(&[Loading, Stale])
        .docs(
            &Docs::new("Returns helpful text about the different subcommands.", "8.6.1", "server")
                .complexity("O(1)"),
        ),
];

const fn row(name: &'static str, arity: i16, op: HotKeysOp) -> Spec {
    Spec::session(name, arity, Family::Server, SessionOp::HotKeys(op))
        .flags(&[Admin, NoScript])
        .tips(&["request_policy:special"])
}
