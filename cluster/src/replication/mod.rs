//! Replication of every group that a node holds, as primary or replica. Knows no
//! socket, engine or clock: it returns what to send, apply, walk and propose.
//!
//! Call [`Replication::handle`], then [`Replication::poll`] until it returns `None`. Records have
//! their own methods, so that they are never copied into a queue: [`Replication::logged`] and
//! [`Replication::select`] on the sender, [`Replication::claim`] on the receiver. Messages must
//! arrive in order. Records need no order relative to them, or to the records of other [`Flows`].
//!
//! The replica takes the initiative. It reports its position ([`crate::message::Have`]) when it
//! applies a new epoch, a connection opens or records are out of sequence. The primary answers with
//! the later records, or with a resync of the whole group. So a primary never sends data for which
//! a replica has no topology yet, and a replica can ignore records of other epochs.
//!
//! `(epoch, seq)` identifies a record uniquely, since an epoch has one writer. A replica can
//! continue with a primary's log if it ends in the primary's epoch, or exactly where that epoch
//! began, or before that if the primary still has the records in between. Any other replica
//! needs a resync.
//!
//! Synchronous groups also need [`Replication::report_stored`] and [`Replication::poll_commits`]
//! before polling.

mod backlog;
mod claim;
mod commit;
mod digest;
mod flow;
mod intake;
mod leases;
mod led;
mod planned;
mod poll;
mod pressure;
mod primary;
mod progress;
mod rebuild;
mod replica;
mod retention;
mod send;

pub use backlog::{Backlog, Mark, Piece};
pub use claim::Claim;
pub use commit::{Commit, ReplyState};
pub use digest::{Digest, Digester};
pub use flow::{Flows, SPREAD_FLOWS};
pub use intake::{Capacity, Intake, REFUSAL_MS, RESTORE_OVERDRAFT_PART, Shortage};
pub use pressure::Pressure;
pub use rebuild::REBUILD_WAIT_MS_MAX;
pub use retention::IGNORED_MS;

use crate::control::{ControlState, GroupChange, Position};
use crate::database::DatabaseSet;
use crate::discard::{Grounds, may_discard};
use crate::group_set::GroupSet;
use crate::liveness::{Impairments, Links};
use crate::message::{Have, Message, ResyncDone, ResyncEnd};
use crate::node::{Incarnation, Member, NodeId};
use crate::record::{Epoch, Seq};
use crate::slot::{GROUPS_WITH_PINNED, Group};
use crate::time::Millis;
use flow::Cursors;
use leases::Leases;
use led::{Leads, Link, LinkState};
use replica::ReplicaState;
use retention::Retention;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Most resyncs that a node sends at once, and most that one receiver has not yet saved to disk.
pub const RESYNCS_MAX: usize = 16;
/// Base delay before a failed resync is retried. It doubles with each failure.
pub const RESYNC_RETRY_MS_MIN: u64 = 100;
/// Longest delay before a failed resync is retried.
pub const RESYNC_RETRY_MS_MAX: u64 = 10_000;
/// How long a replica may take to report the result of a fully sent resync: enough for a slow disk
/// to save the largest group. This is only a safety net, since replicas always report, and a lost
/// connection also ends the resync.
pub const RESYNC_DONE_MS_MAX: u64 = 300_000;
/// A replica that does not report its position within this time gets a resync. Its report may have
/// referred to an outdated configuration.
pub const SILENCE_MS_MAX: u64 = 1_000;
/// A proposed change that has not taken effect is proposed again after this long.
pub const PROPOSE_RETRY_MS: u64 = 300;
/// A replica that sees a gap in its records repeats its request after this long.
pub const ASK_RETRY_MS: u64 = 200;
/// How often a primary checks its groups for changes to propose. They are batched, since each
/// command costs a disk write on every voter and a new topology on every node. A move takes its
/// next step sooner if nothing else could join the batch.
pub const PLANNED_MS: u64 = 200;
/// Replaces [`PLANNED_MS`] while a synchronous group cannot serve.
pub const PLANNED_BLOCKED_MS: u64 = 40;
/// How long a node that is shutting down waits for a replica to report its position.
pub const LEAVE_SILENCE_MS_MAX: u64 = 200;
/// Most groups fenced for handover at once, unless the node is shutting down.
pub const FENCED_MAX: usize = 16;
/// A group may be fenced for handover when the next primary lags by at most this many records.
pub const FENCE_LAG_MAX: u64 = 64;
/// A group may also be fenced for handover when the next primary lags by at most this time: under
/// constant writes, some records are always in flight.
pub const FENCE_LAG_MS_MAX: u64 = 100;
/// Longest time that a fenced group waits for the next primary to catch up before it resumes.
pub const FENCE_MS_MAX: u64 = 500;
/// Delay before a handover that timed out is retried.
pub const FENCE_RETRY_MS: u64 = 1_000;
/// Bytes of records that are sent as one message.
pub const APPEND_BYTES: usize = 64 * 1024;
/// Longest time that a write is delayed because replicas fall behind.
pub const DELAY_MS_MAX: u64 = 50;
/// The delay that is reported while no write may begin at all.
pub const DELAY_MS_STOPPED: u64 = 1_000;
/// Longest time that writes get the maximum delay for a receiver that makes too little progress.
pub const PRESSED_MS_MAX: u64 = 10_000;
/// The least rate at which a replica must take records, so that writers keep waiting for it.
pub const RECEIVER_BYTES_PER_MS_MIN: u64 = 500;
/// Time between two [`Input::Tick`].
pub const TICK_MS: u64 = 20;

