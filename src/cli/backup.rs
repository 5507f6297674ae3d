//! `crabcache backup` and `crabcache restore`: copies a running node's items to a file, and creates
//! a data folder from it, or from an RDB file. `wal::backup` knows the file formats.

use super::WRONG_USE;
use super::client::{Client, ClientError, ClientLimits, Target};
use super::cluster::document::Status;
use crate::clock;
use crate::folder;
use crate::limits::BACKUP_TOLD_MS;
use crate::wal::backup::{self, BackupError, BackupFacts};
use clap::Args;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

/// Options of `backup`.
#[derive(Args, Debug)]
pub(super) struct BackupOptions {
    /// File to write. It gets this name once it is complete, on disk and verified.
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Client port of the node.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7001")]
    address: String,
    /// File with the token for authentication; or set CRABCACHE_TOKEN.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Replace the file if it exists.
    #[arg(long)]
    replace: bool,
    /// Most MiB to read per second; 0: no limit.
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    rate: u64,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

/// Options of `restore`.
#[derive(Args, Debug)]
pub(super) struct RestoreOptions {
    /// File written by `crabcache backup`.
    #[arg(long, value_name = "FILE", required_unless_present = "rdb")]
    from: Option<PathBuf>,
    /// File written by Redis or Valkey, such as dump.rdb.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "verify_only"])]
    rdb: Option<PathBuf>,
    /// Database of the RDB file [default: 0, which must be the only one].
    #[arg(long, value_name = "N", requires = "rdb")]
    db: Option<u64>,
    /// Data folder to create; it must be empty or missing.
    #[arg(long, value_name = "DIR", required_unless_present = "verify_only")]
    data_dir: Option<PathBuf>,
    /// Only verify the file.
    #[arg(long, conflicts_with = "data_dir")]
    verify_only: bool,
    /// Print errors only.
    #[arg(long, short)]
    quiet: bool,
}

/// Why a backup or restore failed.
#[derive(Debug)]
enum Failed {
    File(BackupError),
    Node(ClientError),
    Told(String),
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failed::File(error) => error.fmt(f),
            Failed::Node(error) => error.fmt(f),
            Failed::Told(reason) => f.write_str(reason),
        }
    }
}

impl From<BackupError> for Failed {
    fn from(error: BackupError) -> Failed {
        Failed::File(error)
    }
}

impl From<ClientError> for Failed {
    fn from(error: ClientError) -> Failed {
        Failed::Node(error)
    }
}

/// Backs up a node; the exit code is 0 if the file is complete.
pub(super) fn backup(options: &BackupOptions) -> ExitCode {
    end(make(options), |facts| {
        if !options.quiet {
            say(&format!("backed up to {}: {}", options.to.display(), told(facts)));
        }
        if let Some(lacks) = lacks(options) {
            eprintln!("crabcache: {lacks}");
        }
    })
}

/// Restores a backup; the exit code is 0 if the folder is complete.
pub(super) fn restore(options: &RestoreOptions) -> ExitCode {
    let from = match (&options.from, &options.rdb, &options.data_dir) {
        (Some(from), ..) => from,
        (None, Some(rdb), Some(folder)) => return import(options, rdb, folder),
        // The parser of the options allows no other case.
        (None, ..) => return ExitCode::from(WRONG_USE),
    };
    let mut progress = Progress::new(options.quiet, "checked");
    let mut seen = |bytes| progress.tell(bytes);
    let done = match &options.data_dir {
        Some(folder) => backup::restore(from, folder, &mut seen),
        None => backup::verify(from, &mut seen),
    };
    end(done.map_err(Failed::File), |facts| {
        if options.quiet {
            return;
        }
        match &options.data_dir {
            Some(folder) => say(&format!("restored to {}: {}", folder.display(), told(facts))),
            None => say(&format!("{} is complete: {}", from.display(), told(facts))),
        }
    })
}

