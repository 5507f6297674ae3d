//! Rate limits of users and addresses, and connection limits of users.

use crabcache_common::clock::monotonic_nanos;
use std::net::{Ipv4Addr, TcpStream};
use testkit::acl::{as_user, ask, call, next, ok};
use testkit::certificates::Pki;
use testkit::ports::free_port;
use testkit::{Client, Node, eventually, resp};

const OVER_LIMIT: &str = "-ERR max number of connections reached for user app (connections:1)";

struct Setup {
    node: Node,
    admin: Client,
    http: u16,
}

impl Setup {
    /// A node with the user `app`, which has these rules.
    fn new(wait: &str, rules: &str) -> Setup {
        let http = free_port();
        let node = Node::start(&[&format!("guard.wait={wait}"), &format!("http.port={http}")]);
        let mut admin = node.connect();
        ok(&mut admin, &format!("ACL SETUSER app on >pw ~* &* +@all {rules}"));
        Setup { node, admin, http }
    }

    fn app(&self) -> Client {
        as_user(self.node.connect(), "app")
    }

    fn metric(&self, name: &str) -> f64 {
        let mut client = Client::new(
            TcpStream::connect((Ipv4Addr::LOCALHOST, self.http)).expect("the HTTP port"),
        );
        client.send("GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        let page = String::from_utf8(client.rest()).expect("text");
        page.lines()
            .find_map(|line| line.strip_prefix(name))
            .expect("the metric")
            .trim()
            .parse()
            .expect("the metric")
    }

    fn refused(&self, limit: &str) -> usize {
        self.metric(&format!("crabcache_guard_refused_total{{limit=\"{limit}\"}}")) as usize
    }
}

/// Sends commands in one write and returns their replies.
fn pipeline(client: &mut Client, lines: &[&str]) -> Vec<String> {
    client.send(lines.iter().map(|line| format!("{line}\r\n")).collect::<String>());
    lines.iter().map(|_| next(client)).collect()
}

fn is_throttled(reply: &str) -> bool {
    reply.starts_with("-THROTTLED retry in ")
}

#[test]
fn connections_of_a_user_share_its_rate_and_are_delayed() {
    let setup = Setup::new("60s", "rate:1000/s");
    let (mut clients, began) = ([setup.app(), setup.app(), setup.app()], monotonic_nanos());
    for (i, client) in clients.iter_mut().enumerate() {
        client.send(format!("INCR n{i}\r\nPING\r\n").repeat(250));
    }
    for client in &mut clients {
        (1..=250).for_each(|n| client.expect(format!(":{n}\r\n+PONG\r\n")));
    }
    assert!(monotonic_nanos() - began >= 490_000_000, "500 commands were beyond the burst");
    assert_eq!(setup.refused("user_rate"), 0);
}

#[test]
fn refused_commands_have_no_effect_and_keep_their_place() {
    let mut setup = Setup::new("150ms", "rate:10/s");
    let replies = pipeline(&mut setup.app(), &["INCR n"; 300]);
    let (refused, run): (Vec<_>, Vec<_>) = replies.iter().partition(|reply| is_throttled(reply));
    assert!(run.iter().zip(1..).all(|(reply, n)| **reply == format!(":{n}")), "{run:?}");
    assert!(run.len() >= 11 && refused[0].ends_with(" ms: user app, 10 commands/s"), "{replies:?}");
    assert_eq!(ask(&mut setup.admin, "GET n"), run.len().to_string());
    assert_eq!(setup.refused("user_rate"), refused.len());
    assert_eq!(setup.metric("crabcache_errors_total{code=\"THROTTLED\"}") as usize, refused.len());
    assert!(setup.metric("crabcache_guard_delayed_seconds_total") > 0.0);
}

#[test]
fn a_throttled_command_aborts_its_transaction_and_select_always_runs() {
    let mut setup = Setup::new("0s", "rate:1/s");
    let mut app = setup.app();
    let lines = ["PING", "SELECT 2", "MULTI", "SET a 1", "SET b 1", "SET c 1", "EXEC"];
    let replies = pipeline(&mut app, &lines);
    assert_eq!(replies[..3], ["+PONG", "+OK", "+OK"]);
    assert!(replies[3..6].iter().any(|reply| is_throttled(reply)), "{replies:?}");
    assert!(replies[6].starts_with("-EXECABORT"), "{replies:?}");
    assert!(ask(&mut setup.admin, "CLIENT LIST USER app").contains(" db=2 "));
    ok(&mut setup.admin, "SELECT 2");
    assert_eq!(ask(&mut setup.admin, "DBSIZE"), ":0");
}

#[test]
fn delayed_transactions_and_large_values_arrive_whole() {
    let mut setup = Setup::new("60s", "rate:20/s");
    let (mut app, value) = (setup.app(), "v".repeat(300_000));
    let replies = pipeline(&mut app, &["MULTI", "INCR n", "INCR n", "EXEC"].repeat(6));
    assert_eq!(replies[20..], ["+OK", "+QUEUED", "+QUEUED", "[:11 :12]"]);
    app.send([resp(&["APPEND", "big", &value]), resp(&["PING"])].concat().repeat(3));
    app.expect(":300000\r\n+PONG\r\n:600000\r\n+PONG\r\n:900000\r\n+PONG\r\n");

    ok(&mut setup.admin, "CONFIG SET guard.wait 0s");
    ok(&mut setup.admin, "ACL SETUSER app rate:1/s");
    eventually("a refusal", || is_throttled(&call(&mut app, &["SET", "other", &value])));
    ok(&mut setup.admin, "ACL SETUSER app rate:0");
    assert_eq!(ask(&mut app, "STRLEN big"), ":900000");
}

#[test]
fn a_client_without_replies_waits_instead_of_losing_commands() {
    let mut setup = Setup::new("0s", "rate:100/s");
    let mut app = setup.app();
    app.send(format!("CLIENT REPLY OFF\r\n{}CLIENT REPLY ON\r\n", "INCR n\r\n".repeat(130)));
    app.send("CLIENT REPLY SKIP\r\nINCR n\r\n".repeat(20) + "QUIT\r\n");
    assert_eq!(app.rest(), b"+OK\r\n+OK\r\n");
    assert_eq!(ask(&mut setup.admin, "GET n"), "150");
    assert_eq!(setup.refused("user_rate"), 0);
}

#[test]
fn a_transaction_larger_than_the_bucket_waits_for_its_tokens() {
    let mut setup = Setup::new("0s", "rate:100/s");
    let (mut app, began) = (setup.app(), monotonic_nanos());
    pipeline(&mut app, &[&["MULTI"][..], &["INCR n"; 150], &["EXEC"]].concat());
    assert_eq!(ask(&mut setup.admin, "GET n"), "150");
    assert!(monotonic_nanos() - began >= 490_000_000, "50 commands were beyond the burst");
}

#[test]
fn a_changed_limit_reaches_open_and_suspended_connections() {
    let mut setup = Setup::new("10m", "");
    let mut app = setup.app();
    ok(&mut setup.admin, "ACL SETUSER app rate:1/s");
    app.send("INCR n\r\n".repeat(500));
    app.expect(":1\r\n");
    assert!(ask(&mut setup.admin, "GET n").parse::<u32>().unwrap() < 500);
    ok(&mut setup.admin, "ACL SETUSER app rate:100000/s");
    (2..=500).for_each(|n| app.expect(format!(":{n}\r\n")));
}

#[test]
fn blocked_clients_and_subscribers_need_no_tokens() {
    let mut setup = Setup::new("10m", "rate:2/s");
    let (mut blocked, mut subscriber) = (setup.app(), setup.app());
    blocked.send("BLPOP jobs 0\r\n");
    let is_blocked = |client: &mut Client| ask(client, "INFO").contains("\nblocked_clients:1");
    setup.node.until("a blocked client", is_blocked);
    assert_eq!(ask(&mut subscriber, "SUBSCRIBE news"), "[subscribe news :1]");
    // The subscriber itself is suspended for minutes.
    subscriber.send("PING\r\n".repeat(500));
    ask(&mut setup.admin, "RPUSH jobs one");
    assert_eq!(next(&mut blocked), "[jobs one]");
    ask(&mut setup.admin, "PUBLISH news hello");
    assert!((0..20).any(|_| next(&mut subscriber) == "[message news hello]"));
}

#[test]
fn an_address_cannot_escape_its_rate_by_reconnecting() {
    let mut setup = Setup::new("0s", "");
    ok(&mut setup.admin, "CONFIG SET guard.rate_per_address 2");
    let mut reply = String::new();
    eventually("a refusal", || {
        reply = ask(&mut setup.node.connect(), "PING");
        is_throttled(&reply)
    });
    assert!(reply.ends_with(" ms: address 127.0.0.1, 2 commands/s"), "{reply}");
    assert_eq!(setup.refused("address_rate"), 1);
    let lift = "CONFIG SET guard.rate_per_address 0";
    eventually("a token", || ask(&mut setup.admin, lift) == "+OK");
    assert_eq!(pipeline(&mut setup.admin, &["PING"; 100]), ["+PONG"; 100]);
}

#[test]
fn a_connection_counts_for_its_user_until_it_leaves() {
    let mut setup = Setup::new("1s", "");
    let (mut first, mut second) = (setup.app(), setup.node.connect());
    ok(&mut setup.admin, "ACL SETUSER app connections:1");
    assert_eq!(ask(&mut second, "AUTH app pw"), OVER_LIMIT);
    assert_eq!(ask(&mut second, "HELLO 3 AUTH app pw"), OVER_LIMIT);
    assert!(ask(&mut second, "AUTH app wrong").starts_with("-WRONGPASS"));
    assert_eq!(ask(&mut second, "ACL WHOAMI"), "default");
    assert_eq!(setup.refused("user_connections"), 2);
    setup.node.logged(&format!(r#""command":"AUTH","outcome":"{}""#, &OVER_LIMIT[1..]));

    ok(&mut first, "AUTH app pw");
    assert_eq!(ask(&mut first, "RESET"), "+RESET");
    ok(&mut second, "AUTH app pw");
    ok(&mut second, "AUTH default any");
    ok(&mut first, "AUTH app pw");
    drop(first);
    eventually("a free place", || ask(&mut second, "AUTH app pw") == "+OK");
}

#[test]
fn a_full_default_user_leaves_other_users_their_login() {
    let mut setup = Setup::new("1s", "");
    ok(&mut setup.admin, "ACL SETUSER default connections:1");
    for line in ["GET a", "HELLO 3"] {
        let mut client = setup.node.connect();
        assert_eq!(ask(&mut client, line), OVER_LIMIT.replace("app", "default"));
        client.expect_end();
    }
    assert_eq!(ask(&mut setup.app(), "ACL WHOAMI"), "app");
    assert_eq!(ask(&mut setup.admin, "RESET"), "+RESET");
    assert_eq!(ask(&mut setup.admin, "PING"), "+PONG");
    assert_eq!(setup.refused("user_connections"), 2);
}

#[test]
fn certificate_logins_are_limited_and_audited() {
    let (pki, port) = (Pki::new(), free_port());
    let mut sets = pki.settings();
    sets.push(format!("tls.port={port}"));
    sets.extend(["tls.clients=required", "tls.users=cn"].map(String::from));
    sets.push("server.users=app on cert:app connections:1 +@all".into());
    let node = Node::start(&sets.iter().map(String::as_str).collect::<Vec<_>>());
    let mut first = pki.connect(port, Some("app"));
    first.check(&["ACL", "WHOAMI"], "$3\r\napp\r\n");
    pki.connect(port, Some("app")).check(&["PING"], &format!("{OVER_LIMIT}\r\n"));
    for outcome in ["ok", &OVER_LIMIT[1..]] {
        node.logged(&format!(r#""via":"certificate","command":"connect","outcome":"{outcome}""#));
    }
}
