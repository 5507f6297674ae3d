//! A cluster before the previous release is refused on either side of the link. These tests imitate
//! one by leaving out what such a release does not know.

use super::pair::{EAST, Pair, STATUS_WEST, WEST, single};
use super::{DISCARD_WEST, PREVIEW};
use cluster::features::OLDEST_PEER_PROTOCOL;
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::thread;
use testkit::nodes::answered;
use testkit::{eventually, ports};

/// Passes requests on, with another word in place of the option SUMMARY.
fn hide_summary(mut client: &TcpStream, mut node: &TcpStream) -> io::Result<()> {
    let mut buffer = [0; 4096];
    while let length @ 1.. = client.read(&mut buffer)? {
        let request = String::from_utf8_lossy(&buffer[..length]);
        node.write_all(request.replace("SUMMARY", "UNKNOWN").as_bytes())?;
    }
    Ok(())
}

/// Returns a port on which the node with this client port seems to ignore the option SUMMARY.
fn start_older_node(node_port: u16) -> u16 {
    let port = ports::free_port();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a port");
    let relay = move |client: TcpStream| {
        let node = TcpStream::connect((Ipv4Addr::LOCALHOST, node_port))?;
        thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &node, &mut &client));
            let result = hide_summary(&client, &node);
            node.shutdown(Shutdown::Both).and(result)
        })
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(client));
        }
    });
    port
}

#[test]
fn active_cluster_that_is_too_old_is_not_followed_until_its_upgrade() {
    const UPGRADE: &str = "Either upgrade all nodes of that cluster to 0.1.2 first";
    let mut pair = Pair::following(single(&[]), single(&[]));
    pair.regions[WEST].nodes.stop(1);
    pair.regions[EAST].connect().run(["SET key value"]);
    let peer =
        format!("standby.peer=127.0.0.1:{}", start_older_node(pair.regions[EAST].nodes.port(1)));
    pair.start_node(WEST, 1, &[peer, "standby.tls=false".into(), "standby.cacert=".into()]);
    pair.regions[WEST].nodes.until_well();
    eventually("the refusal in the status", || {
        pair.regions[WEST].status()["error"].as_str().is_some_and(|it| it.contains(UPGRADE))
    });
    eventually("the refusal in the log", || pair.regions[WEST].nodes.said(1).contains(UPGRADE));
    for line in [STATUS_WEST, DISCARD_WEST, "crabcache standby switchover -a west:7001"] {
        pair.refuses(line, UPGRADE);
    }
    pair.refuses(PREVIEW, "the other cluster responds and is active");
    assert_eq!(answered(&mut pair.regions[WEST].nodes.plain(1), &["EXISTS", "key"]), ":0");

    pair.regions[WEST].nodes.stop(1);
    pair.start_node(WEST, 1, &[]);
    pair.assert_equal(WEST);
}

#[test]
fn standby_that_is_too_old_gets_no_records() {
    let pair = Pair::following(single(&[]), single(&[]));
    let state = pair.regions[WEST].nodes.client(1).text(&["STANDBY", "STATE", "1", ""]);
    let silent = serde_json::from_str::<Value>(&state).expect("JSON")["side"].take();
    let mut unfinished = silent.clone();
    unfinished["protocol"] = (OLDEST_PEER_PROTOCOL - 1).into();
    for reader in [silent, unfinished] {
        let words = ["STANDBY", "READ", "1", &reader.to_string(), ""];
        let reply = answered(&mut pair.regions[EAST].nodes.client(1), &words);
        assert!(reply.starts_with("-ERR") && reply.contains("all its nodes to 0.1.2"), "{reply}");
    }
}
