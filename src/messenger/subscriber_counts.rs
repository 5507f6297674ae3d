//! Sends this node's subscriber counts to the other nodes, and stores theirs.
//!
//! One task has at most one call to each node under way, so changes that happen meanwhile share the
//! next call. Nothing is sent while nothing changes.
//!
//! ```text
//! Subscribers call   a `crate::messages::Report`; the answer is empty, or 1 u8 if some of its
//!                    names did not fit. A node refuses the report of an unknown member
//! ```

use super::Post;
use crate::dispatch::ClusterView;
use crate::limits::{
    COUNTS_FULL_RETRY_MS, COUNTS_REPORT_MS, COUNTS_WAIT_MS_MAX, MESSAGES_CALL_BYTES_MAX,
    MESSAGES_CALL_MS_MAX, MESSAGES_RETRY_MS,
};
use crate::messages::{CountLog, Cursor, Kind, RemoteCounts, Report};
use crate::worker::Shared;
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::node::{Member, NodeId};
use crabcache_common::clock;
use crabcache_common::vitals::Later;
use crabcache_control::peer::Endpoint;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The answer to a report of which some names did not fit.
const FULL: &[u8] = &[1];

/// What this node knows about the subscribers of other nodes, and they about its own.
pub(super) struct SubscriberCounts {
    shared: Arc<Shared>,
    remote: RwLock<RemoteCounts>,
    /// All responsive nodes have this node's counts up to this version.
    confirmed: watch::Sender<u64>,
}

/// The state of the task that sends reports.
#[derive(Default)]
struct Reporter {
    /// This process, once it is registered.
    me: Option<Member>,
    peers: BTreeMap<Member, Peer>,
    /// The number of the last report.
    sequence: u64,
}

/// Another node that is up.
struct Peer {
    cursor: Cursor,
    round: u64,
    is_calling: bool,
    /// Since when it has not acknowledged a report, in milliseconds since boot.
    silent_since_ms: Option<u64>,
    /// When it is sent all counts again, after some did not fit.
    rewind_ms: Option<u64>,
}

/// A report that is on its way.
#[derive(Clone, Copy)]
struct Sent {
    to: Member,
    round: u64,
    /// The node's position once it has the report.
    position: u64,
}

impl SubscriberCounts {
    pub(super) fn new(shared: &Arc<Shared>) -> SubscriberCounts {
        SubscriberCounts {
            shared: shared.clone(),
            remote: RwLock::new(RemoteCounts::new(shared.channels.bytes_max())),
            confirmed: watch::Sender::new(0),
        }
    }

    /// The number of subscriptions on other nodes that match a channel.
    pub(super) fn count(&self, kind: Kind, channel: &[u8]) -> usize {
        let Some(view) = self.shared.views.get() else { return 0 };
        self.remote.read().count(kind, channel, |it| view.is_up(it.node) && is_current(&view, it))
    }

    /// Sends all changes now. The future ends when the other nodes have them, within a limited
    /// time; `None` if they have them already.
    pub(super) fn flush(&self) -> Option<Later<()>> {
        let version = self.shared.channels.flush_counts();
        let mut confirmed = self.confirmed.subscribe();
        let is_confirmed = *confirmed.borrow() >= version;
        (!is_confirmed).then(|| -> Later<()> {
            Box::pin(async move {
                let reached = confirmed.wait_for(|it| *it >= version).map(drop);
                let longest = Duration::from_millis(COUNTS_WAIT_MS_MAX);
                let _ = tokio::time::timeout(longest, reached).await;
            })
        })
    }

    /// Stores the report of another node, and returns the answer.
    pub(super) fn receive(&self, node: NodeId, body: Bytes) -> Option<Bytes> {
        let (report, view) = (Report::decode(body)?, self.shared.views.get()?);
        if !is_current(&view, Member { node, incarnation: report.incarnation }) {
            return None;
        }
        let mut remote = self.remote.write();
        remote.retain(|member| is_current(&view, member));
        Some(remote.apply(node, &report).map_or(Bytes::from_static(FULL), |()| Bytes::new()))
    }
}

fn is_current(view: &ClusterView, member: Member) -> bool {
    view.state().member(member.node) == Some(member)
}

/// Keeps the other nodes up to date, until the runtime ends.
pub(super) async fn report(post: Arc<Post>, endpoint: Endpoint) {
    let (counts, shared) = (&post.counts, &post.shared);
    let (mut reporter, mut calls) = (Reporter::default(), FuturesUnordered::new());
    let mut tick = Box::pin(clock::ticks::next(COUNTS_REPORT_MS));
    loop {
        let me = shared.admin().and_then(|admin| admin.published().me);
        let view = shared.views.get().filter(|_| me.is_some());
        let member = |node| view.as_ref()?.state().member(node);
        let others: Vec<Member> = post.others().into_iter().filter_map(member).collect();
        let now_ms = clock::boot_millis();
        let plan = |log: &mut CountLog| {
            reporter.set_members(log, me, &others);
            reporter.next_reports(log, now_ms)
        };
        let reports = shared.channels.with_count_log(!others.is_empty(), plan);
        for (sent, report) in reports.into_iter().flatten() {
            calls.push(call(&endpoint, sent, report.encode()));
        }
        let confirmed = reporter.confirmed(now_ms);
        counts.confirmed.send_if_modified(|it| std::mem::replace(it, confirmed) != confirmed);
        tokio::select! {
            Some(first) = calls.next() => {
                let more = std::iter::from_fn(|| calls.next().now_or_never().flatten());
                for (sent, answer) in std::iter::once(first).chain(more) {
                    reporter.note_answer(sent, answer.as_deref(), clock::boot_millis());
                }
            }
            () = &mut tick => {
                tick.set(clock::ticks::next(COUNTS_REPORT_MS));
                shared.channels.with_count_log(false, CountLog::flush);
            }
            () = shared.channels.counts_are_due() => {}
            () = shared.views.changed() => {}
        }
    }
}

