//! Carries published messages to the subscribers of other nodes, and changes of keys to nodes whose
//! clients keep copies. Each node has a queue, whose messages travel in one call after the other,
//! so that they stay in order. They are not repeated: a node that cannot be reached misses
//! messages, and then forgets all copies. The changes of keys themselves travel in a `feed`.
//!
//! ```text
//! Messages call      (message)*, answered as in `shard_filters`; word: length u32 | bytes
//!   published        kind of the channel u8 | channel as word | value as word
//!   all changed      17 u8                                        after messages were lost
//!   event            20 u8 | class u8 | name as word | key as word   if requested; see `relay`
//!   in a database    21 u8 | database u8 | event                  only for pinned databases
//! Subscribers call   see `crate::messages::Survey`, and `subscriber_counts`
//! Track call         keys as words, with an empty answer once they are registered
//!                    those of a pinned database follow 0xFFFFFFFF u32 | database u8
//! ```

mod feed;
mod relay;
mod shard_filters;
pub(crate) mod streams;
mod subscriber_counts;

use crate::dispatch::NodeContext;
use crate::limits::{
    MESSAGES_CALL_BYTES_MAX, MESSAGES_CALL_MS_MAX, MESSAGES_QUEUE_BYTES_MAX, MESSAGES_RETRY_MS,
    SUBSCRIBERS_CALL_MS_MAX,
};
use crate::messages::streams::Streams;
use crate::messages::{
    Kind, Relay, Remote, Report, Subscribers, Survey, Target, Tracked, TrackingOptions, Who, put,
    take,
};
use crate::worker::{Mail, Messenger, Shared};
use bytes::{Buf, Bytes};
use cluster::call::CallKind;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_control::peer::{Answer, Endpoint, PeerError};
use crabcache_engine::engine::Engine;
use crabcache_protocol::command::Value;
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
use feed::{Feed, NodeFeeds};
use futures_util::future::{FutureExt, OptionFuture, join_all};
use parking_lot::Mutex;
use relay::Relays;
use shard_filters::{GivenFilters, ReceivedFilter};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use subscriber_counts::SubscriberCounts;
use tokio::runtime::Handle;

/// The message that any key may have changed.
const ALL_CHANGED: &[u8] = &[17];
/// The first byte of an event.
const EVENT: u8 = 20;
/// The prefix of an event about a key of a pinned database.
const IN_DATABASE: u8 = 21;
/// The prefix of keys of a pinned database that are registered: a length that no key has.
const TRACK_IN_DATABASE: &[u8] = &[0xFF; 4];

/// Exchanges messages with other nodes.
pub(crate) struct Post {
    shared: Arc<Shared>,
    /// Set when the data plane is there.
    line: OnceLock<(Endpoint, Handle)>,
    queues: Mutex<BTreeMap<NodeId, Arc<Queue>>>,
    /// Nodes that have registered keys here.
    tracked: Mutex<BTreeMap<NodeId, Tracked>>,
    relays: Relays,
    given_filters: GivenFilters,
    pub(crate) feeds: Arc<NodeFeeds>,
    counts: SubscriberCounts,
}

/// The post as the workers know it.
struct Outgoing(Arc<Post>);

/// The queue of a node as tracked keys and events know it.
struct Line {
    queue: Arc<Queue>,
    feed: Arc<Feed>,
    /// Whether changes are for clients in BCAST mode.
    is_broadcast: bool,
}

/// Messages for one node.
struct Queue {
    node: NodeId,
    endpoint: Endpoint,
    runtime: Handle,
    waiting: Mutex<Waiting>,
    /// Learn of every message that may be lost.
    streams: Arc<Streams>,
}

#[derive(Default)]
struct Waiting {
    messages: VecDeque<Bytes>,
    /// Bytes that wait or are on their way.
    bytes: usize,
    /// Whether a task sends them.
    is_sending: bool,
    /// Whether messages were dropped since the queue was last empty.
    is_over: bool,
    /// Whether the node keeps copies for clients.
    tracks: bool,
    /// Whether it may have missed changes.
    lost: bool,
    shards: ReceivedFilter,
}

