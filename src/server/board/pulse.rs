//! Notes this node's numbers and findings at regular intervals.

use super::super::Operator;
use super::super::admin_cluster::status::Seen;
use super::answer::Event;
use super::members::resolve_hosts;
use super::traffic::Rates;
use super::{Inner, misplaced, seen_cluster};
use crate::limits::WORKER_STALL_MS_MAX;
use crate::limits::board::{DISK_RATE_NANOS, DISK_SEGMENTS_MIN, EVENTS_MAX};
use cluster::database::Database;
use crabcache_common::clock;
use crabcache_common::config::{Config, WalPolicy, machine};
use crabcache_common::limits::{MAX_MEMORY_BYTES_MIN, board};
use crabcache_common::metrics::{Distribution, Process, PulseTotals};
use crabcache_common::vitals::{
    CgroupMemory, DatabaseSample, Disk, Finding, Pulse, Series, Signs, Startup, Totals, headline,
};
use crabcache_protocol::command::error_codes::ErrorClass;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

/// The errors of commands that a node could not serve.
const REFUSED: [ErrorClass; 4] = [
    ErrorClass::OutOfMemory,
    ErrorClass::WritesDisabled,
    ErrorClass::Outage,
    ErrorClass::Uncertain,
];

/// Totals at the last look.
pub(super) struct Counted {
    totals: Totals,
    traffic: PulseTotals,
    syncs: Distribution,
    around: SystemReadings,
    /// Number of looks.
    looks: u64,
    /// Number of items.
    pub(super) items: u64,
    pub(super) used_bytes: u64,
}

/// What the system says about the process, its disk and its control group.
#[derive(Clone, Copy, Debug, Default)]
struct SystemReadings {
    process: Process,
    disk: Option<Disk>,
    /// Free space of the disk at an earlier time, in monotonic nanoseconds.
    free_before: (u64, u64),
}

/// Where the data is, and the space that its log needs.
struct DataFolder {
    folder: PathBuf,
    log_bytes: u64,
}

impl DataFolder {
    fn of(config: &Config) -> DataFolder {
        let segments = if config.wal.policy == WalPolicy::None { 0 } else { DISK_SEGMENTS_MIN };
        DataFolder {
            folder: config.data.dir.clone(),
            log_bytes: segments * config.wal.segment_bytes,
        }
    }
}

impl SystemReadings {
    fn now(place: &DataFolder, before: Option<&SystemReadings>) -> SystemReadings {
        let has_disk = !place.folder.as_os_str().is_empty();
        let disk = has_disk.then(|| machine::disk_bytes(&place.folder)).flatten();
        let now = clock::monotonic_nanos();
        let (nanos, free_before) = before.map_or((now, 0), |before| before.free_before);
        let is_old = free_before == 0 || now - nanos > DISK_RATE_NANOS;
        SystemReadings {
            process: Process::now(),
            disk: disk.map(|(free_bytes, total_bytes)| Disk {
                free_bytes,
                total_bytes,
                full_in_seconds: full_in(free_before, free_bytes, now - nanos),
                ..Disk::default()
            }),
            free_before: match disk {
                Some((free, _)) if is_old => (now, free),
                _ => (nanos, free_before),
            },
        }
    }
}

/// The fullest control group of this process.
fn cgroup() -> Option<CgroupMemory> {
    let machine::GroupMemory { used_bytes, max_bytes, stall_percent } = machine::group_memory()?;
    Some(CgroupMemory { used_bytes, max_bytes, stall_percent })
}

/// Seconds until a disk is full that had so much space free before and has less now.
fn full_in(before: u64, now: u64, nanos: u64) -> Option<u64> {
    let lost = before.checked_sub(now).filter(|lost| *lost > 0)?;
    Some((now as f64 / lost as f64 * nanos as f64 / 1e9) as u64)
}

