//! Passes log records from the engine to the log. All shards' pieces are collected together and
//! form a consistent cut. Knows no file; whoever collects a piece seals its frames.

mod merge;
mod take;

pub use take::Collect;

use super::Engine;
use super::journal::{Deferred, Journal, Mode};
use crate::limits::{LOG_PIECE_KEPT_BYTES_MAX, LOG_POSTPONED_BYTES};
use bytes::Bytes;
use cluster::database::DatabaseSet;
use cluster::record::frame::{HEAD_BYTES, OpenFrame, seal};
use cluster::record::select::{FrameParts, between};
use cluster::record::{Epoch, GroupTime, Salt, Seq};
use cluster::replication::{Flows, Mark, Piece};
use cluster::slot::Group;
use smallvec::SmallVec;
use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Complete frames, usually of one shard, not yet sealed. Large values are shared with the store.
#[derive(Clone, Debug, Default)]
pub struct LogPiece {
    pub(super) bytes: Vec<u8>,
    /// Large values with their positions in `bytes`, in order.
    pub(super) splices: Vec<(usize, Bytes)>,
    frames: Vec<FrameSpan>,
    postponed: Vec<PostponedFrame>,
    /// The records of each group in the piece.
    pub(super) marks: Vec<Mark>,
    /// Groups whose logs restart in the piece, repeated for each restart.
    pub(super) restarts: Vec<Group>,
}

#[derive(Clone, Debug)]
struct FrameSpan {
    bytes: Range<usize>,
    splices: Range<usize>,
    total_bytes: usize,
    /// The flows that may have records in it.
    flows: Flows,
}

impl FrameSpan {
    fn new(bytes: Range<usize>, splices: Range<usize>, total_bytes: usize) -> FrameSpan {
        FrameSpan { bytes, splices, total_bytes, flows: Flows::ALL }
    }
}

/// A frame with a large collection, which [`Engine::take_log`] writes after it has released the
/// lock.
#[derive(Clone, Debug)]
struct PostponedFrame {
    /// Number of written frames before it.
    place: usize,
    records: Vec<Deferred>,
    counted_bytes: u64,
}

/// State of the log shared by all shards of an engine.
#[derive(Debug)]
pub(super) struct LogShared {
    /// Size of the complete frames that were not collected yet.
    bytes: AtomicU64,
    frames: AtomicU64,
    /// Size of the large values that frames refer to, whether or not they were collected.
    held_bytes: AtomicU64,
    /// Whether each shard may share a waiting frame with another one. Changes under its lock.
    joined: Box<[AtomicBool]>,
    dirty: Box<[AtomicBool]>,
    /// For each group, the number of log restarts that are not on disk yet.
    restarts: Box<[AtomicU32]>,
    /// For each group, whether its log has ever restarted.
    has_restarted: Box<[AtomicBool]>,
    /// For each group, whether it has only a part of a copy from another cluster.
    pub(super) is_copying: Box<[AtomicBool]>,
    /// Called when there are records to collect after there were none.
    nudge: OnceLock<Nudge>,
    /// The same for the thread that writes them to disk.
    writer: OnceLock<Nudge>,
}

/// A callback that runs while a shard is locked. It must be fast and must not call the engine.
struct Nudge(Box<dyn Fn() + Send + Sync>);

impl fmt::Debug for Nudge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Nudge")
    }
}

/// A large value that counts as held by the log until this is dropped.
struct HeldValue(Bytes, Arc<LogShared>);

