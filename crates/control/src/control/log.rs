//! The Raft log and vote: in memory for reading, and on disk before anyone relies on them. Does not
//! interpret the commands.

use super::codec::{self, CodecError};
use super::disk::{Disk, Row, StoredState, Write};
use super::types::{Entry, Group, LogId, StorageError, Vote};
use crate::limits::RAFT_PAYLOAD_ENTRIES_MAX;
use cluster::control::{
    ControlCommand, FUNCTIONS_CHANGE_BYTES_MAX, change_bytes, indexes_change_bytes,
    shared_change_bytes,
};
use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{
    EntryPayload, ErrorSubject, ErrorVerb, LogIdOptionExt, LogState, OptionalSend, RaftLogReader,
};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

/// The log of one node; clones read the same one. Bounded by the snapshots, which let its
/// beginning go: on disk it never begins behind what the stored snapshot covers, although openraft
/// purges it while a snapshot from the leader is still being stored.
#[derive(Clone)]
pub(super) struct Log {
    disk: Disk,
    kept: Arc<Mutex<Kept>>,
}

#[derive(Default)]
struct Kept {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// Whether the disk has what was purged, until a snapshot that covers it is stored.
    uncut: bool,
    /// The last entry in the stored snapshot.
    covered: Option<LogId>,
    /// Without a hole.
    entries: BTreeMap<u64, Entry>,
}

impl Log {
    /// Creates the log from the content of the disk.
    ///
    /// # Errors
    /// When something in it is not readable.
    pub(super) fn new(disk: Disk, held: &StoredState) -> Result<Log, CodecError> {
        let mut kept = Kept {
            vote: held.vote.as_deref().map(codec::decode).transpose()?,
            committed: match &held.committed {
                Some(bytes) => codec::decode::<Option<LogId>>(bytes)?,
                None => None,
            },
            purged: held.purged.as_deref().map(codec::decode).transpose()?,
            uncut: false,
            covered: None,
            entries: BTreeMap::new(),
        };
        for (index, bytes) in &held.log {
            let entry: Entry = codec::decode(bytes)?;
            if entry.log_id.index != *index {
                return Err(CodecError::Bad(format!(
                    "the Raft log entry at index {index} has a different index"
                )));
            }
            kept.entries.insert(*index, entry);
        }
        Ok(Log { disk, kept: Arc::new(Mutex::new(kept)) })
    }

    /// This node's last vote, if any.
    pub(super) fn vote(&self) -> Option<Vote> {
        self.kept.lock().vote
    }

    /// The ID of the last entry, even if it was purged.
    pub(super) fn last_entry(&self) -> Option<LogId> {
        let kept = self.kept.lock();
        kept.entries.last_key_value().map(|(_, entry)| entry.log_id).or(kept.purged)
    }

