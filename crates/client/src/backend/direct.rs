//! Sends the operations of caches past CrabCache's forwarding port, straight to the nodes that have
//! their keys. Any key without a usable connection takes the forwarding port, so this is never
//! required. All other commands stay there, because they may span slots.

use super::node::{Node, NodeKind};
use super::slots::{SLOTS, SlotRange, parse_ranges, slot_of};
use super::{Request, Router, Value};
use crate::error::Result;
use crate::limits::DIRECT_UPDATE_PAUSE;
use futures_util::future::join_all;
use parking_lot::RwLock;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, Notify};

const SLOT_MAP: &[&[u8]] = &[b"CLUSTER", b"SLOTS"];
const RUN_ID: &[&[u8]] = &[b"INFO", b"server"];

#[derive(Default)]
pub(super) struct Direct {
    map: RwLock<DirectMap>,
    /// Whether `switch` is locked, which spares requests its lock.
    is_switching: AtomicBool,
    switch: Mutex<()>,
    /// The last run ID of the default node that was also found at an announced address.
    confirmed_run_id: RwLock<String>,
    pub(super) is_outdated: Arc<Notify>,
}

#[derive(Default)]
struct DirectMap {
    members: Vec<Member>,
    /// The node of each slot; empty without members.
    owners: Vec<Option<Arc<Node>>>,
}

/// A primary that has accepted a connection.
#[derive(Clone)]
struct Member {
    node: Arc<Node>,
    run_id: String,
}

impl Direct {
    pub(super) fn nodes(&self) -> Vec<Arc<Node>> {
        self.map.read().members.iter().map(|member| member.node.clone()).collect()
    }

    /// `None` if the key must take the forwarding port.
    pub(super) async fn node_for(&self, key: &[u8]) -> Option<Arc<Node>> {
        if self.is_switching.load(SeqCst) {
            drop(Box::pin(self.switch.lock()).await);
        }
        let map = self.map.read();
        let owners = Some(&map.owners).filter(|owners| !owners.is_empty())?;
        owners[slot_of(key)].clone().filter(|node| node.is_connected())
    }

    /// Leaves the slot of a key to the forwarding port until the next update.
    pub(super) fn forget(&self, key: &[u8]) {
        if let Some(owner) = self.map.write().owners.get_mut(slot_of(key)) {
            *owner = None;
        }
        self.update_soon();
    }

    pub(super) fn update_soon(&self) {
        self.is_outdated.notify_one();
    }

    /// Fetches the slot map, and connects to the primaries that can be reached.
    async fn update(&self, router: &Router) -> Result<()> {
        let (ranges, run_id) = match ask_forwarding_port(router).await {
            Ok((ranges, run_id)) => (ranges, Some(run_id)),
            Err(error) if error.is_transient() => {
                let ask = |node: Arc<Node>| async move { ranges_of(router, &node).await };
                let mut nodes = self.nodes();
                nodes.retain(|node| node.is_connected());
                (Router::on_any_node(nodes, ask).await.map_err(|_| error)?, None)
            }
            Err(error) => return Err(error),
        };
        let addresses: BTreeSet<_> = ranges.iter().map(|range| &range.primary).collect();
        let found = join_all(addresses.into_iter().map(|it| self.member_at(router, it))).await;
        let mut members: Vec<_> = found.into_iter().flatten().collect();
        if run_id.is_some_and(|run_id| !self.is_same_cluster(run_id, &members)) {
            members.clear();
        }
        join_all(members.iter().map(|member| member.node.ready(router))).await;
        self.install(router, members, &ranges).await;
        Ok(())
    }

    /// Whether the announced addresses lead to the cluster of the default node, which has this run
    /// ID. Through a tunnel they may not, and node IDs are the same in all clusters.
    fn is_same_cluster(&self, run_id: String, members: &[Member]) -> bool {
        let mut confirmed = self.confirmed_run_id.write();
        // A node that shuts down gives up its slots, and so leaves the map first.
        let is_same = !run_id.is_empty()
            && (*confirmed == run_id || members.iter().any(|member| member.run_id == run_id));
        if is_same {
            *confirmed = run_id;
        }
        is_same
    }

