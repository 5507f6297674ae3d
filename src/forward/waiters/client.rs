//! The clients' side: keeps a session with each primary on whose keys clients are blocked.

use super::wire::{Call, decode_reply};
use crate::clock;
use crate::dispatch::{Notice, Registration, RemoteWait};
use crate::forward::ForwardServer;
use crate::limits::waiters::{
    BATCH_BYTES, BATCH_MAX, CALL_MS_MAX, CHECK_MS, FAILED_PAUSE_MS, REFUSED_PAUSE_MS,
    REGISTERED_BYTES_MAX, REGISTRATION_BYTES_MAX, REGISTRATIONS_MAX,
};
use crate::peer::{Endpoint, PeerError};
use cluster::call::CallKind;
use cluster::node::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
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
    /// Where its calls go; `None` if the primary is this node, as it can be after a failover.
    endpoint: Option<Endpoint>,
    server: Arc<ForwardServer>,
    state: Mutex<State>,
    /// Signalled when there are unsent changes.
    changed: Notify,
}

#[derive(Default)]
struct State {
    waiters: BTreeMap<u64, Waiter>,
    bytes: usize,
    /// Number of registrations so far, which is the next ID.
    count: u64,
    /// Registrations that were added, renewed or removed since the last call to the primary.
    unsent: BTreeSet<u64>,
    /// Once the session has ended: when the next one may begin, in monotonic nanoseconds.
    reopens: Option<u64>,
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
    Refused,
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
        let session = self.session(view.topology().owner(wait.group)?, view.me())?;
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
    fn session(&self, primary: NodeId, me: NodeId) -> Option<Arc<Session>> {
        let (mut sessions, now) = (self.sessions.lock(), clock::monotonic_nanos());
        sessions.retain(|_, session| session.state.lock().reopens.is_none_or(|at| at > now));
        if let Some(session) = sessions.get(&primary) {
            return Some(session.clone());
        }
        let endpoint = (primary != me).then(|| self.endpoint.clone());
        if endpoint.as_ref().is_some_and(|endpoint| endpoint.ready(primary).is_err()) {
            return None;
        }
        let session = Arc::new(Session {
            id: clock::random_u64(),
            primary,
            endpoint,
            server: self.server.clone(),
            state: Mutex::default(),
            changed: Notify::new(),
        });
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
            End::Refused => REFUSED_PAUSE_MS,
        };
        let mut state = self.state.lock();
        state.reopens = Some(clock::monotonic_nanos() + pause_ms * 1_000_000);
        state.waiters.values_mut().for_each(|waiter| waiter.notify(Notice::Lost));
    }

    async fn exchange(&self) -> Result<Infallible, End> {
        self.call(&Call::Open).await?;
        tokio::select! {
            end = self.send_changes() => end,
            end = self.listen() => end,
        }
    }

    /// Sends changes one call after another, so that they arrive in order.
    async fn send_changes(&self) -> Result<Infallible, End> {
        loop {
            let changes = self.state.lock().take_changes();
            if changes.is_empty() {
                self.changed.notified().await;
            } else {
                self.call(&Call::Change(changes)).await?;
            }
        }
    }

    async fn listen(&self) -> Result<Infallible, End> {
        loop {
            let count = self.state.lock().count;
            let ids = self.call(&Call::Listen).await?;
            let mut state = self.state.lock();
            let is_unused = state.count == count && state.waiters.is_empty();
            if ids.is_empty() && is_unused && state.unsent.is_empty() {
                return Err(End::Idle);
            }
            for id in ids {
                if let Some(waiter) = state.waiters.get_mut(&id) {
                    waiter.notify(Notice::Ready);
                }
            }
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

    /// Calls the primary, and returns the notified clients.
    async fn call(&self, call: &Call) -> Result<Vec<u64>, End> {
        let (body, longest) = (call.encode(self.id), Duration::from_millis(CALL_MS_MAX));
        let reply = match &self.endpoint {
            Some(endpoint) => {
                endpoint.call(self.primary, CallKind::Waiters.number(), body, longest).await
            }
            None => self.server.answer_waiters(self.primary, body).await.ok_or(PeerError::Refused),
        };
        match reply {
            Ok(reply) => decode_reply(&reply).ok_or(End::Failed),
            Err(PeerError::Refused) => Err(End::Refused),
            Err(_) => Err(End::Failed),
        }
    }

    fn note_change(&self, state: &mut State, id: u64) {
        state.unsent.insert(id);
        self.changed.notify_one();
    }
}

impl State {
    /// The changes for the next call, oldest registrations first.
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
