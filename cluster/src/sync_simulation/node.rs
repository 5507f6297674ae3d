//! A simulated node: its log, its disk, and the driver around the real [`Replication`].

use super::checks::HeldReply;
use super::world::group;
use crate::control::{GroupChange, Position};
use crate::message::{HEAD_BYTES, Message, ResyncBegin, ResyncEnd, STREAM_SALT};
use crate::node::{Member, NodeId};
use crate::record::frame::{Frame, OpenFrame};
use crate::record::select::{FrameParts, Selection};
use crate::record::{Epoch, GroupTime, Header, Kind, Seq};
use crate::replication::{Claim, Commit, Input, Mark, Output, Piece, Replication};
use crate::time::Millis;

/// Small, so that it is overrun now and then.
const BACKLOG_BYTES: u64 = 4096;

/// Each record's epoch, and a hash of the log up to that record.
pub(super) type Log = Vec<(Epoch, u64)>;

type Records = Vec<(Header, Vec<u8>)>;

/// One record, and the size of the large value that it stands for.
pub(super) struct LogPiece(Vec<u8>, [Mark; 1], usize);

impl Piece for LogPiece {
    type Value = Vec<u8>;

    fn bytes(&self) -> usize {
        self.0.len() + self.2
    }

    fn marks(&self) -> &[Mark] {
        &self.1
    }

    fn frames(&self) -> impl Iterator<Item = FrameParts<'_, Vec<u8>>> {
        std::iter::once(FrameParts { bytes: &self.0, values: &[], offset: 0 })
    }
}

/// What travels between nodes.
pub(super) enum Packet {
    Message(Vec<u8>),
    Records(Vec<u8>),
    ResyncBegin(ResyncBegin),
    ResyncEnd(ResyncEnd, Log),
}

/// The group's data on a node. An empty log is no replica.
#[derive(Default)]
pub(super) struct Store {
    pub(super) log: Log,
    /// How many records are on disk.
    pub(super) synced: usize,
    /// Whether the log continues a resync that is not on disk yet.
    pub(super) is_unsaved: bool,
    /// The hashes of the records received since the checks last looked.
    pub(super) received: Vec<u64>,
    /// Whether a resync does not fit beside the data.
    pub(super) is_large: bool,
    /// Whether some records are larger than the backlog.
    pub(super) has_large_values: bool,
    /// Whether replication has dropped the data, and none has arrived since.
    pub(super) was_discarded: bool,
    /// Whether the next record is lost on its way to the backlog.
    pub(super) overruns: bool,
    pieces: Vec<LogPiece>,
}

impl Store {
    pub(super) fn position(&self) -> Position {
        let epoch = self.log.last().map_or(Epoch(0), |(epoch, _)| *epoch);
        Position { epoch, seq: Seq(self.log.len() as u64) }
    }

    pub(super) fn append(&mut self, kind: Kind, epoch: Epoch, payload: &[u8]) {
        let before = self.log.last().map_or(0, |(_, hash)| *hash);
        let value = payload.try_into().map_or(epoch.0, u64::from_le_bytes);
        let hash = super::Random(before ^ value).next();
        self.log.push((epoch, hash));
        self.received.push(hash);
        let (group, seq, mut bytes) = (group(), self.position().seq, Vec::new());
        let mut frame = OpenFrame::begin(&mut bytes);
        let header = Header { kind, group, epoch, seq, time: GroupTime(1) };
        frame.push(&mut bytes, &header, payload.len()).expect("a short record");
        bytes.extend_from_slice(payload);
        frame.close(&mut bytes);
        let is_large = self.has_large_values && hash.is_multiple_of(8);
        let value_bytes = if is_large { 2 * BACKLOG_BYTES as usize } else { 0 };
        self.pieces.push(LogPiece(bytes, [Mark { group, first: seq, last: seq }], value_bytes));
    }

    /// Keeps only the first records, as after a crash.
    pub(super) fn truncate(&mut self, records: usize) {
        self.log.truncate(if std::mem::take(&mut self.is_unsaved) { 0 } else { records });
        self.synced = self.log.len();
        self.pieces.clear();
    }
}

/// One run of a node.
pub(super) struct Process {
    pub(super) me: Member,
    pub(super) core: Replication<LogPiece>,
    /// The index of the control state that it has applied.
    pub(super) applied: usize,
    /// Whether `wal.policy` is `sync`.
    pub(super) is_gating: bool,
    pub(super) serves: bool,
    pub(super) commit: Commit,
    pub(super) held: Vec<HeldReply>,
    pub(super) outbox: Vec<(NodeId, Packet)>,
    pub(super) proposals: Vec<GroupChange>,
    /// The resync that the next sync of the disk saves.
    pub(super) saving: Option<u64>,
    staged: Log,
    /// The records that another thread is applying.
    applying: Option<(Claim, Records)>,
}

impl Process {
    pub(super) fn new(me: Member, store: &Store, is_gating: bool) -> Process {
        let restored = (!store.log.is_empty()).then(|| (group(), store.position()));
        let mut core = Replication::new(me, restored, BACKLOG_BYTES);
        core.retain_at_most(4 * BACKLOG_BYTES);
        let (applied, serves, commit, held, outbox, proposals, saving, staged) = Default::default();
        Process {
            me,
            core,
            applied,
            is_gating,
            serves,
            commit,
            held,
            outbox,
            proposals,
            saving,
            staged,
            applying: None,
        }
    }

