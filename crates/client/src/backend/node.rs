//! One server: its connection, which is opened on demand, and its circuit breaker.
//!
//! A caller may be cancelled at any time, so connecting, probing and counting timeouts happen in
//! tasks of their own.

use super::circuit_breaker::CircuitBreaker;
use super::connection::{Connection, Refused, Reply};
use super::login::{log_in, start_tracking};
use super::{Listener, Request, Router, Value};
use crate::clock::{millis, system_time};
use crate::error::{CacheError, Result};
use crate::events::Event;
use crate::single_flight::{Flights, Follower};
use crate::store::Local;
use parking_lot::{Mutex, RwLock};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep, timeout};

pub(super) const CIRCUIT_OPEN: &str = "its circuit breaker is open";
/// A write gets the same code before and after the client has noticed a demotion.
const DEMOTED: &str = "READONLY the server has become a replica, and no primary is known yet";
const CONNECTION_LOST: &str = "the connection was lost";
pub(super) const CACHING: &[&[u8]] = &[b"CLIENT", b"CACHING", b"YES"];

/// What the client knows about a node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NodeHealth {
    /// Host and port.
    pub address: String,
    /// Whether a connection is open. One is opened when a request needs it.
    pub is_connected: bool,
    /// The round trip of the last health check, which runs every second.
    pub latency: Option<Duration>,
    /// The first of the failures since its last reply.
    pub unavailable_since: Option<SystemTime>,
}

/// What the client uses a server for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeKind {
    /// All requests.
    Data,
    /// Only the operations of caches, as a shortcut past a forwarding port.
    Direct,
    /// Only reads that may be outdated.
    Replica,
    /// Only the address of the primary.
    Sentinel,
}

pub(super) struct Node {
    pub(super) address: String,
    pub(super) kind: NodeKind,
    this: Weak<Node>,
    connection: RwLock<Option<Connection>>,
    connecting: Arc<Flights<Result<()>>>,
    /// False for a Sentinel and a demoted primary, which get only the router's own requests.
    is_serving: AtomicBool,
    /// Whether it is a replica outside a cluster, and so neither accepts nor redirects writes.
    is_read_only: AtomicBool,
    /// Why the last attempt to connect has failed, which an open circuit breaker must not hide.
    connect_error: Mutex<Option<CacheError>>,
    /// Whether `outage` is set, which spares healthy nodes its lock.
    is_failing: AtomicBool,
    outage: Mutex<Option<(SystemTime, CircuitBreaker)>>,
}

#[derive(Clone, Copy)]
enum Failure {
    Error,
    /// Opens the circuit breaker at once, because each further attempt would take as long.
    Timeout,
}

impl Node {
    pub(super) fn new(address: &str, kind: NodeKind) -> Arc<Node> {
        Arc::new_cyclic(|this| Node {
            address: address.into(),
            kind,
            this: this.clone(),
            connection: RwLock::default(),
            connecting: Flights::new(),
            is_serving: (kind != NodeKind::Sentinel).into(),
            is_read_only: false.into(),
            connect_error: Mutex::default(),
            is_failing: false.into(),
            outage: Mutex::default(),
        })
    }

    pub(super) fn is_serving(&self) -> bool {
        self.is_serving.load(Relaxed)
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.is_read_only.load(Relaxed)
    }

    pub(super) fn set_role(&self, is_read_only: bool, requires_primary: bool) {
        self.is_read_only.store(is_read_only, Relaxed);
        self.is_serving.store(!(is_read_only && requires_primary), Relaxed);
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.read().as_ref().is_some_and(|it| it.failure().is_none())
    }

