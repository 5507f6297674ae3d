//! Tells the Raft leader what this node holds of the groups that need a new primary.

use super::Host;
use super::busy::{SHARD_WAIT, held_with};
use cluster::control::{Position, Replicas};
use cluster::record::Seq;
use cluster::slot::Group;
use std::collections::BTreeSet;

/// Describes this node's replicas of these groups. It waits only briefly for their shards.
pub fn replicas(host: &impl Host, groups: &[Group]) -> Replicas {
    let (shared, mut replicas, mut held) = (host.shared(), Replicas::default(), BTreeSet::new());
    for &group in groups {
        if let Some(position) = shared.followers.placing(group) {
            replicas.positions.push((group, position));
            continue;
        }
        let shard = shared.engine.shard_of_group(group);
        let is_free = !held.contains(&shard) && host.await_shard(shard, SHARD_WAIT);
        match is_free.then(|| shared.engine.replica_state(group, SHARD_WAIT)).flatten() {
            Some(Some((Position { epoch, seq }, is_incomplete))) => {
                // An incomplete replica ranks after complete ones at the same log position.
                let seq = Seq(seq.0.saturating_sub(is_incomplete.into()));
                replicas.positions.push((group, Position { epoch, seq }));
            }
            Some(None) => {}
            None => {
                held.extend(held_with(host, group));
                replicas.busy.push(group);
            }
        }
    }
    shared.with_core(|core| {
        let now = host.now();
        replicas.caught_up.extend(groups.iter().filter(|group| core.is_caught_up(**group, now)));
    });
    replicas
}
