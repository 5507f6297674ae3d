//! Sends records. An outlet carries some flows to one node: at first all of them on the stream of
//! messages, and then those of one database on a channel of a lane.

use super::channels::RECORDS;
use super::shared::{Locked, Shared, State, now};
use crate::limits::flows::{
    CHANNEL_AHEAD_BYTES, COPIED_BYTES_MAX, INLINE_BYTES_MAX, REASSIGN_MS_MIN,
};
use crate::limits::{REPLICATION_AHEAD_BYTES, REPLICATION_REOPEN_MS};
use bytes::Bytes;
use cluster::message::{Message, STREAM_SALT};
use cluster::node::NodeId;
use cluster::record::select::{OpenSelection, Selection};
use cluster::replication::Flows;
use cluster::time::Millis;
use crabcache_control::peer::{Channel, ChannelHandler, Driver, PeerError, Sender};
use crabcache_replication::replication::{Core, Host};
use std::cell::RefCell;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The same as that of forwarded commands, so that they and all databases share a link evenly.
const PRIORITY: i32 = 1;

thread_local! {
    static SELECTION: RefCell<Selection<Bytes>> = RefCell::default();
}

/// The outlets to one node.
#[derive(Debug, Default)]
pub(super) struct Outlets {
    list: Vec<Outlet>,
    /// The number of lanes over which they are spread.
    lanes: usize,
    /// When that number may change again.
    keep_until: Millis,
}

#[derive(Debug, Default)]
struct Outlet {
    flows: Flows,
    lane: usize,
    /// A channel is opened for the first record.
    sink: Option<Arc<Sink>>,
    reopen_at: Millis,
    /// Whether a thread is sending on it. That thread also sends what is added meanwhile.
    is_busy: bool,
    /// Whether another thread has found it busy, so that `queued_bytes` may be outdated.
    is_contended: bool,
    /// The length of the sink's queue when it was last used.
    queued_bytes: usize,
    /// Whether records were sent since the last [`Message::AckRequest`].
    has_sent: bool,
    /// Whether that request follows as soon as all records are sent.
    wants_ack: bool,
}

#[derive(Debug)]
enum Sink {
    Stream(Arc<Sender>),
    Channel(Channel),
}

impl Sink {
    fn ahead_bytes(&self) -> usize {
        match self {
            Sink::Stream(_) => REPLICATION_AHEAD_BYTES,
            Sink::Channel(_) => CHANNEL_AHEAD_BYTES,
        }
    }

    fn queued_bytes(&self) -> usize {
        match self {
            Sink::Stream(sender) => sender.queued_bytes(),
            Sink::Channel(channel) => channel.watch_queue(CHANNEL_AHEAD_BYTES),
        }
    }

    /// Finishes and sends a frame, if there is one, and returns the length of the queue.
    fn transmit(
        &self,
        selection: &mut Selection<Bytes>,
        frame: Option<OpenSelection>,
        requests_ack: bool,
    ) -> Result<usize, PeerError> {
        if let Some(frame) = frame {
            selection.finish(frame, STREAM_SALT);
            self.send(selection)?;
        }
        if let (Sink::Channel(channel), true) = (self, requests_ack) {
            channel.send(&[&Message::AckRequest.to_bytes()])?;
        }
        Ok(self.queued_bytes())
    }

    /// Sends the selected records, and clears the selection.
    fn send(&self, selection: &mut Selection<Bytes>) -> Result<(), PeerError> {
        let is_short = selection.values.is_empty() && selection.bytes.len() <= COPIED_BYTES_MAX;
        let sent = match self {
            Sink::Stream(sender) => sender.try_send(&parts(selection)),
            Sink::Channel(channel) if is_short => channel.send(&[&selection.bytes]),
            Sink::Channel(channel) => channel.send_shared(&parts(selection)),
        };
        selection.clear();
        sent
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        if let Sink::Channel(channel) = self {
            channel.close();
        }
    }
}

impl Outlet {
    fn uses(&self, sink: &Arc<Sink>) -> bool {
        self.sink.as_ref().is_some_and(|own| Arc::ptr_eq(own, sink))
    }

