//! Numbering, replay and gaps, with sequencers and mirrors that exchange encoded polls.

use super::losses::{Inbound, Outbound};
use super::mirror::Mirror;
use super::reader::Reader;
use super::sequencer::{Sequencer, digest};
use super::tickets::Tickets;
use super::{Entry, GapReason, Grant, Loss, Position, Reply, Request, Ticket};
use crate::limits::streams::{
    BURST_MS, LINGER_MS, MESSAGE_BYTES_MAX, READER_LAG_MS_MAX, REPLAY_BYTES_MAX, REPLAY_MS_MAX,
    SESSION_MS_MAX, UNAVAILABLE_MS_MAX,
};
use bytes::Bytes;
use crabcache_common::acl::UserId;
use proptest::prelude::*;

/// Two possible primaries and two nodes with streams.
struct World {
    sequencers: [Sequencer; 2],
    mirrors: [Mirror; 2],
    primary: u64,
    now: u64,
    sessions: u64,
}

impl World {
    fn new() -> World {
        let sequencers = [Sequencer::new(1 << 60), Sequencer::new(2 << 60)];
        World { sequencers, mirrors: Default::default(), primary: 0, now: 1, sessions: 0 }
    }

    fn publish(&mut self, channel: &str, payload: &[u8]) {
        for sequencer in &mut self.sequencers {
            sequencer.record(channel.as_bytes(), payload, self.now);
        }
    }

    /// One poll of a node to each primary, whose replies may be lost. True if any had a batch.
    fn poll(&mut self, node: usize, is_lost: bool) -> bool {
        let mut has_batches = false;
        for (primary, sequencer) in (0..).zip(&mut self.sequencers) {
            self.sessions += 1;
            let mirror = &mut self.mirrors[node];
            let Some((poll, round)) = mirror.next_poll(primary, self.sessions) else { continue };
            let request = Request::Poll(poll.clone());
            assert_eq!(Request::decode(request.encode()), Some(request));
            let is_known = sequencer.begin_poll(&poll, self.now);
            let batches = sequencer.collect(poll.session).unwrap_or_default();
            let reply = Reply::Batches(batches.clone());
            assert_eq!(Reply::decode(reply.encode()), Some(reply));
            match is_known && !is_lost {
                true => drop(mirror.apply(primary, round, &batches, self.now)),
                false => mirror.fail(primary, self.now),
            }
            has_batches |= !batches.is_empty() || !is_known;
        }
        has_batches
    }

    fn sync(&mut self, node: usize) {
        while self.poll(node, false) {}
    }

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.sequencers.iter_mut().for_each(|sequencer| sequencer.tick(self.now));
        for mirror in &mut self.mirrors {
            mirror.tick(|_| Some(self.primary), self.now);
        }
    }

    fn attach(&mut self, node: usize, channels: &[&str], last: Option<&str>) -> Reader {
        let mirror = &mut self.mirrors[node];
        let attach = |name: &&str| mirror.attach(name.as_bytes(), Some(self.primary), self.now);
        let names = channels.iter().filter_map(attach).collect();
        Reader::new(mirror, names, last.map(str::as_bytes), self.now)
    }

    fn open(&mut self, node: usize, channels: &[&str], last: Option<&str>) -> Reader {
        let mut reader = self.attach(node, channels, last);
        assert!(!reader.is_ready(&self.mirrors[node]));
        self.sync(node);
        assert!(reader.is_ready(&self.mirrors[node]));
        reader.start(&self.mirrors[node]);
        reader
    }

    /// Closes a stream and returns its last ID.
    fn close(&mut self, node: usize, reader: &Reader) -> String {
        reader.channels().for_each(|name| self.mirrors[node].detach(name, self.now));
        reader.positions().map(|it| it.to_string()).collect::<Vec<_>>().join(",")
    }

    /// The first word of each message, and the reason of each gap.
    fn read(&mut self, node: usize, reader: &mut Reader) -> Vec<String> {
        self.sync(node);
        let events = std::iter::from_fn(|| reader.next(&self.mirrors[node], self.now));
        let shown = events.map(|event| match event.entry {
            Entry::Message(text) => {
                let padding = memchr::memchr(b' ', &text).unwrap_or(text.len());
                String::from_utf8_lossy(&text[..padding]).into_owned()
            }
            Entry::Gap(reason) => format!("gap {}", reason.name()),
        });
        shown.collect()
    }
}

