//! Carries invalidations and reports about scripts from node to node, in order and without
//! duplicates.
//!
//! A feed is a stream of entries. Its segments travel in calls of their own, and also behind the
//! replies to forwarded commands. Their positions let the receiver skip what it has, and notice
//! what it has missed, after which it invalidates the caches of all its clients.
//!
//! ```text
//! Feed call   a segment, with an empty answer
//!   segment   ID of the sending process u64 | position of the first entry u64 | (entry)*
//!   entry     kind u8 | database u8 | client u64 | count u32 | (length u32 | word)*
//! ```

mod backlog;
mod entry;

pub(super) use entry::Kind;

use crate::forward::Feeds;
use crate::limits::{
    BROADCAST_KEYS_MAX, FEED_MONITOR_BYTES_MAX, MESSAGES_CALL_BYTES_MAX, MESSAGES_CALL_MS_MAX,
    MESSAGES_RETRY_MS,
};
use crate::messages::{Message, REMOTE_CLIENT, Who};
use crate::worker::Shared;
use backlog::Backlog;
use bytes::{Buf, BufMut, Bytes};
use cluster::call::CallKind;
use cluster::database::Database;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_control::peer::{Answer, Endpoint, PeerError};
use crabcache_protocol::command::{Arg, Args};
use entry::Entry;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

/// The feeds to and from all other nodes.
pub(crate) struct NodeFeeds {
    shared: Arc<Shared>,
    /// The random ID of this process. Other nodes know a client by its ID xor this.
    id: u64,
    outgoing: Mutex<BTreeMap<NodeId, Arc<Feed>>>,
    /// Whether there is any. Every forwarded request asks for its position, on any worker.
    has_outgoing: AtomicBool,
    /// For each sender, the ID of its process and the position after the last entry applied.
    incoming: Mutex<BTreeMap<NodeId, (u64, u64)>>,
}

/// The feed to one node.
pub(super) struct Feed {
    id: u64,
    node: NodeId,
    endpoint: Endpoint,
    runtime: Handle,
    backlog: Mutex<Backlog>,
}

impl NodeFeeds {
    pub(super) fn new(shared: &Arc<Shared>) -> Arc<NodeFeeds> {
        let (id, (outgoing, incoming)) = (clock::random_u64() | REMOTE_CLIENT, Default::default());
        Arc::new(NodeFeeds {
            shared: shared.clone(),
            id,
            outgoing,
            has_outgoing: false.into(),
            incoming,
        })
    }

    /// The feed to a node.
    pub(super) fn to(&self, node: NodeId, (endpoint, runtime): &(Endpoint, Handle)) -> Arc<Feed> {
        let new = || Feed {
            id: self.id,
            node,
            endpoint: endpoint.clone(),
            runtime: runtime.clone(),
            backlog: Mutex::default(),
        };
        self.has_outgoing.store(true, Ordering::SeqCst);
        self.outgoing.lock().entry(node).or_insert_with(|| Arc::new(new())).clone()
    }

    /// Answers a `CallKind::Feed`.
    pub(crate) fn answer(&self, from: NodeId, segment: Bytes) -> Answer {
        let reply = self.receive(from, segment).then(Bytes::new);
        Box::pin(async { reply })
    }

    fn apply_segment(&self, from: NodeId, mut segment: Bytes) -> Option<()> {
        let (id, start) = (segment.try_get_u64_le().ok()?, segment.try_get_u64_le().ok()?);
        let mut incoming = self.incoming.lock();
        let (known_id, position) = incoming.entry(from).or_default();
        if std::mem::replace(known_id, id) != id {
            *position = 0;
        }
        if start > *position {
            self.shared.tracking.all_changed_elsewhere();
            self.shared.receivers.invalidate_all();
            *position = start;
        }
        segment.advance(usize::try_from(*position - start).ok()?.min(segment.len()));
        while !segment.is_empty() {
            let before = segment.len();
            self.apply(from, Entry::take(&mut segment)?);
            *position = position.checked_add((before - segment.len()) as u64)?;
        }
        Some(())
    }

