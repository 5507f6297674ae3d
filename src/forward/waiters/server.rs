//! The primary's side: keeps a session for each node that has blocked clients, and ends the
//! sessions of nodes that stop calling.

use super::wire::{Call, encode_reply};
use crate::dispatch::{NodeContext, RemoteWait, RemoteWaiters};
use crate::forward::ClusterAccess;
use crate::forward::channels::{PRIORITY, WAITERS};
use crate::limits::waiters::{CHECK_MS, HOLD_MS_MAX, LOCKED_RETRY_MS, SILENCE_MS_MAX};
use crate::limits::{FORWARD_CHANNEL_QUEUE_BYTES_MAX, FORWARD_TURN_NANOS_MAX};
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_control::peer::{Channel, ChannelHandler, Driver, Lanes};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Wake;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// The sessions of other nodes, and that of this node with itself.
pub(in crate::forward) struct WaitServer {
    access: Arc<dyn ClusterAccess>,
    sessions: Mutex<BTreeMap<NodeId, Arc<Session>>>,
}

struct Session {
    id: u64,
    /// `None` once the session has ended.
    waiters: Mutex<Option<RemoteWaiters>>,
    /// When the session expires unless notifications are requested, in monotonic nanoseconds.
    expires: AtomicU64,
    signal: Arc<Signal>,
}

/// Reports that clients of a session were woken.
#[derive(Default)]
struct Signal {
    /// `None` in the session of this node with itself.
    channel: Option<Channel>,
    /// Whether the channel's handler is going to look at the woken clients anyway.
    is_due: AtomicBool,
    /// Wakes the call that waits for notifications.
    notify: Notify,
}

impl Wake for Signal {
    fn wake(self: Arc<Signal>) {
        match &self.channel {
            Some(_) if self.is_due.swap(true, Ordering::SeqCst) => {}
            Some(channel) => drop(channel.wake()),
            None => self.notify.notify_one(),
        }
    }
}

/// Serves a session on the thread that drives its channel. It never waits for a shard.
struct Handler {
    access: Arc<dyn ClusterAccess>,
    session: Arc<Session>,
}

impl ChannelHandler for Handler {
    fn on_event(&self, channel: &Channel, _: Driver) {
        if self.session.turn(self.access.node(), channel).is_none() {
            channel.close();
            self.session.expire_in(0);
        }
    }
}

impl WaitServer {
    pub(in crate::forward) fn new(access: Arc<dyn ClusterAccess>) -> WaitServer {
        WaitServer { access, sessions: Mutex::default() }
    }

    /// Accepts the channels of other nodes. Call it within a runtime that never waits for a shard.
    pub(in crate::forward) fn listen(self: &Arc<WaitServer>, lanes: &Lanes) {
        let (server, runtime) = (self.clone(), Handle::current());
        let accept = move |channel: &Channel| -> Arc<dyn ChannelHandler> {
            let _runtime = runtime.enter();
            channel.set_priority(PRIORITY);
            let session = server.open(channel.node(), clock::random_u64(), Some(channel.clone()));
            Arc::new(Handler { access: server.access.clone(), session })
        };
        lanes.listen(WAITERS, Box::new(accept));
    }

    /// Opens the session of this node with itself.
    pub(super) fn open_own(self: &Arc<WaitServer>, me: NodeId, id: u64) {
        self.open(me, id, None);
    }

    /// Executes a call in that session. Returns the clients to be notified, or `None` if the
    /// session has ended. Never waits long for a shard.
    pub(super) async fn execute(&self, me: NodeId, id: u64, call: Call) -> Option<Vec<u64>> {
        let node = self.access.node();
        let session = self.sessions.lock().get(&me).filter(|session| session.id == id).cloned();
        match call {
            Call::Listen => return session?.listen(node).await,
            Call::Change(changes) => {
                let session = session?;
                for change in changes {
                    apply(&mut *session.waiters()?, node, change)?;
                    tokio::task::consume_budget().await;
                }
            }
        }
        Some(Vec::new())
    }

    fn open(
        self: &Arc<WaitServer>,
        from: NodeId,
        id: u64,
        channel: Option<Channel>,
    ) -> Arc<Session> {
        let signal = Arc::new(Signal { channel, ..Signal::default() });
        let waiters = Mutex::new(Some(RemoteWaiters::new(signal.clone().into())));
        let session = Arc::new(Session { id, waiters, expires: AtomicU64::new(0), signal });
        session.expire_in(SILENCE_MS_MAX);
        self.sessions.lock().insert(from, session.clone());
        tokio::spawn(self.clone().maintain(from, session.clone()));
        session
    }

