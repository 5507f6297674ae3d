//! Server-sent events in a real cluster: every client receives each message, or a gap.

use testkit::event_streams::{Response, get, open, post};
use testkit::eventually;
use testkit::nodes::{Nodes, answered};
use testkit::ports::free_port;

/// Enough for several nodes to be their primaries.
const CHANNELS: usize = 12;

/// Starts three nodes, and returns the `api.port` of each.
fn start() -> (Nodes, [u16; 3]) {
    let mut nodes = Nodes::prepare(3, &[], (0, ""));
    let ports = [(); 3].map(|()| free_port());
    for (number, port) in (1..).zip(ports) {
        nodes.start_with_more(number, &[format!("api.port={port}")]);
    }
    nodes.until_well();
    nodes.steady_from_now();
    (nodes, ports)
}

fn path(channel: usize) -> String {
    format!("/v1/channels/c{channel}/events")
}

fn primary_of_first_channel(nodes: &Nodes) -> u16 {
    let serves =
        |node: &u16| answered(&mut nodes.client(*node), &["EXISTS", "c0"]).starts_with(':');
    (1..=3).find(serves).expect("a primary")
}

/// Publishes a number on all channels.
fn publish(nodes: &Nodes, node: u16, number: usize) {
    let mut client = nodes.client(node);
    for channel in 0..CHANNELS {
        answered(&mut client, &["PUBLISH", &format!("c{channel}"), &number.to_string()]);
    }
}

#[test]
fn messages_ids_and_tickets_work_on_every_node() {
    let (nodes, ports) = start();
    for channel in 0..CHANNELS {
        let mut streams = ports.map(|port| open(port, &path(channel), ""));
        let first = streams[0].id.clone();
        for (node, port) in (1..).zip(ports) {
            let (status, reply) = post(port, &format!("/v1/channels/c{channel}"), "", b"posted");
            assert_eq!(status, 202, "{reply}");
            nodes.client(node).check(&["PUBLISH", &format!("c{channel}"), "published"], ":0\r\n");
            for stream in &mut streams {
                assert_eq!(stream.shown(), "posted");
                assert_eq!(reply["id"], stream.id);
                assert_eq!(stream.shown(), "published");
            }
        }
        let mut resumed = open(ports[1], &path(channel), &format!("Last-Event-ID: {first}\r\n"));
        assert_eq!([(); 6].map(|()| resumed.shown())[..], ["posted", "published"].repeat(3));
    }

    // The second node has never followed this channel.
    let id = post(ports[0], "/v1/channels/new", "", b"1").1["id"].clone();
    post(ports[2], "/v1/channels/new", "", b"2");
    let ticket = post(ports[0], "/v1/tickets", "", br#"{"channels":["new"]}"#).1["ticket"].clone();
    let [id, ticket] = [&id, &ticket].map(|text| text.as_str().expect("text"));
    let path = format!("/v1/channels/new/events?last={id}&ticket={ticket}");
    assert_eq!(open(ports[1], &path, "").shown(), "2");
    assert_eq!(ports.map(|port| get(port, &path, "").status), [401; 3]);

    let mut admin = nodes.client(1);
    answered(&mut admin, &["ACL", "SETUSER", "app", "on", ">secret", "&*", "+@all"]);
    let app = "Authorization: Basic YXBwOnNlY3JldA==\r\n";
    let streams = ports.map(|port| open(port, "/v1/channels/new/events", app));
    answered(&mut admin, &["ACL", "DELUSER", "app"]);
    assert_eq!(streams.map(|mut stream| stream.event()), [None, None, None]);
}

/// A client of a channel whose messages count from 0.
struct Listener {
    channel: usize,
    stream: Response,
    next: usize,
    gaps: usize,
    /// Whether a gap has followed the last message.
    has_gap: bool,
}

impl Listener {
    fn all(count: usize, ports: &[u16]) -> Vec<Listener> {
        let new = |index: usize| {
            let channel = index / ports.len() % CHANNELS;
            let stream = open(ports[index % ports.len()], &path(channel), "");
            Listener { channel, stream, next: 0, gaps: 0, has_gap: false }
        };
        (0..count).map(new).collect()
    }

    /// Reads one event, and reconnects as a browser would.
    fn read(&mut self, spare_port: u16) {
        let Some(event) = self.stream.event() else {
            let header = format!("Last-Event-ID: {}\r\n", self.stream.id);
            return self.stream = open(spare_port, &path(self.channel), &header);
        };
        if event.name == "gap" {
            return (self.gaps, self.has_gap) = (self.gaps + 1, true);
        }
        let number: usize = event.data.parse().expect("a number");
        let is_complete = number == self.next || (self.has_gap && number > self.next);
        assert!(is_complete, "c{}: {number} instead of {}", self.channel, self.next);
        (self.next, self.has_gap) = (number + 1, false);
    }
}

/// Waits until the slots of all channels have a primary that replies.
fn until_served(port: u16) {
    for channel in 0..CHANNELS {
        let same_slot = format!("/v1/channels/%7Bc{channel}%7D");
        eventually("a primary", || post(port, &same_slot, "", b"").0 == 202);
    }
}

#[test]
fn killed_node_causes_no_silent_loss() {
    let (mut nodes, ports) = start();
    let mut listeners = Listener::all(300, &ports);
    (0..20).for_each(|number| publish(&nodes, 1, number));
    nodes.kill(3);
    (20..40).for_each(|number| publish(&nodes, 1, number));
    until_served(ports[0]);
    (40..60).for_each(|number| publish(&nodes, 1, number));
    for listener in &mut listeners {
        // The killed node may have acknowledged a PUBLISH, so every client must get a gap.
        while listener.gaps == 0 || (listener.next < 60 && !listener.has_gap) {
            listener.read(ports[1]);
        }
    }
    // All streams recover.
    let mut number = 60;
    for listener in &mut listeners {
        while listener.next <= 60 {
            if listener.has_gap || number == 60 {
                publish(&nodes, 1, number);
                number += 1;
            }
            listener.read(ports[1]);
        }
    }
}

#[test]
fn moved_slots_cause_no_silent_loss() {
    let (nodes, ports) = start();
    let mut listeners = Listener::all(3 * CHANNELS, &ports);
    publish(&nodes, 1, 0);
    nodes.hurry();
    nodes.operate(1, &["drain", &primary_of_first_channel(&nodes).to_string()]);
    let mut number = 1;
    eventually("a gap in a channel that has moved", || {
        publish(&nodes, 1, number);
        number += 1;
        for listener in &mut listeners {
            while listener.next < number && !listener.has_gap {
                listener.read(ports[1]);
            }
        }
        listeners.iter().any(|listener| listener.gaps > 0)
    });
}

#[test]
fn messages_dropped_between_nodes_cause_a_gap() {
    let (nodes, ports) = start();
    let paused = primary_of_first_channel(&nodes);
    let port = ports[usize::from(paused % 3)];
    let mut listeners = Listener::all(CHANNELS, &[port]);
    nodes.pause(paused);
    // More than the queue for the paused node holds.
    let (mut client, filler) = (nodes.client(paused % 3 + 1), "x".repeat(1 << 20));
    (0..100).for_each(|_| client.check(&["PUBLISH", "filler", &filler], ":0\r\n"));
    for channel in 0..CHANNELS {
        client.check(&["PUBLISH", &format!("c{channel}"), "0"], ":0\r\n");
    }
    nodes.signal(paused, "CONT");
    listeners.iter_mut().for_each(|listener| listener.read(port));
}
