//! Who is alive, and how long this node may act as a primary: heartbeats, the lease of a majority
//! of the voters, detection. Knows no socket and no clock; a datagram may be lost, doubled, late or
//! out of order.
//!
//! [`Liveness::handle`], then [`Liveness::poll`] to the end. Only durations of one clock are ever
//! compared: a grant counts from the moment the heartbeat left, by the clock of who sent it.

mod lease;
#[cfg(test)]
mod tests;

use crate::control::ControlState;
use crate::message::{Heartbeat, HeartbeatAck};
use crate::node::{Incarnation, Member, NodeId};
use crate::time::Millis;
use lease::Grants;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A lease counts for this much of what was promised, in tenths: the rest covers clocks that run at
/// different speeds and timers that come late.
const LEASE_TENTHS: u64 = 9;
/// Heartbeats without a sign after which a node is silent.
const SILENT_HEARTBEATS: u64 = 4;
/// The same for a start of a node that was never heard: links to far nodes take a while to begin.
const UNHEARD_HEARTBEATS: u64 = 12;
/// For so many heartbeats a node acts as a primary without looking here again, …
const UNSEEN_HEARTBEATS: u64 = 3;
/// … or for so long, where heartbeats come thick and fast.
const UNSEEN_MS_MIN: u64 = 100;

/// What happens to a [`Liveness`].
#[derive(Clone, Debug)]
pub enum Input<'a> {
    /// Time has passed; wanted at least as often as [`Liveness::next_tick`] says.
    Tick,
    /// A heartbeat came.
    Heartbeat(Heartbeat),
    /// An answer came.
    Ack(HeartbeatAck),
    /// The control state as it is after this entry of its log.
    Applied(u64, &'a ControlState),
    /// Whether this node can take another copy, from now on.
    RefusesReplicas(bool),
}

/// What a [`Liveness`] wants sent, as datagrams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// To this node.
    Heartbeat(NodeId, Heartbeat),
    /// To this node.
    Ack(NodeId, HeartbeatAck),
}

/// What one node knows of the lives of the others.
#[derive(Clone, Debug)]
pub struct Liveness {
    me: Member,
    heartbeat_ms: u64,
    lease_ms: u64,
    applied_index: u64,
    refuses_replicas: bool,
    voters: BTreeSet<NodeId>,
    peers: BTreeMap<NodeId, PeerHealth>,
    grants: Grants,
    beat_at: Millis,
    /// When it was last found that this node had been asleep.
    woken: Millis,
    /// Who the last heartbeat said is silent.
    accused: BTreeSet<NodeId>,
    /// When anything happened here last: it is looked at the time often.
    awake: Millis,
    outputs: VecDeque<Output>,
}

/// What is known of another node.
#[derive(Clone, Debug)]
struct PeerHealth {
    incarnation: Incarnation,
    /// When this start of it became known.
    since: Millis,
    /// Its last heartbeat, or when it became known.
    heard: Millis,
    /// Whether this start of it was ever heard.
    is_met: bool,
    /// Its last answer.
    answered: Option<Millis>,
    /// Since when it says that it has no lease.
    leaseless: Option<Millis>,
    /// Since when it is down, by the evidence there is here.
    down: Option<Millis>,
    silent: BTreeSet<NodeId>,
    refuses_replicas: bool,
    /// The longest recent time between a heartbeat and its answer.
    round_trip_ms: u64,
}

impl Liveness {
    /// Of a node that has just registered this start and has applied nothing yet.
    pub fn new(me: Member, now: Millis) -> Liveness {
        let settings = crate::control::Settings::default();
        Liveness {
            me,
            heartbeat_ms: u64::from(settings.heartbeat_ms),
            lease_ms: u64::from(settings.lease_ms),
            applied_index: 0,
            refuses_replicas: false,
            voters: BTreeSet::new(),
            peers: BTreeMap::new(),
            grants: Grants::default(),
            beat_at: now,
            woken: Millis(0),
            accused: BTreeSet::new(),
            awake: now,
            outputs: VecDeque::new(),
        }
    }

    /// Takes what happened.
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

    /// The next thing to send.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When the next [`Input::Tick`] is due: for a heartbeat, or since a node will have been silent
    /// for too long unless it is heard before.
    pub fn next_tick(&self) -> Millis {
        let heard = self.peers.iter().filter(|(node, _)| !self.accused.contains(node));
        let silent = heard.map(|(_, peer)| peer.heard.after(self.silent_ms()));
        silent.fold(self.beat_at, Millis::min)
    }

    /// Until when this node may act as a primary: a majority of the voters has promised not to
    /// listen to another before. Without an end when it is the only voter, `Millis(0)` when it
    /// never had the promise.
    pub fn lease_until(&self) -> Millis {
        self.grants.until(self.me.node, &self.voters)
    }

    /// The same for those who act by it without asking each time: it ends sooner, unless it is
    /// extended meanwhile. When a node that was asleep wakes up, its thread that serves clients may
    /// run before the one that hears the others, who may have taken it for dead.
    pub fn acts_until(&self, now: Millis) -> Millis {
        match self.lease_until() {
            Millis(u64::MAX) => Millis(u64::MAX),
            until => until.min(now.after(self.unseen_ms())),
        }
    }

    fn unseen_ms(&self) -> u64 {
        (self.heartbeat_ms * UNSEEN_HEARTBEATS).max(UNSEEN_MS_MIN)
    }

