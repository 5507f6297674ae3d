//! Carries out the decisions of `cluster::replication` on the data thread. Its tasks share one
//! state for all groups and nodes. Decides nothing.

use super::busy::BusyShards;
use super::incoming::Next;
use super::inner::{Inner, now};
use super::outgoing::Outgoing;
use super::pace::Pace;
use super::resync;
use super::source::Source;
use super::staging::Staging;
use super::streams::{AllStreams, RECORDS, RESYNC};
use super::{Event, ReplicatorOptions, Watched, World, unsent_bytes_max};
use crate::clock;
use crate::command::Time;
use crate::config::machine;
use crate::engine::{Engine, Role};
use crate::limits;
use crate::peer::{Endpoint, Receiver};
use bytes::Bytes;
use cluster::control::Position;
use cluster::database::DatabaseSet;
use cluster::group_set::GroupSet;
use cluster::message::{Message, ResyncEnd};
use cluster::node::NodeId;
use cluster::record::Seq;
use cluster::record::select::Selection;
use cluster::replication::{Digester, Input, Intake, Output, Replication, TICK_MS};
use cluster::slot::Group;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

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
        watched: Watched,
        grown: &Arc<Notify>,
        woken: &Rc<Notify>,
    ) -> Drive {
        let Watched { feed, delay } = watched;
        let engine = options.engine;
        let mut roles: Box<[Role]> = Group::with_pinned().map(|_| Role::Absent).collect();
        for &(group, _) in &options.restored {
            roles[usize::from(group.number())] = Role::Replica;
        }
        engine.keep_groups_apart();
        engine.follow_all();
        Drive(Rc::new(RefCell::new(Inner {
            core: None,
            world: None,
            restored: options.restored,
            backlog_bytes: options.backlog_bytes,
            source: Source::new(
                engine.clone(),
                options.log,
                feed,
                options.followers.clone(),
                grown,
            ),
            engine,
            endpoint,
            streams: AllStreams::default(),
            resyncs: BTreeMap::new(),
            pace: Pace::new(machine::cores()),
            traffic: options.traffic,
            unsent: GroupSet::default(),
            failures: Default::default(),
            selection: Selection::default(),
            roles,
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
            commits: options.commits,
            synchronous: DatabaseSet::default(),
            on_modes: options.on_modes,
            busy: BusyShards::default(),
            awaits_log: false,
            delay,
            delay_ms: 0,
            looked: None,
            leaving: false,
            stirred: now(),
            woken: woken.clone(),
            warned: None,
        })))
    }

    /// The control state has changed.
    pub(super) fn applied(&self, world: World) {
        let mut inner = self.0.borrow_mut();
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
            inner.core = Some(core);
        }
        let others = world.state.nodes.iter().filter(|(id, _)| **id != world.me.node);
        // Ignore nodes that were removed.
        let others = others.filter(|(_, node)| node.is_member() && !node.addresses.data.is_empty());
        let peers: Vec<_> = others.map(|(id, node)| (*id, node.addresses.data.clone())).collect();
        inner.endpoint.set_peers(peers);
        let state = world.state.clone();
        inner.finish_placing(&state, world.me.node);
        inner.intake.applied(&state, world.me);
        inner.streams.set_partners(&state.partners(world.me.node));
        inner.apply_modes(state.settings.synchronous());
        let before = inner.world.replace(world).map(|world| world.state);
        for node in inner.followers.ending() {
            if before.as_ref().is_some_and(|before| before.member(node) != state.member(node)) {
                inner.followers.set_ends(node, false);
            }
        }
        inner.handle(Input::Applied(&state));
        inner.apply_roles();
        match before {
            Some(before) => state.changed_since(&before).for_each(|group| inner.note_acked(group)),
            None => Group::with_pinned().for_each(|group| inner.note_acked(group)),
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
        }
    }

    /// Sends new log records. If any were ready, returns how long to collect the next ones.
    pub(super) fn grown(&self) -> Option<Duration> {
        let has_records = self.0.borrow_mut().take_log();
        self.pump();
        has_records.then(|| self.0.borrow().source.pause())
    }

    /// Whether anything waits for a shard that a long command holds.
    pub(super) fn awaits_shards(&self) -> bool {
        self.0.borrow().awaited_shard().is_some()
    }

    /// Catches up on the shards that are free again.
    pub(super) fn retry_shards(&self) {
        if self.0.borrow_mut().retry_shards() {
            self.flow();
            let mut inner = self.0.borrow_mut();
            inner.apply_roles();
            inner.resume_skipped();
        }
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
        inner.take_log();
        let ending = inner.followers.ending();
        inner.core.as_mut().into_iter().for_each(|core| core.set_ending(ending.clone()));
        inner.handle(Input::Tick);
        inner.resume_skipped();
        inner.tick_commits();
        inner.look_at_lags();
        inner.check_memory();
        inner.fail_resyncs(|_, resync| resync.is_stalled());
        let now = now();
        if inner.copied.is_some_and(|at| now.since(at) >= limits::RESYNC_SNAPSHOT_MS) {
            inner.copied = None;
            (inner.on_copied)();
        }
        let unused = inner.streams.unused(now);
        drop(inner);
        unused.into_iter().for_each(|node| self.reset(node));
        self.open_streams();
        self.flow();
    }

    /// When to look at the time again: seldom while nothing comes and goes.
    pub(super) fn pause(&self) -> Duration {
        let inner = self.0.borrow();
        let is_quiet = now().since(inner.stirred) >= limits::REPLICATION_QUIET_MS
            && inner.synchronous.is_empty();
        let pause_ms = if is_quiet { limits::REPLICATION_REST_MS } else { TICK_MS };
        Duration::from_millis(pause_ms)
    }

    /// The node ends.
    pub(super) fn end(&self) {
        let mut inner = self.0.borrow_mut();
        std::mem::take(&mut inner.resyncs).into_values().for_each(|task| task.abort());
    }

    /// Something has happened: does what follows.
    fn pump(&self) {
        {
            let mut inner = self.0.borrow_mut();
            inner.stirred = now();
            inner.woken.notify_one();
        }
        self.flow();
    }

    /// Does all that is wanted, and sends the records that there are.
    fn flow(&self) {
        let mut inner = self.0.borrow_mut();
        if inner.report_stored()
            && !inner.awaits_log
            && let Some(round) = inner.source.next_round()
        {
            inner.awaits_log = true;
            tokio::task::spawn_local(self.clone().flow_after(round));
        }
        inner.publish_commits();
        let (mut broken, mut stopping) = (Vec::new(), Vec::new());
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
                Output::Send(to, message) => {
                    if inner.send(to, &message).is_err() {
                        broken.push(to);
                    }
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
        broken.extend(inner.send_records());
        inner.tell_delay();
        drop(inner);
        broken.into_iter().for_each(|node| self.reset(node));
    }

    async fn flow_after(self, round: impl Future<Output = ()>) {
        round.await;
        self.0.borrow_mut().awaits_log = false;
        self.flow();
    }

    /// Applies the staged parts of a resync, and compares the result with the primary's digest.
    async fn verify(self, end: ResyncEnd) {
        while self.0.borrow_mut().place_part(end.group) {
            tokio::task::yield_now().await;
            self.shard_turn(end.group).await;
        }
        let whole = self.engine().is_whole(end.group);
        let matches = whole && (end.items == resync::NOT_COUNTED || self.is_same(&end).await);
        self.0.borrow_mut().verified(end, matches);
        self.pump();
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
        let Some(core) = &inner.core else { return false };
        core.has_heirs(now()) || core.unshared() > 0 || core.is_required()
    }

    /// Drops the streams to and from a node, so that they are opened again.
    fn reset(&self, node: NodeId) {
        let was_up = self.0.borrow_mut().streams.reset(node);
        self.gone(node, was_up);
        // The streams of former partners end normally, while forwarded commands use the connection.
        let is_partner = self.0.borrow_mut().streams.of(node).is_partner;
        if is_partner {
            self.0.borrow().endpoint.disconnect(node);
        }
        self.pump();
    }

    /// The connection to a node is lost, and with it this node's stream. The other node's stream
    /// may already be a new one, so it stays; otherwise it ends by itself.
    fn lost_ours(&self, node: NodeId) {
        let was_up = self.0.borrow_mut().streams.lose_ours(node);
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
        let mut inner = self.0.borrow_mut();
        let Some(world) = inner.world.clone() else { return };
        for (&node, config) in &world.state.nodes {
            if node == world.me.node || !config.is_member() || config.addresses.data.is_empty() {
                continue;
            }
            let streams = inner.streams.of(node);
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
        let mut inner = self.0.borrow_mut();
        if !inner.streams.is_current(node, number) {
            return;
        }
        inner.streams.of(node).opening = false;
        let (Ok(sender), Some(hello)) = (opened, inner.hello()) else { return };
        if sender.try_send(&[hello]).is_err() {
            return;
        }
        inner.streams.of(node).ours = Some(sender);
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
            if inner.streams.of(from).theirs.is_some() {
                // The previous stream is dead, even if this was not noticed yet, and so is this
                // node's own.
                drop(inner);
                self.reset(from);
                inner = self.0.borrow_mut();
            }
            inner.streams.of(from).theirs = Some(hello.from);
            let number = inner.streams.of(from).number;
            inner.greet(from);
            number
        };
        self.open_streams();
        self.pump();
        let is_current = || self.0.borrow().streams.is_current(from, number);
        let take = |body: Bytes| self.0.borrow_mut().message(from, &body);
        let awaits_log = || self.0.borrow_mut().source.expects_space();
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

    /// Handles a message of an incoming resync. The first message identifies the resync.
    pub(super) fn resync_message(
        &self,
        from: NodeId,
        body: &Bytes,
    ) -> Result<Option<(Group, u64)>, ()> {
        let done = self.0.borrow_mut().resync_message(from, body);
        self.pump();
        done
    }

    /// Applies one buffered part of an incoming resync, if it can.
    pub(super) fn advance_resync(&self, from: NodeId, group: Group, id: u64) -> Result<Next, ()> {
        self.0.borrow_mut().advance_resync(from, group, id)
    }

    /// Notes the last record that an outgoing resync contains.
    pub(super) fn resync_walked(&self, (to, group, id): ResyncId, seq: Seq) {
        let mut inner = self.0.borrow_mut();
        inner.resyncs.entry((to, group, id)).and_modify(|resync| resync.is_walked = true);
        inner.core.iter_mut().for_each(|core| core.resync_walked(to, group, id, seq, now()));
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

    /// Handles the end of an outgoing resync.
    pub(super) fn resync_ended(&self, (to, group, id): ResyncId, at: Option<Position>) {
        let mut inner = self.0.borrow_mut();
        if inner.resyncs.remove(&(to, group, id)).is_none() {
            return;
        }
        match at {
            Some(position) => {
                inner.unsent.remove(group);
                inner.handle(Input::ResyncSent(to, group, id, position));
            }
            None => {
                inner.unsent.insert(group);
                inner.handle(Input::ResyncFailed(to, group, id));
            }
        }
        drop(inner);
        self.pump();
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