fn padded(number: usize, bytes: usize) -> Vec<u8> {
    let mut payload = number.to_string().into_bytes();
    // Without optimisation, `resize` is far slower.
    payload.append(&mut vec![b' '; bytes.saturating_sub(payload.len())]);
    payload
}

#[test]
fn stream_starts_at_the_newest_message_and_resumes_on_another_node() {
    let mut world = World::new();
    world.publish("a", b"unheard");
    assert!(world.sequencers[0].table.is_empty());
    let mut first = world.open(0, &["a", "b"], None);
    world.publish("a", b"1");
    world.publish("b", b"2");
    assert_eq!(world.read(0, &mut first), ["1", "2"]);
    let id = world.close(0, &first);
    world.publish("b", b"3");
    world.publish("b", b"4");
    let mut resumed = world.open(1, &["a", "b"], Some(&id));
    let mut new = world.open(1, &["b"], None);
    world.publish("b", b"5");
    assert_eq!(world.read(1, &mut resumed), ["3", "4", "5"]);
    assert_eq!(world.read(1, &mut new), ["5"]);
}

#[test]
fn id_from_a_faster_node_is_no_gap() {
    let mut world = World::new();
    let (mut fast, _lagging) = (world.open(0, &["a"], None), world.open(1, &["a"], None));
    world.publish("a", b"1");
    assert_eq!(world.read(0, &mut fast), ["1"]);
    let id = world.close(0, &fast);
    let mut resumed = world.attach(1, &["a"], Some(&id));
    assert_eq!(resumed.next(&world.mirrors[1], world.now), None);
    world.publish("a", b"2");
    assert_eq!(world.read(1, &mut resumed), ["2"]);
}

#[test]
fn foreign_ids_begin_with_a_gap() {
    let mut world = World::new();
    let (own, other) = (world.open(0, &["a"], None), world.open(0, &["b"], None));
    let (own, other) = (world.close(0, &own), world.close(0, &other));
    let (future, two) = (format!("{own}9"), format!("{own},{own}"));
    for id in [&other, &future, &two, "", "0-0", "x", "1-99999999999999999999"] {
        let mut reader = world.open(0, &["a"], Some(id));
        assert_eq!(world.read(0, &mut reader), ["gap reset"], "{id}");
        world.publish("b", b"other");
        assert_eq!(world.read(0, &mut reader), [""; 0]);
    }
}

#[test]
fn replay_is_bounded_by_count_size_and_age() {
    for (count, bytes, ms, is_kept) in [
        (100, MESSAGE_BYTES_MAX, BURST_MS, true),
        (101, MESSAGE_BYTES_MAX, BURST_MS, false),
        (101, MESSAGE_BYTES_MAX, BURST_MS - 1, true),
        (1000, 10, REPLAY_MS_MAX - 1, true),
        (1, 10, REPLAY_MS_MAX, false),
    ] {
        let mut world = World::new();
        let reader = world.open(0, &["a"], None);
        let id = world.close(0, &reader);
        (0..count).for_each(|number| world.publish("a", &padded(number, bytes)));
        world.pass(ms);
        let mut resumed = world.open(1, &["a"], Some(&id));
        world.now += 2 * READER_LAG_MS_MAX;
        let all: Vec<String> = (0..count).map(|number| number.to_string()).collect();
        let expected = if is_kept { all } else { vec!["gap expired".into()] };
        assert_eq!(world.read(1, &mut resumed), expected, "{count} of {bytes} after {ms}");
    }
}

#[test]
fn busy_channel_stays_within_the_memory_and_spares_a_quiet_one() {
    let mut world = World::new();
    let (mut quiet, mut busy) = (world.open(0, &["quiet"], None), world.open(0, &["busy"], None));
    world.publish("quiet", b"1");
    for number in 0..600 {
        world.publish("busy", &padded(number, MESSAGE_BYTES_MAX));
        assert!(world.sequencers[0].table.entry_bytes() <= REPLAY_BYTES_MAX);
    }
    assert_eq!(world.read(0, &mut quiet), ["1"]);
    assert_eq!(world.read(0, &mut busy), ["gap expired"]);
    assert!(world.mirrors[0].table.entry_bytes() <= REPLAY_BYTES_MAX);
}

