//! The state of the data thread: what `cluster::replication` decided, carried out at the engine and
//! at the streams to the peers. Decides nothing, and knows no task.

use super::busy::{BusyShards, SHARD_WAIT};
use super::drive::ResyncId;
use super::failures::ResyncFailures;
use super::feed::{Cause, Delay, Fed};
use super::incoming::Placing;
use super::outgoing::Outgoing;
use super::pace::{Conditions, Pace, Traffic};
use super::prefetch::prefetched;
use super::source::Source;
use super::staging::Staging;
use super::streams::{AllStreams, records_of};
use super::{Followers, Lags, SaveCopy, World};
use crate::clock;
use crate::engine::{Engine, Followed, LogPiece, Role};
use crate::limits;
use crate::peer::{Endpoint, PeerError};
use crate::wal::commits::Commits;
use bytes::Bytes;
use cluster::control::{GroupChange, Position};
use cluster::database::DatabaseSet;
use cluster::group_set::GroupSet;
use cluster::message::{Hello, Message, Plane, ResyncEnd, STREAM_SALT};
use cluster::node::{ClusterId, NodeId};
use cluster::record::frame::Frame;
use cluster::record::select::Selection;
use cluster::replication::{Digester, Input, Intake, Output, Replication};
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Notify;

/// The state shared by the tasks of the data thread.
pub(super) struct Inner {
    /// `None` before this node is registered.
    pub(super) core: Option<Replication<LogPiece>>,
    pub(super) world: Option<World>,
    pub(super) restored: Vec<(Group, Position)>,
    pub(super) backlog_bytes: u64,
    pub(super) engine: Arc<Engine>,
    pub(super) source: Source,
    pub(super) endpoint: Endpoint,
    pub(super) streams: AllStreams,
    pub(super) resyncs: BTreeMap<ResyncId, Outgoing>,
    pub(super) pace: Pace,
    pub(super) traffic: Box<dyn Fn() -> Traffic + Send>,
    /// Groups whose last resync could not be sent completely.
    pub(super) unsent: GroupSet,
    pub(super) failures: ResyncFailures,
    pub(super) selection: Selection<Bytes>,
    /// The role that the engine has for each group.
    pub(super) roles: Box<[Role]>,
    /// When the last copy was received that is not in the log on disk.
    pub(super) copied: Option<Millis>,
    pub(super) propose: Box<dyn Fn(Vec<GroupChange>) + Send>,
    pub(super) on_roles: Box<dyn Fn() + Send>,
    pub(super) save_copy: SaveCopy,
    pub(super) on_copied: Box<dyn Fn() + Send>,
    /// Copies being received.
    pub(super) staging: Staging,
    /// Complete copies that are being applied.
    pub(super) placing: BTreeMap<Group, Placing>,
    /// When the node's free memory was last measured for staging, and the result.
    pub(super) free_memory: Option<(Millis, u64)>,
    /// Decides whether copies fit into memory.
    pub(super) intake: Intake,
    /// When that was last checked and published.
    pub(super) measured: Option<Millis>,
    /// Groups that were damaged on disk and have not been resynced yet.
    pub(super) damaged: GroupSet,
    pub(super) followers: Arc<Followers>,
    pub(super) commits: Arc<Commits>,
    pub(super) synchronous: DatabaseSet,
    pub(super) on_modes: Box<dyn Fn(DatabaseSet) + Send>,
    pub(super) busy: BusyShards,
    /// Whether a task waits for the log in order to acknowledge records.
    pub(super) awaits_log: bool,
    pub(super) delay: Arc<Delay>,
    /// The value last passed to `delay`.
    pub(super) delay_ms: u64,
    /// When the lag of the replicas was last computed.
    pub(super) looked: Option<Millis>,
    /// Whether this node ends soon.
    pub(super) leaving: bool,
    /// When anything was last sent or received.
    pub(super) stirred: Millis,
    /// Wakes the timer task on activity, so that it ticks more often.
    pub(super) woken: Rc<Notify>,
    /// When it was last logged that records were dropped.
    pub(super) warned: Option<Millis>,
}

pub(super) fn now() -> Millis {
    Millis(clock::boot_millis())
}

impl Inner {
    pub(super) fn handle(&mut self, input: Input<'_>) {
        self.note_resync_event(&input);
        if let Some(core) = &mut self.core {
            core.handle(input, now());
        }
    }

    pub(super) fn hello(&self) -> Option<Bytes> {
        let world = self.world.as_ref()?;
        let hello = Hello {
            cluster: world.state.cluster,
            from: world.me,
            protocol: world.state.nodes.get(&world.me.node)?.protocol,
            plane: Plane::Data,
        };
        Some(Message::Hello(hello).to_bytes().into())
    }