impl Operator {
    /// Notes the numbers and findings of now. Call it every `limits::board::PULSE_MS`.
    pub fn pulse(&self) {
        let facts = self.server.facts();
        let counted = self.shared.metrics.pulse();
        let shards = self.server.shard_stats.all_shards();
        let seen = self.seen().inspect(|seen| self.note_outages(seen));
        let place = DataFolder::of(&self.server.config.lock());
        let cgroup = cgroup();
        let sum = |number: fn(&crabcache_engine::engine::StoreStats) -> u64| -> u64 {
            shards.iter().map(number).sum()
        };
        let used_bytes = sum(|shard| shard.used_bytes);
        let lowered_bytes = self.limit_data(cgroup, used_bytes);
        let mut own = self.judge_outcomes(&counted, facts.monotonic_nanos / 1_000_000);
        own.extend(self.fullness(&facts, &shards));
        let mut inner = self.board.inner.lock();
        let before = inner.counted.take();
        let looks = before.as_ref().map_or(0, |before| before.looks + 1);
        // Some of this takes long, such as counting the open files if there are many.
        let around = match &before {
            Some(before) if !looks.is_multiple_of(board::PULSES_PER_POINT as u64) => before.around,
            _ => {
                self.shared.hot.glance(facts.monotonic_nanos);
                SystemReadings::now(&place, before.as_ref().map(|before| &before.around))
            }
        };
        let process = around.process;
        let reads = [sum(|shard| shard.hits), sum(|shard| shard.misses)];
        let totals = totals(&counted, reads, sum(|shard| shard.evictions));
        let mut pulse = inner.history.now();
        if let Some(before) = &before {
            pulse.set_rates(&before.totals, &totals);
            let micros = quantile(&counted.latency, &before.traffic.latency) / 1e3;
            pulse.set(Series::P99, micros);
            let nanos = quantile(&counted.client_latency, &before.traffic.client_latency);
            pulse.set(Series::ClientP99, nanos / 1e3);
            pulse.set(Series::Sync, quantile(&facts.log.sync_latency, &before.syncs) / 1e6);
        }
        pulse.set(Series::Memory, used_bytes as f64);
        pulse.set(Series::Clients, counted.connections as f64);
        inner.note(pulse, before.is_some());
        if let Some(before) = &before {
            let seconds = totals.nanos.saturating_sub(before.totals.nanos) as f64 / 1e9;
            let names = self.shared.metrics.commands().name;
            inner.traffic = Rates::between(&before.traffic, &counted, seconds, names);
        }
        let signs = Signs {
            node: self.number(),
            now_seconds: clock::now().0 / 1000,
            facts: &facts,
            history: &inner.history,
            stalled: self.shared.metrics.stalled(facts.monotonic_nanos, WORKER_STALL_MS_MAX).len(),
            clients: counted.connections,
            files: (process.open_files, process.open_files_max),
            disk: around.disk.map(|disk| Disk {
                // Items take about as much in a snapshot as in memory, and large collections less.
                snapshot_bytes: sum(|shard| shard.live_bytes + shard.saved_bytes),
                log_bytes: place.log_bytes,
                ..disk
            }),
            cgroup,
            lowered_bytes,
            build_paused_ms: self.build_paused_ms(facts.now_ms),
        };
        own.extend(signs.findings().into_iter().chain(self.shortage_finding()));
        own.extend(self.balance.lock().findings.clone());
        own.extend(self.noisy_client(signs.node, &inner.history));
        own.extend(self.queue_in_cache(signs.node));
        let syncs = facts.log.sync_latency.clone();
        let (items, traffic) = (sum(|shard| shard.items), counted);
        inner.counted = Some(Counted { totals, traffic, syncs, around, looks, items, used_bytes });
        let events = inner.find(headline(own), seen.as_ref());
        drop(inner);
        events.iter().for_each(Event::log);
    }

    fn build_paused_ms(&self, now_ms: u64) -> u64 {
        self.shared.engine.build_paused_since().map_or(0, |since| now_ms.saturating_sub(since.0))
    }

    /// Returns the findings about commands that have recently failed, waited or been forwarded.
    fn judge_outcomes(&self, counted: &PulseTotals, now_ms: u64) -> Vec<Finding> {
        for (database, outcomes) in Database::all().zip(&counted.databases) {
            let evicts_all = self.shared.engine.database(database).is_cache();
            let sample =
                DatabaseSample { outcomes, evicts_all, primary: self.primary_number(database) };
            self.board.inner.lock().incidents.update(database, sample, now_ms);
        }
        let node = self.number();
        let mut inner = self.board.inner.lock();
        inner.client_rates.update(&counted.databases, misplaced::timing(), now_ms);
        inner.incidents.update_connections(counted.totals.connections_rejected, now_ms);
        let mut findings = inner.incidents.findings(node, now_ms);
        findings.extend(inner.misplaced.finding.clone());
        findings
    }

    /// Decides on a lower memory limit for the data while the control group is nearly full, and
    /// returns it. [`Operator::apply_data_limit`] puts it into effect.
    fn limit_data(&self, cgroup: Option<CgroupMemory>, used_bytes: u64) -> Option<u64> {
        let max_bytes = self.configured_memory_limit()?;
        let mut limit = self.board.data_limit.lock();
        let was_lower = limit.lowered_bytes().is_some();
        limit.look(cgroup, used_bytes, max_bytes);
        let least_bytes = self.shared.engine.max_memory_min();
        let lowered_bytes = limit.lowered_bytes().map(|bytes| bytes.max(least_bytes));
        let lowered_bytes = lowered_bytes.filter(|bytes| *bytes < max_bytes);
        // Also without a change, since CONFIG SET may have raised the limit meanwhile.
        if was_lower || lowered_bytes.is_some() {
            self.board.is_data_limit_due.store(true, Ordering::Relaxed);
        }
        lowered_bytes
    }

