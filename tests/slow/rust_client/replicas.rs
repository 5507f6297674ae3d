//! Reads from replicas, also from one that has stopped applying writes.

use super::failover::replicated;
use super::{Outcome, builder, connect, ok, run, stores_are_conditional, until, url};
use crabcache_client::{Cache, Client, ReadFrom, hours};
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{Redis, eventually};

const KEYS: [u8; 6] = [0, 1, 2, 3, 4, 5];

async fn prefer_replica(url: &str) -> Outcome<Client> {
    Ok(builder(url).read_from(ReadFrom::PreferReplica).connect().await?)
}

/// Returns a cache that has read all keys from replicas, and another process's cache.
async fn change_replicated_values(url: &str, before: impl FnOnce()) -> Outcome<[Cache<u8, u8>; 2]> {
    let clients = [prefer_replica(url).await?, connect(url).await?];
    let [ours, theirs] = clients.each_ref().map(|it| it.cache("c").ttl(hours(1)).build());
    for key in KEYS {
        theirs.set_with_tags(&key, 1, &[&format!("tag{key}")]).await;
    }
    until("reads from replicas", async || {
        let before = ours.stats().replica_hits;
        assert_eq!(ours.get_many(&KEYS).await, [Some(1); 6]);
        ours.stats().replica_hits == before + 6
    })
    .await;

    before();
    ours.remove(&0).await?;
    ours.set(&1, 2).await;
    ours.write_through(&2, 2, async |_| ok(()).await).await?;
    clients[0].invalidate_tag("tag3").await?;
    assert_eq!(ours.get_many(&KEYS).await, [None, Some(2), Some(2), None, Some(1), Some(1)]);
    theirs.set(&9, 1).await;
    assert_eq!((ours.get_or_set(&9, || ok(2)).await?, ours.stats().loads), (1, 0));
    stores_are_conditional(&clients[0], &clients[1]).await?;
    theirs.remove(&4).await?;
    until("another client's removal", async || ours.get(&4).await.is_none()).await;
    Ok([ours, theirs])
}

/// The replica keeps its link and serves reads, but applies nothing.
fn stall(replica: &Redis) {
    replica.client().check(&["CLIENT", "PAUSE", "600000", "WRITE"], "+OK\r\n");
}

#[test]
fn a_lagging_replica_undoes_no_write() {
    for program in Redis::all_programs() {
        let [primary, replica] = replicated(&program);
        run(async {
            let [ours, _] =
                change_replicated_values(&url(primary.port), || stall(&replica)).await?;
            assert_eq!(replica.client().number(&["EXISTS", "app:c:0", "app:c:4"]), 2);
            replica.client().check(&["CLIENT", "UNPAUSE"], "+OK\r\n");
            let hits = ours.stats().replica_hits;
            until("the replica's return", async || {
                assert_eq!(ours.get(&1).await, Some(2));
                ours.stats().replica_hits > hits
            })
            .await;
            drop(replica);
            assert_eq!((ours.try_get(&1).await?, ours.stats().errors), (Some(2), 0));
            Ok(())
        });
    }
}

#[test]
fn a_redis_cluster_serves_replica_reads_and_redirects_a_batch_in_order() {
    let Some(program) = Redis::reference() else { return };
    let buses = [free_port(), free_port()].map(|port| port.to_string());
    let [primary, replica] = buses.each_ref().map(|bus| {
        let options = "--cluster-enabled yes --repl-diskless-sync-delay 0 --cluster-port";
        Redis::start_program(&program, &format!("{options} {bus}"))
    });
    let accept = |server: &Redis, command: &str| {
        eventually(command, || {
            let mut client = server.client();
            client.send(format!("{command}\r\n"));
            client.line() == "+OK"
        })
    };
    accept(&primary, "CLUSTER ADDSLOTSRANGE 0 16383");
    accept(&primary, &format!("CLUSTER MEET 127.0.0.1 {} {}", replica.port, buses[1]));
    accept(&replica, &format!("CLUSTER REPLICATE {}", primary.client().text(&["CLUSTER", "MYID"])));
    run(async {
        let client = connect(&url(primary.port)).await?;
        until("an announced replica", async || {
            accept(&primary, "SET k v");
            let slots =
                connect(&url(primary.port)).await.expect("a client").command("CLUSTER SLOTS");
            slots.send().await.is_ok_and(|it| it.elements()[0].elements().len() == 4)
        })
        .await;
        change_replicated_values(&url(primary.port), || stall(&replica)).await?;
        accept(&replica, "CLIENT UNPAUSE");
        accept(&replica, "CLUSTER FAILOVER");
        eventually("the failover", || primary.client().text(&["INFO"]).contains("role:slave"));
        super::batches_keep_their_order(&client).await
    });
}

#[test]
fn crabcache_serves_replica_reads_only_on_its_cluster_port() {
    let nodes = Nodes::start(3, &["server.listeners=copy 127.0.0.1:0 replicated"]);
    nodes.until_well();
    run(async {
        let mut others = Vec::new();
        for port in [nodes.standalone_port(1), nodes.forward_port(1)] {
            others.push(prefer_replica(&url(port)).await?);
        }
        change_replicated_values(&url(nodes.port(1)), || ()).await?;
        for (client, expected) in others.iter().zip([None, Some(1)]) {
            let cache = client.cache::<u8, u8>("c").ttl(hours(1)).build();
            assert_eq!((cache.try_get(&5).await?, cache.stats().replica_hits), (expected, 0));
        }
        Ok(())
    });
}

#[test]
fn client_follows_the_primary_of_replicated_listeners() {
    let (mut nodes, ports) = (Nodes::prepare(3, &[], (0, "")), [(); 2].map(|()| free_port()));
    for (number, port) in (1..).zip(ports) {
        let listener = format!("server.listeners=ha 127.0.0.1:{port} database 16 replicated");
        nodes.start_with_more(number, &[listener]);
    }
    // While this node is the primary, another node's listener has to accept the writes.
    nodes.start_one(3);
    nodes.until_well();
    run(async {
        let cache = connect(&url(ports[0])).await?.cache::<u8, u8>("c").ttl(hours(1)).build();
        for primary in [2, 1, 2, 3] {
            nodes.operate(1, &["move", "--db", "16", "--to", &primary.to_string()]);
            until("a write to the new primary", async || {
                cache.set(&0, primary).await;
                cache.get(&0).await == Some(primary)
            })
            .await;
        }
        Ok(())
    });
}

#[test]
fn crabcache_serves_caches_through_replicated_and_local_listeners() {
    let listeners =
        "server.listeners=a 127.0.0.1:0 replicated,b 127.0.0.1:0 database 16 replicated";
    let local = free_port();
    let first = format!("{listeners},near 127.0.0.1:{local} local");
    let nodes = Nodes::start_with(3, &[listeners], (1, &first));
    run(async {
        change_replicated_values(&url(nodes.port(1)), || ()).await?;
        let sentinel = format!("redis+sentinel://127.0.0.1:{}/mymaster", nodes.sentinel_port(1));
        change_replicated_values(&sentinel, || ()).await?;
        let cache =
            prefer_replica(&url(local)).await?.cache::<u8, u8>("near").ttl(hours(1)).build();
        for key in KEYS {
            cache.set(&key, key).await;
        }
        assert_eq!((cache.get_many(&KEYS).await, cache.stats().errors), (KEYS.map(Some).into(), 0));
        Ok(())
    });
}
