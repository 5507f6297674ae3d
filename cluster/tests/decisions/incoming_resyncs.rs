//! How a replica receives a resync and what it reports, step by step, without a network.

#![allow(clippy::unwrap_used)]

use crate::replication::{Numbers, Pair, at, member};
use cluster::message::{Have, Message, ResyncBegin, ResyncDone, ResyncEnd, STREAM_SALT};
use cluster::node::Member;
use cluster::record::frame::FrameWriter;
use cluster::record::{Epoch, GroupTime, Header, Kind, Record, Seq};
use cluster::replication::{Input, Output, Replication};
use cluster::slot::Group;
use cluster::time::Millis;

/// A replica whose position is a record of the primary's epoch.
struct Copy {
    group: Group,
    primary: Member,
    replica: Replication<Numbers>,
    now: Millis,
}

impl Copy {
    fn at(seq: u64) -> Copy {
        Copy::of(&Pair::formed(), seq)
    }

    fn of(pair: &Pair, seq: u64) -> Copy {
        let (group, primary, now) = (pair.group, member(1), pair.now);
        let mut replica = Replication::new(pair.replica, [(group, at(1, seq))], 1000);
        replica.handle(Input::Applied(&pair.state), now);
        replica.handle(Input::PeerUp(primary), now);
        Copy { group, primary, replica, now }
    }

    fn hears(&mut self, message: Message<'static>) {
        self.replica.handle(Input::Message(self.primary.node, message), self.now);
    }

    fn begins(&mut self, id: u64) {
        self.hears(Message::ResyncBegin(ResyncBegin { group: self.group, epoch: Epoch(1), id }));
    }

    fn end(&self, id: u64, seq: u64) -> ResyncEnd {
        let (group, position, time) = (self.group, at(1, seq), GroupTime(1));
        ResyncEnd { group, id, position, time, counted: time, items: 0, digest: 0 }
    }

    /// Delivers a record, and returns whether the replica applies it.
    fn takes_record(&mut self, seq: u64) -> bool {
        let (mut bytes, mut applied) = (Vec::new(), false);
        let mut frame = FrameWriter::begin(&mut bytes, STREAM_SALT);
        let (group, epoch, time) = (self.group, Epoch(1), GroupTime(1));
        let header = Header { kind: Kind::Effects, group, epoch, seq: Seq(seq), time };
        frame.push(header, &[b"an effect"]).unwrap();
        frame.finish();
        let apply = |_: &Record<'_>| {
            applied = true;
            true
        };
        self.replica.append(self.primary.node, &bytes, self.now, apply).unwrap();
        applied
    }

    /// Whether the replica tells the primary that it has refused this resync.
    fn is_refused(&mut self, id: u64) -> bool {
        let done = ResyncDone { group: self.group, id, complete: false };
        let told = Output::Send(self.primary.node, Message::ResyncDone(done));
        std::iter::from_fn(|| self.replica.poll()).any(|output| output == told)
    }

    fn is_to_be_verified(&mut self) -> bool {
        let outputs: Vec<Output> = std::iter::from_fn(|| self.replica.poll()).collect();
        outputs.iter().any(|output| matches!(output, Output::Verify(_)))
    }
}

#[test]
fn the_old_position_counts_until_a_resync_is_verified() {
    let mut copy = Copy::at(7);
    let (group, primary, now) = (copy.group, copy.primary.node, copy.now);
    copy.begins(3);
    assert!(copy.replica.takes_chunk(primary, group, 3));
    assert_eq!(copy.replica.position(group), Some(at(1, 7)));
    let end = copy.end(3, 20);
    copy.hears(Message::ResyncEnd(end));
    assert_eq!(copy.replica.position(group), Some(at(1, 7)));
    copy.replica.handle(Input::Verified(end, true), now);
    assert_eq!(copy.replica.position(group), Some(at(1, 20)));
    // A replica that has dropped its old data has no position.
    copy.begins(4);
    copy.replica.void(group);
    assert_eq!(copy.replica.position(group), None);
    assert!(!copy.takes_record(21));
}

