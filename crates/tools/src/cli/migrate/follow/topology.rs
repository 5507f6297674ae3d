//! Finds the primaries of the source, and notices failovers and resharding.

use super::link::forbidden;
use crate::cli::client::{ClientError, Endpoint, Reply};
use crate::cli::migrate::MigrateError;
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
    /// The replicas that it has listed last.
    pub(super) replicas: Mutex<Vec<String>>,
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
        let shard = |(address, slots): (&String, _)| Shard {
            slots,
            address: address.clone().into(),
            replicas: Mutex::default(),
        };
        let mut shards: Vec<_> = ranges.into_iter().map(shard).collect();
        shards.sort_by(|a, b| a.slots.cmp(&b.slots));
        shards
    }

    pub(super) fn is_in_cluster(&self) -> bool {
        !self.slots.is_empty()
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

/// What has become of a cluster's slots.
pub(super) enum Slots {
    Unchanged,
    /// They now belong to these primaries.
    Moved(Vec<Shard>),
    /// No node has replied.
    Unknown,
}

/// Updates the addresses of a cluster's primaries. `informant` is asked first, and is replaced by
/// the node that replies.
pub(super) fn refresh(shards: &[Shard], informant: &mut Server) -> Slots {
    if !shards.iter().any(Shard::is_in_cluster) {
        return Slots::Unchanged;
    }
    let ask =
        |server: &mut Server| slot_map(server, &Info::default()).ok()?.filter(|it| !it.is_empty());
    let last = informant.endpoint.clone();
    let primaries = shards.iter().map(|shard| shard.address.lock().clone());
    let others = primaries.chain(shards.iter().flat_map(|shard| shard.replicas.lock().clone()));
    let slots = ask(informant).or_else(|| {
        others.filter(|address| *address != last.address).find_map(|address| {
            *informant = Server::probe(Side::Source, Endpoint { address, ..last.clone() });
            ask(informant)
        })
    });
    let Some(slots) = slots else { return Slots::Unknown };
    let now = Shard::all(Some(&slots), &last);
    if !now.iter().map(|shard| &shard.slots).eq(shards.iter().map(|shard| &shard.slots)) {
        return Slots::Moved(now);
    }
    for (shard, now) in shards.iter().zip(now) {
        *shard.address.lock() = now.address.into_inner();
    }
    Slots::Unchanged
}

/// A reply to ROLE.
pub(super) enum Role {
    Primary { offset: u64, replicas: Vec<String> },
    Replica { primary: String },
}

impl Role {
    pub(super) fn of(source: &mut Server) -> Result<Role, MigrateError> {
        Role::parse(source.call(&[b"ROLE"])?).map_err(|error| match error {
            ClientError::Refused(text) if !source.is_temporary(&text) => {
                forbidden(source, "ROLE, which goes with PSYNC", &text)
            }
            error => source.lost(error),
        })
    }

    pub(super) fn parse(reply: Reply) -> Result<Role, ClientError> {
        let address = |[host, port]: [Reply; 2]| {
            Ok::<_, ClientError>(join_address(&host.into_text()?, &port.into_text()?))
        };
        let [role, second, third] = reply.into_tuple()?;
        if !matches!(role.into_text()?.as_str(), "master" | "primary") {
            return Ok(Role::Replica { primary: address([second, third])? });
        }
        let listed = third.into_array()?.into_iter().flat_map(|it| address(it.into_tuple()?));
        // This command's own link has no port.
        let replicas = listed.filter(|address| !address.ends_with(":0")).collect();
        Ok(Role::Primary { offset: second.into_integer()?.unsigned_abs(), replicas })
    }
}

/// The replication offset of a primary.
pub(super) fn source_offset(source: &mut Server) -> Result<u64, MigrateError> {
    match Role::of(source)? {
        Role::Primary { offset, .. } => Ok(offset),
        Role::Replica { primary } => Err(MigrateError::Interrupted(
            Side::Source,
            format!("{source} is a replica, but --follow needs the primary, {primary}"),
        )),
    }
}

pub(super) fn join_address(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
