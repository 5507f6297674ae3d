//! Carries out the decisions of `cluster::replication` on the data thread. Its tasks share one
//! state for all groups and nodes. Decides nothing.

use super::apply::{Applier, Origin};
use super::busy::BusyShards;
use super::incoming::Next;
use super::inner::Inner;
use super::outgoing::Outgoing;
use super::pace::Pace;
use super::resync;
use super::shared::{Shared, now};
use super::staging::Staging;
use super::streams::{RECORDS, RESYNC, records_of};
use super::{Event, ReplicatorOptions, World, unsent_bytes_max};
use crate::clock;
use crate::command::Time;
use crate::config::machine;
use crate::engine::Engine;
use crate::limits;
use crate::peer::{Endpoint, Receiver};
use bytes::Bytes;
use cluster::control::Position;
use cluster::database::DatabaseSet;
use cluster::group_set::GroupSet;
use cluster::message::{Message, ResyncEnd};
use cluster::node::NodeId;
use cluster::record::Seq;
use cluster::replication::{Digester, Input, Intake, Output, Replication, TICK_MS};
use cluster::slot::Group;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;

/// State of the data thread; clones share it.
#[derive(Clone)]
pub(super) struct Drive(Rc<RefCell<Inner>>);

/// The interval at which a held shard or a full log is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(limits::REPLICATION_RETRY_MS);

/// Identifies a resync.
pub(super) type ResyncId = (NodeId, Group, u64);

impl Drive {
    /// Takes the engine over: it serves nothing, and keeps what was restored.
    pub(super) fn new(
        options: ReplicatorOptions,
        endpoint: Endpoint,
        shared: Arc<Shared>,
    ) -> Drive {
        let engine = options.engine;
        shared.lock().replicas = options.restored.iter().map(|(group, _)| *group).collect();
        engine.keep_groups_apart();
        engine.follow_all();
        Drive(Rc::new(RefCell::new(Inner {
            shared,
            world: None,
            restored: options.restored,
            backlog_bytes: options.backlog_bytes,
            engine,
            endpoint,
            resyncs: BTreeMap::new(),
            pace: Pace::new(machine::cores()),
            traffic: options.traffic,
            unsent: GroupSet::default(),
            copied: None,
            propose: options.propose,
            on_roles: options.on_roles,
            save_copy: options.save_copy,
            on_copied: options.on_copied,
            staging: Staging::default(),
            placing: BTreeMap::new(),
            free_memory: None,
            intake: Intake::default(),
            measured: None,
            damaged: options.damaged,
            followers: options.followers,
            synchronous: DatabaseSet::default(),
            on_modes: options.on_modes,
            pairing: Default::default(),
            busy: BusyShards::default(),
            looked: None,
            leaving: false,
        })))
    }

    /// The control state has changed.
    pub(super) fn applied(&self, world: World) {
        let mut inner = self.0.borrow_mut();
        let shared = inner.shared.clone();
        let known = inner.world.as_ref().map(|world| world.me);
        if known != Some(world.me) {
            let restored = std::mem::take(&mut inner.restored);
            let incomplete = restored.iter().map(|(group, _)| *group);
            let incomplete: Vec<_> =
                incomplete.filter(|group| inner.engine.is_incomplete(*group)).collect();
            let mut core = Replication::new(world.me, restored, inner.backlog_bytes);
            core.retain_at_most(unsent_bytes_max(&inner.engine));
            if let Some(max) = inner.engine.max_memory() {
                core.keep_acked((max / limits::BACKLOG_PART).max(limits::BACKLOG_ACKED_BYTES_MIN));
            }
            incomplete.into_iter().for_each(|group| core.set_incomplete(group));
            let _exclusion = shared.exclude(&Group::with_pinned().collect());
            shared.lock().core = Some(core);
        }
        let others = world.state.nodes.iter().filter(|(id, _)| **id != world.me.node);
        // Ignore nodes that were removed.
        let others = others.filter(|(_, node)| node.is_member() && !node.addresses.data.is_empty());
        let peers: Vec<_> = others.map(|(id, node)| (*id, node.addresses.data.clone())).collect();
        inner.endpoint.set_peers(peers);
        let state = world.state.clone();
        inner.finish_placing(&state, world.me.node);
        inner.intake.applied(&state, world.me);
        let partners = state.partners(world.me.node);
        shared.lock().streams.set_partners(&partners);
        inner.apply_modes(state.settings.synchronous());
        inner.follow_pairing(state.pairing);
        let before = inner.world.replace(world).map(|world| world.state);
        for node in inner.followers.ending() {
            if before.as_ref().is_some_and(|before| before.member(node) != state.member(node)) {
                inner.followers.set_ends(node, false);
            }
        }
        let reassigned = shared.with_core(|core| core.reassigned_by(&state));
        let exclusion = shared.exclude(&reassigned.unwrap_or_default());
        inner.handle_rejected();
        inner.handle(Input::Applied(&state));
        inner.apply_roles();
        drop(exclusion);
        match before {
            Some(before) => shared.note_acked(state.changed_since(&before)),
            None => shared.note_acked(Group::with_pinned()),
        }
        drop(inner);
        self.open_streams();
        self.pump();
    }

