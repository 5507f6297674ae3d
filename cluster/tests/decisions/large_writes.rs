//! What a primary does about records and groups that are larger than its buffers.

#![allow(clippy::unwrap_used)]

use cluster::control::{ControlCommand, ControlState, Position, Settings};
use cluster::database::Database;
use cluster::message::{Acked, Have, Message, ResyncDone};
use cluster::node::{ClusterId, NodeId, Registration};
use cluster::record::frame::OpenFrame;
use cluster::record::select::{FrameParts, Selection};
use cluster::record::{Epoch, GroupTime, Header, Kind, Seq};
use cluster::replication::{
    DELAY_MS_MAX, DELAY_MS_STOPPED, Input, Mark, Output, PRESSED_MS_MAX, Piece,
    REBUILD_WAIT_MS_MAX, Replication, TICK_MS,
};
use cluster::slot::Group;
use cluster::time::Millis;
use std::collections::BTreeMap;

const MIB: usize = 1 << 20;
const BACKLOG_BYTES: u64 = 1 << 20;

/// One frame for each record.
struct Records(Vec<Vec<u8>>, [Mark; 1]);

impl Piece for Records {
    type Value = Vec<u8>;

    fn bytes(&self) -> usize {
        self.0.iter().map(Vec::len).sum()
    }

    fn marks(&self) -> &[Mark] {
        &self.1
    }

    fn frames(&self) -> impl Iterator<Item = FrameParts<'_, Vec<u8>>> {
        self.0.iter().map(|bytes| FrameParts { bytes, values: &[], offset: 0 })
    }
}

fn group() -> Group {
    Database::STANDALONE.group().unwrap()
}

fn at(seq: u64) -> Position {
    Position { epoch: Epoch(1), seq: Seq(seq) }
}

/// The primary of a group that all nodes hold.
struct Primary {
    state: ControlState,
    core: Replication<Records>,
    replicas: Vec<NodeId>,
    last: u64,
    /// The resyncs of the group that are in progress.
    resyncs: BTreeMap<NodeId, u64>,
    now: Millis,
}

impl Primary {
    fn new(factor: u8, is_sync: bool) -> Primary {
        let nodes = (1..=u64::from(factor))
            .map(|number| Registration::current(NodeId::new(number).unwrap(), number));
        let (mut state, now) = (ControlState::blank(), Millis(1000));
        let settings = Settings { factor, ..Settings::default() };
        state.apply(&ControlCommand::form(ClusterId(1), settings, nodes.collect()));
        state.settings.extended.sync_databases =
            is_sync.then_some(Database::STANDALONE).into_iter().collect();
        let me = state.group(group()).primary.unwrap();
        let replicas: Vec<_> = state.nodes.keys().copied().filter(|it| *it != me.node).collect();
        let mut core = Replication::new(me, [], BACKLOG_BYTES);
        core.retain_at_most(16 * BACKLOG_BYTES);
        core.handle(Input::Applied(&state), now);
        for &node in &replicas {
            core.handle(Input::PeerUp(state.member(node).unwrap()), now);
            let have = |group| Have { group, epoch: Epoch(1), position: Some(at(0)) };
            let all = Message::Have(Group::with_pinned().map(have).collect());
            core.handle(Input::Message(node, all), now);
        }
        let mut primary = Primary { state, core, replicas, last: 0, resyncs: BTreeMap::new(), now };
        primary.pass(TICK_MS);
        primary
    }

    /// Logs one piece with records of these sizes.
    fn write(&mut self, sizes: &[usize]) {
        let (group, first) = (group(), Seq(self.last + 1));
        let frame = |&size: &usize| {
            self.last += 1;
            let (mut bytes, Position { epoch, seq }) = (Vec::new(), at(self.last));
            let header = Header { kind: Kind::Effects, group, epoch, seq, time: GroupTime(1) };
            let mut frame = OpenFrame::begin(&mut bytes);
            frame.push(&mut bytes, &header, size).unwrap();
            bytes.extend_from_slice(&vec![0; size]);
            frame.close(&mut bytes);
            bytes
        };
        let frames = sizes.iter().map(frame).collect();
        self.core.logged(Records(frames, [Mark { group, first, last: Seq(self.last) }]), self.now);
    }

    /// Sends the next message with records, and returns its size in MiB.
    fn send(&mut self, to: NodeId) -> Option<usize> {
        let mut out = Selection::default();
        self.core.next_append(to, &mut out).then(|| out.len() / MIB)
    }

    fn receive(&mut self, from: NodeId, message: Message<'static>) {
        self.core.handle(Input::Message(from, message), self.now);
    }

    fn acknowledge(&mut self, from: NodeId, seq: u64) {
        let acked = Acked { group: group(), epoch: Epoch(1), seq: Seq(seq) };
        self.receive(from, Message::Stored(vec![acked]));
    }