    fn apply(&self, from: NodeId, Entry { kind, database, client: id, words }: Entry) {
        // The ID of another node's client becomes a random number that no client here has.
        let client = if id & REMOTE_CLIENT == 0 { 0 } else { id ^ self.id };
        let tracking = &self.shared.tracking;
        match kind {
            Kind::Changed => {
                words.iter().for_each(|key| tracking.changed_elsewhere(database, key, client));
            }
            Kind::AllChanged => tracking.all_changed_elsewhere(),
            Kind::Broadcast => tracking.broadcast_elsewhere(Some(database), &words, client),
            Kind::AllBroadcast => tracking.broadcast_all_elsewhere(),
            Kind::Read => {
                for key in &words {
                    tracking.read_elsewhere(client, database, key);
                    // The keys of a group that has moved meanwhile were invalidated without it.
                    let view = self.shared.views.get();
                    if view.and_then(|it| it.topology().owner(database.group_of(key))) != Some(from)
                    {
                        tracking.changed_elsewhere(database, key, 0);
                    }
                }
            }
            Kind::Redirected => {
                if let Some((inbox, keys)) = self.shared.receivers.get(id).zip(words.first()) {
                    inbox.push(&Message::invalidation_of(keys));
                }
            }
            Kind::Call => {
                let words: Vec<Arg> = words.into_iter().map(Arg::Shared).collect();
                self.shared.show_script_call(database, Args::new(&[], &words));
            }
        }
    }
}

impl Feeds for NodeFeeds {
    fn remote_id(&self, client: u64) -> u64 {
        client ^ self.id
    }

    fn position(&self, to: NodeId) -> u64 {
        if !self.has_outgoing.load(Ordering::SeqCst) {
            return 0;
        }
        self.outgoing.lock().get(&to).map_or(0, |feed| feed.backlog.lock().end())
    }

    fn attach(&self, to: NodeId, bytes_max: usize, reply: &mut Vec<u8>) {
        let Some(feed) = self.outgoing.lock().get(&to).cloned() else {
            // An empty segment: nothing was ever reported.
            reply.put_u64_le(self.id);
            return reply.put_u64_le(0);
        };
        let backlog = feed.backlog.lock();
        if backlog.bytes() <= bytes_max {
            backlog.put_segment(self.id, bytes_max, reply);
        }
    }

    fn receive(&self, from: NodeId, segment: Bytes) -> bool {
        self.apply_segment(from, segment).is_some()
    }

    fn invalidate_all(&self, client: u64) {
        self.shared.tracking.tracker(Who::Client(client)).inspect(|tracker| tracker.forget_all());
    }
}

impl Feed {
    /// Adds entries about keys, or one without keys.
    pub(super) fn add(
        self: &Arc<Feed>,
        kind: Kind,
        database: Database,
        client: u64,
        keys: &[&[u8]],
    ) {
        for keys in keys.chunks(BROADCAST_KEYS_MAX).chain(keys.is_empty().then_some(keys)) {
            self.push(entry::encode(kind, database, client, keys));
        }
    }

    /// Adds a command for MONITOR, unless that could crowd out invalidations.
    pub(super) fn add_call(self: &Arc<Feed>, database: Database, words: &[&[u8]]) {
        let bytes: usize = words.iter().map(|word| word.len() + size_of::<u32>()).sum();
        if self.backlog.lock().bytes() + bytes <= FEED_MONITOR_BYTES_MAX {
            self.push(entry::encode(Kind::Call, database, 0, words));
        }
    }

    fn push(self: &Arc<Feed>, entry: Vec<u8>) {
        let mut backlog = self.backlog.lock();
        if !backlog.push(entry) {
            tracing::warn!(node = %self.node, "the invalidation queue for a node is full: \
                invalidating all keys that its clients cache");
        }
        if !std::mem::replace(&mut backlog.is_sending, true) {
            self.runtime.spawn(self.clone().send());
        }
    }

    /// Sends segments, one call after another, until the node has acknowledged the last position.
    async fn send(self: Arc<Feed>) {
        while let Some((segment, end)) = self.next_segment() {
            let longest = Duration::from_millis(MESSAGES_CALL_MS_MAX);
            match self
                .endpoint
                .call(self.node, CallKind::Feed.number(), segment.into(), longest)
                .await
            {
                // A node that has left the cluster needs nothing.
                Ok(_) | Err(PeerError::Unknown(_)) => self.backlog.lock().acknowledge(end),
                Err(error) => {
                    tracing::debug!(node = %self.node, %error, "invalidations were lost");
                    self.backlog.lock().clear();
                    tokio::time::sleep(Duration::from_millis(MESSAGES_RETRY_MS)).await;
                }
            }
        }
    }

    /// The next segment and the position after it; `None` ends the task.
    fn next_segment(&self) -> Option<(Vec<u8>, u64)> {
        let (mut backlog, mut segment) = (self.backlog.lock(), Vec::new());
        backlog.is_sending = !backlog.is_acknowledged();
        let end = backlog.put_segment(self.id, MESSAGES_CALL_BYTES_MAX, &mut segment);
        backlog.is_sending.then_some((segment, end))
    }
}