    /// Whether a Hello belongs to this cluster. A node that has not joined yet accepts any.
    pub(super) fn is_ours(&self, hello: &Hello) -> bool {
        let cluster = self.world.as_ref().map(|world| world.state.cluster);
        let same = |ours: ClusterId| ours == hello.cluster;
        hello.plane == Plane::Data && cluster.is_none_or(same)
    }

    /// Reports a node to replication when both of its streams exist.
    pub(super) fn greet(&mut self, node: NodeId) {
        let streams = self.streams.of(node);
        let (Some(member), false, true) = (streams.theirs, streams.up, streams.ours.is_some())
        else {
            return;
        };
        streams.up = true;
        // In a large cluster, a node that is shutting down can still become a partner.
        if self.world.as_ref().is_none_or(|world| !world.state.is_large()) {
            self.followers.set_ends(node, false);
        }
        tracing::debug!(node = node.number(), "replication stream established");
        self.handle(Input::PeerUp(member));
    }

    /// Handles a message on the stream of records.
    pub(super) fn message(&mut self, from: NodeId, body: &Bytes) -> Result<(), ()> {
        let Some(frame) = records_of(body) else {
            let message = Message::decode(body).map_err(|error| {
                tracing::warn!(node = from.number(), ?error, "invalid replication message");
            })?;
            if let Message::Append(_) | Message::ResyncChunk(_) = message {
                return Err(());
            }
            self.said(from, message);
            return Ok(());
        };
        let has_space = self.source.has_space();
        let (Some(core), engine) = (&mut self.core, &self.engine) else { return Ok(()) };
        let (mut rejected, time) = (Vec::new(), clock::now());
        let checked = Frame::read(&frame, STREAM_SALT).map_err(|error| {
            tracing::warn!(node = from.number(), ?error, "invalid replication records");
        })?;
        core.append_or_defer(from, prefetched(engine, checked.records()), now(), |record| {
            let payload = frame.slice_ref(record.payload);
            if !has_space || self.busy.contains(engine, record.header.group) {
                return None;
            }
            match engine.follow_soon(&record.header, &payload, time, SHARD_WAIT) {
                Ok(Some(Followed::Applied | Followed::Known)) => Some(true),
                Ok(None) => {
                    self.busy.insert(engine, record.header.group);
                    None
                }
                other => {
                    let group = record.header.group;
                    let (number, seq) = (group.number(), record.header.seq.0);
                    tracing::warn!(
                        group = number,
                        seq,
                        ?other,
                        "cannot apply a record: the replica needs a full sync"
                    );
                    rejected.push(group);
                    None
                }
            }
        });
        rejected.into_iter().for_each(|group| self.reject_record(group));
        Ok(())
    }

    /// Handles a message about records or copies, and records acknowledgements.
    pub(super) fn said(&mut self, from: NodeId, message: Message<'_>) {
        let groups: Vec<Group> = match &message {
            Message::Ack(list) | Message::Stored(list) => {
                list.iter().map(|acked| acked.group).collect()
            }
            Message::Have(list) => list.iter().map(|have| have.group).collect(),
            Message::ResyncDone(done) => vec![done.group],
            _ => Vec::new(),
        };
        // Otherwise the first of two replicas would wake every held reply in vain.
        let is_stored = matches!(message, Message::Stored(_));
        self.handle(Input::Message(from, message));
        for group in groups {
            let seq = self.core.as_ref().and_then(|core| core.acked_by(from, group));
            self.followers.set(from, group, seq);
        }
        if !is_stored {
            self.commits.end_round();
        }
    }

    /// Updates how far all replicas of a group are.
    pub(super) fn note_acked(&self, group: Group) {
        for node in self.followers.nodes() {
            let seq = self.core.as_ref().and_then(|core| core.acked_by(node, group));
            self.followers.set(node, group, seq);
        }
    }

    /// Computes now and then how far replicas are behind.
    pub(super) fn look_at_lags(&mut self) {
        let now = now();
        let Some(core) = &self.core else { return };
        if self.looked.is_some_and(|at| now.since(at) < limits::LAG_LOOK_MS) {
            return;
        }
        self.looked = Some(now);
        let up = self.streams.0.iter().filter(|(_, streams)| streams.up);
        let lag_of = |node| {
            let mut lag = core.lag_of(node, now);
            for (shard, since) in &self.source.skipped {
                let mut groups =
                    Group::with_pinned().filter(|it| self.engine.shard_of_group(*it) == *shard);
                if groups.any(|group| core.acked_by(node, group).is_some()) {
                    lag.add_uncollected(now.since(*since));
                }
            }
            lag
        };
        let nodes = up.map(|(node, _)| (*node, lag_of(*node))).collect();
        self.followers.set_lags(Lags { records: core.records(), nodes });
    }