/// Sends a report. After a failure it waits, so that the report is not repeated at once.
async fn call(endpoint: &Endpoint, sent: Sent, body: Bytes) -> (Sent, Option<Bytes>) {
    let longest = Duration::from_millis(MESSAGES_CALL_MS_MAX);
    let answer = endpoint.call(sent.to.node, CallKind::Subscribers.number(), body, longest).await;
    if let Err(error) = &answer {
        tracing::debug!(node = %sent.to.node, %error, "cannot report subscriber counts to a node");
        tokio::time::sleep(Duration::from_millis(MESSAGES_RETRY_MS)).await;
    }
    (sent, answer.ok())
}

impl Reporter {
    /// Begins a round for each node that is new, has restarted or was down. `others` is sorted.
    fn set_members(&mut self, log: &mut CountLog, me: Option<Member>, others: &[Member]) {
        let is_same = std::mem::replace(&mut self.me, me) == me;
        self.peers.retain(|member, _| is_same && others.binary_search(member).is_ok());
        for member in others {
            self.peers.entry(*member).or_insert_with(|| {
                log.flush();
                self.sequence += 1;
                Peer {
                    cursor: log.start(),
                    round: self.sequence,
                    is_calling: false,
                    silent_since_ms: None,
                    rewind_ms: None,
                }
            });
        }
        log.prune(self.peers.values().map(|peer| peer.cursor.horizon()).min().unwrap_or(u64::MAX));
    }

    /// The reports to send now.
    fn next_reports(&mut self, log: &CountLog, now_ms: u64) -> Vec<(Sent, Report)> {
        let Some(Member { incarnation, .. }) = self.me else { return Vec::new() };
        let mut reports = Vec::new();
        for (&to, peer) in self.peers.iter_mut().filter(|(_, peer)| !peer.is_calling) {
            if peer.rewind_ms.take_if(|at| *at <= now_ms).is_some() {
                peer.cursor.rewind();
            }
            if peer.cursor.position >= log.due() {
                continue;
            }
            self.sequence += 1;
            if log.has_lost(peer.cursor) {
                (peer.cursor, peer.round) = (log.start(), self.sequence);
            }
            peer.is_calling = true;
            peer.silent_since_ms.get_or_insert(now_ms);
            let (counts, position) = log.read(peer.cursor, MESSAGES_CALL_BYTES_MAX);
            let (round, sequence) = (peer.round, self.sequence);
            let report = Report { incarnation, round, sequence, counts };
            reports.push((Sent { to, round, position }, report));
        }
        reports
    }

    fn note_answer(&mut self, sent: Sent, answer: Option<&[u8]>, now_ms: u64) {
        let peer = self.peers.get_mut(&sent.to).filter(|peer| peer.round == sent.round);
        let Some(peer) = peer else { return };
        peer.is_calling = false;
        let Some(answer) = answer else { return };
        (peer.cursor.position, peer.silent_since_ms) = (sent.position, None);
        if answer == FULL && peer.rewind_ms.is_none() {
            peer.rewind_ms = Some(now_ms + COUNTS_FULL_RETRY_MS);
            tracing::warn!(node = %sent.to.node, "a node has no memory for more subscriber counts: \
                PUBLISH on that node does not count all subscribers of this one");
        }
    }

    /// The version that all nodes have, except those that have been silent for too long.
    fn confirmed(&self, now_ms: u64) -> u64 {
        let responds = |peer: &&Peer| {
            peer.silent_since_ms.is_none_or(|since| now_ms < since + COUNTS_WAIT_MS_MAX)
        };
        let positions = self.peers.values().filter(responds).map(|peer| peer.cursor.position);
        positions.min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::{COUNTS_FULL_RETRY_MS, COUNTS_WAIT_MS_MAX, CountLog, FULL, Kind, Reporter};
    use cluster::node::{Incarnation, Member, NodeId};

    fn member(node: u64, incarnation: u64) -> Member {
        Member { node: NodeId::new(node).unwrap(), incarnation: Incarnation(incarnation) }
    }

    #[test]
    fn silent_full_and_restarted_nodes_get_the_counts_again() {
        let (mut log, mut reporter) = (CountLog::new(1000), Reporter::default());
        log.set(Kind::Channel, &"a".into(), 1);
        reporter.set_members(&mut log, Some(member(1, 1)), &[member(2, 1)]);
        let (sent, first) = reporter.next_reports(&log, 0).remove(0);
        assert!(reporter.next_reports(&log, 0).is_empty());
        reporter.note_answer(sent, None, 0);
        assert_eq!((reporter.confirmed(0), reporter.confirmed(COUNTS_WAIT_MS_MAX)), (0, u64::MAX));

        let (sent, _) = reporter.next_reports(&log, 0).remove(0);
        reporter.note_answer(sent, Some(FULL), 0);
        assert_eq!(reporter.confirmed(COUNTS_WAIT_MS_MAX), 1);
        assert!(reporter.next_reports(&log, 0).is_empty());
        let (sent, again) = reporter.next_reports(&log, COUNTS_FULL_RETRY_MS).remove(0);
        assert_eq!((again.round, &again.counts), (first.round, &first.counts));

        reporter.set_members(&mut log, Some(member(1, 1)), &[member(2, 2)]);
        reporter.note_answer(sent, Some(&[]), 0);
        let (_, restarted) = reporter.next_reports(&log, 0).remove(0);
        assert!(restarted.round > first.round && restarted.counts == first.counts);
    }
}
