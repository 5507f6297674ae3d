//! Runs the replication driver on the data thread, and each of its tasks as a task of Tokio.

use super::shared::{Shared, now};
use super::streams::{RECORDS, RESYNC, Session, records_of};
use super::{Event, ReplicatorOptions, SaveCopy, World, resync};
use crate::limits;
use bytes::Bytes;
use cluster::control::GroupChange;
use cluster::message::ResyncEnd;
use cluster::node::NodeId;
use cluster::replication::TICK_MS;
use cluster::slot::Group;
use crabcache_common::config::machine;
use crabcache_control::peer::{Endpoint, Receiver};
use crabcache_replication::limits::{
    BACKLOG_ACKED_BYTES_MIN, BACKLOG_PART, SMALL_BACKLOG_BYTES_MIN, SMALL_BACKLOG_PART,
};
use crabcache_replication::replication::{
    Applier, Driver, DriverOptions, Host, Origin, ResyncId, Task, Verification, apply, receive,
};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, spawn_local};

/// The interval at which a held shard or a full log is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(limits::REPLICATION_RETRY_MS);

/// State of the data thread, which its tasks share.
pub(super) struct Drive {
    driver: RefCell<Driver<Shared>>,
    pub(super) shared: Arc<Shared>,
    pub(super) endpoint: Endpoint,
    /// The tasks of the outgoing resyncs that have not ended.
    pub(super) sending: RefCell<BTreeMap<ResyncId, AbortHandle>>,
    propose: Box<dyn Fn(Vec<GroupChange>) + Send>,
    save_copy: SaveCopy,
    on_copied: Box<dyn Fn() + Send>,
}

impl Drive {
    /// Takes the engine over: it serves nothing, and keeps what was restored.
    pub(super) fn new(
        options: ReplicatorOptions,
        endpoint: Endpoint,
        shared: Arc<Shared>,
    ) -> Rc<Drive> {
        let ReplicatorOptions { restored, damaged, backlog_bytes, .. } = options;
        let ReplicatorOptions { on_roles, on_modes, traffic, .. } = options;
        let ReplicatorOptions { engine, propose, save_copy, on_copied, .. } = options;
        let part = |max: u64| (max / BACKLOG_PART).max(BACKLOG_ACKED_BYTES_MIN);
        let small = |max| SMALL_BACKLOG_BYTES_MIN.max(max / SMALL_BACKLOG_PART);
        let options = DriverOptions {
            restored,
            damaged,
            backlog_bytes: engine.max_memory().map_or(backlog_bytes, small).min(backlog_bytes),
            acked_bytes: engine.max_memory().map_or(backlog_bytes, part),
            resync_bytes: backlog_bytes,
            cores: machine::cores(),
            on_roles,
            on_modes,
            traffic,
        };
        let (driver, sending) = (Driver::new(shared.clone(), options).into(), RefCell::default());
        Rc::new(Drive { driver, shared, endpoint, sending, propose, save_copy, on_copied })
    }

    /// Calls the driver, and starts the tasks that result.
    pub(super) fn call<T>(self: &Rc<Drive>, call: impl FnOnce(&mut Driver<Shared>) -> T) -> T {
        let mut driver = self.driver.borrow_mut();
        let result = call(&mut driver);
        while let Some(task) = driver.poll_task() {
            self.start(task);
        }
        result
    }

    fn start(self: &Rc<Drive>, task: Task) {
        match task {
            Task::Open(node, number) => drop(spawn_local(self.clone().open(node, number))),
            Task::Disconnect(node) => self.endpoint.disconnect(node),
            Task::SendResync(resync, epoch) => {
                let task = spawn_local(resync::send(self.clone(), resync, epoch));
                self.sending.borrow_mut().insert(resync, task.abort_handle());
            }
            Task::CancelResync(resync) => {
                self.sending.borrow_mut().remove(&resync).inspect(AbortHandle::abort);
            }
            Task::Verify(end) => drop(spawn_local(self.clone().verify(end))),
            Task::Save(group, id) => {
                spawn_local(self.clone().save(group, id, (self.save_copy)(group)));
            }
            Task::Snapshot => (self.on_copied)(),
            Task::Propose(changes) => (self.propose)(changes),
        }
    }

    /// The control state has changed.
    pub(super) fn applied(self: &Rc<Drive>, world: World) {
        let others = world.state.nodes.iter().filter(|(id, _)| **id != world.me.node);
        // Ignore nodes that were removed.
        let others = others.filter(|(_, node)| node.is_member() && !node.addresses.data.is_empty());
        let peers: Vec<_> = others.map(|(id, node)| (*id, node.addresses.data.clone())).collect();
        self.endpoint.set_peers(peers);
        self.call(|driver| driver.applied(world));
    }

