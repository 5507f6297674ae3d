//! Rows of the command table: commands with which clients probe for modules. There are none.

use crate::command::session::SessionOp;
use crate::command::spec::Flag::{Admin, Loading, NoScript, Stale};
use crate::command::spec::{Docs, Family, Spec};

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::container("module", Family::Server).docs(
        &Docs::new("A container for module commands.", "4.0.0", "server")
            .complexity("Depends on subcommand."),
    ),
    Spec::session("module|list", 2, Family::Server, SessionOp::ModuleList)
        .flags(&[Admin, NoScript])
        .tips(&["nondeterministic_output_order"])
        .docs(
            &Docs::new("Returns all loaded modules.", "4.0.0", "server")
                .complexity("O(N) where N is the number of loaded modules."),
        ),
    Spec::session("module|help", 2, Family::Server, SessionOp::Help).flags(&[Loading, Stale]).docs(
        &Docs::new("Returns helpful text about the different subcommands.", "5.0.0", "server")
            .complexity("O(1)"),
    ),
];
