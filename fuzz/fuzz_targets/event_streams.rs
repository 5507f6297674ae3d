//! Any bytes as a call about event streams, its reply, an event ID or a ticket: they are rejected,
//! or the value round-trips.

#![no_main]

use crabcache::messages::streams::{Position, Reply, Request, Ticket};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Some(request) = Request::decode(bytes.to_vec().into()) {
        assert_eq!(request.encode(), bytes);
    }
    if let Some(reply) = Reply::decode(bytes.to_vec().into()) {
        assert_eq!(reply.encode(), bytes);
    }
    if let Some(ticket) = Ticket::parse(bytes) {
        assert_eq!(Ticket::parse(ticket.to_string().as_bytes()), Some(ticket));
    }
    for count in 1..=3 {
        let positions = Position::parse_all(bytes, count);
        let id: Vec<String> = positions.iter().map(Position::to_string).collect();
        assert_eq!(id.len(), count);
        assert_eq!(Position::parse_all(id.join(",").as_bytes(), count), positions);
    }
});