    /// Handles an event of the endpoint.
    pub(super) fn event(&self, event: Event) {
        match event {
            Event::Down(node) => self.lost_ours(node),
            Event::Stream(from, RECORDS, receiver) => {
                tokio::task::spawn_local(self.clone().receive(from, receiver));
            }
            Event::Stream(from, RESYNC, receiver) => {
                tokio::task::spawn_local(resync::receive(self.clone(), from, receiver));
            }
            // A stream of a later version.
            Event::Stream(..) => {}
            Event::Discard { from, number, group, id, is_granted } => {
                let reply = Input::Message(from, Message::DiscardReply { group, id, is_granted });
                if self.is_current(from, number) {
                    self.change_replica(group, |inner| inner.handle(reply));
                }
            }
        }
    }

    /// Does the work that other threads have left.
    pub(super) fn work(&self) {
        self.shared().use_lanes();
        self.shared().send_batch();
        self.pump();
    }

    /// Whether anything waits for a shard that a long command holds.
    pub(super) fn awaits_shards(&self) -> bool {
        self.0.borrow().awaited_shard().is_some()
    }

    /// Catches up on the shards that are free again.
    pub(super) fn retry_shards(&self) {
        if self.0.borrow_mut().retry_shards() {
            self.flow();
            self.0.borrow_mut().apply_roles();
        }
        self.0.borrow_mut().resume_skipped();
        self.pump();
    }