    /// Handles an event of the endpoint.
    pub(super) fn event(self: &Rc<Drive>, event: Event) {
        match event {
            Event::Down(node) => self.call(|driver| driver.disconnected(node)),
            Event::Stream(from, RECORDS, receiver) => {
                spawn_local(self.clone().receive(from, receiver));
            }
            Event::Stream(from, RESYNC, receiver) => {
                spawn_local(resync::receive(self.clone(), from, receiver));
            }
            // A stream of a later version.
            Event::Stream(..) => {}
            Event::Discard(reply) => self.call(|driver| driver.discard_decided(reply)),
        }
    }

    /// Does the work that other threads have left.
    pub(super) fn work(self: &Rc<Drive>) {
        self.shared.use_lanes();
        self.shared.send_batch();
        self.call(Driver::pump);
    }

    /// Waits until no long command holds the group's shard.
    pub(super) async fn shard_turn(self: &Rc<Drive>, group: Group) {
        while self.call(|driver| driver.is_blocked(group)) {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Handles the passing of time.
    pub(super) fn tick(self: &Rc<Drive>) {
        let shared = &self.shared;
        shared.use_lanes();
        self.call(Driver::tick);
        shared.driver.with_core(|core| shared.commits.set_lag_ms(core.commit_lag_ms(now())));
        // Lets held replies time out.
        shared.commits.end_round();
    }

    /// When to look at the time again: seldom while nothing depends on it.
    pub(super) fn pause(&self) -> Duration {
        let active_ms = self.shared.active_ms.load(Ordering::Relaxed);
        let is_quiet = now().0 >= active_ms + limits::REPLICATION_QUIET_MS
            && !self.driver.borrow().has_synchronous()
            && self.sending.borrow().is_empty();
        Duration::from_millis(if is_quiet { limits::REPLICATION_REST_MS } else { TICK_MS })
    }

    async fn verify(self: Rc<Drive>, end: ResyncEnd) {
        let mut verification = Verification::new(end);
        self.shard_turn(end.group).await;
        while self.call(|driver| verification.advance(driver)) {
            tokio::task::yield_now().await;
            self.shard_turn(end.group).await;
        }
    }

    /// Reports when a copy is on disk, or at once if there is no log.
    async fn save(self: Rc<Drive>, group: Group, id: u64, saved: Option<oneshot::Receiver<bool>>) {
        let is_written = match saved {
            // Nothing is reported if the node ends.
            Some(saved) => match saved.await {
                Ok(is_written) => is_written,
                Err(_) => return,
            },
            None => true,
        };
        self.call(|driver| driver.saved(group, id, is_written));
    }

    async fn open(self: Rc<Drive>, node: NodeId, number: u64) {
        let time = Duration::from_millis(limits::REPLICATION_OPEN_MS_MAX);
        let opened = self.endpoint.open(node, RECORDS, time).await;
        if opened.is_err() {
            tokio::time::sleep(Duration::from_millis(limits::REPLICATION_REOPEN_MS)).await;
        }
        let link = |hello| {
            let sender = opened.ok()?;
            sender.try_send(&[hello]).ok()?;
            Some(Session { stream: Some(Arc::new(sender)), ..Session::default() })
        };
        self.call(|driver| driver.opened(node, number, link));
        self.shared.use_lanes();
    }

    /// Handles messages from a node until its stream ends.
    async fn receive(self: Rc<Drive>, from: NodeId, mut receiver: Receiver) {
        let Ok(Some(first)) = receiver.next().await else { return };
        let Some(number) = self.call(|driver| driver.accept(from, &first)) else { return };
        self.shared.use_lanes();
        let (shared, origin) = (&*self.shared, Origin { node: from, token: None });
        let is_current = || self.driver.borrow().is_current(from, number);
        let take = |body: Bytes| match records_of(&body) {
            Some(frame) => apply(shared, origin, &frame, Applier::Background).map(drop),
            None => receive(shared, &mut shared.lock(), from, &body),
        };
        let awaits_log = || shared.source.expects_space();
        while let Ok(Some(body)) = receiver.next_with(|| shared.make_room_for_arrivals()).await {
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
            self.call(Driver::pump);
            if taken.is_err() {
                break;
            }
        }
        if is_current() {
            self.call(|driver| driver.reset(from));
        }
    }
}
