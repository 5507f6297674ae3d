//! Channels on lanes. No worker drives them here, so the standby thread does.

use crate::peer_world::{ECHO, Node, any_port, id, run};
use bytes::Bytes;
use crabcache_common::security::{Authority, Identity};
use crabcache_control::limits::lanes::{CHANNEL_WINDOW_BYTES, CHANNELS_MAX};
use crabcache_control::peer::{Channel, ChannelHandler, Driver, EndpointOptions, PeerError};
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

const KIND: u8 = 9;

#[derive(Default)]
struct Events(Notify);

impl ChannelHandler for Events {
    fn on_event(&self, _: &Channel, _: Driver) {
        self.0.notify_one();
    }
}

/// One end of a channel. It looks only after events, so a missing event fails the test.
struct End(Channel, Arc<Events>);

impl End {
    async fn next(&self) -> Result<Bytes, PeerError> {
        loop {
            match self.0.next()? {
                Some(message) => return Ok(message),
                None => self.1.0.notified().await,
            }
        }
    }
}

struct Pair {
    client: Node,
    server: Node,
    accepted: mpsc::UnboundedReceiver<End>,
}

fn identities() -> [Identity; 2] {
    let authority = Authority::new().expect("an authority");
    [1, 2].map(|number| authority.identity(id(number)).expect("an identity"))
}

impl Pair {
    async fn new(lanes: [usize; 2], steering: bool) -> Pair {
        let identities = identities();
        let [client, server] = [0, 1].map(|i| {
            Node::with(&identities[i], &EndpointOptions { lanes: lanes[i], steering, ..any_port() })
        });
        client.knows(&[&server]);
        server.knows(&[&client]);
        client.call(&server, ECHO, b"").await.expect("a connection");
        Pair { client, accepted: listen(&server), server }
    }

    async fn connect(&mut self, lane: usize) -> (End, End) {
        (open(&self.client, lane, KIND), self.accepted.recv().await.expect("a channel"))
    }
}

fn listen(node: &Node) -> mpsc::UnboundedReceiver<End> {
    let (accept, accepted) = mpsc::unbounded_channel();
    let listener = move |channel: &Channel| -> Arc<dyn ChannelHandler> {
        let events = Arc::<Events>::default();
        let _ = accept.send(End(channel.clone(), events.clone()));
        events
    };
    node.endpoint.lanes().expect("lanes").listen(KIND, Box::new(listener));
    accepted
}

fn open(node: &Node, lane: usize, kind: u8) -> End {
    let events = Arc::<Events>::default();
    End(
        node.endpoint
            .lanes()
            .expect("lanes")
            .open(lane, id(2), kind, events.clone())
            .expect("a channel"),
        events,
    )
}

#[test]
fn nodes_with_any_number_of_lanes_share_one_port_with_calls() {
    for (lanes, steering) in [([4, 3], true), ([1, 4], true), ([3, 1], true), ([3, 2], false)] {
        run(async {
            let mut pair = Pair::new(lanes, steering).await;
            for lane in 0..lanes[0] {
                let (client, server) = pair.connect(lane).await;
                assert_eq!((server.0.node(), server.0.lane()), (id(1), (lane + 1) % lanes[1]));
                for len in [0, 1, 5000, 300_000] {
                    let message: Bytes = (0..len).map(|i| (i % 251) as u8).collect();
                    client.0.send(&[&message[..len / 2], &message[len / 2..]]).unwrap();
                    server.0.send_shared(&[server.next().await.unwrap()]).unwrap();
                    assert!(client.next().await.unwrap() == message);
                }
                assert_eq!(pair.client.call(&pair.server, ECHO, b"call").await.unwrap(), "call");
            }
            assert!(UdpSocket::bind(pair.server.address()).is_err());
        });
    }
}

#[test]
fn an_unread_channel_stops_only_its_own_sender() {
    run(async {
        let mut pair = Pair::new([1, 1], true).await;
        let ((bulk, unread), (client, server)) = (pair.connect(0).await, pair.connect(0).await);
        let window = CHANNEL_WINDOW_BYTES as usize;
        bulk.0.send_shared(&[vec![7; 3 * window].into()]).unwrap();
        for _ in 0..100 {
            client.0.send(&[b"short"]).unwrap();
            assert_eq!(server.next().await.unwrap(), "short");
        }
        assert!(bulk.0.queued_bytes() >= 2 * window && !bulk.0.is_ready(window));
        let drained = async {
            while bulk.0.queued_bytes() > window {
                bulk.1.0.notified().await;
            }
        };
        assert_eq!(tokio::join!(unread.next(), drained).0.unwrap().len(), 3 * window);
    });
}

