//! Sends each request to its node, follows redirects, retries, and keeps the slot map current.

use super::direct::{self, Direct};
use super::node::{CIRCUIT_OPEN, Node, NodeHealth, NodeKind};
use super::primary::{self, Primary};
use super::replicas::{self, Replicas};
use super::slots::{SlotMap, parse_ranges, parse_redirect};
use super::{Connection, Listener, Value};
use crate::config::{ReadFrom, Settings};
use crate::error::{CacheError, Result};
use crate::events::Event;
use crate::limits::{
    PING_INTERVAL, REDIRECTS_MAX, REFRESH_INTERVAL, REPAIR_PAUSE, REQUESTS_PER_RETRY,
    RETRIES_SAVED_MAX, RETRY_PAUSE, SENTINEL_INTERVAL,
};
use crate::store::Local;
use parking_lot::RwLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

pub(super) const CLUSTER_SLOTS: &str = "CLUSTER SLOTS";

#[derive(Clone, Copy, Default)]
pub(crate) struct Request<'a> {
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) words: &'a [&'a [u8]],
    pub(crate) writes: bool,
    /// Whether it must not be repeated when its outcome is unknown.
    pub(crate) at_most_once: bool,
    pub(crate) track: bool,
    pub(crate) is_asking: bool,
    /// Whether it concerns only `key`, and so needs no forwarding port.
    pub(crate) may_go_direct: bool,
    /// Whether the router sends it to a certain node, which need not be a primary.
    pub(crate) is_internal: bool,
}

pub(crate) struct Router {
    pub(super) this: Weak<Router>,
    pub(super) settings: Settings,
    pub(super) local: Arc<Local>,
    /// Whether its connections report invalidations and failures to the caches.
    pub(super) serves_caches: bool,
    pub(super) tracks: AtomicBool,
    pub(super) is_cluster: AtomicBool,
    pub(super) is_crabcache: AtomicBool,
    pub(super) slots: RwLock<SlotMap>,
    pub(super) primary: Primary,
    pub(super) direct: Direct,
    /// `None` if all reads go to primaries.
    pub(super) replicas: Option<Replicas>,
    /// Requests that have to pass until all retries so far are paid for.
    retry_debt: AtomicU32,
    is_outdated: Arc<Notify>,
}

impl Router {
    pub(crate) fn start(settings: Settings, local: Arc<Local>, serves_caches: bool) -> Arc<Router> {
        let kind = if settings.url.master.is_some() { NodeKind::Sentinel } else { NodeKind::Data };
        let reads_replicas = serves_caches && settings.read_from == ReadFrom::PreferReplica;
        let router = Arc::new_cyclic(|this| Router {
            this: this.clone(),
            slots: RwLock::new(SlotMap::new(&settings.url.nodes, kind)),
            primary: Primary::default(),
            direct: Direct::default(),
            replicas: reads_replicas.then(Replicas::new),
            settings,
            local,
            serves_caches,
            tracks: true.into(),
            is_cluster: false.into(),
            is_crabcache: false.into(),
            retry_debt: 0.into(),
            is_outdated: Arc::default(),
        });
        tokio::spawn(maintain(Arc::downgrade(&router), router.is_outdated.clone()));
        if serves_caches && kind == NodeKind::Data && router.settings.url.database == 0 {
            let is_outdated = router.direct.is_outdated.clone();
            tokio::spawn(direct::maintain(Arc::downgrade(&router), is_outdated));
        }
        if reads_replicas {
            tokio::spawn(replicas::monitor(Arc::downgrade(&router)));
        }
        router
    }

    /// A router with its own connections, for commands that block for up to this long. It
    /// begins with the primary that this router has found.
    pub(crate) fn for_blocking(&self, longest: Duration) -> Arc<Router> {
        let mut settings = self.settings.clone();
        settings.response_timeout += longest;
        if settings.url.master.is_none() {
            settings.url.nodes = self.candidates().iter().map(|it| it.address.clone()).collect();
        }
        let router = Router::start(settings, self.local.clone(), false);
        if self.settings.url.master.is_some() {
            let mut slots = router.slots.write();
            slots.default = slots.node_at(&self.default_node().address);
        }
        router
    }

