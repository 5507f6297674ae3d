//! Follows one primary of the source on a thread of its own, and resumes after a broken link.

use super::link::{Link, Position, forbidden};
use super::mirror::{Mirror, start_over};
use super::scope::Scope;
use super::status::{Phase, Progress};
use super::topology::{Shard, offset_in_role};
use super::{Control, Run};
use crate::cli::backup::pace;
use crate::cli::client::{ClientError, Endpoint};
use crate::cli::cluster::wait::pause;
use crate::cli::migrate::MigrateError;
use crate::cli::migrate::loader::Loader;
use crate::cli::migrate::server::{Server, Side};
use crate::cli::migrate::target::Target;
use crate::clock;
use crate::limits::operators::{
    FOLLOW_CHECK_MS, FOLLOW_OUTAGE_MS_MAX, FOLLOW_SAMPLES_MAX, FOLLOW_STALE_KEYS_MAX,
    FOLLOW_TICK_MS, MIGRATE_PAUSE_MS, MIGRATE_REPLICA_WAIT_MS,
};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;

pub(super) struct Follower<'a> {
    run: &'a Run<'a>,
    control: &'a Control,
    shard: &'a Shard,
    progress: &'a Mutex<Progress>,
    /// The target's copy, and the position up to which it is complete.
    copy: Option<(Mirror<'a>, Position)>,
    /// Whether a copy was begun, and whether one has received any data.
    has_begun: bool,
    has_data: bool,
    /// The address and run ID of the process that was last followed.
    process: (String, Option<String>),
    /// When both servers last worked.
    worked_ms: u64,
}

/// The source's offset.
pub(super) fn source_offset(source: &mut Server) -> Result<u64, MigrateError> {
    match offset_in_role(source.call(&[b"ROLE"])?) {
        Ok(Some(offset)) => Ok(offset),
        Ok(None) => Err(MigrateError::Interrupted(
            Side::Source,
            format!("{source} is a replica, but --follow needs the primary"),
        )),
        Err(ClientError::Refused(text)) if !source.is_temporary(&text) => {
            Err(forbidden(source, "ROLE, which goes with PSYNC", &text))
        }
        Err(error) => Err(source.lost(error)),
    }
}

