//! Loads the snapshots and the log into the engine, within the memory limit.

use super::Storage;
use super::damage::told_damage;
use crate::limits;
use crate::worker::Shared;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::record::{Epoch, GroupTime, Seq};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::config::shared::{self as shared_config, Source};
use crabcache_common::config::{Config, machine};
use crabcache_common::metrics::LoadFacts;
use crabcache_engine::engine::{self, Engine};
use crabcache_engine::limits::REPLAY_LATE_MS;
use crabcache_protocol::command::Time;
use crabcache_wal::wal::recovery::repair::{Repair, repair};
use crabcache_wal::wal::recovery::{self, BadPayload, Outcome, Payload, Progress, Target};
use crabcache_wal::wal::segment;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// The approximate size of the items that did not fit, by their database and by whether its policy
/// could have evicted them.
type Unloaded = BTreeMap<(Database, bool), u64>;

impl Storage {
    /// Loads the data and returns whether items did not fit. Memory may exceed its limit meanwhile,
    /// since the log has already recorded what was evicted. Beyond that items are evicted, or the
    /// node does not start if the policy forbids it.
    pub(super) fn recover_within(
        &self,
        shared: &Shared,
        config: &Config,
    ) -> Result<(Outcome, GroupSet, bool), String> {
        let engine = &*shared.engine;
        let clustered = config.cluster.enabled && self.history.is_replicated();
        let policy = config.memory.policy_in_force();
        let Some(bound) = engine.max_memory() else {
            let (found, damaged, refused) = self.recover(shared, clustered)?;
            return Ok((found, damaged, !refused.is_empty()));
        };
        let items = config.memory.items_bound();
        let overdraft = if policy.evicts_all() { 0 } else { engine.overdraft_bytes() };
        // A cache would fill that memory. Its state may still use the overdraft beyond `wide`.
        let extra = if policy.is_for_cache() { 0 } else { overdraft };
        let wide = bound.saturating_add(bound / limits::RECOVERY_SPARE_PART + extra);
        engine.set_limits(Some(wide), items);
        let usable =
            machine::memory_bytes().map_or(u64::MAX, |all| all - all / limits::RECOVERY_SPARE_PART);
        // No client takes memory yet, so the data may use more of the machine than a script.
        let spare = usable.saturating_sub(wide);
        let beyond = overdraft.saturating_add(spare.min(bound));
        engine.begin_loading(spare);
        let recovered = self.recover(shared, clustered);
        engine.end_loading();
        // Unless the limit was changed meanwhile.
        if engine.max_memory() == Some(wide) {
            engine.set_limits(Some(bound), items);
        }
        let (found, damaged, refused) = recovered?;
        let used = engine.used_bytes();
        // Loading may have exceeded even the wider limit, for the sake of large values.
        let is_too_large = refused.contains_key(&(Database::SPREAD, false))
            || engine.capacity().is_some_and(|kept| kept.used_bytes > wide.saturating_add(beyond));
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        let needed = mib(used.saturating_add(refused.values().sum()));
        let mut kept = refused.keys().filter(|(_, is_evictable)| !is_evictable);
        let is_pinned_refused = kept.clone().any(|(database, _)| database.is_pinned());
        let (what, why) = if is_too_large && !policy.evicts_all() && !is_pinned_refused {
            (
                "the data".into(),
                format!("memory.policy ({}) does not allow eviction", policy.name()),
            )
        } else if let Some(&(database, _)) = kept.next_back() {
            let policy = config.policy_of(database).name();
            let why = format!("its policy ({policy}) does not allow evicting all keys");
            (format!("database {database}"), why)
        } else {
            return Ok((found, damaged, !refused.is_empty()));
        };
        let misfit = format!("{what} does not fit into memory.max_memory ({} MiB)", mib(bound));
        let source =
            shared_config::find("memory.max_memory").map(|it| shared_config::source(it, config));
        if !config.cluster.enabled || source != Some(Source::Cluster) {
            return Err(format!(
                "{misfit}, and {why}. Nothing was changed. About {needed} MiB are needed"
            ));
        }
        // Only a node that has started can learn whether the cluster has corrected its limit.
        tracing::warn!("{misfit}, which is the cluster's last known setting: loading all of it");
        clear(engine);
        engine.set_limits(None, items);
        let recovered = self.recover(shared, clustered);
        engine.set_limits(Some(bound), items);
        let (found, also_damaged, refused) = recovered?;
        Ok((found, damaged.union(&also_damaged), !refused.is_empty()))
    }

