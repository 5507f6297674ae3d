//! The clients' side: keeps a session with each primary on whose keys clients are blocked.

use super::wire::{Call, decode_reply};
use crate::dispatch::{ClusterView, Notice, Registration, RemoteWait};
use crate::forward::ForwardServer;
use crate::forward::channels::{PRIORITY, WAITERS};
use crate::limits::FORWARD_CHANNEL_QUEUE_BYTES_MAX;
use crate::limits::waiters::{
    BATCH_BYTES, BATCH_MAX, CALL_MS_MAX, CHECK_MS, FAILED_PAUSE_MS, HOLD_MS_MAX,
    REGISTERED_BYTES_MAX, REGISTRATION_BYTES_MAX, REGISTRATIONS_MAX,
};
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_control::peer::{Channel, ChannelHandler, Driver, Endpoint};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The sessions of this node with primaries.
pub(in crate::forward) struct WaitClient {
    server: Arc<ForwardServer>,
    endpoint: Endpoint,
    runtime: Handle,
    sessions: Mutex<BTreeMap<NodeId, Arc<Session>>>,
}

struct Session {
    id: u64,
    primary: NodeId,
    /// Set before the first registration, unless the primary is this node, as it can be after a
    /// failover.
    channel: OnceLock<Channel>,
    server: Arc<ForwardServer>,
    state: Mutex<State>,
    /// Signalled when there are changes for a call.
    changed: Notify,
    /// Signalled when the channel has failed.
    failed: Notify,
}

#[derive(Default)]
struct State {
    waiters: BTreeMap<u64, Waiter>,
    bytes: usize,
    /// Number of registrations so far, which is the next ID.
    count: u64,
    /// Registrations that were added, renewed or removed since the last message to the primary.
    unsent: BTreeSet<u64>,
    /// Once the session has ended: when the next one may begin, in monotonic nanoseconds.
    reopens: Option<u64>,
    /// Number of requests on the channel since the primary's last message.
    unanswered: u64,
}

struct Waiter {
    wait: RemoteWait,
    notice: Option<Notice>,
    waker: Option<Waker>,
}

/// Why a session ends.
#[derive(Clone, Copy)]
enum End {
    Idle,
    Failed,
}

/// A client's registration in a session, which is removed on drop.
struct Registered {
    session: Arc<Session>,
    id: u64,
}

impl WaitClient {
    /// Call it within the endpoint's runtime.
    pub(in crate::forward) fn new(server: Arc<ForwardServer>, endpoint: Endpoint) -> WaitClient {
        WaitClient { server, endpoint, runtime: Handle::current(), sessions: Mutex::default() }
    }

    /// Registers a client at the primary of its keys; `None` if that is not possible now.
    pub(in crate::forward) fn register(&self, wait: &RemoteWait) -> Option<Box<dyn Registration>> {
        let bytes = Some(wait.bytes()).filter(|bytes| *bytes <= REGISTRATION_BYTES_MAX)?;
        let view = self.server.node().views.get()?;
        let session = self.session(view.topology().owner(wait.group)?, &view)?;
        let mut state = session.state.lock();
        if state.reopens.is_some()
            || state.waiters.len().max(state.unsent.len()) >= REGISTRATIONS_MAX
            || state.bytes + bytes > REGISTERED_BYTES_MAX
        {
            return None;
        }
        let id = state.count;
        state.waiters.insert(id, Waiter { wait: wait.clone(), notice: None, waker: None });
        (state.count, state.bytes) = (id + 1, state.bytes + bytes);
        session.note_change(&mut state, id);
        drop(state);
        Some(Box::new(Registered { session, id }))
    }

    /// The session with a primary, which may have ended a short time ago. `None` without a link.
    fn session(&self, primary: NodeId, view: &ClusterView) -> Option<Arc<Session>> {
        let (mut sessions, now) = (self.sessions.lock(), clock::monotonic_nanos());
        sessions.retain(|_, session| session.state.lock().reopens.is_none_or(|at| at > now));
        if let Some(session) = sessions.get(&primary) {
            return Some(session.clone());
        }
        let session = Arc::new(Session {
            id: clock::random_u64(),
            primary,
            channel: OnceLock::new(),
            server: self.server.clone(),
            state: Mutex::default(),
            changed: Notify::new(),
            failed: Notify::new(),
        });
        if primary != view.me() {
            self.endpoint.ready(primary).ok()?;
            let lanes = self.endpoint.lanes()?;
            let lane = lanes.current().unwrap_or(0);
            let channel = lanes.open(lane, primary, WAITERS, session.clone()).ok()?;
            session.channel.get_or_init(|| channel).set_priority(PRIORITY);
        }
        sessions.insert(primary, session.clone());
        self.runtime.spawn(session.clone().run());
        Some(session)
    }
}

impl Session {
    async fn run(self: Arc<Session>) {
        let Err(end) = tokio::select! {
            end = self.exchange() => end,
            never = self.follow_groups() => match never {},
        };
        let pause_ms = match end {
            End::Idle => 0,
            End::Failed => FAILED_PAUSE_MS,
        };
        self.channel.get().inspect(|channel| channel.close());
        let mut state = self.state.lock();
        state.reopens = Some(clock::monotonic_nanos() + pause_ms * 1_000_000);
        state.waiters.values_mut().for_each(|waiter| waiter.notify(Notice::Lost));
    }

    async fn exchange(&self) -> Result<Infallible, End> {
        if let Some(channel) = self.channel.get() {
            return self.keep_alive(channel).await;
        }
        self.server.waiters.open_own(self.primary, self.id);
        tokio::select! {
            end = self.send_changes() => end,
            end = self.listen() => end,
        }
    }

