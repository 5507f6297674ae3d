//! A client that is given the forwarding port, with and without a way to the cluster port.

use super::{Outcome, connect, run, until, url};
use crabcache_client::{Cache, Client, hours};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{Node, resp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

fn forwarded(nodes: &Nodes, number: u16) -> u64 {
    nodes.metric(number, "crabcache_commands_forwarded_total") as u64
}

/// Whether 50 keys can be written and read.
async fn works(cache: &Cache<u8, u8>, value: u8) -> bool {
    for key in 0..50 {
        if cache.try_set(&key, value).await.is_err() || cache.try_get(&key).await != Ok(Some(value))
        {
            return false;
        }
    }
    true
}

async fn until_direct(nodes: &Nodes, cache: &Cache<u8, u8>, value: u8) {
    until("operations that are not forwarded", async || {
        let before = forwarded(nodes, 1);
        assert!(works(cache, value).await);
        forwarded(nodes, 1) == before
    })
    .await;
}

fn cache_of(client: &Client) -> Cache<u8, u8> {
    client.cache("c").ttl(hours(1)).near_cache(99).build()
}

#[test]
fn caches_go_straight_to_the_nodes_and_commands_see_one_server() {
    let mut nodes = Nodes::steady();
    run(async {
        let client = connect(&url(nodes.forward_port(1))).await?;
        let cache = cache_of(&client);
        until_direct(&nodes, &cache, 1).await;
        assert_eq!(client.health().len(), 4);
        let exists =
            (0..50).fold(client.command("EXISTS"), |it, key| it.key(format!("app:c:{key}")));
        assert_eq!(exists.send().await?.as_i64(), Some(50));

        // Its slots move to the other nodes.
        nodes.stop(2);
        until_direct(&nodes, &cache, 2).await;
        let other = cache_of(&connect(&url(nodes.port(3))).await?);
        assert!(works(&other, 3).await);
        let keys = Vec::from_iter(0..50);
        until("the invalidations", async || cache.get_many(&keys).await == [Some(3); 50]).await;
        Ok(())
    });
}

#[test]
fn caches_survive_the_loss_of_the_node_in_their_url() {
    let mut nodes = Nodes::steady();
    run(async {
        let cache = cache_of(&connect(&url(nodes.forward_port(1))).await?);
        until_direct(&nodes, &cache, 1).await;
        nodes.stop(1);
        until("service without node 1", async || works(&cache, 2).await).await;
        Ok(())
    });
}

/// A load balancer behind which the slot map names only `announced`. Returns its port, and counts
/// the requests for that map.
async fn start_balancer(target: u16, announced: u16, maps: Arc<AtomicUsize>) -> Outcome<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let script = format!("return {{{{0, 16383, {{'127.0.0.1', {announced}}}}}}}");
    let (asked, sent) = (resp(&["CLUSTER", "SLOTS"]), resp(&["EVAL", &script, "0"]));
    let relay = async move |client: TcpStream| -> Outcome {
        let server = TcpStream::connect(("127.0.0.1", target)).await?;
        let ((mut requests, mut client), (mut replies, mut server)) =
            (client.into_split(), server.into_split());
        tokio::spawn(async move { tokio::io::copy(&mut replies, &mut client).await });
        let mut bytes = Vec::with_capacity(1 << 16);
        while requests.read_buf(&mut bytes).await? > 0 {
            if let Some(at) = bytes.windows(asked.len()).position(|part| part == asked) {
                bytes.splice(at..at + asked.len(), sent.iter().copied());
                maps.fetch_add(1, SeqCst);
            }
            server.write_all(&bytes).await?;
            bytes.clear();
        }
        Ok(())
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let relay = relay.clone();
            tokio::spawn(async move { relay(client).await });
        }
    });
    Ok(port)
}

#[test]
fn addresses_that_are_closed_or_lead_to_another_server_are_not_used() {
    let (nodes, stranger) = (Nodes::steady(), Node::start(&[]));
    run(async {
        for announced in [free_port(), stranger.address().port()] {
            let maps = Arc::new(AtomicUsize::new(0));
            let port = start_balancer(nodes.forward_port(1), announced, maps.clone()).await?;
            let client = connect(&url(port)).await?;
            let cache = cache_of(&client);
            // A scan requests an update, and the second one shows that the first has ended.
            until("two updates", async || {
                assert!(cache.scan().next().await.is_ok());
                maps.load(SeqCst) >= 2
            })
            .await;
            assert!(works(&cache, 1).await);
            assert_eq!((client.health().len(), cache.stats().errors), (1, 0));
        }
        Ok(())
    });
    assert_eq!(stranger.connect().number(&["DBSIZE"]), 0);
}
