//! Tests of the table of tracked keys.

use super::{Remote, Sweep, Target, Tracked, Tracking, TrackingLimits, TrackingOptions, Who};
use crate::messages::{Inbox, Message};
use cluster::database::Database;
use cluster::node::NodeId;
use crabcache_engine::engine::{Change, Engine, EngineOptions, Listener};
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

fn tracking(bytes: u64) -> Arc<Tracking> {
    let engine = Arc::new(Engine::new(&EngineOptions::default()));
    Arc::new(Tracking::new(engine, TrackingLimits { keys: 0, bytes }))
}

/// A client that tracks these prefixes, or without any the keys that it reads.
fn client(tracking: &Arc<Tracking>, id: u64, prefixes: &[&'static str]) -> (Tracked, Arc<Counter>) {
    let broadcast = Some(prefixes.iter().map(|prefix| (*prefix).into()).collect());
    let broadcast = broadcast.filter(|_| !prefixes.is_empty());
    let (options, inbox) = (TrackingOptions { broadcast, ..Default::default() }, Arc::default());
    let target = Target::Client(Arc::<Counter>::clone(&inbox));
    (tracking.begin(Who::Client(id), options, target), inbox)
}

impl Counter {
    fn take(&self) -> usize {
        self.0.swap(0, Ordering::Relaxed)
    }
}

#[test]
fn keys_beyond_the_memory_limit_are_invalidated_for_their_readers_only() {
    let tracking = tracking(100_000);
    let ((reader, inbox), (_all, bystander)) =
        (client(&tracking, 1, &[]), client(&tracking, 2, &[""]));
    for i in 0..5000 {
        reader.remember(Database::SPREAD, format!("{i:0>width$}", width = i % 900).as_bytes());
        assert!(tracking.engine.charges().client_state_bytes() <= 100_000);
    }
    assert!(tracking.keys() > 100);
    assert_eq!((tracking.keys() + inbox.take(), bystander.take()), (5000, 0));
}

#[test]
fn sweep_removes_the_registrations_of_ended_trackers_only() {
    let (tracking, mut sweep) = (tracking(u64::MAX), Sweep::default());
    let mut clients: Vec<_> = (0..3).map(|id| client(&tracking, id, &[])).collect();
    for (i, (tracked, _)) in (0..6000_u32).zip(clients.iter().cycle()) {
        tracked.remember(Database::STANDALONE, &(i / 2).to_le_bytes());
    }
    // The first client changes its options, and the others disconnect.
    clients = vec![client(&tracking, 0, &[])];
    tracking.sweep(&mut sweep);
    assert_eq!((tracking.keys(), tracking.items(), tracking.clients()), (2000, 2000, 1));
    tracking.changed_in(Database::STANDALONE, &0_u32.to_le_bytes(), Change::Value);
    assert_eq!(clients[0].1.take(), 1);
    drop(clients);
    tracking.sweep(&mut sweep);
    assert_eq!((tracking.items(), tracking.engine.charges().client_state_bytes()), (0, 0));
}

#[test]
fn a_change_reaches_each_tracker_of_its_prefixes_once() {
    let tracking = tracking(u64::MAX);
    let prefixes: [&[&str]; 4] = [&["a", "b:"], &["ab", ""], &["abc"], &["ab"]];
    let mut clients: Vec<_> =
        (1..).zip(prefixes).map(|(id, it)| client(&tracking, id, it)).collect();
    let told = |clients: &[(Tracked, Arc<Counter>)], key: &str| {
        tracking.changed(key.as_bytes(), Change::Value);
        clients.iter().map(|(_, inbox)| inbox.take()).collect::<Vec<_>>()
    };
    assert_eq!(told(&clients, "ab"), [1, 1, 0, 1]);
    assert_eq!(told(&clients, "abcd"), [1, 1, 1, 1]);
    assert_eq!(told(&clients, "b"), [0, 1, 0, 0]);
    clients.drain(..2);
    assert_eq!((told(&clients, "ab"), tracking.prefixes()), (vec![0, 1], 2));
}

#[test]
fn flush_from_another_node_invalidates_only_local_clients() {
    let tracking = tracking(u64::MAX);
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
