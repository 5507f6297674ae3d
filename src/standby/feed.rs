//! Answers STANDBY READ on the active cluster: turns the subscriptions of one connection into a
//! stream of messages. It produces them only on request, so a stalled standby costs little memory.

use super::{Reader, Standby, Subscribed, explain, now};
use crate::dispatch::ClusterView;
use crate::limits::standby::{
    COPIES_MAX, COPY_CPU_PART, COPY_MARGIN_PART, COPY_PART_BYTES, COPY_WINDOW_MS, FEED_IDLE_MS_MAX,
    FEEDS_MAX, REPLY_BYTES,
};
use crate::worker::Client;
use bytes::Bytes;
use cluster::control::Position;
use cluster::group_set::GroupSet;
use cluster::record::GroupTime;
use cluster::record::select::Selection;
use cluster::slot::Group;
use cluster::standby::wire::{Message, Request};
use cluster::standby::{Cursor, Head, Held, Next, Side, Step, Subscription};
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_engine::engine::{Engine, GroupState, WalkChunk, WalkId, WalkStep};
use crabcache_wal::wal::snapshot::chunk;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The lag of a group about which nothing is known.
const UNKNOWN: u64 = u64::MAX;

/// The feeds of a node, by the IDs of their clients.
pub(super) struct Feeds {
    feeds: Mutex<BTreeMap<u64, Arc<Mutex<Feed>>>>,
    copies: Arc<Semaphore>,
    /// Copies continue at this time, in monotonic nanoseconds.
    copy_nanos: AtomicU64,
}

struct Feed {
    client: Arc<Client>,
    used: Millis,
    /// With the serial of the request that began each.
    subscriptions: BTreeMap<Group, (u64, Subscription)>,
    /// The group that goes first in the next reply, so that none is always left out.
    first: Option<Group>,
    copy: Option<Copy>,
    output: Output,
}

/// A walk, which ends when this is dropped.
struct Copy {
    engine: Arc<Engine>,
    walk: WalkId,
    _permit: OwnedSemaphorePermit,
}

/// The bytes of the stream that have not been sent. Large values are shared with the store.
#[derive(Default)]
struct Output {
    closed: VecDeque<Bytes>,
    closed_bytes: usize,
    open: Vec<u8>,
}

impl Default for Feeds {
    fn default() -> Feeds {
        let (feeds, copy_nanos) = Default::default();
        Feeds { feeds, copies: Arc::new(Semaphore::new(COPIES_MAX)), copy_nanos }
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        self.engine.end_walk(self.walk);
    }
}

impl Output {
    fn is_full(&self) -> bool {
        self.closed_bytes + self.open.len() >= REPLY_BYTES
    }

    fn put(&mut self, message: &Message, payload: &Selection<Bytes>) {
        message.encode(payload.len(), &mut self.open);
        let mut from = 0;
        for (at, value) in &payload.values {
            self.open.extend_from_slice(&payload.bytes[from..*at]);
            self.close();
            self.closed_bytes += value.len();
            self.closed.push_back(value.clone());
            from = *at;
        }
        self.open.extend_from_slice(&payload.bytes[from..]);
    }

    fn close(&mut self) {
        self.closed_bytes += self.open.len();
        self.closed.push_back(std::mem::take(&mut self.open).into());
    }

    /// Removes the bytes of the next reply.
    fn take(&mut self) -> Vec<u8> {
        self.close();
        let mut reply = Vec::with_capacity(self.closed_bytes.min(REPLY_BYTES));
        while reply.len() < REPLY_BYTES
            && let Some(part) = self.closed.front_mut()
        {
            reply.extend_from_slice(&part.split_to(part.len().min(REPLY_BYTES - reply.len())));
            self.closed.pop_front_if(|part| part.is_empty());
        }
        self.closed_bytes -= reply.len();
        reply
    }
}

impl Feeds {
    /// The feed of a connection. Only its first request creates one: a standby that continued with
    /// a new feed would take the missing subscriptions for groups without writes.
    fn of(&self, client: &Arc<Client>, serial: u64) -> Result<Arc<Mutex<Feed>>, &'static str> {
        let mut feeds = self.feeds.lock();
        if let Some(feed) = feeds.get(&client.id) {
            return Ok(feed.clone());
        }
        if serial != 1 {
            return Err("the link has timed out");
        }
        if feeds.len() >= FEEDS_MAX {
            return Err("this node has too many links to a standby");
        }
        let (subscriptions, first, copy, output) = Default::default();
        let feed = Feed { client: client.clone(), used: now(), subscriptions, first, copy, output };
        Ok(feeds.entry(client.id).or_insert(Arc::new(Mutex::new(feed))).clone())
    }

    fn may_copy(&self) -> bool {
        self.copy_nanos.load(Ordering::Relaxed) <= clock::monotonic_nanos()
    }

    fn spend(&self, nanos: u64) {
        let earliest = clock::monotonic_nanos().saturating_sub(COPY_WINDOW_MS * 1_000_000);
        self.copy_nanos.fetch_max(earliest, Ordering::Relaxed);
        self.copy_nanos.fetch_add(nanos * COPY_CPU_PART, Ordering::Relaxed);
    }
}