    /// What determines the pace of a resync now. A node that is shutting down has no limit, since
    /// data that it has not sent in time may be lost.
    pub(super) fn pace_conditions(&self, resync: ResyncId) -> Conditions {
        let world = self.world.as_ref().filter(|_| !self.leaving);
        Conditions {
            rate: world.map_or(0, |world| world.state.settings.resync_bytes_per_second),
            traffic: (self.traffic)(),
            is_urgent: self.is_urgent(resync),
        }
    }

    /// How long to wait before producing the next part of a resync.
    pub(super) fn resync_wait_ns(&self, resync: ResyncId, now_ns: u64) -> u64 {
        if self.resyncs.get(&resync).is_some_and(|it| it.has_delayed) {
            return 0;
        }
        self.pace.wait_ns(now_ns, self.pace_conditions(resync))
    }

    /// Whether a resync may use any share of the CPU. That applies to a pinned database without
    /// another replica, which is lost if this node fails first, and to one whose last resync
    /// failed, because its writes may outpace a slow copy for ever. It also applies to a
    /// synchronous group that cannot serve meanwhile.
    fn is_urgent(&self, (to, group, _): ResyncId) -> bool {
        let Some(world) = &self.world else { return false };
        if world.state.is_sync(group) && self.commits.get(group).lease <= now() {
            return true;
        }
        if !group.is_pinned() {
            return false;
        }
        let mut in_sync = world.state.group(group).in_sync.iter();
        self.unsent.contains(group)
            || in_sync.all(|member| *member == world.me || member.node == to)
    }

    /// Ends the selected outgoing resyncs, so that they are tried again later.
    pub(super) fn fail_resyncs(&mut self, fails: impl Fn(NodeId, &Outgoing) -> bool) {
        let failed: Vec<_> = self.resyncs.extract_if(.., |(to, ..), it| fails(*to, it)).collect();
        for ((to, group, id), resync) in failed {
            resync.abort();
            self.handle(Input::ResyncFailed(to, group, id));
        }
    }

    /// Publishes the write delay caused by lagging replicas, if it has changed.
    pub(super) fn tell_delay(&mut self) {
        let of_backlog = self.core.as_ref().map_or(0, Replication::delay_ms);
        let of_resync = |it: &mut Outgoing| it.delay_ms(self.backlog_bytes, of_backlog, now());
        let delay_ms = self.resyncs.values_mut().map(of_resync).fold(of_backlog, u64::max);
        if std::mem::replace(&mut self.delay_ms, delay_ms) != delay_ms {
            self.delay.set(Cause::Copies, delay_ms);
        }
    }

    /// Empties a group to receive a copy of it.
    pub(super) fn begin_copy(&mut self, group: Group) {
        self.engine.begin_copy(group);
        self.set_role(group, Role::Replica);
        self.measure();
        self.intake.begin(group);
    }

    pub(super) fn send(&mut self, to: NodeId, message: &Message<'_>) -> Result<(), PeerError> {
        let Some(sender) = &self.streams.of(to).ours else { return Ok(()) };
        self.failures.note_reply(to, message);
        // Otherwise an acknowledgement would break the stream while a large value is being sent.
        sender.try_send_beside(message.to_bytes().into())
    }

    /// Takes new log records, and returns whether there were any.
    pub(super) fn take_log(&mut self) -> bool {
        let (fed, executed) = self.source.take();
        let has_records = !fed.pieces.is_empty();
        self.logged(fed, executed);
        has_records
    }

    fn logged(&mut self, fed: Fed, executed: Millis) {
        let warned = self.warned.is_some_and(|at| now().since(at) < limits::FEED_WARNING_MS);
        if !fed.missed.is_empty() && !warned {
            self.warned = Some(now());
            let groups = fed.missed.len();
            tracing::warn!(groups, "writes outpaced replication: replicas need a full sync");
        }
        if let Some(core) = &mut self.core {
            fed.missed.into_iter().for_each(|(group, last)| core.missed(group, last, now()));
            fed.pieces.into_iter().for_each(|piece| core.logged_since(piece, executed, now()));
        }
    }

