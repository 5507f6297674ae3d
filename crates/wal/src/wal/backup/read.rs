//! Verifies a backup and reports its content, or the place of the first error. Applies nothing.

use super::BackupError;
use crate::command::Time;
use crate::command::effect::Effect;
use crate::limits::{RECOVERY_PROGRESS_BYTES, SNAPSHOT_TIME_MARGIN_MS};
use crate::wal::recovery::stream::{End, FrameStream};
use crate::wal::segment::{self, FileKind, HEADER_BYTES, Header, HeaderError};
use cluster::group_set::GroupSet;
use cluster::record::{GroupTime, Meaning, Record, Seq};
use cluster::slot::{GROUPS, GROUPS_WITH_PINNED, Group};
use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::fs::File;
use std::hash::BuildHasher;
use std::io::{self, Read};
use std::path::Path;

/// Content of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupFacts {
    /// Its header.
    pub header: Header,
    /// Size in bytes.
    pub bytes: u64,
    /// Number of groups, which is always all that its format has.
    pub groups: u16,
    /// Number of items, including those that have expired since.
    pub items: u64,
    /// The groups that were saved as empty because only other nodes of the cluster stored them.
    pub absent: GroupSet,
}

/// Reads and verifies the whole backup. `seen` receives the number of bytes read from time to time.
///
/// # Errors
/// When it cannot be read; where and why it is not whole.
pub fn verify(path: &Path, seen: &mut dyn FnMut(u64)) -> Result<BackupFacts, BackupError> {
    scan(path, FileKind::Backup, seen, &mut |_, _| Ok(()))
}

