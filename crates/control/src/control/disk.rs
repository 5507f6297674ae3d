//! The file under the Raft group: one redb database with one owner, a thread that writes and syncs
//! in the order it is asked. Knows rows and bytes, not what they mean.

use super::file::Location;
use super::pace::slowest;
use super::{BadDisk, Store};
use crate::limits::{CONTROL_DISK_BATCH_MAX, CONTROL_DISK_JOBS_MAX};
use crabcache_common::clock;
use crabcache_common::logging;
use redb::backends::InMemoryBackend;
use redb::{
    Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, TableDefinition,
    WriteTransaction,
};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use tokio::sync::{mpsc, oneshot};

/// The layout of the tables; another number is another layout.
const LAYOUT: u64 = 1;
/// Numbers that say whose file it is.
const FACTS: TableDefinition<&str, u64> = TableDefinition::new("facts");
/// The table of values that are replaced as a whole.
const ROWS: TableDefinition<&str, &[u8]> = TableDefinition::new("rows");
/// Entries of the Raft log by index.
const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");

/// Where a store is.
pub(super) enum StoreLocation {
    /// A file, which is made if need be.
    File(Location),
    /// Memory: gone with the process, so that the node comes back as a blank one.
    Memory,
    /// Something that a test watches.
    #[cfg(test)]
    Made(Database),
}

/// A value that is replaced as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Row {
    /// The current term, and this node's vote in it.
    Vote,
    /// Last known committed log entry.
    Committed,
    /// Last entry that was removed from the start of the log.
    Purged,
    /// A snapshot of the state machine.
    Snapshot,
}

/// A change of the database.
#[derive(Debug)]
pub(super) enum Write {
    /// Sets a value.
    Put(Row, Vec<u8>),
    /// Adds a log entry.
    Entry(u64, Vec<u8>),
    /// Removes all log entries from this index on.
    CutFrom(u64),
    /// Removes all log entries up to this index.
    CutThrough(u64),
}

/// Changes that are applied together.
struct Job {
    writes: Vec<Write>,
    synced: bool,
    /// Whether the thread ends after this job.
    last: bool,
    done: OnWritten,
}

/// Called when the changes are on disk, or failed.
type OnWritten = Box<dyn FnOnce(io::Result<()>) + Send>;

/// What the file held when it was opened.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StoredState {
    /// Chance, drawn when the file was made: two stores never have the same. Never 0.
    pub(super) store: u64,
    /// Whether it replaced a damaged one, so that its node belongs to a cluster already.
    pub(super) replaced: bool,
    /// The rows that are there.
    pub(super) vote: Option<Vec<u8>>,
    /// See [`Row::Committed`].
    pub(super) committed: Option<Vec<u8>>,
    /// Stored value of [`Row::Purged`].
    pub(super) purged: Option<Vec<u8>>,
    /// Stored value of [`Row::Snapshot`].
    pub(super) snapshot: Option<Vec<u8>>,
    /// The log entries with their indexes.
    pub(super) log: Vec<(u64, Vec<u8>)>,
}

/// Why a store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// Another process uses it.
    #[error("the control store is in use by another process")]
    Busy,
    /// The store belongs to another node, with this ID.
    #[error("the control store belongs to node {0}: every node needs its own data.dir")]
    OtherNode(u64),
    /// The store has this layout, which a newer version wrote.
    #[error("the control store has layout {0}, but this version reads {LAYOUT}")]
    Layout(u64),
    /// Its content is invalid.
    #[error("the control store is damaged: {0}")]
    Damaged(String),
    /// A system call failed.
    #[error("I/O error in the control store: {0}")]
    Io(io::Error),
}

/// Connection to the thread that owns the file. The thread ends on request, or when all handles are
/// gone.
#[derive(Clone)]
pub(super) struct Disk {
    jobs: mpsc::Sender<Job>,
    /// Why nothing is written any more.
    failure: Arc<OnceLock<String>>,
    /// How long the slowest recent sync took.
    sync_ms: Arc<AtomicU64>,
}

impl StoreLocation {
    pub(super) fn of(store: &Store) -> StoreLocation {
        match store {
            Store::Folder(folder) => StoreLocation::folder(folder),
            Store::Memory => StoreLocation::Memory,
            Store::Fillable(folder, full) => {
                let disk = BadDisk { full: full.clone(), ..BadDisk::default() };
                StoreLocation::File(Location { folder: folder.clone(), disk: Some(disk) })
            }
            Store::Bad(folder, disk) => {
                StoreLocation::File(Location { folder: folder.clone(), disk: Some(disk.clone()) })
            }
        }
    }