    pub(super) fn disconnect(&self) {
        *self.connection.write() = None;
    }

    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Relaxed)
    }

    /// Uses the circuit breaker, if it is open.
    fn with_open_breaker<T>(&self, action: impl FnOnce(&mut CircuitBreaker) -> T) -> Option<T> {
        self.outage
            .lock()
            .as_mut()
            .map(|(_, breaker)| breaker)
            .filter(|it| it.is_open())
            .map(action)
    }

    pub(super) fn health(&self) -> NodeHealth {
        let latency = self.connection.read().as_ref().and_then(Connection::latency);
        NodeHealth {
            address: self.address.clone(),
            is_connected: self.is_connected(),
            latency,
            unavailable_since: self.outage.lock().as_ref().map(|(since, _)| *since),
        }
    }

    /// Sends a request once. An error reply is returned as a value.
    pub(super) async fn call(&self, router: &Router, request: &Request<'_>) -> Result<Value> {
        let reply = match self.is_serving().then(|| self.send(router, request)) {
            Some(Ok(reply)) => reply,
            _ => {
                Box::pin(self.ready(router)).await?;
                self.enqueue(router, request)?
            }
        };
        self.finish(router, request, reply.await.ok())
    }

    /// Waits for a connection, unless the circuit breaker is open.
    pub(super) async fn ready(&self, router: &Router) -> Result<()> {
        if self.is_connected() {
            return Ok(());
        }
        if self.probe_if_open(router) {
            let cause = self.connect_error.lock().clone();
            return Err(match cause {
                Some(CacheError::Unavailable { reason, .. }) => {
                    self.unavailable(format!("{CIRCUIT_OPEN}: {reason}"))
                }
                Some(error) if error.is_transient() => {
                    self.unavailable(format!("{CIRCUIT_OPEN}: {error}"))
                }
                Some(error) => error,
                None => self.unavailable(CIRCUIT_OPEN),
            });
        }
        let result = self.start_connecting(router).result().await;
        result.unwrap_or_else(|| Err(self.unavailable("its runtime has stopped")))
    }

    /// Appends a request to the open connection.
    pub(super) fn enqueue(&self, router: &Router, request: &Request<'_>) -> Result<Reply> {
        if !self.is_serving() && !request.is_internal {
            let cause = match self.kind {
                NodeKind::Sentinel => router.primary.search_error(),
                _ => request.writes.then(|| CacheError::of_reply(DEMOTED)),
            };
            return Err(cause.unwrap_or_else(|| self.not_primary()));
        }
        self.send(router, request).map_err(|refused| match refused {
            Refused::Full => self.unavailable("too many requests are waiting"),
            Refused::Closed => self.unavailable(CONNECTION_LOST),
        })
    }

    /// Records that a request got a reply, or that its connection ended first.
    #[inline]
    pub(super) fn finish(
        &self,
        router: &Router,
        request: &Request<'_>,
        reply: Option<Value>,
    ) -> Result<Value> {
        let Some(value) = reply else { return Err(self.lose(router, request)) };
        if self.is_failing() {
            let mut outage = self.outage.lock();
            *outage = None;
            self.is_failing.store(false, Relaxed);
        }
        Ok(value)
    }

    fn lose(&self, router: &Router, request: &Request<'_>) -> CacheError {
        self.fail(router, Failure::Error);
        let reason = self.connection.read().as_ref().and_then(Connection::failure);
        match request.writes {
            true => CacheError::Uncertain { node: self.address.clone() },
            false => self.unavailable(reason.as_deref().unwrap_or(CONNECTION_LOST)),
        }
    }

    fn send(&self, router: &Router, request: &Request<'_>) -> Result<Reply, Refused> {
        let before: &[&[u8]] = match request {
            Request { is_asking: true, .. } => &[b"ASKING"],
            Request { track: true, .. } if router.tracks.load(Relaxed) => CACHING,
            _ => &[],
        };
        self.connection.read().as_ref().ok_or(Refused::Closed)?.send(before, request.words)
    }

    /// Starts an attempt to connect, or joins the one in progress.
    fn start_connecting(&self, router: &Router) -> Follower<Result<()>> {
        let leader = match self.connecting.join(b"") {
            Ok(leader) => leader,
            Err(follower) => return follower,
        };
        let follower = leader.follower();
        if let Some((node, router)) = self.this.upgrade().zip(router.this.upgrade()) {
            tokio::spawn(async move {
                let (settings, began) = (&router.settings, Instant::now());
                let result = node.in_time(&router, node.connect(&router)).await;
                *node.connect_error.lock() = result.clone().err();
                if result.is_ok() {
                    node.with_open_breaker(std::mem::take);
                } else if began.elapsed() < settings.connect_timeout.min(settings.response_timeout)
                {
                    node.fail(&router, Failure::Error);
                } else {
                    node.fail(&router, Failure::Timeout);
                }
                leader.finish(result);
                node.schedule_probe(&router);
            });
        }
        follower
    }

    async fn connect(&self, router: &Router) -> Result<()> {
        if self.is_connected() {
            return Ok(());
        }
        let connection = log_in(self, router).await?;
        let serves_caches =
            router.serves_caches && matches!(self.kind, NodeKind::Data | NodeKind::Direct);
        if serves_caches {
            start_tracking(self, router, &connection).await?;
        }
        connection.listen(Arc::new(NodeListener {
            node: self.this.clone(),
            router: router.this.clone(),
            caches: serves_caches.then(|| router.local.clone()),
        }));
        if serves_caches {
            router.local.invalidate_all();
        }
        *self.connection.write() = Some(connection);
        router.local.hooks.emit(Event::Connected(self.address.clone()));
        Ok(())
    }

    /// Returns whether the circuit breaker is open, and starts a probe if one is due.
    fn probe_if_open(&self, router: &Router) -> bool {
        let is_due = self.with_open_breaker(|it| it.allows(router.local.clock.local_ms()));
        if is_due == Some(true) {
            self.start_connecting(router);
        }
        is_due.is_some()
    }

    fn schedule_probe(&self, router: &Router) {
        let now_ms = router.local.clock.local_ms();
        let Some(ms) = self.with_open_breaker(|it| it.ms_until_probe(now_ms)) else { return };
        let (node, router) = (self.this.clone(), router.this.clone());
        tokio::spawn(async move {
            sleep(millis(ms)).await;
            if let Some((node, router)) = node.upgrade().zip(router.upgrade()) {
                node.probe_if_open(&router);
            }
        });
    }

    /// Opens a connection that other requests do not use.
    pub(super) async fn open(&self, router: &Router) -> Result<Connection> {
        self.in_time(router, log_in(self, router)).await
    }

    async fn in_time<T>(
        &self,
        router: &Router,
        connect: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let result = timeout(router.settings.connect_timeout, connect).await;
        result.unwrap_or_else(|_| Err(self.unavailable("no connection within connect_timeout")))
    }

    /// Sends a command that sets up a connection.
    pub(super) async fn prepare(&self, connection: &Connection, words: &[&[u8]]) -> Result<Value> {
        let lost = || self.unavailable(connection.failure().unwrap_or_default());
        match connection.send(&[], words).map_err(|_| lost())?.await.map_err(|_| lost())? {
            Value::Error(text) => Err(CacheError::of_reply(&text)),
            value => Ok(value),
        }
    }

    fn fail(&self, router: &Router, failure: Failure) {
        let mut outage = self.outage.lock();
        let (_, breaker) = outage.get_or_insert_with(|| (system_time(), CircuitBreaker::default()));
        let opens = match failure {
            Failure::Error => breaker.fail(router.local.clock.local_ms()),
            Failure::Timeout => breaker.trip(),
        };
        self.is_failing.store(true, Relaxed);
        drop(outage);
        if opens {
            self.schedule_probe(router);
            router.refresh_soon();
            router.local.hooks.emit(Event::CircuitOpened(self.address.clone()));
        }
    }

    pub(super) fn not_primary(&self) -> CacheError {
        self.unavailable(match self.kind {
            NodeKind::Sentinel => "no Sentinel has reported a usable primary yet",
            _ => "it is a read-only replica, not the primary",
        })
    }

    pub(super) fn unavailable(&self, reason: impl ToString) -> CacheError {
        let since = self.outage.lock().as_ref().map_or_else(system_time, |(since, _)| *since);
        CacheError::Unavailable { node: self.address.clone(), since, reason: reason.to_string() }
    }
}

/// Passes the events of a connection to the caches, and its timeout to the circuit breaker.
struct NodeListener {
    node: Weak<Node>,
    router: Weak<Router>,
    caches: Option<Arc<Local>>,
}

impl Listener for NodeListener {
    fn pushed(&self, message: &[Value]) {
        self.caches.iter().for_each(|caches| caches.pushed(message));
    }

    fn closed(&self, node: &str, reason: &str) {
        self.caches.iter().for_each(|caches| caches.closed(node, reason));
        self.router.upgrade().iter().for_each(|router| router.direct.update_soon());
    }

    fn timed_out(&self) {
        if let Some((node, router)) = self.node.upgrade().zip(self.router.upgrade()) {
            node.fail(&router, Failure::Timeout);
        }
    }

    fn dropped(&self) {
        self.caches.iter().for_each(|caches| caches.dropped());
    }
}
