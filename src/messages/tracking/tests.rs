//! Tests of the table of tracked keys.

use super::{Remote, Target, Tracking, TrackingOptions, Who};
use crate::engine::{Engine, EngineOptions};
use crate::messages::{Inbox, Message};
use cluster::database::Database;
use cluster::node::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the invalidations that it receives.
#[derive(Debug, Default)]
struct Counter(AtomicUsize);

impl Remote for Counter {
    fn forget(&self, _: Database, keys: &[&[u8]], _: u64) {
        self.0.fetch_add(keys.len(), Ordering::Relaxed);
    }
    fn forget_all(&self) {
        self.0.fetch_add(1000, Ordering::Relaxed);
    }
}

impl Inbox for Counter {
    fn push(&self, _message: &Message) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn flush_from_another_node_invalidates_only_local_clients() {
    let engine = Arc::new(Engine::new(&EngineOptions::default()));
    let tracking = Arc::new(Tracking::new(engine, 0));
    let (client, node) = (Arc::new(Counter::default()), Arc::new(Counter::default()));
    let number = NodeId::new(2).expect("not 0");
    let own =
        tracking.begin(Who::Client(1), TrackingOptions::default(), Target::Client(client.clone()));
    let other =
        tracking.begin(Who::Node(number), TrackingOptions::default(), Target::Node(node.clone()));
    own.remember(Database::SPREAD, b"a");
    own.remember(Database::SPREAD, b"b");
    other.remember(Database::SPREAD, b"b");
    tracking.all_changed_elsewhere();
    let counts = || [&client, &node].map(|counter| counter.0.load(Ordering::Relaxed));
    assert_eq!((counts(), tracking.keys(), tracking.items()), ([1, 0], 1, 1));
    // The other node's registration is still in effect.
    tracking.changed_elsewhere(Database::SPREAD, b"b", 0);
    assert_eq!((counts(), tracking.keys(), tracking.items()), ([1, 1], 0, 0));
    tracking.forget_all();
    assert_eq!(counts(), [2, 1001]);
}