    pub(crate) fn health(&self) -> Vec<NodeHealth> {
        let mut nodes = self.slots.read().nodes.clone();
        for replica in self.replicas.iter().flat_map(Replicas::nodes) {
            match nodes.iter_mut().find(|node| node.address == replica.address) {
                Some(known) if !known.is_connected() => *known = replica,
                Some(_) => {}
                None => nodes.push(replica),
            }
        }
        nodes.iter().chain(&self.direct.nodes()).map(|node| node.health()).collect()
    }

    pub(super) fn default_node(&self) -> Arc<Node> {
        self.slots.read().default.clone()
    }

    /// Whether the servers neither redirect nor forward, so that the client must find the primary.
    /// CrabCache forwards, except on listeners that call themselves replicas.
    pub(super) fn has_single_primary(&self) -> bool {
        !self.is_cluster.load(Relaxed)
            && (!self.is_crabcache.load(Relaxed) || self.primary.has_met_replica())
    }

    pub(crate) async fn send(&self, request: Request<'_>) -> Result<Value> {
        self.earn_retry();
        let node = self.route(&request).await;
        let result = match self.call(&node, &request).await {
            failed @ (Err(_) | Ok(Value::Error(_))) => {
                Box::pin(self.recover(request, node, failed)).await
            }
            reply => reply,
        };
        self.note_write(&request);
        result
    }

    async fn route(&self, request: &Request<'_>) -> Arc<Node> {
        if let Some(key) = request.key.filter(|_| request.may_go_direct)
            && let Some(node) = self.direct.node_for(key).await
        {
            return node;
        }
        self.slots.read().node_for(request.key)
    }

    /// Keeps reads of a written key on the primary until the replicas have the write.
    #[inline]
    pub(super) fn note_write(&self, request: &Request<'_>) {
        if request.writes
            && let Some((replicas, key)) = self.replicas.as_ref().zip(request.key)
        {
            replicas.note_write(key, self.local.clock.local_ms());
        }
    }

    pub(super) fn call(
        &self,
        node: &Node,
        request: &Request<'_>,
    ) -> impl Future<Output = Result<Value>> {
        let span = tracing::debug_span!(
            "cache request",
            otel.kind = "client",
            db.system.name = "redis",
            db.namespace = self.settings.url.database,
            db.operation.name = %request.words[0].escape_ascii(),
            server.address = node.address,
        );
        node.call(self, request).instrument(span)
    }