/// An event for [`Replication`] to handle.
#[derive(Clone, Debug)]
pub enum Input<'a> {
    /// Time has passed: every [`TICK_MS`].
    Tick,
    /// The control state has changed.
    Applied(&'a ControlState),
    /// A connection is open to this node, which reports this incarnation. No message from an
    /// earlier connection may be delivered afterwards.
    PeerUp(Member),
    /// The connection to this node is closed.
    PeerDown(NodeId),
    /// A message of the data plane, other than [`Message::Append`] and [`Message::ResyncChunk`].
    Message(NodeId, Message<'a>),
    /// [`Output::Stop`] was done: nothing is executed on the group any more, all it has logged was
    /// given to [`Replication::logged`], and its log ends here.
    Stopped(Group, Position),
    /// The whole of a resync was sent, as of this position.
    ResyncSent(NodeId, Group, u64, Position),
    /// A resync could not be sent.
    ResyncFailed(NodeId, Group, u64),
    /// An incoming resync can no longer be applied, and the rest of it is refused.
    ResyncRefused(NodeId, Group, u64),
    /// Whether the replica named by [`Output::Verify`] has the expected item count and digest.
    Verified(ResyncEnd, bool),
    /// Whether the replica named by [`Output::Save`] was saved, if this node persists data.
    Saved(Group, u64, bool),
    /// Whether this node is shutting down. If so, it hands over the groups that have a complete
    /// replica elsewhere.
    Leave(bool),
}

/// An action that [`Replication`] requests. Actions must be performed in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Send a message on the ordered stream to the node.
    Send(NodeId, Message<'static>),
    /// Walk the group and send it on a stream of its own: `ResyncBegin` with this epoch and id,
    /// chunks, `ResyncEnd`.
    StartResync {
        /// The receiving node.
        to: NodeId,
        /// The group to send.
        group: Group,
        /// Its epoch.
        epoch: Epoch,
        /// The resync's ID.
        id: u64,
    },
    /// Cancel this resync.
    CancelResync(NodeId, Group, u64),
    /// Propose these changes. The outcome is reported only through the new state.
    Propose(Vec<GroupChange>),
    /// This node is now primary: log `EpochStart` of this epoch after this position, then serve.
    /// Without a position the group is new or was recreated: empty it first.
    Lead(Group, Epoch, Option<Position>),
    /// Stop executing commands on the group, then report [`Input::Stopped`]. Waiting clients keep
    /// waiting, for the next primary or for [`Output::Resume`].
    Stop(Group),
    /// Resume executing commands: the handover did not happen.
    Resume(Group),
    /// This node does not keep the group any more.
    Drop(Group),
    /// A resync has fully arrived. Replace the group's data with it, unless it was applied on
    /// arrival ([`Output::Discard`]), compare the digest, then report [`Input::Verified`].
    Verify(ResyncEnd),
    /// Save this resynced replica, if the node persists data, then report [`Input::Saved`]. The
    /// resync does not count until then.
    Save(Group, u64),
    /// Empty the group, and apply its incoming resync as it arrives.
    Discard(Group),
}

/// One node's replication state machine, for all groups.
#[derive(Debug)]
pub struct Replication<P> {
    me: Member,
    in_sync_timeout_ms: u64,
    groups: Box<[ReplicaState]>,
    led: Leads,
    /// Led groups with pending work or unacknowledged records. May include others.
    restless: GroupSet,
    /// Groups that this node should lead but whose replica it has lost, and when it last proposed
    /// to resign.
    vacant: BTreeMap<Group, Option<Millis>>,
    /// Led groups with a restarted replica that the cluster does not know to be stale yet.
    restarted: Vec<(Group, NodeId)>,
    /// When these were last reported.
    restarted_reported: Option<Millis>,
    peers: BTreeMap<NodeId, PeerState>,
    incarnations: BTreeMap<NodeId, Incarnation>,
    refusing: BTreeSet<NodeId>,
    /// Whether this node is shutting down.
    leaving: bool,
    /// Other nodes that have announced their shutdown.
    ending: BTreeSet<NodeId>,
    impairments: Impairments,
    /// The broken data links in those reports.
    broken_links: Links,
    /// When the messages of `progress` were last sent.
    progress_reported: Millis,
    /// When the groups were last checked for changes to propose.
    planned: Millis,
    backlog: Backlog<P>,
    /// Size of the backlog beyond which it keeps only records that a replica still needs.
    acked_bytes_max: u64,
    /// Resyncs in progress; at most [`RESYNCS_MAX`] per receiver.
    resyncs: Vec<(NodeId, Group)>,
    resync_next: u64,
    retention: Retention,
    /// Bytes logged since backpressure was last updated.
    looked_bytes: u64,
    /// Sampled arrival times of log pieces, by piece number.
    times: VecDeque<(u64, Millis)>,
    outputs: VecDeque<Output>,
    /// Changes waiting to be proposed.
    proposals: Vec<GroupChange>,
    synchronous: DatabaseSet,
    /// The groups of these databases.
    sync_groups: GroupSet,
    /// Those of them that this node leads.
    led_sync: GroupSet,
    min_isr: usize,
    leases: Leases,
    /// Groups whose [`Commit`] may have advanced.
    advancing: GroupSet,
    /// The last [`Commit`] of groups that have left `led_sync`, until it is polled.
    final_commits: Vec<(Group, Commit)>,
    /// Groups whose records were skipped because they could not be applied at the time.
    deferred: GroupSet,
    /// Groups to which records are being applied.
    claimed: GroupSet,
}

/// How far one node's replicas lag behind the groups that another node leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Lag {
    /// Replicas that are streaming.
    pub groups: u32,
    /// Records that it has not acknowledged.
    pub records: u64,
    /// Age of the oldest unacknowledged record; may be slightly too high, never too low.
    pub ms: u64,
}

