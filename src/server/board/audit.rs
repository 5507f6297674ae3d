//! Records the dashboard's actions in the audit log, and lists the latest entries of all nodes.

use super::super::Operator;
use super::login::Viewer;
use super::remote::Query;
use crate::audit::{Entry, Kind};
use crate::limits::board::ROWS_MAX;
use crabcache_common::acl::User;
use crabcache_common::clock::rfc3339;
use crabcache_common::vitals::Reply;
use crabcache_protocol::command::spec;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::cmp::Reverse;
use std::net::SocketAddr;
use std::sync::Arc;

/// An entry of the audit log.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Row {
    at: String,
    at_ms: u64,
    node: Option<u64>,
    revision: Option<u64>,
    kind: serde_json::Value,
    user: String,
    address: Option<SocketAddr>,
    via: serde_json::Value,
    command: String,
    /// The key or channel that was denied, or the database that was flushed.
    object: Option<String>,
    outcome: String,
    /// The number of equal events that it stands for.
    count: u64,
    is_change: bool,
    request_id: Option<String>,
}

impl Row {
    fn new(entry: Entry) -> Row {
        let is_change = entry.kind == Kind::Change;
        let (at, kind, revision) = (rfc3339(entry.at_ms), json!(entry.kind), entry.revision);
        let Entry { at_ms, node, user, address, via, command, object, outcome, count, .. } = entry;
        let (user, via) = (user.unwrap_or_default(), json!(via));
        Row {
            at,
            at_ms,
            node,
            revision,
            kind,
            user,
            address,
            via,
            command,
            object,
            outcome,
            count,
            is_change,
            request_id: entry.request_id,
        }
    }

    /// Removes everything that could name a key or channel. Changes of the cluster name none.
    fn redact(&mut self) {
        self.object = None;
        let words: Vec<&str> = self.command.split(' ').collect();
        let command = spec::lookup(words[0].as_bytes());
        if command.is_some_and(|command| command.name == "crabcache") {
            return;
        }
        let second = words.get(1).map_or(&[][..], |word| word.as_bytes());
        let names = 1 + usize::from(command.and_then(|it| spec::subcommand(it, second)).is_some());
        if words.len() > names {
            self.command = format!("{} (redacted)", words[..names].join(" "));
        }
        self.outcome.truncate(self.outcome.find(' ').unwrap_or(self.outcome.len()));
    }
}

/// The newest rows first. Changes keep half of the places, since any client can cause denials.
fn newest(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_by_key(|row| Reverse(row.at_ms));
    let changes = rows.iter().filter(|row| row.is_change).count();
    let mut others = 0..ROWS_MAX - changes.min(ROWS_MAX / 2);
    rows.retain(|row| row.is_change || others.next().is_some());
    rows.truncate(ROWS_MAX);
    rows
}

impl Operator {
    /// Records an event that does not wait for the audit file.
    pub(super) fn record(&self, kind: Kind, viewer: &Viewer, command: &str, outcome: &str) {
        self.server.audit_dashboard(kind, (viewer.user.name(), viewer.peer), command, outcome);
    }

    /// Records a change. That waits for the file, which must not delay health checks.
    pub(super) async fn record_change(
        self: Arc<Operator>,
        viewer: Viewer,
        command: String,
        outcome: String,
    ) {
        let record = move || self.record(Kind::Change, &viewer, &command, &outcome);
        // This fails only while the node is stopping.
        let _ = tokio::task::spawn_blocking(record).await;
    }

    /// This node's latest entries, newest first.
    pub(super) fn own_audit_rows(&self) -> Vec<Row> {
        newest(self.shared.audit.recent().into_iter().rev().map(Row::new).collect())
    }

    /// The latest entries of all nodes, as a user may see them.
    pub(super) async fn audit_rows(&self, user: &User) -> Reply {
        let others: Vec<Vec<Row>> = self.query_others(&Query::Audit).await;
        let mut rows = newest(others.into_iter().flatten().chain(self.own_audit_rows()).collect());
        if !user.sees_everything() {
            rows.iter_mut().for_each(Row::redact);
        }
        Reply::Json(json!(rows).to_string())
    }
}
