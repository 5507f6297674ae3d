//! Decides which records stay in memory after they have left the backlog's window, and how much
//! writers are slowed so that these stay few.
//!
//! Records are retained for every connected replica while that slows no writer. Beyond that, they
//! are retained only for replicas that respond. Records that only a failover would need are
//! retained too, but slow no writer.

use super::led::{Led, Link, LinkState};
use super::pressure::delay_ms;
use super::{DELAY_MS_MAX, PRESSED_MS_MAX, Piece, RECEIVER_BYTES_PER_MS_MIN, Replication};
use crate::node::NodeId;
use crate::record::Seq;
use crate::slot::Group;
use crate::time::Millis;
use std::collections::BTreeMap;

/// A replica acknowledges nothing while it receives and applies a large record, so it may be silent
/// one millisecond longer for this many bytes.
const SILENT_BYTES_PER_MS: u64 = 4 * 1024;
/// Least time for which writers wait while a replica applies and saves a resync. The time that
/// sending took is added, and the sum is multiplied by the number of the attempt, …
const SAVE_WAIT_MS_MIN: u64 = 2_000;
/// … up to this number.
const SAVE_WAIT_FACTOR_MAX: u32 = 4;
/// For how long a replica that was too slow cannot slow writers again.
pub const IGNORED_MS: u64 = 60_000;
/// After a gap this long between two checks, this node itself has stalled.
const STALL_MS_MIN: u64 = 300;

/// The state of backpressure.
#[derive(Debug, Default)]
pub(super) struct Retention {
    pub(super) delay_ms: u64,
    /// Retained memory beyond which records are dropped, whichever replica needs them.
    bytes_max: u64,
    /// When the current period of maximum delay began. Replicas are judged at its end.
    pressed_since: Option<Millis>,
    checked: Millis,
}

impl Retention {
    pub(super) fn new(bytes_max: u64) -> Retention {
        Retention { bytes_max, ..Retention::default() }
    }
}

/// The replicas for which records are retained.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Receivers {
    Connected,
    Responsive,
}

impl<P: Piece> Replication<P> {
    /// Sets the most memory for records that have left the backlog's window. Writers are stopped
    /// long before, so it is reached only by writes that were already under way.
    pub fn retain_at_most(&mut self, bytes: u64) {
        self.retention.bytes_max = bytes;
    }

    /// Reports that the node has received another part of a long message.
    pub fn transmitted(&mut self, to: NodeId, now: Millis) {
        self.peers.entry(to).and_modify(|peer| peer.progressed = now);
    }

    /// Reports that a resync has all changes up to `seq`, so that its receiver needs later records.
    pub fn resync_walked(&mut self, to: NodeId, group: Group, id: u64, seq: Seq, now: Millis) {
        let Some(link) = self.resyncing(to, group, id) else { return };
        let factor = u64::from((link.failures + 1).min(SAVE_WAIT_FACTOR_MAX));
        let wait_ms = (SAVE_WAIT_MS_MIN + now.since(link.resync_began)) * factor;
        link.walked = Some((seq, now.after(wait_ms)));
    }

    /// Frees the records that are no longer retained, and updates the delay of writers.
    pub(super) fn press(&mut self, now: Millis) {
        self.looked_bytes = 0;
        if now.since(std::mem::replace(&mut self.retention.checked, now)) >= STALL_MS_MIN {
            // Their acknowledgements may be waiting to be read.
            self.peers.values_mut().for_each(|peer| peer.progressed = now);
        }
        self.ignore_slow_peers(now);
        let mut awaited_bytes = self.retain_for(Receivers::Connected, now);
        if self.backlog.retained_bytes() > self.backlog.bytes_max() / 2 {
            awaited_bytes = self.retain_for(Receivers::Responsive, now);
        }
        while let Some(piece) = self.backlog.oldest_beyond(self.retention.bytes_max) {
            let marks = piece.marks().to_vec();
            marks.iter().for_each(|mark| self.release(mark.group, mark.last, now));
        }
        let bytes = awaited_bytes.min(self.backlog.retained_bytes()) + self.lag_bytes(now);
        let largest = self.backlog.largest_retained();
        self.retention.delay_ms = delay_ms(bytes, self.backlog.bytes_max(), largest);
        if self.retention.delay_ms < DELAY_MS_MAX {
            self.retention.pressed_since = None;
        } else if self.retention.pressed_since.is_none() {
            self.retention.pressed_since = Some(now);
            self.peers.values_mut().for_each(|peer| peer.sent_bytes = 0);
        }
    }

