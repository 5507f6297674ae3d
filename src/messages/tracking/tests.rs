//! Tests of the table of tracked keys.

use super::{Remote, Target, Tracking, TrackingOptions, Who};
use crate::engine::{Engine, EngineOptions};
use crate::messages::{Inbox, Message};
use cluster::database::Database;
use cluster::node::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts what it is told.
#[derive(Debug, Default)]
struct Told(AtomicUsize);

impl Remote for Told {
    fn forget(&self, _: Database, keys: &[&[u8]]) {
        self.0.fetch_add(keys.len(), Ordering::Relaxed);
    }
    fn forget_all(&self) {
        self.0.fetch_add(1000, Ordering::Relaxed);
    }
}

impl Inbox for Told {
    fn push(&self, _message: &Message) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn what_a_node_tells_of_all_keys_goes_no_further() {
    let engine = Arc::new(Engine::new(&EngineOptions::default()));
    let tracking = Arc::new(Tracking::new(engine, 0));
    let (client, node) = (Arc::new(Told::default()), Arc::new(Told::default()));
    let number = NodeId::new(2).expect("not 0");
    let own =
        tracking.begin(Who::Client(1), TrackingOptions::default(), Target::Client(client.clone()));
    let other =
        tracking.begin(Who::Node(number), TrackingOptions::default(), Target::Node(node.clone()));
    own.remember(Database::SPREAD, b"a");
    own.remember(Database::SPREAD, b"b");
    other.remember(Database::SPREAD, b"b");
    tracking.all_changed_elsewhere();
    let told = || [&client, &node].map(|told| told.0.load(Ordering::Relaxed));
    assert_eq!((told(), tracking.keys(), tracking.items()), ([1, 0], 1, 1));
    // What the other node has registered still counts.
    tracking.changed_elsewhere(Database::SPREAD, b"b");
    assert_eq!((told(), tracking.keys(), tracking.items()), ([1, 1], 0, 0));
    tracking.forget_all();
    assert_eq!(told(), [2, 1001]);
}
