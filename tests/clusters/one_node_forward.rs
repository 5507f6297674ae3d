//! Connections that forward: what they are told of, what goes elsewhere and in which order; and
//! WAIT.

use crate::cluster_world::{Value, World, ask};
use crate::links::{PLAIN, linked};
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::record::Seq;
use cluster::replication::Lag;
use cluster::slot::{GROUPS, Group};
use crabcache::worker::{ClusterServices, Copies};
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use testkit::Client;

#[test]
fn who_forwards_sees_one_cache() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    assert_eq!(ask(&mut client, &["HELLO"]).field("mode").text(), "standalone");
    let info = client.text(&["INFO"]);
    assert!(info.contains("cluster_enabled:0\r\n") && info.contains("redis_mode:standalone\r\n"));
    let enabled = |is: &str| format!("*2\r\n$15\r\ncluster-enabled\r\n${}\r\n{is}\r\n", is.len());
    client.check(&["CONFIG", "GET", "cluster-enabled"], &enabled("no"));
    let disabled = "-ERR This instance has cluster support disabled\r\n";
    for words in [&["CLUSTER", "INFO"][..], &["ASKING"]] {
        client.check(words, disabled);
    }
    client.check(&["CLUSTER", "FAILOVER"], "-ERR use `crabcache cluster failover`\r\n");
    client.check(&["SET", "foo", "there"], "+OK\r\n");
    client.check(&["SET", "bar", "here"], "+OK\r\n");
    world.connect(1).check(&["GET", "foo"], "$5\r\nthere\r\n");
    client.check(&["GET", "foo"], "$5\r\nthere\r\n");
    client.check(&["DBSIZE"], ":2\r\n");
    let always = "-ERR routing cannot be changed on a forwarding port\r\n";
    client.check(&["CLIENT", "ROUTING", "REDIRECT"], always);
    client.check(&["CLIENT", "ROUTING", "FORWARD"], "+OK\r\n");
    client.check(&["CLIENT", "ROUTING", "AWAY"], "-ERR syntax error\r\n");
}

#[test]
fn errors_of_forwarded_commands_are_counted_where_they_were_asked_for() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["SET", "foo", "-ERR no error"], "+OK\r\n");
    let refused = "-ERR value is not an integer or out of range\r\n";
    client.check(&["INCR", "foo"], refused);
    let several = [&["GET", "foo"][..], &["INCR", "foo"], &["GET", "foo"], &["INCR", "foo"]];
    let value = "$13\r\n-ERR no error\r\n";
    client.send(several.map(testkit::resp).concat());
    client.expect([value, refused].concat().repeat(2));
    let info = client.text(&["INFO", "errorstats", "commandstats"]);
    assert!(info.contains("errorstat_ERR:count=3\r\n"), "{info}");
    let incr = info.lines().find(|line| line.starts_with("cmdstat_incr:")).expect("a line");
    assert!(incr.contains("calls=3,") && incr.ends_with("failed_calls=3"), "{incr}");
    let get = info.lines().find(|line| line.starts_with("cmdstat_get:")).expect("a line");
    assert!(get.ends_with("failed_calls=0"), "{get}");
}

#[test]
fn answers_come_in_order_wherever_they_come_from() {
    let (world, _links) = linked(2);
    let mut client = world.nodes[0].connect(1);
    client.check(&["SET", "foo", "there"], "+OK\r\n");
    client.check(&["SET", "bar", "here"], "+OK\r\n");
    let both = [testkit::resp(&["GET", "foo"]), testkit::resp(&["GET", "bar"])].concat();
    client.send(both.repeat(50));
    client.expect("$5\r\nthere\r\n$4\r\nhere\r\n".repeat(50));
    // Who wants no answers gets none, late ones neither.
    client.send_command(&["CLIENT", "REPLY", "SKIP"]);
    client.send_command(&["GET", "foo"]);
    client.check(&["GET", "bar"], "$4\r\nhere\r\n");
    client.send_command(&["CLIENT", "REPLY", "OFF"]);
    client.send_command(&["GET", "foo"]);
    client.check(&["CLIENT", "REPLY", "ON"], "+OK\r\n");
}