#[test]
fn a_resync_that_a_disconnection_has_interrupted_is_refused() {
    let mut copy = Copy::at(7);
    let (group, primary) = (copy.group, copy.primary);
    copy.begins(3);
    copy.replica.handle(Input::PeerDown(primary.node), copy.now);
    assert!(!copy.replica.takes_chunk(primary.node, group, 3));
    copy.replica.handle(Input::PeerUp(primary), copy.now);
    copy.hears(Message::ResyncEnd(copy.end(3, 20)));
    // The refusal tells the primary to stop waiting.
    assert!(copy.is_refused(3));
    copy.hears(Message::ResyncEnd(copy.end(3, 20)));
    assert!(!copy.is_to_be_verified());
    assert!(copy.takes_record(8));
    assert_eq!(copy.replica.position(group), Some(at(1, 8)));
}

#[test]
fn records_that_arrive_during_a_resync_are_applied_and_kept() {
    let mut copy = Copy::at(7);
    copy.begins(3);
    // The primary was asked again, and found the records.
    assert!(copy.takes_record(8) && copy.takes_record(9));
    // If they were sent before the resync began, the primary still waits for its result.
    let (primary, group) = (copy.primary.node, copy.group);
    copy.replica.handle(Input::ResyncRefused(primary, group, 3), copy.now);
    assert!(copy.is_refused(3));
    copy.begins(4);
    copy.hears(Message::ResyncEnd(copy.end(4, 8)));
    assert!(copy.is_refused(4));
    assert_eq!(copy.replica.position(copy.group), Some(at(1, 9)));
    assert!(copy.takes_record(10));
}

/// The position that the replica has reported since the last call, if any.
fn asked(copy: &mut Copy) -> Option<Have> {
    let outputs: Vec<Output> = std::iter::from_fn(|| copy.replica.poll()).collect();
    outputs.into_iter().find_map(|output| match output {
        Output::Send(_, Message::Have(list)) => list.into_iter().find(|it| it.group == copy.group),
        _ => None,
    })
}

#[test]
fn an_incomplete_replica_requests_a_resync_and_keeps_its_position_meanwhile() {
    let mut copy = Copy::at(7);
    let (group, primary, now) = (copy.group, copy.primary, copy.now);
    copy.replica.set_incomplete(group);
    assert_eq!(asked(&mut copy).expect("it asks").position, None);
    assert_eq!(copy.replica.position(group), Some(at(1, 7)));
    copy.begins(3);
    let end = copy.end(3, 20);
    copy.hears(Message::ResyncEnd(end));
    copy.replica.handle(Input::Verified(end, true), now);
    copy.replica.handle(Input::PeerDown(primary.node), now);
    copy.replica.handle(Input::PeerUp(primary), now);
    // The replica has the data, but does not report its position until it is on disk.
    assert_eq!(copy.replica.position(group), Some(at(1, 20)));
    assert!(asked(&mut copy).is_none());
    copy.replica.handle(Input::Saved(group, 3, true), now);
    assert_eq!(asked(&mut copy).expect("it asks").position, Some(at(1, 20)));
}

#[test]
fn a_resync_is_confirmed_once_it_is_on_disk() {
    for written in [true, false] {
        let mut copy = saving(Copy::at(7));
        let (group, now) = (copy.group, copy.now);
        let done = |copy: &mut Copy| {
            let outputs: Vec<Output> = std::iter::from_fn(|| copy.replica.poll()).collect();
            outputs.into_iter().find_map(|output| match output {
                Output::Send(_, Message::ResyncDone(done)) => Some(done.complete),
                _ => None,
            })
        };
        assert_eq!(done(&mut copy), None);
        copy.replica.handle(Input::Saved(group, 2, true), now);
        assert_eq!(done(&mut copy), None, "that was another one");
        copy.replica.handle(Input::Saved(group, 3, written), now);
        assert_eq!(done(&mut copy), Some(written));
    }
}

