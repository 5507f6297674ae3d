//! Heartbeats, failure detection, and the lease from a majority of the voters that lets this node
//! act as a primary. Knows no socket and no clock; datagrams may be lost, duplicated, delayed or
//! reordered. In a large cluster, non-voters exchange heartbeats only with voters, which tell them
//! who is down.
//!
//! Call [`Liveness::handle`], then [`Liveness::poll`] until it returns `None`. Only durations of
//! one clock are compared: a grant counts from when the heartbeat was sent, by the sender's clock.

mod data_links;
mod impairment;
mod lease;
mod reachability;
#[cfg(test)]
mod tests;
mod withdrawal;
mod witnesses;

use crate::control::ControlState;
use crate::message::{Heartbeat, HeartbeatAck};
use crate::node::{Incarnation, Member, NodeId};
use crate::time::Millis;
pub use impairment::{Fault, Fitness, Impairment, ImpairmentReports, Impairments};
pub(crate) use lease::Grants;
pub use reachability::{Challenge, LinkAges, Links, Reachability};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
pub use withdrawal::Withdrawal;

/// The part of a granted lease that is used, in tenths. The rest covers clock drift and late
/// timers.
pub(crate) const LEASE_TENTHS: u64 = 9;
/// Missed heartbeats after which a node is silent.
const SILENT_HEARTBEATS: u64 = 4;
/// Missed heartbeats after which an incarnation that was never heard from is silent. Connections to
/// distant nodes take a while to open.
const UNHEARD_HEARTBEATS: u64 = 12;
/// For how many heartbeats a node may act as a primary without rechecking its lease.
const UNSEEN_HEARTBEATS: u64 = 3;
/// Lower bound of the time given by `UNSEEN_HEARTBEATS`, for short heartbeat intervals.
const UNSEEN_MS_MIN: u64 = 100;

/// Most nodes that a heartbeat lists, so that it fits into QUIC's smallest packet.
const SILENT_LISTED_MAX: usize = 128;

/// An event for [`Liveness`] to handle.
#[derive(Clone, Debug)]
pub enum Input<'a> {
    /// Time has passed. Due no later than [`Liveness::next_tick`].
    Tick,
    /// A heartbeat arrived.
    Heartbeat(Heartbeat),
    /// The acknowledgement of a heartbeat arrived.
    Ack(HeartbeatAck),
    /// The control state as it is after this entry of its log.
    Applied(u64, &'a ControlState),
    /// Sets whether this node refuses further replicas.
    RefusesReplicas(bool),
}

/// A datagram that [`Liveness`] needs sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// A heartbeat for the given node.
    Heartbeat(NodeId, Heartbeat),
    /// An acknowledgement for the given node.
    Ack(NodeId, HeartbeatAck),
}

/// One node's failure detector and lease.
#[derive(Clone, Debug)]
pub struct Liveness {
    me: Member,
    heartbeat_ms: u64,
    lease_ms: u64,
    applied_index: u64,
    refuses_replicas: bool,
    is_withdrawn: bool,
    voters: BTreeSet<NodeId>,
    /// The members with which this node exchanges heartbeats.
    peers: BTreeMap<NodeId, PeerHealth>,
    /// The other members, each with the time since which voters have reported it as down.
    unwatched: BTreeMap<NodeId, Option<Millis>>,
    is_large: bool,
    /// The nodes that count as down, but answer on the data plane.
    responsive: BTreeSet<NodeId>,
    /// Whether a heartbeat may have changed who is down or silent.
    has_news: bool,
    grants: Grants,
    beat_at: Millis,
    /// When this node last detected that it had been suspended.
    woken: Millis,
    /// The nodes that the last heartbeat sent reported as silent.
    accused: BTreeSet<NodeId>,
    /// When the last input was handled. Ticks are frequent, so a long gap means a suspension.
    awake: Millis,
    outputs: VecDeque<Output>,
}

