//! The subscriber counts that other nodes have reported.

use super::{Count, Report, cost};
use crate::messages::patterns::Patterns;
use crate::messages::{Full, Kind};
use bytes::Bytes;
use cluster::node::{Member, NodeId};
use std::collections::{BTreeMap, HashMap};

/// The counts of all other nodes.
#[derive(Debug)]
pub struct RemoteCounts {
    nodes: BTreeMap<Member, NodeCounts>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct NodeCounts {
    /// Those of the last report.
    round: u64,
    sequence: u64,
    /// For each [`Kind`], the number of subscribers by name.
    names: [HashMap<Bytes, u32>; Kind::ALL.len()],
    /// The names of [`Kind::Pattern`].
    patterns: Patterns,
    bytes: usize,
}

impl RemoteCounts {
    /// Creates an empty table that may take this much memory.
    pub fn new(bytes_max: usize) -> RemoteCounts {
        RemoteCounts { nodes: BTreeMap::new(), bytes_max }
    }

    /// Stores the counts in a report, unless a later one has overtaken it.
    ///
    /// # Errors
    /// If new names were left out for lack of memory. All other counts are stored.
    pub fn apply(&mut self, node: NodeId, report: &Report) -> Result<(), Full> {
        let sender = Member { node, incarnation: report.incarnation };
        let others = self.nodes.iter().filter(|(member, _)| **member != sender);
        let bytes_max = self.bytes_max.saturating_sub(others.map(|(_, it)| it.bytes).sum());
        let known = self.nodes.entry(sender).or_default();
        if report.sequence <= known.sequence {
            return Ok(());
        }
        if report.round != known.round {
            *known = NodeCounts { round: report.round, ..NodeCounts::default() };
        }
        known.sequence = report.sequence;
        let left_out = report.counts.iter().filter(|it| known.set(it, bytes_max).is_err()).count();
        if left_out == 0 { Ok(()) } else { Err(Full) }
    }

    /// Removes the counts of the members that `keeps` rejects.
    pub fn retain(&mut self, keeps: impl Fn(Member) -> bool) {
        self.nodes.retain(|member, _| keeps(*member));
    }

    /// The number of subscriptions that match a channel, on the members that `includes` accepts.
    pub fn count(&self, kind: Kind, channel: &[u8], includes: impl Fn(Member) -> bool) -> usize {
        let nodes = self.nodes.iter().filter(|(member, it)| it.bytes > 0 && includes(**member));
        nodes.map(|(_, counts)| counts.count(kind, channel)).sum()
    }
}

impl NodeCounts {
    fn set(&mut self, count: &Count, bytes_max: usize) -> Result<(), Full> {
        let (names, name) = (&mut self.names[count.kind as usize], &count.name[..]);
        if count.subscribers == 0 {
            if let Some((name, _)) = names.remove_entry(name) {
                self.bytes -= cost(&name);
                if count.kind == Kind::Pattern {
                    self.patterns.remove(&name);
                }
            }
        } else if let Some(known) = names.get_mut(name) {
            *known = count.subscribers;
        } else if self.bytes + cost(name) <= bytes_max {
            self.bytes += cost(name);
            let name = Bytes::copy_from_slice(name);
            if count.kind == Kind::Pattern {
                self.patterns.insert(&name);
            }
            names.insert(name, count.subscribers);
        } else {
            return Err(Full);
        }
        Ok(())
    }

    fn count(&self, kind: Kind, channel: &[u8]) -> usize {
        let patterns = (kind == Kind::Channel).then(|| self.patterns.matching(channel));
        let matching =
            patterns.into_iter().flatten().map(|it| &self.names[Kind::Pattern as usize][it]);
        let by_name = self.names[kind as usize].get(channel);
        matching.chain(by_name).map(|count| *count as usize).sum()
    }
}