    /// Performs all actions, and returns whether a replica was allowed to drop its data.
    fn drain(&mut self) -> bool {
        let mut has_granted = false;
        while let Some(output) = self.core.poll() {
            match output {
                Output::StartResync { to, id, .. } => drop(self.resyncs.insert(to, id)),
                Output::CancelResync(to, ..) => drop(self.resyncs.remove(&to)),
                Output::Send(_, Message::DiscardReply { is_granted, .. }) => {
                    has_granted = is_granted
                }
                Output::Send(to, Message::LeaseRequest { sent, .. }) => {
                    self.receive(to, Message::LeaseGrant { sent, version: self.state.version });
                }
                Output::Propose(changes) => {
                    self.state.apply(&ControlCommand::Change(changes));
                    self.core.handle(Input::Applied(&self.state), self.now);
                }
                _ => {}
            }
        }
        has_granted
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.now = self.now.after(TICK_MS);
            self.core.handle(Input::Tick, self.now);
            self.core.poll_commits(self.now, |_, _| ());
            self.drain();
        }
    }

    /// Loses a record, so that all replicas get a resync.
    fn overrun(&mut self) {
        self.last += 1;
        self.core.missed(group(), Seq(self.last), self.now);
        self.pass(300);
        assert_eq!(self.resyncs.len(), self.replicas.len());
    }

    fn request_discard(&mut self, from: NodeId) -> bool {
        self.receive(from, Message::DiscardRequest { group: group(), id: self.resyncs[&from] });
        self.drain()
    }

    fn finish_sending(&mut self, to: NodeId) {
        let sent = Input::ResyncSent(to, group(), self.resyncs[&to], at(self.last));
        self.core.handle(sent, self.now);
    }

    fn finish_resync(&mut self, to: NodeId) {
        let id = self.resyncs.remove(&to).unwrap();
        self.receive(to, Message::ResyncDone(ResyncDone { group: group(), id, complete: true }));
    }

    fn is_in_sync(&self, node: NodeId) -> bool {
        self.state.group(group()).in_sync(node).is_some()
    }
}

#[test]
fn writers_wait_for_a_replica_that_receives_large_records() {
    let mut primary = Primary::new(2, false);
    let replica = primary.replicas[0];
    primary.write(&[2 * MIB]);
    assert_eq!(primary.core.delay_ms(), DELAY_MS_MAX, "one large value stops no writer");
    // Longer than writers wait for a replica that is too slow.
    for seq in 1..=20 {
        primary.write(&[2 * MIB]);
        assert_eq!(primary.send(replica), Some(2));
        primary.pass(900);
        assert_eq!(primary.core.delay_ms(), DELAY_MS_STOPPED, "{seq}");
        primary.acknowledge(replica, seq);
    }
    primary.send(replica);
    primary.acknowledge(replica, 21);
    primary.pass(500);
    assert_eq!((primary.core.delay_ms(), primary.resyncs.len()), (0, 0));
}

#[test]
fn a_piece_with_many_large_records_is_sent_in_several_messages() {
    let mut primary = Primary::new(2, false);
    primary.write(&[5 * MIB, 6 * MIB, 10]);
    let replica = primary.replicas[0];
    assert_eq!(std::iter::from_fn(|| primary.send(replica)).collect::<Vec<_>>(), [5, 6, 0]);
}

#[test]
fn silent_and_crawling_replicas_do_not_stop_writers_for_long() {
    for (crawls, wait_ms) in [(false, 500), (true, PRESSED_MS_MAX)] {
        let mut primary = Primary::new(2, false);
        (0..40).for_each(|_| primary.write(&[MIB / 16]));
        let began = primary.now;
        while primary.core.delay_ms() > 0 {
            assert!(primary.now.since(began) < wait_ms + 200);
            if crawls {
                primary.core.transmitted(primary.replicas[0], primary.now);
            }
            primary.pass(TICK_MS);
        }
        assert!(primary.now.since(began) >= wait_ms);
        primary.pass(300);
        assert_eq!(primary.resyncs.len(), 1);
    }
}

#[test]
fn retained_records_are_bounded_even_if_writers_do_not_stop() {
    let mut primary = Primary::new(2, false);
    (0..10).for_each(|_| primary.write(&[2 * MIB]));
    primary.pass(300);
    assert_eq!((primary.core.delay_ms(), primary.resyncs.len()), (0, 1));
}

#[test]
fn records_are_retained_while_a_resync_is_saved_unless_the_disk_hangs() {
    for (save_ms, sent) in [(3000, Some(2)), (6000, None)] {
        let mut primary = Primary::new(2, false);
        let replica = primary.replicas[0];
        primary.overrun();
        primary.finish_sending(replica);
        (0..2).for_each(|_| primary.write(&[2 * MIB]));
        primary.pass(save_ms);
        assert_eq!(primary.core.delay_ms() > 0, sent.is_some());
        primary.finish_resync(replica);
        assert_eq!(primary.send(replica), sent);
    }
}

#[test]
fn replicas_are_rebuilt_one_at_a_time_and_outside_the_in_sync_set() {
    for is_sync in [false, true] {
        let mut primary = Primary::new(3, is_sync);
        primary.overrun();
        primary.replicas.clone().into_iter().for_each(|it| assert!(!primary.request_discard(it)));
        for _ in 0..2 {
            primary.pass(1000);
            let node = *primary.resyncs.keys().next().unwrap();
            assert!(!primary.is_in_sync(node) && primary.request_discard(node));
            primary.pass(2 * REBUILD_WAIT_MS_MAX);
            assert_eq!(primary.resyncs.len(), 1);
            assert!(!is_sync || primary.state.group(group()).in_sync.len() == 2);
            primary.finish_sending(node);
            primary.finish_resync(node);
            primary.acknowledge(node, primary.last);
        }
        primary.pass(1000);
        assert_eq!(primary.state.group(group()).in_sync.len(), 3);
    }
}

#[test]
fn the_only_replica_leaves_the_in_sync_set_even_below_min_isr() {
    let mut primary = Primary::new(2, true);
    let replica = primary.replicas[0];
    primary.overrun();
    primary.pass(2000);
    assert!(primary.is_in_sync(replica) && !primary.request_discard(replica));
    primary.pass(1000);
    assert!(!primary.is_in_sync(replica) && primary.request_discard(replica));
}