/// The observed health of another node.
#[derive(Clone, Debug)]
struct PeerHealth {
    incarnation: Incarnation,
    /// When this incarnation became known.
    since: Millis,
    /// Its last heartbeat, or when it became known.
    heard: Millis,
    /// Whether a heartbeat of this incarnation has ever arrived.
    is_met: bool,
    /// Its last answer.
    answered: Option<Millis>,
    /// Since when the peer has reported having no lease.
    leaseless: Option<Millis>,
    /// Since when this node has considered the peer down.
    down: Option<Millis>,
    /// When the peer was last known to run while it was down.
    ran: Option<Millis>,
    /// The nodes that the peer reports as silent or without a lease.
    silent: BTreeSet<NodeId>,
    /// Those of them from which it receives nothing.
    unheard: BTreeSet<NodeId>,
    refuses_replicas: bool,
    /// The longest recent time between a heartbeat and its answer.
    round_trip_ms: u64,
    /// The send time of its heartbeat that is acknowledged together with this node's next one.
    unacknowledged: Option<Millis>,
}

impl Liveness {
    /// Creates the state of a node that has just registered and has applied nothing yet.
    pub fn new(me: Member, now: Millis) -> Liveness {
        let settings = crate::control::Settings::default();
        Liveness {
            me,
            heartbeat_ms: u64::from(settings.heartbeat_ms),
            lease_ms: u64::from(settings.lease_ms),
            applied_index: 0,
            refuses_replicas: false,
            is_withdrawn: false,
            voters: BTreeSet::new(),
            peers: BTreeMap::new(),
            unwatched: BTreeMap::new(),
            is_large: false,
            responsive: BTreeSet::new(),
            has_news: false,
            grants: Grants::default(),
            beat_at: now,
            woken: Millis(0),
            accused: BTreeSet::new(),
            awake: now,
            outputs: VecDeque::new(),
        }
    }

    /// Handles an event.
    pub fn handle(&mut self, input: Input<'_>, now: Millis) {
        if self.slept(now) {
            self.woke(now);
        }
        self.awake = now;
        match input {
            Input::Tick => self.tick(now),
            Input::Heartbeat(heartbeat) => self.heard(heartbeat, now),
            Input::Ack(ack) => self.answered(&ack, now),
            Input::Applied(index, state) => self.applied(index, state, now),
            Input::RefusesReplicas(refuses_replicas) => self.refuses_replicas = refuses_replicas,
        }
    }

    /// Sets whether this node does without its lease, so that the others count it as down.
    pub fn set_withdrawn(&mut self, is_withdrawn: bool) {
        self.is_withdrawn = is_withdrawn;
    }

    /// The next thing to send.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Whether a heartbeat since the last call may have changed who is down or silent.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Whether only the voters' reports tell this node about the other one.
    pub fn is_unwatched(&self, node: NodeId) -> bool {
        self.unwatched.contains_key(&node)
    }

    /// When the next [`Input::Tick`] is due: to send a heartbeat, or because a peer would become
    /// silent by then.
    pub fn next_tick(&self) -> Millis {
        let heard = self.peers.iter().filter(|(node, _)| !self.accused.contains(node));
        let silent = heard.map(|(_, peer)| peer.heard.after(self.silent_ms()));
        silent.fold(self.beat_at, Millis::min)
    }

    /// Until when this node may act as a primary: a majority of the voters has promised to accept
    /// no other before then. Unlimited for the only voter; `Millis(0)` if no lease was granted.
    pub fn lease_until(&self) -> Millis {
        if self.is_withdrawn { Millis(0) } else { self.grants.until(self.me.node, &self.voters) }
    }

    /// A shorter lease deadline for callers that cache it, which must be extended regularly. After
    /// a suspension, a thread that serves clients may run before the one that receives heartbeats,
    /// while the other nodes may have declared this one dead.
    pub fn acts_until(&self, now: Millis) -> Millis {
        match self.lease_until() {
            Millis(u64::MAX) => Millis(u64::MAX),
            until => until.min(now.after(self.unseen_ms())),
        }
    }

    fn unseen_ms(&self) -> u64 {
        (self.heartbeat_ms * UNSEEN_HEARTBEATS).max(UNSEEN_MS_MIN)
    }

    /// The last control log entry that this node has applied. The lease covers its roles as of that
    /// entry.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Whether this node may act as a primary. Check this after a request arrives, never before.
    pub fn lease_ok(&self, now: Millis) -> bool {
        now < self.lease_until()
    }

