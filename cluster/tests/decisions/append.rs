//! Which records a message to a replica holds.

use cluster::control::{ControlCommand, ControlState, Position, Settings};
use cluster::message::{Acked, HEAD_BYTES, Have, Message, STREAM_SALT};
use cluster::node::{ClusterId, Incarnation, Member, NodeId, Registration};
use cluster::record::frame::{Frame, FrameWriter};
use cluster::record::select::{FrameParts, Selection};
use cluster::record::{Epoch, GroupTime, Header, Kind, Seq};
use cluster::replication::{APPEND_BYTES, Flows, Input, Mark, Piece, Replication};
use cluster::slot::Group;
use cluster::time::Millis;

/// One record with a large value, which stands apart.
struct Large {
    mark: [Mark; 1],
    bytes: Vec<u8>,
    values: [(usize, Vec<u8>); 1],
}

impl Large {
    fn new(group: Group, seq: u64, value_bytes: usize) -> Large {
        let header = Header {
            kind: Kind::Effects,
            group,
            epoch: Epoch(1),
            seq: Seq(seq),
            time: GroupTime(1),
        };
        let (mut bytes, value) = (Vec::new(), vec![7; value_bytes]);
        let mut frame = FrameWriter::begin(&mut bytes, STREAM_SALT);
        frame.push(header, &[&value]).expect("it fits");
        frame.finish();
        let at = bytes.len() - value_bytes;
        bytes.truncate(at);
        let mark = [Mark { group, first: Seq(seq), last: Seq(seq) }];
        Large { mark, bytes, values: [(at, value)] }
    }
}

impl Piece for Large {
    type Value = Vec<u8>;

    fn bytes(&self) -> usize {
        self.bytes.len() + self.values[0].1.len()
    }

    fn marks(&self) -> &[Mark] {
        &self.mark
    }

    fn frames(&self) -> impl Iterator<Item = FrameParts<'_, Vec<u8>>> {
        std::iter::once(FrameParts { bytes: &self.bytes, values: &self.values, offset: 0 })
    }
}

const NOW: Millis = Millis(1000);

fn member(number: u64) -> Member {
    Member { node: NodeId::new(number).expect("not 0"), incarnation: Incarnation(1) }
}

/// Node 1, which streams two groups of different flows to node 2.
fn streaming() -> (Replication<Large>, [Group; 2]) {
    let nodes = (1..=2).map(|number| Registration::current(member(number).node, number)).collect();
    let mut state = ControlState::blank();
    let (cluster, settings) = (ClusterId(1), Settings::default());
    state.apply(&ControlCommand::Form { cluster, settings, nodes });
    let mut led = Group::all().filter(|group| state.group(*group).primary == Some(member(1)));
    let first = led.next().expect("its share");
    let groups = [first, led.find(|it| !Flows::of(first).contains(*it)).expect("another flow")];
    let mut primary = Replication::new(member(1), [], 1 << 30);
    primary.handle(Input::Applied(&state), NOW);
    primary.handle(Input::PeerUp(member(2)), NOW);
    let have = |group| Have { group, epoch: Epoch(1), position: Some(Position::default()) };
    primary.handle(Input::Message(member(2).node, Message::Have(groups.map(have).into())), NOW);
    (primary, groups)
}

/// The records in the next message of these flows.
fn select(primary: &mut Replication<Large>, flows: Flows) -> Vec<(Group, u64)> {
    let mut out = Selection::default();
    let Some(open) = primary.select(member(2).node, flows, &mut out) else { return Vec::new() };
    out.finish(open, STREAM_SALT);
    let bytes = out.parts().collect::<Vec<_>>().concat();
    let frame = Frame::read(&bytes[HEAD_BYTES..], STREAM_SALT).expect("a frame");
    frame.records().map(|record| (record.header.group, record.header.seq.0)).collect()
}

#[test]
fn a_flow_overtakes_one_that_is_stalled() {
    let (mut primary, [stalled, other]) = streaming();
    for (group, seq) in [(stalled, 1), (other, 1), (stalled, 2)] {
        primary.logged(Large::new(group, seq, 10), NOW);
    }
    assert_eq!(select(&mut primary, Flows::of(other)), [(other, 1)]);
    assert_eq!(primary.unsent(member(2).node), Flows::of(stalled));
    assert_eq!(select(&mut primary, Flows::ALL), [(stalled, 1), (stalled, 2)]);
}

#[test]
fn a_rewound_flow_repeats_only_what_the_old_stream_has_not_delivered() {
    let (mut primary, [group, other]) = streaming();
    for (group, seq) in [(group, 1), (other, 1), (group, 2), (group, 3)] {
        primary.logged(Large::new(group, seq, 10), NOW);
    }
    assert_eq!(select(&mut primary, Flows::ALL).len(), 4);
    primary.rewind(member(2).node, Flows::of(group), NOW);
    let late = Message::Ack(vec![Acked { group, epoch: Epoch(1), seq: Seq(1) }]);
    primary.handle(Input::Message(member(2).node, late), NOW);
    assert_eq!(select(&mut primary, Flows::ALL), [(group, 2), (group, 3)]);
}

#[test]
fn large_values_count_in_a_message_too() {
    let (mut primary, [group, _]) = streaming();
    let value_bytes = 4 * APPEND_BYTES;
    (1..=10).for_each(|seq| primary.logged(Large::new(group, seq, value_bytes), NOW));
    let (mut out, mut messages) = (Default::default(), 0);
    while primary.next_append(member(2).node, &mut out) {
        assert!(out.len() < value_bytes + APPEND_BYTES, "{} bytes", out.len());
        out.clear();
        messages += 1;
    }
    assert_eq!(messages, 10);
}
