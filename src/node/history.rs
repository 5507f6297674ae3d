//! Determines where the data in a node's directory comes from, and records the cluster that accepts
//! it. Until then the directory may be the only copy, so the node must not drop anything from it.

mod listing;

use super::{CONTROL_FOLDER, functions};
use crate::server::previous_users;
use crate::worker::Shared;
use cluster::control::{ControlState, HeldGroup, Holdings, Origin, SeedData, fingerprint};
use cluster::record::Seq;
use cluster::slot::Group;
use crabcache_common::config::Config;
use crabcache_common::folder;
use crabcache_control::control::LocalData;
use crabcache_engine::engine::Engine;
use crabcache_wal::wal::history::Record;
use crabcache_wal::wal::recovery::Outcome;
use crabcache_wal::wal::segment::{FileKind, Header};
use listing::Listing;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The Raft store, in the control directory.
const STORE: &str = "raft.redb";
/// In the control directory: the data is older than the store, and no cluster has accepted it yet.
const PENDING: &str = "PENDING";

/// The history of a data directory.
pub(super) struct DataHistory {
    dir: PathBuf,
    record: Record,
    /// See [`LocalData::is_member`].
    is_member: bool,
    before: Listing,
    loaded: OnceLock<SeedData>,
    is_accepted: AtomicBool,
}

