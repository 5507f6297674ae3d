//! Chooses the default node. Without a cluster that is the primary, which Sentinels or the servers
//! themselves report.

use super::node::{Node, NodeKind};
use super::slots::address_of;
use super::{Listener, Router, Value};
use crate::error::{CacheError, Result};
use crate::limits::{PRIMARY_SEARCH_MS, SWITCH_PAUSE};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// What a router knows about its primary, apart from the address.
#[derive(Default)]
pub(super) struct Primary {
    /// Until the client has seen a primary, its URL may name a replica on purpose.
    was_seen: AtomicBool,
    /// Whether an address that the client wanted to write to has been a replica.
    has_met_replica: AtomicBool,
    /// Whether a write was refused with READONLY since the last search for a first primary.
    is_needed: AtomicBool,
    /// The local time before which that search is not repeated.
    next_search_ms: AtomicU64,
    /// The mistake that keeps the Sentinels from leading to a primary, such as a wrong name.
    search_error: Mutex<Option<CacheError>>,
    /// Subscriptions, which have to move when the primary changes.
    subscribers: Mutex<Vec<Weak<dyn Listener>>>,
}

impl Primary {
    /// Applies a node's reply to HELLO, and returns whether the node can be the default node.
    pub(super) fn note_role(&self, node: &Node, hello: &Value) -> bool {
        let field = |name| hello.field(name).and_then(Value::as_str);
        // A replica in a cluster redirects its clients.
        let is_usable = field("role") != Some("replica") || field("mode") == Some("cluster");
        let was_seen = self.was_seen.fetch_or(is_usable, Relaxed);
        self.has_met_replica.fetch_or(!is_usable, Relaxed);
        node.set_role(!is_usable, was_seen);
        is_usable
    }

    pub(super) fn has_met_replica(&self) -> bool {
        self.has_met_replica.load(Relaxed)
    }

    pub(super) fn note_refused_write(&self) {
        self.is_needed.store(true, Relaxed);
    }

    /// Whether a client that has seen only replicas should search for their primary now.
    fn starts_search(&self, now_ms: u64) -> bool {
        let starts =
            now_ms >= self.next_search_ms.load(Relaxed) && self.is_needed.swap(false, Relaxed);
        if starts {
            self.next_search_ms.store(now_ms + PRIMARY_SEARCH_MS, Relaxed);
        }
        starts
    }

    pub(super) fn search_error(&self) -> Option<CacheError> {
        self.search_error.lock().clone()
    }

    pub(super) fn add_subscriber(&self, listener: &Arc<dyn Listener>) {
        let mut subscribers = self.subscribers.lock();
        subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        subscribers.push(Arc::downgrade(listener));
    }
}

/// Finds the default node, and refreshes the router from it.
pub(super) async fn choose(router: &Router) -> Result<()> {
    if let Some(master) = &router.settings.url.master {
        let through = |sentinel| async move {
            let address = ask_sentinel(router, &sentinel, master).await?;
            adopt(router, locate(router, &address).await?).await?;
            router.slots.write().prefer_seed(&sentinel);
            Ok(())
        };
        let found = Router::on_any_node(sentinels(router), through).await;
        *router.primary.search_error.lock() = found.clone().err().filter(|it| !it.is_transient());
        // Without any Sentinel, a demoted primary still knows its successor.
        let current = router.default_node();
        if found.is_err() && current.kind == NodeKind::Data && router.has_single_primary() {
            let Ok(node) = locate(router, &current.address).await else { return found };
            if !Arc::ptr_eq(&node, &current) {
                return adopt(router, node).await;
            }
        }
        return found;
    }
    let found = Router::on_any_node(router.candidates(), |node| adopt(router, node)).await;
    if found.is_ok() || !router.has_single_primary() {
        return found;
    }
    let mut replicas = router.candidates();
    replicas.retain(|node| node.is_read_only() && node.is_connected());
    let was_seen = router.primary.was_seen.load(Relaxed);
    if (was_seen || router.primary.starts_search(router.local.clock.local_ms()))
        && Router::on_any_node(replicas.clone(), |node| leave(router, node)).await.is_ok()
    {
        return Ok(());
    }
    let Some(replica) = replicas.into_iter().next().filter(|_| !was_seen) else { return found };
    router.refresh_from(&replica).await?;
    switch_to(router, replica);
    Ok(())
}

