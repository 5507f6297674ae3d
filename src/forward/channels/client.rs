//! Sends requests on the current worker's lane, and matches the replies with them.

use super::{LONG_REPLIES, PRIORITY, REQUESTS};
use crate::forward::queue::outcome;
use crate::forward::reports::{SLOW_HEADER, receive_reports};
use crate::forward::server::take;
use crate::forward::{Feeds, FirstReplies, NotDone, Outcome};
use crate::limits::{
    FORWARD_CALL_MS_MAX, FORWARD_CHANNEL_QUEUE_BYTES_MAX, FORWARD_CHANNEL_REQUESTS_MAX,
    FORWARD_FRAME_BYTES_MAX, FORWARD_STEP_MS_MAX, FORWARD_STEP_MS_MIN, FORWARD_UNTAKEN_BYTES_MAX,
    WINDOW_EXEMPT_BYTES,
};
use bytes::{Buf, BufMut, Bytes};
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_control::limits::scale::UNUSED_LINK_MS;
use crabcache_control::peer::{Channel, ChannelHandler, Driver, Lanes, PeerError};
use crabcache_engine::engine::{Charge, Charges, MemoryClass};
use crabcache_protocol::resp::outcomes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The channels to other nodes.
pub(in crate::forward) struct ChannelClient {
    lanes: Lanes,
    tables: Arc<[Arc<Table>]>,
}

/// Identifies a request that was sent on a channel, until it is received or resumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestTag {
    lane: usize,
    /// Its position in the lane's table.
    index: usize,
}

/// The channels and unanswered requests of one lane.
struct Table {
    feeds: Option<Arc<dyn Feeds>>,
    state: Mutex<State>,
    /// The replies that wait for their worker, as a total of its own.
    untaken: Arc<Charges>,
}

#[derive(Default)]
struct State {
    peers: BTreeMap<NodeId, Peer>,
    requests: Vec<Option<Request>>,
    free: Vec<usize>,
    /// Counts requests, so that a late reply is not taken for that of the next one at its index.
    serial: u64,
    /// Memory for encoding.
    frame: Vec<u8>,
}

struct Peer {
    channel: Channel,
    used_ms: u64,
    /// When the ages of its requests are checked next. They all share this one timer.
    check_ms: u64,
}

struct Request {
    /// The tag on the wire, whose remainder by the table's largest size is the index.
    tag: u64,
    node: NodeId,
    /// The client that needs a report of the keys that its script reads.
    reader: Option<u64>,
    sent_ms: u64,
    is_late: bool,
    waker: Waker,
    outcome: Option<Outcome>,
    /// Whether its reply will be taken without waiting for another one. Only such replies may keep
    /// the channels from being read.
    is_awaited: bool,
    untaken: Option<Charge>,
}

/// What an empty reply means.
const UNCONFIRMED: &str = "the primary has lost its lease or its replicas";
const INDEXES: u64 = FORWARD_CHANNEL_REQUESTS_MAX as u64;

impl Request {
    fn finish(&mut self, outcome: Outcome) {
        self.outcome = Some(outcome);
        self.waker.wake_by_ref();
    }
}

impl State {
    fn remove(&mut self, index: usize) -> Option<Request> {
        self.requests[index].take().inspect(|_| self.free.push(index))
    }

    #[inline]
    fn take_replies(&mut self, index: usize, is_plain: impl Fn(&Bytes) -> bool) -> FirstReplies {
        match &mut self.requests[index] {
            Some(Request { outcome: None, is_late, node, .. }) => match std::mem::take(is_late) {
                true => FirstReplies::Late(*node),
                false => FirstReplies::Pending,
            },
            Some(Request { outcome: Some(Ok(replies)), .. })
                if !replies.starts_with(SLOW_HEADER) && is_plain(replies) =>
            {
                FirstReplies::Ready(std::mem::take(replies))
            }
            _ => FirstReplies::Unusual,
        }
    }

    fn unanswered(&mut self, node: NodeId) -> impl Iterator<Item = &mut Request> {
        self.requests.iter_mut().flatten().filter(move |it| it.node == node && it.outcome.is_none())
    }

    fn find(&mut self, node: NodeId, tag: u64) -> Option<&mut Request> {
        let request = self.requests.get_mut((tag % INDEXES) as usize)?.as_mut();
        request.filter(|it| it.tag == tag && it.node == node && it.outcome.is_none())
    }
}

