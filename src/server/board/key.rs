//! Finds a key by its exact name: its slot, node, size and deadline, and on request the start of
//! its value.

use super::super::Server;
use super::answer::reply;
use super::login::Viewer;
use super::remote::Query;
use crate::audit::{Kind, OK, command_text};
use crate::dispatch::encoded;
use crate::limits::board::{NEIGHBOURS_MS_MAX, VALUE_BYTES_MAX};
use bytes::Bytes;
use cluster::database::{Database, PINNED_DATABASES};
use cluster::slot::Slot;
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_common::vitals::{Question, Reply};
use crabcache_engine::engine::{Access, Key, Shard};
use crabcache_protocol::command::KeyOp;
use crabcache_protocol::limits::KEY_BYTES_MAX;
use crabcache_protocol::resp::{Version, number};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;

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

/// A key that does not exist in the requested database.
#[derive(Serialize)]
struct Missing {
    #[serde(flatten)]
    found: Found,
    /// The other databases that have a key of this name which the user may read.
    exists_in: Vec<u8>,
}

/// The body of a request for a value.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    name: String,
    /// The real number of its database.
    #[serde(default)]
    db: u8,
}

/// The start of a value.
#[derive(Debug, Serialize)]
pub(super) struct Excerpt {
    /// The reply of TYPE.
    #[serde(rename = "type")]
    kind: String,
    /// `None` unless it is a string. Invalid UTF-8 is replaced.
    value: Option<String>,
    /// The length of the whole string in bytes.
    length: i64,
    truncated: bool,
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

    /// Reads the start of a value on this node; `None` while a long command holds its shard, or if
    /// the node does not serve the key.
    pub(super) fn value(&self, database: u8, name: &[u8]) -> Option<Excerpt> {
        let engine = &self.shared.engine;
        let key = engine.key_in(Database::new(database)?, name);
        let mut shard = engine.try_lock(engine.shard_of(&key))?;
        let kind = execute(&mut shard, &key, &KeyOp::Type)?;
        let length = integer_reply(&mut shard, &key, &KeyOp::StrLen).unwrap_or(0);
        let range = KeyOp::GetRange { start: 0, end: VALUE_BYTES_MAX as i64 - 1 };
        let start = execute(&mut shard, &key, &range)?;
        drop(shard);
        let kind = String::from_utf8_lossy(kind.get(1..)?).trim_end().to_owned();
        let value = number(&start, 0, b'$').filter(|_| kind == "string");
        let value = value.and_then(|(_, at)| start.get(at..)?.strip_suffix(b"\r\n"));
        let value = value.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Some(Excerpt { kind, value, length, truncated: length > VALUE_BYTES_MAX as i64 })
    }

    /// Finds a key on whichever node serves it. A missing key is looked up in the other databases
    /// too, because the ports of a node differ in their default database.
    pub(super) async fn find_key(&self, number: u8, name: &[u8], user: &User) -> Reply {
        let result = self.look_up(number, name).await;
        let Some(found) = parse_found(&result).filter(|found| !found.exists) else { return result };
        let others = self.other_databases_with(name, number, user);
        match timeout(Duration::from_millis(NEIGHBOURS_MS_MAX), others).await {
            Ok(exists_in) => reply(&Missing { found, exists_in }),
            Err(_) => result,
        }
    }

    async fn other_databases_with(&self, name: &[u8], number: u8, user: &User) -> Vec<u8> {
        let mut others = self.databases_with_keys().await;
        others.retain(|other| *other != number && user.may_read(Database::new(*other), name));
        let lookups = others.into_iter().map(|other| async move {
            parse_found(&self.look_up(other, name).await)?.exists.then_some(other)
        });
        join_all(lookups).await.into_iter().flatten().collect()
    }

    async fn look_up(&self, number: u8, name: &[u8]) -> Reply {
        let question = Question::key(number, name.to_vec());
        self.ask_primary(number, name, &question, || self.found(number, name)).await
    }

    /// Shows the start of a value to a user who may GET it.
    pub(super) async fn reveal(&self, viewer: &Viewer, key: Named) -> Result<Reply, Reply> {
        let Named { name, db } = key;
        self.check_command(viewer, database(db)?, &["GET", &name])?;
        let (query, key) = (Query::Value { database: db, name: name.clone() }, name.as_bytes());
        let reply = self.ask_primary(db, key, &query, || self.value(db, key)).await;
        if matches!(reply, Reply::Json(_)) {
            self.record(Kind::Read, viewer, &command_text([b"GET", key].into_iter()), OK);
        }
        Ok(reply)
    }

    /// Sends a query to the primary of a key, or calls `here` if that is this node.
    async fn ask_primary<T: Serialize>(
        &self,
        number: u8,
        name: &[u8],
        query: &impl Serialize,
        here: impl FnOnce() -> Option<T>,
    ) -> Reply {
        let database = match database(number) {
            Ok(database) => database,
            Err(reply) => return reply,
        };
        if name.is_empty() || name.len() > KEY_BYTES_MAX {
            return Reply::Nothing("enter the exact key name".into());
        }
        let owner = self.shared.views.get().map(|view| {
            let owner = view.topology().owner(database.group_of(name));
            (owner.map(|node| node.number()), view.me().number())
        });
        match owner {
            Some((None, _)) => Reply::Nothing("no node currently serves this key".into()),
            Some((Some(owner), me)) if owner != me => {
                let answer = self.queries.ask_one(owner, query).await;
                let text = answer.and_then(|answer| String::from_utf8(answer.into()).ok());
                let silent = || Reply::Nothing(format!("node {owner} is not responding"));
                text.map_or_else(silent, Reply::Json)
            }
            _ => match here() {
                Some(found) => Reply::Json(serde_json::to_string(&found).unwrap_or_default()),
                None => Reply::Nothing("a long command has locked this key; try again".into()),
            },
        }
    }
}

fn parse_found(reply: &Reply) -> Option<Found> {
    let Reply::Json(text) = reply else { return None };
    serde_json::from_str(text).ok()
}

fn database(number: u8) -> Result<Database, Reply> {
    let invalid = || Reply::Nothing(format!("invalid database: expected 0 to {PINNED_DATABASES}"));
    Database::new(number).ok_or_else(invalid)
}

/// The reply of a command on a key that this node serves. It does not count as an access.
fn execute(shard: &mut Shard, key: &Key<'_>, op: &KeyOp<'_>) -> Option<Bytes> {
    let is_served = shard.serves(key.group());
    is_served.then(|| {
        encoded(Version::Resp3, |out| {
            shard.execute_as(key, op, clock::now(), Access::Untouched, out)
        })
    })
}

fn integer_reply(shard: &mut Shard, key: &Key<'_>, op: &KeyOp<'_>) -> Option<i64> {
    Some(number(&execute(shard, key, op)?, 0, b':')?.0)
}
