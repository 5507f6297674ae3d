//! Decides when to probe the data links to other nodes, and which of them are broken. Probes are as
//! large as the packets of records. A link is broken if it loses most of them; a reply counts
//! however late it is, so a slow link is not.

use crate::mutant::Mutant;
use crate::node::NodeId;
use crate::published::Published;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// Most links to nodes that are up, and to nodes that are down, that a node probes. A cluster that
/// is not large has no more.
const WATCHED_MAX: usize = 6;
/// The heartbeats between two probes of a working link. Others are probed at every heartbeat.
const PROBE_HEARTBEATS: u64 = 5;
/// A link is judged by this many probes. Counting probes instead of time leaves out the periods in
/// which this node gets no CPU.
const WINDOW_PROBES: u32 = 44;
/// It is broken if more of them are unanswered, which takes a loss of about 40 % each way.
const UNANSWERED_MAX: u32 = 30;
/// It works again once this many probes in a row are answered.
const RECENT_PROBES: u32 = 8;
/// The replies that prove a link without losses. Each unanswered probe requires two more.
const PROOF_REPLIES: u64 = 3;
/// A broken link stays broken if its node counts as down for fewer heartbeats than this. Lost
/// heartbeats cause such short absences, and finding the link broken again would take seconds.
const ABSENCE_HEARTBEATS: u64 = 30;

/// This node's data links to some replication partners.
#[derive(Clone, Debug, Default)]
pub(super) struct DataLinks {
    up: BTreeMap<NodeId, Link>,
    /// Replies on these show that a node still runs, although it counts as down.
    down: BTreeMap<NodeId, Link>,
    /// Broken links to nodes that have just gone down, kept in case they return soon.
    suspended: BTreeMap<NodeId, Link>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// The number of all replies at the last poll.
    replies: Option<u64>,
    /// The replies since [`DataLinks::begin_proof`].
    fresh_replies: u64,
    probed: Millis,
    /// Whether a reply has arrived since the last probe.
    has_replied: bool,
    /// One bit for each probe in the window, the newest lowest, which is set until it is answered.
    unanswered: u64,
    /// The probes since the last reply.
    silence: u32,
    broken_since: Option<Millis>,
}

impl Link {
    fn count_replies(&mut self, total: u64) {
        let new = total.saturating_sub(self.replies.replace(total).unwrap_or(total));
        self.fresh_replies += new;
        // Replies do not name their probes, so each one answers the newest that is open.
        for _ in 0..new.min(WINDOW_PROBES.into()) {
            self.unanswered &= self.unanswered.wrapping_sub(1);
            (self.has_replied, self.silence) = (true, 0);
        }
        let is_repaired = self.broken_since.is_some() && self.recently_unanswered() == 0;
        if is_repaired || new > 0 && Mutant::AnyReplyProvesLink.is_on() {
            (self.unanswered, self.broken_since) = (0, None);
        }
    }

    fn recently_unanswered(&self) -> u32 {
        (self.unanswered % (1 << RECENT_PROBES)).count_ones()
    }

    fn is_suspect(&self) -> bool {
        !self.has_replied
            || self.broken_since.is_some()
            || 2 * self.recently_unanswered() >= RECENT_PROBES
    }

    /// Returns whether a probe is due, and counts it.
    fn probe(&mut self, interval_ms: u64, now: Millis) -> bool {
        // Fixed periods keep the rate independent of how often this is called.
        if now.0 / interval_ms <= self.probed.0 / interval_ms {
            return false;
        }
        self.unanswered = (self.unanswered << 1 | 1) % (1 << WINDOW_PROBES);
        (self.probed, self.has_replied, self.silence) = (now, false, self.silence + 1);
        if self.unanswered.count_ones() > UNANSWERED_MAX {
            self.broken_since.get_or_insert(now);
        }
        true
    }
}