impl Post {
    pub(crate) fn new(shared: &Arc<Shared>) -> Arc<Post> {
        let (queues, tracked, relays, given_filters) = Default::default();
        let (line, feeds) = (OnceLock::new(), NodeFeeds::new(shared));
        Arc::new(Post {
            shared: shared.clone(),
            line,
            queues,
            tracked,
            relays,
            given_filters,
            feeds,
            counts: SubscriberCounts::new(shared),
        })
    }

    /// Returns the messenger that uses `endpoint`. Call it within the runtime of the endpoint.
    pub(crate) fn open(self: &Arc<Post>, endpoint: Endpoint) -> Box<dyn Messenger> {
        let _ = self.line.set((endpoint.clone(), Handle::current()));
        streams::connect(&self.shared, self.endpoint().cloned());
        tokio::spawn(relay::renew(Arc::downgrade(self)));
        tokio::spawn(subscriber_counts::report(self.clone(), endpoint));
        Box::new(Outgoing(self.clone()))
    }

    /// The endpoint, once the data plane is there.
    fn endpoint(&self) -> Option<&Endpoint> {
        self.line.get().map(|(endpoint, _)| endpoint)
    }

    /// What takes changes of keys to a node. It is told when some of them were lost.
    fn line(&self, node: NodeId, is_broadcast: bool) -> Option<Arc<Line>> {
        let queue = self.queue(node)?;
        queue.waiting.lock().tracks = true;
        Some(Arc::new(Line { queue, feed: self.feed(node)?, is_broadcast }))
    }

    /// Delivers messages of another node.
    pub(crate) fn receive(&self, from: NodeId, mut body: Bytes) -> Answer {
        let (are_wanted, offered) = Mail::pace(|| {
            let mut are_wanted = true;
            while !body.is_empty() {
                are_wanted &= self.deliver(&mut body)?;
            }
            Some(are_wanted)
        });
        let reply = are_wanted.map(|all| if all { Bytes::new() } else { self.filter_for(from) });
        // The other node sends its next messages after the reply.
        Box::pin(OptionFuture::from(offered).map(|_| reply))
    }

    /// Notes that another node has shard subscribers in more groups.
    pub(crate) fn add_shards(&self, from: NodeId, groups: Bytes) -> Answer {
        let done = self.queue(from).map(|queue| queue.waiting.lock().shards.extend(groups));
        Box::pin(async move { done.map(|()| Bytes::new()) })
    }

    /// Delivers one message. Returns false for a shard message without subscribers.
    fn deliver(&self, body: &mut Bytes) -> Option<bool> {
        let NodeContext { tracking, events, engine, .. } = &self.shared.node;
        let (mut first, mut database) = (body.try_get_u8().ok()?, Database::SPREAD);
        if first == IN_DATABASE {
            database = Database::new(body.try_get_u8().ok()?)?;
            first = body.try_get_u8().ok()?;
        }
        if first == ALL_CHANGED[0] {
            tracking.all_changed_elsewhere();
        } else if first == EVENT {
            events.happened_elsewhere(
                database,
                body.try_get_u8().ok()?,
                &take(body)?,
                &take(body)?,
            );
        } else {
            let (kind, channel, value) = (Kind::decode(first)?, take(body)?, take(body)?);
            let is_large = value.len() > SHARED_VALUE_BYTES_MIN;
            let large = is_large.then(|| counted(engine, &value)).flatten();
            let value = large.as_ref().map_or(Value::Slice(&value), Value::Shared);
            return Some(self.shared.deliver(kind, &channel, value) > 0 || kind != Kind::Shard);
        }
        Some(true)
    }

