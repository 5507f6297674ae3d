//! A node of a cluster stays alive for others while any long command holds its shards.

use crabcache::node::{Environment, run_with};
use crabcache_common::clock::monotonic_nanos;
use crabcache_common::config::Config;
use std::sync::mpsc;
use std::thread;
use testkit::eventually;
use testkit::nodes::Nodes;

#[test]
fn lease_is_renewed_and_probes_answer_while_all_shards_are_locked() {
    let nodes = Nodes::prepare(1, &[], (0, ""));
    let config = Config::load(None, std::iter::empty(), &nodes.settings(1)).expect("settings");
    let (environment, (send, receive)) = (Environment::new(&config), mpsc::channel());
    let node = thread::spawn(move || {
        run_with(config, None, environment, |shared, _| drop(send.send(shared.clone())))
    });
    let shared = receive.recv().expect("the node starts");
    eventually("a healthy cluster", || nodes.is_well(1));
    let lease_ms = shared.views.get().expect("a cluster").state().settings.lease_ms;

    let engine = &shared.engine;
    let held: Vec<_> = (0..engine.shard_count()).map(|shard| engine.lock(shard)).collect();
    // No lease that was granted before the shards were locked lasts until then.
    let later = monotonic_nanos() + 2 * u64::from(lease_ms) * 1_000_000;
    eventually("a lease granted while the shards are locked", || {
        assert!(nodes.page(1, "/metrics").starts_with("HTTP/1.1 200"));
        monotonic_nanos() > later && shared.views.get().is_some_and(|view| view.is_leased())
    });
    eventually("a ready node", || nodes.page(1, "/ready").starts_with("HTTP/1.1 200"));
    drop(held);

    nodes.client(1).send_command(&["SHUTDOWN", "NOSAVE", "NOW"]);
    node.join().expect("no panic").expect("a clean stop");
}
