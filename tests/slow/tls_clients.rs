//! redis-cli, redis-py and node-redis over TLS: as plain and as cluster clients, with and without a
//! client certificate. Those that are not installed say "not run".

use crate::examples::{run, works};
use testkit::certificates::Pki;
use testkit::nodes::Nodes;
use testkit::ports::free_port;
use testkit::{python, require, require_program};

/// Arguments: the port, the mode, the authority, and optionally a certificate and its key.
const REDIS_PY: &str = r#"
import sys, redis, redis.cluster
port, mode, ca, *identity = sys.argv[1:]
options = dict(zip(["ssl_certfile", "ssl_keyfile"], identity))
connect = redis.cluster.RedisCluster if mode == "cluster" else redis.Redis
client = connect(host="127.0.0.1", port=int(port), ssl=True, ssl_ca_certs=ca, **options)
for key in range(20):
    value = str(key).encode() * 50000
    assert client.set(f"py:{key}", value) and client.get(f"py:{key}") == value
print("done")
"#;

/// With the same arguments.
const NODE_REDIS: &str = r"
const redis = require('redis'), fs = require('fs'), assert = require('assert');
const [port, mode, ...files] = process.argv.slice(1);
const [ca, cert, key] = files.map(file => fs.readFileSync(file));
const socket = { tls: true, ca, cert, key }, host = '127.0.0.1';
const seed = { socket: { ...socket, host, port: Number(port) } };
const client = mode === 'cluster'
    ? redis.createCluster({ rootNodes: [seed], defaults: { socket } })
    : redis.createClient(seed);
client.connect().then(async () => {
    for (let key = 0; key < 20; key++) {
        const value = String(key).repeat(50000);
        await client.set(`js:${key}`, value);
        assert(await client.get(`js:${key}`) === value);
    }
    console.log('done');
    process.exit(0);
});
";

#[track_caller]
fn assert_prints(words: &[&str], expected: &str) {
    let output = run(words);
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expected, "{words:?}: {output:?}");
}

/// `files` are the authority, and optionally a certificate and its key.
fn use_clients(port: u16, mode: &str, files: &[&str]) {
    let port = port.to_string();
    let arguments = [&[&*port, mode], files].concat();
    if require_program("redis-cli") {
        let mut words = vec!["redis-cli", "--tls", "-p", &port];
        words.extend((mode == "cluster").then_some("-c"));
        let options = ["--cacert", "--cert", "--key"].into_iter().zip(files);
        words.extend(options.flat_map(|(option, file)| [option, *file]));
        for key in ["a", "b", "c", "d", "e", "f"] {
            assert_prints(&[&words[..], &["SET", key, mode]].concat(), "OK");
            assert_prints(&[&words[..], &["GET", key]].concat(), mode);
        }
    }
    if let Some(python) = python("redis.cluster") {
        assert_prints(&[&[&*python, "-c", REDIS_PY], &arguments[..]].concat(), "done");
    }
    if require("node-redis", works(&["node", "-e", "require('redis')"])) {
        assert_prints(&[&["node", "-e", NODE_REDIS], &arguments[..]].concat(), "done");
    }
}

#[test]
fn client_libraries_connect_over_tls() {
    let pki = Pki::new();
    let files = ["ca.crt", "app.crt", "app.key"].map(|file| pki.path(file));
    let files = files.each_ref().map(String::as_str);
    for (clients, files) in [("tls.clients=none", &files[..1]), ("tls.clients=required", &files)] {
        let mut nodes = Nodes::prepare(3, &[clients, "tls.enable_on=forward"], (0, ""));
        let ports = [(); 3].map(|()| free_port());
        for (number, port) in (1..).zip(ports) {
            let sets = [pki.settings(), vec![format!("tls.port={port}")]].concat();
            nodes.start_with_more(number, &sets);
        }
        nodes.until_well();
        nodes.steady_from_now();
        use_clients(ports[0], "cluster", files);
        use_clients(nodes.forward_port(1), "cluster", files);
        use_clients(nodes.forward_port(1), "plain", files);
    }
}

/// All handshakes must end within their time limit, on a thread with a low priority.
mod quiet {
    use crabcache::limits::connections::HANDSHAKES_MAX;
    use rustls::version::TLS13;
    use std::io::{ErrorKind, Read, Write};
    use testkit::certificates::{Pki, TlsClient};
    use testkit::{Node, eventually, ports};

    #[test]
    fn burst_of_connections_is_served() {
        let (pki, port) = (Pki::new(), ports::free_port());
        let settings = [pki.settings(), vec![format!("tls.port={port}")]].concat();
        let _node = Node::start(&Vec::from_iter(settings.iter().map(String::as_str)));
        let config = pki.config(&TLS13, None);
        let connect = |_| {
            let TlsClient(mut client) = TlsClient::new(port, config.clone());
            client.conn.write_tls(&mut client.sock).expect("the node reads the hello");
            client.conn.writer().write_all(b"PING\r\n").expect("a buffer");
            client.sock.set_nonblocking(true).expect("a socket");
            client
        };
        // Like redis-benchmark, the client sends all hellos before it reads any answer.
        let mut clients: Vec<_> = (0..HANDSHAKES_MAX + 20).map(connect).collect();
        eventually("all clients have their reply", || {
            clients.retain_mut(|client| match client.read(&mut [0; 7]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => true,
                result => {
                    assert_eq!(result.expect("a reply"), "+PONG\r\n".len());
                    false
                }
            });
            clients.is_empty()
        });
    }
}
