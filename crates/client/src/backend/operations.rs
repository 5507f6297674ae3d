//! The commands for each operation, with substitutes for servers that lack one.

use super::router::CLUSTER_SLOTS;
use super::{Backend, Cursor, Op, Page, Request, Router, Value};
use crate::error::{CacheError, Result};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::sync::atomic::Ordering::Relaxed;

const SWAP: &[u8] = b"if redis.call('GET', KEYS[1]) == ARGV[1] then \
    return redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3]) end";
const REMOVE_IF: &[u8] =
    b"if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end";
/// The count is returned as text, because Lua's numbers have only 53 bits.
const INCREMENT: &[u8] = b"redis.call('SET', KEYS[1], 0, 'NX', 'PX', ARGV[2]) \
    redis.call('INCRBY', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])";

impl Backend for Router {
    fn run<'a>(&'a self, key: &'a [u8], op: Op<'a>) -> BoxFuture<'a, Result<Value>> {
        match op {
            Op::Get { track } => Box::pin(async move {
                self.send(Request {
                    key: Some(key),
                    words: &[b"GET", key],
                    track,
                    may_go_direct: true,
                    ..Request::default()
                })
                .await
            }),
            Op::Set { value, ttl_ms } => Box::pin(self.set(vec![b"SET", key, value], ttl_ms)),
            Op::Add { value, ttl_ms } => {
                Box::pin(self.set(vec![b"SET", key, value, b"NX", b"GET"], ttl_ms))
            }
            Op::Remove => Box::pin(async move { self.send(write(key, &[b"DEL", key])).await }),
            Op::Swap { old, value, ttl_ms } => Box::pin(async move {
                let ttl = &ttl_ms.to_string().into_bytes();
                self.write_if(
                    key,
                    old,
                    [
                        ("SET IFEQ", &[b"SET", key, value, b"PX", ttl, b"IFEQ", old]),
                        ("EVAL", &[b"EVAL", SWAP, b"1", key, old, value, ttl]),
                    ],
                    &[b"SET", key, value, b"PX", ttl, b"XX"],
                )
                .await
            }),
            Op::RemoveIf { old } => Box::pin(async move {
                self.write_if(
                    key,
                    old,
                    [
                        ("DELEX", &[b"DELEX", key, b"IFEQ", old]),
                        ("EVAL", &[b"EVAL", REMOVE_IF, b"1", key, old]),
                    ],
                    &[b"DEL", key],
                )
                .await
            }),
            Op::Increment { by, ttl_ms } => Box::pin(async move {
                let (by, ttl) = (by.to_string(), ttl_ms.to_string());
                let words = [b"EVAL", INCREMENT, b"1", key, by.as_bytes(), ttl.as_bytes()];
                self.send(Request { at_most_once: true, ..write(key, &words) }).await
            }),
        }
    }

    fn scan<'a>(&'a self, prefix: &'a [u8], cursor: Cursor) -> BoxFuture<'a, Result<Page>> {
        Box::pin(self.scan_page(prefix, cursor))
    }

    fn reads_replicas(&self) -> bool {
        self.replicas.is_some()
    }

    fn get_from_replica<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Option<Bytes>> {
        Box::pin(async move { self.replicas.as_ref()?.get(self, key).await })
    }

    fn tracks(&self) -> bool {
        self.tracks.load(Relaxed)
    }
}

fn write<'a>(key: &'a [u8], words: &'a [&'a [u8]]) -> Request<'a> {
    Request { key: Some(key), words, writes: true, may_go_direct: true, ..Request::default() }
}

/// Whether the server lacks a command or option, or denies the command to the user.
fn is_unsupported(error: &CacheError, command: &[u8]) -> bool {
    let CacheError::Server { code, message } = error else { return false };
    match &**code {
        "ERR" => message.starts_with("syntax error") || message.starts_with("unknown command"),
        "NOPERM" => command != b"SET" && message.ends_with("command"),
        _ => false,
    }
}

impl Router {
    async fn set(&self, words: Vec<&[u8]>, ttl_ms: u64) -> Result<Value> {
        let ttl = ttl_ms.to_string();
        let expiry: &[&[u8]] = if ttl_ms > 0 { &[b"PX", ttl.as_bytes()] } else { &[] };
        self.send(write(words[1], &[&words, expiry].concat())).await
    }

    /// Sends the first atomic form that the server supports. Without any, it compares the value
    /// itself, and a change between that and `unconditional` goes unnoticed.
    async fn write_if(
        &self,
        key: &[u8],
        old: &[u8],
        atomic: [(&'static str, &[&[u8]]); 2],
        unconditional: &[&[u8]],
    ) -> Result<Value> {
        let hooks = &self.local.hooks;
        for (feature, words) in atomic {
            if !hooks.is_missing(feature) {
                match self.send(write(key, words)).await {
                    Err(error) if is_unsupported(&error, words[0]) => hooks.report_missing(feature),
                    result => return result,
                }
            }
        }
        match self.run(key, Op::Get { track: false }).await? {
            Value::Bytes(current) if current == old => self.send(write(key, unconditional)).await,
            _ => Ok(Value::Null),
        }
    }

    async fn scan_page(&self, prefix: &[u8], mut cursor: Cursor) -> Result<Page> {
        if cursor.nodes.is_empty() {
            // The primary stays usable while all Sentinels are down.
            if self.settings.url.master.is_none() || !self.default_node().is_serving() {
                self.refresh().await?;
            }
            if self.local.hooks.is_missing(CLUSTER_SLOTS) {
                return Err(CacheError::Config("scanning a cluster needs CLUSTER SLOTS".into()));
            }
            cursor.nodes = self.slots.read().primaries();
        }
        let node = self
            .slots
            .write()
            .node_at(cursor.nodes.last().ok_or_else(CacheError::unexpected_reply)?);
        let pattern: Vec<u8> = prefix.iter().flat_map(|byte| [b'\\', *byte]).chain(*b"*").collect();
        let at = cursor.at.as_deref().unwrap_or(b"0");
        let reply = self.ask(&node, &[b"SCAN", at, b"MATCH", &pattern, b"COUNT", b"1000"]).await?;
        let [Value::Bytes(next), keys] = reply.elements() else {
            return Err(CacheError::unexpected_reply());
        };
        cursor.at = Some(next.clone()).filter(|next| next != "0");
        if cursor.at.is_none() {
            cursor.nodes.pop();
        }
        let keys = keys.elements().iter().filter_map(Value::as_bytes).cloned().collect();
        Ok((keys, Some(cursor).filter(|cursor| !cursor.nodes.is_empty())))
    }
}