    /// The nodes from which several heartbeats in a row are missing.
    pub fn silent(&self, now: Millis) -> impl Iterator<Item = NodeId> {
        let is_silent = move |peer: &PeerHealth| self.is_silent(peer, now);
        self.peers.iter().filter(move |(_, peer)| is_silent(peer)).map(|(node, _)| *node)
    }

    /// Whether this node has recently received anything from any process of `node`. Always true for
    /// itself.
    pub fn hears(&self, node: NodeId, now: Millis) -> bool {
        node == self.me.node || self.peers.get(&node).is_some_and(|peer| !self.is_silent(peer, now))
    }

    /// The longest round trip to a node that is not silent.
    pub fn round_trip_ms(&self, now: Millis) -> u64 {
        let heard = self.peers.values().filter(|peer| !self.is_silent(peer, now));
        heard.map(|peer| peer.round_trip_ms).max().unwrap_or(0)
    }

    /// Whether the node is alive, as far as this one can judge. A node is dead if it keeps
    /// reporting that it has no lease, or if it is silent here and another reachable node finds it
    /// silent or without a lease, unless most voters may still hear it. This node decides alone if
    /// there is no third node, or if it is the only voter and reaches no other node, since then no
    /// other can have a lease.
    pub fn is_up(&self, node: NodeId, now: Millis) -> bool {
        if node == self.me.node {
            return true;
        }
        let Some(peer) = self.peers.get(&node) else {
            let voters = self.peers.values().filter(|voter| !self.is_silent(voter, now));
            let reports = voters.clone().filter(|voter| voter.silent.contains(&node)).count();
            return self.is_unwatched(node) && reports < voters.count().min(2);
        };
        if self.is_leaseless(peer, now) {
            return false;
        }
        if !self.is_silent(peer, now) {
            return true;
        }
        let others = || self.peers.iter().filter(|(id, _)| **id != node).map(|(_, other)| other);
        let witnesses = || others().filter(|other| !self.is_silent(other, now));
        if witnesses().next().is_none() {
            return others().next().is_some() && !self.voters.iter().eq([&self.me.node]);
        }
        // A node that has just started does not know yet who is silent, so a dead node stays dead.
        let is_new = |other: &PeerHealth| now.since(other.since) < 2 * self.silent_ms();
        if peer.down.is_some() && witnesses().all(is_new) {
            return false;
        }
        !witnesses().any(|other| other.silent.contains(&node)) || self.may_have_lease(node, now)
    }