    /// Loads snapshots and log. In a cluster, damaged groups are dropped and returned. Also returns
    /// the size of items that did not fit.
    fn recover(
        &self,
        shared: &Shared,
        clustered: bool,
    ) -> Result<(Outcome, GroupSet, Unloaded), String> {
        let (found, refused) = self.load(shared)?;
        if !(clustered || found.is_sound() && found.unsaved.is_empty()) {
            return Err(told_damage(&self.folder, &found));
        }
        if found.is_sound() {
            let unsaved: GroupSet = found.unsaved.iter().copied().collect();
            return self.prepare_files(found).map(|found| (found, unsaved, refused));
        }
        let damaged = found.corrupt.iter().map(|corrupt| corrupt.group);
        let damaged: GroupSet = damaged.chain(found.unsaved.iter().copied()).collect();
        self.give_up(shared, &found)?;
        let (found, refused) = self.load(shared)?;
        if !found.is_sound() {
            return Err(told_damage(&self.folder, &found));
        }
        self.prepare_files(found).map(|found| (found, damaged, refused))
    }

    /// Renames damaged files and drops what was loaded.
    fn give_up(&self, shared: &Shared, found: &Outcome) -> Result<(), String> {
        for damage in found.damages.iter().take(limits::RECOVERY_DAMAGES_TOLD_MAX) {
            let (path, offset) = (damage.path.display(), damage.offset);
            tracing::error!(%path, offset, "the data on disk is damaged");
        }
        let (groups, files) = (found.corrupt.len(), self.folder.display());
        tracing::error!(
            groups,
            folder = %files,
            "some groups are damaged on disk: dropping them here and fetching them from other \
             nodes; the damaged files are kept under another name"
        );
        let how = Repair { dry_run: false, force: true };
        let done = repair(&self.folder.join(segment::FOLDER), how);
        done.map_err(|error| error.to_string())?;
        clear(&shared.engine);
        Ok(())
    }

    /// Loads everything into the engine. Returns the approximate size of items that did not fit.
    fn load(&self, shared: &Shared) -> Result<(Outcome, Unloaded), String> {
        let engine = &*shared.engine;
        let began = clock::monotonic_nanos();
        let loader = Loader { engine, refused: Mutex::default() };
        let told = AtomicU64::new(began);
        let progress = |at: Progress| {
            let (is_applying, bytes, bytes_total) = (at.applying, at.bytes, at.bytes_total);
            shared.metrics.load.set(LoadFacts { is_applying, bytes, bytes_total });
            let (now, last) = (clock::monotonic_nanos(), told.load(Ordering::Relaxed));
            if now - last > limits::RECOVERY_TOLD_MS * 1_000_000 {
                told.store(now, Ordering::Relaxed);
                let (stage, mib) = (if at.applying { "applying" } else { "checking" }, 1 << 20);
                let (done, of) = (at.bytes / mib, at.bytes_total / mib);
                tracing::info!(stage, done_mib = done, of_mib = of, "loading the data");
            }
        };
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let folder = self.folder.join(segment::FOLDER);
        let found = recovery::recover(&folder, threads, &loader, &progress);
        let found = found.map_err(|error| error.to_string())?;
        if shared.status.flags().is_ending() {
            return Err("stopping before the data is loaded".into());
        }
        let refused = loader.refused.into_inner();
        if !refused.is_empty() {
            let items = refused.len();
            tracing::error!(items, "some keys were not loaded: memory.max_memory is too small");
        }
        let mut unloaded = Unloaded::new();
        for ((database, _), item) in refused {
            let bytes = unloaded.entry((database, item.is_evictable)).or_default();
            *bytes += item.bytes + limits::RECOVERY_ITEM_BYTES;
        }
        let millis = (clock::monotonic_nanos() - began) / 1_000_000;
        let (groups, records) = (found.groups.len(), found.applied);
        tracing::info!(groups, records, millis, "loaded the data");
        Ok((found, unloaded))
    }