#[test]
fn a_transaction_is_redirected_while_it_is_queued() {
    let (world, _links) = linked(2);
    let moved = format!("-MOVED 12182 127.0.0.1:{}\r\n", world.port(1));
    let mut client = world.connect(0);
    client
        .send("MULTI\nSET bar 1\nSET {bar}2 2\nEXEC\nMULTI\nSET bar 3\nSET foo 3\nEXEC\nGET bar\n");
    client.expect("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n");
    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    client.expect([&moved, aborted, "$1\r\n1\r\n"].concat());
    let crossed = "-CROSSSLOT Keys in request don't hash to the same slot\r\n";
    // Two slots of this node.
    client.send("MULTI\nSET hello 1\nSET bar 2\nEXEC\nWATCH foo\nWATCH hello bar\n");
    client.expect(["+OK\r\n+QUEUED\r\n+QUEUED\r\n", crossed, &moved, crossed].concat());
}

#[test]
fn commands_on_all_keys_are_part_of_a_transaction_where_all_keys_are() {
    let commands = "SET bar 1\nMULTI\nFLUSHALL\nSET foo 2\nDBSIZE\nEXEC\nDBSIZE\n";
    let world = World::start(1, &[]);
    let mut client = world.connect(0);
    client.send(commands);
    client
        .expect("+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n+OK\r\n+OK\r\n:1\r\n:1\r\n");
    let (world, _links) = linked(2);
    let mut client = world.connect(0);
    client.send("SET bar 1\nMULTI\nFLUSHALL\nEXEC\nDBSIZE\n");
    client.expect("+OK\r\n+OK\r\n");
    assert!(client.line().starts_with("-ERR Commands on the whole keyspace are not allowed"));
    client.expect("-EXECABORT Transaction discarded because of previous errors.\r\n:1\r\n");
}

#[test]
fn a_connection_says_how_it_is_routed() {
    let (world, _links) = linked(2);
    let mut client = world.connect(0);
    let moved = format!("-MOVED 12182 127.0.0.1:{}\r\n", world.port(1));
    client.check(&["SET", "foo", "1"], &moved);
    client.check(&["CLIENT", "ROUTING", "FORWARD"], "+OK\r\n");
    client.check(&["SET", "foo", "1"], "+OK\r\n");
    client.check(&["CLIENT", "ROUTING", "REDIRECT"], "+OK\r\n");
    client.check(&["SET", "foo", "1"], &moved);
    client.check(&["CLIENT", "ROUTING", "FORWARD"], "+OK\r\n");
    client.check(&["RESET"], "+RESET\r\n");
    client.check(&["SET", "foo", "1"], &moved);
    client.check(&["CONFIG", "SET", "cluster.routing", "forward"], "+OK\r\n");
    world.connect(0).check(&["GET", "foo"], "$1\r\n1\r\n");
}

#[test]
fn keys_of_several_slots_go_together_only_where_nobody_minds() {
    let (world, _links) = linked(2);
    // All here: nothing has to be taken apart.
    world.publish(&|_| vec![0]);
    let mut client = world.nodes[0].connect(1);
    client.check(&["MSET", "foo", "1", "bar", "2"], "+OK\r\n");
    client.check(&["MGET", "foo", "bar"], "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    client.check(&["DEL", "foo", "bar"], ":2\r\n");
    client.check(&["DBSIZE"], ":0\r\n");
    let cross = "-CROSSSLOT Keys in request don't hash to the same slot. Database 0 \
        is spread over the cluster; for job queues and transactions, end the URL with /1\r\n";
    client.check(&["RENAME", "foo", "bar"], cross);
    client.check(&["MSETNX", "foo", "1", "bar", "2"], cross);
}

#[test]
fn without_anybody_who_asks_others_it_is_down() {
    let world = World::start(2, &[PLAIN]);
    let mut client = world.nodes[0].connect(1);
    client.check(&["SET", "bar", "here"], "+OK\r\n");
    for words in [&["GET", "foo"][..], &["MGET", "foo", "bar"], &["DBSIZE"], &["KEYS", "*"]] {
        client.send_command(words);
        let answer = client.line();
        assert!(answer.starts_with("-CLUSTERDOWN "), "{words:?}: {answer}");
    }
}

/// Instead of a number of copies: others have taken everything over.
const TAKEN: u32 = u32::MAX;

/// So many copies of everything.
struct Everything(Arc<AtomicU32>);

impl Copies for Everything {
    fn copies(&self, _: Group, _: Seq) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    fn took(&self, _: &GroupSet, _: u64) -> bool {
        self.0.load(Ordering::Relaxed) == TAKEN
    }

    fn behind(&self) -> (u64, Vec<(NodeId, Lag)>) {
        (
            7,
            vec![(
                NodeId::new(0xC0FFEE + 1).expect("not 0"),
                Lag { groups: 1, records: 2, ms: 2500 },
            )],
        )
    }

    fn all_behind(&self) -> BTreeMap<NodeId, Lag> {
        self.behind().1.into_iter().collect()
    }

    fn elsewhere(
        &self,
        _: GroupSet,
        _: u32,
        _: Duration,
    ) -> Pin<Box<dyn Future<Output = u32> + Send>> {
        let copies = self.0.load(Ordering::Relaxed);
        Box::pin(async move { copies })
    }

    fn leave(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async {})
    }

    fn stay(&self) {}
}

