//! Connections between nodes close when they are unused, and open again on demand.

use crate::peer_world::{ECHO, LONG, Node, pair, run};
use crabcache_control::limits::scale::UNUSED_LINK_MS;
use std::time::Duration;
use tokio::time::{sleep, timeout};

fn is_connected(node: &Node) -> bool {
    node.endpoint.links()[0].up
}

#[test]
fn unused_link_closes_and_reopens_but_one_with_a_stream_stays() {
    testkit::with_timeout("UNUSED_LINK_MS", 2000, || run(close_and_reopen()));
}

async fn close_and_reopen() {
    let (caller, streamer) = pair();
    // Opened first, so that its check for idleness comes first.
    let _stream = streamer.open(&caller, 1).await;
    assert_eq!(caller.call(&streamer, ECHO, b"one").await.expect("a reply"), "one");
    let closed = async {
        while is_connected(&caller) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    let longest = 2 * Duration::from_millis(UNUSED_LINK_MS) + LONG;
    timeout(longest, closed).await.expect("the unused link closes");
    assert!(is_connected(&streamer));
    assert_eq!(caller.call(&streamer, ECHO, b"two").await.expect("a reply"), "two");
}