    /// Follows redirects and retries, beginning with the result of the first attempt.
    async fn recover(
        &self,
        mut request: Request<'_>,
        mut node: Arc<Node>,
        mut result: Result<Value>,
    ) -> Result<Value> {
        let (mut redirects, mut retries, mut uncertain) = (0..REDIRECTS_MAX, 0, None);
        loop {
            let error = match result {
                Ok(Value::Error(text)) => {
                    match parse_redirect(&text, &node).zip(redirects.next()) {
                        // The forwarding port knows the way, and the new address is not checked.
                        Some(_) if node.kind == NodeKind::Direct => {
                            request.key.inspect(|key| self.direct.forget(key));
                            node = self.default_node();
                            result = self.call(&node, &request).await;
                            continue;
                        }
                        Some(((slot, address), _)) => {
                            request.is_asking = text.starts_with("ASK");
                            node = self.redirect(&request, slot, &address);
                            result = self.call(&node, &request).await;
                            continue;
                        }
                        None => self.error_of(&text, &node),
                    }
                }
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if let CacheError::Uncertain { .. } = error {
                uncertain = Some(error.clone());
            }
            if error.is_retryable() || node.is_failing() {
                self.refresh_soon();
                if node.kind == NodeKind::Direct {
                    request.key.inspect(|key| self.direct.forget(key));
                }
            }
            let is_safe = error.is_retryable() && !(request.at_most_once && uncertain.is_some());
            if !is_safe || !self.wait_for_retry(&error, retries).await {
                return Err(uncertain.unwrap_or(error));
            }
            (retries, request.is_asking) = (retries + 1, false);
            node = self.route(&request).await;
            result = self.call(&node, &request).await;
        }
    }

    /// Pauses after a retryable error. Returns false at once if no further retry is allowed.
    pub(super) async fn wait_for_retry(&self, error: &CacheError, retries: u32) -> bool {
        let is_circuit_open = match error {
            CacheError::Unavailable { reason, .. } => reason.starts_with(CIRCUIT_OPEN),
            _ => false,
        };
        if retries >= self.settings.retries || is_circuit_open || !self.take_retry() {
            return false;
        }
        self.local.hooks.emit(Event::Retry(error.clone()));
        sleep((RETRY_PAUSE * 4u32.pow(retries.min(3))).mul_f64(1.0 + fastrand::f64())).await;
        true
    }

    pub(super) fn redirect(&self, request: &Request<'_>, slot: usize, address: &str) -> Arc<Node> {
        self.is_cluster.store(true, Relaxed);
        let node = self.slots.write().node_at(address);
        if !request.is_asking {
            self.change_slots(|slots| slots.assign(slot..=slot, &node));
            self.refresh_soon();
        } else if request.track {
            // ASKING takes the place of CLIENT CACHING, so the reply must not be kept.
            request.key.inspect(|key| self.local.invalidate(key));
        }
        node
    }

    /// `change` returns whether there was a failover. No request sees the new map before the
    /// removals that it may have undone are pending.
    pub(super) fn change_slots(&self, change: impl FnOnce(&mut SlotMap) -> bool) {
        let mut slots = self.slots.write();
        if change(&mut slots) && self.serves_caches {
            self.local.reset();
        }
    }

    pub(super) fn error_of(&self, text: &str, node: &Node) -> CacheError {
        let error = CacheError::of_reply(text);
        if error.has_code("UNCERTAIN") {
            return CacheError::Uncertain { node: node.address.clone() };
        }
        if error.has_code("READONLY") {
            self.primary.note_refused_write();
        }
        error
    }

    /// Counts a request towards the budget of retries.
    #[inline]
    pub(super) fn earn_retry(&self) {
        if self.retry_debt.load(Relaxed) > 0 {
            let _ = self.retry_debt.try_update(Relaxed, Relaxed, |debt| debt.checked_sub(1));
        }
    }

    fn take_retry(&self) -> bool {
        let borrow = |debt| {
            (debt < RETRIES_SAVED_MAX * REQUESTS_PER_RETRY).then_some(debt + REQUESTS_PER_RETRY)
        };
        self.retry_debt.try_update(Relaxed, Relaxed, borrow).is_ok()
    }

    /// Sends a read to one node, once.
    pub(super) async fn ask(&self, node: &Node, words: &[&[u8]]) -> Result<Value> {
        match self.call(node, &Request { words, is_internal: true, ..Request::default() }).await? {
            Value::Error(text) => Err(self.error_of(&text, node)),
            value => Ok(value),
        }
    }

    /// All nodes, those that are most likely to reply first.
    pub(super) fn candidates(&self) -> Vec<Arc<Node>> {
        let slots = self.slots.read();
        let mut nodes = slots.nodes.clone();
        // A node that is cut off from its cluster still replies, with an old map.
        let is_cluster = self.is_cluster.load(Relaxed);
        if is_cluster {
            fastrand::shuffle(&mut nodes);
        }
        nodes.sort_by_cached_key(|node| {
            (node.is_failing(), !is_cluster && !Arc::ptr_eq(node, &slots.default))
        });
        nodes
    }

    /// The result of the first node for which `attempt` succeeds, or the most telling error.
    pub(super) async fn on_any_node<T, F: Future<Output = Result<T>>>(
        nodes: Vec<Arc<Node>>,
        attempt: impl Fn(Arc<Node>) -> F,
    ) -> Result<T> {
        let mut errors = Vec::new();
        for node in nodes {
            match attempt(node).await {
                Ok(result) => return Ok(result),
                Err(error) => errors.push(error),
            }
        }
        Err(errors
            .into_iter()
            .min_by_key(CacheError::is_transient)
            .unwrap_or_else(CacheError::unexpected_reply))
    }

    pub(crate) fn refresh_soon(&self) {
        self.is_outdated.notify_one();
    }

    /// Fetches the server's time and the slot map, and chooses the default node.
    pub(crate) async fn refresh(&self) -> Result<()> {
        let chosen = primary::choose(self).await;
        self.direct.update_soon();
        chosen?;
        self.slots.write().prune();
        Ok(())
    }

    pub(super) async fn refresh_from(&self, node: &Node) -> Result<()> {
        let time = self.ask_optional(node, "TIME").await?;
        if let Some([seconds, micros]) = time.as_ref().map(Value::elements)
            && let Some((seconds, micros)) = seconds.as_i64().zip(micros.as_i64())
        {
            self.local.clock.set_server_ms(
                seconds.saturating_mul(1000).saturating_add(micros / 1000).unsigned_abs(),
            );
        }
        if self.is_cluster.load(Relaxed) {
            match self.ask_optional(node, CLUSTER_SLOTS).await? {
                Some(reply) => {
                    let ranges = parse_ranges(&reply, node);
                    self.change_slots(|slots| slots.update(&ranges));
                    self.replicas.iter().for_each(|replicas| replicas.update(&ranges));
                }
                None => self.slots.write().forget_failing(),
            }
        }
        Ok(())
    }

    /// Sends a command that the client can do without.
    pub(super) async fn ask_optional(
        &self,
        node: &Node,
        command: &'static str,
    ) -> Result<Option<Value>> {
        let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        match self.call(node, &Request { words: &words, ..Request::default() }).await? {
            Value::Error(text) if CacheError::of_reply(&text).is_transient() => {
                Err(CacheError::of_reply(&text))
            }
            Value::Error(_) => {
                self.local.hooks.report_missing(command);
                Ok(None)
            }
            value => Ok(Some(value)),
        }
    }

    /// Opens a connection of its own, and sends `command` for each name.
    pub(crate) async fn subscribe(
        &self,
        command: &str,
        names: &[Vec<u8>],
        listener: &Arc<dyn Listener>,
    ) -> Result<Connection> {
        let has_sentinels = self.settings.url.master.is_some();
        if has_sentinels && !self.default_node().is_serving() {
            self.refresh().await?;
        }
        self.primary.add_subscriber(listener);
        let nodes = if has_sentinels { vec![self.default_node()] } else { self.candidates() };
        Router::on_any_node(nodes, |node| async move {
            let connection = node.open(self).await?;
            connection.listen(listener.clone());
            for name in names {
                node.prepare(&connection, &[command.as_bytes(), name]).await?;
            }
            Ok(connection)
        })
        .await
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        self.refresh_soon();
        self.direct.update_soon();
    }
}

/// Refreshes the router on request, at intervals, and when the primary has changed. A client that
/// only reads gets no error from a former primary, so that has to be polled.
async fn maintain(router: Weak<Router>, is_outdated: Arc<Notify>) {
    let has_sentinels = router.upgrade().is_some_and(|it| it.settings.url.master.is_some());
    let interval = if has_sentinels { SENTINEL_INTERVAL } else { PING_INTERVAL };
    let mut refreshed = Instant::now();
    loop {
        let is_requested = timeout(interval, is_outdated.notified()).await.is_ok();
        let Some(router) = router.upgrade() else { return };
        let polls = has_sentinels || router.serves_caches && router.has_single_primary();
        if is_requested
            || refreshed.elapsed() >= REFRESH_INTERVAL
            || polls && !primary::is_current(&router).await
        {
            if router.refresh().await.is_err() {
                router.refresh_soon();
            }
            drop(router);
            refreshed = Instant::now();
            sleep(REPAIR_PAUSE).await;
        }
    }
}
