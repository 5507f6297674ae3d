//! Turns changes of the cluster into spans. Each node derives an event's trace ID and the owner of
//! its root span from the Raft state, so no context has to be sent.

use super::{Span, SpanKind, TraceContext, Tracer};
use cluster::control::{ControlState, GroupConfig};
use cluster::node::NodeId;
use cluster::published::Published;
use cluster::slot::Group;
use crabcache_common::clock;
use std::collections::BTreeMap;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

/// What a node remembers of the events in progress.
pub struct ClusterSpans {
    started_nanos: u64,
    before: Option<Arc<ControlState>>,
    /// Since when each node has been down.
    down: BTreeMap<NodeId, u64>,
    /// When each moving group got its new target, and the nodes that held it then.
    moves: BTreeMap<Group, (u64, Vec<NodeId>)>,
}

/// One node's observation of a new state.
struct Observation<'a> {
    tracer: &'a Tracer,
    me: NodeId,
    state: &'a ControlState,
    now_nanos: u64,
}

impl Default for ClusterSpans {
    fn default() -> ClusterSpans {
        let (before, down, moves) = Default::default();
        ClusterSpans { started_nanos: clock::monotonic_nanos(), before, down, moves }
    }
}

impl ClusterSpans {
    /// Exports the events that have ended since the last call.
    pub fn observe(&mut self, tracer: &Tracer, published: &Published) {
        let Some(me) = published.me.filter(|_| tracer.is_on()) else { return };
        let (state, now_nanos) = (&*published.state, clock::monotonic_nanos());
        let seen = Observation { tracer, me: me.node, state, now_nanos };
        for node in &published.down {
            self.down.entry(*node).or_insert(now_nanos);
        }
        let Some(before) = self.before.replace(published.state.clone()) else {
            return seen.join(me.node, self.started_nanos);
        };
        let joined =
            state.nodes.keys().filter(|node| state.member(**node) != before.member(**node));
        joined.for_each(|node| seen.join(*node, now_nanos));
        let mut failed: BTreeMap<Option<NodeId>, Vec<Group>> = BTreeMap::new();
        for group in state.changed_since(&before) {
            let (old, new) = (before.group(group), state.group(group));
            if new.taken_over > old.epoch {
                failed.entry(primary(old)).or_default().push(group);
            } else if old.version > 0 && old.target != new.target {
                self.moves.entry(group).or_insert_with(|| (now_nanos, old.nodes().collect()));
            }
            if has_arrived(new)
                && let Some((since, holders)) = self.moves.remove(&group)
            {
                seen.moved(group, since, &holders);
            }
        }
        for (node, groups) in failed {
            seen.failover(node, &groups, node.and_then(|node| self.down.get(&node).copied()));
        }
        self.down.retain(|node, _| published.down.contains(node));
    }
}

impl Observation<'_> {
    fn join(&self, node: NodeId, since: u64) {
        let Some(member) = self.state.member(node) else { return };
        for mut span in self.spans("join", &[node.number(), member.incarnation.0], Some(node)) {
            span.since(since).number("crabcache.node", node.number());
        }
    }

    fn failover(&self, failed: Option<NodeId>, groups: &[Group], down_nanos: Option<u64>) {
        let first = self.state.group(groups[0]);
        let is_mine = |group: &&Group| primary(self.state.group(**group)) == Some(self.me);
        let event = [groups[0].number().into(), first.taken_over.0];
        for mut span in self.spans("failover", &event, primary(first)) {
            span.since(down_nanos.unwrap_or(self.now_nanos))
                .number("crabcache.groups", groups.len() as u64)
                .number("crabcache.groups.promoted", groups.iter().filter(is_mine).count() as u64);
            if let Some(failed) = failed {
                span.number("crabcache.node", failed.number());
            }
        }
    }

    fn moved(&self, group: Group, since: u64, holders: &[NodeId]) {
        let config = self.state.group(group);
        if !holders.contains(&self.me) && !config.is_holder(self.me) {
            return;
        }
        let list = |nodes: &[NodeId]| {
            nodes.iter().map(|node| node.number().to_string()).collect::<Vec<_>>().join(",")
        };
        for mut span in
            self.spans("move", &[group.number().into(), config.version], primary(config))
        {
            span.since(since)
                .number("crabcache.group", group.number().into())
                .text("crabcache.from", &list(holders))
                .text("crabcache.to", &list(&config.target));
        }
    }

    /// This node's span of an event, preceded by the root span if it is the `owner`.
    fn spans(&self, name: &str, event: &[u64], owner: Option<NodeId>) -> Vec<Span> {
        let trace = xxh3_128(format!("{} {name} {event:?}", self.state.cluster).as_bytes());
        let context = TraceContext { trace, span: trace as u64 | 1, is_sampled: true };
        let mut spans = Vec::new();
        if owner == Some(self.me)
            && let Some(mut root) = self.tracer.with_ids(SpanKind::Internal, context, None)
        {
            root.name(name);
            spans.push(root);
        }
        if let Some(mut own) = self.tracer.span(SpanKind::Internal, Some(context)) {
            own.name(format!("apply {name}"));
            spans.push(own);
        }
        spans
    }
}

fn primary(config: &GroupConfig) -> Option<NodeId> {
    config.primary.map(|member| member.node)
}

/// Whether exactly the group's target holds it.
fn has_arrived(config: &GroupConfig) -> bool {
    primary(config) == config.target.first().copied()
        && config.nodes().count() == config.target.len()
        && config.target.iter().all(|node| config.in_sync(*node).is_some())
}