/// Whether the default node is still the primary. An error counts as no.
pub(super) async fn is_current(router: &Router) -> bool {
    let current = router.default_node();
    let Some(master) = &router.settings.url.master else {
        return check_role(router, &current).await.is_ok();
    };
    let ask = |sentinel| async move { ask_sentinel(router, &sentinel, master).await };
    let Ok(address) = Router::on_any_node(sentinels(router), ask).await else { return false };
    // A blocked connection could not reply, and a demotion unblocks it with an error.
    (address == current.address && !router.serves_caches)
        || locate(router, &address).await.is_ok_and(|node| Arc::ptr_eq(&node, &current))
}

/// The primary at this address, or the one that it replicates. Sentinel keeps reporting the old
/// address long after a failover that it has not led.
async fn locate(router: &Router, address: &str) -> Result<Arc<Node>> {
    let mut node = router.slots.write().node_at(address);
    match check_role(router, &node).await {
        Err(_) if node.is_read_only() && node.is_connected() => {
            let address = primary_of(router, &node).await?;
            node = router.slots.write().node_at(&address);
            check_role(router, &node).await?;
        }
        checked => checked?,
    }
    Ok(node)
}

async fn primary_of(router: &Router, replica: &Node) -> Result<String> {
    let role = router.ask(replica, &[b"ROLE"]).await.ok();
    let address = role.and_then(|role| address_of(role.elements().get(1..)?, replica));
    address.ok_or_else(|| replica.not_primary())
}

fn sentinels(router: &Router) -> Vec<Arc<Node>> {
    router.candidates().into_iter().filter(|node| node.kind == NodeKind::Sentinel).collect()
}

async fn ask_sentinel(router: &Router, sentinel: &Arc<Node>, master: &str) -> Result<String> {
    let words = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", master].map(str::as_bytes);
    address_of(router.ask(sentinel, &words).await?.elements(), sentinel).ok_or_else(|| {
        let address = &sentinel.address;
        CacheError::Config(format!("the Sentinel {address} does not know the URL's master name"))
    })
}

async fn check_role(router: &Router, node: &Arc<Node>) -> Result<()> {
    node.ready(router).await?;
    // Unlike ROLE, HELLO is allowed to every user.
    if router.has_single_primary()
        && !router.primary.note_role(node, &router.ask(node, &[b"HELLO", b"3"]).await?)
    {
        return Err(node.not_primary());
    }
    Ok(())
}

async fn adopt(router: &Router, node: Arc<Node>) -> Result<()> {
    check_role(router, &node).await?;
    router.refresh_from(&node).await?;
    switch_to(router, node);
    Ok(())
}

/// Finds the primary when all known addresses lead to replicas.
async fn leave(router: &Router, replica: Arc<Node>) -> Result<()> {
    // A host name or a load balancer may lead to the new primary by now.
    if probe(router, &replica.address).await.is_ok() {
        replica.disconnect();
        router.change_slots(|_| true);
        return adopt(router, replica).await;
    }
    let address = primary_of(router, &replica).await?;
    probe(router, &address).await?;
    let node = router.slots.write().node_at(&address);
    adopt(router, node).await
}

/// Checks that a new connection reaches a primary. It is a separate one, because opening or
/// closing a connection of the caches empties the near caches.
async fn probe(router: &Router, address: &str) -> Result<()> {
    let node = Node::new(address, NodeKind::Data);
    node.open(router).await?;
    if node.is_read_only() { Err(node.not_primary()) } else { Ok(()) }
}

fn switch_to(router: &Router, node: Arc<Node>) {
    router.change_slots(|slots| {
        let old = std::mem::replace(&mut slots.default, node);
        let has_sentinels = router.settings.url.master.is_some();
        let has_failed_over = (has_sentinels || router.has_single_primary())
            && old.kind == NodeKind::Data
            && !Arc::ptr_eq(&old, &slots.default);
        // A former primary of CrabCache forwards commands and messages.
        if has_failed_over && router.has_single_primary() {
            // Sentinel demotes the old primary only seconds later. Other processes keep reading
            // and removing values there until they have polled too.
            if has_sentinels && router.serves_caches && old.is_connected() {
                router.local.pause(SWITCH_PAUSE);
            }
            let subscribers = std::mem::take(&mut *router.primary.subscribers.lock());
            for subscriber in subscribers.iter().filter_map(Weak::upgrade) {
                subscriber.closed(&old.address, "the primary has changed");
            }
        }
        has_failed_over
    });
}
