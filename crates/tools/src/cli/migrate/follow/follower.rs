//! Follows one primary of the source on a thread of its own, and resumes after a broken link.

use super::link::{Link, Position};
use super::min_replicas::MinReplicas;
use super::mirror::{Mirror, start_over};
use super::scope::Scope;
use super::sentinel::Sentinels;
use super::status::{Phase, Progress};
use super::topology::{Role, Shard};
use super::{Control, Run, holds, repair};
use crate::cli::client::Endpoint;
use crate::cli::cluster::wait::pause;
use crate::cli::migrate::loader::{Loader, WrittenKeys};
use crate::cli::migrate::progress::Meter;
use crate::cli::migrate::server::{Server, Side};
use crate::cli::migrate::source::is_resharding;
use crate::cli::migrate::target::Target;
use crate::cli::migrate::verify::{LOST, find_missing_keys};
use crate::cli::migrate::{MigrateError, Report, producers};
use crate::limits::operators::{
    FOLLOW_CHECK_MS, FOLLOW_EVICTIONS_MS, FOLLOW_FULL_COPIES_MAX, FOLLOW_OUTAGE_MS_MAX,
    FOLLOW_QUIET_MS, FOLLOW_SAMPLES_MAX, FOLLOW_SENTINEL_MS, FOLLOW_STALE_KEYS_MAX, FOLLOW_TICK_MS,
    MIGRATE_CLOCK_TOLERANCE_MS, MIGRATE_PAUSE_MS, MIGRATE_REPLICA_WAIT_MS,
};
use crabcache_common::clock;
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

const UNKNOWN_EVICTIONS: &str = "does not report the evictions of all its nodes, so the copy \
    cannot be confirmed after a write: allow INFO, and keep all nodes up and on this version";

pub(super) struct Follower<'a> {
    run: &'a Run<'a>,
    control: &'a Control,
    shard: &'a Shard,
    progress: &'a Mutex<Progress>,
    /// The target's copy, and the position up to which it is complete.
    copy: Option<(Mirror<'a>, Position)>,
    /// Whether a copy of these slots was begun, and whether one was completed.
    has_begun: bool,
    has_copied: bool,
    history: History,
    sentinels: Sentinels,
    /// Replicas that the primary has listed and that were not promoted yet.
    candidates: BTreeSet<String>,
    /// When both servers last worked.
    worked_ms: u64,
}

/// What is known about a primary, whichever slots it has.
#[derive(Default)]
pub(super) struct History {
    /// Whether a copy has received any data.
    has_data: bool,
    /// Full copies since the target last caught up.
    full_copies: u32,
    /// The server that was last followed.
    process: Option<Process>,
    /// The names of the function libraries in its last full copy and in its stream since.
    libraries: BTreeSet<Vec<u8>>,
}

struct Process {
    address: String,
    run_id: Option<String>,
    replication_id: String,
}

impl Process {
    /// Notes a new link, and returns whether it is known to lead to the same process.
    fn continues(&mut self, run_id: Option<String>, position: &Position) -> bool {
        let is_same = self.replication_id.is_empty()
            || self.replication_id == position.id
            || run_id.is_some() && run_id == self.run_id;
        (self.run_id, self.replication_id) = (run_id, position.id.clone());
        is_same
    }
}

/// Two connections to the primary besides the replication link.
struct Primary {
    reader: Server,
    /// For ROLE, which must not hold up a failover if the primary hangs.
    probe: Server,
    min_replicas: MinReplicas,
    /// How far its clock is behind the target's.
    clock_lag_ms: u64,
}

/// What is measured while the stream is applied. Times are milliseconds since boot.
#[derive(Default)]
struct Timers {
    /// The source's offsets that are not reached yet, with the times at which it had them.
    samples: VecDeque<(u64, u64)>,
    /// Whether the source has replied to the last query.
    is_responsive: bool,
    /// The time of that query by the source's clock, in milliseconds since the Unix epoch.
    queried_at_ms: u64,
    checked_ms: Option<u64>,
    evictions_ms: Option<u64>,
    written_ms: Option<u64>,
    finishing_ms: Option<u64>,
    /// The source's offset when the signal was noticed.
    final_offset: Option<u64>,
}

