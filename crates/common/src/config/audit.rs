//! Part of section `guard`: the audit log.

use super::value::Words;
use std::path::PathBuf;

/// What the audit log records, and where.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// What is recorded.
    pub audit: AuditLevel,
    /// The file to append to; empty: the node's log.
    pub audit_file: PathBuf,
}

/// What the audit log records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditLevel {
    /// Nothing.
    Off,
    /// Logins, denials, flushes, and changes to the node, the cluster or the users.
    #[default]
    Changes,
    /// Also administrative commands that only read. Repeated events are not merged.
    All,
}

impl Words for AuditLevel {
    const WORDS: &'static [(&'static str, AuditLevel)] =
        &[("off", AuditLevel::Off), ("changes", AuditLevel::Changes), ("all", AuditLevel::All)];
}