    /// Answers a `CallKind::Track`.
    pub(crate) fn track(&self, node: NodeId, mut keys: Bytes) -> Answer {
        let done = take_database(&mut keys).and_then(|database| {
            self.register(node, database, std::iter::from_fn(|| take(&mut keys)))
        });
        Box::pin(async move { done.map(|()| Bytes::new()) })
    }

    /// Registers keys for another node; `None` before the data plane is there.
    fn register(
        &self,
        node: NodeId,
        database: Database,
        keys: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Option<()> {
        let mut tracked = self.tracked.lock();
        let tracked = match tracked.entry(node) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let (options, target) =
                    (TrackingOptions::default(), Target::Node(self.line(node, false)?));
                new.insert(self.shared.tracking.begin(Who::Node(node), options, target))
            }
        };
        keys.for_each(|key| tracked.remember(database, key.as_ref()));
        Some(())
    }

    /// Stores the subscriber counts of another node, or answers its question about subscriptions.
    pub(crate) fn answer(&self, from: NodeId, body: Bytes) -> Answer {
        let found = match Report::is_report(&body) {
            true => self.counts.receive(from, body),
            false => Survey::decode(body).map(|survey| self.shared.channels.find(&survey).encode()),
        };
        Box::pin(async { found })
    }

    /// The other nodes that are up.
    fn others(&self) -> Vec<NodeId> {
        let Some(view) = self.shared.views.get() else { return Vec::new() };
        let nodes = view.state().nodes.iter();
        let takes =
            nodes.filter(|(id, node)| node.is_member() && **id != view.me() && view.is_up(**id));
        takes.map(|(id, _)| *id).collect()
    }

    fn feed(&self, node: NodeId) -> Option<Arc<Feed>> {
        Some(self.feeds.to(node, self.line.get()?))
    }

    fn queue(&self, node: NodeId) -> Option<Arc<Queue>> {
        let (endpoint, runtime) = self.line.get()?.clone();
        let new = || {
            let (waiting, streams) = (Mutex::default(), self.shared.streams.clone());
            Arc::new(Queue { node, endpoint, runtime, waiting, streams })
        };
        Some(self.queues.lock().entry(node).or_insert_with(new).clone())
    }
}

/// The start of a `CallKind::Track` for keys of this database.
fn track_call_head(database: Database) -> Vec<u8> {
    match database.is_pinned() {
        true => [TRACK_IN_DATABASE, &[database.number()]].concat(),
        false => Vec::new(),
    }
}

/// Reads what [`track_call_head`] has written.
fn take_database(body: &mut Bytes) -> Option<Database> {
    if !body.starts_with(TRACK_IN_DATABASE) {
        return Some(Database::SPREAD);
    }
    body.advance(TRACK_IN_DATABASE.len());
    Database::new(body.try_get_u8().ok()?)
}

/// Copies a large value to a buffer of the engine, in whose account it is; `None` without memory.
fn counted(engine: &Engine, value: &Bytes) -> Option<Bytes> {
    let mut buffer = engine.buffer(value.len())?;
    if !engine.claim(&mut buffer, value.len(), 0, clock::now()) {
        return None;
    }
    buffer.copy_from_slice(value);
    Some(buffer.freeze())
}

impl Messenger for Outgoing {
    fn publish(&self, kind: Kind, channel: &[u8], value: &[u8]) {
        let others = self.0.others();
        if others.is_empty() {
            return;
        }
        let mut message = Vec::with_capacity(channel.len() + value.len() + 9);
        message.push(kind as u8);
        put(channel, &mut message);
        put(value, &mut message);
        let message = Bytes::from(message);
        let queues = others.into_iter().filter_map(|node| self.0.queue(node));
        let view = self.0.shared.views.get().filter(|_| kind == Kind::Shard);
        let shard =
            view.map(|view| (view, Database::SPREAD.group_of(channel), clock::boot_millis()));
        let wants = |queue: &Arc<Queue>| {
            shard.as_ref().is_none_or(|(view, group, now)| {
                queue.waiting.lock().shards.passes(view.state().member(queue.node), *group, *now)
            })
        };
        queues.filter(wants).for_each(|queue| queue.add(message.clone()));
    }

