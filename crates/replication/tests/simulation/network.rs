//! Datagrams, connections and ordered streams between processes, with faults for each port and
//! direction.

use super::world::World;
use bytes::Bytes;
use cluster::message::Message;
use cluster::node::NodeId;
use cluster::time::Millis;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

/// A connection ends when nothing has come through for this long.
const IDLE_MS: u64 = 2_000;
/// A stream needs about this many packets in a row to make progress.
const WINDOW_PACKETS: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Control,
    Data,
}

/// A fault of the packets from one node to a port of another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loss {
    pub(crate) percent: u64,
    pub(crate) until: Millis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    Records,
    Resync,
}

#[derive(Default)]
struct Pipe {
    sent: VecDeque<Bytes>,
    /// The messages on their way, and when each may arrive.
    in_flight: VecDeque<(Millis, Bytes)>,
    queued_bytes: usize,
    arrived: VecDeque<Bytes>,
    is_finished: bool,
    is_broken: bool,
}

/// The sending end of a stream. Dropping it ends the stream after its last message.
pub(crate) struct Stream(Rc<RefCell<Pipe>>);

/// The receiving end of a stream. Dropping it breaks the stream.
pub(crate) struct Receiver(Rc<RefCell<Pipe>>);

impl Stream {
    pub(crate) fn send(&self, message: Bytes) -> bool {
        let mut pipe = self.0.borrow_mut();
        pipe.queued_bytes += message.len();
        pipe.sent.push_back(message);
        !pipe.is_broken
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.0.borrow().queued_bytes
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.0.borrow_mut().is_finished = true;
    }
}

impl Receiver {
    pub(crate) fn next(&self) -> Option<Bytes> {
        self.0.borrow_mut().arrived.pop_front()
    }

    pub(crate) fn has_ended(&self) -> bool {
        let pipe = self.0.borrow();
        pipe.arrived.is_empty() && (pipe.is_broken || pipe.is_finished && pipe.queued_bytes == 0)
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.0.borrow_mut().is_broken = true;
    }
}

pub(crate) enum Datagram {
    Control(Vec<u8>),
    Probe,
    ProbeReply,
}

#[derive(Default)]
struct Connection {
    is_up: bool,
    changes_at: Option<Millis>,
}

#[derive(Default)]
pub(crate) struct Network {
    pub(crate) losses: BTreeMap<(NodeId, NodeId, Port), Loss>,
    connections: BTreeMap<(NodeId, NodeId), Connection>,
    streams: Vec<(NodeId, NodeId, Rc<RefCell<Pipe>>)>,
    datagrams: Vec<(Millis, NodeId, NodeId, Datagram)>,
}

impl Network {
    /// The loss of a link in its worse direction.
    pub(crate) fn loss(&self, a: NodeId, b: NodeId, port: Port) -> u64 {
        self.loss_from(a, b, port).max(self.loss_from(b, a, port))
    }

    fn loss_from(&self, from: NodeId, to: NodeId, port: Port) -> u64 {
        self.losses.get(&(from, to, port)).map_or(0, |loss| loss.percent)
    }

    /// Whether requests and their replies get through in a useful time.
    pub(crate) fn works(&self, a: NodeId, b: NodeId, port: Port) -> bool {
        self.loss(a, b, port) < 50
    }

    pub(crate) fn is_connected(&self, a: NodeId, b: NodeId) -> bool {
        self.connections.get(&(a.min(b), a.max(b))).is_some_and(|it| it.is_up)
    }

    pub(crate) fn open(&mut self, from: NodeId, to: NodeId) -> (Stream, Receiver) {
        let pipe = Rc::<RefCell<Pipe>>::default();
        self.streams.push((from, to, pipe.clone()));
        (Stream(pipe.clone()), Receiver(pipe))
    }
}

impl World {
    fn delay(&mut self) -> Millis {
        let delay_ms = 1 + self.below(8) + if self.chance(3) { self.below(150) } else { 0 };
        self.now.after(delay_ms)
    }

    pub(crate) fn send_datagram(&mut self, from: NodeId, to: NodeId, datagram: Datagram) {
        let port = if let Datagram::Control(_) = datagram { Port::Control } else { Port::Data };
        let has_path = port == Port::Control || self.network.is_connected(from, to);
        if has_path && !self.chance(self.network.loss_from(from, to, port).max(2)) {
            let at = self.delay();
            self.network.datagrams.push((at, from, to, datagram));
        }
    }

    pub(crate) fn step_network(&mut self) {
        let now = self.now;
        self.network.losses.retain(|_, loss| loss.until > now);
        let ids = self.ids();
        for (index, &a) in ids.iter().enumerate() {
            ids[index + 1..].iter().for_each(|&b| self.step_connection(a, b));
        }
        let due: Vec<_> = self.network.datagrams.extract_if(.., |(at, ..)| *at <= now).collect();
        for (_, from, to, datagram) in due {
            let Some(process) = self.running_mut(to) else { continue };
            match datagram {
                Datagram::Control(bytes) => process.hear(Message::decode(&bytes).unwrap(), now),
                Datagram::Probe => self.send_datagram(to, from, Datagram::ProbeReply),
                Datagram::ProbeReply => *process.probe_replies.entry(from).or_default() += 1,
            }
        }
        let mut streams = std::mem::take(&mut self.network.streams);
        streams.retain(|(from, to, pipe)| self.step_stream(*from, *to, &mut pipe.borrow_mut()));
        self.network.streams = streams;
    }

    /// Returns whether the stream continues.
    fn step_stream(&mut self, from: NodeId, to: NodeId, pipe: &mut Pipe) -> bool {
        if !pipe.sent.is_empty() {
            let at = self.delay();
            pipe.in_flight.extend(pipe.sent.drain(..).map(|message| (at, message)));
        }
        let loss = self.network.loss(from, to, Port::Data);
        if self.runs(to) && (loss == 0 || (0..WINDOW_PACKETS).all(|_| !self.chance(loss))) {
            while let Some((_, message)) = pipe.in_flight.pop_front_if(|(at, _)| *at <= self.now) {
                pipe.queued_bytes -= message.len();
                pipe.arrived.push_back(message);
            }
        }
        !(pipe.is_broken || pipe.is_finished && pipe.queued_bytes == 0)
    }

    fn step_connection(&mut self, a: NodeId, b: NodeId) {
        let works = self.network.loss(a, b, Port::Data) < 100 && self.runs(a) && self.runs(b);
        if self.network.is_connected(a, b) == works {
            self.network.connections.entry((a, b)).or_default().changes_at = None;
            return;
        }
        let wait_ms = if works { 50 + self.below(100) } else { IDLE_MS };
        let connection = self.network.connections.entry((a, b)).or_default();
        if self.now >= *connection.changes_at.get_or_insert(self.now.after(wait_ms)) {
            match works {
                true => *connection = Connection { is_up: true, changes_at: None },
                false => self.disconnect(a, b),
            }
        }
    }

    pub(crate) fn disconnect(&mut self, a: NodeId, b: NodeId) {
        if self.network.connections.remove(&(a.min(b), a.max(b))).is_none_or(|it| !it.is_up) {
            return;
        }
        let ends = |(from, to, _): &mut (_, _, _)| [(a, b), (b, a)].contains(&(*from, *to));
        for (_, _, pipe) in self.network.streams.extract_if(.., ends) {
            let mut pipe = pipe.borrow_mut();
            (pipe.is_broken, pipe.arrived) = (true, VecDeque::new());
        }
        for (node, other) in [(a, b), (b, a)] {
            self.processes.entry(node).and_modify(|it| it.data.lost.push(other));
        }
    }
}
