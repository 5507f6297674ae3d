//! The driver's state and its entry points for time, control states and the end of the node.

use super::apply::Exclusion;
use super::busy::{BusyShards, SHARD_WAIT};
use super::incoming::Placing;
use super::messages::{DiscardReply, note_acked};
use super::outgoing::Outgoing;
use super::pace::{Pace, Traffic};
use super::staging::Staging;
use super::standby::AppliedPairing;
use super::{Core, Host, Shared};
use crate::limits;
use crate::logging::log;
use cluster::control::{ControlState, GroupChange, Position};
use cluster::database::DatabaseSet;
use cluster::group_set::GroupSet;
use cluster::message::{Message, ResyncEnd};
use cluster::node::{Member, NodeId};
use cluster::record::Epoch;
use cluster::replication::{Digester, Input, Intake, Output, Replication};
use cluster::slot::Group;
use cluster::time::Millis;
use crabcache_engine::engine::Engine;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// This node's place in its cluster, as published by the control plane.
#[derive(Clone, Debug)]
pub struct World {
    /// Registration of this process.
    pub me: Member,
    /// State of the control log.
    pub state: Arc<ControlState>,
}

/// Identifies a resync: the other node, the group, and the sender's number for it.
pub type ResyncId = (NodeId, Group, u64);

/// Work that the driver leaves to its thread, which takes all of it after every call.
#[derive(Debug)]
pub enum Task {
    /// Open a stream to the node, and call [`Driver::opened`] with this number.
    Open(NodeId, u64),
    /// Close the connection to the node.
    Disconnect(NodeId),
    /// Send a [`super::Walk`] on a new stream, after `ResyncBegin` with this epoch, and call
    /// [`Driver::resync_ended`].
    SendResync(ResyncId, Epoch),
    /// Stop sending that resync, without a further call.
    CancelResync(ResyncId),
    /// Run a [`super::Verification`].
    Verify(ResyncEnd),
    /// Write the group to disk if the node has a log, and call [`Driver::saved`] with this number.
    Save(Group, u64),
    /// Write a snapshot, because groups were received that the log does not contain.
    Snapshot,
    /// Propose these changes.
    Propose(Vec<GroupChange>),
}

/// What a [`Driver`] starts with.
pub struct DriverOptions {
    /// Replicas that were loaded from disk, with their log positions.
    pub restored: Vec<(Group, Position)>,
    /// Groups of which the disk held damaged data that was given up.
    pub damaged: GroupSet,
    /// Most memory for records that replicas may still ask for.
    pub backlog_bytes: u64,
    /// The same for records that all replicas have acknowledged.
    pub acked_bytes: u64,
    /// The memory that a resync may use on a full node: for a copy beside the old one, or for
    /// changes that wait to be sent.
    pub resync_bytes: u64,
    /// The number of processors, which limits the pace of resyncs.
    pub cores: usize,
    /// Called when this node starts or stops serving groups.
    pub on_roles: Box<dyn Fn() + Send>,
    /// Receives the synchronous databases when they change, before any of them is served.
    pub on_modes: Box<dyn Fn(DatabaseSet) + Send>,
    /// Returns the node's recent client traffic. Full syncs slow down while it is high.
    pub traffic: Box<dyn Fn() -> Traffic + Send>,
}

/// Gives the engine the roles that the state machine has decided, and copies groups.
pub struct Driver<H: Host> {
    pub(super) host: Arc<H>,
    pub(super) engine: Arc<Engine>,
    pub(super) options: DriverOptions,
    pub(super) world: Option<World>,
    pub(super) tasks: VecDeque<Task>,
    pub(super) resyncs: BTreeMap<ResyncId, Outgoing>,
    pub(super) pace: Pace,
    /// Groups whose last resync could not be sent completely.
    pub(super) unsent: GroupSet,
    /// When the last copy was received that is not in the log on disk.
    pub(super) copied: Option<Millis>,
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
    synchronous: DatabaseSet,
    pub(super) pairing: AppliedPairing,
    pub(super) busy: BusyShards,
    /// When the lag of the replicas was last computed.
    pub(super) looked: Option<Millis>,
    /// Whether this node ends soon.
    pub(super) leaving: bool,
}

impl<H: Host> Driver<H> {
    /// Takes the engine over: it serves nothing, and keeps what was restored.
    pub fn new(host: Arc<H>, options: DriverOptions) -> Driver<H> {
        let engine = host.shared().engine.clone();
        host.lock().replicas = options.restored.iter().map(|(group, _)| *group).collect();
        engine.keep_groups_apart();
        engine.follow_all();
        Driver {
            host,
            engine,
            world: None,
            tasks: VecDeque::new(),
            resyncs: BTreeMap::new(),
            pace: Pace::new(options.cores),
            unsent: GroupSet::default(),
            copied: None,
            staging: Staging::default(),
            placing: BTreeMap::new(),
            free_memory: None,
            intake: Intake::default(),
            measured: None,
            synchronous: DatabaseSet::default(),
            pairing: AppliedPairing::default(),
            busy: BusyShards::default(),
            looked: None,
            leaving: false,
            options,
        }
    }