    /// Removes unresponsive clients from the queues, and cleans up when the session ends.
    async fn maintain(self: Arc<WaitServer>, from: NodeId, session: Arc<Session>) {
        let node = self.access.node();
        let is_current = |sessions: &BTreeMap<NodeId, Arc<Session>>| {
            sessions.get(&from).is_some_and(|current| Arc::ptr_eq(current, &session))
        };
        let mut led = led_groups(node);
        loop {
            sleep(Duration::from_millis(CHECK_MS)).await;
            let now = clock::monotonic_nanos();
            if now > session.expires.load(Ordering::Relaxed) || !is_current(&self.sessions.lock()) {
                break;
            }
            let Some(mut waiters) = session.waiters() else { break };
            waiters.overdue(now).into_iter().for_each(|id| waiters.remove(node, id));
            // A group can arrive as a whole, without a report for each key.
            let before = std::mem::replace(&mut led, led_groups(node));
            if before != led {
                waiters.wake_groups(|group| led.contains(group) && !before.contains(group));
            }
        }
        {
            let mut sessions = self.sessions.lock();
            if is_current(&sessions) {
                sessions.remove(&from);
            }
        }
        let Some(mut waiters) = session.waiters.lock().take() else { return };
        session.signal.notify.notify_one();
        session.signal.channel.iter().for_each(Channel::close);
        while let Some(id) = waiters.last() {
            waiters.remove(node, id);
            tokio::task::consume_budget().await;
        }
    }
}

/// Adds, renews or removes a registration; `None` if there are too many.
fn apply(
    waiters: &mut RemoteWaiters,
    node: &NodeContext,
    (id, wait): (u64, Option<RemoteWait>),
) -> Option<()> {
    match wait {
        Some(wait) => waiters.register(node, id, wait).then_some(())?,
        None => waiters.remove(node, id),
    }
    Some(())
}

fn led_groups(node: &NodeContext) -> GroupSet {
    node.views.get().map(|view| view.primary_of().clone()).unwrap_or_default()
}

impl Session {
    fn waiters(&self) -> Option<MappedMutexGuard<'_, RemoteWaiters>> {
        MutexGuard::try_map(self.waiters.lock(), Option::as_mut).ok()
    }

    fn expire_in(&self, millis: u64) {
        self.expires.store(clock::monotonic_nanos() + millis * 1_000_000, Ordering::Relaxed);
    }

    /// Applies the changes that have arrived on the channel, and sends the notifications that are
    /// due. `None` if the session has to end.
    fn turn(&self, node: &NodeContext, channel: &Channel) -> Option<()> {
        // The lock also keeps the messages in order if two threads drive the channel.
        let (mut waiters, began) = (self.waiters()?, clock::monotonic_nanos());
        self.signal.is_due.store(true, Ordering::SeqCst);
        let mut is_asked = false;
        while let Some(message) = channel.next().ok()? {
            self.expire_in(HOLD_MS_MAX + SILENCE_MS_MAX);
            match Call::decode(message)?.1 {
                Call::Change(all) => {
                    all.into_iter().try_for_each(|it| apply(&mut waiters, node, it))?
                }
                Call::Listen => is_asked = true,
            }
            if clock::monotonic_nanos() - began > FORWARD_TURN_NANOS_MAX {
                channel.wake_after(Duration::ZERO);
                break;
            }
        }
        self.signal.is_due.store(false, Ordering::SeqCst);
        let ready = waiters.take_ready(&node.engine);
        if !ready.is_empty() {
            // A dead node must not keep the turn for long, and a running one reacts at once.
            self.expires.fetch_min(began + SILENCE_MS_MAX * 1_000_000, Ordering::Relaxed);
        }
        if is_asked || !ready.is_empty() {
            (channel.queued_bytes() < FORWARD_CHANNEL_QUEUE_BYTES_MAX).then_some(())?;
            channel.send(&[&encode_reply(ready)]).ok()?;
        }
        if waiters.has_woken() {
            channel.wake_after(Duration::from_millis(LOCKED_RETRY_MS));
        }
        Some(())
    }

    /// Waits for a limited time until there are clients to be notified.
    async fn listen(&self, node: &NodeContext) -> Option<Vec<u64>> {
        self.expire_in(HOLD_MS_MAX + SILENCE_MS_MAX);
        let ready = timeout(Duration::from_millis(HOLD_MS_MAX), self.ready(node)).await;
        self.expire_in(SILENCE_MS_MAX);
        ready.unwrap_or(Some(Vec::new()))
    }

    async fn ready(&self, node: &NodeContext) -> Option<Vec<u64>> {
        let signal = &self.signal.notify;
        loop {
            let ready = self.waiters()?.take_ready(&node.engine);
            if !ready.is_empty() {
                return Some(ready);
            }
            if self.waiters()?.has_woken() {
                yield_now().await;
                let _ = timeout(Duration::from_millis(LOCKED_RETRY_MS), signal.notified()).await;
            } else {
                signal.notified().await;
            }
        }
    }
}
