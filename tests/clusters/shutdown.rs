//! The result with which a node stops.

use crate::cluster_world::{World, a_while};
use crabcache_common::limits::RATE_SAMPLE_MS;

#[test]
fn a_shutdown_is_clean_if_the_worker_stops_before_the_main_thread_notices() {
    let mut world = World::start(1, &[]);
    let mut client = world.connect(0);
    client.check(&["PING"], "+PONG\r\n");
    a_while(RATE_SAMPLE_MS);
    // The main thread needs this lock for its next sample, after which it checks the workers.
    world.nodes[0].shared.metrics.count_for_peers(|_| {
        a_while(3 * RATE_SAMPLE_MS);
        client.send_command(&["SHUTDOWN", "NOSAVE"]);
        client.expect_end();
        a_while(RATE_SAMPLE_MS);
    });
    assert!(world.nodes[0].stops_cleanly());
}