impl AsRef<[u8]> for HeldValue {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for HeldValue {
    fn drop(&mut self) {
        self.1.held_bytes.fetch_sub(self.0.len() as u64, Ordering::Relaxed);
    }
}

impl LogShared {
    pub(super) fn new(shards: usize) -> LogShared {
        LogShared {
            bytes: AtomicU64::new(0),
            frames: AtomicU64::new(0),
            held_bytes: AtomicU64::new(0),
            joined: (0..shards).map(|_| AtomicBool::new(false)).collect(),
            dirty: (0..shards).map(|_| AtomicBool::new(false)).collect(),
            restarts: Group::with_pinned().map(|_| AtomicU32::new(0)).collect(),
            has_restarted: Group::with_pinned().map(|_| AtomicBool::new(false)).collect(),
            is_copying: Group::with_pinned().map(|_| AtomicBool::new(false)).collect(),
            nudge: OnceLock::new(),
            writer: OnceLock::new(),
        }
    }

    /// Counts a value in [`LogShared::held_bytes`] for as long as the result or a clone exists.
    pub(super) fn hold(self: &Arc<Self>, value: Bytes) -> Bytes {
        self.held_bytes.fetch_add(value.len() as u64, Ordering::Relaxed);
        Bytes::from_owner(HeldValue(value, Arc::clone(self)))
    }

    /// Size of the large values that are still to be written to disk or sent to replicas.
    pub(super) fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// A group's log restarts, so its sequence numbers may go back.
    pub(super) fn restart(&self, group: Group) {
        let group = usize::from(group.number());
        self.has_restarted[group].store(true, Ordering::Release);
        self.restarts[group].fetch_add(1, Ordering::AcqRel);
    }

    /// The shard has records to collect.
    pub(super) fn mark(&self, shard: usize) {
        self.dirty[shard].store(true, Ordering::Release);
        for Nudge(nudge) in self.nudge.get().into_iter().chain(self.writer.get()) {
            nudge();
        }
    }

    pub(super) fn add(&self, frames: u64, bytes: u64) {
        self.frames.fetch_add(frames, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts a postponed frame, and returns the size with which it counts. All clients wait while
    /// the log is full, so a frame counts in full only if the log is already behind.
    pub(super) fn add_postponed(&self, bytes: u64) -> u64 {
        let is_behind = self.bytes.load(Ordering::Relaxed) >= LOG_POSTPONED_BYTES;
        let counted = if is_behind { bytes } else { bytes.min(LOG_POSTPONED_BYTES) };
        self.add(1, counted);
        counted
    }

    pub(super) fn mark_joined(&self, shard: usize) {
        // The flags share a cache line, which most commands then only read.
        if !self.joined[shard].load(Ordering::Relaxed) {
            self.joined[shard].store(true, Ordering::Release);
        }
    }
}

impl LogPiece {
    pub(super) fn end_frame(&mut self, start: usize, total_bytes: usize) {
        let splices_from = self.frames.last().map_or(0, |f| f.splices.end);
        let splices = splices_from..self.splices.len();
        self.frames.push(FrameSpan::new(start..self.bytes.len(), splices, total_bytes));
    }

    /// Adds a frame that is written later.
    pub(super) fn postpone(&mut self, records: Vec<Deferred>, counted_bytes: u64) {
        self.postponed.push(PostponedFrame { place: self.frames.len(), records, counted_bytes });
    }

    /// The size with which each frame was counted.
    fn counted_bytes(&self) -> impl Iterator<Item = u64> {
        let written = self.frames.iter().map(|frame| frame.total_bytes as u64);
        written.chain(self.postponed.iter().map(|frame| frame.counted_bytes))
    }

    /// Writes the postponed frames, and gives them their places among the others.
    fn write_postponed(&mut self) {
        while let Some(PostponedFrame { mut place, records, .. }) = self.postponed.pop() {
            let mut records = records.into_iter().map(Deferred::into_record).peekable();
            while records.peek().is_some() {
                let (mut open, first) = (OpenFrame::begin(&mut self.bytes), self.splices.len());
                while let Some((_, payload)) = records.next_if(|(header, payload)| {
                    open.push(&mut self.bytes, header, payload.len()).is_ok()
                }) {
                    open.skip(payload.len());
                    self.splices.push((self.bytes.len(), payload));
                }
                let total_bytes =
                    open.close(&mut self.bytes).expect("a record fits an empty frame");
                let (bytes, splices) = (open.start()..self.bytes.len(), first..self.splices.len());
                self.frames.insert(place, FrameSpan::new(bytes, splices, total_bytes));
                place += 1;
            }
        }
    }

    /// Removes all content, but keeps the usual amount of memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(LOG_PIECE_KEPT_BYTES_MAX);
        self.splices.clear();
        self.frames.clear();
        self.postponed.clear();
        self.marks.clear();
        self.restarts.clear();
    }

    /// Whether the piece is empty.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Number of frames.
    pub fn frames(&self) -> usize {
        self.frames.len()
    }

    /// Size of a frame.
    pub fn frame_bytes(&self, frame: usize) -> usize {
        self.frames[frame].total_bytes
    }

    /// The records of each group in the piece.
    pub fn marks(&self) -> &[Mark] {
        &self.marks
    }

    /// Groups whose logs restart in the piece, repeated for each restart.
    pub fn restarts(&self) -> &[Group] {
        &self.restarts
    }

    /// Adds salt and checksum to a frame and passes its bytes to `put` in order. The piece does not
    /// change, so that others can seal it for their own files or streams.
    pub fn seal(&self, frame: usize, salt: Salt, mut put: impl FnMut(&[u8])) {
        let FrameSpan { bytes, splices, .. } = &self.frames[frame];
        let (length, body) = self.bytes[bytes.clone()].split_at(HEAD_BYTES);
        let mut head = [0; HEAD_BYTES];
        head.copy_from_slice(length);
        let splices = &self.splices[splices.clone()];
        let offset = bytes.start + HEAD_BYTES;
        seal(&mut head, between(body, offset, splices), salt);
        put(&head);
        between(body, offset, splices).for_each(put);
    }
}

impl Piece for LogPiece {
    type Value = Bytes;

