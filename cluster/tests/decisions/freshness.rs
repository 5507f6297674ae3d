//! When a replica counts as current, and what that allows.

use cluster::control::Position;
use cluster::freshness::{Echo, Freshness, KeyReads, PendingEchoes, Probe, Sent};
use cluster::record::{Epoch, Seq};
use cluster::slot::Group;

fn group() -> Group {
    Group::with_pinned().last().expect("a group")
}

fn at(epoch: u64, seq: u64) -> Position {
    Position { epoch: Epoch(epoch), seq: Seq(seq) }
}

fn sent(round: u64) -> Sent {
    Sent { round, nanos: round * 100 }
}

fn echo(position: Position) -> Echo {
    Echo { group: group(), position, tracks_accesses: true }
}

/// The echoes of rounds 1, 2 and so on.
fn pending(positions: &[Position]) -> PendingEchoes {
    let mut pending = PendingEchoes::default();
    (1..).zip(positions).for_each(|(round, position)| pending.add(sent(round), &echo(*position)));
    pending
}

#[test]
fn replica_is_current_as_of_the_latest_echo_that_it_has_reached() {
    let mut pending = pending(&[at(1, 5), at(1, 5), at(1, 9)]);
    assert_eq!(pending.confirm(group(), at(1, 4)), None);
    assert_eq!(pending.confirm(group(), at(1, 8)), Some(sent(2)));
    assert_eq!(pending.confirm(group(), at(1, 8)), None);
    assert_eq!(pending.confirm(group(), at(1, 20)), Some(sent(3)));
    assert!(pending.groups().is_empty());
}

#[test]
fn primary_without_lease_confirms_nothing() {
    let echoes = [echo(at(1, 5))];
    assert_eq!(Echo::decode_all(&Echo::encode_all(&echoes, false)), Some(Vec::new()));
}

#[test]
fn records_of_an_earlier_epoch_do_not_count_after_a_failover() {
    // The replica has more records of the old primary than the new one, and needs a resync.
    let mut pending = pending(&[at(1, 100), at(2, 51)]);
    assert_eq!(pending.confirm(group(), at(1, 70)), None);
    assert_eq!(pending.confirm(group(), at(1, 100)), Some(sent(1)));
    assert_eq!(pending.confirm(group(), at(2, 51)), Some(sent(2)));
}

#[test]
fn echo_of_lost_writes_does_not_hold_up_the_next_epoch() {
    let mut pending = pending(&[at(1, 100), at(2, 60)]);
    assert_eq!(pending.confirm(group(), at(2, 51)), Some(sent(1)));
    assert_eq!(pending.confirm(group(), at(2, 60)), Some(sent(2)));
}

#[test]
fn resync_confirms_only_the_echoes_before_its_end() {
    // More echoes arrive during the resync than are kept.
    let mut pending = pending(&Vec::from_iter((1..=100).map(|round| at(1, round * 10))));
    assert_eq!(pending.confirm(group(), at(1, 995)), Some(sent(15)));
    assert_eq!(pending.confirm(group(), at(1, 1000)), Some(sent(100)));
}

#[test]
fn reads_need_a_recent_confirmation_that_follows_own_writes() {
    assert_eq!(Freshness::of(sent(5), 0, 1500, 1000), Freshness::Fresh);
    assert_eq!(Freshness::of(sent(5), 0, 1501, 1000), Freshness::Stale);
    assert_eq!(Freshness::of(sent(5), 4, 500, 1000), Freshness::Fresh);
    assert_eq!(Freshness::of(sent(5), 5, 500, 1000), Freshness::LacksOwnWrite);
    // Without a bound, own writes still count, also those from before the first probe.
    assert_eq!(Freshness::of(sent(5), 0, u64::MAX, 0), Freshness::Fresh);
    assert_eq!(Freshness::of(sent(5), 6, u64::MAX, 0), Freshness::LacksOwnWrite);
    assert_eq!(Freshness::of(Sent::default(), 0, 1, 0), Freshness::Stale);
}

#[test]
fn messages_round_trip_and_truncated_ones_are_refused() {
    let reads = vec![KeyReads { group: group(), hash: u64::MAX - 1, count: 3 }];
    let probe = Probe { groups: Group::with_pinned().step_by(3).collect(), reads };
    let body = probe.encode();
    assert_eq!(Probe::decode(&body), Some(probe));
    assert_eq!(Probe::decode(&body[..body.len() - 1]), None);
    let echoes = vec![echo(at(1, 0)), Echo { tracks_accesses: false, ..echo(at(300, u64::MAX)) }];
    let body = Echo::encode_all(&echoes, true);
    assert_eq!(Echo::decode_all(&body), Some(echoes));
    assert_eq!(Echo::decode_all(&body[..body.len() - 1]), None);
}