    /// Sends records to all nodes as far as they accept them. Returns nodes whose stream has ended.
    pub(super) fn send_records(&mut self) -> Vec<NodeId> {
        let Some(core) = &mut self.core else { return Vec::new() };
        let mut broken = Vec::new();
        for (&node, streams) in self.streams.0.iter_mut().filter(|(_, streams)| streams.up) {
            let Some(sender) = &streams.ours else { continue };
            if streams.queued_bytes > sender.queued_bytes().max(limits::REPLICATION_AHEAD_BYTES) {
                core.transmitted(node, now());
            }
            while sender.queued_bytes() < limits::REPLICATION_AHEAD_BYTES
                && core.next_append(node, &mut self.selection)
            {
                let sent = sender.try_send(&parts(&mut self.selection));
                if sent.is_err() {
                    broken.push(node);
                    break;
                }
            }
            streams.queued_bytes = sender.queued_bytes();
        }
        broken
    }

    pub(super) fn carry_out(&mut self, output: Output) {
        tracing::debug!(?output, "executing a replication action");
        match output {
            Output::CancelResync(to, group, id) => {
                if let Some(task) = self.resyncs.remove(&(to, group, id)) {
                    task.abort();
                }
            }
            Output::Propose(changes) => (self.propose)(changes),
            Output::Lead(group, epoch, position) => {
                self.staging.forget(group);
                if position.is_none() {
                    self.begin_empty(group);
                }
                self.note_acked(group);
                self.engine.become_primary(group, epoch, clock::now());
                self.set_role(group, Role::Primary);
            }
            Output::Resume(group) => {
                self.engine.set_fenced(group, false);
                (self.on_roles)();
            }
            Output::Drop(group) => {
                self.staging.forget(group);
                self.engine.drop_group(group);
                self.set_role(group, Role::Absent);
            }
            Output::Discard(group) => {
                if group.is_pinned() {
                    tracing::info!(
                        database = group.database().index(),
                        "dropping an outdated replica: its full sync does not fit beside it"
                    );
                }
                self.discard(group);
            }
            Output::Send(..)
            | Output::StartResync { .. }
            | Output::Verify(_)
            | Output::Save(..)
            | Output::Stop(_) => unreachable!("done by the caller"),
        }
    }

    /// Stops commands on these groups, and reports the ends of their logs.
    pub(super) fn stop(&mut self, groups: &[Group]) {
        let end = |&group: &Group| {
            if self.busy.blocks(&self.engine, group) {
                return (group, None);
            }
            self.engine.set_fenced(group, true);
            (group, self.engine.try_log_position(group))
        };
        let ends: Vec<_> = groups.iter().map(end).collect();
        self.take_log();
        for (group, end) in ends {
            let is_collected =
                !self.source.skipped.contains_key(&self.engine.shard_of_group(group));
            let Some((epoch, seq)) = end.filter(|_| is_collected) else {
                self.busy.postpone(&self.engine, group, Output::Stop(group));
                continue;
            };
            self.handle(Input::Stopped(group, Position { epoch, seq }));
            self.apply_role(group);
        }
        (self.on_roles)();
    }

    /// Starts an empty group, because no node has a complete replica.
    fn begin_empty(&mut self, group: Group) {
        self.engine.begin_copy(group);
        if self.damaged.contains(group) {
            tracing::error!(
                group = group.number(),
                "data lost: a group was damaged on this disk and no other node has a replica; \
                 recreating it empty"
            );
        }
    }

    /// Handles the comparison of a copy with its original.
    pub(super) fn verified(&mut self, end: ResyncEnd, matches: bool) {
        // The group may have another role by now.
        if !self.core.as_ref().is_some_and(|core| core.awaits(end.group, end.id)) {
            return;
        }
        if !matches && !self.intake.has_refused(end.group) {
            tracing::error!(
                group = end.group.number(),
                "a replica does not match its primary after a full sync"
            );
            self.engine.begin_copy(end.group);
        }
        self.copied = Some(now());
        self.handle(Input::Verified(end, matches));
    }

    pub(super) fn digester(&self) -> Digester {
        let seed = self.world.as_ref().map_or(0, |world| world.state.settings.hash_seed);
        Digester::new(seed)
    }

    pub(super) fn set_role(&mut self, group: Group, role: Role) {
        self.roles[usize::from(group.number())] = role;
        (self.on_roles)();
    }

    /// Turns groups into replicas that this node no longer leads, or that were loaded from disk.
    pub(super) fn apply_roles(&mut self) {
        Group::with_pinned().for_each(|group| self.apply_role(group));
    }

    pub(super) fn apply_role(&mut self, group: Group) {
        let (Some(core), Some(world)) = (&self.core, &self.world) else { return };
        let role = self.roles[usize::from(group.number())];
        let config = world.state.group(group);
        let leads = config.primary == Some(world.me);
        let keeps = config.is_holder(world.me.node);
        if leads || !keeps || role == Role::Replica || core.position(group).is_none() {
            return;
        }
        if !self.busy.blocks(&self.engine, group) {
            self.engine.become_replica(group);
            self.set_role(group, Role::Replica);
        }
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