    /// The commands in the entries after this index, whether committed or not.
    pub(super) fn commands_after(&self, index: u64) -> Vec<ControlCommand> {
        let command = |(_, entry): (&u64, &Entry)| match &entry.payload {
            EntryPayload::Normal(command) => Some(command.clone()),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        self.kept.lock().entries.range(index + 1..).filter_map(command).collect()
    }

    /// Bytes of the function libraries and users in its entries.
    pub(super) fn text_bytes(&self) -> usize {
        self.kept.lock().entries.values().map(text_bytes).sum()
    }

    /// How long a sync takes.
    pub(super) fn sync_ms(&self) -> u64 {
        self.disk.sync_ms()
    }

    /// Whether nothing was ever written in it: neither an entry nor the trace of one.
    pub(super) fn is_blank(&self) -> bool {
        let kept = self.kept.lock();
        kept.entries.is_empty() && kept.purged.is_none()
    }

    /// Joins the log to the stored snapshot, which ends with this entry. Whether nothing is missing
    /// between them or in the log: a crash may have left a gap when entries were written before the
    /// snapshot that they follow on, as earlier versions did with the cut.
    pub(super) fn join(&self, snapshot: Option<LogId>) -> bool {
        let mut kept = self.kept.lock();
        kept.covered = snapshot;
        let first = kept.entries.first_key_value().map(|(first, _)| *first);
        let reached = kept.entries.last_key_value().map(|(last, _)| *last);
        // It may be on disk before what it refers to; openraft finds out again what is committed.
        let known = reached.max(snapshot.index());
        kept.committed = kept.committed.filter(|committed| Some(committed.index) <= known);
        let is_whole = first.zip(reached).is_none_or(|(first, last)| {
            first <= snapshot.next_index() && last - first + 1 == kept.entries.len() as u64
        });
        kept.purged <= snapshot && is_whole
    }

    /// Stores the snapshot that ends with this entry, then cuts the log as far as it was purged.
    ///
    /// # Errors
    /// When one of them is not on disk, or nobody knows.
    pub(super) async fn store_snapshot(
        &self,
        last: Option<LogId>,
        snapshot: Vec<u8>,
    ) -> io::Result<()> {
        self.disk.write(vec![Write::Put(Row::Snapshot, snapshot)]).await?;
        let purged = {
            let mut kept = self.kept.lock();
            kept.covered = last;
            let purged = kept.purged.filter(|purged| kept.uncut && Some(*purged) <= last);
            kept.uncut &= purged.is_none();
            purged
        };
        match purged {
            Some(purged) => self.cut(purged).await,
            None => Ok(()),
        }
    }

    async fn cut(&self, through: LogId) -> io::Result<()> {
        let purged = codec::encode_stored(&through).map_err(io::Error::other)?;
        let put = Write::Put(Row::Purged, purged);
        self.disk.write(vec![put, Write::CutThrough(through.index)]).await
    }
}

impl RaftLogReader<Group> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        Ok(self.kept.lock().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let end = end.min(start.saturating_add(RAFT_PAYLOAD_ENTRIES_MAX));
        let kept = self.kept.lock();
        let (mut found, mut bytes) = (Vec::new(), 0);
        for (_, entry) in kept.entries.range(start..end) {
            bytes += text_bytes(entry);
            if bytes > FUNCTIONS_CHANGE_BYTES_MAX && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        Ok(found)
    }
}

impl RaftLogStorage<Group> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> Result<LogState<Group>, StorageError> {
        let kept = self.kept.lock();
        let last = kept.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: kept.purged, last_log_id: last.or(kept.purged) })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    /// A vote is a promise and is synced. That its candidate has won is not a new one: this is
    /// synced with the next append, before anyone learns that this node has the leader's entries.
    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let put = vec![Write::Put(Row::Vote, bytes(vote, ErrorSubject::Vote)?)];
        let is_promised = self.vote().is_some_and(|before| before.leader_id == vote.leader_id);
        let stored = match is_promised {
            true => self.disk.note(put).await,
            false => self.disk.write(put).await,
        };
        stored.map_err(|e| failed(ErrorSubject::Vote, e))?;
        self.kept.lock().vote = Some(*vote);
        Ok(())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.kept.lock().vote)
    }

    /// Not synced separately, but with the next append, which happens before anyone learns of it.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        let put = Write::Put(Row::Committed, bytes(&committed, ErrorSubject::Logs)?);
        self.disk.note(vec![put]).await.map_err(|e| failed(ErrorSubject::Logs, e))?;
        self.kept.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.kept.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, done: LogFlushed<Group>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut writes = Vec::new();
        {
            let mut kept = self.kept.lock();
            for entry in entries {
                let encoded = bytes(&entry, ErrorSubject::Log(entry.log_id))?;
                writes.push(Write::Entry(entry.log_id.index, encoded));
                kept.entries.insert(entry.log_id.index, entry);
            }
        }
        let told = Box::new(move |result| done.log_io_completed(result));
        self.disk.write_then(writes, told).await.map_err(|e| failed(ErrorSubject::Logs, e))
    }

    async fn truncate(&mut self, from: LogId) -> Result<(), StorageError> {
        self.kept.lock().entries.split_off(&from.index);
        let cut = self.disk.write(vec![Write::CutFrom(from.index)]).await;
        cut.map_err(|e| failed(ErrorSubject::Logs, e))
    }

    async fn purge(&mut self, through: LogId) -> Result<(), StorageError> {
        {
            let mut kept = self.kept.lock();
            kept.entries = kept.entries.split_off(&(through.index + 1));
            kept.purged = Some(through);
            if kept.covered < Some(through) {
                kept.uncut = true;
                return Ok(());
            }
        }
        self.cut(through).await.map_err(|e| failed(ErrorSubject::Logs, e))
    }
}

/// Bytes of the function libraries, users, settings or indexes in an entry. All else is small.
fn text_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(ControlCommand::Functions { change, .. }) => change_bytes(change),
        EntryPayload::Normal(ControlCommand::Users { change, .. }) => change.bytes(),
        EntryPayload::Normal(ControlCommand::Indexes { change, .. }) => {
            indexes_change_bytes(change)
        }
        EntryPayload::Normal(ControlCommand::Configure { shared, .. }) => {
            shared_change_bytes(shared)
        }
        EntryPayload::Normal(_) | EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Encodes data for the disk. All of it comes from this node or passed a decoder with the same
/// limit, so an error is as serious as one of the disk.
#[expect(clippy::result_large_err, reason = "the error is openraft's")]
pub(super) fn bytes<T: Serialize>(
    thing: &T,
    subject: ErrorSubject<u64>,
) -> Result<Vec<u8>, StorageError> {
    codec::encode_stored(thing).map_err(|e| failed(subject, io::Error::other(e)))
}

/// Creates an error that ends this run of the Raft group.
pub(super) fn failed(subject: ErrorSubject<u64>, error: io::Error) -> StorageError {
    StorageError::from_io_error(subject, ErrorVerb::Write, error)
}
