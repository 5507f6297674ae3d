//! Reads and deletes the keys of a MIGRATE, with the requests by which nodes forward transactions.
//! They go to the primary of a key in a cluster, and straight to `dispatch` on a single node.

use super::Failure;
use crate::clock;
use crate::command::spec::{self, CommandId};
use crate::dispatch::{Caller, NoSession, Origin, RemoteRequest};
use crate::limits::migrate::{MIGRATE_SOURCE_RETRY_MS, MIGRATE_SOURCE_WAIT_MS_MAX};
use crate::resp::{Forwarding, Scope, Version, number, outcomes, write_command};
use crate::worker::Shared;
use bytes::Bytes;
use futures_util::StreamExt;
use std::sync::Arc;
use std::time::Duration;

const NO_CLUSTER: &str = "CLUSTERDOWN This node cannot reach the other nodes yet";
const BUSY: &str = "ERR MIGRATE timed out waiting for a pause, a script or the log";
const NOT_DURABLE: &str = "ERR MIGRATE failed because the log was not written";
const INVALID_REPLY: &str = "ERR invalid reply from another node";

/// Rows that tell forwarding whether a request may be sent twice.
const READS: CommandId = spec::id_of("dump");
const WRITES: CommandId = spec::id_of("del");

/// The database that a client has selected.
pub(super) struct Source {
    shared: Arc<Shared>,
    caller: Caller,
}

/// The watch of a key. One that is never returned expires.
pub(super) struct Ticket(String);

/// A key as RESTORE takes it.
pub(super) struct Dump {
    /// 0 if the key does not expire.
    pub(super) ttl_ms: i64,
    pub(super) payload: Bytes,
}

impl Source {
    pub(super) fn new(shared: Arc<Shared>, client: Caller) -> Source {
        let Caller { no_touch, database, numbering, .. } = client;
        let caller = Caller::remote(Origin::Loopback, Version::Resp2, false, no_touch);
        Source { shared, caller: Caller { database, numbering, ..caller } }
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// The memory that a key takes, if it exists.
    pub(super) async fn size(&self, key: &[u8]) -> Result<Option<usize>, Failure> {
        let reply = self.request(key, READS, &[&[b"EXEC"], &[b"MEMORY", b"USAGE", key]]).await?;
        let (_, at) = head(&reply, 0, b'*')?;
        if reply[at..].starts_with(b"$-1") {
            return Ok(None);
        }
        Ok(usize::try_from(head(&reply, at, b':')?.0).ok())
    }

    pub(super) async fn watch(&self, key: &[u8]) -> Result<Ticket, Failure> {
        let reply = self.request(key, READS, &[&[b"WATCH", key]]).await?;
        Ok(Ticket(head(&reply, 0, b':')?.0.to_string()))
    }

    /// Ends a watch with an empty transaction.
    pub(super) async fn unwatch(&self, key: &[u8], ticket: Ticket) {
        let _ = self.request(key, READS, &[&[b"EXEC", ticket.0.as_bytes()]]).await;
    }

    /// The value and TTL of a key, if it exists.
    pub(super) async fn dump(&self, key: &[u8]) -> Result<Option<Dump>, Failure> {
        // DUMP comes last, because a transaction refuses reads after a long reply.
        let commands: [&[&[u8]]; 3] = [&[b"EXEC"], &[b"PTTL", key], &[b"DUMP", key]];
        let reply = self.request(key, READS, &commands).await?;
        let (_, at) = head(&reply, 0, b'*')?;
        let (ttl_ms, at) = head(&reply, at, b':')?;
        let (len, at) = head(&reply, at, b'$')?;
        let Ok(len) = usize::try_from(len) else { return Ok(None) };
        let payload = reply.get(at..at + len).ok_or_else(|| Failure::command(INVALID_REPLY))?;
        let ttl_ms = if ttl_ms < 0 { 0 } else { ttl_ms.max(1) };
        Ok(Some(Dump { ttl_ms, payload: reply.slice_ref(payload) }))
    }

    /// Deletes a key unless it may have changed since it was watched, and returns whether it did.
    pub(super) async fn delete(&self, key: &[u8], ticket: Ticket) -> Result<bool, Failure> {
        let exec: [&[u8]; 2] = [b"EXEC", ticket.0.as_bytes()];
        let reply = self.request(key, WRITES, &[&exec, &[b"DEL", key]]).await?;
        match head(&reply, 0, b'*')? {
            (..0, _) => Ok(false),
            (_, at) => head(&reply, at, b':').map(|_| true),
        }
    }

    /// Executes a request where the key is, and returns its reply.
    async fn request(
        &self,
        key: &[u8],
        row: CommandId,
        commands: &[&[&[u8]]],
    ) -> Result<Bytes, Failure> {
        let mut request = Vec::new();
        for words in commands {
            write_command(words.iter().copied(), &mut request);
        }
        if !self.shared.views.is_on() {
            return self.execute_here(&request).await;
        }
        let forwarder =
            self.shared.others.forwarder.get().ok_or_else(|| Failure::command(NO_CLUSTER))?;
        let scope = Scope::Group(self.caller.database.group_of(key));
        let forwarding = Forwarding::new(Version::Resp2, false);
        let forwarding = forwarding.of_transaction(spec::by_id(row), scope, request);
        // The reply to a transaction comes in one part.
        Ok(forwarder.forward(self.caller, forwarding).next().await.unwrap_or_default())
    }

    /// Executes a request on a node without a cluster.
    async fn execute_here(&self, commands: &[u8]) -> Result<Bytes, Failure> {
        let (node, caller) = (&self.shared.node, self.caller);
        let request = RemoteRequest::transaction(caller, commands);
        let deadline = clock::monotonic_nanos() + MIGRATE_SOURCE_WAIT_MS_MAX * 1_000_000;
        while clock::monotonic_nanos() < deadline {
            // MIGRATE leaves the second half of the log's buffer to clients, which all stop when it
            // is full.
            if let Some(log) = node.log.as_deref().filter(|log| log.is_half_full()) {
                log.ring();
            } else if let Ok(done) = request.execute(node, None, &mut NoSession) {
                drop(done.wakeup);
                let is_durable = done.condition.wait(node).await;
                return if is_durable {
                    Ok(done.replies.into())
                } else {
                    Err(Failure::command(NOT_DURABLE))
                };
            }
            tokio::time::sleep(Duration::from_millis(MIGRATE_SOURCE_RETRY_MS)).await;
        }
        Err(Failure::command(BUSY))
    }
}

/// The number of the value of this type at `at`, and the position after it. An error in its place
/// ends the command.
fn head(reply: &[u8], at: usize, kind: u8) -> Result<(i64, usize), Failure> {
    number(reply, at, kind).ok_or_else(|| {
        Failure::command(outcomes(&reply[at..]).next().flatten().unwrap_or(INVALID_REPLY))
    })
}
