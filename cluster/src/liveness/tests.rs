//! Heartbeats and leases between a few nodes whose datagrams the test carries.

use super::{Input, Liveness, Output};
use crate::control::ControlState;
use crate::features::PROTOCOLS;
use crate::message::{Heartbeat, HeartbeatAck};
use crate::node::{Addresses, Incarnation, Member, Node, NodeId, Phase};
use crate::time::Millis;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn member(number: u64) -> Member {
    Member { node: id(number), incarnation: Incarnation(1) }
}

/// A cluster of nodes 1 to `nodes`, of which the first `voters` vote.
fn state(nodes: u64, voters: u64) -> ControlState {
    let mut state = ControlState::blank();
    state.protocol = PROTOCOLS.max;
    for number in 1..=nodes {
        let node = Node {
            incarnation: Incarnation(1),
            start: number,
            addresses: Addresses::default(),
            zone: String::new(),
            phase: Phase::Active,
            protocol: PROTOCOLS,
            fingerprint: None,
            voter: number <= voters,
        };
        state.nodes.insert(id(number), node);
    }
    state
}

fn liveness(nodes: u64, voters: u64) -> Liveness {
    let mut it = Liveness::new(member(1), Millis(0));
    it.handle(Input::Applied(5, &state(nodes, voters)), Millis(0));
    it
}

/// Like `liveness`, with a heartbeat received from every peer at time 0.
fn met(nodes: u64, voters: u64) -> Liveness {
    let mut it = liveness(nodes, voters);
    (2..=nodes).for_each(|from| beat(&mut it, from, &[], true, 0));
    it
}

fn ack(it: &mut Liveness, from: u64, sent: u64, index: u64, now: u64) {
    let ack = HeartbeatAck { from: member(from), echo_sent: Millis(sent), applied_index: index };
    it.handle(Input::Ack(ack), Millis(now));
}

fn beat(it: &mut Liveness, from: u64, silent: &[u64], lease_ok: bool, now: u64) {
    let heartbeat = Heartbeat {
        from: member(from),
        sent: Millis(now),
        applied_index: 5,
        hears_you: true,
        lease_ok,
        refuses_replicas: false,
        silent: silent.iter().map(|&n| id(n)).collect(),
        leaseless: Vec::new(),
    };
    it.handle(Input::Heartbeat(heartbeat), Millis(now));
}

fn tick_until(it: &mut Liveness, from: u64, to: u64) {
    (from..=to).step_by(10).for_each(|now| it.handle(Input::Tick, Millis(now)));
}

#[test]
fn a_majority_of_the_voters_makes_a_lease() {
    let mut it = liveness(6, 5);
    ack(&mut it, 2, 100, 5, 110);
    assert_eq!(it.lease_until(), Millis(0), "two of five");
    ack(&mut it, 6, 100, 5, 110);
    assert_eq!(it.lease_until(), Millis(0), "the sixth does not vote");
    ack(&mut it, 3, 200, 5, 210);
    assert_eq!(it.lease_until(), Millis(1000), "0.9 of a second from the older of the two");
    assert!(it.lease_ok(Millis(999)) && !it.lease_ok(Millis(1000)));
    ack(&mut it, 2, 50, 5, 220);
    assert_eq!(it.lease_until(), Millis(1000), "late answers take nothing away");
    assert_eq!(liveness(1, 1).lease_until(), Millis(u64::MAX));
}

#[test]
fn grants_by_who_knows_more_wait_until_this_node_does_too() {
    let mut it = liveness(3, 3);
    ack(&mut it, 2, 100, 5, 110);
    ack(&mut it, 2, 300, 6, 310);
    assert_eq!(it.lease_until(), Millis(1000), "the older grant stays");
    it.handle(Input::Applied(6, &state(3, 3)), Millis(320));
    assert_eq!(it.lease_until(), Millis(1200));
}

