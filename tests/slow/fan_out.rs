//! A burst of messages reaches thousands of subscribers, through every kind of port.

use std::io::Read;
use testkit::certificates::Pki;
use testkit::event_streams::open;
use testkit::ports::free_port;
use testkit::{Client, Node, raise_descriptor_limit, resp};

/// On a slow machine, the last subscribers begin to read only after the default write timeout.
const SETTINGS: [&str; 2] = ["memory.max_memory=256MiB", "server.write_timeout=0s"];
const SUBSCRIBED: &str = "*3\r\n$9\r\nsubscribe\r\n$4\r\nroom\r\n:1\r\n";

/// A hundred different messages of 8 kB.
fn burst() -> Vec<String> {
    (0..100).map(|i| format!("{i:08}").repeat(1000)).collect()
}

fn publish(client: &mut Client) {
    client.send_all(&burst().iter().map(|text| ["PUBLISH", "room", text]).collect::<Vec<_>>());
    client.skip(100);
}

/// Has each subscriber read the burst, one after the other, so most of them have to wait for long.
fn expect_burst(subscribers: &mut [Box<dyn Read>]) {
    let expected =
        burst().iter().flat_map(|text| resp(&["message", "room", text])).collect::<Vec<_>>();
    let mut received = vec![0; expected.len()];
    for (i, subscriber) in subscribers.iter_mut().enumerate() {
        subscriber
            .read_exact(&mut received)
            .unwrap_or_else(|error| panic!("subscriber {i}: {error}"));
        assert!(received == expected, "subscriber {i}");
    }
}

fn subscribe(mut client: Client) -> Box<dyn Read> {
    client.check(&["SUBSCRIBE", "room"], SUBSCRIBED);
    Box::new(client.stream().try_clone().expect("a socket"))
}

#[test]
fn burst_reaches_subscribers_with_tls_unix_sockets_and_event_streams() {
    assert!(raise_descriptor_limit(12_000) >= 12_000);
    let (pki, tls, api) = (Pki::new(), free_port(), free_port());
    let path = pki.path("node.sock");
    let own = [
        format!("tls.port={tls}"),
        format!("api.port={api}"),
        format!("server.unix_socket={path}"),
    ];
    let sets = [pki.settings(), own.to_vec(), SETTINGS.map(String::from).to_vec()].concat();
    let node = Node::start(&sets.iter().map(String::as_str).collect::<Vec<_>>());
    // The buffer of a Unix socket takes only a part of the burst.
    let mut subscribers: Vec<_> =
        (0..2000).map(|_| subscribe(Client::connect_unix(path.as_ref()))).collect();
    for _ in 0..50 {
        let mut client = pki.connect(tls, None);
        client.check(&["SUBSCRIBE", "room"], SUBSCRIBED);
        subscribers.push(Box::new(client.0));
    }
    let mut streams: Vec<_> = (0..20).map(|_| open(api, "/v1/channels/room/events", "")).collect();
    let mut publisher = node.connect();
    publish(&mut publisher);
    for text in burst() {
        streams.iter_mut().for_each(|stream| assert!(stream.shown() == text));
    }
    let bytes = publisher.info("mem_messages");
    assert!((100_000..4_000_000).contains(&bytes), "{bytes} bytes of unread messages");
    expect_burst(&mut subscribers);
}

/// The sockets of so many subscribers take much of the kernel's memory for TCP.
mod quiet {
    use super::{SETTINGS, expect_burst, publish, subscribe};
    use testkit::nodes::Nodes;
    use testkit::{Client, Slots, eventually, raise_descriptor_limit};

    #[test]
    fn burst_reaches_five_thousand_subscribers_of_a_cluster_node() {
        let _slots = Slots::all();
        assert!(raise_descriptor_limit(12_000) >= 12_000);
        let nodes = Nodes::start(3, &SETTINGS);
        let ports = [nodes.port(1), nodes.forward_port(1), nodes.standalone_port(1)];
        let ports = ports.into_iter().cycle().take(5000);
        let mut subscribers: Vec<_> = ports.map(Client::connect).map(subscribe).collect();
        // The messages of another node are delivered by another thread.
        publish(&mut nodes.plain(2));
        expect_burst(&mut subscribers);
        assert_eq!(nodes.client(1).info("client_output_buffer_limit_disconnections"), 0);
        eventually("no unread messages", || nodes.client(1).info("mem_messages") == 0);
    }
}