    /// Gives the engine the memory limit that [`Operator::pulse`] has decided on. Call this
    /// regularly, on a thread that may wait for shards.
    pub fn apply_data_limit(&self) {
        if !self.board.is_data_limit_due.swap(false, Ordering::Relaxed) {
            return;
        }
        let _no_config_set = self.server.changing_config.lock();
        let Some(max_bytes) = self.configured_memory_limit() else { return };
        let lowered_bytes = self.board.data_limit.lock().lowered_bytes();
        let bytes = lowered_bytes.map_or(max_bytes, |bytes| bytes.min(max_bytes));
        let (engine, items) = (&self.shared.engine, self.server.config.lock().memory.items_bound());
        engine.set_lowered_limits(bytes.max(engine.max_memory_min()), max_bytes, items);
    }

    fn configured_memory_limit(&self) -> Option<u64> {
        self.server.config.lock().memory.max_bytes().filter(|bytes| *bytes >= MAX_MEMORY_BYTES_MIN)
    }
}

impl Inner {
    /// Adds numbers, unless they are the first, which have no rates.
    fn note(&mut self, pulse: Pulse, has_rates: bool) {
        if has_rates {
            self.history.push(pulse);
            self.point_times.push(clock::now().0);
        }
    }

    /// Notes findings, and returns what has changed since the last ones.
    fn find(&mut self, mut own: Vec<Finding>, seen: Option<&Seen>) -> Vec<Event> {
        resolve_hosts(&mut own, seen);
        let now_ms = clock::now().0;
        let mut changes = self.since.update(&mut own, now_ms);
        self.own = own;
        if let Some(seen) = seen {
            let facts = seen.facts();
            let mut cluster = facts.findings();
            self.seen = Some(seen_cluster(seen, facts.groups));
            cluster.extend(self.policies.clone());
            cluster.extend(self.silence.findings());
            resolve_hosts(&mut cluster, Some(seen));
            self.startup.update(&cluster, clock::monotonic_nanos() / 1_000_000);
            if self.startup == Startup::Finished {
                let (begun, ended) = self.cluster_since.update(&mut cluster, now_ms);
                changes.0.extend(begun);
                changes.1.extend(ended);
            }
            self.of_cluster = cluster;
        }
        let begun = changes.0.into_iter().map(|one| Event::begun(one, now_ms));
        let ended = changes.1.into_iter().map(|one| Event::ended(one, now_ms));
        let events: Vec<Event> = ended.chain(begun).collect();
        for event in &events {
            if self.events.len() >= EVENTS_MAX {
                self.events.pop_back();
            }
            self.events.push_front(event.clone());
        }
        events
    }
}

fn totals(counted: &PulseTotals, reads: [u64; 2], evictions: u64) -> Totals {
    let sum = |classes: &[ErrorClass]| -> u64 {
        let is_wanted = |code: &str| classes.contains(&ErrorClass::of(code));
        counted.errors.iter().filter(|(code, _)| is_wanted(code)).map(|(_, count)| count).sum()
    };
    let errors = counted.errors.values().sum::<u64>().saturating_sub(sum(&[ErrorClass::Redirect]));
    let count = |series, number: u64| (Some(series), number as f64);
    Totals {
        nanos: clock::monotonic_nanos(),
        counts: [
            // Forwarded commands count where clients send them.
            count(Series::Ops, counted.commands - counted.totals.commands_of_others),
            count(Series::PeerOps, counted.totals.commands_of_others),
            count(Series::Hits, reads[0]),
            count(Series::Misses, reads[1]),
            count(Series::BytesIn, counted.totals.bytes_in),
            count(Series::BytesOut, counted.totals.bytes_out),
            count(Series::Evictions, evictions),
            count(Series::Errors, errors),
            count(Series::Refused, sum(&REFUSED)),
            (Some(Series::Cpu), Process::cpu_seconds()),
        ],
    }
}

/// 99th percentile of what was recorded since `before`, in nanoseconds.
fn quantile(now: &Distribution, before: &Distribution) -> f64 {
    let mut since = now.clone();
    since.subtract(before);
    since.quantile(0.99) as f64
}