/// Restores an RDB file; the exit code is 0 if the folder has all of its keys.
fn import(options: &RestoreOptions, rdb: &Path, folder: &Path) -> ExitCode {
    let mut progress = Progress::new(options.quiet, "read");
    let imported = match backup::import(rdb, options.db, folder, &mut |n| progress.tell(n)) {
        Ok(imported) => imported,
        Err(error) => {
            eprintln!("crabcache: {error}");
            return ExitCode::FAILURE;
        }
    };
    if !options.quiet {
        say(&format!("restored to {}: {}", folder.display(), told(&imported.facts)));
        if imported.expired > 0 {
            say(&format!("expired already: {} keys", imported.expired));
        }
        if imported.functions > 0 {
            say(&format!("left out: {} libraries of functions", imported.functions));
        }
    }
    for (reason, (keys, example)) in &imported.refused {
        eprintln!("crabcache: left out {keys} keys, such as '{example}': {reason}");
    }
    if imported.refused.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Warns that the backup holds only part of the cluster, if it does.
fn lacks(options: &BackupOptions) -> Option<String> {
    let status = Status::of(&target(options)).ok()?;
    let node = status.nodes.iter().find(|node| Some(node.id) == status.asked)?;
    let (kept, total) = (node.copies, status.groups.total);
    (kept < total).then(|| {
        format!(
            "this is the data of node {}, {kept} of the {total} groups of its cluster; back up \
             the other nodes too",
            node.id
        )
    })
}

/// The node, as a target for operators' commands.
fn target(options: &BackupOptions) -> Target {
    let (address, token_file) = (Some(options.address.clone()), options.token_file.clone());
    Target { address, token_file, json: true }
}

fn end(done: Result<BackupFacts, Failed>, say: impl FnOnce(&BackupFacts)) -> ExitCode {
    match done {
        Ok(facts) => {
            say(&facts);
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("crabcache: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints a line. A closed pipe is not an error.
fn say(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}

fn told(facts: &BackupFacts) -> String {
    let BackupFacts { items, groups, bytes, .. } = facts;
    format!("{items} items, {groups} groups, {bytes} bytes")
}

fn make(options: &BackupOptions) -> Result<BackupFacts, Failed> {
    let to = &options.to;
    if to.exists() && !options.replace {
        return Err(Failed::Told(format!("{} exists; --replace replaces it", to.display())));
    }
    let connected = target(options).connect(ClientLimits::TRANSFER);
    let mut client = connected.map_err(|error| Failed::Told(error.to_string()))?;
    let mut name = to.as_os_str().to_owned();
    name.push(".unfinished");
    let unfinished = PathBuf::from(name);
    let made = copy(&mut client, &unfinished, options).and_then(|()| {
        let mut progress = Progress::new(options.quiet, "checked");
        let facts = backup::verify(&unfinished, &mut |bytes| progress.tell(bytes))?;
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

/// Writes the node's backup to a file and syncs it.
fn copy(client: &mut Client, path: &Path, options: &BackupOptions) -> Result<(), Failed> {
    let mut file = File::create(path).map_err(BackupError::io(path))?;
    let id = client.call(&[b"BACKUP", b"START"])?.into_bulk()?;
    let (mut offset, mut progress) = (0, Progress::new(options.quiet, "read"));
    let began = clock::monotonic_nanos();
    loop {
        let at = offset.to_string();
        let parts = client.call(&[b"BACKUP", b"READ", &id, at.as_bytes()])?.into_array()?;
        if parts.is_empty() {
            break;
        }
        for part in parts {
            let bytes = part.into_bulk()?;
            file.write_all(&bytes).map_err(BackupError::io(path))?;
            offset += bytes.len() as u64;
        }
        progress.tell(offset);
        pace(began, offset, options.rate << 20);
    }
    client.call(&[b"BACKUP", b"END", &id])?;
    file.sync_all().map_err(BackupError::io(path))?;
    Ok(())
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

/// Says every now and then how far it is.
struct Progress {
    quiet: bool,
    verb: &'static str,
    told_nanos: u64,
}

impl Progress {
    fn new(quiet: bool, verb: &'static str) -> Progress {
        Progress { quiet, verb, told_nanos: clock::monotonic_nanos() }
    }

    fn tell(&mut self, bytes: u64) {
        let now = clock::monotonic_nanos();
        if self.quiet || now - self.told_nanos < BACKUP_TOLD_MS * 1_000_000 {
            return;
        }
        self.told_nanos = now;
        eprintln!("{} {} MiB", self.verb, bytes >> 20);
    }
}
