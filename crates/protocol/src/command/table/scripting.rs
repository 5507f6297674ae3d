//! Rows of the command table: scripts and functions.

use crate::command::session::{FunctionOp, RunOp, ScriptOp, SessionOp};
use crate::command::spec::Flag::{
    AllowBusy, DenyOom, Loading, NoMandatoryKeys, NoScript, ReadOnly, SkipMonitor, Stale, Write,
};
use crate::command::spec::{Argument, Category, Docs, Family, Flag, KeyFlag, KeySpec, Spec};

const SCRIPTING: &[Category] = &[Category::Scripting];
const SCRIPT: Argument = Argument::string("script");
const SHA1: Argument = Argument::string("sha1");
const FUNCTION: Argument = Argument::string("function");
const EVAL: &[Argument] = &called(SCRIPT);
const EVALSHA: &[Argument] = &called(SHA1);
const FCALL: &[Argument] = &called(FUNCTION);
const MODE: &[Argument] = &[Argument::one_of(
    "flush-type",
    &[Argument::flag("async", "ASYNC"), Argument::flag("sync", "SYNC")],
)
.optional()];

/// Scripts may write, so that they run where their keys may be written.
const WRITES: &[Flag] = &[Write, NoScript, Stale, SkipMonitor, NoMandatoryKeys];
const READS: &[Flag] = &[ReadOnly, NoScript, Stale, SkipMonitor, NoMandatoryKeys];
const WRITTEN: &[KeySpec] =
    &[KeySpec::counted(2, &[KeyFlag::Rw, KeyFlag::Access, KeyFlag::Update])];
const READ: &[KeySpec] = &[KeySpec::counted(2, &[KeyFlag::Ro, KeyFlag::Access])];

/// The arguments of a call.
const fn called(what: Argument) -> [Argument; 4] {
    [
        what,
        Argument::integer("numkeys"),
        Argument::key("key", 0).optional().multiple(),
        Argument::string("arg").optional().multiple(),
    ]
}

const fn call(name: &'static str, op: RunOp, docs: &'static Docs) -> Spec {
    let is_read_only = op.is_read_only();
    Spec::session(name, -3, Family::Scripts, SessionOp::Run(op))
        .flags(if is_read_only { READS } else { WRITES })
        .categories(SCRIPTING)
        .keys(if is_read_only { READ } else { WRITTEN })
        .docs(docs)
}

const fn calls(summary: &'static str, since: &'static str, arguments: &'static [Argument]) -> Docs {
    Docs::new(summary, since, "scripting")
        .complexity("Depends on the script that is executed.")
        .arguments(arguments)
}

