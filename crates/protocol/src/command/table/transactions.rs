//! Rows of the command table: transactions.

use crate::command::session::{SessionOp, TransactionOp};
use crate::command::spec::Flag::{AllowBusy, Fast, Loading, NoScript, SkipSlowlog, Stale};
use crate::command::spec::{Argument, Category, Docs, Family, KeyFlag, KeySpec, Spec};

/// The rows.
pub(super) const ROWS: &[Spec] = &[
    Spec::session("multi", 1, Family::Connection, SessionOp::Transaction(TransactionOp::Multi))
        .flags(&[NoScript, Loading, Stale, Fast, AllowBusy])
        .categories(&[Category::Transaction])
        .docs(
            &Docs::new("Starts a transaction.", "1.2.0", "transactions")
                .complexity("O(1), when queuing commands"),
        ),
    Spec::session("exec", 1, Family::Connection, SessionOp::Transaction(TransactionOp::Exec))
        .flags(&[NoScript, Loading, Stale, SkipSlowlog])
        .categories(&[Category::Transaction])
        .docs(
            &Docs::new("Executes all commands in a transaction.", "1.2.0", "transactions")
                .complexity("Depends on commands in the transaction"),
        ),
    Spec::session("discard", 1, Family::Connection, SessionOp::Transaction(TransactionOp::Discard))
        .flags(&[NoScript, Loading, Stale, Fast, AllowBusy])
        .categories(&[Category::Transaction])
        .docs(
            &Docs::new("Discards a transaction.", "2.0.0", "transactions")
                .complexity("O(N), when N is the number of queued commands"),
        ),
    Spec::session("watch", -2, Family::Connection, SessionOp::Transaction(TransactionOp::Watch))
        .flags(&[NoScript, Loading, Stale, Fast, AllowBusy])
        .categories(&[Category::Transaction])
        .keys(&[KeySpec::at(1, &[KeyFlag::Ro]).to(-1, 1)])
        .docs(
            &Docs::new(
                "Monitors changes to keys to determine the execution of a transaction.",
                "2.2.0",
                "transactions",
            )
            .complexity("O(1) for every key.")
            .arguments(&[Argument::key("key", 0).multiple()]),
        ),
    Spec::session("unwatch", 1, Family::Connection, SessionOp::Transaction(TransactionOp::Unwatch))
        .flags(&[NoScript, Loading, Stale, Fast, AllowBusy])
        .categories(&[Category::Transaction])
        .docs(
            &Docs::new("Forgets about watched keys of a transaction.", "2.2.0", "transactions")
                .complexity("O(1)"),
        ),
];