    /// Removes what a crash left at the end of the log.
    fn prepare_files(&self, found: Outcome) -> Result<Outcome, String> {
        found.cut_tails().map_err(|error| error.to_string())?;
        for path in found.blank.iter().filter(|path| !path.exists()) {
            let path = path.display();
            tracing::warn!(%path, "removed or renamed an unused WAL segment");
        }
        if let Some(cut) = &found.cut {
            let (path, offset) = (cut.path.display(), cut.offset);
            let (bytes, frames) = (cut.bytes, cut.frames);
            tracing::warn!(%path, offset, bytes, frames, "truncated a torn write at the end of the \
                WAL");
        }
        if !found.unsaved.is_empty() {
            let groups = found.unsaved.len();
            tracing::warn!(groups, "some replicas were not on disk yet: resyncing them");
        }
        if found.time.0 > clock::now().0 {
            tracing::warn!(
                "the newest WAL record has a timestamp in the future: check the system clock, \
                 which determines when keys expire"
            );
        }
        Ok(found)
    }
}

/// Drops what was loaded.
fn clear(engine: &Engine) {
    for group in Group::with_pinned() {
        engine.clear_group(group);
        engine.set_complete(group);
        engine.set_log(group, Epoch(0), Seq(0), GroupTime(0));
    }
}

/// Passes records to the engine.
struct Loader<'a> {
    engine: &'a Engine,
    /// Items that did not fit, by their database and the hash of their key.
    refused: Mutex<BTreeMap<(Database, u64), engine::Refused>>,
}

impl Target for Loader<'_> {
    fn apply(&self, group: Group, payload: &[u8], time: GroupTime) -> Result<(), BadPayload> {
        self.apply_all(&[Payload { group, bytes: payload, time }]).map_err(|_| BadPayload)
    }

    fn apply_all(&self, payloads: &[Payload<'_>]) -> Result<(), usize> {
        // The command's own time may have been a little behind its record's.
        let written = |time: GroupTime| Time(time.0.saturating_sub(REPLAY_LATE_MS));
        // Records may be stamped by a clock that was ahead; a machine that was not given the time
        // yet knows less than they.
        let machine = Some(clock::now()).filter(|now| now.0 >= limits::CLOCK_MS_MIN);
        let now = |time| machine.map_or(written(time), |machine| machine.min(written(time)));
        let given: Vec<engine::Payload<'_>> = payloads
            .iter()
            .map(|&Payload { group, bytes, time }| engine::Payload { group, bytes, now: now(time) })
            .collect();
        let (mut refused, mut applied) = (Vec::new(), 0);
        for run in given.chunk_by(|a, b| a.group.database() == b.group.database()) {
            let done = self.engine.apply(run, &mut refused);
            if !refused.is_empty() {
                let database = run[0].group.database();
                let items = refused.drain(..).map(|item| ((database, item.hash), item));
                self.refused.lock().extend(items);
            }
            done.map_err(|(at, _)| applied + at)?;
            applied += run.len();
        }
        Ok(())
    }

    fn forget(&self, group: Group) {
        self.engine.clear_group(group);
    }

    fn set_log(&self, group: Group, epoch: Epoch, seq: Seq, time: GroupTime) {
        self.engine.set_log(group, epoch, seq, time);
    }
}

/// Indexes the loaded keys before the node serves clients or joins its cluster. Its replicas answer
/// queries meanwhile, and no write can take the memory that the indexes need.
pub(super) fn compact_and_index(shared: &Shared) {
    shared.engine.compact(clock::now());
    if shared.catalog.is_empty() {
        return;
    }
    let (engine, began_ms) = (&*shared.engine, clock::boot_millis());
    let shards = Mutex::new(engine.all_shards());
    let next_shard = || shards.lock().next();
    let build = || {
        while let Some(shard) = next_shard() {
            while engine.rebuild_indexes_step(shard, clock::now()) {}
        }
    };
    thread::scope(|scope| {
        for _ in 1..thread::available_parallelism().map_or(1, usize::from) {
            // Without further threads, this one does all the work.
            let _ = thread::Builder::new().name("loading".into()).spawn_scoped(scope, build);
        }
        build();
    });
    tracing::info!(millis = clock::boot_millis() - began_ms, "built the search indexes");
}
