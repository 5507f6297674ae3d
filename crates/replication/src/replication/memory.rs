//! Measures this node's memory for the admission of full syncs, and publishes the result.
//! `cluster::replication::Intake` decides.

use super::{Driver, Host};
use crate::limits;
use crate::logging::log;
use cluster::replication::Capacity;
use cluster::slot::Group;

impl<H: Host> Driver<H> {
    /// Measures the memory that cannot be freed by eviction.
    pub(super) fn measure(&mut self) {
        // The engine leaves out empty databases, such as one that is awaited or was refused.
        let empty = || {
            let limit_bytes = self.engine.max_memory()?;
            let applies = self.intake.is_full() || self.awaits_unevictable();
            applies.then_some(Capacity { limit_bytes, used_bytes: 0 })
        };
        let capacity = self.engine.capacity().or_else(empty);
        self.intake.set_headroom(self.engine.headroom_bytes());
        self.intake.measured(capacity);
    }

    /// Whether this node is to receive a pinned database whose policy keeps some keys.
    fn awaits_unevictable(&self) -> bool {
        let Some(world) = &self.world else { return false };
        world.state.pinned_groups().any(|(group, config)| {
            config.learners.contains(&world.me.node)
                && !self.engine.database(group.database()).evicts_all()
        })
    }

    /// Whether there is memory for a part of a full sync. If not, the group is emptied.
    pub(super) fn admit(&mut self, group: Group, bytes: u64) -> bool {
        if self.intake.needs_measurement() {
            self.measure();
        }
        if !self.intake.fits(group, bytes) {
            // The replica that this sync replaces may still take memory.
            self.engine.free_flushed();
            self.measure();
        }
        let was_full = self.intake.is_full();
        if self.intake.admit(group, bytes, self.host.now()) {
            return true;
        }
        if !was_full {
            log!(
                WARN,
                group = group.number(),
                "refused a replica: it does not fit into memory.max_memory"
            );
        }
        self.engine.begin_copy(group);
        false
    }

    /// Publishes now and then whether this node has memory for more replicas.
    pub(super) fn check_memory(&mut self) {
        let now = self.host.now();
        if self.measured.is_some_and(|at| now.since(at) < limits::CAPACITY_CHECK_MS) {
            return;
        }
        let Some(world) = self.world.clone() else { return };
        self.measured = Some(now);
        self.measure();
        self.intake.expire(&world.state, world.me.node, now);
        let shortage = self.intake.shortage(&world.state, world.me.node);
        self.shared().followers.set_memory(self.intake.is_full(), shortage);
    }
}
