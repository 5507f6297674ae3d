//! Address lists, the limit of connections per address, and the PROXY protocol. Clients get
//! addresses other than loopback from PROXY headers.

use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use testkit::certificates::Pki;
use testkit::ports::free_port;
use testkit::{Client, Node, eventually};

const PONG: &str = "+PONG\r\n";
const OK: &str = "+OK\r\n";

/// A node with a proxy listener on the returned port, which trusts loopback.
fn start(options: &str, sets: &[&str]) -> (Node, u16) {
    let port = free_port();
    let listener = format!("server.listeners=balanced 127.0.0.1:{port} proxy {options}");
    let own = [&listener, "guard.trusted_proxies=127.0.0.1", "server.protected=false"];
    (Node::start(&[&own, sets].concat()), port)
}

fn connect(port: u16) -> Client {
    Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the node listens"))
}

fn header(address: &str) -> String {
    match address.contains(':') {
        true => format!("PROXY TCP6 {address} ::1 4711 7001\r\n"),
        false => format!("PROXY TCP4 {address} 127.0.0.1 4711 7001\r\n"),
    }
}

/// Sends PING as a client with this address, and returns the connection and the reply.
fn ping(port: u16, address: &str) -> (Client, String) {
    let mut client = connect(port);
    client.send(header(address) + "PING\r\n");
    let reply = client.line();
    (client, reply)
}

#[test]
fn clients_have_the_reported_address() {
    let (_node, port) = start("", &[]);
    let v2 = |rest: &[u8]| [&b"\r\n\r\n\0\r\nQUIT\n"[..], rest].concat();
    for (header, address) in [
        (header("10.2.0.9").into_bytes(), "10.2.0.9:4711"),
        (header("fd00::9").into_bytes(), "[fd00::9]:4711"),
        (v2(&[0x21, 0x11, 0, 15, 10, 2, 0, 8, 10, 0, 0, 1, 1, 0, 0, 1, 4, 0, 0]), "10.2.0.8:256"),
        (v2(&[0x20, 0, 0, 0]), "127.0.0.1:"),
    ] {
        let mut client = connect(port);
        for piece in header.chunks(5) {
            client.send(piece);
            assert_eq!(ping(port, "10.0.0.1").1, "+PONG");
        }
        let info = client.text(&["CLIENT", "INFO"]);
        assert!(info.contains(&format!(" addr={address}")), "{info}");
    }
}

#[test]
fn proxy_listener_requires_a_trusted_proxy_and_its_header() {
    let (node, port) = start("", &[]);
    for (input, reason) in [
        ("PING\r\n", "has no PROXY header"),
        ("PROXY TCP4 10.0.0 10.0.0.1 1 2\r\n", "invalid address in the PROXY header"),
        ("PROXY TCP4 ", "timeout while waiting for the PROXY header"),
    ] {
        let mut client = connect(port);
        client.send(input);
        client.expect_end();
        node.logged(reason);
    }
    node.connect().check(&["CONFIG", "SET", "guard.trusted_proxies", "10.0.0.0/8"], OK);
    let refusal = "address 127.0.0.1 may not connect to a proxy listener (guard.trusted_proxies)";
    assert_eq!(ping(port, "10.0.0.1").1, format!("-DENIED {refusal}"));
}

#[test]
fn lists_apply_to_new_and_existing_connections() {
    let http = free_port();
    let (node, port) =
        start("", &["guard.allow=10.0.0.0/8,fd00::/8", &format!("http.port={http}")]);
    for outside in ["192.0.2.1", "fe80::1", "127.0.0.1"] {
        let refusal = format!("-DENIED address {outside} may not connect (guard.allow)");
        assert_eq!(ping(port, outside).1, refusal);
    }
    let mut admin = node.connect();
    let [mut kept, mut idle, mut blocked] = ["fd00::1", "10.2.0.8", "10.2.0.9"].map(|address| {
        let (client, reply) = ping(port, address);
        assert_eq!(reply, "+PONG");
        client
    });
    blocked.send("BLPOP jobs 0\r\n");
    admin.send_command(&["CONFIG", "SET", "guard.deny", "fd00::/8,10.2.0.0/33"]);
    let error = admin.line();
    assert!(
        error.contains("'guard.deny'") && error.contains("entry 2, \"10.2.0.0/33\""),
        "{error}"
    );
    admin.check(&["CONFIG", "SET", "guard.deny", "10.2.0.0/16,127.0.0.0/8"], OK);
    idle.expect_end();
    blocked.expect_end();
    kept.check(&["PING"], PONG);
    admin.check(&["PING"], PONG);
    let refusal = "-DENIED address 10.2.0.9 may not connect (guard.deny)";
    assert_eq!(ping(port, "::ffff:10.2.0.9").1, refusal);
    let mut scraper = connect(http);
    scraper.send("GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let page = String::from_utf8(scraper.rest()).expect("text");
    assert!(page.contains("crabcache_connections_closed_total{reason=\"address\"} 6\n"), "{page}");
}

#[test]
fn connections_per_address_are_limited() {
    let (node, port) = start("", &[]);
    let (first, _) = ping(port, "fd00::1");
    let mut admin = node.connect();
    admin.check(&["CONFIG", "SET", "guard.connections_per_address", "1"], OK);
    let refusal = |address: &str| {
        format!(
            "-DENIED address {address} has too many connections (guard.connections_per_address)"
        )
    };
    assert_eq!(ping(port, "fd00::2").1, refusal("fd00::2"));
    assert_eq!(node.connect().line(), refusal("127.0.0.1"));
    assert_eq!(ping(port, "fd00:1::2").1, "+PONG");
    drop(first);
    eventually("the address may connect again", || ping(port, "fd00::2").1 == "+PONG");
}

#[test]
fn proxy_header_precedes_tls() {
    let pki = Pki::new();
    let sets = [pki.settings(), vec!["guard.deny=10.2.0.0/16".into()]].concat();
    let (node, port) = start("tls", &sets.iter().map(String::as_str).collect::<Vec<_>>());
    let exchange = |address: &str| {
        let mut client = pki.connect(port, None);
        client.0.sock.write_all(header(address).as_bytes()).expect("the node reads");
        client.exchange("CLIENT INFO\r\nQUIT\r\n")
    };
    assert!(exchange("10.1.0.9").expect("a reply").contains(" addr=10.1.0.9:4711 "));
    assert!(exchange("10.2.0.9").is_err());
    node.logged("address 10.2.0.9 may not connect (guard.deny)");
}