/// Verifies a backup or a snapshot, and passes each valid record to `visit` with its offset.
pub(super) fn scan<E: From<BackupError>>(
    path: &Path,
    kind: FileKind,
    seen: &mut dyn FnMut(u64),
    visit: &mut impl FnMut(&Record<'_>, u64) -> Result<(), E>,
) -> Result<BackupFacts, E> {
    let damaged = |offset, reason: &str| {
        let (path, reason) = (path.to_owned(), reason.to_owned());
        E::from(BackupError::Damaged { path, offset, reason })
    };
    let mut file = File::open(path).map_err(BackupError::io(path))?;
    let bytes = file.metadata().map_err(BackupError::io(path))?.len();
    let (header, version) = match read_header(&mut file, kind).map_err(BackupError::io(path))? {
        Ok(found) => found,
        Err(HeaderError::Magic) => return Err(damaged(0, "not a CrabCache backup")),
        Err(error) => return Err(damaged(0, &error.to_string())),
    };
    let mut stream = FrameStream::new(file, header.salt, HEADER_BYTES as u64, bytes);
    let groups_total =
        if version < segment::VERSION_DATABASES { GROUPS } else { GROUPS_WITH_PINNED };
    let began = GroupTime(header.created_ms.saturating_sub(SNAPSHOT_TIME_MARGIN_MS));
    let may_skip = kind == FileKind::Snapshot;
    let mut content = Content { groups_total, may_skip, began, ..Content::default() };
    let mut told = 0;
    while !content.closed {
        let at = stream.offset();
        let frame = match stream.next_frame().map_err(BackupError::io(path))? {
            Ok((_, frame)) => frame,
            Err(End::Unknown(_)) => {
                return Err(damaged(at, "written by a newer version of CrabCache"));
            }
            Err(End::Clean | End::Broken { .. }) if at >= bytes => {
                return Err(damaged(at, "the file is truncated"));
            }
            Err(End::Clean | End::Broken { .. }) => {
                return Err(damaged(at, "the file is corrupt or truncated"));
            }
        };
        for record in frame.records() {
            content.take(&record, at).map_err(|reason| damaged(at, reason))?;
            visit(&record, at)?;
        }
        if at - told >= RECOVERY_PROGRESS_BYTES {
            seen(at);
            told = at;
        }
    }
    if stream.offset() != bytes {
        return Err(damaged(stream.offset(), "there is data after the end marker"));
    }
    let Content { groups, items, absent, .. } = content;
    Ok(BackupFacts { header, bytes, groups, items, absent })
}

/// Reads the header and its format version.
fn read_header(file: &mut File, kind: FileKind) -> io::Result<Result<(Header, u32), HeaderError>> {
    let mut block = vec![0; HEADER_BYTES];
    let mut filled = 0;
    while filled < block.len() {
        match file.read(&mut block[filled..]) {
            Ok(0) => break,
            Ok(more) => filled += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    let header = Header::decode_as(kind, &block[..filled]);
    Ok(header.map(|header| (header, segment::version_of(&block))))
}

/// Content of the frames read so far. Groups must be in order.
#[derive(Default)]
struct Content {
    /// Number of groups in a backup of this format.
    groups_total: u16,
    /// Whether absent groups are left out, as in a snapshot.
    may_skip: bool,
    /// The earliest time that the writer can have given to an absent group.
    began: GroupTime,
    groups: u16,
    items: u64,
    absent: GroupSet,
    closed: bool,
    /// Items of the current group: hash of the key, and deadline.
    living: HashMap<u64, Option<Time>>,
    hashes: RandomState,
}

impl Content {
    fn take(&mut self, record: &Record<'_>, at: u64) -> Result<(), &'static str> {
        let header = &record.header;
        if self.closed {
            return Err("there is data after the end marker");
        }
        let is_end = header.kind.meaning() == Meaning::Note;
        if self.may_skip && self.living.is_empty() {
            let next = if is_end { self.groups_total } else { header.group.number() };
            while self.groups < next.min(self.groups_total) {
                Group::from_number(self.groups).into_iter().for_each(|it| self.absent.insert(it));
                self.groups += 1;
            }
        }
        if is_end {
            let says = record.payload.try_into().map(u64::from_le_bytes).ok();
            if self.groups != self.groups_total || !self.living.is_empty() || says != Some(at) {
                return Err("the end marker comes before the last group");
            }
            self.closed = true;
            return Ok(());
        }
        if header.group.number() != self.groups || self.groups == self.groups_total {
            return Err("the groups are out of order");
        }
        if !header.kind.is_in_snapshots() {
            return Err("a record has a type that does not belong in a backup");
        }
        match header.kind.meaning() {
            Meaning::Data => self.effects(header.group, record.payload),
            Meaning::Forget => {
                self.living.clear();
                Ok(())
            }
            Meaning::Base => {
                // A stored group has the time of its last record, so without one it has no time.
                if header.seq == Seq(0) && header.time >= self.began && self.living.is_empty() {
                    self.absent.insert(header.group);
                }
                self.items += self.living.len() as u64;
                self.living.clear();
                self.groups += 1;
                Ok(())
            }
            Meaning::Note => Ok(()),
        }
    }

    fn effects(&mut self, group: Group, mut payload: &[u8]) -> Result<(), &'static str> {
        while !payload.is_empty() {
            let effect = Effect::decode(&mut payload).map_err(|_| "a key cannot be decoded")?;
            let key = effect.key();
            if key.is_some_and(|key| group.database().group_of(key) != group) {
                return Err("a key is stored in the wrong group");
            }
            let hash = key.map_or(0, |key| self.hashes.hash_one(key));
            match effect {
                Effect::Set { deadline, .. }
                | Effect::SetWith { deadline, .. }
                | Effect::Put { deadline, .. } => {
                    self.living.insert(hash, deadline);
                }
                Effect::Delete { .. } => {
                    self.living.remove(&hash);
                }
                Effect::Deadline { deadline, .. } => {
                    self.living.entry(hash).and_modify(|old| *old = deadline);
                }
                Effect::ExpireUpTo { up_to } => {
                    self.living.retain(|_, deadline| deadline.is_none_or(|time| time > up_to));
                }
                Effect::Change { .. } | Effect::Patch { .. } => {}
                Effect::Copy { .. } => return Err("a key is stored as a reference to another key"),
                Effect::Flush => self.living.clear(),
            }
        }
        Ok(())
    }
}