    /// Waits until no long command holds the group's shard.
    pub(super) async fn shard_turn(&self, group: Group) {
        let engine = self.engine();
        while self.0.borrow_mut().busy.blocks(&engine, group) {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Handles the passing of time.
    pub(super) fn tick(&self) {
        let mut inner = self.0.borrow_mut();
        let shared = inner.shared.clone();
        shared.use_lanes();
        shared.send_batch();
        let ending = inner.followers.ending();
        shared.with_core(|core| core.set_ending(ending));
        let impairments = inner.followers.impairments();
        shared.with_core(|core| core.set_impairments(impairments));
        inner.handle(Input::Tick);
        inner.resume_skipped();
        shared.with_core(|core| shared.commits.set_lag_ms(core.commit_lag_ms(now())));
        // Lets held replies time out.
        shared.commits.end_round();
        inner.look_at_lags();
        inner.check_memory();
        inner.tick_pairing();
        inner.fail_resyncs(|_, resync| resync.is_stalled());
        let now = now();
        if inner.copied.is_some_and(|at| now.since(at) >= limits::RESYNC_SNAPSHOT_MS) {
            inner.copied = None;
            (inner.on_copied)();
        }
        let unused = shared.lock().streams.unused(now);
        drop(inner);
        unused.into_iter().for_each(|node| self.reset(node));
        self.open_streams();
        self.flow();
    }

    /// When to look at the time again: seldom while nothing comes and goes.
    pub(super) fn pause(&self) -> Duration {
        let inner = self.0.borrow();
        let active_ms = inner.shared.active_ms.load(Ordering::Relaxed);
        let is_quiet =
            now().0 >= active_ms + limits::REPLICATION_QUIET_MS && inner.synchronous.is_empty();
        let pause_ms = if is_quiet { limits::REPLICATION_REST_MS } else { TICK_MS };
        Duration::from_millis(pause_ms)
    }

    /// The node ends.
    pub(super) fn end(&self) {
        let mut inner = self.0.borrow_mut();
        std::mem::take(&mut inner.resyncs).into_values().for_each(|task| task.abort());
        let _exclusion = inner.shared.exclude(&Group::with_pinned().collect());
        let mut state = inner.shared.lock();
        (state.core, state.streams) = Default::default();
    }

    /// Something has happened: does what follows.
    fn pump(&self) {
        self.shared().note_activity(now());
        self.flow();
    }

    /// Does all that is wanted, and sends the records that there are.
    fn flow(&self) {
        let mut inner = self.0.borrow_mut();
        inner.handle_rejected();
        let mut stopping = Vec::new();
        loop {
            let Some(output) = inner.next_action() else {
                if stopping.is_empty() {
                    break;
                }
                // Stop them together, so that their last records are collected at once.
                inner.stop(&std::mem::take(&mut stopping));
                continue;
            };
            match output {
                Output::Stop(group) => stopping.push(group),
                Output::Verify(end) => {
                    inner.begin_placing(end);
                    tokio::task::spawn_local(self.clone().verify(end));
                }
                Output::Save(group, id) => {
                    let saved = (inner.save_copy)(group);
                    tokio::task::spawn_local(self.clone().save(group, id, saved));
                }
                Output::StartResync { to, group, epoch, id } => {
                    tracing::debug!(
                        to = to.number(),
                        group = group.number(),
                        id,
                        "starting a full sync"
                    );
                    let waiting = Arc::new(AtomicUsize::new(0));
                    let sending =
                        resync::send(self.clone(), (to, group, id), epoch, waiting.clone());
                    let task = tokio::task::spawn_local(sending);
                    inner
                        .resyncs
                        .insert((to, group, id), Outgoing::new(task.abort_handle(), waiting));
                }
                other => inner.carry_out(other),
            }
        }
        inner.tell_delay();
        let mut state = inner.shared.lock();
        inner.shared.send_records(&mut state, false);
        let (has_opened, broken) = (std::mem::take(&mut state.has_opened), state.streams.broken());
        drop(state);
        if has_opened {
            (inner.on_roles)();
        }
        drop(inner);
        broken.into_iter().for_each(|node| self.reset(node));
    }

    /// Applies the staged parts of a resync, and compares the result with the primary's digest.
    async fn verify(self, end: ResyncEnd) {
        while self.0.borrow_mut().place_part(end.group) {
            tokio::task::yield_now().await;
            self.shard_turn(end.group).await;
        }
        let whole = self.engine().is_whole(end.group);
        let matches = whole && (end.items == resync::NOT_COUNTED || self.is_same(&end).await);
        self.change_replica(end.group, |inner| inner.verified(end, matches));
    }

    async fn is_same(&self, end: &ResyncEnd) -> bool {
        let counted = resync::counted(self, &self.engine(), end.group, Time(end.counted.0)).await;
        counted.is_some_and(|(_, digest)| (digest.items, digest.sum) == (end.items, end.digest))
    }

    /// Reports when a copy is on disk, or at once if there is no log.
    async fn save(self, group: Group, id: u64, saved: Option<oneshot::Receiver<bool>>) {
        let written = match saved {
            // Nothing is reported if the node ends.
            Some(saved) => match saved.await {
                Ok(written) => written,
                Err(_) => return,
            },
            None => true,
        };
        self.0.borrow_mut().handle(Input::Saved(group, id, written));
        self.pump();
    }

    /// Starts or cancels leaving, in which other nodes take over the groups that they replicate.
    pub(super) fn leave(&self, ends: bool) {
        let mut inner = self.0.borrow_mut();
        inner.leaving = ends;
        inner.handle(Input::Leave(ends));
        drop(inner);
        self.pump();
    }

    /// Whether this node still leads groups that others could take over, or have yet to replicate.
    pub(super) fn has_heirs(&self) -> bool {
        let inner = self.0.borrow();
        inner.core_is(|core| core.has_heirs(now()) || core.unshared() > 0 || core.is_required())
    }

    /// Drops the streams to and from a node, so that they are opened again.
    fn reset(&self, node: NodeId) {
        let was_up = self.shared().lock().streams.reset(node);
        self.gone(node, was_up);
        // The streams of former partners end normally, while forwarded commands use the connection.
        let is_partner = self.shared().lock().streams.of(node).is_partner;
        if is_partner {
            self.0.borrow().endpoint.disconnect(node);
        }
        self.pump();
    }

    /// The connection to a node is lost, and with it this node's stream. The other node's stream
    /// may already be a new one, so it stays; otherwise it ends by itself.
    fn lost_ours(&self, node: NodeId) {
        let was_up = self.shared().lock().streams.lose_ours(node);
        self.gone(node, was_up);
        self.pump();
    }

    /// Drops all unfinished work with a node.
    fn gone(&self, node: NodeId, was_up: bool) {
        let mut inner = self.0.borrow_mut();
        if was_up {
            inner.handle(Input::PeerDown(node));
            inner.followers.forget(node);
            if !inner.leaving {
                // It may be back soon.
                inner.followers.set_ends(node, false);
            }
            inner.staging.forget_from(node);
        }
        inner.fail_resyncs(|to, _| to == node);
    }

    /// Opens missing streams.
    fn open_streams(&self) {
        let inner = self.0.borrow();
        let (Some(world), mut state) = (&inner.world, inner.shared.lock()) else { return };
        for (&node, config) in &world.state.nodes {
            if node == world.me.node || !config.is_member() || config.addresses.data.is_empty() {
                continue;
            }
            let streams = state.streams.of(node);
            if !streams.is_partner || streams.ours.is_some() || streams.opening {
                continue;
            }
            streams.opening = true;
            let number = streams.number;
            tokio::task::spawn_local(self.clone().open(node, number));
        }
    }

    async fn open(self, node: NodeId, number: u64) {
        let endpoint = self.0.borrow().endpoint.clone();
        let time = Duration::from_millis(limits::REPLICATION_OPEN_MS_MAX);
        let opened = endpoint.open(node, RECORDS, time).await;
        if opened.is_err() {
            tokio::time::sleep(Duration::from_millis(limits::REPLICATION_REOPEN_MS)).await;
        }
        if !self.is_current(node, number) {
            return;
        }
        let mut inner = self.0.borrow_mut();
        inner.shared.lock().streams.of(node).opening = false;
        let (Ok(sender), Some(hello)) = (opened, inner.hello()) else { return };
        if sender.try_send(&[hello]).is_err() {
            return;
        }
        inner.shared.lock().streams.of(node).ours = Some(Arc::new(sender));
        inner.greet(node);
        drop(inner);
        self.pump();
    }

    /// Handles messages from a node until its stream ends.
    async fn receive(self, from: NodeId, mut receiver: Receiver) {
        let Ok(Some(first)) = receiver.next().await else { return };
        let Ok(Message::Hello(hello)) = Message::decode(&first) else { return };
        let number = {
            let mut inner = self.0.borrow_mut();
            if hello.from.node != from || !inner.is_ours(&hello) {
                tracing::warn!(
                    node = from.number(),
                    "rejected a stream from another cluster or plane"
                );
                return;
            }
            let is_second = inner.shared.lock().streams.of(from).theirs.is_some();
            if is_second {
                // The previous stream is dead, even if this was not noticed yet, and so is this
                // node's own.
                drop(inner);
                self.reset(from);
                inner = self.0.borrow_mut();
            }
            inner.shared.lock().streams.of(from).theirs = Some(hello.from);
            let number = inner.shared.lock().streams.of(from).number;
            inner.greet(from);
            number
        };
        self.open_streams();
        self.pump();
        let (shared, is_current) = (self.shared(), || self.is_current(from, number));
        let origin = Origin { node: from, token: None };
        let take = |body: Bytes| match records_of(&body) {
            Some(frame) => shared.apply(origin, &frame, Applier::Background).map(drop),
            None => shared.receive(&mut shared.lock(), from, &body),
        };
        let awaits_log = || shared.source.expects_space();
        while let Ok(Some(body)) = receiver.next().await {
            while awaits_log() {
                tokio::time::sleep(RETRY).await;
            }
            if !is_current() {
                break;
            }
            let mut taken = take(body);
            while taken.is_ok()
                && !awaits_log()
                && let Ok(Some(body)) = receiver.next_here()
            {
                taken = take(body);
            }
            self.pump();
            if taken.is_err() {
                break;
            }
        }
        if is_current() {
            self.reset(from);
        }
    }

    fn is_current(&self, node: NodeId, number: u64) -> bool {
        self.shared().lock().streams.is_current(node, number)
    }

    /// Makes a change and performs the resulting actions, while no records reach the group.
    pub(super) fn change_replica<T>(
        &self,
        group: Group,
        change: impl FnOnce(&mut Inner) -> T,
    ) -> T {
        let _exclusion = self.0.borrow().exclude(group);
        // A failed record cancels a staged resync, which must happen before its end is accepted.
        self.0.borrow_mut().handle_rejected();
        let result = change(&mut self.0.borrow_mut());
        self.pump();
        result
    }

    /// Applies one buffered part of an incoming resync, if it can.
    pub(super) fn advance_resync(&self, from: NodeId, group: Group, id: u64) -> Result<Next, ()> {
        self.0.borrow_mut().advance_resync(from, group, id)
    }

    /// Notes the last record that an outgoing resync contains.
    pub(super) fn resync_walked(&self, (to, group, id): ResyncId, seq: Seq) {
        let mut inner = self.0.borrow_mut();
        inner.resyncs.entry((to, group, id)).and_modify(|resync| resync.is_walked = true);
        inner.shared.with_core(|core| core.resync_walked(to, group, id, seq, now()));
    }

    /// Ends a resync and drops its received parts. If this node `refused` it, the sender is
    /// informed, because it may have sent everything and be waiting.
    pub(super) fn resync_over(&self, from: NodeId, group: Group, id: u64, refused: bool) {
        let mut inner = self.0.borrow_mut();
        inner.staging.end(group, from, id);
        if refused {
            inner.handle(Input::ResyncRefused(from, group, id));
            drop(inner);
            self.pump();
        }
    }

    /// Notes that only the last message of an outgoing resync remains to be sent.
    pub(super) fn resync_sent(&self, (to, group, id): ResyncId, position: Position) {
        self.0.borrow_mut().handle(Input::ResyncSent(to, group, id, position));
    }

    /// Handles the end of an outgoing resync.
    pub(super) fn resync_ended(&self, (to, group, id): ResyncId, is_sent: bool) {
        let mut inner = self.0.borrow_mut();
        if inner.resyncs.remove(&(to, group, id)).is_none() {
            return;
        }
        if is_sent {
            inner.unsent.remove(group);
        } else {
            inner.unsent.insert(group);
            inner.handle(Input::ResyncFailed(to, group, id));
        }
        drop(inner);
        self.pump();
    }

    fn shared(&self) -> Arc<Shared> {
        self.0.borrow().shared.clone()
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        self.0.borrow().endpoint.clone()
    }

    pub(super) fn digester(&self) -> Digester {
        self.0.borrow().digester()
    }

    pub(super) fn engine(&self) -> Arc<Engine> {
        self.0.borrow().engine.clone()
    }

    /// Waits until another part of a copy may be sent, and checks the limit now and then.
    pub(super) async fn resync_turn(&self, resync: ResyncId) {
        let most = Duration::from_millis(limits::RESYNC_LOOK_MS);
        loop {
            let wait_ns = self.0.borrow().resync_wait_ns(resync, clock::monotonic_nanos());
            if wait_ns == 0 {
                return;
            }
            tokio::time::sleep(Duration::from_nanos(wait_ns).min(most)).await;
        }
    }

    /// Records the time and size of a part that was sent.
    pub(super) fn resync_spent(&self, resync: ResyncId, took_ns: u64, bytes: usize) {
        let mut inner = self.0.borrow_mut();
        if let Some(outgoing) = inner.resyncs.get_mut(&resync).filter(|it| it.has_delayed) {
            return outgoing.sent(bytes);
        }
        let conditions = inner.pace_conditions(resync);
        inner.pace.spent(clock::monotonic_nanos(), took_ns, bytes, conditions);
    }
}