/// Whether an interval has passed since an event, or the event has never happened.
fn has_passed(interval_ms: u64, since_ms: Option<u64>) -> bool {
    since_ms.is_none_or(|since_ms| clock::boot_millis() - since_ms >= interval_ms)
}

impl<'a> Follower<'a> {
    pub(super) fn new(
        run: &'a Run<'a>,
        control: &'a Control,
        shard: &'a Shard,
        progress: &'a Mutex<Progress>,
    ) -> Follower<'a> {
        let worked_ms = clock::boot_millis();
        let history = run.histories.lock().remove(&*shard.address.lock()).unwrap_or_default();
        Follower {
            run,
            control,
            shard,
            progress,
            copy: None,
            has_begun: false,
            has_copied: false,
            history,
            sentinels: Sentinels::default(),
            candidates: BTreeSet::new(),
            worked_ms,
        }
    }

    /// Follows until it has finished as requested. Returns whether the target is then complete.
    pub(super) fn run(mut self) -> Result<bool, MigrateError> {
        if self.history.full_copies >= FOLLOW_FULL_COPIES_MAX {
            return Err(MigrateError::Fatal(format!(
                "giving up after {FOLLOW_FULL_COPIES_MAX} full copies that never caught up: run \
                 again with --replace when the source's slots no longer move"
            )));
        }
        let result = self.follow_with_retries();
        if let Some((mirror, _)) = &mut self.copy {
            // Keys are still held only if the run has failed, which is the error to report.
            let _ = holds::release_all(mirror);
        }
        if let Some(address) = self.history.process.as_ref().map(|process| process.address.clone())
        {
            self.run.histories.lock().insert(address, self.history);
        }
        result
    }

    fn follow_with_retries(&mut self) -> Result<bool, MigrateError> {
        let mut last_reason = String::new();
        loop {
            let began_ms = clock::boot_millis();
            let (side, reason) = match self.connect_and_follow() {
                Err(MigrateError::Interrupted(side, reason)) => (side, reason),
                result => return result,
            };
            self.progress.lock().phase = Phase::Connecting;
            if self.control.is_cancelled.load(Ordering::Relaxed) {
                return Ok(false);
            }
            if clock::boot_millis() - self.worked_ms >= FOLLOW_OUTAGE_MS_MAX {
                return Err(MigrateError::Fatal(reason));
            }
            if self.history.full_copies >= FOLLOW_FULL_COPIES_MAX {
                return Err(MigrateError::Fatal(format!(
                    "{reason}. Giving up after {FOLLOW_FULL_COPIES_MAX} full copies that never \
                     caught up, since the source forks for each. If it closed the link, raise its \
                     client-output-buffer-limit for replicas, or raise --rate"
                )));
            }
            if side == Side::Target {
                self.copy = None;
            }
            if reason != last_reason || self.worked_ms > began_ms {
                self.run.console.event(&reason);
                last_reason = reason;
            }
            pause(MIGRATE_PAUSE_MS << self.history.full_copies);
        }
    }

    fn connect_and_follow(&mut self) -> Result<bool, MigrateError> {
        let address = self.shard.address.lock().clone();
        let endpoint = Endpoint { address: address.clone(), ..self.run.from.clone() };
        let mut probe = Server::probe(Side::Source, endpoint.clone());
        let mut source = Server::new(Side::Source, endpoint);
        // The source forks for each full copy, so request one only if both servers reply.
        let retry =
            |error: MigrateError| MigrateError::Interrupted(Side::Source, error.to_string());
        let offset = self.offset(&mut probe).map_err(retry)?;
        source.call(&[b"PING"]).map_err(retry)?;
        self.check_not_resharding(&mut source, &mut Report::default())?;
        let target = Target::connect(self.run.to.clone()).map_err(retry)?;
        let shift_ms = target.clock_shift_ms(source.clock_offset_ms()?);
        let mut min_replicas = MinReplicas::default();
        self.run.check_min_replicas(&mut min_replicas, &mut source)?;
        self.run.losses.watch(&mut source);
        if self.history.process.as_ref().is_none_or(|process| process.address != address) {
            let (address, run_id) = (address.clone(), None);
            let process = Process { address, run_id, replication_id: String::new() };
            if let Some(former) = self.history.process.replace(process) {
                let last_offset = promotion_offset(&mut source).unwrap_or(offset);
                let successors = std::slice::from_ref(&source.endpoint.address);
                let mut former = self.run.probe(&former.address);
                self.run.losses.retire(&mut former, successors, last_offset);
            }
            self.sentinels.has_switched = false;
        }
        let (control, shard) = (self.control, self.shard);
        let obsolete = || match control.is_cancelled.load(Ordering::Relaxed) {
            true => Some("cancelled"),
            false => (*shard.address.lock() != address).then_some("it was replaced in a failover"),
        };
        let from = self.copy.as_ref().map(|(_, position)| position);
        let mut link = Link::open(&mut source, from, &obsolete)?;
        // Read only now, so that a restart just before the link was opened is noticed.
        let run_id = source.info(&[b"server"])?.0.remove("run_id");
        let earlier_id = self.history.process.as_ref().and_then(|it| it.run_id.as_ref());
        if earlier_id.zip(run_id.as_ref()).is_some_and(|(earlier, id)| earlier != id) {
            let last_offset = promotion_offset(&mut source).unwrap_or(offset);
            self.run.losses.retire(&mut source, std::slice::from_ref(&address), last_offset);
        }
        let is_same =
            self.history.process.as_mut().is_some_and(|it| it.continues(run_id, &link.position));
        if link.is_full && self.history.has_data && !is_same {
            return Err(MigrateError::Fatal(format!(
                "{source} has restarted and may have lost data. The target keeps its keys; run \
                 again with --replace to copy the source as it is now"
            )));
        }
        let mut mirror = match self.copy.take().filter(|_| !link.is_full) {
            Some((mut mirror, _)) => {
                self.run.console.event(&format!("resumed from {source} without a full copy"));
                mirror.ledger.rewind();
                mirror
            }
            None => self.copy_all(&source, &mut link, target)?,
        };
        mirror.source_lead_ms = shift_ms.min(0).unsigned_abs();
        let clock_lag_ms = shift_ms.max(0).unsigned_abs();
        let mut primary = Primary { reader: source, probe, min_replicas, clock_lag_ms };
        let result = self.stream(&mut primary, &mut link, &mut mirror);
        self.note_deletions(&primary, &mut mirror);
        self.history.has_data |= mirror.writes > 0;
        self.history.libraries.append(&mut mirror.new_libraries);
        self.copy = Some((mirror, link.position));
        result
    }

    fn copy_all(
        &mut self,
        source: &Server,
        link: &mut Link<'_>,
        target: Target,
    ) -> Result<Mirror<'a>, MigrateError> {
        let starts_over = self.has_begun || self.control.have_slots_moved;
        if std::mem::replace(&mut self.has_begun, true) {
            self.run
                .console
                .event(&format!("cannot resume: starting over with a full copy of {source}"));
        }
        self.history.full_copies += 1;
        let (selection, options) = (&self.run.selection, self.run.selection.options);
        let (loader, mut meter) =
            (Loader::new(target, options.write_options()), Meter::new(true, options.rate, 0));
        let mut mirror = Mirror::new(loader, Scope::new(selection, self.shard));
        mirror.loader.written = starts_over.then(WrittenKeys::default);
        *self.progress.lock() = Progress { phase: Phase::Loading, ..Progress::default() };
        let mut is_empty = true;
        let libraries = link.read_keys(|key| {
            if std::mem::take(&mut is_empty) {
                mirror.scope.clear(None, &mut mirror.loader)?;
            }
            meter.add(key.name.len() + key.payload.as_ref().map_or(0, Vec::len));
            mirror.load(key)?;
            self.progress.lock().keys = mirror.loader.report.copied;
            self.worked_ms = clock::boot_millis();
            Ok(())
        })?;
        // Before the first copy, all keys of the primary may have left with their slots.
        if is_empty && self.history.has_data && self.has_copied {
            return Err(MigrateError::Fatal(format!(
                "{source} is empty now, as after a restart without persistence. The target keeps \
                 its keys; flush it if they should be deleted"
            )));
        } else if is_empty {
            mirror.scope.clear(None, &mut mirror.loader)?;
        }
        (self.history.has_data, self.has_copied) = (!is_empty, true);
        // The keys that the source no longer has may have been evicted while the link was down.
        if mirror.scope.end_full_copy(&mut mirror.loader)? {
            self.run.losses.note_deletion(source, 0);
        }
        if options.pattern.is_none() {
            mirror.copy_libraries(&libraries, &mut self.history.libraries, starts_over)?;
        }
        self.progress.lock().keys = mirror.loader.report.copied;
        if !self.shard.is_in_cluster() {
            mirror.loader.report.note_pattern(options.pattern.as_deref());
        }
        Ok(mirror)
    }

    /// The primary's offset. If another server has taken its place, the shard gets that address.
    fn offset(&mut self, probe: &mut Server) -> Result<u64, MigrateError> {
        let (successor, error) = match Role::of(probe) {
            Ok(Role::Primary { offset, replicas }) => {
                replicas.iter().for_each(|it| self.run.losses.prepare(&mut self.run.probe(it)));
                self.candidates.extend(replicas.iter().cloned());
                self.candidates.remove(&probe.endpoint.address);
                *self.shard.replicas.lock() = replicas;
                return Ok(offset);
            }
            Ok(Role::Replica { primary }) => {
                let reason = format!("{probe} has become a replica of {primary}");
                (Some(primary), MigrateError::Interrupted(Side::Source, reason))
            }
            // Without Sentinels, a replica that is a primary now may only have been detached.
            Err(error) if !self.sentinels.are_present() => (None, error),
            Err(error) => {
                let replicas = self.shard.replicas.lock().clone();
                (replicas.into_iter().find(|address| self.is_primary(address)), error)
            }
        };
        if let Some(address) =
            successor.filter(|it| !self.shard.is_in_cluster() && self.is_primary(it))
        {
            *self.shard.address.lock() = address;
        }
        Err(error)
    }

    fn is_primary(&self, address: &str) -> bool {
        matches!(Role::of(&mut self.run.probe(address)), Ok(Role::Primary { .. }))
    }

    fn stream(
        &mut self,
        source: &mut Primary,
        link: &mut Link<'_>,
        mirror: &mut Mirror<'_>,
    ) -> Result<bool, MigrateError> {
        // Nothing is known about writes just before the link was opened.
        let mut timers = Timers { written_ms: Some(clock::boot_millis()), ..Timers::default() };
        let mut ticked_ms = None;
        loop {
            let changes = mirror.changes;
            while let Some(words) = link.next_command()? {
                // Any client can publish an announcement, so only a known replica is believed.
                let announced = self.sentinels.observe(&words, &source.probe.endpoint.address);
                if let Some(address) = announced.filter(|it| self.candidates.contains(it)) {
                    *self.shard.address.lock() = address;
                }
                mirror.apply(words, link.position.offset)?;
            }
            mirror.flush()?;
            mirror.apply_patches(link.position.offset)?;
            if mirror.changes != changes {
                timers.written_ms = Some(clock::boot_millis());
            }
            if has_passed(FOLLOW_TICK_MS, ticked_ms) {
                link.acknowledge()?;
                self.note_deletions(source, mirror);
                self.run.losses.reached(&source.probe, link.position.offset);
                if self.tick(source, mirror, &mut timers, link.position.offset)? {
                    return self.finish(&mut source.reader, mirror);
                }
                ticked_ms = Some(clock::boot_millis());
            }
            link.wait()?;
        }
    }

    /// Measures the lag and repairs keys. Returns whether the run may end as requested.
    fn tick(
        &mut self,
        source: &mut Primary,
        mirror: &mut Mirror<'_>,
        timers: &mut Timers,
        applied: u64,
    ) -> Result<bool, MigrateError> {
        let (now_ms, ledger) = (clock::boot_millis(), &mut mirror.ledger);
        ledger.reached(applied, now_ms);
        timers.samples.retain(|(offset, _)| *offset > applied);
        let is_level = timers.samples.is_empty() && timers.is_responsive;
        if is_level {
            self.history.full_copies = 0;
            ledger
                .deadlines
                .prune(mirror.loader.writer.target.now_ms().saturating_sub(FOLLOW_OUTAGE_MS_MAX));
        }
        let is_finishing = self.control.is_finishing.load(Ordering::Relaxed);
        let is_quiet = has_passed(FOLLOW_QUIET_MS, timers.written_ms);
        timers.finishing_ms = timers.finishing_ms.or(is_finishing.then_some(now_ms));
        if is_finishing && is_quiet {
            ledger.hurry();
        }
        // While the stream lags, the same keys would be repaired again and again.
        let repairs = (is_level || ledger.len() > FOLLOW_STALE_KEYS_MAX / 2)
            && (ledger.has_due_fields() || ledger.due(now_ms).next().is_some());
        let is_check_due = has_passed(FOLLOW_CHECK_MS, timers.checked_ms);
        if is_level {
            holds::release_expired(mirror, std::mem::take(&mut timers.queried_at_ms))?;
        }
        if is_check_due || repairs || is_finishing {
            let margin_ms = source.clock_lag_ms + MIGRATE_CLOCK_TOLERANCE_MS;
            timers.queried_at_ms = mirror.loader.writer.target.now_ms().saturating_sub(margin_ms);
            // A source that is only busy keeps its link, since a new one may need a full copy.
            let offset = self.offset(&mut source.probe).ok();
            timers.is_responsive = offset.is_some();
            timers.final_offset = timers.final_offset.or(offset.filter(|_| is_finishing));
            timers.samples.truncate(FOLLOW_SAMPLES_MAX);
            timers.samples.extend(offset.filter(|it| *it > applied).map(|it| (it, now_ms)));
        }
        if timers.is_responsive && is_check_due {
            self.run.check_min_replicas(&mut source.min_replicas, &mut source.probe)?;
        }
        if timers.is_responsive && repairs {
            self.while_reading(|| repair_for_a_tick(&mut source.reader, mirror))?;
        }
        if timers.is_responsive && has_passed(FOLLOW_EVICTIONS_MS, timers.evictions_ms) {
            self.check_evictions(&mut source.probe, mirror);
            timers.evictions_ms = Some(now_ms);
        }
        if is_check_due {
            self.check(mirror, FOLLOW_TICK_MS / 4)?;
            timers.checked_ms = Some(clock::boot_millis());
        }
        self.worked_ms = now_ms;
        let is_primary = timers.is_responsive
            && !self.sentinels.has_switched
            && *self.shard.address.lock() == source.probe.endpoint.address;
        let mut progress = self.progress.lock();
        *progress = Progress {
            phase: if is_primary { Phase::Following } else { Phase::Connecting },
            writes: mirror.writes,
            lag_bytes: timers.samples.back().map_or(0, |(offset, _)| offset - applied),
            behind_since_ms: timers.samples.front().map(|(_, at_ms)| *at_ms),
            has_drained: timers.final_offset.is_some_and(|offset| offset <= applied),
            stale_keys: mirror.ledger.len() as u64,
            is_incomplete: !mirror.loader.report.is_complete() || !self.run.losses.is_empty(),
            is_written: !is_quiet,
            ..*progress
        };
        let has_listened =
            !self.sentinels.are_present() || has_passed(FOLLOW_SENTINEL_MS, timers.finishing_ms);
        Ok(is_finishing && is_quiet && has_listened && progress.has_caught_up())
    }

    /// Reports the first evictions early. The final checks have their total.
    fn check_evictions(&self, source: &mut Server, mirror: &mut Mirror<'_>) {
        let Loader { writer, report, .. } = &mut mirror.loader;
        self.run.losses.check_early(source);
        if report.is_complete() && !mirror.target_evictions.check(&mut writer.target.server, report)
        {
            report.note(format!("{} {UNKNOWN_EVICTIONS}", writer.target.server));
        }
    }

    fn note_deletions(&self, source: &Primary, mirror: &mut Mirror<'_>) {
        if let Some(offset) = mirror.first_deletion.take() {
            self.run.losses.note_deletion(&source.probe, offset);
        }
    }

    fn while_reading<T>(&self, read: impl FnOnce() -> T) -> T {
        self.progress.lock().is_reading = true;
        let result = read();
        self.progress.lock().is_reading = false;
        result
    }

    /// Makes the final checks, and returns whether the target is complete.
    fn finish(
        &mut self,
        source: &mut Server,
        mirror: &mut Mirror<'_>,
    ) -> Result<bool, MigrateError> {
        self.while_reading(|| holds::release_all(mirror))?;
        let report = &mut mirror.loader.report;
        self.check_not_resharding(source, report)?;
        self.run.losses.check_at_end(source);
        let target = &mut mirror.loader.writer.target.server;
        match mirror.target_evictions.check(target, report) {
            true => {}
            false if mirror.changes == 0 => {
                self.while_reading(|| look_up_all_keys(source, mirror))?
            }
            // A write may have created an evicted key again, with only a part of its value.
            false => report.problem(format!("{target} {UNKNOWN_EVICTIONS}")),
        }
        self.check(mirror, MIGRATE_REPLICA_WAIT_MS)
    }

    /// Looks for writes that the target has lost, prints what is new in the report, and returns
    /// whether that has no failure.
    fn check(&self, mirror: &mut Mirror<'_>, wait_ms: u64) -> Result<bool, MigrateError> {
        producers::report_loss(&mirror.loader.writer, &mut mirror.loader.report);
        let (target, report) = (&mut mirror.loader.writer.target, &mut mirror.loader.report);
        if let Some(event) = target.lost_writes(wait_ms)? {
            return Err(start_over(format!("{} {event}, and may have lost writes", target.server)));
        }
        if let Some(error) = mirror.ledger.deadlines.failure.take() {
            return Err(MigrateError::Temporary(error));
        }
        let losses = self.run.losses.report.lock();
        for report in [&*report, &*losses] {
            self.run.console.warn_once(report.failures().chain(report.notes().iter().cloned()));
        }
        Ok(report.is_complete() && losses.is_complete())
    }

    /// While a slot moves, the streams of two primaries have its keys in no defined order.
    fn check_not_resharding(
        &self,
        source: &mut Server,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        match self.shard.is_in_cluster() && is_resharding(source, report)? {
            true => Err(start_over(format!("waiting until {source} has finished moving a slot"))),
            false => Ok(()),
        }
    }
}

