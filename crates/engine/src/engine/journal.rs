//! The log of a shard in memory: effects of commands, as records in frames, until they are
//! collected. Knows neither their later use nor the items.

mod followed;
mod large;
mod short;
mod together;
mod upstreams;

pub(super) use together::RECORD_BYTES_MAX;

use super::export::Export;
use super::layout::ShardGroups;
use super::log::{LogPiece, LogShared};
use super::store::prefetch_to_write;
use super::walks::Walk;
use crate::limits::{LOG_EXPIRED_MS, LOG_FRAME_BYTES};
use bytes::Bytes;
use cluster::record::frame::OpenFrame;
use cluster::record::{Epoch, GroupTime, Header, Kind, Seq};
use cluster::replication::Mark;
use cluster::slot::Group;
use cluster::standby::Upstream;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::effect::Effect;
use std::sync::Arc;

/// The log of a shard's groups.
#[derive(Debug)]
pub(in crate::engine) struct Journal {
    shard: usize,
    layout: ShardGroups,
    groups: Box<[GroupLog]>,
    mode: Mode,
    /// Whether a record of another node's primary is being carried out: changes of its group are
    /// that record, those of other groups are evictions to make room for it.
    replaying: bool,
    piece: LogPiece,
    open: Option<OpenFrame>,
    /// Groups with records in the current piece, by their index in the shard, and the first record.
    touched: Vec<(u16, Seq)>,
    time: GroupTime,
    /// Records of a command that locks several shards; they go into one frame when it is complete.
    deferred: Option<Vec<Deferred>>,
    /// Their size, since a transaction began.
    deferred_size: together::Size,
    /// Whether what waits becomes one record for each group.
    merging: bool,
    /// Whether records of different groups get separate frames.
    apart: bool,
    /// See [`super::Engine::log_commands_whole`].
    pub(super) merges_commands: bool,
    walks: Vec<Walk>,
    /// Number of walks started so far.
    walked: u64,
    expired_recorded: Time,
    /// Whether records carry the time of another cluster, and never this machine's.
    is_read_only: bool,
    /// For each group, or empty if none has any.
    upstreams: Vec<Upstream>,
    shared: Arc<LogShared>,
}

/// Position of a group's log. It lies within one cache line, which a write prefetches.
#[derive(Clone, Copy, Debug)]
#[repr(align(32))]
struct GroupLog {
    epoch: Epoch,
    seq: Seq,
    /// Latest time in its records; other primaries may have different clocks.
    time: GroupTime,
    touched: bool,
    walked: bool,
    expired: bool,
    /// Whether its records come from another node's primary.
    followed: bool,
    /// Whether items were dropped without being recorded, so that other nodes with the same log
    /// position have more.
    is_incomplete: bool,
}

const _: () = assert!(size_of::<GroupLog>() == align_of::<GroupLog>());

/// A record that waits for the others of its command.
#[derive(Clone, Debug)]
pub(super) struct Deferred {
    header: Header,
    payload: Vec<u8>,
    /// Values that are stored separately, in order.
    values: Vec<together::Apart>,
    /// A collection that becomes the whole payload when the log collects the record.
    export: Option<Box<Export>>,
}

/// How changes are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// Changes are ignored, because they come from a log.
    Off,
    /// Changes are counted and forwarded to walks.
    Count,
    /// Changes are recorded.
    Record,
}

/// What a change affects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scope<'a> {
    /// The item at this position in the hash order of its group.
    Item(u32),
    /// An item whose new value is this buffer.
    Shared(u32, &'a Bytes),
    /// The whole group.
    Group,
    /// Only the log, because walks have received the change in another form.
    Log,
}

impl Journal {
    /// Creates a log without records, in [`Mode::Off`].
    pub(super) fn new(shard: usize, layout: ShardGroups, shared: Arc<LogShared>) -> Journal {
        let fresh = GroupLog {
            epoch: Epoch(1),
            seq: Seq(0),
            time: GroupTime(0),
            touched: false,
            walked: false,
            expired: false,
            followed: false,
            is_incomplete: false,
        };
        Journal {
            shard,
            layout,
            groups: vec![fresh; layout.len()].into(),
            mode: Mode::Off,
            replaying: false,
            piece: LogPiece::default(),
            open: None,
            touched: Vec::new(),
            time: GroupTime(0),
            deferred: None,
            deferred_size: together::Size::default(),
            merging: false,
            apart: false,
            merges_commands: false,
            walks: Vec::new(),
            walked: 0,
            expired_recorded: Time(0),
            is_read_only: false,
            upstreams: Vec::new(),
            shared,
        }
    }

    /// Whether the log has not been started, as while data is loaded.
    pub(super) fn is_off(&self) -> bool {
        self.mode == Mode::Off
    }

    /// Whether changes are kept for a log or for replicas.
    pub(super) fn is_recording(&self) -> bool {
        self.mode == Mode::Record
    }

