//! The engine's part in freshness probes: the positions of primaries and replicas, and the reads
//! that replicas report. Shards that a long command holds are skipped.

use super::{Engine, Role, Store};
use cluster::control::Position;
use cluster::freshness::{Echo, KeyReads};
use cluster::group_set::GroupSet;
use cluster::slot::Group;

impl Engine {
    /// The end of the log of each of these groups that this node serves as primary.
    pub fn echoes(&self, groups: &GroupSet) -> Vec<Echo> {
        let mut echoes = Vec::new();
        self.visit_by_shard(groups.iter().map(|group| (group, ())), |store, group, ()| {
            if let Some(position) = position(store, group).filter(|_| store.serves(group)) {
                echoes.push(Echo { group, position, tracks_accesses: store.tracks_accesses() });
            }
        });
        echoes
    }

    /// The position of each of these groups of which this node has a complete replica.
    pub fn replica_positions(&self, groups: &GroupSet) -> Vec<(Group, Position)> {
        let mut positions = Vec::new();
        self.visit_by_shard(groups.iter().map(|group| (group, ())), |store, group, ()| {
            if store.role(group) == Role::Replica && store.is_whole(group) {
                positions.extend(position(store, group).map(|position| (group, position)));
            }
        });
        positions
    }

    /// Returns the reads in replicas since the last call. From now on they are recorded in the
    /// shards of `groups`, for about `keys_max` keys in all.
    pub fn take_replica_reads(&self, groups: &GroupSet, keys_max: usize) -> Vec<KeyReads> {
        let mut shards: Vec<usize> = groups.iter().map(|it| self.shard_of_group(it)).collect();
        shards.sort_unstable();
        shards.dedup();
        let share = keys_max.div_ceil(shards.len().max(1));
        let mut reads = Vec::new();
        for shard in self.all_shards() {
            let keys_max = if shards.binary_search(&shard).is_ok() { share } else { 0 };
            if let Some(mut guard) = self.try_lock_in_turn(shard) {
                guard.store().take_replica_reads(keys_max, &mut reads);
            }
        }
        reads
    }

    /// Counts reads at another node's replicas as accesses, for eviction.
    pub fn count_reported_reads(&self, reads: &[KeyReads]) {
        self.visit_by_shard(reads.iter().map(|it| (it.group, it)), |store, _, reads| {
            store.count_reported_reads(reads);
        });
    }

    /// Visits values with the shard of their group, locking each shard once.
    pub(super) fn visit_by_shard<T: Copy>(
        &self,
        values: impl Iterator<Item = (Group, T)>,
        mut visit: impl FnMut(&mut Store, Group, T),
    ) {
        let mut values: Vec<_> =
            values.map(|(group, value)| (self.shard_of_group(group), group, value)).collect();
        values.sort_unstable_by_key(|(shard, ..)| *shard);
        for of_shard in values.chunk_by(|a, b| a.0 == b.0) {
            if let Some(mut guard) = self.try_lock(of_shard[0].0) {
                of_shard.iter().for_each(|(_, group, value)| visit(guard.store(), *group, *value));
            }
        }
    }
}

fn position(store: &mut Store, group: Group) -> Option<Position> {
    let (epoch, seq, _) = store.journal()?.position(group);
    Some(Position { epoch, seq })
}
