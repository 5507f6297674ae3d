//! A connection waits only once while some of its keys have no reachable primary.

use crate::cluster_world::{Value, reply, with_short_wait};
use crate::links::{HIGH, LOW, linked};
use cluster::slot::Slot;
use testkit::{eventually, resp};

#[test]
fn a_pipeline_of_served_and_unserved_keys_waits_once() {
    with_short_wait(|| {
        // If each round waited, `eventually` would give up.
        const ROUNDS: usize = 200;
        let (world, mut links) = linked(2);
        let [local, orphan] = [LOW, "orphan"].map(|key| Slot::of(key.as_bytes()).group());
        world.publish(&move |group| match group == orphan {
            true => vec![],
            false => vec![usize::from(group != local)],
        });
        links[1].stop();
        let mut client = world.nodes[0].connect(1);
        let round = [&["GET", HIGH][..], &["PING"], &["GET", "orphan"], &["GET", LOW]];
        client.send(round.map(resp).concat().repeat(ROUNDS));
        let mut left = ROUNDS;
        eventually("a pipeline that waits once", || {
            for served in ["+PONG\r\n", "$-1\r\n"] {
                let error = reply(&mut client);
                assert!(matches!(error, Value::Error(_)), "{error:?}");
                client.expect(served);
            }
            left -= 1;
            left == 0
        });
    });
}