    /// Changes the mode. Unless the new one records changes, records that were not collected are
    /// dropped.
    pub(super) fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
        if mode != Mode::Record {
            self.take(&mut LogPiece::default());
        }
    }

    /// Sets the position of a group's log.
    pub(super) fn set(&mut self, group: Group, epoch: Epoch, seq: Seq, time: GroupTime) {
        let log = &mut self.groups[self.local(group)];
        (log.epoch, log.seq, log.time) = (epoch.max(Epoch(1)), seq, time);
    }

    /// Last record of a group, and the latest time in its log.
    pub(super) fn position(&self, group: Group) -> (Epoch, Seq, GroupTime) {
        let log = &self.groups[self.local(group)];
        (log.epoch, log.seq, log.time)
    }

    /// Where that position is stored, for prefetching.
    #[inline]
    pub(super) fn position_address(&self, group: Group) -> *const u8 {
        (&raw const self.groups[self.local(group)].seq).cast()
    }

    /// Reports the last record of each group.
    pub(super) fn each_position(&self, mut tell: impl FnMut(Group, Seq)) {
        for (local, log) in self.groups.iter().enumerate() {
            tell(self.group(local), log.seq);
        }
    }

    /// An item of a group is about to be evicted.
    #[inline]
    pub(super) fn gives_up(&mut self, local: usize) {
        self.groups[local].is_incomplete |= self.mode == Mode::Off;
        if self.is_read_only {
            self.mark_partial(local);
        }
    }

    /// Sets whether a group is incomplete, because items did not fit while data was loaded.
    pub(super) fn set_incomplete(&mut self, group: Group, is_incomplete: bool) {
        let local = self.local(group);
        self.groups[local].is_incomplete = is_incomplete;
    }

    /// Whether the group is incomplete, because items did not fit while data was loaded.
    pub(super) fn is_incomplete(&self, group: Group) -> bool {
        self.groups[self.local(group)].is_incomplete
    }

    #[inline]
    fn local(&self, group: Group) -> usize {
        self.layout.local(group)
    }

    fn group(&self, local: usize) -> Group {
        self.layout.group(local)
    }

    /// Begins a command: sets the time of its records, and ends the frame if that is long enough.
    #[inline]
    pub(super) fn begin(&mut self, now: Time) {
        if self.time.0 < now.0 && !self.is_read_only {
            self.time = GroupTime(now.0);
        }
        if let Some(open) = &self.open
            && open.body_bytes(&self.piece.bytes) >= LOG_FRAME_BYTES
        {
            self.close();
        }
    }

    /// Records a change of a group that has just been made.
    #[inline]
    pub(super) fn record(&mut self, local: usize, effect: &Effect<'_>, scope: Scope<'_>) {
        if self.mode != Mode::Record || self.replays(local) {
            return self.count(local, effect, scope);
        }
        debug_assert!(!self.groups[local].followed, "a change of another node's group");
        let header = self.next_header(local, Kind::Effects);
        if self.groups[local].walked {
            self.forward(header.group, effect, scope);
        }
        if self.deferred.is_some() {
            return self.put_deferred(header, effect, scope);
        }
        self.push(&header, effect.encoded_bytes());
        match scope {
            Scope::Shared(_, value) => {
                let at = effect.encode_around(&mut self.piece.bytes);
                self.splice(at, value.clone());
            }
            Scope::Item(_) | Scope::Group | Scope::Log => effect.encode(&mut self.piece.bytes),
        }
    }

    /// Whether changes of a group are those of a record that is being carried out.
    #[inline]
    fn replays(&self, local: usize) -> bool {
        self.replaying && self.groups[local].followed
    }

    /// Handles a change that is not recorded here.
    fn count(&mut self, local: usize, effect: &Effect<'_>, scope: Scope<'_>) {
        match self.mode {
            Mode::Off => return,
            Mode::Count if !self.replays(local) => {
                self.next_header(local, Kind::Effects);
            }
            Mode::Count | Mode::Record => {}
        }
        if self.groups[local].walked {
            self.forward(self.group(local), effect, scope);
        }
    }

    /// Creates the header of a group's next record, which counts from now on.
    #[inline]
    fn next_header(&mut self, local: usize, kind: Kind) -> Header {
        let log = &mut self.groups[local];
        log.seq = log.seq.next();
        log.time = log.time.max(self.time);
        let header = Header {
            kind,
            group: self.layout.group(local),
            epoch: log.epoch,
            seq: log.seq,
            time: log.time,
        };
        if self.mode == Mode::Record {
            self.note_touched(local);
        }
        header
    }

    #[inline]
    fn note_touched(&mut self, local: usize) {
        let log = &mut self.groups[local];
        if !log.touched {
            log.touched = true;
            self.touched.push((local as u16, log.seq));
        }
    }

    /// The time that the next record of a group is stamped with, at least. It only grows, whatever
    /// the machine's clock does: together with their own clock others go by it.
    pub(super) fn time_of(&self, local: usize) -> Time {
        Time(self.groups[local].time.max(self.time).0)
    }

    /// An item of the group was removed because its time had come.
    #[inline]
    pub(super) fn expired(&mut self, local: usize) {
        let log = &mut self.groups[local];
        log.expired = !log.followed;
    }

    /// Records from time to time which groups had expired items, with one record for each.
    pub(super) fn upkeep(&mut self, now: Time) {
        self.begin(now);
        if self.is_read_only || now.0.abs_diff(self.expired_recorded.0) < LOG_EXPIRED_MS {
            return;
        }
        self.expired_recorded = now;
        for local in 0..self.groups.len() {
            if std::mem::take(&mut self.groups[local].expired) {
                self.record(local, &Effect::ExpireUpTo { up_to: now }, Scope::Group);
            }
        }
    }

    /// Prefetches the memory for the next records. Without this, writing them would delay whoever
    /// takes the next lock.
    #[inline]
    pub(super) fn prefetch(&self, bytes: usize) {
        if self.mode == Mode::Record {
            let at = self.piece.bytes.as_ptr().wrapping_add(self.piece.bytes.len());
            for offset in (0..bytes).step_by(64) {
                prefetch_to_write(at.wrapping_add(offset));
            }
        }
    }

    /// Begins a record in the current frame, or in a new one.
    #[inline]
    fn push(&mut self, header: &Header, payload_bytes: usize) {
        let bytes = &mut self.piece.bytes;
        if let Some(open) = &mut self.open
            && open.push(bytes, header, payload_bytes).is_ok()
        {
            return;
        }
        self.push_first(header, payload_bytes);
    }

    #[cold]
    fn push_first(&mut self, header: &Header, payload_bytes: usize) {
        self.close();
        self.shared.mark(self.shard);
        let mut open = OpenFrame::begin(&mut self.piece.bytes);
        let pushed = open.push(&mut self.piece.bytes, header, payload_bytes);
        assert!(pushed.is_ok(), "a record fits an empty frame");
        self.open = Some(open);
    }

    fn splice(&mut self, at: usize, value: Bytes) {
        if let Some(open) = &mut self.open {
            open.skip(value.len());
        }
        self.piece.splices.push((at, self.shared.hold(value)));
    }

    /// Ends the current frame.
    fn close(&mut self) {
        let Some(open) = self.open.take() else { return };
        match open.close(&mut self.piece.bytes) {
            Some(bytes) => {
                self.piece.end_frame(open.start(), bytes);
                self.shared.add(1, bytes as u64);
            }
            None => self.piece.bytes.truncate(open.start()),
        }
    }

    /// Returns everything recorded since the last call, in exchange for an empty piece.
    pub(super) fn take(&mut self, piece: &mut LogPiece) {
        self.close();
        for (local, first) in self.touched.drain(..) {
            let log = &mut self.groups[usize::from(local)];
            log.touched = false;
            let group = self.layout.group(usize::from(local));
            self.piece.marks.push(Mark { group, first, last: log.seq });
        }
        piece.clear();
        std::mem::swap(&mut self.piece, piece);
    }
}