#[test]
fn it_takes_two_to_call_a_node_dead() {
    let mut it = met(3, 3);
    let keep = |it: &mut Liveness, silent: &[u64], from: u64| {
        for now in (from..from + 500).step_by(100) {
            beat(it, 2, silent, true, now);
            tick_until(it, now, now + 90);
        }
    };
    keep(&mut it, &[], 0);
    assert!(it.silent(Millis(490)).eq([id(3)]));
    assert!(it.is_up(id(3), Millis(490)), "a cut between two nodes is no death");
    keep(&mut it, &[3], 500);
    assert!(!it.is_up(id(3), Millis(990)));
    let down: Vec<_> = it.nodes().filter(|(_, down)| down.is_some()).collect();
    assert_eq!(down, [(id(3), Some(Millis(500)))]);
    beat(&mut it, 3, &[], true, 1000);
    tick_until(&mut it, 1000, 1000);
    assert!(it.is_up(id(3), Millis(1000)) && it.nodes().all(|(_, down)| down.is_none()));
}

#[test]
fn the_only_voter_needs_nobody_to_call_a_node_dead_where_it_hears_nobody() {
    for (voters, is_up) in [(1, false), (3, true)] {
        let mut it = met(3, voters);
        (0..500).step_by(100).for_each(|now| {
            beat(&mut it, 2, &[], true, now);
            tick_until(&mut it, now, now + 90);
        });
        assert!(it.is_up(id(3), Millis(490)), "another one hears it");
        tick_until(&mut it, 500, 1000);
        assert_eq!((it.is_up(id(2), Millis(1000)), it.is_up(id(3), Millis(1000))), (is_up, is_up));
    }
}

#[test]
fn a_dead_node_stays_dead_when_another_returns() {
    let mut it = met(3, 1);
    tick_until(&mut it, 0, 500);
    assert!(!it.is_up(id(2), Millis(500)) && !it.is_up(id(3), Millis(500)));
    let mut returned = state(3, 1);
    returned.nodes.get_mut(&id(2)).unwrap().incarnation = Incarnation(2);
    it.handle(Input::Applied(6, &returned), Millis(600));
    tick_until(&mut it, 600, 700);
    assert!(it.is_up(id(2), Millis(700)) && !it.is_up(id(3), Millis(700)));
    // Node 2 gets enough time to report node 3 as silent, but does not.
    let from = Member { node: id(2), incarnation: Incarnation(2) };
    for now in (800..=1400).step_by(100) {
        let heartbeat = Heartbeat {
            from,
            sent: Millis(now),
            applied_index: 6,
            hears_you: true,
            lease_ok: true,
            refuses_replicas: false,
            silent: Vec::new(),
            leaseless: Vec::new(),
        };
        it.handle(Input::Heartbeat(heartbeat), Millis(now));
        assert_eq!(it.is_up(id(3), Millis(now)), now >= 1400, "{now}");
    }
}

#[test]
fn links_that_take_long_to_begin_are_no_deaths() {
    let mut it = liveness(3, 3);
    tick_until(&mut it, 0, 1190);
    assert_eq!(it.silent(Millis(1190)).count(), 0);
    assert!(it.silent(Millis(1200)).eq([id(2), id(3)]));
    // From its first heartbeat on, a node is missed as quickly as any other.
    beat(&mut it, 2, &[], true, 1200);
    assert!(it.silent(Millis(1590)).eq([id(3)]));
    assert!(it.silent(Millis(1600)).eq([id(2), id(3)]));
}

#[test]
fn a_node_that_says_it_has_no_lease_is_down_after_a_while() {
    let mut it = liveness(3, 3);
    for now in (0..=400).step_by(100) {
        beat(&mut it, 2, &[], true, now);
        beat(&mut it, 3, &[], false, now);
        assert_eq!(it.is_up(id(3), Millis(now)), now < 400);
    }
}

