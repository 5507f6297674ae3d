//! `crabcache backup`: copies a running node's keys to a file. `wal::backup` knows the format.

mod whole_cluster;

use super::client::{
    CallError, Client, ClientError, ClientLimits, ConnectOptions, OptionNames, Target,
};
use super::cluster::document::Status;
use crate::clock;
use crate::folder;
use crate::limits::BACKUP_TOLD_MS;
use crate::wal::backup::{self, BackupError, BackupFacts};
use clap::Args;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

/// Options of `backup`.
#[derive(Args, Debug)]
pub(super) struct BackupOptions {
    /// File to write. It appears under this name once it is complete, synced and verified.
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Client address of the node, or a redis:// or rediss:// URL.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7001")]
    address: String,
    #[command(flatten)]
    connect: ConnectOptions,
    /// Back up the whole cluster, with each key once, instead of what this node stores.
    #[arg(long)]
    cluster: bool,
    /// Overwrite the file if it exists.
    #[arg(long)]
    replace: bool,
    /// Maximum read rate in MiB per second; 0 means no limit.
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    rate: u64,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
enum BackupFailure {
    #[error(transparent)]
    File(#[from] BackupError),
    #[error(transparent)]
    Connect(#[from] CallError),
    #[error("{}", explain(.0))]
    Transfer(#[from] ClientError),
    #[error("{} already exists; use --replace to overwrite it", .0.display())]
    Exists(PathBuf),
}

fn explain(error: &ClientError) -> String {
    match error {
        ClientError::Refused(text) => {
            ClientError::Refused(OptionNames::USUAL.explain(text)).to_string()
        }
        error => error.to_string(),
    }
}

/// Backs up a node; the exit code is 0 if the file is complete.
pub(super) fn backup(options: &BackupOptions) -> ExitCode {
    let target = Target::new(&options.address, &options.connect);
    let facts = match make(&target, options) {
        Ok(facts) => facts,
        Err(error) => return fail(&error),
    };
    if !options.quiet {
        say(&format!("backed up to {}: {}", options.to.display(), describe(&facts)));
    }
    if !options.cluster
        && let Some(warning) = partial_backup_warning(&target)
    {
        eprintln!("crabcache: {warning}");
    }
    ExitCode::SUCCESS
}

/// Warns that the backup holds only part of the cluster, if it does.
fn partial_backup_warning(target: &Target) -> Option<String> {
    let status = Status::of(target).ok()?;
    let node = status.nodes.iter().find(|node| Some(node.id) == status.asked)?;
    let (kept, total) = (node.copies, status.groups.total);
    let mut shortfalls = Vec::new();
    if kept < total {
        shortfalls.push(format!("{kept} of the {total} groups of its cluster"));
    }
    // A database that is still being copied to the node is saved as empty.
    let in_use = status.databases.iter();
    let elsewhere =
        in_use.filter(|it| it.primary != Some(node.id) && !it.replicas.contains(&node.id));
    let elsewhere: Vec<_> = elsewhere.map(|it| format!("database {}", it.database)).collect();
    if !elsewhere.is_empty() {
        shortfalls.push(format!("without {}", elsewhere.join(", ")));
    }
    (!shortfalls.is_empty()).then(|| {
        let (id, shortfalls) = (node.id, shortfalls.join(", "));
        format!(
            "this is the data of node {id}, {shortfalls}; back up the other nodes too, or use \
             --cluster"
        )
    })
}

/// Prints an error, and returns the exit code for it.
pub fn fail(error: &dyn fmt::Display) -> ExitCode {
    eprintln!("crabcache: {error}");
    ExitCode::FAILURE
}

/// Prints a line. A closed pipe is not an error.
pub fn say(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}

pub(super) fn describe(facts: &BackupFacts) -> String {
    let BackupFacts { items, groups, bytes, .. } = facts;
    format!("{items} items, {groups} groups, {bytes} bytes")
}

fn make(target: &Target, options: &BackupOptions) -> Result<BackupFacts, BackupFailure> {
    let to = &options.to;
    if to.exists() && !options.replace {
        return Err(BackupFailure::Exists(to.clone()));
    }
    let mut name = to.as_os_str().to_owned();
    name.push(".unfinished");
    let unfinished = PathBuf::from(name);
    let made = copy(target, &unfinished, options).and_then(|()| {
        let mut progress = Progress::new(options.quiet, "verified");
        let facts = backup::verify(&unfinished, &mut |bytes| progress.report(bytes))?;
        fs::rename(&unfinished, to).map_err(BackupError::io(to))?;
        sync_folder_of(to).map_err(BackupError::io(to))?;
        Ok(facts)
    });
    if made.is_err() {
        // The unfinished file keeps its other name, so nobody takes it for a backup.
        let _ = fs::remove_file(&unfinished);
    }
    made
}

/// Writes the backup to a file and syncs it.
fn copy(target: &Target, path: &Path, options: &BackupOptions) -> Result<(), BackupFailure> {
    let mut client = target.connect(ClientLimits::TRANSFER)?;
    let mut download = Download {
        file: File::create(path).map_err(BackupError::io(path))?,
        path,
        bytes: 0,
        progress: Progress::new(options.quiet, "read"),
        began_nanos: clock::monotonic_nanos(),
        rate: options.rate.saturating_mul(1 << 20),
    };
    match options.cluster {
        true => whole_cluster::copy(target, client, &mut download)?,
        false => read(&mut client, &[], |bytes| download.append(bytes))?,
    }
    let Download { file, bytes, .. } = download;
    Ok(file.set_len(bytes).and_then(|()| file.sync_all()).map_err(BackupError::io(path))?)
}

/// Passes the bytes of one backup to `take`. `arguments` are those of BACKUP START.
fn read(
    client: &mut Client,
    arguments: &[&[u8]],
    mut take: impl FnMut(&[u8]) -> Result<(), BackupFailure>,
) -> Result<(), BackupFailure> {
    let id = client.call(&[&[b"BACKUP".as_slice(), b"START"], arguments].concat())?.into_bulk()?;
    let mut offset = 0;
    loop {
        let at = offset.to_string();
        let parts = client.call(&[b"BACKUP", b"READ", &id, at.as_bytes()])?.into_bulks()?;
        if parts.is_empty() {
            client.call(&[b"BACKUP", b"END", &id])?;
            return Ok(());
        }
        for part in parts {
            take(&part)?;
            offset += part.len() as u64;
        }
    }
}

/// The unfinished file.
struct Download<'a> {
    file: File,
    path: &'a Path,
    /// Where the next bytes are written.
    bytes: u64,
    progress: Progress,
    began_nanos: u64,
    rate: u64,
}

impl Download<'_> {
    fn append(&mut self, bytes: &[u8]) -> Result<(), BackupFailure> {
        self.file.write_all_at(bytes, self.bytes).map_err(BackupError::io(self.path))?;
        self.bytes += bytes.len() as u64;
        self.progress.report(self.bytes);
        pace(self.began_nanos, self.bytes, self.rate);
        Ok(())
    }
}

/// Waits if more was read than `rate` allows.
pub(super) fn pace(began_nanos: u64, bytes: u64, rate: u64) {
    let due = u128::from(bytes) * 1_000_000_000;
    let Some(due) = due.checked_div(u128::from(rate)) else { return };
    let took = u128::from(clock::monotonic_nanos().saturating_sub(began_nanos));
    let ahead = u64::try_from(due.saturating_sub(took)).unwrap_or(0);
    thread::park_timeout(Duration::from_nanos(ahead));
}

fn sync_folder_of(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), folder::sync)
}

/// Prints progress messages at intervals.
pub(super) struct Progress {
    quiet: bool,
    verb: &'static str,
    reported_nanos: u64,
}

impl Progress {
    pub(super) fn new(quiet: bool, verb: &'static str) -> Progress {
        Progress { quiet, verb, reported_nanos: clock::monotonic_nanos() }
    }

    pub(super) fn report(&mut self, bytes: u64) {
        let now = clock::monotonic_nanos();
        if self.quiet || now - self.reported_nanos < BACKUP_TOLD_MS * 1_000_000 {
            return;
        }
        self.reported_nanos = now;
        eprintln!("{} {} MiB", self.verb, bytes >> 20);
    }
}