    fn is_full(&self) -> bool {
        self.sink.as_ref().is_some_and(|sink| self.queued_bytes >= sink.ahead_bytes())
    }
}

impl Outlets {
    pub(super) fn on_stream(sender: Arc<Sender>) -> Outlets {
        let sink = Some(Arc::new(Sink::Stream(sender)));
        Outlets {
            list: vec![Outlet { flows: Flows::ALL, sink, ..Outlet::default() }],
            ..Outlets::default()
        }
    }

    /// Spreads the flows over this many lanes, unless that would cost a resync or repeat the
    /// transfer of a large value.
    pub(super) fn spread(&mut self, lanes: usize, node: NodeId, core: &mut Core, now: Millis) {
        if lanes == self.lanes || now < self.keep_until {
            return;
        }
        let has_large = self.list.iter().any(|it| it.queued_bytes > 2 * REPLICATION_AHEAD_BYTES);
        if has_large && self.lanes > 0 || !core.can_rewind(node) {
            return;
        }
        tracing::debug!(node = node.number(), lanes, "spreading replication over lanes");
        let mut old = std::mem::take(&mut self.list);
        for (lane, flows) in Flows::streams(lanes) {
            let same = old.extract_if(.., |it| (it.lane, it.flows) == (lane, flows)).next();
            self.list.push(same.unwrap_or(Outlet { flows, lane, ..Outlet::default() }));
        }
        old.iter().for_each(|outlet| core.rewind(node, outlet.flows, now));
        (self.lanes, self.keep_until) = (lanes, now.after(REASSIGN_MS_MIN));
    }
}

fn lose_sink(state: &mut State, node: NodeId, sink: &Arc<Sink>) {
    if let Sink::Channel(channel) = &**sink {
        return lose_outlet(state, channel);
    }
    let peer = state.peers.of(node);
    peer.is_broken |= peer.link.outlets.list.iter().any(|outlet| outlet.uses(sink));
}

/// Handles the end of a channel. Its flows continue on a new one, and no others are affected.
fn lose_outlet(state: &mut State, channel: &Channel) {
    let mut outlets = state.peers.of(channel.node()).link.outlets.list.iter_mut();
    let outlet =
        outlets.find(|it| matches!(it.sink.as_deref(), Some(Sink::Channel(own)) if own == channel));
    let (Some(outlet), Some(core)) = (outlet, &mut state.core) else { return };
    let (Outlet { flows, lane, .. }, reopen_at) = (&*outlet, now().after(REPLICATION_REOPEN_MS));
    core.rewind(channel.node(), *flows, now());
    *outlet = Outlet { flows: *flows, lane: *lane, reopen_at, ..Outlet::default() };
}

impl Shared {
    /// Sends records to all nodes as far as they accept them, and returns whether there were any.
    /// If they are `awaited`, their acknowledgements are requested.
    pub(super) fn send_records(self: &Arc<Shared>, state: &mut Locked<'_>, awaited: bool) -> bool {
        let (mut has_sent, mut after) = (false, Unbounded);
        while let Some((&node, _)) = state.peers.0.range((after, Unbounded)).next() {
            after = Excluded(node);
            let mut index = 0;
            while let Some(sink) = self.next_outlet(state, node, &mut index, awaited) {
                has_sent |=
                    SELECTION.with_borrow_mut(|it| fill(self, state, (node, &sink), None, it));
            }
        }
        has_sent
    }