#[test]
fn a_node_without_a_lease_is_reported_until_it_has_one() {
    let mut it = met(3, 3);
    for now in (0..=700).step_by(100) {
        while it.poll().is_some() {}
        beat(&mut it, 3, &[], now >= 600, now);
        beat(&mut it, 2, &[], true, now);
        let reported = std::iter::from_fn(|| it.poll()).find_map(|output| match output {
            Output::Heartbeat(_, heartbeat) => Some(heartbeat.silent),
            Output::Ack(..) => None,
        });
        let expected = if (400..600).contains(&now) { vec![id(3)] } else { Vec::new() };
        assert!(now == 0 || reported == Some(expected), "{reported:?} at {now}");
    }
}

#[test]
fn who_slept_accuses_nobody() {
    let mut it = liveness(2, 2);
    beat(&mut it, 2, &[], true, 0);
    tick_until(&mut it, 0, 100);
    it.handle(Input::Tick, Millis(5000));
    assert!(it.is_up(id(2), Millis(5000)));
    tick_until(&mut it, 5010, 5500);
    assert!(!it.is_up(id(2), Millis(5500)), "with nobody to ask, this node's word is enough");
}

#[test]
fn who_slept_has_no_lease_until_it_is_promised_anew() {
    let mut it = liveness(3, 3);
    tick_until(&mut it, 0, 100);
    ack(&mut it, 2, 100, 5, 110);
    assert_eq!(it.lease_until(), Millis(1000));
    assert_eq!(it.acts_until(Millis(110)), Millis(410), "for three heartbeats");
    // Not long enough for others to take its place.
    it.handle(Input::Tick, Millis(350));
    assert_eq!(it.lease_until(), Millis(1000));
    // Any input detects the suspension, even the acknowledgement of an earlier heartbeat.
    ack(&mut it, 2, 300, 5, 700);
    assert_eq!(it.lease_until(), Millis(0));
    ack(&mut it, 2, 700, 5, 701);
    assert_eq!(it.lease_until(), Millis(1600));
    assert_eq!(liveness(1, 1).acts_until(Millis(7)), Millis(u64::MAX), "the only voter");
}

#[test]
fn the_longest_round_trip_of_those_that_are_heard() {
    let mut it = met(3, 3);
    ack(&mut it, 2, 0, 5, 150);
    ack(&mut it, 3, 150, 5, 151);
    assert_eq!(it.round_trip_ms(Millis(151)), 150);
    ack(&mut it, 2, 150, 5, 160);
    assert_eq!(it.round_trip_ms(Millis(160)), 131, "it is forgotten slowly");
    beat(&mut it, 3, &[], true, 250);
    beat(&mut it, 3, &[], true, 390);
    assert_eq!(it.round_trip_ms(Millis(400)), 1, "the other one is silent");
}

#[test]
fn heartbeats_go_to_everybody_and_say_whose_answers_come() {
    let mut it = liveness(3, 3);
    ack(&mut it, 2, 0, 5, 0);
    it.handle(Input::Tick, Millis(0));
    let mut hears = Vec::new();
    while let Some(output) = it.poll() {
        let Output::Heartbeat(to, heartbeat) = output else { continue };
        hears.push((to, heartbeat.hears_you));
    }
    assert_eq!(hears, [(id(2), true), (id(3), false)]);
    assert_eq!(it.next_tick(), Millis(100));
    beat(&mut it, 9, &[], true, 10);
    assert_eq!(it.poll(), None, "a stranger gets no answer");
}

#[test]
fn nodes_come_to_beat_together() {
    let mut it = met(3, 3);
    it.handle(Input::Tick, Millis(0));
    let sent = |it: &mut Liveness| {
        let beats = std::iter::from_fn(|| it.poll());
        beats.filter(|output| matches!(output, Output::Heartbeat(..))).count()
    };
    sent(&mut it);
    beat(&mut it, 2, &[], true, 40);
    assert_eq!((sent(&mut it), it.next_tick()), (0, Millis(100)), "too early");
    beat(&mut it, 2, &[], true, 60);
    assert_eq!((sent(&mut it), it.next_tick()), (2, Millis(160)), "in one packet with the answer");
    beat(&mut it, 3, &[], true, 61);
    assert_eq!(sent(&mut it), 0, "once");
}
