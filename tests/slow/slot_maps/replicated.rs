//! The `replicated` cluster listener: each of its addresses is the replica of one master.

use super::{Zoned, check_keyspace, masters, moved, ports_of, run_clients, slot_map};
use std::collections::BTreeSet;
use testkit::replies::Reply;
use testkit::{Client, eventually};

/// Waits until these nodes announce one map with a replica for each of them, and checks the data.
fn check_replicas(zoned: &Zoned, numbers: &[u16], keys: &[String]) {
    let replicas: BTreeSet<u16> = numbers.iter().map(|number| zoned.replica(*number)).collect();
    eventually("one map", || {
        let map = slot_map(zoned.nodes.port(1));
        map.iter().flat_map(|range| &range.ports[1..]).copied().collect::<BTreeSet<_>>() == replicas
            && masters(&map).len() == numbers.len()
            && replicas.iter().all(|port| slot_map(*port) == map)
    });
    let map = slot_map(zoned.nodes.port(1));
    assert!(map.iter().all(|range| range.ports.len() == 2));
    for port in replicas {
        let (own, other): (Vec<_>, Vec<_>) =
            keys.iter().cloned().partition(|key| ports_of(&map, key)[1] == port);
        check_keyspace(port, &own);
        let mut client = Client::connect(port);
        for key in &other {
            assert_eq!(client.run(&["GET", key]), moved(key, ports_of(&map, key)[0]));
        }
        // Also of the groups that the node itself leads.
        for key in keys {
            assert_eq!(client.run(&["SET", key, "x"]), moved(key, ports_of(&map, key)[0]));
        }
        client.check(&["FLUSHALL"], "-READONLY You can't write against a read only replica.\r\n");
        let script = ["EVAL", "return redis.call('GET', KEYS[1])", "1", &own[0]];
        assert_eq!(client.run(&script), Reply::bulk(&own[0]));
        let refusal = client.run(&["EVAL", "return redis.call('DEL', KEYS[1])", "1", &own[0]]);
        assert!(matches!(refusal, Reply::Error(text) if text.starts_with("READONLY")));
        check_role(&mut client, ports_of(&map, &own[0])[0]);
    }
}

fn check_role(replica: &mut Client, master_port: u16) {
    let mut master = Client::connect(master_port);
    let [id, master_id] = [&mut *replica, &mut master].map(|it| it.text(&["CLUSTER", "MYID"]));
    let nodes = replica.text(&["CLUSTER", "NODES"]);
    let own: Vec<_> = nodes.lines().filter(|line| line.contains("myself")).collect();
    assert!(own.len() == 1 && own[0].starts_with(&id), "{nodes}");
    assert!(own[0].contains(&format!(" myself,slave {master_id} ")), "{nodes}");
    let line = Reply::bulk(own[0].replace("myself,", ""));
    assert_eq!(master.run(&["CLUSTER", "REPLICAS", &master_id]).array(), [line]);
    let info = replica.text(&["INFO", "replication"]);
    assert!(info.contains("role:slave") && info.contains(&format!("master_port:{master_port}\r")));
    assert!(master.text(&["INFO", "replication"]).contains("role:master"));
}

#[test]
fn each_master_has_one_replica_address_also_with_a_node_down() {
    let mut zoned = Zoned::start(2);
    let ports = [zoned.nodes.port(1)].into_iter().chain((1..=4).map(|it| zoned.replica(it)));
    run_clients("replicas", &Vec::from_iter(ports), || ());
    let keys = zoned.fill();
    check_replicas(&zoned, &[1, 2, 3, 4], &keys);
    zoned.nodes.stop(4);
    check_replicas(&zoned, &[1, 2, 3], &keys);
}
