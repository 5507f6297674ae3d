//! Restores the active cluster from a backup of its disks. Unlike a group that returns to a
//! snapshot, it also gets its old Raft state, and so uses epochs and positions a second time.

use super::group::Data;
use super::world::{GROUPS, World};
use crate::record::Epoch;
use crate::standby::{Pairing, Role, Side};

#[derive(Clone, Copy)]
pub(super) struct Backup {
    /// The cluster's state, without its version. It is restored only while that state is current.
    side: Side,
    /// The data of each group, and its epoch in Raft.
    groups: [(Data, Epoch); GROUPS],
}

impl World {
    pub(super) fn back_up_or_restore(&mut self, cluster: usize) {
        let latest = self.clusters[cluster].latest();
        let side = Side { pairing: Pairing { version: 0, ..latest.pairing }, ..latest };
        if side.pairing.role != Role::Active {
            return;
        }
        match self.backup {
            Some(backup) if backup.side == side && !self.random.one_in(4) => {
                self.restore(cluster, &backup);
            }
            _ => self.back_up(cluster, side),
        }
    }

    fn back_up(&mut self, cluster: usize, side: Side) {
        let groups = self.clusters[cluster].groups.each_mut().map(|group| {
            group.saved = group.replica.data;
            (group.saved, group.primary.data.position.epoch)
        });
        self.backup = Some(Backup { side, groups });
    }

    fn restore(&mut self, cluster: usize, backup: &Backup) {
        self.restores += 1;
        self.proposals.retain(|proposal| proposal.cluster != cluster);
        self.switchover = None;
        // Meanwhile the cluster may write past the standby's positions, and restart again.
        self.link_down_until = self.now + self.random.below(400);
        self.clusters[1 - cluster].close_links();
        for (index, (data, epoch)) in backup.groups.into_iter().enumerate() {
            let (group, next) = (&mut self.clusters[cluster].groups[index], Epoch(epoch.0 + 1));
            (group.saved, group.continuous_since) = (data, next);
            group.roll_back();
            self.checks.note_rollback(backup.side.history, index, &data);
            self.lead(cluster, index, next);
        }
    }
}