impl ChannelClient {
    pub(in crate::forward) fn new(lanes: Lanes, feeds: Option<&Arc<dyn Feeds>>) -> ChannelClient {
        let table = |_| {
            let (state, untaken) = Default::default();
            Arc::new(Table { feeds: feeds.cloned(), state, untaken })
        };
        let tables: Arc<[_]> = (0..lanes.count()).map(table).collect();
        let by_lane = tables.clone();
        lanes.listen(LONG_REPLIES, Box::new(move |channel| by_lane[channel.lane()].clone()));
        ChannelClient { lanes, tables }
    }

    /// Sends the call that `encode` appends. Returns `None` and sends nothing if the channel is not
    /// connected yet, is full or has stalled. The request then waits in a queue instead, from which
    /// it can be withdrawn if the node turns out to be dead.
    pub(in crate::forward) fn send(
        &self,
        (node, reader): (NodeId, Option<u64>),
        waker: Waker,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Option<RequestTag> {
        let (lane, now_ms) = (self.lanes.current()?, clock::boot_millis());
        let table = &self.tables[lane];
        let State { peers, requests, free, serial, frame } = &mut *table.state.lock();
        let Some(peer) = peers.get_mut(&node) else {
            let channel = self.lanes.open(lane, node, REQUESTS, table.clone()).ok()?;
            channel.set_priority(PRIORITY);
            peers.insert(node, Peer { channel, used_ms: now_ms, check_ms: now_ms });
            return None;
        };
        let index = free.last().copied().unwrap_or(requests.len());
        if index as u64 >= INDEXES || !peer.channel.is_ready(FORWARD_CHANNEL_QUEUE_BYTES_MAX) {
            return None;
        }
        *serial += 1;
        let tag = serial.wrapping_mul(INDEXES) + index as u64;
        frame.clear();
        frame.put_u64_le(tag);
        encode(frame);
        peer.channel.send(&[frame]).ok()?;
        peer.used_ms = now_ms;
        if peer.check_ms > now_ms + FORWARD_STEP_MS_MAX {
            peer.check_ms = now_ms + FORWARD_STEP_MS_MAX;
            peer.channel.wake_after(Duration::from_millis(FORWARD_STEP_MS_MAX));
        }
        if free.pop().is_none() {
            requests.push(None);
        }
        requests[index] = Some(Request {
            tag,
            node,
            reader,
            sent_ms: now_ms,
            is_late: false,
            waker,
            outcome: None,
            is_awaited: true,
            untaken: None,
        });
        Some(RequestTag { lane, index })
    }

    /// Takes the replies to a request of `count` commands, if they need no further handling.
    pub(in crate::forward) fn receive(&self, tag: RequestTag, count: usize) -> FirstReplies {
        let is_plain = |replies: &Bytes| {
            replies.len() <= FORWARD_FRAME_BYTES_MAX
                && outcomes(replies).try_fold(0, |n, error| error.is_none().then_some(n + 1))
                    == Some(count)
        };
        let mut state = self.tables[tag.lane].state.lock();
        let replies = state.take_replies(tag.index, is_plain);
        if let FirstReplies::Ready(_) = replies {
            state.remove(tag.index);
        }
        replies
    }

    /// Turns a tag into a future, whose drop cancels the request. Unless it `is_awaited`, it may be
    /// polled only after others.
    pub(in crate::forward) fn resume(&self, tag: RequestTag, is_awaited: bool) -> SentRequest {
        let table = self.tables[tag.lane].clone();
        let sent = table.state.lock().requests[tag.index].as_mut().map(|request| {
            request.is_awaited = is_awaited;
            request.untaken.take_if(|_| !is_awaited);
            (request.node, request.sent_ms)
        });
        let (node, sent_ms) = sent.expect("a request stays in the table while its tag is valid");
        SentRequest { table, index: tag.index, node, sent_ms }
    }
}

impl ChannelHandler for Table {
    fn on_event(&self, channel: &Channel, driver: Driver) {
        let has_space = || self.untaken.bytes(MemoryClass::Transfers) < FORWARD_UNTAKEN_BYTES_MAX;
        // While a script blocks the worker, no request may time out whose reply has arrived.
        let is_urgent = || matches!(driver, Driver::Standby) && self.has_old_request(channel);
        while has_space() || is_urgent() {
            match channel.next() {
                Ok(Some(reply)) => drop(self.deliver(channel.node(), reply)),
                Ok(None) => return self.check_ages(channel),
                Err(error) => return self.fail(channel, &error),
            }
        }
        // Replies arrive faster than the worker passes them on, so flow control must stop them.
        channel.wake_after(Duration::from_millis(FORWARD_STEP_MS_MIN));
        self.check_ages(channel);
    }
}

impl Table {
    /// Whether a request to the channel's node has used half of its time.
    fn has_old_request(&self, channel: &Channel) -> bool {
        let (now_ms, mut state) = (clock::boot_millis(), self.state.lock());
        state.unanswered(channel.node()).any(|it| now_ms >= it.sent_ms + FORWARD_CALL_MS_MAX / 2)
    }