    pub(super) fn handle(&mut self, input: Input<'_>, store: &mut Store, now: Millis) {
        if matches!(input, Input::Applied(it) if self.core.is_claimed(&self.core.reassigned_by(it)))
        {
            self.finish_applying(store, now);
        }
        self.core.handle(input, now);
        self.drive(store, now);
    }

    /// Whether the packet can be received now. Otherwise its stream waits.
    pub(super) fn takes(&self, packet: &Packet) -> bool {
        match packet {
            Packet::Message(_) => true,
            Packet::Records(_) | Packet::ResyncBegin(_) => self.applying.is_none(),
            Packet::ResyncEnd(..) => self.applying.is_none() && !self.core.awaits_discard(group()),
        }
    }

    pub(super) fn finish_applying(&mut self, store: &mut Store, now: Millis) {
        let Some((claim, records)) = self.applying.take() else { return };
        records
            .iter()
            .for_each(|(header, payload)| store.append(header.kind, header.epoch, payload));
        self.core.end_claim(claim, records.into_iter().map(|(header, _)| header));
        self.drive(store, now);
    }

    pub(super) fn receive(&mut self, from: NodeId, packet: Packet, store: &mut Store, now: Millis) {
        match packet {
            Packet::Message(bytes) => {
                let message = Message::decode(&bytes).expect("valid");
                if let Message::DiscardReply { .. } = message {
                    self.finish_applying(store, now);
                }
                self.core.handle(Input::Message(from, message), now);
            }
            Packet::Records(bytes) => {
                let frame = Frame::read(&bytes[HEAD_BYTES..], STREAM_SALT).expect("valid");
                let mut records = frame.records().collect();
                let claim = self.core.claim(from, &mut records, now, |_| true);
                let records = records.iter().map(|it| (it.header, it.payload.to_vec())).collect();
                self.applying = Some((claim, records));
            }
            Packet::ResyncBegin(begin) => {
                self.core.handle(Input::Message(from, Message::ResyncBegin(begin)), now);
                if store.is_large && self.core.position(group()).is_some() {
                    self.core.request_discard(from, group(), begin.id);
                }
            }
            Packet::ResyncEnd(end, log) => {
                self.staged = log;
                self.core.handle(Input::Message(from, Message::ResyncEnd(end)), now);
            }
        }
        self.drive(store, now);
    }

    /// Does everything that the state machine asks for.
    pub(super) fn drive(&mut self, store: &mut Store, now: Millis) {
        let durable = Seq(if self.is_gating { store.synced as u64 } else { u64::MAX });
        self.core.report_stored(|_| durable);
        loop {
            for piece in store.pieces.drain(..) {
                match std::mem::take(&mut store.overruns) {
                    true => self.core.missed(group(), piece.1[0].last, now),
                    false => self.core.logged(piece, now),
                }
            }
            self.core.poll_commits(now, |_, commit| self.commit = commit);
            let Some(output) = self.core.poll() else { break };
            self.perform(output, store, now);
        }
    }

    pub(super) fn send_records(&mut self, to: NodeId) {
        let mut records = Selection::default();
        while self.core.next_append(to, &mut records) {
            self.outbox.push((to, Packet::Records(std::mem::take(&mut records.bytes))));
        }
    }

    fn perform(&mut self, output: Output, store: &mut Store, now: Millis) {
        let (position, time) = (store.position(), GroupTime(1));
        match output {
            Output::Send(to, message) => {
                self.outbox.push((to, Packet::Message(message.to_bytes())))
            }
            Output::StartResync { to, group, epoch, id } => {
                let end =
                    ResyncEnd { group, id, position, time, counted: time, items: 0, digest: 0 };
                self.outbox.push((to, Packet::ResyncBegin(ResyncBegin { group, epoch, id })));
                self.outbox.push((to, Packet::ResyncEnd(end, store.log.clone())));
                self.core.handle(Input::ResyncSent(to, group, id, position), now);
            }
            Output::CancelResync(..) => {}
            Output::Propose(changes) => self.proposals.extend(changes),
            Output::Lead(_, epoch, position) => {
                if position.is_none() {
                    store.truncate(0);
                }
                store.append(Kind::EpochStart, epoch, &[]);
                self.serves = true;
            }
            Output::Stop(group) => {
                self.serves = false;
                self.core.handle(Input::Stopped(group, position), now);
            }
            Output::Resume(_) => self.serves = true,
            Output::Drop(_) | Output::Discard(_) => {
                store.was_discarded |= !store.log.is_empty();
                store.truncate(0);
            }
            Output::Verify(end) => {
                store.truncate(0);
                (store.log, store.is_unsaved) = (std::mem::take(&mut self.staged), true);
                store.received.extend(store.log.iter().map(|(_, hash)| hash));
                self.core.handle(Input::Verified(end, true), now);
            }
            Output::Save(_, id) => self.saving = Some(id),
        }
    }
}
