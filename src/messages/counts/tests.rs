//! Tests of a log and a receiver, with reports that are lost or arrive late.

use super::{Count, CountLog, RemoteCounts, Report, cost};
use crate::messages::{Full, Kind, Survey};
use bytes::Bytes;
use cluster::node::{Incarnation, NodeId};
use proptest::prelude::*;

fn node(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn report(sequence: u64, counts: &[(Kind, &'static str, u32)]) -> Report {
    let count = |&(kind, name, subscribers): &(Kind, &'static str, u32)| Count {
        kind,
        name: name.into(),
        subscribers,
    };
    let counts = counts.iter().map(count).collect();
    Report { incarnation: Incarnation(1), round: 1, sequence, counts }
}

#[test]
fn reports_keep_their_bytes() {
    let report = report(2, &[(Kind::Pattern, "a*", 3)]);
    let bytes = Bytes::from_static(
        b"\x10\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\x02\0\0\0a*\x03\0\0\0",
    );
    assert_eq!((report.encode(), Report::decode(bytes.clone())), (bytes.clone(), Some(report)));
    assert_eq!(Report::decode(bytes.slice(..bytes.len() - 1)), None);
    assert_eq!(Survey::decode(bytes), None);
}

#[test]
fn channels_and_patterns_of_the_chosen_members_are_added() {
    let mut counts = RemoteCounts::new(usize::MAX);
    let all = [(Kind::Channel, "ab", 1), (Kind::Pattern, "a*", 10), (Kind::Shard, "ab", 100)];
    (2..=3).for_each(|number| counts.apply(node(number), &report(1, &all)).unwrap());
    assert_eq!(counts.count(Kind::Channel, b"ab", |_| true), 22);
    assert_eq!(counts.count(Kind::Channel, b"ac", |it| it.node == node(2)), 10);
    assert_eq!(counts.count(Kind::Shard, b"ab", |_| true), 200);
    counts.retain(|it| it.node == node(3));
    assert_eq!(counts.count(Kind::Channel, b"ab", |_| true), 11);
}

#[test]
fn full_table_leaves_out_only_new_names() {
    let mut counts = RemoteCounts::new(2 * cost(b"a"));
    counts.apply(node(2), &report(1, &[(Kind::Channel, "a", 1)])).unwrap();
    let more = [(Kind::Channel, "b", 1), (Kind::Channel, "c", 1), (Kind::Channel, "b", 5)];
    assert_eq!(counts.apply(node(3), &report(1, &more)), Err(Full));
    let of_all = |counts: &RemoteCounts| {
        [b"a", b"b", b"c"].map(|name| counts.count(Kind::Channel, name, |_| true))
    };
    assert_eq!(of_all(&counts), [1, 5, 0]);
    counts.apply(node(2), &report(2, &[(Kind::Channel, "a", 0)])).unwrap();
    counts.apply(node(3), &report(2, &more)).unwrap();
    assert_eq!(of_all(&counts), [0, 5, 1]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::scaled(256)))]

    #[test]
    fn receiver_that_has_caught_up_has_the_senders_counts(
        steps in prop::collection::vec((0..9u8, 0..6u8, 0..3usize), 0..200),
    ) {
        let (mut log, mut truth) = (CountLog::new(2 * cost(b"a")), [0; 6]);
        let (mut receiver, mut late) = (RemoteCounts::new(usize::MAX), Vec::<Report>::new());
        let (mut cursor, mut round, mut sequence) = (log.start(), 1, 0);
        for (action, name, subscribers) in steps.into_iter().chain([(8, 0, 0); 8]) {
            match action {
                0..=3 => {
                    log.set(Kind::Channel, &vec![name].into(), subscribers);
                    truth[usize::from(name)] = subscribers;
                }
                4 => late.pop().into_iter().for_each(|it| receiver.apply(node(2), &it).unwrap()),
                5 if name == 0 => cursor.rewind(),
                5 => log.prune(cursor.horizon()),
                _ => {
                    sequence += 1;
                    if log.has_lost(cursor) {
                        (cursor, round) = (log.start(), sequence);
                    }
                    let (counts, position) = log.read(cursor, 2 * cost(b"a"));
                    let report = Report { incarnation: Incarnation(1), round, sequence, counts };
                    if action == 6 {
                        late.push(report);
                        continue;
                    }
                    receiver.apply(node(2), &report).unwrap();
                    cursor.position = position;
                }
            }
            if cursor.position == log.flush() {
                let count = |name| receiver.count(Kind::Channel, &[name], |_| true);
                prop_assert_eq!([0, 1, 2, 3, 4, 5].map(count), truth);
            }
        }
        prop_assert_eq!(cursor.position, log.flush());
    }
}
