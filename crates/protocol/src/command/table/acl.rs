//! Rows of the command table: ACL.

use crate::command::session::{AclOp, SessionOp};
use crate::command::spec::Flag::{Admin, Loading, NoScript, Stale};
use crate::command::spec::{Argument, Docs, Family, Spec};

const USERNAME: Argument = Argument::string("username");
const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::container("acl", Family::Server).docs(
        &Docs::new("A container for Access List Control commands.", "6.0.0", "server")
            .complexity("Depends on subcommand."),
    ),
    Spec::session("acl|whoami", 2, Family::Server, SessionOp::Acl(AclOp::WhoAmI))
        .flags(&[NoScript, Loading, Stale])
        .docs(
            &Docs::new(
                "Returns the authenticated username of the current connection.",
                "6.0.0",
                "server",
            )
            .complexity("O(1)"),
        ),
    Spec::session("acl|cat", -2, Family::Server, SessionOp::Acl(AclOp::Cat))
        .flags(&[NoScript, Loading, Stale])
        .docs(
            &Docs::new(
                "Lists the ACL categories, or the commands inside a category.",
                "6.0.0",
                "server",
            )
            .complexity("O(1) since the categories and commands are a fixed set.")
            .arguments(&[Argument::string("category").optional()]),
        ),
    Spec::session("acl|list", 2, Family::Server, SessionOp::Acl(AclOp::List))
        .flags(&[Admin, NoScript, Loading, Stale])
        .docs(
            &Docs::new("Dumps the effective rules in ACL file format.", "6.0.0", "server")
                .complexity("O(N). Where N is the number of configured users."),
        ),
    Spec::session("acl|users", 2, Family::Server, SessionOp::Acl(AclOp::Users))
        .flags(&[Admin, NoScript, Loading, Stale])
        .docs(
            &Docs::new("Lists all ACL users.", "6.0.0", "server")
                .complexity("O(N). Where N is the number of configured users."),
        ),
    Spec::session("acl|getuser", 3, Family::Server, SessionOp::Acl(AclOp::GetUser))
        .flags(&[Admin, NoScript, Loading, Stale])
        .docs(
            &Docs::new("Lists the ACL rules of a user.", "6.0.0", "server")
                .complexity(
                    "O(N). Where N is the number of password, command and pattern \
                 rules that the user has.",
                )
                .history(&[
                    ("6.2.0", "Added Pub/Sub channel patterns."),
                    (
                        "7.0.0",
                        "Added selectors and changed the format of key and channel \
                     patterns from a list to their rule representation.",
                    ),
                ])
                .arguments(&[Argument::string("username")]),
        ),
    admin(
        "acl|setuser",
        -3,
        AclOp::SetUser,
        &Docs::new("Creates a user, or changes its rules.", "6.0.0", "server")
            .arguments(&[USERNAME, Argument::string("rule").multiple().optional()]),
    )
    .tips(ALL_NODES),
    admin(
        "acl|deluser",
        -3,
        AclOp::DelUser,
        &Docs::new("Deletes users and closes their connections.", "6.0.0", "server")
            .arguments(&[USERNAME.multiple()]),
    )
    .tips(ALL_NODES),
    admin(
        "acl|dryrun",
        -4,
        AclOp::DryRun,
        &Docs::new("Checks whether a user may run a command.", "7.0.0", "server").arguments(&[
            USERNAME,
            Argument::string("command"),
            Argument::string("arg").multiple().optional(),
        ]),
    ),
    admin(
        "acl|log",
        -2,
        AclOp::Log,
        &Docs::new("Lists recent denials and failed logins.", "6.0.0", "server").arguments(&[
            Argument::one_of(
                "operation",
                &[Argument::integer("count"), Argument::flag("reset", "RESET")],
            )
            .optional(),
        ]),
    ),
    admin(
        "acl|load",
        2,
        AclOp::Load,
        &Docs::new("Replaces all users by those of the ACL file.", "6.0.0", "server"),
    ),
    admin(
        "acl|save",
        2,
        AclOp::Save,
        &Docs::new("Writes all users to the ACL file.", "6.0.0", "server"),
    )
    .tips(ALL_NODES),
    Spec::session("acl|genpass", -2, Family::Server, SessionOp::Acl(AclOp::GenPass))
        .flags(&[NoScript, Loading, Stale])
        .docs(
            &Docs::new("Generates a random password.", "6.0.0", "server")
                .complexity("O(1)")
                .arguments(&[Argument::integer("bits").optional()]),
        ),
    Spec::session("acl|help", 2, Family::Server, SessionOp::Help).flags(&[Loading, Stale]).docs(
        &Docs::new("Returns helpful text about the different subcommands.", "6.0.0", "server")
            .complexity("O(1)"),
    ),
];

const fn admin(name: &'static str, arity: i16, op: AclOp, docs: &'static Docs) -> Spec {
    Spec::session(name, arity, Family::Server, SessionOp::Acl(op))
        .flags(&[Admin, NoScript, Loading, Stale])
        .docs(docs)
}
