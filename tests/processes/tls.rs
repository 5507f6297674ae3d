//! TLS on every port of a real cluster, and the renewal of node certificates.

use redis::Commands;
use redis::cluster::ClusterClientBuilder;
use std::process::Command;
use testkit::certificates::Pki;
use testkit::nodes::{Nodes, check_answered, may_try_again};
use testkit::ports::free_port;
use testkit::{crabcache, eventually};

/// Starts three nodes, and returns the `tls.port` of each.
fn start(pki: &Pki, sets: &[&str]) -> (Nodes, [u16; 3]) {
    let mut nodes = Nodes::prepare(3, sets, (0, ""));
    let ports = [(); 3].map(|()| free_port());
    for (number, port) in (1..).zip(ports) {
        nodes.start_with_more(number, &[pki.settings(), vec![format!("tls.port={port}")]].concat());
    }
    nodes.until_well();
    nodes.steady_from_now();
    (nodes, ports)
}

/// Sends inline commands over a new TLS connection, and returns the replies.
fn ask(pki: &Pki, port: u16, commands: &str) -> String {
    pki.connect(port, None).exchange(&format!("{commands}\r\nQUIT\r\n")).unwrap_or_default()
}

#[test]
fn tls_clients_get_tls_addresses() {
    let pki = Pki::new();
    let sets = ["tls.enable_on=forward,standalone,sentinel", "tls.clients=optional"];
    let (nodes, ports) = start(&pki, &sets);
    for command in ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES"] {
        let reply = ask(&pki, ports[0], command);
        let names =
            |port: u16| ["\r", "@"].iter().any(|end| reply.contains(&format!(":{port}{end}")));
        assert!(ports.into_iter().all(names), "{reply}");
        assert!(!(1..=3).any(|number| names(nodes.port(number))), "{reply}");
        assert_eq!(reply.contains("tls-port"), command == "CLUSTER SHARDS");
    }
    let plain = nodes.client(1).text(&["CLUSTER", "NODES"]);
    assert!(!ports.iter().any(|port| plain.contains(&format!(":{port}@"))), "{plain}");

    let reads: Vec<String> = (0..40).map(|key| format!("GET {key}")).collect();
    let replies = ask(&pki, ports[0], &reads.join("\r\n"));
    let moved: Vec<&str> = replies.lines().filter(|line| line.starts_with("-MOVED")).collect();
    let is_tls = |line: &&str| ports.iter().any(|port| line.ends_with(&format!(":{port}")));
    assert!(!moved.is_empty() && moved.iter().all(is_tls), "{replies}");

    for name in [None, Some("app")] {
        let seed = format!("rediss://127.0.0.1:{}", ports[0]);
        let client = ClusterClientBuilder::new([seed]).certs(pki.for_redis_rs(name)).build();
        let mut connection = client.unwrap().get_connection().unwrap();
        for key in 0..40 {
            assert_eq!(connection.set(key, key), Ok(()));
            assert_eq!(connection.get(key), Ok(key));
        }
    }
    let forwarded = ask(&pki, nodes.forward_port(2), "MGET 1 2 3");
    assert_eq!(forwarded, "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n+OK\r\n");

    eventually("a primary that accepts writes", || {
        let reply = ask(&pki, nodes.sentinel_port(1), "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
        let port = reply.lines().nth(4).and_then(|port| port.parse().ok());
        port.is_some_and(|port| ask(&pki, port, "SET job 1") == "+OK\r\n+OK\r\n")
    });
}

#[test]
fn renewed_node_certificate_is_accepted_without_a_restart() {
    let mut nodes = Nodes::steady();
    let series = "crabcache_certificate_expiry_timestamp_seconds{purpose=\"node\"}";
    let expiry = |nodes: &Nodes| nodes.metric(1, series);
    let before = expiry(&nodes);
    // Validity has a resolution of a second.
    eventually("a certificate that expires later", || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_crabcache"));
        command.args(["cluster", "ca", "issue", "--renew", "--node", "1"]);
        command.arg("--dir").arg(nodes.authority()).arg("--out").arg(nodes.folder(1));
        let output = command.output().expect("the binary runs");
        assert!(output.status.success(), "{output:?}");
        nodes.signal(1, "HUP");
        expiry(&nodes) > before
    });
    // The restarted node sees only the new certificate, and the third one still the old one.
    nodes.stop(2);
    nodes.start_one(2);
    nodes.until_well();
    for key in 0..40 {
        check_answered(&mut nodes.plain(1), &["SET", &key.to_string(), "1"], "+OK\r\n");
    }
    assert!(!nodes.said(1).contains("cannot reload"), "{}", nodes.said(1));
}

#[test]
fn our_commands_avoid_proxy_listeners() {
    let pki = Pki::new();
    // It is registered before `tls.port`.
    let sets = [
        "server.listeners=balanced 127.0.0.1:0 tls proxy",
        "guard.trusted_proxies=10.0.5.0/24",
        "server.protected=false",
    ];
    let (nodes, ports) = start(&pki, &sets);
    nodes.hurry();
    let listener = &nodes.status(1).expect("a status")["nodes"][2]["clients"][2];
    assert!(listener["listener"] == "balanced+tls" && listener["proxy"] == true, "{listener}");
    // `remove` connects to the node to count its clients.
    let url = format!("rediss://127.0.0.1:{}", ports[0]);
    let words = ["cluster", "remove", "3", "-a", &url, "--cacert", &pki.path("ca.crt")];
    eventually("the removal", || {
        let output = crabcache(&words).output().expect("the binary runs");
        assert!(output.status.success() || may_try_again(&output), "{output:?}");
        output.status.success()
    });
    let none_refused = "crabcache_connections_closed_total{reason=\"address\"} 0\n";
    assert!(nodes.page(3, "/metrics").contains(none_refused));
}