impl Feed {
    fn send(&mut self, group: Group, step: Step, payload: &Selection<Bytes>) {
        let Some(&(serial, _)) = self.subscriptions.get(&group) else { return };
        self.output.put(&Message::Step { group, serial, step }, payload);
        if matches!(step, Step::Moved | Step::Diverged) {
            self.subscribe(group, None);
        }
    }

    fn subscribe(&mut self, group: Group, new: Option<(u64, Subscription)>) {
        self.copy.take_if(|copy| copy.walk.group == group);
        match new {
            Some(new) => self.subscriptions.insert(group, new),
            None => self.subscriptions.remove(&group),
        };
    }

    /// Sends the result of a walk, in parts that end between effects.
    fn send_parts(&mut self, group: Group, walked: &mut WalkChunk) {
        let mut values = walked.values.iter().map(|(_, value)| value.clone());
        for parts in chunk::split(walked, COPY_PART_BYTES) {
            let mut payload = Selection::default();
            // Every second part is a large value.
            for pair in parts.chunks(2) {
                payload.bytes.extend_from_slice(pair[0]);
                let value = pair.get(1).and_then(|_| values.next());
                payload.values.extend(value.map(|value| (payload.bytes.len(), value)));
            }
            self.send(group, Step::CopyPart, &payload);
        }
        walked.clear();
    }
}