impl DataHistory {
    /// Examines a directory before the node writes to it.
    pub(super) fn read(dir: &Path) -> Result<DataHistory, String> {
        let control = dir.join(CONTROL_FOLDER);
        Ok(DataHistory {
            dir: dir.to_owned(),
            record: if dir.is_dir() { Record::read(dir)? } else { Record::default() },
            is_member: control.join(STORE).exists() && !control.join(PENDING).exists(),
            before: Listing::of(dir),
            loaded: OnceLock::new(),
            is_accepted: AtomicBool::new(false),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.dir
    }

    /// Whether a cluster wrote the data last, so that other nodes may have what is damaged here.
    pub(super) fn is_replicated(&self) -> bool {
        let Record { cluster, restored, detached } = self.record;
        (self.is_member || cluster.is_some()) && restored.or(detached).is_none()
    }

    /// Whether the node continues as a member of the cluster that wrote the data.
    pub(super) fn is_restart(&self) -> bool {
        self.is_member && self.is_replicated()
    }

    /// Records that a single node takes over, if the directory is a cluster's.
    pub(super) fn detach(&self, engine: &Engine) -> io::Result<()> {
        if !self.is_replicated() {
            return Ok(());
        }
        functions::forget_version(&self.dir)?;
        Record { detached: Some(positions(engine)), ..self.record }.write(&self.dir)
    }

    /// Refuses to bring data into a cluster if some of it did not fit into memory.
    pub(super) fn check_fit(&self, config: &Config, has_dropped_keys: bool) -> Result<(), String> {
        if config.cluster.enabled && has_dropped_keys && !self.is_restart() {
            return Err("the data does not fit into memory.max_memory or memory.max_items, and a \
                        cluster would keep only a part of it. Nothing was changed. Raise the \
                        limit until the cluster has spread the data, or start with an empty \
                        directory and use `crabcache import`"
                .into());
        }
        Ok(())
    }

    /// Whether the engine has only the log positions of a single node whose keys were all deleted.
    /// They are no reason to refuse a cluster, but must not be taken for its positions.
    pub(super) fn has_only_positions(&self, engine: &Engine, items: u64) -> bool {
        let has_records = || Group::with_pinned().any(|group| engine.log_seq(group) > Seq(0));
        items == 0 && !self.is_member && !self.is_replicated() && has_records()
    }

    /// Notes what a node of a cluster has loaded. Call this before its control store is created.
    pub(super) fn note_loaded(
        &self,
        config: &Config,
        shared: &Shared,
        found: &Outcome,
    ) -> io::Result<()> {
        let engine = &shared.engine;
        let held = |group| {
            let (epoch, seq, _) = engine.log_position(group);
            HeldGroup { group, epoch, seq, is_complete: !engine.is_incomplete(group) }
        };
        let whole = Group::with_pinned().filter(|group| engine.is_whole(*group));
        let groups: Vec<HeldGroup> = whole.map(held).collect();
        let origin = self.origin(engine, &groups, found)?;
        let mut seed = SeedData { holdings: Holdings { origin, groups }, ..SeedData::default() };
        seed.indexes = (*shared.catalog.stored()).clone();
        if !matches!(origin, Origin::Other(_)) {
            seed.users = previous_users(config).map_err(io::Error::other)?;
            seed.functions = functions::previous(&self.dir, shared);
            seed.synchronous = config.memory.synchronous;
        }
        if !self.is_member && !seed.holdings.groups.is_empty() {
            let control = self.dir.join(CONTROL_FOLDER);
            fs::create_dir_all(&control)?;
            File::create(control.join(PENDING))?;
            if seed.functions.version > 0 {
                // Any cluster that accepts the data has these libraries or later ones.
                File::create(functions::mark(&self.dir))?;
            }
            folder::sync(&control)?;
            warn_of_excess(engine);
        }
        let _ = self.loaded.set(seed);
        Ok(())
    }

    fn origin(&self, engine: &Engine, held: &[HeldGroup], found: &Outcome) -> io::Result<Origin> {
        let (Record { cluster, restored, detached }, now) = (self.record, positions(engine));
        if restored.is_some() || detached.is_some_and(|then| then != now) {
            return Ok(Origin::Other(fingerprint(restored.into_iter().chain([now]))));
        }
        if let Some(id) = cluster {
            return Ok(Origin::Cluster(id));
        }
        let mut numbers = vec![now];
        // Only their snapshot identifies keys that were never logged.
        if held.iter().any(|held| held.seq == Seq(0))
            && let Some(file) = found.snapshots.last()
            && let Ok(header) = Header::read(&File::open(&file.path)?, FileKind::Snapshot)?
        {
            numbers.extend([header.salt.number().into(), header.created_ms]);
        }
        Ok(Origin::Unrecorded(fingerprint(numbers)))
    }

    /// What the control plane compares with other nodes.
    pub(super) fn local_data(&self) -> LocalData {
        let seed = self.loaded.get().cloned().unwrap_or_default();
        LocalData { directory: self.dir.display().to_string(), is_member: self.is_member, seed }
    }

    fn has_data(&self) -> bool {
        self.loaded.get().is_some_and(|seed| !seed.holdings.groups.is_empty())
    }

    /// Records the cluster in which the node has registered, before that writes any data.
    ///
    /// # Errors
    /// When the directory would go on naming another origin. The node must then end.
    pub(super) fn accept(&self, state: &ControlState) -> Result<(), String> {
        if self.is_accepted.load(Ordering::Relaxed) {
            return Ok(());
        }
        let record = Record { cluster: state.history().map(|it| it.id), ..Record::default() };
        if let Err(error) = self.write(record) {
            let reason = format!("cannot write HISTORY in {}: {error}", self.dir.display());
            if self.record != Record::default() || self.has_data() && !self.is_member {
                return Err(reason);
            }
            tracing::warn!("{reason}; trying again at the next start");
        }
        self.is_accepted.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn write(&self, record: Record) -> io::Result<()> {
        if record != self.record {
            record.write(&self.dir)?;
        }
        let control = self.dir.join(CONTROL_FOLDER);
        match fs::remove_file(control.join(PENDING)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| folder::sync(&control)),
        }
    }

    /// Removes the files that this run has added, if it has failed without a cluster accepting its
    /// data. Call this after the log and the control store are closed.
    pub(super) fn undo_start(&self) {
        let is_refused = self.has_data() && !self.is_accepted.load(Ordering::Relaxed);
        if is_refused
            && !self.is_member
            && let Err(error) = self.before.remove_additions(&self.dir)
        {
            tracing::warn!(%error, "cannot remove the files that this start has created");
        }
    }
}

/// A fingerprint of the last record of every group. Its time tells single nodes apart that have
/// made the same number of writes.
fn positions(engine: &Engine) -> u64 {
    let all = Group::with_pinned().map(|group| (group, engine.log_position(group)));
    let logged = all.filter(|(_, (_, seq, _))| *seq > Seq(0));
    fingerprint(
        logged.flat_map(|(it, (epoch, seq, at))| [it.number().into(), epoch.0, seq.0, at.0]),
    )
}

fn warn_of_excess(engine: &Engine) {
    if engine.max_memory().is_some_and(|limit| engine.used_bytes() > limit) {
        tracing::warn!(
            "the data exceeds memory.max_memory: the node evicts keys or refuses writes, as its \
             policy says, until the cluster has spread the data"
        );
    }
}
