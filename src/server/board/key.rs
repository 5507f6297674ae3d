//! Finds a key by its exact name, and reports its type, size, TTL and node.

use super::super::Operator;
use super::answer::reply;
use crate::dispatch::encoded;
use crate::limits::board::NEIGHBOURS_MS_MAX;
use bytes::Bytes;
use cluster::database::{Database, PINNED_DATABASES};
use cluster::slot::Slot;
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_common::vitals::{Question, Reply};
use crabcache_engine::engine::{Access, Item, Key, Shard};
use crabcache_protocol::command::KeyOp;
use crabcache_protocol::command::types::TypedOp;
use crabcache_protocol::command::types::bloom::BloomOp;
use crabcache_protocol::limits::KEY_BYTES_MAX;
use crabcache_protocol::resp::Version;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::timeout;

/// A key as its node knows it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Found {
    /// `None` in a pinned database.
    slot: Option<u16>,
    group: u16,
    /// The node that serves it; 0 without a cluster.
    node: u64,
    pub(super) exists: bool,
    /// Memory that it takes, in bytes.
    bytes: u64,
    /// Milliseconds until its deadline; negative without one.
    ttl_ms: i64,
    /// The reply of TYPE. Like the next field, it is `None` if the node's release lacks it.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// Whether the policy of its database may evict it.
    evictable: Option<bool>,
}

/// A key that does not exist in the requested database.
#[derive(Serialize)]
struct Missing {
    #[serde(flatten)]
    found: Found,
    /// The other databases that have a key of this name which the user may read.
    exists_in: Vec<u8>,
}

impl Operator {
    /// Calls `read` with a key's shard; `None` while a long command holds that, or if the node does
    /// not serve the key.
    pub(super) fn with_key<T>(
        &self,
        (database, name): (u8, &[u8]),
        read: impl FnOnce(&mut Shard, &Key<'_>) -> T,
    ) -> Option<T> {
        let engine = &self.shared.engine;
        let key = engine.key_in(Database::new(database)?, name);
        let mut shard = engine.try_lock(engine.shard_of(&key))?;
        shard.serves(key.group()).then(|| read(&mut shard, &key))
    }

    /// Looks up a key of this node.
    pub(super) fn found(&self, database: u8, name: &[u8]) -> Option<Found> {
        self.with_key((database, name), |shard, key| self.describe_key(shard, key))
    }

    /// Describes a key of a locked shard. That does not count as an access.
    pub(super) fn describe_key(&self, shard: &mut Shard, key: &Key<'_>) -> Found {
        let (store, now) = (shard.store(), clock::now());
        let item = store.peek(key, now);
        let ttl_ms = |item: Item<'_>| item.deadline.map_or(-1, |at| (at.0 - now.0) as i64);
        Found {
            slot: (!key.group().is_pinned()).then(|| Slot::of(key.bytes).number()),
            group: key.group().number(),
            node: self.number().unwrap_or(0),
            exists: item.is_some(),
            bytes: store.item_bytes(key, now).unwrap_or(0),
            ttl_ms: item.map_or(-2, ttl_ms),
            kind: Some(type_name(item).into()),
            evictable: Some(store.may_evict_key(key, now)),
        }
    }

    /// Finds a key on whichever node serves it. A missing key is looked up in the other databases
    /// too, because the ports of a node differ in their default database.
    pub(super) async fn find_key(&self, number: u8, name: &[u8], user: &User) -> Reply {
        let found = match self.look_up(number, name).await {
            Ok(found) if found.exists => return reply(&found),
            Ok(found) => found,
            Err(refusal) => return refusal,
        };
        let others = self.other_databases_with(name, number, user);
        match timeout(Duration::from_millis(NEIGHBOURS_MS_MAX), others).await {
            Ok(exists_in) => reply(&Missing { found, exists_in }),
            Err(_) => reply(&found),
        }
    }

    async fn other_databases_with(&self, name: &[u8], number: u8, user: &User) -> Vec<u8> {
        let mut others = self.databases_with_keys().await;
        others.retain(|other| *other != number && user.may_read(Database::new(*other), name));
        let lookups = others.into_iter().map(|other| async move {
            self.look_up(other, name).await.ok()?.exists.then_some(other)
        });
        join_all(lookups).await.into_iter().flatten().collect()
    }

    async fn look_up(&self, number: u8, name: &[u8]) -> Result<Found, Reply> {
        let question = Question::key(number, name.to_vec());
        self.ask_primary(number, name, &question, || self.found(number, name)).await
    }

    /// Sends a query to the primary of a key, or calls `here` if that is this node.
    pub(super) async fn ask_primary<T: DeserializeOwned>(
        &self,
        number: u8,
        name: &[u8],
        query: &impl Serialize,
        here: impl FnOnce() -> Option<T>,
    ) -> Result<T, Reply> {
        let database = database(number)?;
        if name.is_empty() || name.len() > KEY_BYTES_MAX {
            return Err(Reply::Nothing("enter the exact key name".into()));
        }
        let result = match self.primary_of_group(database.group_of(name)) {
            None => Err("no node currently serves this key".into()),
            Some(node) if node == self.number().unwrap_or(0) => {
                here().ok_or_else(|| "this key is locked or moving; try again".into())
            }
            Some(node) => (self.query_other(node, query).await)
                .map_err(|_| format!("node {node} is not responding")),
        };
        result.map_err(Reply::Nothing)
    }
}

/// The reply of TYPE.
pub(super) fn type_name(item: Option<Item<'_>>) -> &'static str {
    item.map_or("none", |item| item.value.elements().map_or("string", |view| view.kind().name()))
}

/// The reply of BF.INFO in RESP3. It does not count as an access.
pub(super) fn bloom_info(shard: &mut Shard, key: &Key<'_>) -> Bytes {
    let op = KeyOp::Typed(TypedOp::Bloom(BloomOp::Info(None)));
    encoded(Version::Resp3, |out| shard.execute_as(key, &op, clock::now(), Access::Untouched, out))
}

pub(super) fn database(number: u8) -> Result<Database, Reply> {
    let invalid = || Reply::Nothing(format!("invalid database: expected 0 to {PINNED_DATABASES}"));
    Database::new(number).ok_or_else(invalid)
}
