//! Counts what forwarded scripts do that their clients' nodes would otherwise count themselves:
//! commands that use no data, and errors that a script does not return. INFO on those nodes adds
//! these counts to their own.

use super::errors::count_code;
use super::{CommandTotals, Snapshot};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The counts since the last CONFIG RESETSTAT.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ScriptCalls {
    /// By name, since other nodes may have a different command table.
    commands: BTreeMap<String, Calls>,
    errors: BTreeMap<Box<str>, u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Calls {
    calls: u64,
    nanos: u64,
    failed: u64,
}

impl ScriptCalls {
    /// Counts a command that has taken this long.
    pub fn command(&mut self, name: &str, nanos: u64, has_failed: bool) {
        let counts = self.commands.entry(name.into()).or_default();
        counts.calls += 1;
        counts.nanos += nanos;
        counts.failed += u64::from(has_failed);
    }

    /// Counts an error; `text` begins with its code.
    pub fn error(&mut self, text: &str) {
        count_code(&mut self.errors, text);
    }

    /// Adds these counts to those of a node.
    pub fn add_to(self, sums: &mut Snapshot) {
        for (name, counts) in self.commands {
            if let Some(CommandTotals { calls, nanos, failed, .. }) = sums.command_mut(&name) {
                *calls = calls.saturating_add(counts.calls);
                *nanos = nanos.saturating_add(counts.nanos);
                *failed = failed.saturating_add(counts.failed);
            }
        }
        for (code, count) in self.errors {
            let sum = sums.errors.entry(code).or_default();
            *sum = sum.saturating_add(count);
        }
    }
}