    fn bytes(&self) -> usize {
        self.bytes.capacity() + self.splices.iter().map(|(_, value)| value.len()).sum::<usize>()
    }

    fn marks(&self) -> &[Mark] {
        &self.marks
    }

    fn frames(&self) -> impl Iterator<Item = FrameParts<'_, Bytes>> {
        self.frames_of(Flows::ALL)
    }

    fn frames_of(&self, flows: Flows) -> impl Iterator<Item = FrameParts<'_, Bytes>> {
        let frames = self.frames.iter().filter(move |frame| frame.flows.intersects(flows));
        frames.map(|frame| FrameParts {
            bytes: &self.bytes[frame.bytes.clone()],
            values: &self.splices[frame.splices.clone()],
            offset: frame.bytes.start,
        })
    }
}

impl Engine {
    /// Gives every shard a log, which records nothing before [`Engine::start_log`] or
    /// [`Engine::count_only`].
    pub fn open_log(&self) {
        let shared = &self.log;
        for shard in self.all_shards() {
            let journal = Journal::new(shard, self.layout.groups(shard), Arc::clone(shared));
            self.lock(shard).store().set_journal(Some(Box::new(journal)));
        }
    }

    /// Whether the shards have a log.
    pub fn has_log(&self) -> bool {
        self.lock(0).store().journal().is_some()
    }

    /// Removes the logs of all shards, and ends all walks.
    pub fn close_log(&self) {
        for shard in self.all_shards() {
            self.lock(shard).store().set_journal(None);
        }
    }

    /// Sets the position of a group's log after recovery.
    pub fn set_log(&self, group: Group, epoch: Epoch, seq: Seq, time: GroupTime) {
        self.with_journal(group, |journal| journal.set(group, epoch, seq, time));
    }

    /// Last record of a group, and the latest time in its log; zeros without a log.
    pub fn log_position(&self, group: Group) -> (Epoch, Seq, GroupTime) {
        let mut position = Default::default();
        self.with_journal(group, |journal| position = journal.position(group));
        position
    }

