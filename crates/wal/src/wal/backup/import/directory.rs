//! Creates a data directory from keys in any order. They are sorted by group on disk, so that only
//! one 1024th of a database is in memory at a time.

use super::database::{Clocks, Database};
use super::sorter::Sorter;
use crate::limits::SNAPSHOT_FRAME_BYTES;
use crate::wal::backup::read::scan;
use crate::wal::backup::restore::{NUMBER, check_place, fill};
use crate::wal::backup::{BackupError, BackupFacts, end_marker};
use crate::wal::history::Record;
use crate::wal::segment::{self, FileKind, HEADER_BYTES};
use crate::wal::snapshot::chunk;
use bytes::{Buf, Bytes};
use cluster::control::fingerprint;
use cluster::database::Database as DatabaseId;
use cluster::record::frame::FrameWriter;
use cluster::record::{Header, Kind, Salt};
use cluster::slot::{GROUPS, Group, Slot};
use crabcache_common::{clock, folder};
use crabcache_engine::engine::{WalkChunk, WalkStep};
use crabcache_protocol::command::Time;
use std::fs::{self, File};
use std::io::{self, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};

/// Stands for a key without an expiry time.
const NO_DEADLINE: u64 = u64::MAX;

/// Receives the database, name and type of a key that cannot be stored, and the reason.
type Refused<'a> = dyn FnMut(DatabaseId, &[u8], &str, &str) + 'a;

/// A data directory that is being created.
pub struct DirectoryWriter {
    path: PathBuf,
    keys: Sorter,
    libraries: Vec<Vec<u8>>,
}

impl DirectoryWriter {
    /// Checks that a directory is empty or missing.
    ///
    /// # Errors
    /// When it is not.
    pub fn check(path: &Path) -> Result<(), BackupError> {
        check_place(path)
    }

    /// Creates the directory, which stays empty until [`DirectoryWriter::finish`].
    ///
    /// # Errors
    /// When it has files or cannot be created.
    pub fn create(path: &Path) -> Result<DirectoryWriter, BackupError> {
        check_place(path)?;
        fs::create_dir_all(path).map_err(BackupError::io(path))?;
        Ok(DirectoryWriter {
            path: path.to_owned(),
            keys: Sorter::new(path.to_owned()),
            libraries: Vec::new(),
        })
    }

    /// Adds a key with its DUMP payload.
    ///
    /// # Errors
    /// When the disk is full.
    pub fn add(
        &mut self,
        database: DatabaseId,
        name: &[u8],
        payload: &[u8],
        deadline_ms: Option<u64>,
    ) -> Result<(), BackupError> {
        let head = [name.len() as u64, payload.len() as u64, deadline_ms.unwrap_or(NO_DEADLINE)];
        let head = head.map(u64::to_le_bytes);
        let bucket = bucket(database, Slot::of(name).group());
        let added = self.keys.add(bucket, &[head.as_flattened(), name, payload]);
        added.map_err(|error| BackupError::Io(self.path.clone(), error))
    }

    /// Adds a function library, which a node must be able to load.
    pub fn add_library(&mut self, code: &[u8]) {
        self.libraries.push(code.to_vec());
    }

    /// Writes and verifies the snapshot. Directories with the same `identity` count as copies of
    /// each other when their nodes form a cluster.
    ///
    /// # Errors
    /// When the disk fails. No node starts from the directory then.
    pub fn finish(
        mut self,
        identity: &[u64],
        refused: &mut Refused<'_>,
        seen: &mut dyn FnMut(u64),
    ) -> Result<BackupFacts, BackupError> {
        let restored = Some(fingerprint(identity.iter().copied()));
        fill(&self.path, Record { restored, ..Record::default() }, |path| {
            write_libraries(&self.path, &self.libraries).map_err(BackupError::io(&self.path))?;
            write_snapshot(path, &mut self.keys, refused).map_err(BackupError::io(path))?;
            scan(path, FileKind::Snapshot, seen, &mut |_, _| Ok(()))
        })
    }
}

/// Buckets are in the order of the groups of a snapshot.
fn bucket(database: DatabaseId, spread: Group) -> u32 {
    u32::from(database.number()) * u32::from(GROUPS) + u32::from(spread.number())
}

