//! The streams between two nodes. Records start on the stream of messages, and then move between
//! streams of their own, which stall, fill up and break independently.

use super::node::Packet;
use super::world::{World, id};
use crate::replication::Flows;
use std::collections::VecDeque;

const MESSAGES: usize = 0;
const RESYNCS: usize = 1;
const LANES: [usize; 2] = [2, 3];
/// No records are selected for a stream that holds this many packets.
const PACKETS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Stream {
    /// Each packet with the time of its arrival.
    pub(super) packets: VecDeque<(u64, Packet)>,
    pub(super) stalls_until: u64,
}

/// One direction of a connection.
#[derive(Default)]
pub(super) struct Route {
    pub(super) is_open: bool,
    pub(super) streams: [Stream; 4],
    /// The stream that takes new records.
    records: usize,
    pub(super) blocked_until: u64,
}

impl Route {
    pub(super) fn push(&mut self, at: u64, packet: Packet) {
        let stream = match packet {
            Packet::Message(_) => MESSAGES,
            Packet::Records(_) => self.records,
            Packet::ResyncBegin(_) | Packet::ResyncEnd(..) => RESYNCS,
        };
        self.streams[stream].packets.extend(self.is_open.then_some((at, packet)));
    }

    pub(super) fn takes_records(&self) -> bool {
        self.streams[self.records].packets.len() < PACKETS_MAX
    }

    /// Stalls either the records or the other messages.
    pub(super) fn stall(&mut self, records: bool, until: u64) {
        self.streams[if records { self.records } else { MESSAGES }].stalls_until = until;
    }
}

impl World {
    /// Moves the records to another stream. Unless the old one `breaks`, it delivers what it holds.
    pub(super) fn move_flow(&mut self, from: usize, to: usize, breaks: bool) {
        let (now, is_chaotic) = (self.nodes[from].clock(self.now), self.is_chaotic());
        let Some(process) = &mut self.nodes[from].process else { return };
        if !(process.core.can_rewind(id(to)) || breaks && is_chaotic) {
            return;
        }
        let route = &mut self.routes[from][to];
        if breaks && route.records != MESSAGES {
            route.streams[route.records] = Stream::default();
        }
        route.records = LANES[usize::from(route.records == LANES[0])];
        process.core.rewind(id(to), Flows::ALL, now);
    }
}