const fn admin(name: &'static str, arity: i16, op: SessionOp, flags: &[Flag]) -> Spec {
    Spec::session(name, arity, Family::Server, op).flags(flags).categories(SCRIPTING)
}

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    call("eval", RunOp::Eval, &calls("Executes a server-side Lua script.", "2.6.0", EVAL)),
    call(
        "evalsha",
        RunOp::EvalSha,
        &calls("Executes a server-side Lua script by SHA1 digest.", "2.6.0", EVALSHA),
    ),
    call(
        "eval_ro",
        RunOp::EvalRo,
        &calls("Executes a read-only server-side Lua script.", "7.0.0", EVAL),
    ),
    call(
        "evalsha_ro",
        RunOp::EvalShaRo,
        &calls("Executes a read-only server-side Lua script by SHA1 digest.", "7.0.0", EVALSHA),
    ),
    call("fcall", RunOp::Fcall, &calls("Invokes a function.", "7.0.0", FCALL)),
    call("fcall_ro", RunOp::FcallRo, &calls("Invokes a read-only function.", "7.0.0", FCALL)),
    Spec::container("script", Family::Server).docs(
        &Docs::new("A container for Lua scripts management commands.", "2.6.0", "scripting")
            .complexity("Depends on subcommand."),
    ),
    admin("script|load", 3, SessionOp::Script(ScriptOp::Load), &[NoScript, Stale])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Loads a server-side Lua script to the script cache.", "2.6.0", "scripting")
                .complexity("O(N) with N being the length in bytes of the script body.")
                .arguments(&[SCRIPT]),
        ),
    admin("script|exists", -3, SessionOp::Script(ScriptOp::Exists), &[NoScript])
        .tips(&["request_policy:all_shards", "response_policy:agg_logical_and"])
        .docs(
            &Docs::new(
                "Determines whether server-side Lua scripts exist in the script cache.",
                "2.6.0",
                "scripting",
            )
            .complexity("O(N) with N being the number of scripts to check.")
            .arguments(&[SHA1.multiple()]),
        ),
    admin("script|flush", -2, SessionOp::Script(ScriptOp::Flush), &[NoScript])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .docs(
            &Docs::new(
                "Removes all server-side Lua scripts from the script cache.",
                "2.6.0",
                "scripting",
            )
            .complexity("O(N) with N being the number of scripts in cache")
            .history(&[("6.2.0", "Added the `ASYNC` and `SYNC` flushing mode modifiers.")])
            .arguments(MODE),
        ),
    admin("script|kill", 2, SessionOp::Script(ScriptOp::Kill), &[NoScript, AllowBusy])
        .tips(&["request_policy:all_shards", "response_policy:one_succeeded"])
        .docs(
            &Docs::new(
                "Terminates a server-side Lua script during execution.",
                "2.6.0",
                "scripting",
            )
            .complexity("O(1)"),
        ),
    admin("script|show", 3, SessionOp::Script(ScriptOp::Show), &[NoScript]).docs(
        &Docs::new("Shows a server-side Lua script in the script cache.", "8.0.0", "scripting")
            .complexity("O(1)")
            .arguments(&[SHA1]),
    ),
    admin("script|help", 2, SessionOp::Help, &[Loading, Stale]).docs(
        &Docs::new("Returns helpful text about the different subcommands.", "5.0.0", "scripting")
            .complexity("O(1)"),
    ),
    Spec::container("function", Family::Server).docs(
        &Docs::new("A container for function commands.", "7.0.0", "scripting")
            .complexity("Depends on subcommand."),
    ),
    admin("function|load", -3, SessionOp::Function(FunctionOp::Load), &[Write, DenyOom, NoScript])
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Creates a library.", "7.0.0", "scripting")
                .complexity("O(1) (considering compilation time is redundant)")
                .arguments(&[
                    Argument::flag("replace", "REPLACE").optional(),
                    Argument::string("function-code"),
                ]),
        ),
    admin("function|delete", 3, SessionOp::Function(FunctionOp::Delete), &[Write, NoScript])
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Deletes a library and its functions.", "7.0.0", "scripting")
                .complexity("O(1)")
                .arguments(&[Argument::string("library-name")]),
        ),
    admin("function|flush", -2, SessionOp::Function(FunctionOp::Flush), &[Write, NoScript])
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Deletes all libraries and functions.", "7.0.0", "scripting")
                .complexity("O(N) where N is the number of functions deleted")
                .arguments(MODE),
        ),
    admin("function|list", -2, SessionOp::Function(FunctionOp::List), &[NoScript])
        .tips(&["nondeterministic_output_order"])
        .docs(
            &Docs::new("Returns information about all libraries.", "7.0.0", "scripting")
                .complexity("O(N) where N is the number of functions")
                .arguments(&[
                    Argument::string("library-name-pattern").token("LIBRARYNAME").optional(),
                    Argument::flag("withcode", "WITHCODE").optional(),
                ]),
        ),
    admin("function|dump", 2, SessionOp::Function(FunctionOp::Dump), &[NoScript]).docs(
        &Docs::new("Dumps all libraries into a serialized binary payload.", "7.0.0", "scripting")
            .complexity("O(N) where N is the number of functions"),
    ),
    admin(
        "function|restore",
        -3,
        SessionOp::Function(FunctionOp::Restore),
        &[Write, DenyOom, NoScript],
    )
    .tips(&["request_policy:all_shards", "response_policy:all_succeeded"])
    .docs(
        &Docs::new("Restores all libraries from a payload.", "7.0.0", "scripting")
            .complexity("O(N) where N is the number of functions on the payload")
            .arguments(&[
                Argument::string("serialized-value"),
                Argument::one_of(
                    "policy",
                    &[
                        Argument::flag("flush", "FLUSH"),
                        Argument::flag("append", "APPEND"),
                        Argument::flag("replace", "REPLACE"),
                    ],
                )
                .optional(),
            ]),
    ),
    admin("function|stats", 2, SessionOp::Function(FunctionOp::Stats), &[NoScript, AllowBusy])
        .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"])
        .docs(
            &Docs::new(
                "Returns information about a function during execution.",
                "7.0.0",
                "scripting",
            )
            .complexity("O(1)"),
        ),
    admin("function|kill", 2, SessionOp::Function(FunctionOp::Kill), &[NoScript, AllowBusy])
        .tips(&["request_policy:all_shards", "response_policy:one_succeeded"])
        .docs(
            &Docs::new("Terminates a function during execution.", "7.0.0", "scripting")
                .complexity("O(1)"),
        ),
    admin("function|help", 2, SessionOp::Help, &[Loading, Stale]).docs(
        &Docs::new("Returns helpful text about the different subcommands.", "7.0.0", "scripting")
            .complexity("O(1)"),
    ),
];
