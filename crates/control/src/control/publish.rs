//! Publishes the cluster as this node sees it, and its lease, to the rest of the node.

use super::pulse::now;
use arc_swap::ArcSwap;
use cluster::control::ControlState;
use cluster::control::majority::Census;
use cluster::group_set::GroupSet;
use cluster::liveness::{ImpairmentReports, Impairments, Reachability};
use cluster::node::{Incarnation, NodeId};
pub use cluster::published::Published;
use crabcache_common::clock;
use crabcache_common::logging;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// This node's lease, in times of [`clock::boot_millis`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lease {
    /// Start of the time during which it was always extended before it ended.
    pub since_ms: u64,
    /// Its end: `u64::MAX` for the only voter, 0 without a lease.
    pub until_ms: u64,
    /// The control log entry that this node had applied when it received the lease. The lease is
    /// valid only for its roles at that entry.
    pub applied_index: u64,
}

/// The published values.
pub(super) struct Shared {
    published: ArcSwap<Published>,
    changes: watch::Sender<u64>,
    lease: Mutex<Lease>,
    /// By how many milliseconds the clocks of other nodes are ahead of this one's.
    clocks: Mutex<BTreeMap<NodeId, i64>>,
    /// Nodes that say that they end, each with the start that said so.
    ending: Mutex<BTreeMap<NodeId, Incarnation>>,
    /// Whether a majority of the voters is heard.
    majority: AtomicBool,
    /// Whether the published problem came from [`Shared::expected`], and so has caused no warning.
    is_expected: AtomicBool,
    pub(super) impairments: Mutex<ImpairmentReports>,
    /// See [`super::Control::set_responsive`].
    pub(super) responsive: Mutex<BTreeSet<NodeId>>,
    pub(super) reachability: Mutex<Reachability>,
    pub(super) empty_groups: Mutex<GroupSet>,
    /// The latest census while this node has no lease.
    pub(super) census: Mutex<Option<Census>>,
}

impl Lease {
    /// Extends the lease until `until_ms`. If it has lapsed, a new one begins.
    fn extend(&mut self, until_ms: u64, applied_index: u64, now_ms: u64) {
        if self.until_ms <= now_ms {
            self.since_ms = now_ms;
        }
        (self.until_ms, self.applied_index) = (until_ms, applied_index);
    }
}

impl Shared {
    pub(super) fn new() -> Shared {
        Shared {
            published: ArcSwap::from_pointee(Published::of(ControlState::blank())),
            changes: watch::Sender::new(0),
            lease: Mutex::default(),
            clocks: Mutex::default(),
            ending: Mutex::default(),
            empty_groups: Mutex::default(),
            census: Mutex::default(),
            majority: AtomicBool::new(false),
            is_expected: AtomicBool::new(false),
            impairments: Mutex::default(),
            responsive: Mutex::default(),
            reachability: Mutex::default(),
        }
    }

    pub(super) fn get(&self) -> Arc<Published> {
        self.published.load_full()
    }

    /// Changes the published value and notifies those who wait. Called on the control thread only.
    pub(super) fn update(&self, change: impl FnOnce(&mut Published)) {
        let mut next = Published::clone(&self.published.load());
        change(&mut next);
        self.published.store(Arc::new(next));
        self.changes.send_modify(|count| *count += 1);
    }

    /// Sets the current problem, or none. It is published and logged only if it changes.
    pub(super) fn trouble(&self, trouble: Option<String>) {
        let was_expected = self.is_expected.swap(false, Ordering::Relaxed);
        if was_expected || self.published.load().trouble != trouble {
            if let Some(reason) = &trouble {
                logging::warn!(reason, "this node is not in sync with the cluster");
            }
            self.update(|published| published.trouble = trouble);
        }
    }

    /// Like [`Shared::trouble`] without a warning, for a normal step such as a start or a removal.
    /// `event` is the message in the log.
    pub(super) fn expected(&self, event: &str, reason: String) {
        if self.published.load().trouble.as_ref() != Some(&reason) {
            logging::info!(reason, "{event}");
            self.is_expected.store(true, Ordering::Relaxed);
            self.update(|published| published.trouble = Some(reason));
        }
    }

    pub(super) fn clocks(&self) -> BTreeMap<NodeId, i64> {
        self.clocks.lock().clone()
    }

    /// The clock of a node is so far ahead of this one's; returns what was known before.
    pub(super) fn clock_of(&self, node: NodeId, ahead_ms: i64) -> Option<i64> {
        self.clocks.lock().insert(node, ahead_ms)
    }

    /// A node says that it ends, or continues to run after all.
    pub(super) fn set_ending(&self, node: NodeId, ends: bool) {
        let member = self.get().state.member(node);
        let mut ending = self.ending.lock();
        match member.filter(|_| ends) {
            Some(member) => ending.insert(node, member.incarnation),
            None => ending.remove(&node),
        };
    }

    pub(super) fn set_majority(&self, is_heard: bool) {
        self.majority.store(is_heard, Ordering::Relaxed);
    }

    /// The current reports of impaired nodes, including this one.
    pub(super) fn impairments(&self) -> Impairments {
        let published = self.get();
        let Some(me) = published.me else { return Impairments::new() };
        self.impairments.lock().current(me.node, &published.state, now())
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.impairments.lock().own.fitness.is_withdrawn()
    }

    pub(super) fn hears_majority(&self) -> bool {
        self.majority.load(Ordering::Relaxed)
    }

    /// The nodes that end. One that has started again is not among them.
    pub(super) fn ending(&self) -> BTreeSet<NodeId> {
        let state = &self.get().state;
        let ends = |(node, start): (&NodeId, &Incarnation)| {
            state.member(*node).is_some_and(|member| member.incarnation == *start).then_some(*node)
        };
        self.ending.lock().iter().filter_map(ends).collect()
    }

    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub(super) fn lease(&self) -> Lease {
        *self.lease.lock()
    }

    /// Changes the end of the lease.
    pub(super) fn extend_lease(&self, until_ms: u64, applied_index: u64, now_ms: u64) {
        self.lease.lock().extend(until_ms, applied_index, now_ms);
    }

    /// Ends the lease.
    pub(super) fn end_lease(&self) {
        *self.lease.lock() = Lease::default();
    }

    pub(super) fn lease_ok(&self) -> bool {
        clock::boot_millis() < self.lease().until_ms
    }
}

#[cfg(test)]
mod tests {
    use super::Lease;

    #[test]
    fn a_lease_that_lapsed_is_another_when_it_is_renewed() {
        let mut lease = Lease::default();
        lease.extend(190, 1, 100);
        lease.extend(250, 1, 160);
        assert_eq!(lease, Lease { since_ms: 100, until_ms: 250, applied_index: 1 });
        // The lease expired unnoticed in between.
        lease.extend(400, 2, 310);
        assert_eq!(lease, Lease { since_ms: 310, until_ms: 400, applied_index: 2 });
        // Other voters have promised less.
        lease.extend(320, 3, 330);
        lease.extend(500, 3, 340);
        assert_eq!(lease, Lease { since_ms: 340, until_ms: 500, applied_index: 3 });
    }
}