    /// Reports the last record of every group, one shard after another.
    pub fn each_log_position(&self, mut tell: impl FnMut(Group, Seq)) {
        for shard in self.all_shards() {
            if let Some(journal) = self.lock(shard).store().journal() {
                journal.each_position(&mut tell);
            }
        }
    }

    /// Sequence number of a group's last record; 0 without a log.
    pub fn log_seq(&self, group: Group) -> Seq {
        self.lock(self.shard_of_group(group)).log_seq(group)
    }

    /// Starts to record all changes.
    pub fn start_log(&self) {
        self.each_journal(|journal| journal.set_mode(Mode::Record));
    }

    /// Starts to count changes and forward them to walks, without recording them. Records that were
    /// not collected are dropped.
    pub fn count_only(&self) {
        self.each_journal(|journal| journal.set_mode(Mode::Count));
        self.log.bytes.store(0, Ordering::Relaxed);
        self.log.frames.store(0, Ordering::Relaxed);
    }

    fn each_journal(&self, act: impl Fn(&mut Journal)) {
        for shard in self.all_shards() {
            if let Some(journal) = self.lock(shard).store().journal() {
                act(journal);
            }
        }
    }

    pub(super) fn with_journal(&self, group: Group, act: impl FnOnce(&mut Journal)) {
        if let Some(journal) = self.lock(self.shard_of_group(group)).store().journal() {
            act(journal);
        }
    }

    /// Whether items of a group did not fit while data was loaded. Other nodes with the same log
    /// position then have more items than this one.
    pub fn is_incomplete(&self, group: Group) -> bool {
        let mut is_incomplete = false;
        self.with_journal(group, |journal| is_incomplete = journal.is_incomplete(group));
        is_incomplete
    }

    /// Undoes [`Engine::set_incomplete`], because the group is loaded again.
    pub fn set_complete(&self, group: Group) {
        self.with_journal(group, |journal| journal.set_incomplete(group, false));
    }

    /// Marks a group as incomplete until a new copy has arrived or this node leads it.
    pub fn set_incomplete(&self, group: Group) {
        self.with_journal(group, |journal| journal.set_incomplete(group, true));
    }

    /// Number of bytes to collect, accurate to one frame per shard.
    #[inline]
    pub fn log_bytes(&self) -> u64 {
        self.log.bytes.load(Ordering::Relaxed)
    }

    /// Number of frames to collect.
    #[inline]
    pub fn log_frames(&self) -> u64 {
        self.log.frames.load(Ordering::Relaxed)
    }

    /// Whether a group's log has restarted and the restart is not on disk yet, so that records on
    /// disk belong to an earlier log.
    #[inline]
    pub fn log_restarts(&self, group: Group) -> bool {
        self.log.restarts[usize::from(group.number())].load(Ordering::Acquire) > 0
    }

    /// Whether a group's log has restarted since the node started.
    #[inline]
    pub fn log_has_restarted(&self, group: Group) -> bool {
        self.log.has_restarted[usize::from(group.number())].load(Ordering::Acquire)
    }

    /// Reports that the restarts of these logs are on disk.
    pub fn log_restarted(&self, groups: &[Group]) {
        for group in groups {
            self.log.restarts[usize::from(group.number())].fetch_sub(1, Ordering::AcqRel);
        }
    }

    /// Sets a callback for when a shard has records to collect after it had none. It runs while the
    /// shard is locked, so it must be fast and must not call the engine. Only the first callback
    /// counts.
    pub fn on_log(&self, nudge: impl Fn() + Send + Sync + 'static) {
        let _ = self.log.nudge.set(Nudge(Box::new(nudge)));
    }

    /// Like [`Engine::on_log`], for the thread that writes the log.
    pub fn on_log_for_writer(&self, nudge: impl Fn() + Send + Sync + 'static) {
        let _ = self.log.writer.set(Nudge(Box::new(nudge)));
    }