impl Lag {
    /// Includes an unknown number of records that have waited in their shards for `ms`.
    pub fn add_uncollected(&mut self, ms: u64) {
        (self.records, self.ms) = (self.records + 1, self.ms.max(ms));
    }
}

/// The state of replication with another node.
#[derive(Debug, Default)]
struct PeerState {
    up: Option<Incarnation>,
    /// One for each group; empty while none was needed.
    links: Vec<Link>,
    /// Groups queued for a resync to the peer. May include others.
    queued: GroupSet,
    cursors: Cursors,
    /// Positions that the peer reported for groups that this node does not lead yet.
    early: BTreeMap<Group, Have>,
    /// Groups for which the peer is owed an acknowledgement.
    acks: GroupSet,
    /// Groups whose missing records must be requested from the peer.
    asks: GroupSet,
    /// Synchronous groups for which the peer is owed an acknowledgement after the log has synced.
    unstored: GroupSet,
    /// When this node last granted the peer a lease.
    granted: Option<Millis>,
    /// The version of the control state that the peer had applied at its last grant.
    state_version: u64,
    /// When the peer last acknowledged a record, or received a part of a long message.
    progressed: Millis,
    /// Bytes of records sent to the peer in the current period of maximum delay.
    sent_bytes: u64,
    /// Until when writers do not wait for the peer, because it was too slow.
    ignored_until: Millis,
}

