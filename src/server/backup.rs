//! BACKUP: returns a copy of all items in pieces, as fast as the client requests them. Only one
//! backup is possible at a time, and it is dropped if it is not read.

use super::Server;
use crate::dispatch::Answer;
use crate::limits::BACKUP_IDLE_MS_MAX;
use cluster::record::Salt;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::BackupOp;
use crabcache_wal::wal::backup::{BackupStream, Interruption};
use crabcache_wal::wal::indexes;
use crabcache_wal::wal::recovery::group_name;
use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

const NONE: &str = "ERR no such backup: it has ended or timed out";
/// An empty file in the data directory, whose modification time is that of the last good backup.
const MARK: &str = "LAST_BACKUP";

/// The backup in progress, if there is one, and the time of the last good one.
#[derive(Debug, Default)]
pub(super) struct Backups {
    /// Locked while the backup reads shards, which may take long.
    current: Mutex<Option<Backup>>,
    /// Whether `current` has a backup, for threads that must not wait for its lock.
    is_busy: AtomicBool,
    last_unix: AtomicU64,
    /// The path of [`MARK`]; `None` without a data directory.
    mark: Option<PathBuf>,
}

#[derive(Debug)]
struct Backup {
    /// ID given to the client that started it.
    id: String,
    stream: BackupStream,
    used_nanos: u64,
}

impl Backup {
    fn idle_ms(&self, nanos: u64) -> u64 {
        nanos.saturating_sub(self.used_nanos) / 1_000_000
    }
}

impl Backups {
    pub(super) fn new(data_dir: &Path) -> Backups {
        let mark = (!data_dir.as_os_str().is_empty()).then(|| data_dir.join(MARK));
        let modified = mark.as_ref().and_then(|path| path.metadata().ok()?.modified().ok());
        let last = modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Backups { last_unix: last.unwrap_or_default().as_secs().into(), mark, ..Backups::default() }
    }

    /// When a client last sent BACKUP DONE, in seconds since the Unix epoch; 0 if none has.
    pub(super) fn last_unix(&self) -> u64 {
        self.last_unix.load(Ordering::Relaxed)
    }

    /// The file is not synced, since losing it only makes the backup look older.
    fn record_success(&self) -> io::Result<()> {
        let seconds = clock::now().0 / 1000;
        self.last_unix.store(seconds, Ordering::Relaxed);
        let Some(mark) = &self.mark else { return Ok(()) };
        File::create(mark)?.set_modified(UNIX_EPOCH + Duration::from_secs(seconds))
    }

    /// Whether a backup is in progress.
    pub(super) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    /// Drops a backup that has not been read for too long, then calls `act` with what is left.
    fn update(&self, nanos: u64, act: impl FnOnce(&mut Option<Backup>)) {
        let mut backup = self.current.lock();
        if let Some(idle) = backup.take_if(|b| b.idle_ms(nanos) > BACKUP_IDLE_MS_MAX) {
            tracing::warn!(id = idle.id, "cancelled a backup that was no longer being read");
        }
        act(&mut backup);
        self.is_busy.store(backup.is_some(), Ordering::Relaxed);
    }
}

impl Server {
    /// Drops an abandoned backup, and abandoned links of a standby. Call this regularly, on a
    /// thread that may wait for shards.
    pub fn sweep(&self) {
        self.backups.update(clock::monotonic_nanos(), |_| {});
        self.standby.get().inspect(|standby| standby.sweep());
        self.search.sweep();
    }