impl DataLinks {
    /// Chooses the links to watch. A node that goes down or comes up starts with a clean record,
    /// unless it returns to a broken link after a short absence.
    pub(super) fn follow(&mut self, cluster: &Published) {
        let DataLinks { up: mut earlier, down, mut suspended } = std::mem::take(self);
        let Some(me) = cluster.me else { return };
        earlier.append(&mut suspended);
        // A broken link stays watched when its groups have moved away, or they would move back.
        let broken = earlier.iter().filter(|(node, it)| {
            it.broken_since.is_some() && cluster.state.member(**node).is_some()
        });
        let absent = broken.clone().filter(|(node, _)| cluster.down.contains(node));
        if !Mutant::AbsenceRepairsLink.is_on() {
            // Replies during the absence must not count as a proof that begins later.
            let without_replies = |link: &Link| Link { replies: None, fresh_replies: 0, ..*link };
            suspended.extend(absent.map(|(node, link)| (*node, without_replies(link))));
        }
        let broken: BTreeSet<NodeId> = broken.map(|(node, _)| *node).collect();
        let partners = &cluster.state.partners(me.node) - &broken;
        let watched = |known: &BTreeMap<NodeId, Link>, is_down| {
            let circle = partners.range(me.node..).chain(partners.range(..me.node));
            let nodes =
                broken.iter().chain(circle).filter(|node| cluster.down.contains(node) == is_down);
            let link = |node: &NodeId| (*node, known.get(node).copied().unwrap_or_default());
            nodes.take(WATCHED_MAX).map(link).collect()
        };
        *self = DataLinks { up: watched(&earlier, false), down: watched(&down, true), suspended };
    }

    /// Takes the number of each node's replies so far, and returns the nodes that are due for a
    /// probe. While a proof is awaited, all nodes that are up get one at every heartbeat.
    pub(super) fn poll(
        &mut self,
        replies: impl Fn(NodeId) -> u64,
        awaits_proof: bool,
        heartbeat_ms: u64,
        now: Millis,
    ) -> Vec<NodeId> {
        self.suspended.retain(|_, link| now.since(link.probed) < ABSENCE_HEARTBEATS * heartbeat_ms);
        let mut due = Vec::new();
        for (links, is_up) in [(&mut self.up, true), (&mut self.down, false)] {
            for (&node, link) in links {
                link.count_replies(replies(node));
                let is_urgent = is_up && (awaits_proof || link.is_suspect());
                let interval_ms = heartbeat_ms * if is_urgent { 1 } else { PROBE_HEARTBEATS };
                due.extend(link.probe(interval_ms, now).then_some(node));
            }
        }
        due
    }

    /// The broken links, each with the milliseconds since it was found to be broken.
    pub(super) fn broken(&self, now: Millis) -> Vec<(NodeId, u64)> {
        self.up.iter().filter_map(|(node, it)| Some((*node, now.since(it.broken_since?)))).collect()
    }

    /// The nodes that count as down, but have replied to one of the last probes.
    pub(super) fn responsive(&self) -> BTreeSet<NodeId> {
        let replies = |link: &Link| link.fresh_replies > 1 && link.silence < RECENT_PROBES / 2;
        self.down.iter().filter(|(_, link)| replies(link)).map(|(node, _)| *node).collect()
    }

    /// Whether there are enough links to tell at which end of a broken one the fault is.
    pub(super) fn can_locate_fault(&self) -> bool {
        self.up.len() > 1
    }

    /// Since when all links have been broken, which points to this node's own port.
    pub(super) fn isolated_since(&self) -> Option<Millis> {
        let latest = |latest: Millis, link: &Link| Some(latest.max(link.broken_since?));
        self.up.values().try_fold(Millis(0), latest).filter(|_| self.can_locate_fault())
    }

    /// Starts to count the replies for [`DataLinks::proven`].
    pub(super) fn begin_proof(&mut self) {
        self.up.values_mut().for_each(|link| link.fresh_replies = 0);
    }

    /// The number of links that, with this node, connect a majority of the watched nodes.
    pub(super) fn majority(&self) -> usize {
        self.up.len().div_ceil(2)
    }

    /// How many links have had too many replies to be broken ones that let a few through.
    pub(super) fn proven(&self) -> usize {
        let is_proven = |link: &&Link| {
            // The newest probe may have left just now.
            let lost = u64::from((link.unanswered >> 1).count_ones());
            let needed =
                if Mutant::AnyReplyProvesLink.is_on() { 1 } else { PROOF_REPLIES + 2 * lost };
            link.broken_since.is_none() && link.fresh_replies >= needed
        };
        self.up.values().filter(is_proven).count()
    }
}