fn write_libraries(directory: &Path, libraries: &[Vec<u8>]) -> io::Result<()> {
    if libraries.is_empty() {
        return Ok(());
    }
    let mut file = folder::private_file().open(directory.join(folder::FUNCTIONS_FILE))?;
    file.write_all(&rdb::dump_functions(libraries.iter().map(Vec::as_slice)))?;
    file.sync_all()
}

fn write_snapshot(path: &Path, keys: &mut Sorter, refused: &mut Refused<'_>) -> io::Result<()> {
    let salt = Salt::new((clock::random_u64() as u32).max(1));
    let Some(salt) = salt else { unreachable!("the number is not 0") };
    let (file, now) = (BufWriter::new(folder::private_file().open(path)?), clock::now());
    let mut out = GroupWriter { file, salt, now, values: Database::new() };
    let mut block = vec![0; HEADER_BYTES];
    let header = segment::Header { salt, number: NUMBER, created_ms: now.0 };
    header.encode_as(FileKind::Snapshot, &mut block);
    out.file.write_all(&block)?;
    out.values.engine.open_log();
    out.values.engine.count_only();
    // Every group begins at the position of an empty log.
    let (epoch, seq, time) = out.values.engine.log_position(Slot::of(b"").group());
    for group in (0..).map_while(Group::from_number) {
        let header = Header { kind: Kind::Effects, group, epoch, seq, time };
        let numbers =
            if group.is_pinned() { 0..GROUPS } else { group.number()..group.number() + 1 };
        for spread in numbers.filter_map(Group::new) {
            let bucket = bucket(group.database(), spread);
            if keys.first() == Some(bucket) {
                out.write_bucket(header, spread, keys.take(bucket), refused)?;
            }
        }
        out.write_frame(Header { kind: Kind::Base, ..header }, &[])?;
    }
    let end = end_marker(out.file.stream_position()?, salt);
    out.file.write_all(&end)?;
    out.file.into_inner()?.sync_all()
}

/// Converts payloads to the records of a snapshot by passing them through an engine.
struct GroupWriter {
    file: BufWriter<File>,
    salt: Salt,
    now: Time,
    values: Database,
}

impl GroupWriter {
    fn write_bucket(
        &mut self,
        header: Header,
        spread: Group,
        parts: impl Iterator<Item = io::Result<Vec<u8>>>,
        refused: &mut Refused<'_>,
    ) -> io::Result<()> {
        let mut names = Vec::new();
        for part in parts {
            let mut rest = Bytes::from(part?);
            while !rest.is_empty() {
                let [name, payload, deadline] = [(); 3].map(|()| rest.get_u64_le());
                let [name, payload] = [name, payload].map(|length| rest.split_to(length as usize));
                let deadline = (deadline != NO_DEADLINE).then_some(Time(deadline));
                match self.values.try_restore(&name, &payload, deadline, self.now) {
                    Ok(()) => names.push(Bytes::copy_from_slice(&name)),
                    Err(reason) => {
                        refused(header.group.database(), &name, &rdb::kind_of(&payload), &reason);
                    }
                }
            }
        }
        self.write_keys(header, spread)?;
        let clocks = Clocks { now: self.now, replay: self.now };
        for name in names {
            self.values.run(&["DEL".into(), name], clocks).map_err(io::Error::other)?;
        }
        self.values.clean_up(self.now);
        Ok(())
    }

    fn write_keys(&mut self, header: Header, spread: Group) -> io::Result<()> {
        let (walk, mut items) = (self.values.engine.begin_walk(spread), WalkChunk::default());
        loop {
            let step = self.values.engine.walk_step(walk, self.now, &mut items);
            for part in chunk::split(&items, SNAPSHOT_FRAME_BYTES) {
                self.write_frame(header, &part)?;
            }
            items.clear();
            match step {
                WalkStep::More => {}
                WalkStep::End { .. } => return Ok(()),
                WalkStep::Overrun => unreachable!("nothing writes during the walk"),
            }
        }
    }

    fn write_frame(&mut self, header: Header, payload: &[&[u8]]) -> io::Result<()> {
        let mut bytes = Vec::new();
        let mut frame = FrameWriter::begin(&mut bytes, self.salt);
        let pushed = frame.push(header, payload);
        assert!(pushed.is_ok(), "any item fits a frame");
        frame.finish();
        self.file.write_all(&bytes)
    }
}
