//! Estimates the hit ratio of database 0 after a node is drained or removed. Pure.

use super::asked::Asked;
use super::memory::{NodeMemory, emptied_node};
use cluster::control::ControlState;
use cluster::database::Database;
use cluster::node::NodeId;
use crabcache_common::insight::Curve;
use crabcache_engine::limits::insight::SCALES;
use std::collections::BTreeMap;

/// A clause to append to the description of a request. `None` if the request empties no node, or
/// if the estimates are incomplete or unreliable.
pub(super) fn hit_ratio(
    asked: &Asked,
    state: &ControlState,
    memory: &BTreeMap<u64, NodeMemory>,
) -> Option<String> {
    let emptied = emptied_node(asked, state)?;
    let curve_of = |node: &NodeId| memory.get(&node.number())?.curve.as_ref();
    let others = state.nodes.iter().filter(|(id, node)| **id != emptied && node.takes_copies());
    let others: Vec<&Curve> = others.map(|(id, _)| curve_of(id)).collect::<Option<_>>()?;
    describe(curve_of(&emptied)?, &others, state.settings.factor_of(Database::SPREAD))
}

fn describe(emptied: &Curve, others: &[&Curve], factor: usize) -> Option<String> {
    let mut curve = Curve::default();
    others.iter().for_each(|other| curve.add(other));
    // With fewer nodes than the replication factor, each key takes less memory.
    let capacity =
        |curve: &Curve, nodes: usize| curve.memory_bytes as f64 / factor.min(nodes) as f64;
    let remaining = capacity(&curve, others.len());
    curve.add(emptied);
    let scale = remaining / capacity(&curve, others.len() + 1);
    // The limits of equal nodes differ a little, which must not put one of two outside the curve.
    let scale = SCALES.into_iter().find(|near| (scale / near - 1.0).abs() < 0.02).unwrap_or(scale);
    let percent = |scale| Some((curve.hit_ratio_at(scale)? * 100.0).round());
    let (now, then) = (percent(1.0)?, percent(scale)?);
    Some(if then < now {
        format!("; expect the hit ratio of database 0 to fall from {now} % to about {then} %")
    } else {
        format!("; expect the hit ratio of database 0 to stay at about {now} %")
    })
}

#[cfg(test)]
mod tests {
    use super::{Curve, describe};
    use crabcache_common::insight::Tally;

    #[test]
    fn hit_ratio_follows_the_memory_per_replica() {
        let (reads, estimated_misses) = (100_000, [30_000, 10_000, 5000, 5000]);
        let hour = Tally {
            reads,
            misses: 10_000,
            sampled_reads: reads,
            estimated_misses,
            ..Tally::default()
        };
        let node = &Curve { memory_bytes: 1 << 30, hour, ..Curve::default() };
        let text = |others, factor| describe(node, &vec![node; others], factor).unwrap();
        assert!(text(1, 1).ends_with("fall from 90 % to about 70 %"));
        assert!(text(3, 2).ends_with("fall from 90 % to about 82 %"));
        assert!(text(2, 3).ends_with("stay at about 90 %"));
        assert_eq!(describe(node, &[], 2), None);
        let idle = Curve { hour: Tally::default(), ..node.clone() };
        assert_eq!(describe(&idle, &[&idle], 1), None);
    }
}
