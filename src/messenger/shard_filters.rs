//! Keeps shard messages away from the nodes of a large cluster that have no subscriber for them.
//!
//! A node that receives an unwanted message replies with a filter: the groups in which it has
//! subscribers. Before it confirms a subscription in another group, it extends the filters that it
//! has given out. A filter expires, so the default is always to send.
//!
//! ```text
//! Shards call   groups to add, u16 each, with an empty answer
//! filter        1 u8 | groups, u16 each
//! ```

use super::Post;
use crate::limits::RELAY_CALL_MS_MAX;
use crate::limits::scale::SHARD_FILTER_MS;
use crate::messages::Kind;
use bytes::{Buf, Bytes};
use cluster::call::CallKind;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::node::{Member, NodeId};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::vitals::Later;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The groups of a node's shard subscriptions at some time.
#[derive(Clone, Default)]
pub(super) struct Filter {
    groups: GroupSet,
    expires_ms: u64,
}

/// The filters that this node has given to others.
pub(super) type GivenFilters = Mutex<BTreeMap<NodeId, Filter>>;

/// What this node knows about the shard subscriptions of another.
#[derive(Default)]
pub(super) struct ReceivedFilter {
    /// The process that it is about.
    of: Option<Member>,
    current: Filter,
    /// The basis for a reply to the running call, which an extension may overtake.
    next: Filter,
}

impl ReceivedFilter {
    /// Whether the node, now this member, may have a subscriber in the group.
    pub(super) fn passes(&mut self, member: Option<Member>, group: Group, now_ms: u64) -> bool {
        if self.of != member {
            *self = ReceivedFilter { of: member, ..ReceivedFilter::default() };
        }
        now_ms >= self.current.expires_ms || self.current.groups.contains(group)
    }

    pub(super) fn begin_call(&mut self, now_ms: u64) {
        self.next = Filter { groups: GroupSet::default(), expires_ms: now_ms + SHARD_FILTER_MS };
    }

    pub(super) fn end_call(&mut self, mut reply: Bytes) {
        if reply.try_get_u8().is_ok() {
            self.current = self.next.clone();
            self.extend(reply);
        }
    }

    pub(super) fn extend(&mut self, mut groups: Bytes) {
        while let Some(group) = groups.try_get_u16_le().ok().and_then(Group::new) {
            self.current.groups.insert(group);
            self.next.groups.insert(group);
        }
    }
}

fn encode(groups: &GroupSet) -> impl Iterator<Item = u8> {
    groups.iter().flat_map(|group| group.number().to_le_bytes())
}

impl Post {
    /// The reply to an unwanted shard message: a filter, unless the sender has a recent one.
    pub(super) fn filter_for(&self, node: NodeId) -> Bytes {
        let (mut given, now) = (self.given_filters.lock(), clock::boot_millis());
        given.retain(|_, filter| filter.expires_ms > now);
        if given.get(&node).is_some_and(|filter| filter.expires_ms - now > SHARD_FILTER_MS / 2)
            || !self.shared.views.get().is_some_and(|view| view.state().is_large())
        {
            return Bytes::new();
        }
        let groups =
            self.shared.channels.map_names(Kind::Shard, |it| Database::SPREAD.group_of(it));
        let reply = [1].into_iter().chain(encode(&groups)).collect();
        given.insert(node, Filter { groups, expires_ms: now + SHARD_FILTER_MS });
        reply
    }

    /// Adds the groups of new subscriptions to the given filters; `None` if none lacks them.
    pub(super) fn extend_filters(self: &Arc<Post>, groups: &GroupSet) -> Option<Later<()>> {
        let (given, now, endpoint) =
            (self.given_filters.lock(), clock::boot_millis(), self.endpoint()?);
        let lacking =
            given.iter().filter(|(_, it)| it.expires_ms > now && !groups.is_subset(&it.groups));
        let calls = lacking.map(|(&node, _)| {
            let (post, endpoint, groups) = (self.clone(), endpoint.clone(), groups.clone());
            // A task, because a subscription inside a transaction does not wait.
            tokio::spawn(async move {
                let (body, time) =
                    (encode(&groups).collect(), Duration::from_millis(RELAY_CALL_MS_MAX));
                if endpoint.call(node, CallKind::Shards.number(), body, time).await.is_ok()
                    && let Some(filter) = post.given_filters.lock().get_mut(&node)
                {
                    filter.groups = filter.groups.union(&groups);
                }
            })
        });
        let calls: Vec<_> = calls.collect();
        (!calls.is_empty()).then(|| Box::pin(async { drop(join_all(calls).await) }) as Later<()>)
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Group, Member, NodeId, ReceivedFilter, SHARD_FILTER_MS};
    use cluster::node::Incarnation;

    #[test]
    fn filter_keeps_an_overtaking_extension_and_ends_with_time_or_a_restart() {
        let mut filter = ReceivedFilter::default();
        filter.begin_call(0);
        filter.extend(Bytes::from_static(&[2, 0]));
        filter.end_call(Bytes::from_static(&[1, 1, 0]));
        let mut passed =
            |member, now| [1, 2, 3].map(|n| filter.passes(member, Group::new(n).unwrap(), now));
        assert_eq!(passed(None, 1), [true, true, false]);
        assert_eq!(passed(None, SHARD_FILTER_MS), [true; 3]);
        let restarted = NodeId::new(1).map(|node| Member { node, incarnation: Incarnation(2) });
        assert_eq!(passed(restarted, 1), [true; 3]);
    }
}