#[test]
fn slow_reader_gets_a_gap_and_the_newest_message() {
    let mut world = World::new();
    let (mut fast, mut slow) = (world.open(0, &["a"], None), world.open(0, &["a"], None));
    assert!(world.read(0, &mut fast).is_empty() && world.read(0, &mut slow).is_empty());
    (0..300).for_each(|number| world.publish("a", &padded(number, 1024)));
    assert_eq!(world.read(0, &mut fast).len(), 300);
    world.pass(READER_LAG_MS_MAX + 1);
    assert_eq!(world.read(0, &mut slow), ["gap slow", "299"]);
}

#[test]
fn lost_reply_and_expired_session_lose_nothing() {
    let mut world = World::new();
    let mut reader = world.open(0, &["a"], None);
    world.publish("a", b"1");
    world.poll(0, true);
    world.publish("a", b"2");
    assert_eq!(world.read(0, &mut reader), ["1", "2"]);
    world.pass(SESSION_MS_MAX);
    world.publish("a", b"3");
    assert_eq!(world.read(0, &mut reader), ["3"]);
}

#[test]
fn new_primary_lost_link_and_long_message_are_gaps() {
    let mut world = World::new();
    let mut reader = world.open(0, &["a"], None);
    world.primary = 1;
    world.pass(1);
    assert_eq!(world.read(0, &mut reader), ["gap reset"]);
    world.sequencers[1].record_loss(world.now - 1, world.now);
    world.publish("a", b"1");
    world.sequencers[1].record_loss(world.now, world.now);
    world.publish("a", &padded(2, MESSAGE_BYTES_MAX + 1));
    assert_eq!(world.read(0, &mut reader), ["1", "gap lost", "gap too_large"]);
}

#[test]
fn unreachable_primary_is_a_gap() {
    let mut world = World::new();
    let mut waiting = world.open(0, &["a"], None);
    world.poll(0, true);
    world.pass(UNAVAILABLE_MS_MAX - 1);
    assert_eq!(waiting.next(&world.mirrors[0], world.now), None);
    let mut late = world.attach(0, &["a"], None);
    late.start(&world.mirrors[0]);
    world.now += 1;
    assert_eq!(world.mirrors[0].tick(|_| Some(0), world.now), ["a"]);
    let event = waiting.next(&world.mirrors[0], world.now).unwrap();
    assert_eq!(event.entry, Entry::Gap(GapReason::Unavailable));
    assert_eq!(late.next(&world.mirrors[0], world.now), None);
    assert_eq!(world.read(0, &mut late), ["gap reset"]);
}

#[test]
fn nothing_remains_after_the_last_stream() {
    let mut world = World::new();
    let reader = world.open(0, &["a"], None);
    world.publish("a", b"1");
    world.close(0, &reader);
    world.pass(LINGER_MS);
    assert!(world.mirrors[0].table.is_empty() && world.mirrors[0].next_poll(0, 1).is_none());
    world.pass(REPLAY_MS_MAX);
    assert!(world.sequencers[0].table.is_empty());
    assert_eq!(world.sequencers[0].table.entry_bytes(), 0);
}

#[test]
fn equal_messages_get_different_ids() {
    let mut sequencer = Sequencer::new(0);
    sequencer.prepare(b"a", 0);
    sequencer.record(b"a", b"x", 0);
    let after = sequencer.prepare(b"a", 0).unwrap();
    assert_eq!(sequencer.claim(b"a", after, digest(b"x")), None);
    [b"y", b"x", b"x"].iter().for_each(|payload| assert!(sequencer.record(b"a", *payload, 0)));
    assert_eq!(sequencer.claim(b"a", Position::UNKNOWN, digest(b"x")), None);
    let mut claim = || sequencer.claim(b"a", after, digest(b"x")).map(|it| it.number);
    assert_eq!([claim(), claim(), claim()], [Some(3), Some(4), None]);
}

