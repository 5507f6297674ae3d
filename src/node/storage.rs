//! Assembles a node's storage: the folder and its ownership, recovery, and the log's thread. Not on
//! the hot path; the parts are in the module `wal`.

mod damage;
mod load;

use super::NodeError;
use super::data_dir::{Claim, REMEDIES};
use super::history::DataHistory;
use super::{incomplete, last_save};
use crate::server::Server;
use crate::worker::Shared;
use cluster::group_set::GroupSet;
use cluster::node::Registration;
use cluster::record::frame::FrameWriter;
use cluster::record::{Header, Kind, Salt};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::config::{Config, OnError, WalPolicy};
use crabcache_common::metrics::RecoveryFacts;
use crabcache_engine::engine::Engine;
use crabcache_wal::wal::backup;
use crabcache_wal::wal::collect::Collector;
use crabcache_wal::wal::files::{Files, is_out_of_space};
use crabcache_wal::wal::lane::{Lane, LaneOptions};
use crabcache_wal::wal::log::{Hooks, Log, LogState, OnState};
use crabcache_wal::wal::recovery::Outcome;
use crabcache_wal::wal::segment;
use crabcache_wal::wal::snapshot;
use crabcache_wal::wal::snapshotter::{Purpose, Snapshotter, SnapshotterOptions};
use crabcache_wal::wal::{intact, lock};
use std::fmt::Display;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use tokio::sync::oneshot;

/// The data folder, locked while this exists.
pub(super) struct Storage {
    folder: PathBuf,
    files: Arc<dyn Files>,
    pub(super) history: Arc<DataHistory>,
    _owned: lock::FolderLock,
}

/// Result of loading the data.
pub(super) type Loaded = Result<Restored, NodeError>;

/// What a node continues with after loading.
#[derive(Default)]
pub(super) struct Restored {
    /// The log's thread, if there is a log and the node continues.
    pub(super) log: Option<Running>,
    /// Groups that were damaged on disk and dropped.
    pub(super) damaged: GroupSet,
    /// The number with which this run registers, if it is not simply random.
    pub(super) start: Option<u64>,
}

/// What is needed to load the data.
pub(super) struct Loading<'a> {
    pub(super) config: Config,
    pub(super) storage: &'a Arc<Storage>,
    pub(super) shared: &'a Arc<Shared>,
    pub(super) snapshots: &'a Arc<Snapshotter>,
}

impl Loading<'_> {
    /// Starts to load on a thread of its own.
    ///
    /// # Errors
    /// When there is no thread.
    pub(super) fn start(self, server: &Arc<Server>) -> io::Result<oneshot::Receiver<Loaded>> {
        let Loading { config, storage, shared, snapshots } = self;
        let (storage, shared) = (storage.clone(), shared.clone());
        let (snapshots, server) = (snapshots.clone(), server.clone());
        let (tell, told) = oneshot::channel();
        let load = move || {
            let loaded = storage.start(&config, &shared, &snapshots, &server);
            // This thread is never joined, so it must release its share of the folder's lock first.
            drop(storage);
            // Nobody listens if the node has ended meanwhile.
            let _ = tell.send(loaded);
        };
        thread::Builder::new().name("loading".into()).spawn(load)?;
        Ok(told)
    }
}

/// The log's thread.
pub(super) struct Running {
    log: Arc<Log>,
    thread: JoinHandle<()>,
    /// In a cluster, the log's directory and the number of this run.
    run: Option<(PathBuf, u64)>,
}

impl Storage {
    /// Creates the folder if necessary and locks it; `None` if data is kept in memory only.
    ///
    /// # Errors
    /// When it cannot be made, or belongs to a running node.
    pub(super) fn open(
        config: &Config,
        files: Arc<dyn Files>,
        claim: Claim,
    ) -> Result<Option<Storage>, NodeError> {
        let folder = config.data.dir.clone();
        if folder.as_os_str().is_empty() {
            return Ok(None);
        }
        let refused = |reason: String| NodeError::Data(folder.clone(), reason);
        if folder.join(backup::RESTORING).exists() {
            let reason = "a restore into it was not finished: empty the folder and restore again";
            return Err(refused(reason.into()));
        }
        let history = Arc::new(DataHistory::read(&folder).map_err(refused)?);
        let unusable = |reason: &dyn Display| refused(format!("{reason}; {REMEDIES}"));
        fs::create_dir_all(folder.join(segment::FOLDER)).map_err(|error| unusable(&error))?;
        let owned = lock::take(&folder).map_err(|error| unusable(&error))?;
        let owned = owned.ok_or_else(|| unusable(&"another node is using it"))?;
        claim.keep();
        Ok(Some(Storage { folder, files, history, _owned: owned }))
    }

