//! The standalone and Sentinel ports.

use crate::cluster_world::World;
use crabcache::node::{Environment, run_with};
use crabcache_common::config::Config;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use testkit::nodes::Nodes;
use testkit::replies::{Frame, read_frame};
use testkit::{Client, eventually};

/// Listeners after the first, in the order of the constants below.
const LISTENERS: &str = "server.listeners=all 127.0.0.1:0 database 16,watch 127.0.0.1:0 sentinel,\
    billing 127.0.0.1:0 database 3,outer 127.0.0.1:0 advertise outer{node} database 16,\
    outer-watch 127.0.0.1:0 advertise outer{node} sentinel";
const STANDALONE: usize = 1;
const SENTINEL: usize = 2;
const BILLING: usize = 3;
const OUTER: usize = 4;
const OUTER_SENTINEL: usize = 5;

/// Three nodes, of which the first is the primary of everything.
fn start(sets: &[&str]) -> World {
    let masters = "sentinel.masters=mymaster,billing=3,reports=4";
    let world = World::start(3, &[&[LISTENERS, masters], sets].concat());
    publish(&world, &[0, 2], None);
    world
}

/// Gives all groups to these nodes, the primary first.
fn publish(world: &World, holders: &[usize], down: Option<usize>) {
    let holders = holders.to_vec();
    world.publish_with(&move |_| holders.clone(), |parts| {
        Arc::make_mut(&mut parts.published).down.extend(down.map(|i| world.nodes[i].id));
    });
}

/// The reply to a command as words, with the type markers of arrays and maps.
fn ask(client: &mut Client, command: &str) -> String {
    client.send_command(&command.split(' ').collect::<Vec<_>>());
    next(client)
}

fn next(client: &mut Client) -> String {
    fn show(frame: &Frame) -> String {
        match frame {
            Frame::Line(line) => line.clone(),
            Frame::String(_, bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Frame::Aggregate(kind, all) => {
                format!("{kind}[{}]", all.iter().map(show).collect::<Vec<_>>().join(" "))
            }
        }
    }
    show(&read_frame(client.stream()))
}

fn port(world: &World, node: usize, listener: usize) -> u16 {
    world.nodes[node].addresses[listener].port()
}

#[track_caller]
fn assert_has(reply: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| reply.contains(part)), "{reply:?} lacks one of {parts:?}");
}

#[test]
fn a_port_that_was_chosen_and_is_taken_is_an_error() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port();
    for setting in ["server.standalone_port", "server.sentinel_port"] {
        let sets = ["server.port=0", "server.forward_port=0", "server.standalone_port=0"];
        let sets = [&sets.map(String::from)[..], &[format!("{setting}={port}")]].concat();
        let config = Config::load(None, std::iter::empty(), &sets).expect("settings");
        let environment = Environment { clustered: true, ..Environment::new(&config) };
        let error = run_with(config, None, environment, |_, _| {}).expect_err("no port");
        assert_has(&error.to_string(), &[setting]);
    }
    let is_optional = |sets: &[String]| {
        let config = Config::load(None, std::iter::empty(), sets).expect("settings");
        config.listeners(true).iter().any(|listener| config.is_optional(listener))
    };
    assert!(is_optional(&[]) && !is_optional(&["server.standalone_port=7401".into()]));
}

#[test]
fn the_standalone_port_looks_like_a_single_redis() {
    let world = start(&[]);
    let client = &mut world.nodes[1].connect(STANDALONE);
    let info = ask(client, "INFO server replication cluster");
    assert_has(&info, &["redis_mode:standalone", "role:master", "cluster_enabled:0"]);
    assert_has(&ask(client, "HELLO"), &["mode standalone role master"]);
    let replica = port(&world, 2, STANDALONE);
    assert_eq!(ask(client, "ROLE"), format!("*[master :0 *[*[127.0.0.1 {replica} 0]]]"));
    let own_port = port(&world, 1, STANDALONE);
    assert_has(&info, &[&format!("tcp_port:{own_port}\r\n")]);
    assert_eq!(ask(client, "CONFIG GET cluster-enabled"), "*[cluster-enabled no]");
    for command in ["CLUSTER INFO", "CLUSTER SLOTS", "ASKING"] {
        assert_eq!(ask(client, command), "-ERR This instance has cluster support disabled");
    }
    assert_has(&ask(client, "CLIENT ROUTING REDIRECT"), &["-ERR"]);
    assert_has(&ask(client, "SENTINEL MASTERS"), &["-ERR unknown command 'SENTINEL'"]);
}

