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

/// The side of a replica whose copy of the group stands at a record of the primary's epoch.
struct Copy {
    group: Group,
    primary: Member,
    replica: Replication<Numbers>,
    now: Millis,
}

impl Copy {
    fn at(seq: u64) -> Copy {
        let pair = Pair::formed();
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

    /// A record comes; whether it is to be carried out.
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

    /// Whether its sender is told that the copy is of no use.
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
fn what_a_node_had_counts_until_the_new_copy_is_whole() {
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
    // What had to go before is not there any more.
    copy.begins(4);
    copy.replica.void(group);
    assert_eq!(copy.replica.position(group), None);
    assert!(!copy.takes_record(21));
}

#[test]
fn a_copy_of_which_parts_are_missing_is_not_gone_on_with() {
    let mut copy = Copy::at(7);
    let (group, primary) = (copy.group, copy.primary);
    copy.begins(3);
    copy.replica.handle(Input::PeerDown(primary.node), copy.now);
    assert!(!copy.replica.takes_chunk(primary.node, group, 3));
    copy.replica.handle(Input::PeerUp(primary), copy.now);
    copy.hears(Message::ResyncEnd(copy.end(3, 20)));
    // Whoever sent it hears that, and does not wait.
    assert!(copy.is_refused(3));
    copy.hears(Message::ResyncEnd(copy.end(3, 20)));
    assert!(!copy.is_to_be_verified());
    assert!(copy.takes_record(8));
    assert_eq!(copy.replica.position(group), Some(at(1, 8)));
}

#[test]
fn who_gets_records_instead_of_a_copy_takes_them_and_keeps_them() {
    let mut copy = Copy::at(7);
    copy.begins(3);
    // The primary was asked again, and found the records.
    assert!(copy.takes_record(8) && copy.takes_record(9));
    // Or they were on their way when it gave up on them: then it waits for what becomes of this.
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
fn who_lacks_items_asks_for_all_of_them_and_counts_meanwhile() {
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
    // It has it, but not on disk: that it says to nobody who would count it.
    assert_eq!(copy.replica.position(group), Some(at(1, 20)));
    assert!(asked(&mut copy).is_none());
    copy.replica.handle(Input::Saved(group, 3, true), now);
    assert_eq!(asked(&mut copy).expect("it asks").position, Some(at(1, 20)));
}

#[test]
fn a_copy_is_told_once_it_is_on_disk() {
    for written in [true, false] {
        let mut copy = Copy::at(7);
        let (group, now) = (copy.group, copy.now);
        let done = |copy: &mut Copy| {
            let outputs: Vec<Output> = std::iter::from_fn(|| copy.replica.poll()).collect();
            outputs.into_iter().find_map(|output| match output {
                Output::Send(_, Message::ResyncDone(done)) => Some(done.complete),
                _ => None,
            })
        };
        copy.begins(3);
        let end = copy.end(3, 20);
        copy.hears(Message::ResyncEnd(end));
        copy.replica.handle(Input::Verified(end, true), now);
        assert_eq!(done(&mut copy), None);
        copy.replica.handle(Input::Saved(group, 2, true), now);
        assert_eq!(done(&mut copy), None, "that was another one");
        copy.replica.handle(Input::Saved(group, 3, written), now);
        assert_eq!(done(&mut copy), Some(written));
    }
}

#[test]
fn a_replica_reports_its_position_after_a_resync_that_the_primary_may_have_cancelled() {
    for (matches, written) in [(true, true), (true, false), (false, true)] {
        let mut copy = Copy::at(7);
        let (group, end, now) = (copy.group, copy.end(3, 20), copy.now);
        copy.begins(3);
        copy.hears(Message::ResyncEnd(end));
        assert_eq!(asked(&mut copy).expect("its first report").position, Some(at(1, 7)));
        copy.replica.handle(Input::Verified(end, matches), now);
        copy.replica.handle(Input::Saved(group, 3, written), now);
        let position = (matches && written).then(|| at(1, 20));
        assert_eq!(asked(&mut copy).expect("a report").position, position);
    }
}

#[test]
fn a_request_outlasts_a_save_that_another_resync_has_interrupted() {
    let mut copy = Copy::at(7);
    let (group, end, now) = (copy.group, copy.end(3, 20), copy.now);
    copy.begins(3);
    copy.hears(Message::ResyncEnd(end));
    copy.replica.handle(Input::Verified(end, true), now);
    copy.replica.defer(&[group].into_iter().collect());
    copy.replica.resume(|_| true);
    assert!(asked(&mut copy).is_none());
    copy.begins(4);
    copy.replica.resume(|_| true);
    assert_eq!(asked(&mut copy).expect("a request").position, None, "the save may have failed");
}
