//! The calls that this node makes for its streams, publishers and tickets.

use super::sequencer::digest;
use super::{Grant, Position, Reply, Request, Streams, Ticket};
use crate::limits::streams::POLL_RETRY_MS;
use bytes::Bytes;
use crabcache_common::acl::UserId;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// The nodes of the cluster by their numbers, or a single node as number 0.
pub trait Cluster: Send + Sync {
    /// This node; `None` until it has joined its cluster.
    fn me(&self) -> Option<u64>;

    /// The primary of a channel's slot.
    fn primary(&self, channel: &[u8]) -> Option<u64>;

    /// Calls a node, which may be this one, within a limited time. `None` without a reply.
    fn call(&self, node: u64, request: Request) -> BoxFuture<'static, Option<Reply>>;
}

/// The node that a request needs has not replied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreachable;

impl Streams {
    /// Sets the way to all nodes, once.
    pub fn connect(&self, cluster: Box<dyn Cluster>) {
        let _ = self.cluster.set(cluster);
    }

    /// Polls the primaries of the followed channels. Run it once, for as long as the node runs.
    pub async fn follow(self: Arc<Streams>) {
        loop {
            let requested = self.requested.notified();
            for primary in self.mirror.lock().new_links() {
                tokio::spawn(self.clone().poll(primary));
            }
            requested.await;
        }
    }

    /// This node's number; `None` until it can serve streams.
    pub fn node(&self) -> Option<u64> {
        self.cluster.get()?.me()
    }

    pub(super) fn primary(&self, channel: &[u8]) -> Option<u64> {
        self.cluster.get()?.primary(channel)
    }

    async fn call(&self, node: u64, request: Request) -> Result<Reply, Unreachable> {
        self.cluster.get().ok_or(Unreachable)?.call(node, request).await.ok_or(Unreachable)
    }

    async fn poll(self: Arc<Streams>, primary: u64) {
        loop {
            let next = self.mirror.lock().next_poll(primary, (self.system.random)());
            let Some((poll, round)) = next else { return };
            let (session, may_wait) = (poll.session, poll.follow.is_empty());
            let interrupt = async {
                self.until_requested(primary).await;
                let _ = self.call(primary, Request::Interrupt(session)).await;
                std::future::pending().await
            };
            let reply = tokio::select! {
                biased;
                reply = self.call(primary, Request::Poll(poll)) => reply,
                never = interrupt, if may_wait => never,
            };
            if let Ok(Reply::Batches(batches)) = reply {
                let changed = self.mirror.lock().apply(primary, round, &batches, self.now());
                self.readers.lock().wake(&changed);
                // A poll of this node itself may never wait.
                tokio::task::yield_now().await;
            } else {
                self.mirror.lock().fail(primary, self.now());
                tokio::time::sleep(Duration::from_millis(POLL_RETRY_MS)).await;
            }
        }
    }

    async fn until_requested(&self, primary: u64) {
        loop {
            let requested = self.requested.notified();
            if self.mirror.lock().has_requests(primary) {
                return;
            }
            requested.await;
        }
    }

    /// Asks another node whether it has dropped messages for this one, and adds gaps if so.
    pub async fn check_losses(&self, node: u64) {
        match self.call(node, Request::LastLoss).await {
            Ok(Reply::Loss(loss)) => self.note_report(node, Some(loss)),
            _ => self.note_report(node, None),
        }
    }

    /// Makes a channel's primary number the messages that are published from now on. Returns that
    /// node and the channel's position, or `None` if it has no memory for another channel.
    ///
    /// # Errors
    /// If the primary does not reply.
    pub async fn prepare(&self, channel: &Bytes) -> Result<Option<(u64, Position)>, Unreachable> {
        let primary = self.primary(channel).ok_or(Unreachable)?;
        match self.call(primary, Request::Prepare(channel.clone())).await? {
            Reply::Position(position) => Ok(Some((primary, position))),
            _ => Ok(None),
        }
    }

    /// The position of a message that was published after [`Streams::prepare`].
    ///
    /// # Errors
    /// If the primary does not reply, or has not received the message in time.
    pub async fn claim(
        &self,
        channel: &Bytes,
        (primary, after): (u64, Position),
        payload: &[u8],
    ) -> Result<Position, Unreachable> {
        match self.call(primary, Request::Claim(channel.clone(), after, digest(payload))).await? {
            Reply::Position(position) => Ok(position),
            _ => Err(Unreachable),
        }
    }

    /// Stores a ticket of this node for a time. Returns false without memory for it.
    pub fn issue(&self, secret: u128, user: UserId, channels: &[Bytes], ttl_ms: u64) -> bool {
        self.tickets.lock().add(secret, user, channels, self.now() + ttl_ms)
    }

    /// Drops the unused tickets that this node has issued to some users.
    pub fn revoke_tickets(&self, is_revoked: impl Fn(UserId) -> bool) {
        self.tickets.lock().revoke(is_revoked);
    }

    /// Uses up a ticket of any node. `None` if it is unknown, used or expired.
    ///
    /// # Errors
    /// If the node that issued it does not reply.
    pub async fn redeem(&self, ticket: Ticket) -> Result<Option<Grant>, Unreachable> {
        match self.call(ticket.node, Request::Redeem(ticket.secret)).await? {
            Reply::Grant(grant) => Ok(Some(grant)),
            _ => Ok(None),
        }
    }
}