#[test]
fn sentinel_reports_the_listener_for_the_database_and_the_network() {
    let world = start(&[]);
    for (sentinel, name, host, listener) in [
        (SENTINEL, "mymaster", "127.0.0.1", STANDALONE),
        (SENTINEL, "billing", "127.0.0.1", BILLING),
        (SENTINEL, "reports", "127.0.0.1", STANDALONE),
        (OUTER_SENTINEL, "mymaster", "outer0", OUTER),
    ] {
        let client = &mut world.nodes[0].connect(sentinel);
        let reply = ask(client, &format!("SENTINEL get-master-addr-by-name {name}"));
        assert_eq!(reply, format!("*[{host} {}]", port(&world, 0, listener)), "{name}");
    }
    // While the primary is down, clients are sent to its successor.
    publish(&world, &[0, 2], Some(0));
    let client = &mut world.nodes[1].connect(SENTINEL);
    let reply = ask(client, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
    assert_eq!(reply, format!("*[127.0.0.1 {}]", port(&world, 2, STANDALONE)));
    let entry = |node, flags| {
        let (port, id) = (port(&world, node, SENTINEL), world.nodes[node].id);
        format!("*[name {id} ip 127.0.0.1 port {port} runid {id} flags {flags} ")
    };
    let both = ask(client, "SENTINEL SENTINELS mymaster");
    assert_has(&both, &[&entry(0, "s_down,sentinel"), &entry(2, "sentinel")]);
    assert_eq!([both.matches("*[name ").count(), both.matches("s-down-time").count()], [2, 1]);
    world.nodes[1].lease.set(0, 0);
    let client = &mut world.nodes[1].connect(SENTINEL);
    client.send("SENTINEL MASTERS\r\n");
    client.expect_end();
}

#[test]
fn the_sentinel_port_answers_like_a_sentinel() {
    let world = start(&[]);
    let client = &mut world.nodes[0].connect(SENTINEL);
    let master = format!("name mymaster ip 127.0.0.1 port {} ", port(&world, 0, STANDALONE));
    for (protocol, map, null) in [(2, "*[", "*-1"), (3, "%[", "_")] {
        assert_has(&ask(client, &format!("HELLO {protocol}")), &["mode sentinel"]);
        let one = ask(client, "SENTINEL MASTER mymaster");
        assert_has(&one, &[&format!("{map}{master}"), "flags master ", "num-other-sentinels 2"]);
        assert_eq!(one.split(' ').count(), 2 * 20, "{one}");
        assert_has(&ask(client, "SENTINEL MASTERS"), &[&one, "name billing", "name reports"]);
        assert_eq!(ask(client, "SENTINEL GET-MASTER-ADDR-BY-NAME other"), null);
    }
    for (command, reply) in [
        ("ROLE", "*[sentinel *[mymaster billing reports]]"),
        ("INFO", "redis_mode:sentinel"),
        ("INFO sentinel", "master0:name=mymaster,status=ok"),
        ("INFO", "sentinel_tilt:0"),
        ("INFO server", "uptime_in_seconds:"),
        ("INFO clients", "connected_clients:"),
        ("INFO cpu", "used_cpu_sys:"),
        ("SENTINEL INFO-CACHE billing other", "*[billing *[*[:0 # Replication\r\nrole:master"),
        ("CLIENT TRACKING ON OPTIN", "+OK"),
        ("CLIENT TRACKING maybe", "-ERR syntax error"),
        ("CLIENT NO-EVICT ON", "+OK"),
        ("CLIENT NO-TOUCH ON", "+OK"),
        ("CLIENT LIST", "cmd=client|list"),
        ("COMMAND COUNT", ":"),
        ("ACL WHOAMI", "default"),
        ("ECHO text", "text"),
        ("SENTINEL REPLICAS mymaster", "*[]"),
        ("SENTINEL SLAVES mymaster", "*[]"),
        ("SENTINEL CKQUORUM mymaster", "+OK 3 usable"),
        ("SENTINEL MYID", &world.nodes[0].id.to_string()),
        ("SENTINEL HELP", "GET-MASTER-ADDR-BY-NAME"),
        ("SENTINEL MASTER other", "-ERR No such master"),
        ("SENTINEL MASTER", "-ERR wrong number of arguments"),
        ("SENTINEL", "-ERR wrong number of arguments"),
        ("SENTINEL FAILOVER mymaster", "-ERR SENTINEL FAILOVER is not supported"),
        ("SENTINEL WHAT", "-ERR unknown subcommand 'what'"),
    ] {
        assert_has(&ask(client, command), &[reply]);
    }
}

#[test]
fn subcommands_also_have_the_names_that_valkey_uses() {
    let world = start(&[]);
    let client = &mut world.nodes[0].connect(SENTINEL);
    let port = port(&world, 0, STANDALONE);
    let master = format!("*[name mymaster ip 127.0.0.1 port {port} ");
    for (command, reply) in [
        ("SENTINEL GET-PRIMARY-ADDR-BY-NAME mymaster", format!("*[127.0.0.1 {port}]").as_str()),
        ("SENTINEL get-primary-addr-by-name other", "*-1"),
        ("SENTINEL PRIMARY mymaster", master.as_str()),
        ("SENTINEL PRIMARY other", "-ERR No such master"),
        ("SENTINEL PRIMARY", "-ERR wrong number of arguments for 'sentinel|primary'"),
        ("SENTINEL PRIMARIES", format!("*[{master}").as_str()),
        ("SENTINEL HELP", "GET-PRIMARY-ADDR-BY-NAME"),
    ] {
        assert_has(&ask(client, command), &[reply]);
    }
}

#[test]
fn an_open_sentinel_port_gives_access_to_nothing_else() {
    let closed = start(&["server.tokens=secret"]);
    let client = &mut closed.nodes[0].connect(SENTINEL);
    assert_has(&ask(client, "SENTINEL MYID"), &["-NOAUTH"]);
    assert_eq!(ask(client, "AUTH secret"), "+OK");
    assert_eq!(ask(client, "SENTINEL MYID"), closed.nodes[0].id.to_string());

    let open = start(&["server.tokens=secret", "sentinel.require_auth=false"]);
    assert_has(&ask(&mut open.nodes[0].connect(STANDALONE), "GET a"), &["-NOAUTH"]);
    let client = &mut open.nodes[0].connect(SENTINEL);
    assert_has(&ask(client, "HELLO 3 SETNAME app"), &["mode sentinel"]);
    assert_eq!(ask(client, "SENTINEL MYID"), open.nodes[0].id.to_string());
    let others = "GET a,SET a 1,BLPOP a 0,EVAL return 0,MULTI,EXEC,SELECT 1,RESET,PUBLISH a b,\
        MONITOR,ACL LIST,CLIENT KILL ID 1,CLIENT PAUSE 1,CONFIG GET *,CRABCACHE STATUS,SHUTDOWN";
    for command in others.split(',') {
        assert_has(&ask(client, command), &["unknown command", "on the Sentinel port"]);
    }
    // Tracking would send the names of changed keys before the next reply.
    assert_eq!(ask(client, "CLIENT TRACKING ON BCAST"), "+OK");
    let (writer, admin) = (&mut open.connect(0), &mut open.nodes[0].connect(SENTINEL));
    assert_eq!([ask(writer, "AUTH secret"), ask(admin, "AUTH secret")], ["+OK"; 2]);
    assert_eq!(ask(writer, "SET private 1"), "+OK");
    assert_eq!(ask(client, "CLIENT GETREDIR"), ":-1");
    assert_eq!(ask(client, "CLIENT LIST").lines().count(), 1);
    assert_eq!(ask(admin, "CLIENT LIST").lines().count(), 2);
    assert!(!ask(client, "INFO").contains("# Stats") && ask(admin, "INFO").contains("# Stats"));
}

#[test]
fn only_sentinel_subscribers_receive_switch_master() {
    let world = start(&[]);
    let subscriber = |listener| {
        let mut client = world.nodes[1].connect(listener);
        assert_eq!(ask(&mut client, "PSUBSCRIBE *"), "*[psubscribe * :1]");
        client
    };
    let [mut inner, mut outer, mut plain] = [SENTINEL, OUTER_SENTINEL, STANDALONE].map(subscriber);
    let publisher = &mut world.connect(1);
    assert_eq!(ask(publisher, "PUBLISH +switch-master forged"), ":1");
    // The node announces a change only if it has looked at the view before that change.
    let mut primary = 0;
    eventually("an announcement", || {
        primary = 2 - primary;
        publish(&world, &[primary], None);
        let stream = inner.stream();
        let usual = stream.read_timeout().expect("a socket");
        stream.set_read_timeout(Some(Duration::from_secs(1))).expect("a socket");
        let has_arrived = stream.peek(&mut [0]).is_ok();
        stream.set_read_timeout(usual).expect("a socket");
        has_arrived
    });
    for (client, listener) in [(&mut inner, STANDALONE), (&mut outer, OUTER)] {
        let at = |node| match listener {
            OUTER => format!("outer{node} {}", port(&world, node, listener)),
            _ => format!("127.0.0.1 {}", port(&world, node, listener)),
        };
        let text =
            |from, to| format!("*[pmessage * +switch-master mymaster {} {}]", at(from), at(to));
        let message = next(client);
        assert!([text(0, 2), text(2, 0)].contains(&message), "{message}");
    }
    assert_eq!(ask(publisher, "PUBLISH news last"), ":1");
    assert_eq!(next(&mut plain), "*[pmessage * +switch-master forged]");
    assert_eq!(next(&mut plain), "*[pmessage * news last]");
}

#[test]
fn a_connection_to_a_pinned_database_is_closed_instead_of_getting_a_cluster_error() {
    // These nodes cannot reach each other.
    let world = start(&[]);
    let plain = &mut world.connect(1);
    assert_eq!(ask(plain, "SELECT 16"), "+OK");
    for client in [plain, &mut world.nodes[1].connect(STANDALONE)] {
        client.send("ECHO first\r\nGET a\r\nECHO last\r\n");
        assert_eq!(next(client), "first");
        client.expect_end();
    }
}

#[test]
fn a_node_without_a_lease_closes_the_connections_that_would_wait_for_it() {
    let world = start(&[]);
    let node = &world.nodes[0];
    let [mut idle, mut blocked, mut subscriber] = [STANDALONE; 3].map(|at| node.connect(at));
    let (mut watcher, mut plain) = (node.connect(SENTINEL), node.connect(0));
    assert_eq!(ask(&mut idle, "PING"), "+PONG");
    blocked.send_command(&["BRPOP", "jobs", "0"]);
    for client in [&mut subscriber, &mut watcher, &mut plain] {
        assert_eq!(ask(client, "SUBSCRIBE news"), "*[subscribe news :1]");
    }
    node.lease.set(0, 0);
    [idle, blocked, subscriber, watcher].iter_mut().for_each(Client::expect_end);
    assert_eq!(ask(&mut plain, "PING"), "*[pong ]");
}

#[test]
fn a_node_that_has_never_had_a_lease_is_not_a_sentinel_yet() {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    nodes.start_one(1);
    let connect = || TcpStream::connect(("127.0.0.1", nodes.sentinel_port(1)));
    eventually("a node that listens", || connect().is_ok());
    let mut client = Client::new(connect().expect("the node listens"));
    client.send("PING\r\nSENTINEL MASTERS\r\n");
    assert_eq!(next(&mut client), "+PONG");
    client.expect_end();
}