/// Commands that lock several shards.
impl Journal {
    /// Keeps records until [`Journal::take_deferred`] is called, unless groups are recorded
    /// separately.
    pub(super) fn defer(&mut self) {
        self.deferred = (!self.apart).then(Vec::new);
    }

    /// From now on, records of different groups never share a frame.
    pub(super) fn keep_groups_apart(&mut self) {
        self.apart = true;
    }

    /// Takes the waiting records. The shard's current frame ends before them: a frame counts as a
    /// whole, and if it contained records from before and after them, it would have to wait for
    /// their frame, and theirs for it.
    pub(super) fn take_deferred(&mut self) -> Vec<Deferred> {
        self.merging = false;
        let records = self.deferred.take().unwrap_or_default();
        if !records.is_empty() {
            self.close();
        }
        records
    }

    fn put_deferred(&mut self, header: Header, effect: &Effect<'_>, scope: Scope<'_>) {
        if self.merging && self.merge(&header, effect, scope) {
            return;
        }
        let Some(deferred) = &mut self.deferred else { return };
        let mut record = Deferred::new(header, effect.encoded_bytes());
        record.add(effect, scope);
        self.deferred_size.replace(together::Size::default(), record.size());
        deferred.push(record);
    }

    /// Writes the records of one command, from this and other shards, as one frame.
    pub(super) fn join(&mut self, records: Vec<Deferred>) {
        if records.is_empty() {
            return;
        }
        // What this shard recorded before comes first, even if none of these records is its own.
        self.close();
        for record in &records {
            let Header { group, seq, .. } = record.header;
            self.piece.marks.push(Mark { group, first: seq, last: seq });
        }
        self.write_records(records);
        self.close();
    }

    /// Notes that this shard shares a frame with others, and must be collected together with them.
    pub(super) fn mark_joined(&self) {
        self.shared.mark_joined(self.shard);
    }
}