    /// Passes a reply to its request; `None` if the request was abandoned.
    fn deliver(&self, node: NodeId, mut frame: Bytes) -> Option<()> {
        let (tag, bytes) = (frame.try_get_u64_le().ok()?, frame.len());
        let outcome = match frame.is_empty() {
            true => Err(NotDone::unknown(UNCONFIRMED)),
            false => outcome(take(&mut frame).as_ref()),
        };
        let mut state = self.state.lock();
        let reader = state.find(node, tag)?.reader;
        if let Some(feeds) = self.feeds.as_ref().filter(|_| reader.is_some() || !frame.is_empty()) {
            drop(state);
            receive_reports(&**feeds, node, frame, reader);
            state = self.state.lock();
        }
        let request = state.find(node, tag)?;
        if bytes > WINDOW_EXEMPT_BYTES && request.is_awaited {
            request.untaken = Some(self.untaken.counted(MemoryClass::Transfers, bytes));
        }
        request.finish(outcome);
        Some(())
    }

    /// Marks late requests, fails those that have timed out, and closes an unused channel.
    fn check_ages(&self, channel: &Channel) {
        let (node, now_ms, mut state) = (channel.node(), clock::boot_millis(), self.state.lock());
        let Some(peer) = state.peers.get(&node).filter(|it| it.channel == *channel) else { return };
        let (mut check_ms, unused_at_ms) = (peer.check_ms, peer.used_ms + UNUSED_LINK_MS);
        if now_ms >= check_ms {
            check_ms = unused_at_ms;
            for request in state.unanswered(node) {
                check_ms = now_ms + FORWARD_STEP_MS_MAX;
                if now_ms >= request.sent_ms + FORWARD_CALL_MS_MAX {
                    request.finish(Err(NotDone::unknown(PeerError::TimedOut.to_string())));
                } else if now_ms >= request.sent_ms + FORWARD_STEP_MS_MAX && !request.is_late {
                    request.is_late = true;
                    request.waker.wake_by_ref();
                }
            }
            if now_ms >= check_ms {
                state.peers.remove(&node);
                return channel.close();
            }
            state.peers.entry(node).and_modify(|peer| peer.check_ms = check_ms);
        }
        // The extra millisecond keeps rounding from moving an alarm that is already set.
        channel.wake_after(Duration::from_millis(check_ms - now_ms + 1));
    }

    fn fail(&self, channel: &Channel, error: &PeerError) {
        let (node, mut state) = (channel.node(), self.state.lock());
        if state.peers.get(&node).is_some_and(|peer| peer.channel == *channel) {
            state.peers.remove(&node);
            let unknown = NotDone::unknown(error.to_string());
            state.unanswered(node).for_each(|request| request.finish(Err(unknown.clone())));
        }
    }
}

/// The future outcome of a request that was sent on a channel.
pub(in crate::forward) struct SentRequest {
    table: Arc<Table>,
    index: usize,
    pub(in crate::forward) node: NodeId,
    /// A time of [`clock::boot_millis`].
    pub(in crate::forward) sent_ms: u64,
}

impl SentRequest {
    /// Takes the replies without waiting, and looks only at the first one.
    pub(in crate::forward) fn take_reply(&self) -> FirstReplies {
        self.table.state.lock().take_replies(self.index, |reply| !reply.starts_with(b"-"))
    }
}

impl Future for SentRequest {
    type Output = Outcome;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        let mut state = self.table.state.lock();
        let outcome = state.requests[self.index].as_mut().and_then(|request| {
            request.waker.clone_from(cx.waker());
            (request.is_awaited, request.untaken) = (true, None);
            request.outcome.take()
        });
        outcome.map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for SentRequest {
    fn drop(&mut self) {
        let request = self.table.state.lock().remove(self.index);
        drop(request);
    }
}
