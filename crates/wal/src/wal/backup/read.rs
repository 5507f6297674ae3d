//! Verifies a backup and reports its content, or the place of the first error. Applies nothing.

use super::count::KeyCount;
use super::write::INCOMPLETE_SOURCE;
use super::{Appendix, BackupError};
use crate::limits::{BACKUP_APPENDIX_BYTES_MAX, RECOVERY_PROGRESS_BYTES, SNAPSHOT_TIME_MARGIN_MS};
use crate::wal::recovery::stream::{End, FrameStream};
use crate::wal::segment::{self, FileKind, HEADER_BYTES, Header, HeaderError};
use cluster::group_set::GroupSet;
use cluster::record::{GroupTime, Meaning, Record, Seq};
use cluster::slot::{GROUPS, GROUPS_WITH_PINNED, Group};
use crabcache_protocol::command::effect::Effect;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Content of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupFacts {
    /// Its header.
    pub header: Header,
    /// Size in bytes.
    pub bytes: u64,
    /// The offset after the end marker.
    pub keys_end: u64,
    /// Number of groups, which is always all that its format has.
    pub groups: u16,
    /// Number of items, including those that have expired since. It is an estimate if a very large
    /// group changed while it was saved.
    pub items: u64,
    /// The groups that were saved as empty because only other nodes of the cluster stored them.
    pub absent: GroupSet,
    /// Whether it was made from a standby that may have lacked data.
    pub has_incomplete_source: bool,
    /// What it holds besides keys.
    pub appendix: Appendix,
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
        Err(HeaderError::Version(version)) => {
            let reason = "written by a newer version of CrabCache";
            return Err(damaged(0, &format!("unsupported format version {version}: {reason}")));
        }
        Err(error) => return Err(damaged(0, &error.to_string())),
    };
    let frames = file.try_clone().map_err(BackupError::io(path))?;
    let mut stream = FrameStream::new(frames, header.salt, HEADER_BYTES as u64, bytes);
    let mut content = Content::new(kind, &header, version);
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
    let keys_end = stream.offset();
    let appendix = if kind == FileKind::Backup && version >= segment::VERSION_APPENDIX {
        let mut rest = vec![0; (bytes - keys_end).min(BACKUP_APPENDIX_BYTES_MAX + 1) as usize];
        file.read_exact_at(&mut rest, keys_end).map_err(BackupError::io(path))?;
        let appendix = Appendix::decode(&rest);
        appendix.ok_or_else(|| damaged(keys_end, "the file is corrupt or truncated"))?
    } else if keys_end == bytes {
        Appendix::default()
    } else {
        return Err(damaged(keys_end, "there is data after the end marker"));
    };
    Ok(content.into_facts(header, bytes, keys_end, appendix))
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
pub(super) struct Content {
    /// Number of groups in a backup of this format.
    groups_total: u16,
    /// Whether absent groups are left out, as in a snapshot.
    may_skip: bool,
    /// The earliest time that the writer can have given to an absent group.
    began: GroupTime,
    pub(super) groups: u16,
    pub(super) items: u64,
    pub(super) absent: GroupSet,
    has_incomplete_source: bool,
    pub(super) closed: bool,
    /// Whether the current group has data already.
    pub(super) is_within_group: bool,
    /// Items of the current group.
    living: KeyCount,
}

impl Content {
    pub(super) fn into_facts(
        self,
        header: Header,
        bytes: u64,
        keys_end: u64,
        appendix: Appendix,
    ) -> BackupFacts {
        let Content { groups, items, absent, has_incomplete_source, .. } = self;
        BackupFacts {
            header,
            bytes,
            keys_end,
            groups,
            items,
            absent,
            has_incomplete_source,
            appendix,
        }
    }

    pub(super) fn new(kind: FileKind, header: &Header, version: u32) -> Content {
        let groups_total =
            if version < segment::VERSION_DATABASES { GROUPS } else { GROUPS_WITH_PINNED };
        let began = GroupTime(header.created_ms.saturating_sub(SNAPSHOT_TIME_MARGIN_MS));
        Content { groups_total, may_skip: kind == FileKind::Snapshot, began, ..Content::default() }
    }

    /// Checks the next record, whose frame is at this offset.
    pub(super) fn take(&mut self, record: &Record<'_>, at: u64) -> Result<(), &'static str> {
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
            self.has_incomplete_source = header.time == INCOMPLETE_SOURCE;
            return Ok(());
        }
        if header.group.number() != self.groups || self.groups == self.groups_total {
            return Err("the groups are out of order");
        }
        if !header.kind.is_in_snapshots() {
            return Err("a record has a type that does not belong in a backup");
        }
        self.is_within_group = header.kind.meaning() == Meaning::Data;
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
                self.items += self.living.keys();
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
            if effect.source().is_some() {
                return Err("a key is stored as a reference to another key");
            }
            self.living.apply(&effect);
        }
        Ok(())
    }
}
