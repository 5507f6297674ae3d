//! Publishes how far the replicas of this node's groups are behind.

use super::{Driver, Host, Lags};
use crate::limits::LAG_LOOK_MS;
use cluster::replication::TICK_MS;
use cluster::slot::Group;

impl<H: Host> Driver<H> {
    /// Computes the lags now and then. A replica that is behind or cut off keeps the ticks
    /// frequent, since its timeouts depend on them.
    pub(super) fn look_at_lags(&mut self) {
        let now = self.host.now();
        if self.looked.is_some_and(|at| now.since(at) < LAG_LOOK_MS) {
            return;
        }
        self.looked = Some(now);
        let (state, followers) = (self.host.lock(), &self.shared().followers);
        let Some(core) = &state.core else { return };
        let up = state.peers.0.iter().filter(|(_, peer)| peer.is_up);
        let lag_of = |node| {
            let mut lag = core.lag_of(node, now);
            for (shard, since) in &state.uncollected {
                let mut groups =
                    Group::with_pinned().filter(|it| self.engine.shard_of_group(*it) == *shard);
                if groups.any(|group| core.acked_by(node, group).is_some()) {
                    lag.add_uncollected(now.since(*since));
                }
            }
            lag
        };
        let nodes = up.map(|(node, _)| (*node, lag_of(*node))).collect();
        let lags = Lags { records: core.records(), nodes };
        if lags.nodes.iter().any(|(_, lag)| lag.ms >= TICK_MS) {
            self.host.note_activity(now);
        }
        followers.set_lags(lags);
        let Some(world) = &self.world else { return };
        let cut_off = Group::with_pinned().filter(|group| {
            let config = world.state.group(*group);
            let mut replicas = config.in_sync.iter().filter(|it| it.node != world.me.node);
            config.primary == Some(world.me)
                && replicas.any(|replica| core.acked_by(replica.node, *group).is_none())
        });
        let last_records = cut_off.filter_map(|group| Some((group, core.position(group)?.seq)));
        let last_records = last_records.inspect(|_| self.host.note_activity(now));
        followers.unsent.lock().observe(last_records, now);
    }
}
