//! The busiest clients.

use super::super::Operator;
use super::brief;
use crate::limits::board::ROWS_MAX;
use crate::worker::Client;
use crabcache_common::acl::DEFAULT_USER;
use crabcache_common::clock;
use crabcache_protocol::command::spec;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Commands of each client by its ID, at a time in monotonic nanoseconds.
#[derive(Debug, Default)]
pub(super) struct Counts {
    nanos: u64,
    commands: BTreeMap<u64, u64>,
}

/// A client as others see it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Row {
    /// The node that serves it; 0 without a cluster.
    node: u64,
    id: u64,
    address: String,
    name: String,
    user: String,
    library: String,
    /// Its last command.
    command: String,
    /// Commands a second since the last question, or since it connected.
    ops: u64,
    /// Bytes that it has not read yet.
    unread: u64,
    /// Size of its unfinished command.
    unfinished: u64,
    /// Seconds since it connected.
    age_s: u64,
    /// Seconds since it last sent something.
    idle_s: u64,
}

impl Operator {
    /// This node's busiest clients.
    pub(super) fn busiest_clients(&self) -> Vec<Row> {
        let (node, now) = (self.number().unwrap_or(0), clock::monotonic_nanos());
        let clients = self.shared.clients.all();
        let commands = clients.iter().map(|client| (client.id, client.commands.get())).collect();
        let mut inner = self.board.inner.lock();
        let before = std::mem::replace(&mut inner.clients, Counts { nanos: now, commands });
        drop(inner);
        busiest(clients.iter().map(|client| row(client, node, now, &before)))
    }
}

/// Those with the most commands, then those that leave the most unread.
pub(super) fn busiest(clients: impl Iterator<Item = Row>) -> Vec<Row> {
    let mut rows: Vec<Row> = clients.collect();
    rows.sort_by_key(|row| Reverse((row.ops, row.unread, row.unfinished)));
    rows.truncate(ROWS_MAX);
    rows
}

fn row(client: &Client, node: u64, now: u64, before: &Counts) -> Row {
    let seconds = |since: u64| now.saturating_sub(since) / 1_000_000_000;
    let (since, count) = match before.commands.get(&client.id) {
        Some(count) => (before.nanos, *count),
        None => (client.opened_nanos, 0),
    };
    let passed_ms = now.saturating_sub(since) / 1_000_000;
    let commands = client.commands.get().saturating_sub(count);
    let names = client.names.lock().clone();
    Row {
        node,
        id: client.id,
        address: client.peer.to_string(),
        name: brief(&names.name),
        user: brief(client.user().as_ref().map_or(DEFAULT_USER, |user| user.name()).as_bytes()),
        library: brief(&names.library),
        command: client.last_command().map_or("", |id| spec::by_id(id).name).to_owned(),
        ops: (commands * 1000).checked_div(passed_ms).unwrap_or(0),
        unread: client.unsent_bytes(),
        unfinished: client.query_bytes.get(),
        age_s: seconds(client.opened_nanos),
        idle_s: seconds(client.heard_nanos.get()),
    }
}