    pub(super) fn folder(folder: &Path) -> StoreLocation {
        StoreLocation::File(Location { folder: folder.to_owned(), disk: None })
    }

    /// Puts an empty store of this node in place of a damaged one. Whether there is a place for it.
    ///
    /// # Errors
    /// The system's; the damaged one is then where it was.
    pub(super) fn replace(&self, node: u64) -> Result<bool, DiskError> {
        let StoreLocation::File(location) = self else { return Ok(false) };
        location.replace(|database| claim(database, node, true).map(drop))?;
        Ok(true)
    }
}

impl Disk {
    /// Opens or creates the store of a node, and starts its thread.
    ///
    /// # Errors
    /// When it is in use, another node's, of another layout or damaged, or the system refuses.
    pub(super) fn open(
        place: StoreLocation,
        node: u64,
    ) -> Result<(Disk, StoredState, JoinHandle<()>), DiskError> {
        let database = match place {
            StoreLocation::File(location) => {
                location.open(|database| claim(database, node, false).map(drop))?
            }
            StoreLocation::Memory => {
                let made = Database::builder().create_with_backend(InMemoryBackend::new());
                made.map_err(DiskError::from)?
            }
            #[cfg(test)]
            StoreLocation::Made(database) => database,
        };
        let held = claim(&database, node, false).and_then(|facts| read(&database, facts))?;
        let (jobs, queue) = mpsc::channel(CONTROL_DISK_JOBS_MAX);
        let failure = Arc::new(OnceLock::new());
        let sync_ms = Arc::new(AtomicU64::new(0));
        let of_thread = (failure.clone(), sync_ms.clone());
        let thread = thread::Builder::new()
            .name("control-disk".into())
            .spawn(move || {
                clock::give_way();
                run(&database, queue, &of_thread.0, &of_thread.1);
            })
            .map_err(DiskError::Io)?;
        Ok((Disk { jobs, failure, sync_ms }, held, thread))
    }

    /// Has changes made in the order of the calls; `done` hears when they are on disk.
    ///
    /// # Errors
    /// When the thread is gone; `done` is then not called.
    pub(super) async fn write_then(&self, writes: Vec<Write>, done: OnWritten) -> io::Result<()> {
        self.send(Job { writes, synced: true, last: false, done }).await
    }

    /// Makes changes and returns when they are on disk.
    ///
    /// # Errors
    /// When they are not, or nobody knows.
    pub(super) async fn write(&self, writes: Vec<Write>) -> io::Result<()> {
        let (tell, told) = oneshot::channel();
        let done = Box::new(move |result| drop(tell.send(result)));
        self.send(Job { writes, synced: true, last: false, done }).await?;
        told.await.map_err(|_| gone())?
    }

    /// Requests changes that may be lost in a crash.
    ///
    /// # Errors
    /// When the thread is gone.
    pub(super) async fn note(&self, writes: Vec<Write>) -> io::Result<()> {
        self.send(Job { writes, synced: false, last: false, done: Box::new(drop) }).await
    }

    /// Ends the thread after all earlier changes. Later ones fail.
    pub(super) async fn close(&self) {
        let done = Box::new(drop);
        // An error means that the thread has already ended.
        let _ = self.send(Job { writes: Vec::new(), synced: true, last: true, done }).await;
    }

    /// The error after which nothing is written any more, if there was one.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// How long the slowest recent sync took.
    pub(super) fn sync_ms(&self) -> u64 {
        self.sync_ms.load(Ordering::Relaxed)
    }

    async fn send(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| gone())
    }
}

fn gone() -> io::Error {
    io::Error::other("the control store is closed")
}

/// A store's metadata.
struct Facts {
    store: u64,
    replaced: bool,
}

/// Makes the store this node's if it is new: the first one of the node, or a replacement.
fn claim(database: &Database, node: u64, replaces: bool) -> Result<Facts, DiskError> {
    let write = database.begin_write().map_err(bad)?;
    let found = {
        let mut facts = write.open_table(FACTS).map_err(bad)?;
        let fact =
            |name: &str| Ok::<_, DiskError>(facts.get(name).map_err(bad)?.map(|v| v.value()));
        let (layout, owner, store) = (fact("layout")?, fact("node")?, fact("store")?);
        let replaced = fact("replaced")?.is_some();
        match (layout, owner, store) {
            (Some(layout), _, _) if layout != LAYOUT => return Err(DiskError::Layout(layout)),
            (Some(_), Some(owner), Some(_)) if owner != node => {
                return Err(DiskError::OtherNode(owner));
            }
            (Some(_), Some(_), Some(store)) => Facts { store, replaced },
            _ => {
                let store = clock::random_u64().max(1);
                for (name, value) in [("layout", LAYOUT), ("node", node), ("store", store)] {
                    facts.insert(name, value).map_err(bad)?;
                }
                if replaces {
                    facts.insert("replaced", 1).map_err(bad)?;
                }
                Facts { store, replaced: replaces }
            }
        }
    };
    write.open_table(ROWS).map_err(bad)?;
    write.open_table(LOG).map_err(bad)?;
    write.commit().map_err(bad)?;
    Ok(found)
}