    /// Loads the data, then starts the log.
    ///
    /// # Errors
    /// When the data on disk cannot be trusted, or the log cannot be written.
    fn start(
        &self,
        config: &Config,
        shared: &Arc<Shared>,
        snapshots: &Arc<Snapshotter>,
        server: &Arc<Server>,
    ) -> Loaded {
        let engine = &shared.engine;
        let refused = |reason: String| NodeError::Data(self.folder.clone(), reason);
        let began = clock::monotonic_nanos();
        let (found, damaged, lossy) = self.recover_within(shared, config).map_err(refused)?;
        let items = engine.all_shards().map(|i| engine.lock(i).store().stats().items).sum();
        let millis = (clock::monotonic_nanos() - began) / 1_000_000;
        server.set_recovery(RecoveryFacts { millis, records: found.applied, items });
        let evicted = evictions(engine);
        self.history.check_fit(config, lossy || evicted > 0).map_err(refused)?;
        if evicted > 0 {
            tracing::warn!(evicted, "evicted keys while loading: memory.max_memory is too small");
        }
        if let Some(file) = found.snapshots.last() {
            snapshots.begin_with(file.bytes, &file.last);
            last_save::warn_if_slow(config, &file.path, file.bytes);
        }
        if config.cluster.enabled {
            // Nothing is recorded that is not its primary's.
            engine.follow_all();
            incomplete::keep(&self.folder, engine).map_err(|error| refused(error.to_string()))?;
        } else {
            self.history
                .detach(engine)
                .map_err(|e| refused(format!("cannot write HISTORY: {e}")))?;
        }
        load::compact_and_index(shared);
        let start = self.begin_run(config).map_err(|error| refused(error.to_string()))?;
        let Some(log) = shared.log.clone().filter(|_| config.wal.policy != WalPolicy::None) else {
            engine.count_only();
            damaged.iter().for_each(|group| engine.drop_group(group));
            self.offer_data(config, shared, snapshots, &found, items).map_err(refused)?;
            return Ok(Restored { log: None, damaged, start });
        };
        let options = LaneOptions {
            folder: self.folder.join(segment::FOLDER),
            first_number: found.segment_next,
            segment_bytes: config.wal.segment_bytes,
            is_direct: config.wal.policy == WalPolicy::Sync,
        };
        let salts = Box::new(|| clock::random_u64() as u32);
        let now = Box::new(|| clock::now().0);
        let lane = Lane::open_when_possible(
            log.watch(self.files.clone()),
            options,
            salts,
            now,
            take_back(&found),
        );
        let lane = lane.map_err(|error| refused(format!("{error}; {REMEDIES}")))?;
        let told = Arc::downgrade(shared);
        let on_full =
            move |is_full| told.upgrade().iter().for_each(|it| it.status.set_log_full(is_full));
        log.connect(Arc::downgrade(snapshots), Box::new(on_full));
        let on_state = on_log_state(shared, server, config.wal.on_error);
        let asked = Arc::downgrade(snapshots);
        let want_snapshot = Box::new(move || {
            // A snapshot that is being written will do as well.
            let _ = asked.upgrade().map(|snapshots| snapshots.begin(Purpose::Rewrite));
        });
        let last_snapshot_ms = found.snapshots.last().and_then(|file| modified_ms(&file.path));
        let hooks = Hooks { on_state, want_snapshot, last_snapshot_ms };
        let thread = log.start(lane, collector(&found), hooks)?;
        let run = start.map(|start| (self.folder.join(segment::FOLDER), start));
        let log = Running { log, thread, run };
        damaged.iter().for_each(|group| engine.drop_group(group));
        let must_save = lossy || evictions(engine) > 0;
        let offered = self.offer_data(config, shared, snapshots, &found, items);
        if let Err(reason) = offered.and_then(|()| keep_loss(snapshots, must_save)) {
            log.stop();
            return Err(refused(reason));
        }
        Ok(Restored { log: Some(log), damaged, start })
    }

    /// Determines which data a node of a cluster offers to the others.
    fn offer_data(
        &self,
        config: &Config,
        shared: &Shared,
        snapshots: &Snapshotter,
        found: &Outcome,
        items: u64,
    ) -> Result<(), String> {
        if !config.cluster.enabled {
            return Ok(());
        }
        if self.history.has_only_positions(&shared.engine, items) {
            Group::with_pinned().for_each(|group| shared.engine.drop_group(group));
            snapshots.save().map_err(|reason| format!("cannot write a snapshot: {reason}"))?;
        }
        self.history.note_loaded(config, shared, found).map_err(|error| error.to_string())
    }

    /// Chooses the number of this run in a cluster, and records whether a crash leaves it intact.
    fn begin_run(&self, config: &Config) -> io::Result<Option<u64>> {
        let (dir, random) = (self.folder.join(segment::FOLDER), clock::random_u64());
        let start = intact::read(&dir).map_or(random, |run| Registration::start_after(run, random));
        let survives_crash = config.cluster.enabled
            && config.wal.policy == WalPolicy::Sync
            && config.wal.on_error != OnError::ContinueWithoutWal;
        match if survives_crash { intact::write(&dir, start) } else { intact::remove(&dir) } {
            // The file then names an earlier run, so after a crash this one counts as not intact.
            Err(error) if survives_crash && is_out_of_space(&error) => {}
            done => done?,
        }
        Ok(config.cluster.enabled.then_some(start))
    }
}