    /// A new address is tried with a separate connection, because opening or closing a connection
    /// of the caches empties the near caches.
    async fn member_at(&self, router: &Router, address: &str) -> Option<Member> {
        let known = self.map.read().members.iter().find(|it| it.node.address == address).cloned();
        if let Some(member) = known.filter(|member| member.node.is_connected()) {
            return Some(member);
        }
        let node = Node::new(address, NodeKind::Direct);
        let connection = node.open(router).await.ok()?;
        let run_id = run_id_in(&node.prepare(&connection, RUN_ID).await.ok()?);
        Some(Member { node, run_id })
    }

    async fn install(&self, router: &Router, members: Vec<Member>, ranges: &[SlotRange]) {
        let mut owners = vec![None; if members.is_empty() { 0 } else { SLOTS }];
        for range in ranges {
            let member = members.iter().find(|member| member.node.address == range.primary);
            let slots = owners.get_mut(range.slots.clone()).unwrap_or_default();
            slots.fill(member.map(|member| member.node.clone()));
        }
        let is_unchanged = |old: &[Option<Arc<Node>>]| {
            let address = |node: &Option<Arc<Node>>| node.as_ref().map(Arc::as_ptr);
            old.iter().map(address).eq(owners.iter().map(address))
        };
        let (_switch, default) = (self.switch.lock().await, router.default_node());
        if !is_unchanged(&self.map.read().owners) && default.is_connected() {
            // The removal that follows a cancelled write must not overtake that write, so the
            // forwarded requests finish first.
            self.is_switching.store(true, SeqCst);
            let _ =
                router.call(&default, &Request { words: &[b"PING"], ..Request::default() }).await;
        }
        // A primary that has lost all its slots may have failed over, and lost recent removals.
        let has_slots = |node: &Arc<Node>| ranges.iter().any(|range| range.primary == node.address);
        if !self.nodes().iter().all(has_slots) {
            router.local.reset();
        }
        let old = std::mem::replace(&mut *self.map.write(), DirectMap { members, owners });
        self.is_switching.store(false, SeqCst);
        drop(old);
    }
}

/// The slot map, and the run ID of the node that has sent it. This needs a separate connection: the
/// port refuses the map after CLIENT TRACKING with OPTIN, so that rueidis stays a plain client.
async fn ask_forwarding_port(router: &Router) -> Result<(Vec<SlotRange>, String)> {
    let node = router.default_node();
    let connection = node.open(router).await?;
    let ranges = parse_ranges(&node.prepare(&connection, SLOT_MAP).await?, &node);
    Ok((ranges, run_id_in(&node.prepare(&connection, RUN_ID).await?)))
}

async fn ranges_of(router: &Router, node: &Node) -> Result<Vec<SlotRange>> {
    Ok(parse_ranges(&router.ask(node, SLOT_MAP).await?, node))
}

fn run_id_in(info: &Value) -> String {
    let mut lines = info.as_str().unwrap_or_default().lines();
    lines.find_map(|line| line.strip_prefix("run_id:")).unwrap_or_default().into()
}

/// Updates the map on request, until the server turns out to have none for this client.
pub(super) async fn maintain(router: Weak<Router>, is_outdated: Arc<Notify>) {
    loop {
        is_outdated.notified().await;
        let Some(router) = router.upgrade() else { return };
        if router.has_single_primary() || router.is_cluster.load(Relaxed) {
            continue;
        }
        if router.direct.update(&router).await.is_err_and(|error| !error.is_transient()) {
            return router.direct.install(&router, Vec::new(), &[]).await;
        }
        drop(router);
        tokio::time::sleep(DIRECT_UPDATE_PAUSE).await;
    }
}