fn read(database: &Database, facts: Facts) -> Result<StoredState, DiskError> {
    let read = database.begin_read().map_err(bad)?;
    let rows = read.open_table(ROWS).map_err(bad)?;
    let row = |row: Row| {
        let found = rows.get(row.name()).map_err(bad)?;
        Ok::<_, DiskError>(found.map(|value| value.value().to_vec()))
    };
    let log = read.open_table(LOG).map_err(bad)?;
    let mut entries = Vec::new();
    for entry in log.iter().map_err(bad)? {
        let (index, bytes) = entry.map_err(bad)?;
        entries.push((index.value(), bytes.value().to_vec()));
    }
    Ok(StoredState {
        store: facts.store,
        replaced: facts.replaced,
        vote: row(Row::Vote)?,
        committed: row(Row::Committed)?,
        purged: row(Row::Purged)?,
        snapshot: row(Row::Snapshot)?,
        log: entries,
    })
}

/// Writes what comes until nobody can ask any more. Jobs that wait share one sync. After a failure
/// nothing is written any more: nobody knows what is on disk then.
fn run(
    database: &Database,
    mut queue: mpsc::Receiver<Job>,
    failure: &OnceLock<String>,
    sync_ms: &AtomicU64,
) {
    while let Some(first) = queue.blocking_recv() {
        let mut jobs = vec![first];
        while jobs.len() < CONTROL_DISK_BATCH_MAX {
            // Unsynced changes become durable only with the next sync, so they wait for it and
            // save a transaction.
            let is_awaited = jobs.iter().any(|job| job.synced);
            let next = if is_awaited { queue.try_recv().ok() } else { queue.blocking_recv() };
            let Some(next) = next else { break };
            jobs.push(next);
        }
        let begun = clock::monotonic_nanos();
        if failure.get().is_none()
            && let Err(error) = perform(database, &jobs)
        {
            let reason = failure.get_or_init(|| error.to_string());
            logging::error!(reason, "the control store cannot be written");
        }
        if jobs.iter().any(|job| job.synced) {
            let ms = clock::monotonic_nanos().saturating_sub(begun) / 1_000_000;
            sync_ms.store(slowest(sync_ms.load(Ordering::Relaxed), ms), Ordering::Relaxed);
        }
        let last = jobs.iter().any(|job| job.last);
        for job in jobs {
            let failed = failure.get().cloned();
            (job.done)(failed.map_or(Ok(()), |reason| Err(io::Error::other(reason))));
        }
        if last {
            return;
        }
    }
}

fn perform(database: &Database, jobs: &[Job]) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    let synced = jobs.iter().any(|job| job.synced);
    write.set_durability(if synced { Durability::Immediate } else { Durability::None })?;
    for change in jobs.iter().flat_map(|job| &job.writes) {
        apply(&write, change)?;
    }
    Ok(write.commit()?)
}

fn apply(write: &WriteTransaction, change: &Write) -> Result<(), redb::Error> {
    match change {
        Write::Put(row, bytes) => {
            write.open_table(ROWS)?.insert(row.name(), bytes.as_slice())?;
        }
        Write::Entry(index, bytes) => {
            write.open_table(LOG)?.insert(index, bytes.as_slice())?;
        }
        Write::CutFrom(first) => write.open_table(LOG)?.retain_in(*first.., |_, _| false)?,
        Write::CutThrough(last) => write.open_table(LOG)?.retain_in(..=*last, |_, _| false)?,
    }
    Ok(())
}

fn bad(error: impl Into<redb::Error>) -> DiskError {
    match error.into() {
        redb::Error::Io(error) => DiskError::Io(error),
        redb::Error::DatabaseAlreadyOpen => DiskError::Busy,
        other => DiskError::Damaged(other.to_string()),
    }
}

impl Row {
    fn name(self) -> &'static str {
        match self {
            Row::Vote => "vote",
            Row::Committed => "committed",
            Row::Purged => "purged",
            Row::Snapshot => "snapshot",
        }
    }
}

impl From<DatabaseError> for DiskError {
    fn from(error: DatabaseError) -> DiskError {
        bad(error)
    }
}