    /// Finds the next outlet from `index` on that has something to do, and marks it as busy.
    fn next_outlet(
        self: &Arc<Shared>,
        state: &mut State,
        node: NodeId,
        index: &mut usize,
        awaited: bool,
    ) -> Option<Arc<Sink>> {
        let (unsent, session) = (state.core.as_ref()?.unsent(node), &mut state.peers.of(node).link);
        loop {
            let outlet = session.outlets.list.get_mut(*index)?;
            *index += 1;
            let has_records = unsent.intersects(outlet.flows);
            // Synchronous groups are always acknowledged at once.
            outlet.wants_ack |= awaited
                && (has_records || outlet.has_sent)
                && !state.sync_flows.intersects(outlet.flows);
            outlet.is_contended = outlet.is_busy;
            if outlet.is_busy || !(has_records || outlet.wants_ack || outlet.is_full()) {
                continue;
            }
            if outlet.sink.is_none() && outlet.reopen_at <= now() {
                let (token, handler) =
                    (session.dialled.as_ref()?.token, Arc::new(Refill(self.clone())));
                let channel = self.open_channel(outlet.lane, node, RECORDS, token, handler);
                let channel = channel.inspect(|channel| channel.set_priority(PRIORITY));
                outlet.sink = channel.map(|channel| Arc::new(Sink::Channel(channel)));
                outlet.reopen_at = now().after(REPLICATION_REOPEN_MS);
            }
            if let Some(sink) = &outlet.sink {
                outlet.is_busy = true;
                return Some(sink.clone());
            }
        }
    }
}

/// Sends on a busy outlet until it is full or has no more records, and returns whether it had any.
/// `sent` is the result of a [`Sink::transmit`] from which it continues.
fn fill(
    shared: &Arc<Shared>,
    locked: &mut Locked<'_>,
    (node, sink): (NodeId, &Arc<Sink>),
    mut sent: Option<Result<usize, PeerError>>,
    selection: &mut Selection<Bytes>,
) -> bool {
    let mut has_sent = false;
    loop {
        let Ok(measured) = sent.take().transpose() else {
            lose_sink(locked, node, sink);
            return has_sent;
        };
        let State { core: Some(core), peers, .. } = &mut **locked else { return has_sent };
        let mut outlets = peers.of(node).link.outlets.list.iter_mut();
        let Some(outlet) = outlets.find(|outlet| outlet.uses(sink)) else { return has_sent };
        if let Some(queued_bytes) = measured {
            if outlet.is_full() && queued_bytes < outlet.queued_bytes {
                core.transmitted(node, now());
            }
            outlet.queued_bytes = queued_bytes;
        }
        let is_full = outlet.is_full();
        let frame = if is_full { None } else { core.select(node, outlet.flows, selection) };
        let is_drained = !core.unsent(node).intersects(outlet.flows);
        let requests_ack = is_drained && std::mem::take(&mut outlet.wants_ack);
        let is_outdated = std::mem::take(&mut outlet.is_contended) || measured.is_none();
        if !(frame.is_some() || requests_ack || is_full && is_outdated) {
            outlet.is_busy = false;
            return has_sent;
        }
        has_sent |= frame.is_some();
        outlet.has_sent = (outlet.has_sent || frame.is_some()) && !requests_ack;
        if selection.len() > INLINE_BYTES_MAX {
            // Its checksum takes long. The outlet stays busy meanwhile.
            let (own, sink, mut large) = (shared.clone(), sink.clone(), std::mem::take(selection));
            shared.run_in_pool(move || {
                let sent = sink.transmit(&mut large, frame, requests_ack);
                fill(&own, &mut own.lock(), (node, &sink), Some(sent), &mut large);
            });
            return true;
        }
        sent = Some(locked.unlocked(|| sink.transmit(selection, frame, requests_ack)));
    }
}

/// Sends further records when a channel has space again.
struct Refill(Arc<Shared>);

impl ChannelHandler for Refill {
    fn on_event(&self, channel: &Channel, _: Driver) {
        let is_open = matches!(channel.next(), Ok(None));
        let mut state = self.0.lock();
        if !is_open {
            lose_outlet(&mut state, channel);
        }
        self.0.send_records(&mut state, false);
    }
}

/// The selected records as parts of one message. Clears the selection.
fn parts(selection: &mut Selection<Bytes>) -> Vec<Bytes> {
    let bytes = Bytes::from(std::mem::take(&mut selection.bytes));
    let (mut parts, mut from) = (Vec::with_capacity(2 * selection.values.len() + 1), 0);
    for (at, value) in selection.values.drain(..) {
        parts.push(bytes.slice(from..at));
        parts.push(value);
        from = at;
    }
    parts.push(bytes.slice(from..));
    parts
}
