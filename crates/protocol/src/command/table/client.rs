//! Rows of the command table: CLIENT and its subcommands.

use crate::command::session::{ClientOp, SessionOp};
use crate::command::spec::Flag::{Admin, Loading, NoScript, Stale};
use crate::command::spec::{Argument, Category, Docs, Family, Spec};

const TYPES: &[Argument] = &[
    Argument::flag("normal", "NORMAL"),
    Argument::flag("master", "MASTER"),
    Argument::flag("primary", "PRIMARY"),
    Argument::flag("slave", "SLAVE"),
    Argument::flag("replica", "REPLICA"),
    Argument::flag("pubsub", "PUBSUB"),
];

/// The filters of CLIENT LIST and CLIENT KILL.
const FILTERS: &[Argument] = &[
    Argument::one_of("client-type", TYPES).token("TYPE").optional(),
    Argument::integer("client-id").token("ID").multiple().optional(),
    Argument::string("username").token("USER").optional(),
    Argument::string("addr").token("ADDR").display("ip:port").optional(),
    Argument::string("laddr").token("LADDR").display("ip:port").optional(),
    Argument::string("ip").token("IP").optional(),
    Argument::string("name").token("NAME").optional(),
    Argument::string("flags").token("FLAGS").optional(),
    Argument::string("lib-name").token("LIB-NAME").optional(),
    Argument::string("lib-ver").token("LIB-VER").optional(),
    Argument::integer("db").token("DB").optional(),
    Argument::string("capa").token("CAPA").optional(),
    Argument::integer("maxage").token("MAXAGE").optional(),
    Argument::integer("idle").token("IDLE").optional(),
    Argument::one_of("skipme", &[Argument::flag("yes", "YES"), Argument::flag("no", "NO")])
        .token("SKIPME")
        .optional(),
    Argument::one_of("not-client-type", TYPES).token("NOT-TYPE").optional(),
    Argument::integer("not-client-id").token("NOT-ID").multiple().optional(),
    Argument::string("not-username").token("NOT-USER").optional(),
    Argument::string("not-addr").token("NOT-ADDR").display("ip:port").optional(),
    Argument::string("not-laddr").token("NOT-LADDR").display("ip:port").optional(),
    Argument::string("not-ip").token("NOT-IP").optional(),
    Argument::string("not-name").token("NOT-NAME").optional(),
    Argument::string("not-flags").token("NOT-FLAGS").optional(),
    Argument::string("not-lib-name").token("NOT-LIB-NAME").optional(),
    Argument::string("not-lib-ver").token("NOT-LIB-VER").optional(),
    Argument::integer("not-db").token("NOT-DB").optional(),
    Argument::string("not-capa").token("NOT-CAPA").optional(),
];

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::container("client", Family::Connection).docs(
        &Docs::new("A container for client connection commands.", "2.4.0", "connection")
            .complexity("Depends on subcommand."),
    ),
    Spec::session("client|id", 2, Family::Connection, SessionOp::Client(ClientOp::Id))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new("Returns the unique client ID of the connection.", "5.0.0", "connection")
                .complexity("O(1)"),
        ),
    Spec::session("client|info", 2, Family::Connection, SessionOp::Client(ClientOp::Info))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Returns information about the connection.", "6.2.0", "connection")
                .complexity("O(1)"),
        ),
    Spec::session("client|list", -2, Family::Connection, SessionOp::Client(ClientOp::List))
        .flags(&[Admin, NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Lists open connections.", "2.4.0", "connection")
                .complexity("O(N) where N is the number of client connections")
                .history(&[
                    ("2.8.12", "Added unique client `id` field."),
                    ("5.0.0", "Added optional `TYPE` filter."),
                    ("6.0.0", "Added `user` field."),
                    (
                        "6.2.0",
                        "Added `argv-mem`, `tot-mem`, `laddr` and `redir` fields and \
                     the optional `ID` filter.",
                    ),
                    ("7.0.0", "Added `resp`, `multi-mem`, `rbs` and `rbp` fields."),
                    ("7.0.3", "Added `ssub` field."),
                ])
                .arguments(FILTERS),
        ),
    Spec::session("client|setname", 3, Family::Connection, SessionOp::Client(ClientOp::SetName))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .docs(
            &Docs::new("Sets the connection name.", "2.6.9", "connection")
                .complexity("O(1)")
                .arguments(&[Argument::string("connection-name")]),
        ),
    Spec::session("client|getname", 2, Family::Connection, SessionOp::Client(ClientOp::GetName))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new("Returns the name of the connection.", "2.6.9", "connection")
                .complexity("O(1)"),
        ),
    Spec::session("client|setinfo", 4, Family::Connection, SessionOp::Client(ClientOp::SetInfo))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"])
        .docs(
            &Docs::new(
                "Sets information specific to the client or connection.",
                "7.2.0",
                "connection",
            )
            .complexity("O(1)")
            .arguments(&[Argument::one_of(
                "attr",
                &[
                    Argument::string("libname").token("LIB-NAME"),
                    Argument::string("libver").token("LIB-VER"),
                ],
            )]),
        ),
    Spec::session("client|routing", 3, Family::Connection, SessionOp::Client(ClientOp::Routing))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new(
                "Sets whether commands for keys on other nodes are redirected or forwarded. A \
                 CrabCache extension.",
                "7.2.0",
                "connection",
            )
            .complexity("O(1)")
            .arguments(&[Argument::one_of(
                "routing",
                &[Argument::flag("redirect", "REDIRECT"), Argument::flag("forward", "FORWARD")],
            )]),
        ),
    Spec::session("client|trace", 3, Family::Connection, SessionOp::Client(ClientOp::Trace))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new(
                "Adds the next command or transaction to a trace. A CrabCache extension.",
                "7.4.0",
                "connection",
            )
            .complexity("O(1)")
            .arguments(&[Argument::string("traceparent")]),
        ),
    Spec::session("client|kill", -3, Family::Connection, SessionOp::Client(ClientOp::Kill))
        .flags(&[Admin, NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new("Terminates open connections.", "2.4.0", "connection")
                .complexity("O(N) where N is the number of client connections")
                .history(&[
                    ("2.8.12", "Added new filter format."),
                    ("2.8.12", "`ID` option."),
                    ("3.2.0", "Added `master` type in for `TYPE` option."),
                    (
                        "5.0.0",
                        "Replaced `slave` `TYPE` with `replica`. `slave` still \
                     supported for backward compatibility.",
                    ),
                    ("6.2.0", "`LADDR` option."),
                ])
                .arguments(&[Argument::one_of(
                    "filter",
                    &[
                        Argument::string("old-format").display("ip:port").deprecated("2.8.12"),
                        Argument::one_of("new-format", FILTERS).multiple(),
                    ],
                )]),
        ),
    Spec::session("client|pause", -3, Family::Connection, SessionOp::Client(ClientOp::Pause))
        .flags(&[Admin, NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new("Suspends commands processing.", "3.0.0", "connection")
                .complexity("O(1)")
                .history(&[(
                    "6.2.0",
                    "`CLIENT PAUSE WRITE` mode added along with the `mode` option.",
                )])
                .arguments(&[
                    Argument::integer("timeout"),
                    Argument::one_of(
                        "mode",
                        &[Argument::flag("write", "WRITE"), Argument::flag("all", "ALL")],
                    )
                    .since("6.2.0")
                    .optional(),
                ]),
        ),
    Spec::session("client|unpause", 2, Family::Connection, SessionOp::Client(ClientOp::Unpause))
        .flags(&[Admin, NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new("Resumes processing commands from paused clients.", "6.2.0", "connection")
                .complexity("O(N) Where N is the number of paused clients"),
        ),
    Spec::session("client|no-evict", 3, Family::Connection, SessionOp::Client(ClientOp::NoEvict))
        .flags(&[Admin, NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new("Sets the client eviction mode of the connection.", "7.0.0", "connection")
                .complexity("O(1)")
                .arguments(&[Argument::one_of(
                    "enabled",
                    &[Argument::flag("on", "ON"), Argument::flag("off", "OFF")],
                )]),
        ),
    Spec::session("client|no-touch", 3, Family::Connection, SessionOp::Client(ClientOp::NoTouch))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new(
                "Controls whether commands sent by the client affect the \
                 LRU/LFU of accessed keys.",
                "7.2.0",
                "connection",
            )
            .complexity("O(1)")
            .arguments(&[Argument::one_of(
                "enabled",
                &[Argument::flag("on", "ON"), Argument::flag("off", "OFF")],
            )]),
        ),
    Spec::session("client|reply", 3, Family::Connection, SessionOp::Client(ClientOp::Reply))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new("Instructs the server whether to reply to commands.", "3.2.0", "connection")
                .complexity("O(1)")
                .arguments(&[Argument::one_of(
                    "action",
                    &[
                        Argument::flag("on", "ON"),
                        Argument::flag("off", "OFF"),
                        Argument::flag("skip", "SKIP"),
                    ],
                )]),
        ),
    Spec::session("client|tracking", -3, Family::Connection, SessionOp::Client(ClientOp::Tracking))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new(
                "Controls server-assisted client-side caching for the connection.",
                "6.0.0",
                "connection",
            )
            .complexity("O(1). Some options may introduce additional complexity.")
            .arguments(&[
                Argument::one_of(
                    "status",
                    &[Argument::flag("on", "ON"), Argument::flag("off", "OFF")],
                ),
                Argument::integer("client-id").token("REDIRECT").optional(),
                Argument::string("prefix").token("PREFIX").optional().multiple().multiple_token(),
                Argument::flag("bcast", "BCAST").optional(),
                Argument::flag("optin", "OPTIN").optional(),
                Argument::flag("optout", "OPTOUT").optional(),
                Argument::flag("noloop", "NOLOOP").optional(),
            ]),
        ),
    Spec::session(
        "client|trackinginfo",
        2,
        Family::Connection,
        SessionOp::Client(ClientOp::TrackingInfo),
    )
    .flags(&[NoScript, Loading, Stale])
    .categories(&[Category::Connection])
    .docs(
        &Docs::new(
            "Returns information about server-assisted client-side caching \
                 for the connection.",
            "6.2.0",
            "connection",
        )
        .complexity("O(1)"),
    ),
    Spec::session("client|caching", 3, Family::Connection, SessionOp::Client(ClientOp::Caching))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new(
                "Instructs the server whether to track the keys in the next request.",
                "6.0.0",
                "connection",
            )
            .complexity("O(1)")
            .arguments(&[Argument::one_of(
                "mode",
                &[Argument::flag("yes", "YES"), Argument::flag("no", "NO")],
            )]),
        ),
    Spec::session("client|getredir", 2, Family::Connection, SessionOp::Client(ClientOp::GetRedir))
        .flags(&[NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new(
                "Returns the client ID to which the connection's tracking \
                 notifications are redirected.",
                "6.0.0",
                "connection",
            )
            .complexity("O(1)"),
        ),
    Spec::session("client|unblock", -3, Family::Connection, SessionOp::Client(ClientOp::Unblock))
        .flags(&[Admin, NoScript, Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new(
                "Unblocks a client blocked by a blocking command from a \
                 different connection.",
                "5.0.0",
                "connection",
            )
            .complexity("O(log N) where N is the number of client connections")
            .arguments(&[
                Argument::integer("client-id"),
                Argument::one_of(
                    "unblock-type",
                    &[Argument::flag("timeout", "TIMEOUT"), Argument::flag("error", "ERROR")],
                )
                .optional(),
            ]),
        ),
    Spec::session("client|help", 2, Family::Connection, SessionOp::Client(ClientOp::Help))
        .flags(&[Loading, Stale])
        .categories(&[Category::Connection])
        .docs(
            &Docs::new(
                "Returns helpful text about the different subcommands.",
                "5.0.0",
                "connection",
            )
            .complexity("O(1)"),
        ),
];