    fn subscribers(&self, kind: Kind, channel: &[u8]) -> usize {
        self.0.counts.count(kind, channel)
    }

    fn report_subscribers(&self) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        self.0.counts.flush()
    }

    fn redirect(&self, node: NodeId, client: u64, keys: &[u8]) {
        if let Some(feed) = self.0.feed(node) {
            feed.add(feed::Kind::Redirected, Database::SPREAD, client, &[keys]);
        }
    }

    fn request_shards(
        &self,
        groups: &GroupSet,
    ) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        self.0.extend_filters(groups)
    }

    fn track(
        &self,
        database: Database,
        keys: Vec<Bytes>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let (Some(view), Some((endpoint, _))) = (self.0.shared.views.get(), self.0.line.get())
        else {
            return Box::pin(async {});
        };
        let mut by_node: BTreeMap<NodeId, Vec<u8>> = BTreeMap::new();
        for key in keys {
            let owner = view.topology().owner(database.group_of(&key));
            if let Some(owner) = owner.filter(|owner| *owner != view.me()) {
                put(&key, by_node.entry(owner).or_insert_with(|| track_call_head(database)));
            }
        }
        let longest = Duration::from_millis(MESSAGES_CALL_MS_MAX);
        let calls = by_node.into_iter().map(|(node, keys)| {
            let (endpoint, shared) = (endpoint.clone(), self.0.shared.clone());
            let keys = Bytes::from(keys);
            async move {
                let call = endpoint.call(node, CallKind::Track.number(), keys.clone(), longest);
                let is_registered = tokio::select! {
                    called = call => called.is_ok(),
                    // The read waits for this, and a new primary can answer it soon.
                    () = shared.views.until_down(node) => false,
                };
                (!is_registered).then_some(keys)
            }
        });
        let (calls, tracking) = (join_all(calls), self.0.shared.tracking.clone());
        Box::pin(async move {
            // The messages follow the reply, after which no copy may remain.
            for mut keys in calls.await.into_iter().flatten() {
                take_database(&mut keys);
                while let Some(key) = take(&mut keys) {
                    tracking.changed_elsewhere(database, &key, 0);
                }
            }
        })
    }

    fn report_reads(&self, node: NodeId, client: u64, database: Database, keys: &[&[u8]]) {
        if let Some(feed) = self.0.feed(node).filter(|_| !keys.is_empty()) {
            // In this order, so that the change that uses up a registration follows the report.
            feed.add(feed::Kind::Read, database, client, keys);
            self.0.register(node, database, keys.iter());
        }
    }

    fn report_call(&self, node: NodeId, database: Database, words: &[&[u8]]) {
        self.0.feed(node).inspect(|feed| feed.add_call(database, words));
    }

    fn relay(&self) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        let post = self.0.clone();
        post.has_news().then(|| Box::pin(async move { post.ask_for_news().await }) as Pin<Box<_>>)
    }

    fn ask(&self, survey: &Survey) -> Pin<Box<dyn Future<Output = Subscribers> + Send>> {
        let Some((endpoint, _)) = self.0.line.get() else {
            return Box::pin(async { Subscribers::default() });
        };
        let (endpoint, body) = (endpoint.clone(), survey.encode());
        let longest = Duration::from_millis(SUBSCRIBERS_CALL_MS_MAX);
        let asked = self.0.others().into_iter().map(move |node| {
            let (endpoint, body) = (endpoint.clone(), body.clone());
            async move { endpoint.call(node, CallKind::Subscribers.number(), body, longest).await }
        });
        let asked = join_all(asked);
        Box::pin(async move {
            let mut all = Subscribers::default();
            let answers = asked.await.into_iter().flatten();
            answers.filter_map(Subscribers::decode).for_each(|found| all.add(found));
            all
        })
    }
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Line").field(&self.queue.node).finish()
    }
}