impl<P: Piece> Replication<P> {
    /// Creates the state of a node that has just registered, with the replicas that it restored
    /// from disk and a backlog of up to `backlog_bytes_max`.
    pub fn new(
        me: Member,
        restored: impl IntoIterator<Item = (Group, Position)>,
        backlog_bytes_max: u64,
    ) -> Replication<P> {
        let mut groups: Box<[ReplicaState]> =
            (0..GROUPS_WITH_PINNED).map(|_| ReplicaState::default()).collect();
        for (group, position) in restored {
            groups[usize::from(group.number())].position = Some(position);
        }
        Replication {
            me,
            in_sync_timeout_ms: 500,
            groups,
            led: Leads::new(),
            restless: GroupSet::default(),
            vacant: BTreeMap::new(),
            restarted: Vec::new(),
            restarted_reported: None,
            peers: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            refusing: BTreeSet::new(),
            leaving: false,
            ending: BTreeSet::new(),
            impairments: Impairments::new(),
            broken_links: Links::default(),
            progress_reported: Millis(0),
            planned: Millis(0),
            backlog: Backlog::new(backlog_bytes_max),
            acked_bytes_max: backlog_bytes_max,
            resyncs: Vec::new(),
            resync_next: 1,
            retention: Retention::new(backlog_bytes_max),
            looked_bytes: 0,
            times: VecDeque::new(),
            outputs: VecDeque::new(),
            proposals: Vec::new(),
            synchronous: DatabaseSet::default(),
            sync_groups: GroupSet::default(),
            led_sync: GroupSet::default(),
            min_isr: 1,
            leases: Leases::default(),
            advancing: GroupSet::default(),
            final_commits: Vec::new(),
            claimed: GroupSet::default(),
            deferred: GroupSet::default(),
        }
    }

    /// Marks the local replica as missing items, although its log does not show that. If this node
    /// leads the group, the others are resynced, so that a key deleted later survives nowhere.
    pub fn set_incomplete(&mut self, group: Group) {
        self.held_mut(group).is_incomplete = true;
    }

    /// Sets the other nodes that are shutting down. Nothing is handed over to them.
    pub fn set_ending(&mut self, nodes: BTreeSet<NodeId>) {
        if self.ending != nodes {
            self.ending = nodes;
            self.restless = Group::with_pinned().collect();
        }
    }

    /// Sets the nodes' reports about their faults. A node with a fault joins no in-sync set, and
    /// one that is recovering becomes a primary only in place of a node that shuts down.
    pub fn set_impairments(&mut self, impairments: Impairments) {
        if self.leaving && self.impairments != impairments {
            self.restless = Group::with_pinned().collect();
        }
        (self.broken_links, self.impairments) = (Links::reported(&impairments), impairments);
    }

    /// Handles an event.
    pub fn handle(&mut self, input: Input<'_>, now: Millis) {
        match input {
            Input::Tick => self.tick(now),
            Input::Applied(state) => self.applied(state, now),
            Input::PeerUp(member) => self.peer_up(member, now),
            Input::PeerDown(node) => self.peer_down(node, now),
            Input::Message(from, message) => self.message(from, message, now),
            Input::Stopped(group, position) => self.stopped(group, position, now),
            Input::ResyncSent(to, group, id, position) => {
                self.resync_sent(to, group, id, position, now);
            }
            Input::ResyncRefused(from, group, id) => self.refuse_resync(from, group, id),
            Input::ResyncFailed(to, group, id) => self.resync_failed(to, group, id, now),
            Input::Verified(end, matches) => self.verified(&end, matches),
            Input::Saved(group, id, written) => self.saved(group, id, written),
            Input::Leave(ends) => {
                self.leaving = ends;
                self.restless = Group::with_pinned().collect();
                if !ends {
                    Group::with_pinned().for_each(|group| self.ask(group));
                }
            }
        }
    }