    /// Executes a subcommand of BACKUP; `args` exclude both names.
    pub(super) fn backup(&self, op: BackupOp, args: Args<'_>, out: &mut Answer<'_>) {
        let nanos = clock::monotonic_nanos();
        self.backups.update(nanos, |backup| match op {
            BackupOp::Start => self.begin(backup, args, nanos, out),
            BackupOp::Status => status(backup.as_ref(), nanos, out),
            BackupOp::Read => read(backup, args, nanos, out),
            BackupOp::Indexes => out.bulk(&indexes::encode(&self.shared.catalog.stored())),
            BackupOp::Done => match self.backups.record_success() {
                Ok(()) => out.simple("OK"),
                Err(error) => out.error(&format!("ERR cannot write {MARK}: {error}")),
            },
            BackupOp::End => match backup.take_if(|backup| backup.id.as_bytes() == args.get(0)) {
                Some(_) => out.simple("OK"),
                None => out.error(NONE),
            },
        });
    }

    fn begin(&self, backup: &mut Option<Backup>, args: Args<'_>, nanos: u64, out: &mut Answer<'_>) {
        if backup.is_some() {
            return out.error("ERR another backup is in progress");
        }
        let Some(salt) = Salt::new((clock::random_u64() as u32).max(1)) else { return };
        let id = format!("{:016x}", clock::random_u64());
        let (engine, now) = (self.shared.engine.clone(), clock::now());
        let mut stream = match parse_part(args) {
            Some((groups, salt)) => BackupStream::begin_part(engine, groups, salt, now),
            None if args.is_empty() => BackupStream::begin(engine, salt, now),
            None => return out.error("ERR expected BACKUP START [first-group last-group salt]"),
        };
        if let Some(history) = self.shared.views.get().and_then(|view| view.state().history()) {
            stream.set_history(history.id);
        }
        out.bulk(id.as_bytes());
        *backup = Some(Backup { id, stream, used_nanos: nanos });
    }
}

fn parse_part(args: Args<'_>) -> Option<(RangeInclusive<Group>, Salt)> {
    let group = |at| Group::from_number(number::integer(args.get(at))?.try_into().ok()?);
    let groups = group(0)?..=group(1)?;
    let salt = Salt::new(number::integer(args.get(2))?.try_into().ok()?)?;
    (args.len() == 3 && !groups.is_empty()).then_some((groups, salt))
}

fn status(backup: Option<&Backup>, nanos: u64, out: &mut Answer<'_>) {
    let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    out.map(if backup.is_some() { 4 } else { 1 });
    out.bulk(b"in_progress");
    out.integer(i64::from(backup.is_some()));
    if let Some(backup) = backup {
        out.bulk(b"groups_done");
        out.integer(i64::from(backup.stream.groups_done()));
        out.bulk(b"bytes");
        out.integer(number(backup.stream.offset()));
        out.bulk(b"idle_ms");
        out.integer(number(backup.idle_ms(nanos)));
    }
}

/// Returns the next piece in parts; none at the end.
fn read(backup: &mut Option<Backup>, args: Args<'_>, nanos: u64, out: &mut Answer<'_>) {
    let Some(at_hand) = backup.as_mut().filter(|backup| backup.id.as_bytes() == args.get(0)) else {
        return out.error(NONE);
    };
    let offset = number::integer(args.get(1)).and_then(|offset| u64::try_from(offset).ok());
    let stands = at_hand.stream.offset();
    if offset != Some(stands) {
        return out.error(&format!(
            "ERR a backup must be read sequentially: the next offset is {stands}"
        ));
    }
    at_hand.used_nanos = nanos;
    match at_hand.stream.read(clock::now()) {
        Ok(parts) => {
            out.array(parts.len());
            parts.iter().for_each(|part| out.bulk_shared(part));
        }
        Err(Interruption::NotPrimary(group)) => {
            *backup = None;
            out.error(&format!("TRYAGAIN this node is not the primary of {}", group_name(group)));
        }
        Err(Interruption::Copying(group)) => {
            *backup = None;
            out.error(&format!("TRYAGAIN this standby is still copying {}", group_name(group)));
        }
        Err(Interruption::Overrun(group)) => {
            *backup = None;
            let group = group_name(group);
            out.error(&format!(
                "ERR backup cancelled: {group} changes faster than the backup is read; raise --rate"
            ));
        }
    }
}
