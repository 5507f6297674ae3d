//! Finds the primaries of the source, and notices failovers and resharding.

use crate::cli::client::{ClientError, Endpoint, Reply};
use crate::cli::migrate::server::{Info, Server, Side};
use crate::cli::migrate::source::{SlotMap, slot_map};
use cluster::slot::Slot;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// A primary of the source.
pub(super) struct Shard {
    /// Its ranges of slots in order; empty if it has all keys.
    slots: Vec<(i64, i64)>,
    /// Its address, which a failover changes.
    pub(super) address: Mutex<String>,
}

impl Shard {
    /// The primaries of a cluster in the order of their slots, or else the server at `seed`.
    pub(super) fn all(slots: Option<&SlotMap>, seed: &Endpoint) -> Vec<Shard> {
        let mut ranges: BTreeMap<&String, Vec<_>> = BTreeMap::new();
        for (first, last, address) in slots.into_iter().flatten() {
            ranges.entry(address).or_default().push((*first, *last));
        }
        if ranges.is_empty() {
            ranges.insert(&seed.address, Vec::new());
        }
        let shard =
            |(address, slots): (&String, _)| Shard { slots, address: address.clone().into() };
        let mut shards: Vec<_> = ranges.into_iter().map(shard).collect();
        shards.sort_by(|a, b| a.slots.cmp(&b.slots));
        shards
    }

    pub(super) fn owns(&self, name: &[u8]) -> bool {
        if self.slots.is_empty() {
            return true;
        }
        let slot = i64::from(Slot::of(name).number());
        let at = self.slots.partition_point(|(_, last)| *last < slot);
        self.slots.get(at).is_some_and(|(first, _)| *first <= slot)
    }
}

/// Updates the addresses of a cluster's primaries. Returns the new primaries if slots have moved.
pub(super) fn refresh(shards: &[Shard], seed: &Endpoint) -> Option<Vec<Shard>> {
    if shards.iter().all(|shard| shard.slots.is_empty()) {
        return None;
    }
    let others = shards.iter().map(|shard| shard.address.lock().clone());
    let slots = [seed.address.clone()].into_iter().chain(others).find_map(|address| {
        let mut server = Server::new(Side::Source, Endpoint { address, ..seed.clone() });
        slot_map(&mut server, &Info::default()).ok()?.filter(|slots| !slots.is_empty())
    })?;
    let now = Shard::all(Some(&slots), seed);
    if !now.iter().map(|shard| &shard.slots).eq(shards.iter().map(|shard| &shard.slots)) {
        return Some(now);
    }
    for (shard, now) in shards.iter().zip(now) {
        *shard.address.lock() = now.address.into_inner();
    }
    None
}

/// The replication offset in a reply to ROLE; `None` unless the server is a primary.
pub(super) fn offset_in_role(reply: Reply) -> Result<Option<u64>, ClientError> {
    let [role, offset] = reply.into_tuple()?;
    let is_primary = matches!(role.into_text()?.as_str(), "master" | "primary");
    is_primary.then(|| Ok(offset.into_integer()?.unsigned_abs())).transpose()
}