    /// The next task to start.
    pub fn poll_task(&mut self) -> Option<Task> {
        self.tasks.pop_front()
    }

    /// Whether the cluster has synchronous databases, whose leases need frequent ticks.
    pub fn has_synchronous(&self) -> bool {
        !self.synchronous.is_empty()
    }

    /// Follows a new control state.
    pub fn applied(&mut self, world: World) {
        if self.world.as_ref().is_none_or(|known| known.me != world.me) {
            self.start_core(world.me);
        }
        let (host, state) = (self.host.clone(), world.state.clone());
        let followers = &host.shared().followers;
        self.finish_placing(&state, world.me.node);
        self.intake.applied(&state, world.me);
        let partners = state.partners(world.me.node);
        host.lock().peers.set_partners(&partners);
        self.apply_modes(state.settings.synchronous());
        self.follow_pairing(state.pairing);
        let before = self.world.replace(world).map(|world| world.state);
        for node in followers.ending() {
            if before.as_ref().is_some_and(|before| before.member(node) != state.member(node)) {
                followers.set_ends(node, false);
            }
        }
        let reassigned = self.shared().with_core(|core| core.reassigned_by(&state));
        let exclusion = Exclusion::new(&host, &reassigned.unwrap_or_default());
        self.handle_rejected();
        self.handle(Input::Applied(&state));
        self.apply_roles();
        drop(exclusion);
        match before {
            Some(before) => note_acked(self.shared(), state.changed_since(&before)),
            None => note_acked(self.shared(), Group::with_pinned()),
        }
        self.open_streams();
        self.pump();
    }

    fn start_core(&mut self, me: Member) {
        let restored = std::mem::take(&mut self.options.restored);
        let groups = restored.iter().map(|(group, _)| *group);
        let incomplete: Vec<_> = groups.filter(|group| self.engine.is_incomplete(*group)).collect();
        let mut core = Replication::new(me, restored, self.options.backlog_bytes);
        core.retain_at_most(self.unsent_bytes_max());
        core.keep_acked(self.options.acked_bytes);
        incomplete.into_iter().for_each(|group| core.set_incomplete(group));
        let _exclusion = Exclusion::new(&self.host, &Group::with_pinned().collect());
        self.host.lock().core = Some(core);
    }

    fn apply_modes(&mut self, synchronous: DatabaseSet) {
        if self.world.is_some() && self.synchronous == synchronous {
            return;
        }
        self.synchronous = synchronous;
        self.host.lock().sync_flows = synchronous.iter().flat_map(|it| it.groups()).collect();
        // The mode must reach every shard before anything else happens.
        self.engine.all_shards().for_each(|shard| self.wait_for_shard(shard));
        self.engine.log_commands_whole(synchronous);
        (self.options.on_modes)(synchronous);
    }

    /// Blocks until a shard is free. Records keep leaving meanwhile.
    pub(super) fn wait_for_shard(&self, shard: usize) {
        while !self.host.await_shard(shard, SHARD_WAIT) {
            self.host.flush(false);
        }
    }

    /// Handles the passing of time.
    pub fn tick(&mut self) {
        self.host.flush(false);
        let followers = &self.shared().followers;
        let (ending, impairments) = (followers.ending(), followers.impairments());
        self.shared().with_core(|core| {
            core.set_ending(ending);
            core.set_impairments(impairments);
        });
        self.handle(Input::Tick);
        self.resume_skipped();
        self.look_at_lags();
        self.check_memory();
        self.tick_pairing();
        self.fail_resyncs(|_, resync| resync.is_stalled());
        let now = self.host.now();
        if self.copied.take_if(|at| now.since(*at) >= limits::RESYNC_SNAPSHOT_MS).is_some() {
            self.tasks.push_back(Task::Snapshot);
        }
        let unused = self.host.lock().peers.unused(now);
        unused.into_iter().for_each(|node| self.reset(node));
        self.open_streams();
        self.flow();
    }

    /// Does the work that other threads have left; see [`Host::wake`].
    pub fn pump(&mut self) {
        self.host.note_activity(self.host.now());
        self.flow();
    }