#[test]
fn each_loss_is_reported_once() {
    let (mut publisher, mut primary) = (Outbound::new(0), Inbound::default());
    let mut check = |publisher: &Outbound, now| primary.report(1, publisher.last(2, now), now);
    publisher.set_receivers(&[2], 10);
    assert_eq!([check(&publisher, 20), check(&publisher, 30)], [Some(11), None]);
    publisher.record(3, 35);
    publisher.set_receivers(&[2, 3], 35);
    assert_eq!(check(&publisher, 40), None);
    publisher.record(2, 45);
    assert_eq!([check(&publisher, 50), check(&publisher, 60)], [Some(46), None]);
    publisher.set_receivers(&[], 65);
    assert_eq!([check(&publisher, 70), check(&publisher, 80)], [Some(70), None]);
    publisher.set_receivers(&[2], 85);
    assert_eq!(check(&publisher, 90), Some(86));
    let mut restarted = Outbound::new(1 << 40);
    restarted.set_receivers(&[2], 95);
    assert_eq!(check(&restarted, 100), Some(96));
    assert_eq!([primary.set_members(&[1], 110), primary.set_members(&[], 120)], [None, Some(120)]);
}

#[test]
fn tickets_work_once_expire_and_are_bounded() {
    let (mut tickets, channels) = (Tickets::default(), vec![Bytes::from("a")]);
    assert!((1..=2).all(|secret| tickets.add(secret, UserId::DEFAULT, &channels, 10)));
    assert_eq!(tickets.redeem(1, 9), Some((UserId::DEFAULT, channels.clone())));
    assert_eq!([tickets.redeem(1, 9), tickets.redeem(2, 10)], [None, None]);
    let long = vec![Bytes::from(vec![0; 1024]); 64];
    assert!(!(0..200).all(|secret| tickets.add(secret, UserId::DEFAULT, &long, 10)));
    assert!(tickets.add(200, UserId::NODE, &long, 10));
    tickets.tick(10);
    assert!(tickets.add(201, UserId::DEFAULT, &long, 20));
    let ticket = Ticket { node: 7, secret: 1 << 100 };
    assert_eq!(Ticket::parse(ticket.to_string().as_bytes()), Some(ticket));
}

#[test]
fn calls_survive_their_encoding() {
    let (name, position) = (Bytes::from("a\r\n"), Position { epoch: 7, number: 9 });
    for request in [
        Request::Interrupt(1),
        Request::Prepare(name.clone()),
        Request::Claim(name.clone(), position, 3),
        Request::LastLoss,
        Request::Redeem(u128::MAX),
    ] {
        assert_eq!(Request::decode(request.encode()), Some(request));
    }
    for reply in [
        Reply::Nothing,
        Reply::Position(position),
        Reply::Loss(Loss { id: 1, age: 2 }),
        Reply::Grant(Grant { user: "app".into(), channels: vec![name] }),
    ] {
        assert_eq!(Reply::decode(reply.encode()), Some(reply));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::scaled(256)))]

    #[test]
    fn any_bytes_are_decoded_or_refused(bytes in prop::collection::vec(0..6u8, 0..60)) {
        let bytes = Bytes::from(bytes);
        prop_assert!(Request::decode(bytes.clone()).is_none_or(|it| it.encode() == bytes));
        prop_assert!(Reply::decode(bytes.clone()).is_none_or(|it| it.encode() == bytes));
    }

    /// Whatever fails, a client that reconnects with its last ID sees increasing messages, and a
    /// gap between any two that are not consecutive.
    #[test]
    fn no_loss_is_silent(steps in prop::collection::vec((0..12u8, 0..2usize), 0..200)) {
        let mut world = World::new();
        let (mut node, mut reader) = (0, world.open(0, &["a"], None));
        let (mut published, mut next, mut has_gap) = (0, 0, false);
        for (step, which) in steps.into_iter().chain([(11, 0)]) {
            match step {
                0..=2 => {
                    world.publish("a", &padded(published, [1, MESSAGE_BYTES_MAX][which]));
                    published += 1;
                }
                3..=5 => drop(world.poll(which, step == 5)),
                6 => world.pass([READER_LAG_MS_MAX + 1, REPLAY_MS_MAX / 2][which]),
                7 => world.primary = which as u64,
                8 => world.sequencers[which] = Sequencer::new((3 + world.sessions) << 32),
                9 => {
                    let id = world.close(node, &reader);
                    (node, reader) = (which, world.attach(which, &["a"], Some(&id)));
                }
                _ => {
                    world.pass(1);
                    for event in world.read(node, &mut reader) {
                        let Ok(number) = event.parse::<usize>() else {
                            has_gap = true;
                            continue;
                        };
                        prop_assert!(number == next || (has_gap && number > next));
                        (next, has_gap) = (number + 1, false);
                    }
                }
            }
            world.sessions += 1;
        }
        prop_assert!(next == published || has_gap);
    }
}