#[test]
fn a_long_message_that_has_arrived_is_read_in_steps() {
    run(async {
        let mut pair = Pair::new([1, 1], true).await;
        let ((bulk, unread), (client, server)) = (pair.connect(0).await, pair.connect(0).await);
        let message: Bytes = (0..CHANNEL_WINDOW_BYTES / 2).map(|i| (i % 251) as u8).collect();
        // The second channel sends only once the first has sent everything.
        bulk.0.set_priority(1);
        bulk.0.send_shared(std::slice::from_ref(&message)).unwrap();
        client.0.send(&[b"short"]).unwrap();
        assert_eq!(server.next().await.unwrap(), "short");
        assert!(unread.0.next().unwrap().is_none());
        assert!(unread.next().await.unwrap() == message);
    });
}

#[test]
fn a_sender_stops_waiting_for_space_when_the_receiver_closes() {
    run(async {
        let mut pair = Pair::new([1, 1], true).await;
        let (sender, receiver) = pair.connect(0).await;
        sender.0.send_shared(&[vec![7; 3 * CHANNEL_WINDOW_BYTES as usize].into()]).unwrap();
        assert!(sender.0.queued_bytes() > 0);
        receiver.0.close();
        while sender.0.queued_bytes() > 0 {
            sender.1.0.notified().await;
        }
        assert!(sender.next().await.is_err());
    });
}

#[test]
fn closed_and_refused_channels_free_their_streams() {
    run(async {
        let mut pair = Pair::new([1, 1], true).await;
        for round in 0..3 * CHANNELS_MAX {
            let ends = <[End; 2]>::from(pair.connect(0).await);
            let (closing, other) = (&ends[round as usize % 2], &ends[1 - round as usize % 2]);
            closing.0.close();
            assert!(other.next().await.is_err() && closing.0.send(&[b"late"]).is_err());
            assert!(open(&pair.client, 0, KIND + 1).next().await.is_err());
        }
    });
}

#[test]
fn the_last_messages_of_a_node_that_stops_are_delivered() {
    run(async {
        let mut pair = Pair::new([2, 2], true).await;
        let (client, server) = pair.connect(1).await;
        server.0.send(&[b"last"]).unwrap();
        let closed = async {
            while client.0.is_connected() {
                client.1.0.notified().await;
            }
            (client.next().await, client.next().await)
        };
        let (last, end) = tokio::join!(pair.server.endpoint.close(), closed).1;
        assert!(last.unwrap() == "last" && end.is_err());
    });
}

#[test]
fn a_removed_node_loses_its_channels_and_gets_no_new_one() {
    run(async {
        let mut pair = Pair::new([2, 2], true).await;
        let (client, _server) = pair.connect(0).await;
        pair.server.refused.lock().unwrap().push(id(1));
        assert!(open(&pair.client, 1, KIND).next().await.is_err());
        assert!(pair.accepted.is_empty() && client.0.is_connected());
        pair.server.knows(&[]);
        assert!(client.next().await.is_err());
    });
}

/// A relay cuts the first server off as a crash would, and then passes packets to the second.
#[test]
fn a_silent_node_stalls_its_channels_and_a_restart_resets_them() {
    run(async {
        let [one, two] = identities();
        let node = |identity, lanes| Node::with(identity, &EndpointOptions { lanes, ..any_port() });
        let (client, first, second) = (node(&one, 2), node(&two, 3), node(&two, 2));
        let relay = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.endpoint.set_peers(vec![(id(2), relay.local_addr().unwrap().to_string())]);
        let (route, server) = tokio::sync::watch::channel(Some(first.endpoint.local_address()));
        let client_address = client.endpoint.local_address();
        tokio::spawn(async move {
            let mut packet = vec![0; 65_536];
            while let Ok((len, from)) = relay.recv_from(&mut packet).await {
                let Some(server) = *server.borrow() else { continue };
                if from == client_address || from == server {
                    let to = if from == server { client_address } else { server };
                    let _ = relay.send_to(&packet[..len], to).await;
                }
            }
        });
        client.call(&first, ECHO, b"").await.unwrap();
        let mut accepted = listen(&first);
        let end = open(&client, 1, KIND);
        accepted.recv().await.unwrap().0.send(&[b"hello"]).unwrap();
        assert_eq!(end.next().await.unwrap(), "hello");
        route.send_replace(None);
        while end.0.is_ready(usize::MAX) {
            end.0.send(&[&[0; 100]]).unwrap();
            end.0.wake_after(Duration::from_millis(5));
            end.1.0.notified().await;
        }
        assert!(end.0.is_connected());
        route.send_replace(Some(second.endpoint.local_address()));
        assert_eq!(end.next().await, Err(PeerError::Lost("reset by peer".into())));
    });
}