    /// Every node of the cluster with the time it went down, or `None` if it is up, for the
    /// planner.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, Option<Millis>)> {
        let others = self.peers.iter().map(|(node, peer)| (*node, peer.down));
        others
            .chain(self.unwatched.iter().map(|(node, down)| (*node, *down)))
            .chain([(self.me.node, None)])
    }

    /// The watched nodes whose newest incarnation has never sent a heartbeat to this process.
    pub fn unseen(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| !peer.is_met).map(|(node, _)| *node)
    }

    /// The node's newest known incarnation; `None` if it is not a peer in the cluster.
    pub fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.peers.get(&node).map(|peer| peer.incarnation)
    }

    /// Whether the node reports that it cannot take another replica.
    pub fn is_pressed(&self, node: NodeId) -> bool {
        match self.peers.get(&node) {
            Some(peer) => peer.refuses_replicas,
            None => node == self.me.node && self.refuses_replicas,
        }
    }

    fn silent_ms(&self) -> u64 {
        self.heartbeat_ms * SILENT_HEARTBEATS
    }

    fn is_silent(&self, peer: &PeerHealth, now: Millis) -> bool {
        let heartbeats = if peer.is_met { SILENT_HEARTBEATS } else { UNHEARD_HEARTBEATS };
        now.since(peer.heard) >= self.heartbeat_ms * heartbeats
    }

    fn is_leaseless(&self, peer: &PeerHealth, now: Millis) -> bool {
        peer.leaseless.is_some_and(|since| now.since(since) >= self.silent_ms())
    }

    fn tick(&mut self, now: Millis) {
        self.judge(now);
        // Report a newly silent node at once: the others need that to declare it dead.
        let accuses = self.silent(now).any(|node| !self.accused.contains(&node));
        if accuses || now >= self.beat_at {
            self.beat_now(now);
        }
    }

    fn beat_now(&mut self, now: Millis) {
        self.beat(now);
        self.beat_at = now.after(self.heartbeat_ms);
    }

    /// Notes since when each node is down.
    fn judge(&mut self, now: Millis) {
        let verdicts: Vec<_> =
            self.nodes().map(|(node, _)| (node, self.is_up(node, now))).collect();
        for (node, is_up) in verdicts {
            let watched = self.peers.get_mut(&node).map(|peer| &mut peer.down);
            if let Some(down) = watched.or(self.unwatched.get_mut(&node)) {
                *down = (!is_up).then(|| down.unwrap_or(now));
            }
            if !is_up && self.is_running(node, now) {
                self.peers.entry(node).and_modify(|peer| peer.ran = Some(now));
            }
        }
    }

    /// Whether this node was suspended until now.
    fn slept(&self, now: Millis) -> bool {
        now.since(self.awake).saturating_sub(self.heartbeat_ms) >= self.silent_ms() / 2
    }

    /// Recovers from a suspension. Heartbeats missed meanwhile count against no peer. After a long
    /// one, earlier grants are dropped, since other nodes may have taken over.
    fn woke(&mut self, now: Millis) {
        (self.woken, self.beat_at) = (now, now);
        if now.since(self.awake) >= self.unseen_ms() {
            self.grants = Grants::default();
        }
        for peer in self.peers.values_mut() {
            peer.heard = now;
            peer.leaseless = peer.leaseless.map(|_| now);
            peer.silent.clear();
        }
    }

    fn beat(&mut self, now: Millis) {
        self.accused = self.silent(now).collect();
        // A node that the leader cannot hear falls behind the control log and loses its lease. The
        // leader learns of that only from this list.
        let failed = |peer| self.is_silent(peer, now) || self.is_leaseless(peer, now);
        let failed = self.peers.iter().filter(|(_, peer)| failed(peer)).map(|(node, _)| *node);
        let silent: Vec<NodeId> = failed.take(SILENT_LISTED_MAX).collect();
        let is_heard = |node: &NodeId| !self.accused.contains(node);
        let leaseless: Vec<NodeId> = silent.iter().copied().filter(is_heard).collect();
        let (lease_ok, answer_ms) = (self.lease_ok(now), self.silent_ms());
        for (&node, peer) in &mut self.peers {
            if let Some(echo_sent) = peer.unacknowledged.take() {
                let (from, applied_index) = (self.me, self.applied_index);
                self.outputs
                    .push_back(Output::Ack(node, HeartbeatAck { from, echo_sent, applied_index }));
            }
            let heartbeat = Heartbeat {
                from: self.me,
                sent: now,
                applied_index: self.applied_index,
                hears_you: peer.answered.is_some_and(|at| now.since(at) < answer_ms),
                lease_ok,
                refuses_replicas: self.refuses_replicas,
                silent: silent.clone(),
                leaseless: leaseless.clone(),
            };
            self.outputs.push_back(Output::Heartbeat(node, heartbeat));
        }
    }

    fn heard(&mut self, heartbeat: Heartbeat, now: Millis) {
        let from = heartbeat.from;
        self.has_news |= !self.hears(from.node, now);
        let Some(peer) = self.peers.get_mut(&from.node) else { return };
        // A delayed heartbeat from an earlier incarnation.
        if from.incarnation < peer.incarnation {
            return;
        }
        if from.incarnation > peer.incarnation {
            peer.incarnation = from.incarnation;
            peer.since = now;
            peer.answered = None;
            peer.leaseless = None;
        }
        (peer.heard, peer.is_met) = (now, true);
        peer.leaseless = if heartbeat.lease_ok { None } else { peer.leaseless.or(Some(now)) };
        let silent: BTreeSet<NodeId> = heartbeat.silent.into_iter().collect();
        peer.unheard =
            silent.iter().copied().filter(|it| !heartbeat.leaseless.contains(it)).collect();
        let is_news = peer.silent != silent;
        peer.silent = silent;
        peer.refuses_replicas = heartbeat.refuses_replicas;
        let ack = HeartbeatAck {
            from: self.me,
            echo_sent: heartbeat.sent,
            applied_index: self.applied_index,
        };
        // An acknowledgement that is not urgent shares a packet with the next heartbeat.
        let both_vote = self.voters.contains(&from.node) && self.voters.contains(&self.me.node);
        let may_wait = self.is_large && heartbeat.lease_ok && !both_vote;
        peer.unacknowledged = may_wait.then_some(heartbeat.sent);
        if !may_wait {
            self.outputs.push_back(Output::Ack(from.node, ack));
        }
        if is_news {
            self.has_news = true;
            self.judge(now);
        }
        // Nodes that beat together share packets and wake-ups.
        let sets_pace = !self.is_large || self.voters.contains(&from.node);
        if sets_pace && self.beat_at.since(now) <= self.heartbeat_ms / 2 {
            self.beat_now(now);
        }
    }

    fn answered(&mut self, ack: &HeartbeatAck, now: Millis) {
        let Some(peer) = self.peers.get_mut(&ack.from.node) else { return };
        // A send time in the future must be from an earlier incarnation of this node.
        if ack.from.incarnation < peer.incarnation || ack.echo_sent > now {
            return;
        }
        peer.answered = peer.answered.max(Some(now));
        // The estimate rises at once and decays slowly.
        let faded = peer.round_trip_ms - peer.round_trip_ms.div_ceil(8);
        let both_vote = self.voters.contains(&ack.from.node) && self.voters.contains(&self.me.node);
        let held_ms = if self.is_large && !both_vote { self.heartbeat_ms } else { 0 };
        peer.round_trip_ms = now.since(ack.echo_sent).saturating_sub(held_ms).max(faded);
        if ack.echo_sent < self.woken {
            return;
        }
        let until = ack.echo_sent.after(self.lease_ms * LEASE_TENTHS / 10);
        self.grants.grant(ack.from, until, ack.applied_index, self.applied_index);
    }

    fn applied(&mut self, index: u64, state: &ControlState, now: Millis) {
        self.applied_index = self.applied_index.max(index);
        self.heartbeat_ms = u64::from(state.settings.heartbeat_ms).max(1);
        self.lease_ms = u64::from(state.settings.lease_ms);
        self.voters = state.voters().collect();
        let member = |node: &NodeId| state.member(*node).filter(|m| m.node != self.me.node);
        let members: BTreeMap<NodeId, Incarnation> =
            state.nodes.keys().filter_map(member).map(|m| (m.node, m.incarnation)).collect();
        self.peers.retain(|node, _| members.contains_key(node));
        self.unwatched.retain(|node, _| members.contains_key(node));
        self.is_large = state.is_large();
        let watches_all = !self.is_large || self.voters.contains(&self.me.node);
        for (node, incarnation) in members {
            if !watches_all && !self.voters.contains(&node) {
                let down = self.peers.remove(&node).and_then(|peer| peer.down);
                self.unwatched.entry(node).or_insert(down);
                continue;
            }
            // A node that was reported as down gets no grace period.
            let down = self.unwatched.remove(&node).flatten();
            let new = || PeerHealth { down, ..PeerHealth::new(incarnation, down.unwrap_or(now)) };
            let peer = self.peers.entry(node).or_insert_with(new);
            if peer.incarnation < incarnation {
                *peer = PeerHealth::new(incarnation, now);
            }
        }
        self.grants.applied(self.applied_index);
        self.grants.retain(|member| self.peers.contains_key(&member.node));
    }
}

impl PeerHealth {
    fn new(incarnation: Incarnation, now: Millis) -> PeerHealth {
        PeerHealth {
            incarnation,
            since: now,
            heard: now,
            is_met: false,
            answered: None,
            leaseless: None,
            down: None,
            ran: None,
            silent: BTreeSet::new(),
            unheard: BTreeSet::new(),
            refuses_replicas: false,
            round_trip_ms: 0,
            unacknowledged: None,
        }
    }
}