    /// The position of the local replica if it is complete, which the leader requests before a
    /// failover. For a group that this node leads, the last record passed to
    /// [`Replication::logged`].
    pub fn position(&self, group: Group) -> Option<Position> {
        match self.led.get(group) {
            Some(led) => Some(led.position()),
            None => self.held(group).position,
        }
    }

    /// How many milliseconds each write is to be delayed, since replicas fall behind.
    pub fn delay_ms(&self) -> u64 {
        self.retention.delay_ms
    }

    /// How far a node has acknowledged a group that this node leads, while it gets its records.
    pub fn acked_by(&self, node: NodeId, group: Group) -> Option<Seq> {
        let peer = self.peers.get(&node).filter(|peer| peer.up.is_some())?;
        peer.links.get(usize::from(group.number()))?.state.acked()
    }

    /// How far `node` lags in the groups that this node leads.
    pub fn lag_of(&self, node: NodeId, now: Millis) -> Lag {
        let mut lag = Lag::default();
        for group in Group::with_pinned() {
            let led = self.led.get(group).filter(|led| led.keeps(node));
            let Some((led, acked)) = led.zip(self.acked_by(node, group)) else { continue };
            lag.groups += 1;
            if acked < led.last {
                lag.records += led.last.0 - acked.0;
                lag.ms = lag.ms.max(self.waits_ms(group, acked, now).unwrap_or(0));
            }
        }
        lag
    }

    /// Age of the record after `acked`; may be slightly too high, never too low. `None` if it is
    /// not in the backlog.
    fn waits_ms(&self, group: Group, acked: Seq, now: Millis) -> Option<u64> {
        let piece = self.backlog.find(group, acked.next())?;
        let at = self.times.partition_point(|(number, _)| *number <= piece);
        self.times.get(at.checked_sub(1)?).map(|(_, at)| now.since(*at))
    }

    /// Total records ever logged in the groups that this node leads.
    pub fn records(&self) -> u64 {
        Group::with_pinned().filter_map(|group| Some(self.led.get(group)?.last.0)).sum()
    }

    fn is_sync(&self, group: Group) -> bool {
        self.sync_groups.contains(group)
    }

    fn held(&self, group: Group) -> &ReplicaState {
        &self.groups[usize::from(group.number())]
    }

    fn held_mut(&mut self, group: Group) -> &mut ReplicaState {
        &mut self.groups[usize::from(group.number())]
    }

    fn tick(&mut self, now: Millis) {
        self.request_leases(now);
        self.tick_links(now);
        self.tick_planned(now);
        self.report_progress(now);
        self.drop_acked();
        self.press(now);
    }

    fn message(&mut self, from: NodeId, message: Message<'_>, now: Millis) {
        match message {
            Message::Ack(list) => list.iter().for_each(|acked| self.acked(from, acked, now)),
            Message::Have(list) => list.iter().for_each(|have| self.has(from, *have, now)),
            Message::Stored(list) => list.iter().for_each(|acked| self.stored(from, acked, now)),
            Message::Replicated(list) => list.iter().for_each(|it| self.note_replicated(from, it)),
            Message::CaughtUp(list) => {
                list.iter().for_each(|it| self.note_caught_up(from, it, now))
            }
            Message::LeaseRequest { sent, wants_stored } => {
                self.grant_lease(from, sent, now);
                if let Some(peer) = self.peers.get_mut(&from).filter(|_| wants_stored) {
                    peer.unstored = peer.unstored.union(&self.sync_groups);
                }
            }
            Message::LeaseGrant { sent, version } => self.lease_granted(from, sent, version),
            Message::DiscardRequest { group, id } => self.discard_requested(from, group, id, now),
            Message::DiscardReply { group, id, is_granted } => {
                self.discard_decided(from, group, id, is_granted);
            }
            Message::ResyncBegin(begin) => self.resync_begin(from, &begin),
            Message::ResyncEnd(end) => self.resync_end(from, end),
            Message::ResyncDone(ResyncDone { group, id, complete }) => {
                self.resync_done(from, group, id, complete, now);
            }
            // These belong to the control plane or have their own methods.
            Message::Hello(_)
            | Message::Heartbeat(_)
            | Message::HeartbeatAck(_)
            | Message::Impairment(..)
            | Message::WallClock(_)
            | Message::Append(_)
            | Message::Attach { .. }
            | Message::AckRequest
            | Message::ResyncChunk(_)
            | Message::Forward(_)
            | Message::Forwarded(_) => {}
        }
    }

