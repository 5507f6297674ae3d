//! Reads from replicas that are recent enough, and that have this client's last write of the key.

use super::node::{Node, NodeKind};
use super::slots::{SLOTS, SlotRange, address_of, slot_of};
use super::{Request, Router, Value};
use crate::limits::{REPLICA_CHECK_INTERVAL, REPLICA_LAG_MS, UNMEASURED_LAG_MS};
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, Weak};

pub(super) struct Replicas {
    map: RwLock<ReplicaMap>,
    /// For each slot, a local time just after this client's last write; 0 without one.
    written_ms: Box<[AtomicU64]>,
}

#[derive(Default)]
struct ReplicaMap {
    /// In the order of their slots.
    ranges: Vec<(RangeInclusive<usize>, Vec<Arc<Replica>>)>,
    /// Each replica with the address of its primary.
    by_address: BTreeMap<String, (Arc<Replica>, String)>,
}

struct Replica {
    node: Arc<Node>,
    /// `None` while the replica must not be read.
    progress: Mutex<Option<Progress>>,
    /// The primary's position at the previous check, with the local time of that check.
    goal: Mutex<Option<(Position, u64)>>,
}

/// Both are local times.
#[derive(Clone, Copy)]
struct Progress {
    /// The replica has all writes that were confirmed before this.
    complete_ms: u64,
    usable_until_ms: u64,
}

/// A position in the replication stream of Redis or Valkey.
#[derive(Clone)]
struct Position {
    stream: String,
    offset: u64,
}

impl Replicas {
    pub(super) fn new() -> Replicas {
        Replicas { map: RwLock::default(), written_ms: (0..SLOTS).map(|_| 0.into()).collect() }
    }

    pub(super) fn nodes(&self) -> Vec<Arc<Node>> {
        self.map.read().by_address.values().map(|(replica, _)| replica.node.clone()).collect()
    }

    pub(super) fn note_write(&self, key: &[u8], now_ms: u64) {
        self.written_ms[slot_of(key)].fetch_max(now_ms + 1, SeqCst);
    }

    pub(super) fn update(&self, ranges: &[SlotRange]) {
        let mut map = self.map.write();
        let mut old = std::mem::take(&mut *map).by_address;
        for range in ranges {
            let find = |address: &String| {
                let entry = map.by_address.entry(address.clone()).or_insert_with(|| {
                    let known = old.remove(address).map(|(replica, _)| replica);
                    (known.unwrap_or_else(|| Replica::new(address)), range.primary.clone())
                });
                entry.0.clone()
            };
            let replicas = range.replicas.iter().map(find).collect();
            map.ranges.push((range.slots.clone(), replicas));
        }
        map.ranges.sort_by_key(|(slots, _)| *slots.end());
    }

    fn choose(&self, slot: usize, now_ms: u64) -> Option<Arc<Replica>> {
        let (map, written_ms) = (self.map.read(), self.written_ms[slot].load(SeqCst));
        let at = map.ranges.partition_point(|(slots, _)| *slots.end() < slot);
        let (_, replicas) = map.ranges.get(at).filter(|(slots, _)| slots.contains(&slot))?;
        let is_recent = |it: Progress| written_ms <= it.complete_ms && now_ms < it.usable_until_ms;
        let (head, tail) = replicas.split_at(fastrand::usize(..replicas.len().max(1)));
        tail.iter()
            .chain(head)
            .find(|it| it.progress.lock().is_some_and(is_recent) && it.node.is_connected())
            .cloned()
    }

    /// `None` if the primary has to be read instead, for whatever reason.
    pub(super) async fn get(&self, router: &Router, key: &[u8]) -> Option<Bytes> {
        let replica = self.choose(slot_of(key), router.local.clock.local_ms())?;
        let request = Request { words: &[b"GET", key], ..Request::default() };
        match router.call(&replica.node, &request).await {
            Ok(Value::Bytes(value)) => return Some(value),
            Ok(Value::Error(text)) if text.starts_with("MOVED") => router.refresh_soon(),
            _ => {}
        }
        None
    }

    async fn check(&self, router: &Router) {
        if !router.is_cluster.load(Relaxed) {
            self.update(replicas_of(router, &router.default_node()).await.as_slice());
        }
        let replicas: Vec<_> = self.map.read().by_address.values().cloned().collect();
        join_all(replicas.iter().map(|(replica, primary)| replica.check(router, primary))).await;
    }
}

impl Replica {
    fn new(address: &str) -> Arc<Replica> {
        let node = Node::new(address, NodeKind::Replica);
        Arc::new(Replica { node, progress: Mutex::default(), goal: Mutex::default() })
    }

    async fn check(&self, router: &Router, primary: &str) {
        if !self.node.is_connected() {
            // The replica may have restarted with older data.
            *self.progress.lock() = None;
        }
        let progress = self.measure(router, primary).await;
        *self.progress.lock() = progress;
    }

    async fn measure(&self, router: &Router, primary: &str) -> Option<Progress> {
        self.node.ready(router).await.ok()?;
        let now_ms = router.local.clock.local_ms();
        // CrabCache replicates each group of slots on its own, so a node has no single position.
        if router.is_crabcache.load(Relaxed) {
            // A node that is cut off from its cluster still serves reads.
            let (command, healthy) = match router.is_cluster.load(Relaxed) {
                true => ("CLUSTER INFO", "cluster_state:ok"),
                false => ("INFO replication", "master_link_status:up"),
            };
            let info = router.ask_optional(&self.node, command).await.ok()??;
            info.as_str()?.contains(healthy).then_some(())?;
            let complete_ms = now_ms.saturating_sub(UNMEASURED_LAG_MS);
            return Some(Progress { complete_ms, usable_until_ms: now_ms + REPLICA_LAG_MS });
        }
        let primary = router.slots.write().node_at(primary);
        let goal = (position_of(router, &primary).await?, now_ms);
        let earlier_goal = self.goal.lock().replace(goal.clone());
        let reached = position_of(router, &self.node).await?;
        let (_, complete_ms) = std::iter::once(goal)
            .chain(earlier_goal)
            .find(|(goal, _)| goal.stream == reached.stream && goal.offset <= reached.offset)?;
        Some(Progress { complete_ms, usable_until_ms: complete_ms + REPLICA_LAG_MS })
    }
}

async fn replicas_of(router: &Router, primary: &Arc<Node>) -> Option<SlotRange> {
    let role = router.ask_optional(primary, "ROLE").await.ok()??;
    let listed = role.elements().get(2)?.elements().iter();
    Some(SlotRange {
        slots: 0..=SLOTS - 1,
        primary: primary.address.clone(),
        replicas: listed.filter_map(|replica| address_of(replica.elements(), primary)).collect(),
    })
}

async fn position_of(router: &Router, node: &Arc<Node>) -> Option<Position> {
    let info = router.ask_optional(node, "INFO replication").await.ok()??;
    let field = |name: &str| info.as_str()?.lines().find_map(|line| line.strip_prefix(name));
    Some(Position {
        stream: field("master_replid:")?.into(),
        offset: field("master_repl_offset:")?.parse().ok()?,
    })
}

/// Checks the replicas for as long as the router exists.
pub(super) async fn monitor(router: Weak<Router>) {
    loop {
        tokio::time::sleep(REPLICA_CHECK_INTERVAL).await;
        let Some(router) = router.upgrade() else { return };
        let Some(replicas) = &router.replicas else { return };
        replicas.check(&router).await;
    }
}