    /// Stops waiting for replicas that have held writers back for a whole period, and taken little.
    fn ignore_slow_peers(&mut self, now: Millis) {
        let period_ms =
            PRESSED_MS_MAX + self.backlog.largest_retained() / RECEIVER_BYTES_PER_MS_MIN;
        if self.retention.pressed_since.take_if(|at| now.since(*at) >= period_ms).is_none() {
            return;
        }
        let is_behind = |node: NodeId| {
            self.oldest_needed(|_, other| other == node, now).is_some_and(|piece| {
                piece < self.backlog.start()
                    || self.backlog.bytes_from(piece) > self.backlog.bytes_max() / 4
            })
        };
        let behind: Vec<NodeId> = self.peers.keys().copied().filter(|it| is_behind(*it)).collect();
        for (_, peer) in self.peers.iter_mut().filter(|(node, _)| behind.contains(node)) {
            if peer.sent_bytes < PRESSED_MS_MAX * RECEIVER_BYTES_PER_MS_MIN {
                peer.ignored_until = now.after(IGNORED_MS);
            }
        }
    }

    /// Frees what is retained for no reason, and returns the size of what the `receivers` need.
    fn retain_for(&mut self, receivers: Receivers, now: Millis) -> u64 {
        // The groups with more records than their receivers need, and where that need begins.
        let mut reserved = BTreeMap::new();
        for group in self.backlog.retained_groups().clone().iter() {
            let holders = self.led.get(group).into_iter().flat_map(Led::holders);
            let needs = holders.filter_map(|node| self.needed_after(node, group, receivers, now));
            let needed = needs.min().unwrap_or(Seq(u64::MAX));
            // Only synchronous groups limit their writes while a replica lags.
            let reserves = receivers == Receivers::Connected || self.is_sync(group);
            let last = if reserves { needed.min(self.reserved_after(group)) } else { needed };
            reserved.extend((last < needed).then_some((group, needed)));
            self.release(group, last, now);
        }
        if reserved.is_empty() {
            return self.backlog.retained_bytes();
        }
        self.backlog.retained_bytes_of(|mark| match reserved.get(&mark.group) {
            Some(needed) => *needed < mark.last,
            None => self.backlog.retained_groups().contains(mark.group),
        })
    }

    /// The record after which the replica needs all others, if it is one of the `receivers`.
    fn needed_after(
        &self,
        node: NodeId,
        group: Group,
        receivers: Receivers,
        now: Millis,
    ) -> Option<Seq> {
        let peer = self.peers.get(&node).filter(|peer| peer.up.is_some())?;
        let silence_ms =
            self.in_sync_timeout_ms + self.backlog.largest_retained() / SILENT_BYTES_PER_MS;
        let counts = |active: Millis| {
            receivers == Receivers::Connected
                || now < active.after(silence_ms) && now >= peer.ignored_until
        };
        let after = |(seq, active): (Seq, Millis)| {
            (counts(active) && self.backlog.find(group, seq.next()).is_some()).then_some(seq)
        };
        let Link { state, well, walked, .. } = self.link(node, group)?;
        match *state {
            LinkState::Waiting => counts(*well).then_some(Seq(0)),
            LinkState::Queued(_) => None,
            LinkState::Resyncing { .. } => walked.and_then(after),
            // Unsent records may be waiting behind those of other groups.
            LinkState::Streaming { sent, acked, .. } => {
                after((acked, *well)).or_else(|| after((sent, peer.progressed.max(*well))))
            }
        }
    }

    /// Frees the group's retained records up to `last`, and resyncs replicas that lack them.
    fn release(&mut self, group: Group, last: Seq, now: Millis) {
        self.backlog.release(group, last);
        let Some(led) = self.led.get(group) else { return };
        for node in led.holders() {
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            let Some(link) = peer.link(group) else { continue };
            let LinkState::Streaming { sent, .. } = link.state else { continue };
            if sent < led.last && self.backlog.find(group, sent.next()).is_none() {
                link.queue_again(now);
                peer.queued.insert(group);
            }
        }
    }

    /// Bytes of the window from the oldest piece that an in-sync replica needs. Returns 0 unless
    /// the backlog is over half full, since it matters only then.
    fn lag_bytes(&self, now: Millis) -> u64 {
        if self.backlog.bytes() + self.backlog.retained_bytes() <= self.backlog.bytes_max() / 2 {
            return 0;
        }
        self.oldest_needed(Led::is_member, now).map_or(0, |piece| self.backlog.bytes_from(piece))
    }

    /// The oldest piece that one of the selected replicas needs, if it is streaming and responds.
    fn oldest_needed(&self, selects: impl Fn(&Led, NodeId) -> bool, now: Millis) -> Option<u64> {
        // Groups outside `restless` are fully acknowledged.
        let pieces = self.restless.iter().filter_map(|group| {
            let led = self.led.get(group)?;
            let lags = |node| self.acked_by(node, group).is_some_and(|acked| acked < led.last);
            let nodes = led.holders().filter(|node| selects(led, *node) && lags(*node));
            let needs =
                nodes.filter_map(|it| self.needed_after(it, group, Receivers::Responsive, now));
            self.backlog.find(group, needs.min()?.next())
        });
        pieces.min()
    }
}