    /// Performs all actions of the state machine, and sends the records that there are.
    pub(super) fn flow(&mut self) {
        self.handle_rejected();
        let mut stopping = Vec::new();
        loop {
            match self.next_action() {
                Some(Output::Stop(group)) => stopping.push(group),
                Some(action) => self.carry_out(action),
                None if stopping.is_empty() => break,
                // Stop them together, so that their last records are collected at once.
                None => self.stop(&std::mem::take(&mut stopping)),
            }
        }
        self.publish_delay();
        let mut state = self.host.lock();
        self.host.transmit(&mut state, false);
        let (has_opened, broken) = (std::mem::take(&mut state.has_opened), state.peers.broken());
        drop(state);
        if has_opened {
            (self.options.on_roles)();
        }
        broken.into_iter().for_each(|node| self.reset(node));
    }

    fn carry_out(&mut self, output: Output) {
        log!(DEBUG, ?output, "executing a replication action");
        match output {
            Output::StartResync { to, group, epoch, id } => {
                log!(DEBUG, to = to.number(), group = group.number(), id, "starting a full sync");
                self.resyncs.insert((to, group, id), Outgoing::default());
                self.tasks.push_back(Task::SendResync((to, group, id), epoch));
            }
            Output::CancelResync(to, group, id) => {
                if self.resyncs.remove(&(to, group, id)).is_some() {
                    self.tasks.push_back(Task::CancelResync((to, group, id)));
                }
            }
            Output::Verify(end) => {
                self.begin_placing(end);
                self.tasks.push_back(Task::Verify(end));
            }
            Output::Save(group, id) => self.tasks.push_back(Task::Save(group, id)),
            Output::Propose(changes) => self.tasks.push_back(Task::Propose(changes)),
            Output::Lead(group, epoch, position) => self.lead(group, epoch, position),
            Output::Resume(group) => self.resume(group),
            Output::Drop(group) => self.drop_group(group),
            Output::Discard(group) => self.discard_outdated(group),
            Output::Send(..) | Output::Stop(_) => unreachable!("done by the caller"),
        }
    }

    /// Ends a [`Task::Save`].
    pub fn saved(&mut self, group: Group, id: u64, is_written: bool) {
        self.handle(Input::Saved(group, id, is_written));
        self.pump();
    }

    /// Handles a reply that [`Host::defer_reply`] has received.
    pub fn discard_decided(&mut self, reply: DiscardReply) {
        let DiscardReply { from, number, group, id, is_granted } = reply;
        if self.is_current(from, number) {
            let reply = Input::Message(from, Message::DiscardReply { group, id, is_granted });
            self.change_replica(group, |driver| driver.handle(reply));
        }
    }

    /// Starts or cancels leaving, in which other nodes take over the groups that they replicate.
    pub fn leave(&mut self, ends: bool) {
        self.leaving = ends;
        self.handle(Input::Leave(ends));
        self.pump();
    }

    /// Whether this node still leads groups that others could take over, or have yet to replicate.
    pub fn has_heirs(&self) -> bool {
        let now = self.host.now();
        self.core_is(|core| core.has_heirs(now) || core.unshared() > 0 || core.is_required())
    }

    /// Stops replication, because the node ends.
    pub fn end(&mut self) {
        self.tasks.extend(std::mem::take(&mut self.resyncs).into_keys().map(Task::CancelResync));
        let _exclusion = Exclusion::new(&self.host, &Group::with_pinned().collect());
        let mut state = self.host.lock();
        (state.core, state.peers) = Default::default();
    }

    /// Makes a change and performs the resulting actions, while no records reach the group.
    pub(super) fn change_replica<T>(
        &mut self,
        group: Group,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let _exclusion = self.exclude(group);
        // A failed record cancels a staged resync, which must happen before its end is accepted.
        self.handle_rejected();
        let result = change(self);
        self.pump();
        result
    }

    pub(super) fn exclude(&self, group: Group) -> Exclusion<H> {
        Exclusion::new(&self.host, &[group].into_iter().collect())
    }

    pub(super) fn shared(&self) -> &Shared<H::Link> {
        self.host.shared()
    }

    pub(super) fn handle(&mut self, input: Input<'_>) {
        self.note_resync_event(&input);
        self.shared().with_core(|core| core.handle(input, self.host.now()));
    }

    /// Whether there is a state machine, and it meets the condition.
    pub(super) fn core_is(&self, condition: impl FnOnce(&Core) -> bool) -> bool {
        self.shared().with_core(|core| condition(core)).unwrap_or(false)
    }

    pub(super) fn digester(&self) -> Digester {
        Digester::new(self.world.as_ref().map_or(0, |world| world.state.settings.hash_seed))
    }

    /// Most memory that one queue of unsent changes may take before it drops them.
    pub(super) fn unsent_bytes_max(&self) -> u64 {
        let limit = self.engine.max_memory();
        limit.unwrap_or(limits::UNSENT_BYTES_UNLIMITED).max(limits::UNSENT_BYTES_MIN)
    }
}