    /// From now on, a command on several groups is recorded separately for each, because another
    /// node may store only some of them.
    pub fn keep_groups_apart(&self) {
        self.each_journal(Journal::keep_groups_apart);
    }

    /// In these databases, a command on several keys becomes one record per group. Otherwise a
    /// replica could be promoted with the pop of an LMOVE but without its push.
    pub fn log_commands_whole(&self, databases: DatabaseSet) {
        for shard in self.all_shards() {
            let mut guard = self.lock(shard);
            let merges = databases.contains(guard.store().database());
            guard.store().journal().into_iter().for_each(|it| it.merges_commands = merges);
        }
    }

    /// Whether there are records to collect.
    pub fn log_waits(&self) -> bool {
        self.log.dirty.iter().any(|dirty| dirty.load(Ordering::Acquire))
    }
}

impl super::Shard {
    /// Runs a command on one key, and logs its effects as one record if its database needs that.
    #[inline]
    pub fn logging_whole(&mut self, command: impl FnOnce(&mut Self)) {
        let journal = self.store.journal().filter(|journal| journal.merges_commands);
        let merges = journal.map(Journal::defer_together).is_some();
        command(self);
        self.store.journal().into_iter().filter(|_| merges).for_each(Journal::write_deferred);
    }
}

/// Begins a command that locks these shards, whose records go into one frame.
pub(super) fn defer<'g, 'e: 'g>(
    guards: impl Iterator<Item = &'g mut super::ShardGuard<'e>>,
    now: crabcache_protocol::command::Time,
) {
    for guard in guards {
        if let Some(journal) = guard.store().journal() {
            journal.begin(now);
            if journal.merges_commands { journal.defer_together() } else { journal.defer() }
        }
    }
}

/// Ends such a command and writes its records to the log of the first shard.
pub(super) fn join_deferred<'g, 'e: 'g>(
    guards: impl Iterator<Item = &'g mut super::ShardGuard<'e>>,
) {
    let mut journals: SmallVec<_, 4> = guards.filter_map(|guard| guard.store().journal()).collect();
    let mut records = Vec::new();
    for journal in &mut journals {
        if journal.merges_commands {
            journal.write_deferred();
        }
        records.append(&mut journal.take_deferred());
    }
    if journals.len() > 1 && !records.is_empty() {
        journals.iter().for_each(|journal| journal.mark_joined());
    }
    if let Some(journal) = journals.first_mut() {
        journal.join(records);
    }
}

/// Begins several commands that belong together, on keys of these shards.
pub(super) fn begin_together<'g, 'e: 'g>(
    guards: impl Iterator<Item = &'g mut super::ShardGuard<'e>>,
    now: crabcache_protocol::command::Time,
) {
    for guard in guards {
        if let Some(journal) = guard.store().journal() {
            journal.begin(now);
            journal.defer_together();
        }
    }
}

/// Ends such commands. What they changed is one record for each group, and all records are in one
/// frame unless groups are kept apart.
pub(super) fn end_together<'g, 'e: 'g>(
    guards: impl Iterator<Item = &'g mut super::ShardGuard<'e>>,
) {
    let has_log =
        |guard: &'g mut super::ShardGuard<'e>| guard.store().journal().is_some().then_some(guard);
    let mut guards: SmallVec<_, 4> = guards.filter_map(has_log).collect();
    let apart = |guard: &mut &mut super::ShardGuard<'e>| {
        guard.store().journal().is_some_and(|journal| journal.keeps_groups_apart())
    };
    // Records that are written one after the other share a frame.
    if guards.len() > 1 && !guards.iter_mut().any(apart) {
        return join_deferred(guards.into_iter());
    }
    for journal in guards.into_iter().filter_map(|guard| guard.store().journal()) {
        journal.write_deferred();
    }
}
