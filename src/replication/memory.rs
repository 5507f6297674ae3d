//! Measures this node's memory for the admission of full syncs, and publishes the result.
//! `cluster::replication::Intake` decides.

use super::inner::{Inner, now};
use crate::limits;
use cluster::slot::Group;

impl Inner {
    /// Whether there is memory for a part of a full sync. If not, the group is emptied.
    pub(super) fn admit(&mut self, group: Group, bytes: u64) -> bool {
        if self.intake.needs_measurement() {
            self.intake.measured(self.engine.capacity());
        }
        if !self.intake.fits(group, bytes) {
            // The replica that this sync replaces may still take memory.
            self.engine.free_flushed();
            self.intake.measured(self.engine.capacity());
        }
        let was_full = self.intake.is_full();
        if self.intake.admit(group, bytes, now()) {
            return true;
        }
        if !was_full {
            tracing::warn!(
                group = group.number(),
                "refused a replica: it does not fit into memory.max_memory"
            );
        }
        self.engine.begin_copy(group);
        false
    }

    /// Publishes now and then whether this node has memory for more replicas.
    pub(super) fn check_memory(&mut self) {
        let now = now();
        let Some(world) = &self.world else { return };
        if self.measured.is_some_and(|at| now.since(at) < limits::CAPACITY_CHECK_MS) {
            return;
        }
        self.measured = Some(now);
        self.intake.measured(self.engine.capacity());
        self.intake.expire(&world.state, world.me.node, now);
        let shortage = self.intake.shortage(&world.state, world.me.node);
        self.followers.set_memory(self.intake.is_full(), shortage);
    }
}
