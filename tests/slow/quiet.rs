//! Failovers of pinned databases under the default timeouts.

use crate::synchronous::select;
use serde_json::json;
use std::io::Read;
use std::net::TcpStream;
use testkit::nodes::{Nodes, answered, check_answered};
use testkit::{Client, eventually};

#[test]
fn a_stale_replica_takes_over_only_when_an_operator_forgets_the_primary() {
    let sets = ["wal.policy=async", "cluster.replication_factor=2"];
    let mut nodes = Nodes::with_default_timeouts(3, &sets);
    nodes.hurry();
    nodes.operate(3, &["config", "set", "lost_group_after=1s"]);
    nodes.operate(3, &["move", "--db", "16", "--to", "1"]);
    let mut client = select(&nodes, 1, "1");
    check_answered(&mut client, &["RPUSH", "queue", "replicated"], ":1\r\n");
    client.check(&["WAITAOF", "1", "1", "0"], "*2\r\n:1\r\n:1\r\n");
    let replicas = |nodes: &Nodes| nodes.status(1).expect("a status")["databases"][0].clone();
    eventually("the database in the status", || replicas(&nodes)["replicas"][0].is_u64());
    let replica = replicas(&nodes)["replicas"][0].as_u64().expect("a replica") as u16;
    nodes.pause(replica);
    check_answered(&mut client, &["SET", "missed", "1"], "+OK\r\n");
    eventually("a stale replica", || replicas(&nodes)["replicas"] == json!([]));
    nodes.kill(1);
    nodes.signal(replica, "CONT");
    // The slot groups recover after `lost_group_after`.
    eventually("only the databases waiting", || {
        nodes.status(replica).is_some_and(|status| {
            status["groups"]["without_primary"] == 0
                && status["pinned_groups"]["without_primary"] != 0
                && status["findings"].to_string().contains("`crabcache cluster forget 1 --force`")
        })
    });
    nodes.operate(replica, &["forget", "1", "--force"]);
    check_answered(&mut select(&nodes, replica, "1"), &["LLEN", "queue"], ":1\r\n");
}

#[test]
fn a_paused_primary_is_replaced_and_confirms_no_write_that_its_successor_lacks() {
    let nodes = Nodes::with_default_timeouts(3, &[]);
    let connect = |port| Client::new(TcpStream::connect(("127.0.0.1", port)).expect("a listener"));
    let master = |asked| {
        let mut client = connect(nodes.sentinel_port(asked));
        assert_eq!(
            answered(&mut client, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]),
            "*2"
        );
        client.skip(3);
        let port = client.line();
        (1..=3).find(|number| nodes.standalone_port(*number).to_string() == port).expect("a node")
    };
    let old = master(1);
    let (other, mut stale) = (old % 3 + 1, connect(nodes.standalone_port(old)));
    assert_eq!(answered(&mut stale, &["SET", "before", "1"]), "+OK");
    nodes.pause(old);
    eventually("another master", || master(other) != old);
    let mut client = connect(nodes.standalone_port(master(other)));
    assert_eq!(answered(&mut client, &["SET", "during", "1"]), "+OK");

    stale.send_command(&["SET", "stale", "1"]);
    nodes.signal(old, "CONT");
    let mut reply = [0; 5];
    if stale.stream().read_exact(&mut reply).is_ok() {
        assert_eq!(&reply, b"+OK\r\n");
        assert_eq!(answered(&mut client, &["EXISTS", "stale"]), ":1");
    }
    eventually("Sentinels that agree", || master(old) == master(other));
}
