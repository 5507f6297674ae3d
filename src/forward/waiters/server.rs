//! The primary's side: keeps a session for each node that has blocked clients, and ends the
//! sessions of nodes that stop calling.

use super::wire::{Call, encode_reply};
use crate::clock;
use crate::dispatch::{NodeContext, RemoteWaiters};
use crate::forward::ClusterAccess;
use crate::limits::waiters::{CHECK_MS, HOLD_MS_MAX, LOCKED_RETRY_MS, SILENCE_MS_MAX};
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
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
}

impl WaitServer {
    pub(in crate::forward) fn new(access: Arc<dyn ClusterAccess>) -> WaitServer {
        WaitServer { access, sessions: Mutex::default() }
    }

    /// Answers a call; `None` if it is invalid.
    pub(in crate::forward) async fn answer(
        self: Arc<WaitServer>,
        from: NodeId,
        body: Bytes,
    ) -> Option<Bytes> {
        let (id, call) = Call::decode(body)?;
        Some(encode_reply(self.execute(from, id, call).await))
    }

    /// The clients to be notified; `None` if the session has ended.
    async fn execute(self: Arc<WaitServer>, from: NodeId, id: u64, call: Call) -> Option<Vec<u64>> {
        let node = self.access.node();
        let session = self.sessions.lock().get(&from).filter(|session| session.id == id).cloned();
        match call {
            Call::Open => self.open(from, id),
            Call::Listen => return session?.listen(node).await,
            Call::Change(changes) => {
                let session = session?;
                for (id, wait) in changes {
                    match wait {
                        Some(wait) => session.waiters()?.register(node, id, wait).then_some(())?,
                        None => session.waiters()?.remove(node, id),
                    }
                    tokio::task::consume_budget().await;
                }
            }
        }
        Some(Vec::new())
    }

    fn open(self: &Arc<WaitServer>, from: NodeId, id: u64) {
        let waiters = Mutex::new(Some(RemoteWaiters::default()));
        let session = Arc::new(Session { id, waiters, expires: AtomicU64::new(0) });
        session.expire_in(SILENCE_MS_MAX);
        self.sessions.lock().insert(from, session.clone());
        tokio::spawn(self.clone().maintain(from, session));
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
        waiters.signal().notify_one();
        while let Some(id) = waiters.last() {
            waiters.remove(node, id);
            tokio::task::consume_budget().await;
        }
    }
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

    /// Waits for a limited time until there are clients to be notified.
    async fn listen(&self, node: &NodeContext) -> Option<Vec<u64>> {
        self.expire_in(HOLD_MS_MAX + SILENCE_MS_MAX);
        let ready = timeout(Duration::from_millis(HOLD_MS_MAX), self.ready(node)).await;
        self.expire_in(SILENCE_MS_MAX);
        ready.unwrap_or(Some(Vec::new()))
    }

    async fn ready(&self, node: &NodeContext) -> Option<Vec<u64>> {
        let signal = self.waiters()?.signal();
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
