//! Keeps each pinned database small enough for the nodes that have its replicas. Nodes report how
//! large each could grow on them, and the primary uses the smallest report.

use crate::dispatch::ClusterView;
use bytes::{Buf, Bytes};
use cluster::database::{Database, PINNED_DATABASES};
use cluster::node::NodeId;
use crabcache_engine::engine::Engine;
use crabcache_engine::limits::SHARE_STEP_PART;
use std::collections::BTreeMap;

/// How many bytes each pinned database could take on one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shares([u64; PINNED_DATABASES as usize]);

impl Shares {
    /// The shares on this node, in steps so that they change rarely; `None` without a memory limit.
    pub(super) fn of(engine: &Engine) -> Option<Shares> {
        let step = (engine.max_memory()? / SHARE_STEP_PART).max(1);
        let mut shares = [0; PINNED_DATABASES as usize];
        for (share, database) in shares.iter_mut().zip(Database::pinned()) {
            *share = engine.share_bytes(database)? / step * step;
        }
        Some(Shares(shares))
    }

    pub(super) fn write(&self, body: &mut Vec<u8>) {
        body.extend(self.0.iter().flat_map(|share| share.to_le_bytes()));
    }

    pub(super) fn read(body: &mut Bytes) -> Option<Shares> {
        let mut shares = [0; PINNED_DATABASES as usize];
        for share in &mut shares {
            *share = body.try_get_u64_le().ok()?;
        }
        Some(Shares(shares))
    }
}

/// Limits the pinned databases that this node leads to the shares that other nodes have reported.
/// Each report comes with its node's [`Engine::saveable_eighths`].
pub(super) fn apply(engine: &Engine, view: &ClusterView, reports: &BTreeMap<NodeId, (Shares, u8)>) {
    for (group, config) in view.state().pinned_groups() {
        let database = group.database();
        // A cache shrinks for a new replica. Otherwise the receiver refuses one that does not fit.
        let shrinks = engine.database(database).evicts_all();
        let learners = config.learners.iter().copied().filter(|_| shrinks);
        let nodes = view.topology().holders(group).nodes().chain(learners);
        let shares = nodes.filter_map(|node| reports.get(&node)).map(|(shares, saveable)| {
            engine.fitting_elsewhere(database, shares.0[database.index() - 1], *saveable)
        });
        let ceiling = shares.min().filter(|_| view.primary_of().contains(group));
        engine.set_database_ceiling(database, ceiling);
    }
}