    fn peer_up(&mut self, member: Member, now: Millis) {
        let peer = self.peers.entry(member.node).or_default();
        peer.up = Some(member.incarnation);
        // The peer has yet to report its positions.
        let waiting = peer.links.iter_mut().filter(|link| matches!(link.state, LinkState::Waiting));
        waiting.for_each(|link| link.well = now);
        let of_peer = |group: &Group| self.groups[usize::from(group.number())].follows(member.node);
        peer.asks = Group::with_pinned().filter(of_peer).collect();
    }

    fn applied(&mut self, state: &ControlState, now: Millis) {
        self.in_sync_timeout_ms = u64::from(state.settings.in_sync_timeout_ms);
        self.synchronous = state.settings.synchronous();
        self.sync_groups = GroupSet::of_all(self.synchronous.iter());
        self.min_isr = state.settings.extended.min_isr.into();
        self.leases.applied(state);
        let current = |node: &NodeId| Some((*node, state.member(*node)?.incarnation));
        self.incarnations = state.nodes.keys().filter_map(current).collect();
        let refuses = |node: &&NodeId| state.nodes.get(node).is_some_and(|n| !n.takes_copies());
        self.refusing = state.nodes.keys().filter(refuses).copied().collect();
        let led = state.pinned_groups().filter(|(_, config)| config.primary == Some(self.me));
        let restarted = |(group, _)| Some((group, state.restarted_replicas(group).next()?.node));
        self.restarted = led.filter_map(restarted).collect();
        // This includes pinned groups that do not exist yet. Data restored for them is dropped.
        for (group, config) in Group::with_pinned().map(|group| (group, state.group(group))) {
            // Skip stale versions: the newest counts, in whatever order they arrive.
            let known = self.held(group).version;
            if config.version < known || config.version == known && known > 0 {
                continue;
            }
            self.held_mut(group).version = config.version;
            self.held_mut(group).is_in_sync = config.in_sync.contains(&self.me);
            self.held_mut(group).has_siblings =
                config.is_holder(self.me.node) && config.nodes().count() > 2;
            self.note_promise(group, config, now);
            self.vacant.remove(&group);
            if config.primary == Some(self.me) {
                if self.has_lost(group, config) {
                    self.vacant.insert(group, None);
                    self.follow(group, config.epoch, None, true, now);
                } else {
                    self.lead(group, config, now);
                }
            } else {
                let primary = config.primary.map(|member| member.node);
                let primary = primary.filter(|&node| node != self.me.node);
                let keeps = config.is_holder(self.me.node);
                // In a newly created group, an empty replica is complete.
                let held = self.held_mut(group);
                if config.version == 1 && keeps && held.position.is_none() {
                    held.position = Some(Position::default());
                }
                let primary_holds = config.primary.is_some_and(|it| state.is_current(it));
                let grounds = Grounds::Redundant { is_in_sync: held.is_in_sync, primary_holds };
                let has_copy = config.version > 0 && held.position.is_some();
                let keeps = keeps || has_copy && !may_discard(grounds);
                self.follow(group, config.epoch, primary, keeps, now);
            }
        }
        self.apply_modes();
        self.request_leases(now);
    }
}