impl<'a> Follower<'a> {
    pub(super) fn new(
        run: &'a Run<'a>,
        control: &'a Control,
        shard: &'a Shard,
        progress: &'a Mutex<Progress>,
    ) -> Follower<'a> {
        let worked_ms = clock::boot_millis();
        Follower {
            run,
            control,
            shard,
            progress,
            copy: None,
            has_begun: false,
            has_data: false,
            process: Default::default(),
            worked_ms,
        }
    }

    /// Follows until it has finished as requested. Returns whether the target is then complete.
    pub(super) fn run(mut self) -> Result<bool, MigrateError> {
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
            if side == Side::Target {
                self.copy = None;
            }
            if reason != last_reason || self.worked_ms > began_ms {
                self.run.console.event(&reason);
                last_reason = reason;
            }
            pause(MIGRATE_PAUSE_MS);
        }
    }

    fn connect_and_follow(&mut self) -> Result<bool, MigrateError> {
        let address = self.shard.address.lock().clone();
        let mut source = Server::new(Side::Source, Endpoint { address, ..self.run.from.clone() });
        // The source forks for each full copy, so request one only if both servers reply.
        let is_retry = self.has_begun;
        let retry = |error| match error {
            MigrateError::Fatal(reason) if is_retry => {
                MigrateError::Interrupted(Side::Source, reason)
            }
            error => error,
        };
        source_offset(&mut source).map_err(retry)?;
        check_not_resharding(&mut source)?;
        let target = Target::connect(self.run.to.clone()).map_err(retry)?;
        let from = self.copy.as_ref().map(|(_, position)| position);
        let mut link = Link::open(&mut source, from, &self.control.is_cancelled)?;
        let run_id = source.info(&[b"server"])?.text("run_id").map(str::to_owned);
        let before =
            std::mem::replace(&mut self.process, (source.endpoint.address.clone(), run_id));
        if link.is_full && self.has_data && before.0 == self.process.0 && before != self.process {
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
        let result = self.stream(&mut source, &mut link, &mut mirror);
        self.has_data |= mirror.writes > 0;
        self.copy = Some((mirror, link.position));
        result
    }

    fn copy_all(
        &mut self,
        source: &Server,
        link: &mut Link<'_>,
        target: Target,
    ) -> Result<Mirror<'a>, MigrateError> {
        if std::mem::replace(&mut self.has_begun, true) {
            self.run
                .console
                .event(&format!("cannot resume: starting over with a full copy of {source}"));
        }
        let (selection, began_nanos) = (&self.run.selection, clock::monotonic_nanos());
        let mut mirror = Mirror::new(Loader::new(target, true), Scope::new(selection, self.shard));
        *self.progress.lock() = Progress { phase: Phase::Loading, ..Progress::default() };
        let mut is_empty = true;
        let libraries = link.read_keys(|key| {
            if std::mem::take(&mut is_empty) {
                mirror.scope.clear(None, &mut mirror.loader)?;
            }
            let before = mirror.loader.report.bytes;
            mirror.load(key)?;
            let report = &mirror.loader.report;
            if report.bytes != before {
                (self.progress.lock().keys, self.worked_ms) = (report.copied, clock::boot_millis());
                pace(began_nanos, report.bytes, selection.options.rate_bytes());
            }
            Ok(())
        })?;
        if is_empty && self.has_data {
            return Err(MigrateError::Fatal(format!(
                "{source} is empty now, as after a restart without persistence. The target keeps \
                 its keys; flush it if they should be deleted"
            )));
        } else if is_empty {
            mirror.scope.clear(None, &mut mirror.loader)?;
        }
        self.has_data |= !is_empty;
        mirror.loader.flush()?;
        if selection.options.pattern.is_none() {
            let replace = selection.options.replace;
            libraries.iter().try_for_each(|code| mirror.loader.add_library(code, replace))?;
        }
        self.progress.lock().keys = mirror.loader.report.copied;
        Ok(mirror)
    }

    fn stream(
        &mut self,
        source: &mut Server,
        link: &mut Link<'_>,
        mirror: &mut Mirror<'_>,
    ) -> Result<bool, MigrateError> {
        // The source's offsets that are not reached yet, with the times at which it had them.
        let mut samples = VecDeque::<(u64, u64)>::new();
        let (mut ticked_ms, mut checked_ms) = (0, clock::boot_millis());
        loop {
            while let Some(words) = link.next_command()? {
                mirror.apply(words, link.position.offset)?;
            }
            mirror.flush()?;
            let (now_ms, applied) = (clock::boot_millis(), link.position.offset);
            if now_ms - ticked_ms >= FOLLOW_TICK_MS {
                link.acknowledge()?;
                mirror.ledger.reached(applied);
                let was_behind = !samples.is_empty();
                samples.retain(|(offset, _)| *offset > applied);
                let has_caught_up = was_behind && samples.is_empty();
                // While the stream lags, the same keys would be repaired again and again.
                if samples.is_empty() || mirror.ledger.len() > FOLLOW_STALE_KEYS_MAX / 2 {
                    repair(source, mirror)?;
                }
                let is_finishing = self.control.is_finishing.load(Ordering::Relaxed);
                let offset = source_offset(source)?;
                let lag_ms = samples.front().map_or(0, |(_, at_ms)| now_ms - at_ms);
                if offset > applied && samples.len() < FOLLOW_SAMPLES_MAX {
                    samples.push_back((offset, now_ms));
                }
                let is_equal = self.publish(mirror, offset.saturating_sub(applied), lag_ms);
                if has_caught_up {
                    mirror
                        .ledger
                        .prune(mirror.loader.target.now_ms().saturating_sub(FOLLOW_OUTAGE_MS_MAX));
                }
                if is_finishing && is_equal {
                    check_not_resharding(source)?;
                    return self.check(mirror, MIGRATE_REPLICA_WAIT_MS);
                }
                if now_ms - checked_ms >= FOLLOW_CHECK_MS {
                    self.check(mirror, FOLLOW_TICK_MS / 4)?;
                    checked_ms = now_ms;
                }
                if *self.shard.address.lock() != source.endpoint.address {
                    let reason = format!("{source} was replaced in a failover");
                    return Err(MigrateError::Interrupted(Side::Source, reason));
                }
                (ticked_ms, self.worked_ms) = (clock::boot_millis(), now_ms);
            }
            link.wait()?;
        }
    }

    /// Returns whether the target has caught up.
    fn publish(&self, mirror: &Mirror<'_>, lag_bytes: u64, lag_ms: u64) -> bool {
        let mut progress = self.progress.lock();
        *progress = Progress {
            phase: Phase::Following,
            keys: progress.keys,
            writes: mirror.writes,
            lag_bytes,
            lag_ms,
            stale_keys: mirror.ledger.stale().len() as u64,
            is_incomplete: !mirror.loader.report.is_complete(),
        };
        progress.has_caught_up()
    }

    /// Looks for writes that the target has lost, prints what is new in the report, and returns
    /// whether that has no failure.
    fn check(&self, mirror: &mut Mirror<'_>, wait_ms: u64) -> Result<bool, MigrateError> {
        let Loader { target, report, .. } = &mut mirror.loader;
        if let Some(event) = target.lost_writes(wait_ms)? {
            return Err(start_over(format!("{} {event}, and may have lost writes", target.server)));
        }
        if report.is_complete() {
            target.check_no_evictions(report)?;
        }
        if mirror.ledger.has_overflowed {
            report.problem(
                "too many TTLs to track: keys that were about to expire may differ".into(),
            );
        }
        self.run.console.warn_once(report.failures().chain(report.notes().iter().cloned()));
        Ok(report.is_complete())
    }
}

/// Repairs stale keys for about one tick.
fn repair(source: &mut Server, mirror: &mut Mirror<'_>) -> Result<(), MigrateError> {
    let until_ms = clock::boot_millis() + FOLLOW_TICK_MS;
    while !mirror.ledger.stale().is_empty() && clock::boot_millis() < until_ms {
        mirror.repair(source)?;
    }
    Ok(())
}

/// While a slot moves, the streams of two primaries have its keys in no defined order.
fn check_not_resharding(source: &mut Server) -> Result<(), MigrateError> {
    let nodes = source.call(&[b"CLUSTER", b"NODES"])?.into_text().unwrap_or_default();
    match nodes.contains("->-") || nodes.contains("-<-") {
        true => Err(start_over(format!("waiting until {source} has finished moving a slot"))),
        false => Ok(()),
    }
}
