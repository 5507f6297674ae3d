//! Reads and deletes the keys of a MIGRATE, with the requests by which nodes forward transactions.

use super::Failure;
use crate::dispatch::Caller;
use crate::server::own_requests::OwnRequests;
use crate::worker::Shared;
use bytes::Bytes;
use crabcache_protocol::command::spec::{self, CommandId};
use crabcache_protocol::resp::{Forwarding, Scope, Version, number, outcomes, write_command};
use std::sync::Arc;

const INVALID_REPLY: &str = "ERR invalid reply from another node";

/// Rows that tell forwarding whether a request may be sent twice.
const READS: CommandId = spec::id_of("dump");
const WRITES: CommandId = spec::id_of("del");

/// The database that a client has selected.
pub(super) struct Source(OwnRequests);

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
        Source(OwnRequests::new(shared, client, "MIGRATE"))
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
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
        let scope = Scope::Group(self.0.caller.database.group_of(key));
        let forwarding = Forwarding::new(Version::Resp2, false);
        let forwarding = forwarding.of_transaction(spec::by_id(row), scope, request);
        self.0.run(forwarding).await.map_err(|text| Failure::command(&text))
    }
}

/// The number of the value of this type at `at`, and the position after it. An error in its place
/// ends the command.
fn head(reply: &[u8], at: usize, kind: u8) -> Result<(i64, usize), Failure> {
    number(reply, at, kind).ok_or_else(|| {
        Failure::command(outcomes(&reply[at..]).next().flatten().unwrap_or(INVALID_REPLY))
    })
}
