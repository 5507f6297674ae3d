//! TLS for clients: handshakes, records, client certificates, HTTPS and rotation.

use ::redis::Commands;
use crabcache::limits::connections::HANDSHAKES_MAX;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::version::{TLS12, TLS13};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use testkit::certificates::{Pki, TlsClient};
use testkit::ports::free_port;
use testkit::{Client, Node, eventually, resp};

const PONG: &str = "+PONG\r\n";
const OK: &str = "+OK\r\n";

/// A node with a plain port, and with TLS on the returned one.
fn start(pki: &Pki, sets: &[&str]) -> (Node, u16) {
    let port = free_port();
    let own = [pki.settings(), vec![format!("tls.port={port}")]].concat();
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    (Node::start(&[&own, sets].concat()), port)
}

fn plain(port: u16) -> Client {
    Client::new(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the node listens"))
}

fn bulk(value: &str) -> String {
    format!("${}\r\n{value}\r\n", value.len())
}

/// Text in which a misplaced piece shows.
fn pattern(len: usize) -> String {
    (0..len).map(|i| char::from(b'!' + (i % 89) as u8)).collect()
}

fn metrics(pki: &Pki, http: u16) -> String {
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    pki.connect(http, None).exchange(request).expect("a response")
}

#[test]
fn values_of_all_sizes_pass_in_both_versions() {
    let pki = Pki::new();
    let (node, port) = start(&pki, &[]);
    for version in [&TLS13, &TLS12] {
        let mut client = TlsClient::new(port, pki.config(version, None));
        for len in [0, 1, 16_360, 16_384, 16_385, 40_000, 65_536, 70_001, 6 << 20] {
            let value = pattern(len);
            client.check(&["SET", "key", &value], OK);
            client.check(&["MGET", "key", "key"], &format!("*2\r\n{0}{0}", bulk(&value)));
        }
        assert_eq!(client.exchange("QUIT\r\n").expect("a closing alert"), OK);
    }
    let port = port.to_string();
    let reply = format!("*2\r\n{}{}", bulk("tls-port"), bulk(&port));
    node.connect().check(&["CONFIG", "GET", "tls-port"], &reply);
}

#[test]
fn client_that_writes_everything_before_it_reads_gets_all_replies() {
    let pki = Pki::new();
    let (_node, port) = start(&pki, &[]);
    let values: Vec<String> = (0..3000).map(|i| pattern(3000 + i)).collect();
    let mut client = pki.connect(port, None);
    values.iter().for_each(|value| client.send(resp(&["ECHO", value])));
    // The node must also finish the commands that came before the end of the stream.
    client.0.conn.send_close_notify();
    client.0.flush().expect("the node reads");
    values.iter().for_each(|value| client.expect(bulk(value)));
    assert_eq!(client.0.read(&mut [0]).expect("a closing alert"), 0);
}

#[test]
fn partial_records_and_key_updates_survive_moves_between_workers() {
    let pki = Pki::new();
    let (node, port) = start(&pki, &["server.workers=4"]);
    let mut admin = node.connect();
    let mut clients: Vec<TlsClient> = (0..8).map(|_| pki.connect(port, None)).collect();
    clients.iter_mut().for_each(|client| client.check(&["PING"], PONG));
    for (round, workers) in ["4", "1", "3", "2", "4", "1"].into_iter().enumerate() {
        admin.check(&["DEBUG", "WORKERS", workers], OK);
        for TlsClient(client) in &mut clients {
            client.conn.refresh_traffic_keys().expect("TLS 1.3");
            client.conn.writer().write_all(b"PING\r\n").expect("a buffer");
            let mut records = Vec::new();
            client.conn.write_tls(&mut records).expect("a buffer");
            for piece in records.chunks(3 + 5 * round) {
                client.sock.write_all(piece).expect("the node reads");
                admin.check(&["PING"], PONG);
            }
        }
        clients.iter_mut().for_each(|client| client.expect(PONG));
    }
}

#[test]
fn a_partial_record_has_the_timeout_of_a_partial_command() {
    let pki = Pki::new();
    let (node, port) = start(&pki, &["server.partial_timeout=1s"]);
    let [mut idle, mut stalled] = [(); 2].map(|()| pki.connect(port, None));
    idle.check(&["PING"], PONG);
    stalled.check(&["PING"], PONG);
    stalled.0.sock.write_all(b"\x17\x03\x03\x10\x00half").expect("the node reads");
    node.logged("timeout in the middle of a command");
    assert!(!matches!(stalled.0.read(&mut [0]), Ok(1..)));
    idle.check(&["PING"], PONG);
}

#[test]
fn blocked_clients_and_subscribers_are_served() {
    let pki = Pki::new();
    let (mut node, port) = start(&pki, &[]);
    let blocked = |count: u8| {
        let line = format!("blocked_clients:{count}\r\n");
        node.until(&line, |client| client.text(&["INFO", "clients"]).contains(&line));
    };
    let (mut gone, mut waiter) = (pki.connect(port, None), pki.connect(port, None));
    gone.send("BLPOP jobs 0\r\n");
    blocked(1);
    // The socket stays open: the alert alone ends the wait.
    gone.0.conn.send_close_notify();
    gone.0.flush().expect("the node reads");
    blocked(0);
    waiter.send("BLPOP jobs 0\r\n");
    blocked(1);
    waiter.send("SUBSCRIBE news\r\n");
    let mut other = node.connect();
    other.check(&["RPUSH", "jobs", "a"], ":1\r\n");
    waiter.expect("*2\r\n$4\r\njobs\r\n$1\r\na\r\n*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    let message = pattern(1 << 20);
    (0..8).for_each(|_| other.check(&["PUBLISH", "news", &message], ":1\r\n"));
    let pushed = format!("*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n{}", bulk(&message));
    (0..8).for_each(|_| waiter.expect(&pushed));
    node.signal("TERM");
    assert_eq!(waiter.0.read(&mut [0]).expect("a closing alert"), 0);
    assert!(node.ended().success());
}

#[test]
fn client_that_does_not_read_is_closed() {
    let pki = Pki::new();
    let (node, port) = start(&pki, &["server.write_timeout=200ms"]);
    node.connect().check(&["SET", "key", &pattern(1 << 20)], OK);
    let mut client = pki.connect(port, None);
    client.send("GET key\r\n".repeat(100));
    node.logged("write timeout");
}

#[test]
fn client_certificates_are_verified() {
    let (pki, other) = (Pki::new(), Pki::new());
    pki.issue("expired", 2020);
    for (mode, needs_none) in [("optional", true), ("required", false)] {
        let (node, port) = start(&pki, &[&format!("tls.clients={mode}")]);
        for version in [&TLS13, &TLS12] {
            let connects = |identity| {
                let mut client = TlsClient::new(port, pki.config(version, identity));
                client.exchange("QUIT\r\n").is_ok_and(|reply| reply == OK)
            };
            assert!(connects(Some((&pki, "app"))));
            assert_eq!(connects(None), needs_none);
            assert!(!connects(Some((&other, "app"))) && !connects(Some((&pki, "expired"))));
        }
        node.logged("TLS handshake failed: invalid peer certificate");
    }
}

#[test]
fn certificates_log_clients_in() {
    let pki = Pki::new();
    pki.issue("stranger", 2090);
    for (users, name) in [("cn", "app"), ("uri", "spiffe://test/app"), ("off", "app")] {
        let sets = ["tls.clients=optional", "server.tokens=secret", &format!("tls.users={users}")];
        let (node, port) = start(&pki, &sets);
        let mut admin = node.connect();
        admin.check(&["AUTH", "secret"], OK);
        let rule = format!("cert:{name}");
        admin.check(&["ACL", "SETUSER", "shop", "on", &rule, "~shop:*", "+@all"], OK);
        let ask = |name, commands: &str| {
            pki.connect(port, name).exchange(&format!("{commands}\r\nQUIT\r\n")).expect("replies")
        };
        for name in [None, Some("stranger")] {
            assert!(ask(name, "GET shop:1").starts_with("-NOAUTH"));
            assert!(ask(name, "AUTH shop anything").starts_with("-WRONGPASS"));
        }
        let replies = ask(Some("app"), "ACL WHOAMI\r\nGET shop:1\r\nGET other");
        let expected = if users == "off" { "-NOAUTH" } else { "$4\r\nshop\r\n$-1\r\n-NOPERM" };
        assert!(replies.starts_with(expected), "{replies}");
        admin.check(&["ACL", "SETUSER", "shop", "off"], OK);
        assert!(ask(Some("app"), "GET shop:1").starts_with("-NOAUTH"));
    }
}

#[test]
fn redis_rs_connects_with_and_without_a_certificate() {
    let pki = Pki::new();
    for (mode, name) in [("none", None), ("required", Some("app"))] {
        let (_node, port) = start(&pki, &[&format!("tls.clients={mode}")]);
        let url = format!("rediss://localhost:{port}");
        let client = ::redis::Client::build_with_tls(url, pki.for_redis_rs(name)).unwrap();
        let mut connection = client.get_connection().unwrap();
        assert_eq!(connection.incr("counter", 5), Ok(5));
    }
}

#[test]
fn wrong_protocols_are_logged() {
    let (pki, http) = (Pki::new(), free_port());
    let (node, port) = start(&pki, &[&format!("http.port={http}")]);
    let mut client = plain(port);
    client.check(&["PING"], "-ERR this port requires TLS\r\n");
    client.expect_end();
    node.logged("sent plain text to a TLS port");
    assert!(pki.connect(node.address().port(), None).exchange("PING\r\n").is_err());
    node.logged("sent a TLS handshake to a plain-text port");
    assert!(pki.connect(http, None).exchange("GET / HTTP/1.1\r\n\r\n").is_err());
    node.logged("sent a TLS handshake to the plain HTTP port");
}

#[test]
fn damaged_record_closes_only_its_connection() {
    let pki = Pki::new();
    let (_node, port) = start(&pki, &[]);
    for damaged in [[&b"\x17\x03\x03\x00\x20"[..], &[0; 32]].concat(), b"PING\r\n".to_vec()] {
        let mut client = pki.connect(port, None);
        client.check(&["PING"], PONG);
        client.0.sock.write_all(&damaged).expect("the node reads");
        let error = client.0.read(&mut [0]).expect_err("an alert").to_string();
        assert!(error.contains("received fatal alert"), "{error}");
    }
    pki.connect(port, None).check(&["PING"], PONG);
}

#[test]
fn stalled_handshakes_make_way_and_time_out() {
    let pki = Pki::new();
    let (node, port) = start(&pki, &[]);
    let mut silent = plain(port);
    let mut stalled: Vec<Client> = (0..HANDSHAKES_MAX + 8).map(|_| plain(port)).collect();
    stalled.iter_mut().for_each(|client| client.send(b"\x16\x03\x01"));
    pki.connect(port, None).check(&["PING"], PONG);
    silent.expect_end();
    stalled.iter_mut().for_each(Client::expect_end);
    node.logged("timeout while waiting for the TLS handshake");
}

#[test]
fn oversized_handshake_is_refused() {
    let pki = Pki::new();
    let (node, port) = start(&pki, &[]);
    let mut client = plain(port);
    // A hello that announces 60 KB, in records of 16 KB.
    let record = [&b"\x16\x03\x01\x40\x00\x01\x00\xf0\x00"[..], &[0; 16_380]].concat();
    client.send(record.repeat(2));
    node.logged("a handshake message is too long");
}

#[test]
fn full_node_replies_after_the_handshake() {
    let pki = Pki::new();
    let (_node, port) = start(&pki, &["server.max_clients=1"]);
    let mut first = pki.connect(port, None);
    first.check(&["PING"], PONG);
    let reply = pki.connect(port, None).exchange("PING\r\n").expect("a reply");
    assert_eq!(reply, "-ERR max number of clients reached\r\n");
}

#[test]
fn https_needs_no_client_certificate() {
    let (pki, http) = (Pki::new(), free_port());
    let sets = ["tls.enable_on=http", "tls.clients=required", &format!("http.port={http}")];
    let (node, _) = start(&pki, &sets);
    let mut client = plain(http);
    client.send("GET /health HTTP/1.1\r\n\r\n");
    assert!(client.rest().ends_with(b"This port requires HTTPS.\n"));
    node.logged("sent plain text to the HTTPS port");
    let page = metrics(&pki, http);
    for line in [
        "crabcache_certificate_expiry_timestamp_seconds{purpose=\"client\"} 3786912000\n",
        "crabcache_certificate_expiry_timestamp_seconds{purpose=\"ca\"} ",
        "crabcache_certificate_expiry_timestamp_seconds{purpose=\"issuer\"} ",
        "crabcache_connections_closed_total{reason=\"handshake\"} 1\n",
    ] {
        assert!(page.contains(line), "{line} is missing in {page}");
    }
    let logout = "POST /v1/logout HTTP/1.1\r\nCrab-Request: 1\r\nConnection: close\r\n\r\n";
    let response = pki.connect(http, None).exchange(logout).expect("a response");
    assert!(response.contains("SameSite=Strict; Secure\r\n"), "{response}");
}

#[test]
fn files_joined_without_a_line_break_keep_all_sections() {
    let (pki, other) = (Pki::new(), Pki::new());
    let joined = |first: Vec<u8>, second: Vec<u8>| [first.trim_ascii_end(), &second].concat();
    pki.write("both.crt", joined(other.read("ca.crt"), pki.read("ca.crt")));
    pki.write("server.pem", joined(pki.read("server.key"), pki.read("server.crt")));
    let files = [("ca", "both.crt"), ("cert", "server.pem"), ("key", "server.pem")];
    let [ca, cert, key] = files.map(|(key, file)| format!("tls.{key}={}", pki.path(file)));
    let (_node, port) = start(&pki, &[&ca, &cert, &key, "tls.clients=required"]);
    pki.connect(port, Some("app")).check(&["PING"], PONG);
}

#[test]
fn wrong_files_are_refused_with_file_and_reason() {
    let pki = Pki::new();
    pki.issue("old", 2020);
    pki.write("cut.crt", &pki.read("server.crt")[..100]);
    pki.write("reversed.crt", [pki.read("ca.crt"), pki.read("server.crt")].concat());
    pki.write("server.der", CertificateDer::from_pem_slice(&pki.read("server.crt")).unwrap());
    for (key, file, reason) in [
        ("cert", "missing.crt", "No such file"),
        ("cert", "server.key", "no certificate in PEM format"),
        ("cert", "cut.crt", "line 1: a PEM section is incomplete"),
        ("cert", "reversed.crt", "the chain is in the wrong order"),
        ("cert", "server.der", "this is a binary file"),
        ("cert", "old.crt", "the certificate has expired"),
        ("key", "server.crt", "no private key in PEM format"),
        ("key", "app.key", "the private key does not match"),
        ("ca", "app.key", "no certificate in PEM format"),
    ] {
        let mut sets = pki.settings();
        sets.extend(
            ["server.port=0", "tls.enable_on=main", "tls.clients=optional"].map(Into::into),
        );
        sets.push(format!("tls.{key}={}", pki.path(file)));
        let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
        command
            .args(["server", "--set", "data.dir="])
            .args(sets.iter().flat_map(|set| ["--set", set]))
            .env_clear();
        let output = command.output().expect("the binary runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success());
        assert!(error.contains(&format!("{}: {reason}", pki.path(file))), "{error}");
    }
}

/// Waits until new connections get the certificate that is in the file now.
fn until_presented(pki: &Pki, port: u16) {
    let expected = CertificateDer::from_pem_slice(&pki.read("server.crt")).expect("a certificate");
    eventually("the new certificate is presented", || {
        let mut client = pki.connect(port, None);
        client.check(&["PING"], PONG);
        client.server_certificate() == expected
    });
}

#[test]
fn rotation_under_load_drops_no_connection() {
    let pki = Pki::new();
    let (node, port) = start(&pki, &[]);
    let (is_done, batches) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut client = pki.connect(port, None);
                eventually("the last rotation", || {
                    client.send("PING\r\n".repeat(16));
                    client.expect(PONG.repeat(16));
                    batches.fetch_add(1, Ordering::Relaxed);
                    is_done.load(Ordering::Relaxed)
                });
            });
        }
        for year in 2091..2096 {
            let goal = batches.load(Ordering::Relaxed) + 20;
            eventually("the clients continue", || batches.load(Ordering::Relaxed) >= goal);
            pki.issue("server", year);
            node.signal("HUP");
            until_presented(&pki, port);
        }
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn invalid_pair_keeps_the_old_one_until_it_is_fixed() {
    let (pki, http) = (Pki::new(), free_port());
    let (node, port) = start(&pki, &["tls.enable_on=http", &format!("http.port={http}")]);
    let finding = |value: u8| {
        let line = format!("{{code=\"certificate_invalid\",level=\"attention\"}} {value}\n");
        eventually(&line, || metrics(&pki, http).contains(&line));
    };
    pki.write("server.key", pki.read("app.key"));
    node.signal("HUP");
    node.logged("server.key: the private key does not match");
    finding(1);
    until_presented(&pki, port);
    // Without a signal this time.
    pki.issue("server", 2091);
    finding(0);
    until_presented(&pki, port);
    assert_presented_on_https(&pki, http);
}

fn assert_presented_on_https(pki: &Pki, http: u16) {
    let mut client = pki.connect(http, None);
    client.send("GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n");
    client.expect("HTTP/1.1 ");
    let expected = CertificateDer::from_pem_slice(&pki.read("server.crt")).expect("a certificate");
    assert_eq!(client.server_certificate(), expected);
}

#[test]
fn core_dumps_are_disabled() {
    let node = Node::start(&[]);
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.process())).unwrap();
    let line = limits.lines().find_map(|line| line.strip_prefix("Max core file size"));
    assert!(line.unwrap().split_whitespace().eq(["0", "0", "bytes"]), "{limits}");
}
