//! Marks a node without a log as intact once its final snapshot has every synchronous write.

use crate::worker::Shared;
use cluster::record::Seq;
use cluster::slot::Group;
use crabcache_common::config::{Config, WalPolicy};
use crabcache_wal::wal::snapshotter::Snapshotter;
use crabcache_wal::wal::{intact, segment};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// A run of a cluster's node that keeps its data only in snapshots.
pub(super) struct UnloggedRun {
    shared: Arc<Shared>,
    dir: PathBuf,
    start: u64,
}

impl UnloggedRun {
    /// `None` if the node has a log, or no number for this run.
    pub(super) fn new(config: &Config, shared: &Arc<Shared>, start: Option<u64>) -> Option<Self> {
        let start = start.filter(|_| config.wal.policy == WalPolicy::None)?;
        let dir = config.data.dir.join(segment::FOLDER);
        Some(UnloggedRun { shared: shared.clone(), dir, start })
    }

    /// Records a clean stop, if the final snapshot was written. Replication must have ended.
    pub(super) fn finish(self, snapshots: &Snapshotter) {
        if !snapshots.has_written_last() {
            return;
        }
        // A replica that its primary cannot spare goes on acknowledging during that snapshot.
        let saved = if self.is_saved(snapshots) { Ok(()) } else { snapshots.save() };
        let record = |()| intact::write(&self.dir, self.start).map_err(|error| error.to_string());
        if let Err(error) = saved.and_then(record) {
            tracing::warn!(%error, "cannot record the clean shutdown");
        }
    }

    /// Whether the latest snapshot has every record of the synchronous groups.
    fn is_saved(&self, snapshots: &Snapshotter) -> bool {
        let Some(view) = self.shared.views.get() else { return false };
        let saved: BTreeMap<Group, Seq> =
            snapshots.status().last_positions.iter().copied().collect();
        let engine = &self.shared.engine;
        Group::with_pinned()
            .filter(|group| view.state().is_sync(*group) && engine.is_whole(*group))
            .all(|group| {
                saved.get(&group).copied().unwrap_or(Seq(0)) == engine.log_position(group).1
            })
    }
}