/// The offset that a former replica had when it became a primary.
fn promotion_offset(primary: &mut Server) -> Option<u64> {
    primary.info(&[b"replication"]).ok()?.number("second_repl_offset")?.checked_sub(1)
}

fn repair_for_a_tick(source: &mut Server, mirror: &mut Mirror<'_>) -> Result<(), MigrateError> {
    let began_ms = clock::boot_millis();
    if mirror.ledger.has_due_fields() {
        repair::read_fields(mirror, source)?;
    }
    while mirror.ledger.due(began_ms).next().is_some() {
        repair::repair_keys(mirror, source)?;
        if has_passed(FOLLOW_TICK_MS, Some(began_ms)) {
            break;
        }
    }
    Ok(())
}

/// Finds the keys that nodes of the target have evicted, if their counters cannot be read.
fn look_up_all_keys(source: &mut Server, mirror: &mut Mirror<'_>) -> Result<(), MigrateError> {
    let selection = mirror.scope.selection;
    let databases = selection.claimed.lock().clone();
    for database in databases {
        source.select(database)?;
        mirror.select(database)?;
        let Loader { writer, report, .. } = &mut mirror.loader;
        report.database = database;
        find_missing_keys(selection.options.pattern.as_deref(), LOST, source, writer, report)?;
    }
    Ok(())
}
