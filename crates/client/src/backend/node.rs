//! One server: its connection, which is opened on demand, and its circuit breaker.

use super::circuit_breaker::CircuitBreaker;
use super::connection::{Connection, Refused, Reply};
use super::{Request, Router, Value, transport};
use crate::clock::system_time;
use crate::error::{CacheError, Result};
use crate::events::Event;
use parking_lot::{Mutex, RwLock};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, SystemTime};
use tokio::time::timeout;

const CACHING: &[&[u8]] = &[b"CLIENT", b"CACHING", b"YES"];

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

#[derive(Default)]
pub(super) struct Node {
    pub(super) address: String,
    connection: RwLock<Option<Connection>>,
    connecting: tokio::sync::Mutex<()>,
    /// Whether `outage` is set, which spares healthy nodes its lock.
    is_failing: AtomicBool,
    outage: Mutex<Option<(SystemTime, CircuitBreaker)>>,
}

impl Node {
    pub(super) fn new(address: &str) -> Node {
        Node { address: address.into(), ..Node::default() }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Relaxed)
    }

    pub(super) fn is_circuit_open(&self) -> bool {
        self.outage.lock().as_ref().is_some_and(|(_, breaker)| breaker.is_open())
    }

    pub(super) fn health(&self) -> NodeHealth {
        let connection = self.connection.read();
        NodeHealth {
            address: self.address.clone(),
            is_connected: connection.as_ref().is_some_and(|it| it.failure().is_none()),
            latency: connection.as_ref().and_then(Connection::latency),
            unavailable_since: self.outage.lock().as_ref().map(|(since, _)| *since),
        }
    }

    /// Sends a request once. An error reply is returned as a value.
    pub(super) async fn call(&self, router: &Router, request: &Request<'_>) -> Result<Value> {
        if self.is_failing() {
            let now_ms = router.local.clock.local_ms();
            if self.outage.lock().as_mut().is_some_and(|(_, breaker)| !breaker.allows(now_ms)) {
                return Err(self.unavailable("its circuit breaker is open"));
            }
        }
        let reply = match self.send(router, request) {
            Ok(reply) => reply,
            Err(Refused::Full) => return Err(self.unavailable("too many requests are waiting")),
            Err(Refused::Closed) => Box::pin(self.reconnect(router, request))
                .await
                .inspect_err(|_| self.fail(router))?,
        };
        let Ok(value) = reply.await else {
            self.fail(router);
            let reason = self.connection.read().as_ref().and_then(Connection::failure);
            return Err(match request.writes {
                true => CacheError::Uncertain { node: self.address.clone() },
                false => {
                    self.unavailable(reason.unwrap_or_else(|| "the connection was lost".into()))
                }
            });
        };
        if self.is_failing() {
            let mut outage = self.outage.lock();
            *outage = None;
            self.is_failing.store(false, Relaxed);
        }
        Ok(value)
    }

    fn send(&self, router: &Router, request: &Request<'_>) -> Result<Reply, Refused> {
        let before: &[&[u8]] = match request {
            Request { is_asking: true, .. } => &[b"ASKING"],
            Request { track: true, .. } if router.tracks.load(Relaxed) => CACHING,
            _ => &[],
        };
        self.connection.read().as_ref().ok_or(Refused::Closed)?.send(before, request.words)
    }

    async fn reconnect(&self, router: &Router, request: &Request<'_>) -> Result<Reply> {
        self.in_time(router, async {
            let _turn = self.connecting.lock().await;
            if !self.health().is_connected {
                let connection = self.log_in(router).await?;
                if router.serves_caches {
                    self.start_tracking(router, &connection).await?;
                    connection.listen(router.local.clone());
                    router.local.invalidate_all();
                }
                *self.connection.write() = Some(connection);
                router.local.hooks.emit(Event::Connected(self.address.clone()));
            }
            self.send(router, request).map_err(|_| self.unavailable("the connection was lost"))
        })
        .await
    }

    /// Opens a connection that other requests do not use.
    pub(super) async fn open(&self, router: &Router) -> Result<Connection> {
        self.in_time(router, self.log_in(router)).await
    }

    async fn in_time<T>(
        &self,
        router: &Router,
        connect: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let result = timeout(router.settings.connect_timeout, connect).await;
        result.unwrap_or_else(|_| Err(self.unavailable("no connection within connect_timeout")))
    }

    async fn log_in(&self, router: &Router) -> Result<Connection> {
        let (settings, url) = (&router.settings, &router.settings.url);
        let socket = transport::open(&self.address, settings.tls.as_ref()).await;
        let socket = socket.map_err(|error| self.unavailable(error))?;
        let connection = Connection::start(socket, self.address.clone(), settings.response_timeout);
        let mut hello: Vec<&[u8]> = vec![b"HELLO", b"3"];
        if url.user.is_some() || url.password.is_some() {
            hello.extend([
                b"AUTH",
                url.user.as_deref().unwrap_or(b"default"),
                url.password.as_deref().unwrap_or_default(),
            ]);
        }
        let hello = self.prepare(&connection, &hello).await.map_err(|error| {
            match error.has_code("NOAUTH") {
                true => CacheError::of_reply(
                    "NOAUTH a password is required: use redis://user:password@host",
                ),
                false => error,
            }
        })?;
        if url.database != 0 {
            self.prepare(&connection, &[b"SELECT", url.database.to_string().as_bytes()]).await?;
        }
        // CrabCache forwards the commands of all databases but 0.
        let is_cluster = hello.field("mode").and_then(Value::as_str) == Some("cluster")
            && (url.database == 0
                || hello.field("server").and_then(Value::as_str) == Some("valkey"));
        router.is_cluster.store(is_cluster, Relaxed);
        Ok(connection)
    }

    async fn start_tracking(&self, router: &Router, connection: &Connection) -> Result<()> {
        for words in [&[&b"CLIENT"[..], b"TRACKING", b"ON", b"OPTIN"][..], CACHING] {
            match self.prepare(connection, words).await {
                Ok(_) => {}
                Err(error) if error.is_transient() => return Err(error),
                Err(_) => {
                    router.tracks.store(false, Relaxed);
                    router.local.hooks.report_missing("CLIENT TRACKING");
                    break;
                }
            }
        }
        Ok(())
    }

    /// Sends a command that sets up a connection.
    pub(super) async fn prepare(&self, connection: &Connection, words: &[&[u8]]) -> Result<Value> {
        let lost = || self.unavailable(connection.failure().unwrap_or_default());
        match connection.send(&[], words).map_err(|_| lost())?.await.map_err(|_| lost())? {
            Value::Error(text) => Err(CacheError::of_reply(&text)),
            value => Ok(value),
        }
    }

    fn fail(&self, router: &Router) {
        let mut outage = self.outage.lock();
        let (_, breaker) = outage.get_or_insert_with(|| (system_time(), CircuitBreaker::default()));
        let opens = breaker.fail(router.local.clock.local_ms());
        self.is_failing.store(true, Relaxed);
        drop(outage);
        if opens {
            router.local.hooks.emit(Event::CircuitOpened(self.address.clone()));
        }
    }

    fn unavailable(&self, reason: impl ToString) -> CacheError {
        let since = self.outage.lock().as_ref().map_or_else(system_time, |(since, _)| *since);
        CacheError::Unavailable { node: self.address.clone(), since, reason: reason.to_string() }
    }
}