    /// Exchanges heartbeats on the channel while the session is in use.
    async fn keep_alive(&self, channel: &Channel) -> Result<Infallible, End> {
        loop {
            let count = {
                let mut state = self.state.lock();
                state.unanswered += 1;
                state.count
            };
            channel.send(&[&Call::Listen.encode(self.id)]).map_err(|_| End::Failed)?;
            let failed = timeout(Duration::from_millis(HOLD_MS_MAX), self.failed.notified()).await;
            let state = self.state.lock();
            if failed.is_ok() || state.unanswered * HOLD_MS_MAX >= CALL_MS_MAX {
                return Err(End::Failed);
            }
            if state.is_unused_since(count) {
                return Err(End::Idle);
            }
        }
    }

    /// Sends changes on the channel. Those that do not fit follow when its queue has shrunk.
    fn send_on(&self, channel: &Channel, state: &mut State) {
        const QUEUE_BYTES: usize = FORWARD_CHANNEL_QUEUE_BYTES_MAX;
        while !state.unsent.is_empty() && channel.watch_queue(QUEUE_BYTES) < QUEUE_BYTES {
            if channel.send(&[&Call::Change(state.take_changes()).encode(self.id)]).is_err() {
                return self.failed.notify_one();
            }
        }
    }

    /// Sends changes one call after another, so that they arrive in order.
    async fn send_changes(&self) -> Result<Infallible, End> {
        loop {
            let changes = self.state.lock().take_changes();
            if changes.is_empty() {
                self.changed.notified().await;
            } else {
                self.call(Call::Change(changes)).await?;
            }
        }
    }

    async fn listen(&self) -> Result<Infallible, End> {
        loop {
            let count = self.state.lock().count;
            let ids = self.call(Call::Listen).await?;
            let mut state = self.state.lock();
            if ids.is_empty() && state.is_unused_since(count) {
                return Err(End::Idle);
            }
            state.notify_ready(ids);
        }
    }

    /// Ends the registrations for groups that have another primary.
    async fn follow_groups(&self) -> Infallible {
        let views = &self.server.node().views;
        loop {
            let _ = timeout(Duration::from_millis(CHECK_MS), views.changed()).await;
            let Some(view) = views.get() else { continue };
            for waiter in self.state.lock().waiters.values_mut() {
                if view.topology().owner(waiter.wait.group) != Some(self.primary) {
                    waiter.notify(Notice::Lost);
                }
            }
        }
    }

    /// Calls this node as the primary, and returns the notified clients.
    async fn call(&self, call: Call) -> Result<Vec<u64>, End> {
        self.server.waiters.execute(self.primary, self.id, call).await.ok_or(End::Failed)
    }

    fn note_change(&self, state: &mut State, id: u64) {
        state.unsent.insert(id);
        match self.channel.get() {
            Some(channel) => self.send_on(channel, state),
            None => self.changed.notify_one(),
        }
    }
}

impl ChannelHandler for Session {
    fn on_event(&self, channel: &Channel, _: Driver) {
        while let Some(message) = channel.next().transpose() {
            let Some(ids) = message.ok().and_then(|it| decode_reply(&it)) else {
                return self.failed.notify_one();
            };
            let mut state = self.state.lock();
            state.unanswered = 0;
            state.notify_ready(ids);
        }
        self.send_on(channel, &mut self.state.lock());
    }
}

impl State {
    /// Whether no client is registered, and none has been since there were `count` registrations.
    fn is_unused_since(&self, count: u64) -> bool {
        self.count == count && self.waiters.is_empty() && self.unsent.is_empty()
    }

    fn notify_ready(&mut self, ids: Vec<u64>) {
        for id in ids {
            if let Some(waiter) = self.waiters.get_mut(&id) {
                waiter.notify(Notice::Ready);
            }
        }
    }

    /// The changes for the next message, oldest registrations first.
    fn take_changes(&mut self) -> Vec<(u64, Option<RemoteWait>)> {
        let (mut changes, mut bytes) = (Vec::new(), 0);
        while changes.len() < BATCH_MAX
            && bytes < BATCH_BYTES
            && let Some(id) = self.unsent.pop_first()
        {
            let wait = self.waiters.get(&id).map(|waiter| waiter.wait.clone());
            bytes += wait.as_ref().map_or(0, RemoteWait::bytes);
            changes.push((id, wait));
        }
        changes
    }
}

impl Waiter {
    fn notify(&mut self, notice: Notice) {
        if self.notice != Some(Notice::Lost) {
            self.notice = Some(notice);
        }
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Registration for Registered {
    fn notice(&self) -> Option<Notice> {
        self.session.state.lock().waiters.get(&self.id).and_then(|waiter| waiter.notice)
    }

    fn poll_notice(&self, cx: &Context<'_>) -> Poll<Notice> {
        let mut state = self.session.state.lock();
        let Some(waiter) = state.waiters.get_mut(&self.id) else {
            return Poll::Ready(Notice::Lost);
        };
        waiter.waker = Some(cx.waker().clone());
        waiter.notice.map_or(Poll::Pending, Poll::Ready)
    }

    fn renew(&self) {
        let mut state = self.session.state.lock();
        let Some(waiter) = state.waiters.get_mut(&self.id) else { return };
        if waiter.notice.take_if(|notice| *notice == Notice::Ready).is_some() {
            self.session.note_change(&mut state, self.id);
        }
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        let mut state = self.session.state.lock();
        if let Some(waiter) = state.waiters.remove(&self.id) {
            state.bytes -= waiter.wait.bytes();
            self.session.note_change(&mut state, self.id);
        }
    }
}