/// Refuses writes, or stops the node, while the log fails.
fn on_log_state(shared: &Arc<Shared>, server: &Arc<Server>, on_error: OnError) -> OnState {
    let (told, ending) = (Arc::downgrade(shared), Arc::downgrade(server));
    Box::new(move |state: &LogState| {
        let Some(shared) = told.upgrade() else { return };
        let failing = matches!(state, LogState::Failing(_));
        shared.status.set_refusing(failing);
        if failing && on_error == OnError::Stop {
            tracing::error!("stopping: wal.on_error = \"stop\"");
            if let Some(server) = ending.upgrade() {
                server.end();
            }
        }
    })
}

/// Writes a snapshot before serving clients if items did not fit, since the log does not mention
/// it. Otherwise they would return later, even if they are deleted or replaced meanwhile.
fn keep_loss(snapshots: &Snapshotter, has_lost: bool) -> Result<(), String> {
    if !has_lost {
        return Ok(());
    }
    tracing::warn!(
        "the data does not fit into memory: writing a snapshot of the loaded keys before serving \
         clients"
    );
    let told = |reason| format!("cannot write a snapshot of the loaded keys: {reason}");
    snapshots.save().map_err(told)
}

/// Number of items evicted since the node started.
fn evictions(engine: &Engine) -> u64 {
    engine.all_shards().map(|i| engine.lock(i).store().stats().evictions).sum()
}

impl Storage {
    /// Starts the thread for snapshots of the engine.
    ///
    /// # Errors
    /// When the folder of snapshots cannot be used.
    pub(super) fn snapshots(
        &self,
        config: &Config,
        shared: &Shared,
    ) -> Result<Arc<Snapshotter>, NodeError> {
        let folder = self.folder.join(snapshot::FOLDER);
        let newest = fs::read_dir(&folder).into_iter().flatten().flatten();
        let last_save_ms = newest.filter_map(|file| modified_ms(&file.path())).max();
        let (waiting, saving) = (shared.log.clone(), shared.log.clone());
        let numbering = shared.log.clone();
        let options = SnapshotterOptions {
            engine: shared.engine.clone(),
            files: self.files.clone(),
            folder,
            rate: config.wal.snapshot_rate,
            previous_max: config.data.keep_snapshots.saturating_sub(1),
            last_save_ms,
            wait_durable: Box::new(move |groups| {
                waiting.as_ref().map_or(Ok(()), |l| l.wait_durable(groups))
            }),
            on_saved: Box::new(move |done| {
                saving.iter().for_each(|log| log.saved(done.log_from));
            }),
            log_number: Box::new(move || numbering.as_ref().map_or(0, |l| l.segment_number())),
        };
        let refused = |error: io::Error| NodeError::Data(self.folder.clone(), error.to_string());
        Snapshotter::start(options).map(Arc::new).map_err(refused)
    }
}

/// The existing files, as needed to decide when they can be deleted.
fn collector(found: &Outcome) -> Collector {
    let mut collector = Collector::default();
    for file in &found.segments {
        let created_ms = modified_ms(&file.path).unwrap_or(0);
        collector.close(file.number, file.bytes, created_ms, file.last.clone());
    }
    found.snapshots.iter().for_each(|file| collector.cover(&file.last));
    collector.need_from(found.log_from);
    collector
}

fn modified_ms(path: &Path) -> Option<u64> {
    let modified = fs::metadata(path).and_then(|facts| facts.modified()).ok()?;
    let since = modified.duration_since(std::time::UNIX_EPOCH).ok()?;
    u64::try_from(since.as_millis()).ok()
}

/// The frame with which the log must begin, if any. It states which records of the old log do not
/// count, because they would count at the next start.
fn take_back(found: &Outcome) -> Option<Vec<u8>> {
    let draft = Salt::new(1).filter(|_| !found.truncate.is_empty())?;
    let mut frame = Vec::new();
    let mut writer = FrameWriter::begin(&mut frame, draft);
    for &(group, epoch, seq) in &found.truncate {
        let header = Header { kind: Kind::Truncate, group, epoch, seq, time: found.time };
        // A few thousand short records always fit.
        let _ = writer.push(header, &[]);
    }
    writer.finish();
    Some(frame)
}

impl Running {
    /// Ends all waiting for the disk, which may not recover.
    pub(super) fn cancel_waits(&self) {
        self.log.cancel_waits();
    }

    /// Writes and syncs everything, ends the thread, and returns whether all of it is on disk.
    pub(super) fn stop(self) -> bool {
        self.log.end();
        let ended = self.thread.join().is_ok();
        let is_kept = ended && self.log.state() == LogState::Well;
        if let Some((dir, start)) = self.run.filter(|_| is_kept)
            && let Err(error) = intact::write(&dir, start)
        {
            tracing::warn!(%error, "cannot record the clean shutdown");
        }
        // A node that a stalled disk has stopped exits with an error.
        is_kept && !(self.log.is_offline() && self.log.on_error() == OnError::Stop)
    }
}