impl Remote for Line {
    fn forget(&self, database: Database, keys: &[&[u8]], writer: u64) {
        let kind = if self.is_broadcast { feed::Kind::Broadcast } else { feed::Kind::Changed };
        self.feed.add(kind, database, writer, keys);
    }

    fn forget_all(&self) {
        let kind =
            if self.is_broadcast { feed::Kind::AllBroadcast } else { feed::Kind::AllChanged };
        self.feed.add(kind, Database::SPREAD, 0, &[]);
    }
}

impl Relay for Line {
    fn happened(&self, database: Database, class: u8, name: &str, key: &[u8]) {
        let mut message = Vec::new();
        if database.is_pinned() {
            message.extend([IN_DATABASE, database.number()]);
        }
        message.extend([EVENT, class]);
        put(name.as_bytes(), &mut message);
        put(key, &mut message);
        self.queue.add(message.into());
    }
}

impl Queue {
    /// Adds a message. If there are too many, it is dropped.
    fn add(self: &Arc<Queue>, message: Bytes) {
        let mut waiting = self.waiting.lock();
        // An empty queue accepts any message.
        if waiting.bytes > 0 && waiting.bytes + message.len() > MESSAGES_QUEUE_BYTES_MAX {
            self.streams.note_dropped(self.node.number());
            waiting.lost = waiting.tracks;
            if !std::mem::replace(&mut waiting.is_over, true) {
                tracing::warn!(node = %self.node, "the pub/sub queue for a node is full: dropping \
                    messages");
            }
            return;
        }
        waiting.bytes += message.len();
        waiting.messages.push_back(message);
        if !std::mem::replace(&mut waiting.is_sending, true) {
            self.runtime.spawn(self.clone().send());
        }
    }

    /// Sends messages until there are no more.
    async fn send(self: Arc<Queue>) {
        while let Some(body) = self.next_call() {
            let (bytes, longest) = (body.len(), Duration::from_millis(MESSAGES_CALL_MS_MAX));
            self.waiting.lock().shards.begin_call(clock::boot_millis());
            let sent =
                self.endpoint.call(self.node, CallKind::Messages.number(), body, longest).await;
            self.waiting.lock().bytes -= bytes;
            let sent = sent.map(|reply| self.waiting.lock().shards.end_call(reply));
            if sent.is_err_and(|error| self.lose(&error)) {
                tokio::time::sleep(Duration::from_millis(MESSAGES_RETRY_MS)).await;
            }
        }
    }

    /// Notes that messages were lost, and returns whether the node must be told.
    fn lose(&self, error: &PeerError) -> bool {
        tracing::debug!(node = %self.node, %error, "pub/sub messages for a node were lost");
        self.streams.note_dropped(self.node.number());
        let mut waiting = self.waiting.lock();
        // A node that left the cluster keeps no copies.
        waiting.lost = waiting.tracks && !matches!(error, PeerError::Unknown(_));
        waiting.lost
    }

    /// The messages for the next call; `None` ends the task.
    fn next_call(&self) -> Option<Bytes> {
        let mut waiting = self.waiting.lock();
        if std::mem::take(&mut waiting.lost) {
            waiting.bytes += ALL_CHANGED.len();
            return Some(Bytes::from_static(ALL_CHANGED));
        }
        let Some(first) = waiting.messages.pop_front() else {
            (waiting.is_sending, waiting.is_over) = (false, false);
            return None;
        };
        let fits = |next: &Bytes, len: usize| len + next.len() <= MESSAGES_CALL_BYTES_MAX;
        if !waiting.messages.front().is_some_and(|next| fits(next, first.len())) {
            return Some(first);
        }
        let mut body = first.to_vec();
        while let Some(next) = waiting.messages.pop_front_if(|next| fits(next, body.len())) {
            body.extend_from_slice(&next);
        }
        Some(body.into())
    }
}
