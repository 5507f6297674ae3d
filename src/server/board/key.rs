//! Finds a key by its exact name: its slot, node, size and deadline. Never shows its value.

use super::super::Server;
use crate::clock;
use crate::command::KeyOp;
use crate::engine::{Access, Key, Shard};
use crate::limits::KEY_BYTES_MAX;
use crate::resp::{Encoder, Output, Version, number};
use crate::vitals::{Question, Reply};
use cluster::database::{Database, PINNED_DATABASES};
use cluster::slot::Slot;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A key as its node knows it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Found {
    /// `None` in a pinned database.
    slot: Option<u16>,
    group: u16,
    /// The node that serves it; 0 without a cluster.
    node: u64,
    exists: bool,
    /// Memory that it takes, in bytes.
    bytes: i64,
    /// Milliseconds until its deadline; negative without one.
    ttl_ms: i64,
}

impl Server {
    /// Looks up a key of this node; `None` while a long command holds its shard.
    pub(super) fn found(&self, database: u8, name: &[u8]) -> Option<Found> {
        let (engine, database) = (&self.shared.engine, Database::new(database)?);
        let key = engine.key_in(database, name);
        let mut shard = engine.try_lock(engine.shard_of(&key))?;
        let ttl_ms = integer_reply(&mut shard, &key, &KeyOp::Ttl { absolute: false, millis: true });
        let bytes = integer_reply(&mut shard, &key, &KeyOp::MemoryUsage);
        drop(shard);
        Some(Found {
            slot: (!database.is_pinned()).then(|| Slot::of(name).number()),
            group: key.group().number(),
            node: self.number().unwrap_or(0),
            exists: ttl_ms.is_some_and(|ms| ms != -2),
            bytes: bytes.unwrap_or(0),
            ttl_ms: ttl_ms.unwrap_or(-1),
        })
    }

    /// Finds a key on whichever node serves it.
    pub(super) async fn find_key(self: Arc<Server>, number: u8, name: Vec<u8>) -> Reply {
        let Some(database) = Database::new(number) else {
            return Reply::Nothing(format!("invalid database: expected 0 to {PINNED_DATABASES}"));
        };
        if name.is_empty() || name.len() > KEY_BYTES_MAX {
            return Reply::Nothing("enter the exact key name".into());
        }
        let owner = self.shared.views.get().map(|view| {
            let owner = view.topology().owner(database.group_of(&name));
            (owner.map(|node| node.number()), view.me().number())
        });
        match owner {
            Some((None, _)) => Reply::Nothing("no node currently serves this key".into()),
            Some((Some(owner), me)) if owner != me => {
                let answer = self.board.others.ask_one(owner, &Question::key(number, name)).await;
                let text = answer.and_then(|answer| String::from_utf8(answer.into()).ok());
                let silent = || Reply::Nothing(format!("node {owner} is not responding"));
                text.map_or_else(silent, Reply::Json)
            }
            _ => match self.found(number, &name) {
                Some(found) => Reply::Json(serde_json::to_string(&found).unwrap_or_default()),
                None => Reply::Nothing("a long command has locked this key; try again".into()),
            },
        }
    }
}

/// The integer reply of a command on a key that this node serves. It does not count as an access.
fn integer_reply(shard: &mut Shard, key: &Key<'_>, op: &KeyOp<'_>) -> Option<i64> {
    if !shard.serves(key.group()) {
        return None;
    }
    let mut output = Output::new();
    let mut reply = Encoder::new(&mut output, Version::Resp3);
    shard.execute_as(key, op, clock::now(), Access::Untouched, &mut reply);
    Some(number(output.as_one()?, 0, b':')?.0)
}