/// A node, in a folder, of whose records there are so many copies.
fn copied(folder: &Path, copies: &Arc<AtomicU32>) -> World {
    // Positions of records are known where there is a log.
    let world = World::start(1, &[&format!("data.dir={}", folder.display())]);
    let copies = Box::new(Everything(copies.clone()));
    world.nodes[0]
        .shared
        .set_services(ClusterServices { copies: Some(copies), ..Default::default() });
    let mut client = world.connect(0);
    testkit::eventually("a node that has loaded", || {
        ask(&mut client, &["SET", "foo", "1"]) == Value::Simple("OK".into())
    });
    world
}

#[test]
fn wait_waits_for_copies() {
    let folder = tempfile::tempdir().expect("a folder");
    let copies = Arc::new(AtomicU32::new(1));
    let world = copied(folder.path(), &copies);
    let mut client = world.connect(0);
    client.check(&["SET", "foo", "1"], "+OK\r\n");
    client.check(&["WAIT", "1", "0"], ":1\r\n");
    client.check(&["WAIT", "2", "20"], ":1\r\n");
    client.send_command(&["WAIT", "2", "0"]);
    client.send_command(&["GET", "foo"]);
    world.connect(0).check(&["PING"], "+PONG\r\n");
    client.check_nothing();
    copies.store(2, Ordering::Relaxed);
    // Replication does this for every acknowledgement.
    world.nodes[0].shared.commits.end_round();
    client.expect(":2\r\n$1\r\n1\r\n");
    // What happens to groups from now on is not about what has its copies.
    copies.store(TAKEN, Ordering::Relaxed);
    client.send_command(&["WAIT", "1", "0"]);
    assert!(!client.line().starts_with("-UNCERTAIN "));
    // What another node has taken over may lack what was written last; that is said once.
    client.check(&["SET", "foo", "2"], "+OK\r\n");
    copies.store(TAKEN, Ordering::Relaxed);
    client.send_command(&["WAIT", "1", "0"]);
    assert!(client.line().starts_with("-UNCERTAIN "));
    copies.store(1, Ordering::Relaxed);
    client.check(&["SET", "foo", "3"], "+OK\r\n");
    client.check(&["WAIT", "1", "0"], ":1\r\n");
}

#[test]
fn who_hangs_up_is_not_waited_for() {
    let folder = tempfile::tempdir().expect("a folder");
    let world = copied(folder.path(), &Arc::new(AtomicU32::new(1)));
    let mut watcher = world.connect(0);
    let mut shows = |what: &str| {
        testkit::eventually(what, || watcher.text(&["INFO", "clients"]).contains(what));
    };
    let [mut gone, mut sleeper, mut reader] = [0; 3].map(|_| world.connect(0));
    for (client, key) in [(&mut gone, "gone"), (&mut reader, "reader")] {
        client.send([testkit::resp(&["WAIT", "2", "0"]), testkit::resp(&["INCR", key])].concat());
    }
    sleeper.send_command(&["DEBUG", "SLEEP", "600"]);
    shows("blocked_clients:3\r\n");
    shows("connected_clients:4\r\n");
    drop((gone, sleeper));
    shows("connected_clients:2\r\n");
    // Who has only said the last word is told so, and what came behind is carried out.
    reader.finish();
    assert_eq!(reader.rest(), b"-UNBLOCKED The client closed the connection\r\n:1\r\n");
    shows("connected_clients:1\r\n");
    watcher.check(&["MGET", "gone"], "*1\r\n$1\r\n1\r\n");
}

#[test]
fn half_of_the_groups_are_here() {
    let world = World::start(2, &[]);
    let view = world.nodes[0].shared.views.get().expect("a view");
    let here = view.primary_of().iter().filter(|group| !group.is_pinned()).count();
    assert_eq!(here, usize::from(GROUPS) / 2);
    let mut client: Client = world.connect(0);
    assert_eq!(ask(&mut client, &["WAIT", "0", "0"]), Value::Integer(0));
}