/// A replica that is saving resync 3, which ended with record 20.
fn saving(mut copy: Copy) -> Copy {
    copy.begins(3);
    let end = copy.end(3, 20);
    copy.hears(Message::ResyncEnd(end));
    asked(&mut copy);
    copy.replica.handle(Input::Verified(end, true), copy.now);
    copy
}

fn skip_records(copy: &mut Copy) {
    copy.replica.defer(&[copy.group].into_iter().collect());
}

#[test]
fn records_that_are_missed_during_a_save_are_requested_afterwards() {
    let gap = |copy: &mut Copy| assert!(!copy.takes_record(25));
    for (miss, asks) in [(skip_records as fn(&mut Copy), true), (gap, true), (|_| {}, false)] {
        let mut copy = saving(Copy::at(7));
        miss(&mut copy);
        copy.replica.resume(|_| true);
        assert!(asked(&mut copy).is_none());

        copy.replica.handle(Input::Saved(copy.group, 3, true), copy.now);
        copy.replica.resume(|_| true);
        assert_eq!(asked(&mut copy).map(|it| it.position), asks.then_some(Some(at(1, 20))));
    }
}

#[test]
fn a_synchronous_record_that_arrives_during_a_save_is_acknowledged_afterwards() {
    let mut pair = Pair::formed();
    pair.state.settings.extended.sync_databases = [pair.group.database()].into_iter().collect();
    let mut copy = saving(Copy::of(&pair, 7));
    let stored = |copy: &mut Copy| {
        copy.replica.report_stored(|_| Seq(u64::MAX));
        std::iter::from_fn(|| copy.replica.poll()).find_map(|output| match output {
            Output::Send(_, Message::Stored(list)) => Some(list[0].seq),
            _ => None,
        })
    };
    assert!(copy.takes_record(21));
    assert_eq!(stored(&mut copy), None);
    copy.replica.handle(Input::Saved(copy.group, 3, true), copy.now);
    assert_eq!(stored(&mut copy), Some(Seq(21)));
}

#[test]
fn a_replica_asks_again_after_a_wrong_digest_or_a_failed_save() {
    for matches in [true, false] {
        let mut copy = Copy::of(&Pair::formed(), 7);
        let end = copy.end(3, 20);
        copy.begins(3);
        copy.hears(Message::ResyncEnd(end));
        asked(&mut copy);
        copy.replica.handle(Input::Verified(end, matches), copy.now);
        copy.replica.handle(Input::Saved(copy.group, 3, false), copy.now);
        let request = asked(&mut copy).map(|it| it.position);
        assert_eq!(request, Some(None));
    }
}

#[test]
fn a_request_outlasts_a_save_that_another_resync_has_interrupted() {
    let mut copy = saving(Copy::at(7));
    skip_records(&mut copy);
    copy.replica.resume(|_| true);
    copy.begins(4);
    copy.replica.resume(|_| true);
    assert_eq!(asked(&mut copy).expect("a request").position, None, "the save may have failed");
}

#[test]
#[cfg(debug_assertions)]
fn mutants_are_caught() {
    use crate::expect_caught;
    use cluster::mutant::Mutant;
    expect_caught(
        &[Mutant::SaveHidesGap, Mutant::SaveDropsRequest],
        records_that_are_missed_during_a_save_are_requested_afterwards,
    );
    expect_caught(
        &[Mutant::SaveDropsAcknowledgement],
        a_synchronous_record_that_arrives_during_a_save_is_acknowledged_afterwards,
    );
    expect_caught(
        &[Mutant::FailedResyncIsNotRepeated],
        a_replica_asks_again_after_a_wrong_digest_or_a_failed_save,
    );
    expect_caught(
        &[Mutant::InterruptedSaveCounts],
        a_request_outlasts_a_save_that_another_resync_has_interrupted,
    );
}