impl Standby {
    /// Applies a request of a standby, and returns the next bytes of its stream. This may wait for
    /// shards, so workers do not call it.
    ///
    /// # Errors
    /// Why the standby gets nothing on this connection.
    pub fn read(
        &self,
        client: &Arc<Client>,
        Reader { side: standby, groups, .. }: &Reader,
        request: &Request,
    ) -> Result<Vec<u8>, &'static str> {
        self.source_view(standby)?;
        let (feed, began) = (self.feeds.of(client, request.serial)?, now());
        let feed = &mut *feed.lock();
        feed.used = began;
        let held: BTreeMap<_, _> = groups.iter().map(|it| (it.group, self.held(it))).collect();
        for (group, cursor) in &request.changes {
            let new = cursor.map(|cursor| Subscription::new(cursor, held.get(group).copied()));
            feed.subscribe(*group, new.map(|new| (request.serial, new)));
        }
        if !feed.output.is_full() {
            let groups: GroupSet = feed.subscriptions.keys().copied().collect();
            let states = self.shared.engine.group_states(&groups);
            // The engine follows the view, so this one knows all that those states result from.
            let view = self.source_view(standby)?;
            let heads = states.iter().filter_map(|state| self.head(&view, standby, state));
            let behind = self.fill(feed, &view, &heads.map(|it| (it.group, it)).collect());
            let mut progress = self.progress.lock();
            for group in feed.subscriptions.keys() {
                progress.advance(*group, began, behind.get(group).copied().unwrap_or(0));
            }
            drop(progress);
            let (serial, behind) = (request.serial, behind.into_iter().collect());
            feed.output.put(&Message::Progress { serial, behind }, &Selection::default());
        }
        Ok(feed.output.take())
    }

    /// Drops the feeds that are no longer read. Call this regularly, on a thread that may wait for
    /// shards.
    pub fn sweep(&self) {
        let is_over =
            |feed: &Feed| feed.client.is_closed() || now().since(feed.used) > FEED_IDLE_MS_MAX;
        let mut feeds = self.feeds.feeds.lock();
        let over = feeds.extract_if(.., |_, feed| feed.try_lock().is_some_and(|it| is_over(&it)));
        let over: Vec<_> = over.collect();
        drop(feeds);
        drop(over);
    }

    fn source_view(&self, standby: &Side) -> Result<Arc<ClusterView>, &'static str> {
        let view = self.shared.views.leased().ok_or("this node cannot reach a quorum")?;
        let own = view.state().side().ok_or("there is no cluster yet")?;
        own.check_source_of(standby).map_err(explain).map(|()| view)
    }

    fn held(&self, standby: &Subscribed) -> Held {
        let own_bytes = || self.shared.engine.try_group_bytes(standby.group, clock::now());
        let fits = |bytes| own_bytes().is_some_and(|own| own + own / COPY_MARGIN_PART <= bytes);
        let prefers_copy = standby.full_bytes.is_some_and(fits);
        Held { time: GroupTime(standby.time), is_empty: standby.is_empty, prefers_copy }
    }

    fn head(&self, view: &ClusterView, standby: &Side, state: &GroupState) -> Option<Head> {
        let (cluster, config) = (view.state(), view.state().group(state.group));
        (config.epoch == state.position.epoch).then(|| Head {
            group: state.group,
            position: state.position,
            upstream: state.upstream,
            replicated: self.replicated(view, state.group),
            continuous_since: config.continuous_since(),
            is_empty: state.keys == 0,
            recreated: config.emptied,
            is_recreation_accepted: cluster.groups_lost <= standby.pairing.accepted_losses,
            link: cluster.pairing.link,
            switchover: cluster.pairing.role.switchover(),
        })
    }

    /// Adds about a reply's worth of messages. Returns the lag of the groups that are not current.
    fn fill(
        &self,
        feed: &mut Feed,
        view: &ClusterView,
        heads: &BTreeMap<Group, Head>,
    ) -> BTreeMap<Group, u64> {
        let mut groups: Vec<Group> = feed.subscriptions.keys().copied().collect();
        let first = groups.partition_point(|group| Some(*group) < feed.first);
        groups.rotate_left(first);
        feed.first = None;
        let (mut behind, mut to_copy, now_ms) = (BTreeMap::new(), VecDeque::new(), clock::now().0);
        for group in groups {
            let is_copied = feed.copy.as_ref().is_some_and(|copy| copy.walk.group == group);
            if feed.output.is_full() {
                feed.first.get_or_insert(group);
            }
            if !view.primary_of().contains(group) {
                feed.send(group, Step::Moved, &Selection::default());
            }
            let head = heads.get(&group).filter(|_| !is_copied);
            let lag_ms = match head.map(|head| self.send_records(feed, head)) {
                Some(Next::Current) => continue,
                Some(Next::Behind(time)) if time.0 > 0 => now_ms.saturating_sub(time.0),
                Some(Next::Copy) => {
                    to_copy.push_back(group);
                    UNKNOWN
                }
                Some(Next::Send(_) | Next::Behind(_)) | None => UNKNOWN,
            };
            behind.insert(group, lag_ms);
        }
        self.continue_copies(feed, to_copy);
        behind
    }

    /// Sends a group's steps while there is space, and returns the last decision.
    fn send_records(&self, feed: &mut Feed, head: &Head) -> Next {
        let mut payload = Selection::default();
        while !feed.output.is_full()
            && let Some((_, subscription)) = feed.subscriptions.get_mut(&head.group)
        {
            match self.backlog.with(|backlog| subscription.poll(head, backlog, &mut payload)) {
                Next::Send(step) => feed.send(head.group, step, &payload),
                next => return next,
            }
            payload.clear();
        }
        Next::Behind(Default::default())
    }

    /// Walks one group after the other, while there is space and time for it.
    fn continue_copies(&self, feed: &mut Feed, mut groups: VecDeque<Group>) {
        let (engine, mut walked) = (&self.shared.engine, WalkChunk::default());
        while !feed.output.is_full() && self.feeds.may_copy() {
            if feed.copy.is_none() {
                let permit = self.feeds.copies.clone().try_acquire_owned();
                let Some((group, _permit)) = groups.pop_front().zip(permit.ok()) else { return };
                let walk = engine.begin_walk_of_items(group);
                feed.copy = Some(Copy { engine: engine.clone(), walk, _permit });
                feed.send(group, Step::CopyBegin, &Selection::default());
            }
            let Some(walk) = feed.copy.as_ref().map(|copy| copy.walk) else { return };
            let began = clock::thread_nanos();
            let step = engine.walk_step(walk, clock::now(), &mut walked);
            feed.send_parts(walk.group, &mut walked);
            self.feeds.spend(clock::thread_nanos() - began);
            let next = match step {
                WalkStep::More => continue,
                WalkStep::Overrun => Subscription::new(Cursor::Start, None),
                WalkStep::End { epoch, seq, time } => {
                    Subscription::after_copy(Position { epoch, seq }, time)
                }
            };
            let serial = feed.subscriptions.get(&walk.group).map(|(serial, _)| *serial);
            feed.subscribe(walk.group, serial.map(|serial| (serial, next)));
        }
    }
}