    /// The entry of the control log up to which this node has applied it: the lease is for what it
    /// is by then.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Whether this node may act as a primary. It must be asked after a request has come, never
    /// before.
    pub fn lease_ok(&self, now: Millis) -> bool {
        now < self.lease_until()
    }

    /// Whom this node has not heard for several heartbeats.
    pub fn silent(&self, now: Millis) -> impl Iterator<Item = NodeId> {
        let is_silent = move |peer: &PeerHealth| self.is_silent(peer, now);
        self.peers.iter().filter(move |(_, peer)| is_silent(peer)).map(|(node, _)| *node)
    }

    /// Whether this node has recently received anything from another node, in any of its processes.
    /// It hears itself.
    pub fn hears(&self, node: NodeId, now: Millis) -> bool {
        node == self.me.node || self.peers.get(&node).is_some_and(|peer| !self.is_silent(peer, now))
    }

    /// The longest round trip to the nodes that are heard.
    pub fn round_trip_ms(&self, now: Millis) -> u64 {
        let heard = self.peers.values().filter(|peer| !self.is_silent(peer, now));
        heard.map(|peer| peer.round_trip_ms).max().unwrap_or(0)
    }

    /// Whether the node is alive, as far as this one may say. It takes two to call a node dead:
    /// this one does not hear it, and of those that it does hear one says so too (a cut between
    /// two nodes is no death); or the node says itself that nobody grants it a lease. This node
    /// alone decides where there is nobody else, and, if it is the only voter, where it hears
    /// nobody else: then nobody else can have a lease.
    pub fn is_up(&self, node: NodeId, now: Millis) -> bool {
        if node == self.me.node {
            return true;
        }
        let Some(peer) = self.peers.get(&node) else { return false };
        let is_leaseless = peer.leaseless.is_some_and(|since| now.since(since) >= self.silent_ms());
        if is_leaseless {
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
        !witnesses().any(|other| other.silent.contains(&node))
    }

    /// Every node of the cluster, since when it is down or `None`: what the planner wants to know.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, Option<Millis>)> {
        let others = self.peers.iter().map(|(node, peer)| (*node, peer.down));
        others.chain([(self.me.node, None)])
    }

    /// Which start of a node was heard last; `None` when it is not of the cluster.
    pub fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.peers.get(&node).map(|peer| peer.incarnation)
    }

    /// Whether the node says that it cannot take another copy.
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

    fn tick(&mut self, now: Millis) {
        self.judge(now);
        // The others need this node's word to call one dead: they get it at once.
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
            self.peers.keys().map(|&node| (node, self.is_up(node, now))).collect();
        for (node, is_up) in verdicts {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.down = (!is_up).then(|| peer.down.unwrap_or(now));
            }
        }
    }

    /// Whether this node itself was asleep until now.
    fn slept(&self, now: Millis) -> bool {
        now.since(self.awake).saturating_sub(self.heartbeat_ms) >= self.silent_ms() / 2
    }

    /// It was: what it did not hear meanwhile accuses nobody, and what it was promised before that
    /// counts no more, for others may have taken its place.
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
        let silent: Vec<NodeId> =
            self.accused.iter().copied().take(crate::message::NODES_MAX).collect();
        let (lease_ok, answer_ms) = (self.lease_ok(now), self.silent_ms());
        for (&node, peer) in &self.peers {
            let heartbeat = Heartbeat {
                from: self.me,
                sent: now,
                applied_index: self.applied_index,
                hears_you: peer.answered.is_some_and(|at| now.since(at) < answer_ms),
                lease_ok,
                refuses_replicas: self.refuses_replicas,
                silent: silent.clone(),
            };
            self.outputs.push_back(Output::Heartbeat(node, heartbeat));
        }
    }

    fn heard(&mut self, heartbeat: Heartbeat, now: Millis) {
        let from = heartbeat.from;
        let Some(peer) = self.peers.get_mut(&from.node) else { return };
        // A start that is over, still on its way.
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
        let silent = heartbeat.silent.into_iter().collect();
        let is_news = peer.silent != silent;
        peer.silent = silent;
        peer.refuses_replicas = heartbeat.refuses_replicas;
        let ack = HeartbeatAck {
            from: self.me,
            echo_sent: heartbeat.sent,
            applied_index: self.applied_index,
        };
        self.outputs.push_back(Output::Ack(from.node, ack));
        if is_news {
            self.judge(now);
        }
        // Nodes that beat together share packets and wake-ups.
        if self.beat_at.since(now) <= self.heartbeat_ms / 2 {
            self.beat_now(now);
        }
    }

    fn answered(&mut self, ack: &HeartbeatAck, now: Millis) {
        let Some(peer) = self.peers.get_mut(&ack.from.node) else { return };
        // What this node never sent was sent by a start of it that is over.
        if ack.from.incarnation < peer.incarnation || ack.echo_sent > now {
            return;
        }
        peer.answered = peer.answered.max(Some(now));
        // A slow answer counts at once and is forgotten slowly.
        let faded = peer.round_trip_ms - peer.round_trip_ms.div_ceil(8);
        peer.round_trip_ms = now.since(ack.echo_sent).max(faded);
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
        for (node, incarnation) in members {
            let peer = self.peers.entry(node).or_insert_with(|| PeerHealth::new(incarnation, now));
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
            silent: BTreeSet::new(),
            refuses_replicas: false,
            round_trip_ms: 0,
        }
    }
}
