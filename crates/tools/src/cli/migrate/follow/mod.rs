//! `crabcache migrate --follow`: keeps the target equal to a Redis or Valkey by reading the
//! replication stream of each primary. This file starts, supervises and stops their `follower`s.

mod batch;
mod command;
mod deadlines;
mod follower;
mod holds;
mod large_keys;
mod ledger;
mod link;
mod losses;
mod min_replicas;
mod mirror;
mod repair;
mod replay;
mod scope;
mod sentinel;
mod status;
mod topology;

use super::indexes::IndexWriter;
use super::inventory::check_implied_choice;
use super::loader::{Loader, WriteOptions};
use super::server::{Server, Side};
use super::source::{Source, is_resharding};
use super::target::Target;
use super::{MigrateError, MigrateOptions, Report, endpoint, overlap};
use crate::cli::SharedCheck;
use crate::cli::backup::say;
use crate::cli::client::Endpoint;
use crate::limits::operators::{
    FOLLOW_CHECK_MS, FOLLOW_FINISH_MS_MAX, FOLLOW_OUTAGE_MS_MAX, FOLLOW_SETTLE_MS, FOLLOW_TICK_MS,
};
use cluster::database::Numbering;
use crabcache_common::clock;
use follower::{Follower, History};
use losses::Losses;
use min_replicas::MinReplicas;
use parking_lot::Mutex;
use scope::Selection;
use status::{Console, Phase, Progress};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use topology::{Shard, Slots, source_offset};

const STOPPED_EARLY: &str = "stopped before the target had caught up. Run again with --replace, \
    and stop the source's writers before you stop this command";

/// What lasts for the whole run.
struct Run<'a> {
    from: Endpoint,
    to: Endpoint,
    selection: Selection<'a>,
    console: Console,
    losses: Losses,
    indexes: Mutex<IndexWriter>,
    /// What the followers leave to their successors when slots move, by their primaries' addresses.
    histories: Mutex<BTreeMap<String, History>>,
}

/// Requests to the followers.
#[derive(Default)]
struct Control {
    /// End once the target has caught up.
    is_finishing: AtomicBool,
    /// End now.
    is_cancelled: AtomicBool,
    /// Keep the keys that earlier followers have copied, until the new copy is complete.
    have_slots_moved: bool,
}

/// Follows until a signal arrives. Returns whether the target then equals the source.
pub(super) fn run(options: &MigrateOptions, load: SharedCheck<'_>) -> Result<bool, MigrateError> {
    let (run, mut shards) = prepare(options, load)?;
    let mut signals = Signals::new().map_err(|error| MigrateError::Fatal(error.to_string()))?;
    let informant = &mut Server::probe(Side::Source, run.from.clone());
    let mut have_slots_moved = false;
    run.copy_indexes(Server::new(Side::Source, run.any_primary(&shards)))?;
    loop {
        let progress: Vec<Mutex<Progress>> = shards.iter().map(|_| Mutex::default()).collect();
        let control = Control { have_slots_moved, ..Control::default() };
        let (moved, results) = thread::scope(|threads| {
            let (run, control) = (&run, &control);
            let start = |(shard, progress)| {
                threads.spawn(move || {
                    let result = Follower::new(run, control, shard, progress).run();
                    control.is_cancelled.fetch_or(result.is_err(), Ordering::Relaxed);
                    result
                })
            };
            let followers: Vec<_> = shards.iter().zip(&progress).map(start).collect();
            let have_ended = || followers.iter().all(|thread| thread.is_finished());
            let moved =
                run.supervise((&shards, &progress), control, &mut signals, informant, have_ended);
            control.is_cancelled.store(true, Ordering::Relaxed);
            let results = followers.into_iter().map(|thread| thread.join().unwrap_or(Ok(false)));
            (moved, results.collect::<Result<Vec<bool>, _>>())
        });
        run.console.line.lock().end();
        let mut is_complete = results?.into_iter().all(|is_complete| is_complete);
        if let Some(moved) = moved {
            run.console.event("the source's slots have moved: waiting until they are stable");
            shards = run.await_stable_slots(moved, &mut signals, informant)?;
            run.console.event("starting over with a full copy");
            have_slots_moved = true;
            continue;
        }
        let total = Progress::total(&progress);
        if total.is_written && total.has_drained {
            return Err(MigrateError::Fatal(
                "writes were still arriving at the source, so the target may lack the last ones. \
                 Stop all writers, and run again with --replace"
                    .into(),
            ));
        }
        if total.is_written || !total.has_caught_up() || !is_unchanged(&shards, informant) {
            return Err(MigrateError::Fatal(STOPPED_EARLY.into()));
        }
        is_complete &= run.copy_indexes(Server::new(Side::Source, run.any_primary(&shards)))?;
        is_complete &= !run.console.has_unchecked.load(Ordering::Relaxed);
        if !options.quiet {
            say(&format!("copied: {} keys, then {} writes", total.keys, total.writes));
            say(if is_complete {
                "the target has all writes of the source"
            } else {
                "some keys, libraries or indexes are missing, or could not be checked: see above"
            });
        }
        return Ok(is_complete);
    }
}

/// Whether the followed servers are known to be the primaries of the same slots still.
fn is_unchanged(shards: &[Shard], informant: &Server) -> bool {
    let addresses = || shards.iter().map(|shard| shard.address.lock().clone()).collect::<Vec<_>>();
    let (before, mut patient) =
        (addresses(), Server::new(Side::Source, informant.endpoint.clone()));
    matches!(topology::refresh(shards, &mut patient), Slots::Unchanged) && addresses() == before
}

/// Checks both sides, before anything is written.
fn prepare<'a>(
    options: &'a MigrateOptions,
    load: SharedCheck<'a>,
) -> Result<(Run<'a>, Vec<Shard>), MigrateError> {
    let (mut from, mut to) = endpoint::of_both(options)?;
    let is_chosen = from.database.is_some();
    let map = options.database_map(from.database.take(), to.database.take())?;
    let (mut source, mut target) = (Source::connect(from.clone())?, Target::connect(to.clone())?);
    if source.is_crabcache() {
        let reason = "the source is a CrabCache, which has no PSYNC: run migrate without --follow";
        return Err(MigrateError::Usage(reason.into()));
    }
    overlap::check(&mut source, &mut target, options.replace)?;
    let shards = Shard::all(source.slots.as_ref(), &from);
    let console = Console::new(options.quiet, options.allow_unchecked);
    let (mut databases, losses) = (vec![map.chosen().unwrap_or(0)], Losses::default());
    for shard in &shards {
        let address = shard.address.lock().clone();
        let mut server = Server::new(Side::Source, Endpoint { address, ..from.clone() });
        source_offset(&mut server)?;
        losses.prepare(&mut server);
        let (info, shift_ms) =
            (server.info(&[])?, target.clock_shift_ms(server.clock_offset_ms()?));
        let major = info.text("redis_version").and_then(|it| it.split('.').next()?.parse().ok());
        if major.is_some_and(|major: u32| major < 7) {
            let reason = "--follow needs Redis 7 or newer: run migrate without it for a plain copy";
            return Err(MigrateError::Usage(reason.into()));
        }
        if !options.count_as_replica && MinReplicas::default().is_unmet(&mut server)? == Some(true)
        {
            return Err(MigrateError::Usage(min_replicas::refusal(&server)));
        }
        if shift_ms != 0 {
            console.event(&format!(
                "the clocks of {server} and the target differ by {shift_ms} ms, and so will TTLs"
            ));
        }
        if !is_chosen {
            let counts = info.keyspaces().into_iter().map(|(number, it)| (number, it.keys));
            check_implied_choice(&map, &counts.collect())?;
        }
        let in_use = info.0.keys().filter_map(|name| name.strip_prefix("db")?.parse::<u64>().ok());
        databases.extend(in_use.filter(|_| map.chosen().is_none()));
    }
    if databases.len() > 1 {
        // The default database is claimed only for a source that reports no others.
        databases.remove(0);
    }
    let (claimed, libraries, have_indexes_changed, histories) = Default::default();
    let offer = target.databases()?;
    // Unlike keys, the target's own indexes are overwritten only on request.
    let write = WriteOptions { replace: options.replace, ..options.write_options() };
    let indexes = IndexWriter::new(&target, offer.clone(), write).into();
    let selection =
        Selection { options, map, offer, claimed, libraries, have_indexes_changed, load };
    let mut loader = Loader::new(target, options.write_options());
    databases.into_iter().try_for_each(|number| selection.claim(number, &mut loader).map(drop))?;
    Ok((Run { from, to, selection, console, losses, indexes, histories }, shards))
}

impl Run<'_> {
    /// A connection for short queries to a server of the source.
    fn probe(&self, address: &str) -> Server {
        Server::probe(Side::Source, Endpoint { address: address.to_owned(), ..self.from.clone() })
    }

    /// One of the primaries, which all have the same search indexes.
    fn any_primary(&self, shards: &[Shard]) -> Endpoint {
        let address = shards.first().map(|shard| shard.address.lock().clone());
        let address = address.unwrap_or_else(|| self.from.address.clone());
        Endpoint { address, ..self.from.clone() }
    }

    /// Gives the target the search indexes that the source has now, since a stream does not have
    /// their definitions in a usable form. Returns whether that has succeeded.
    fn copy_indexes(&self, mut source: Server) -> Result<bool, MigrateError> {
        let (Selection { options, map, .. }, mut report) = (&self.selection, Report::default());
        self.indexes.lock().copy((&mut source, Numbering::default()), options, map, &mut report)?;
        let notes = report.notes().iter().cloned();
        self.console.warn_once(report.failures().chain(notes));
        Ok(report.is_complete())
    }

    /// Fails if the primary would count the link as a replica that it needs for writes.
    fn check_min_replicas(
        &self,
        setting: &mut MinReplicas,
        primary: &mut Server,
    ) -> Result<(), MigrateError> {
        if self.selection.options.count_as_replica {
            return Ok(());
        }
        match setting.is_unmet(primary) {
            Ok(Some(true)) => return Err(MigrateError::Fatal(min_replicas::refusal(primary))),
            Ok(None) => self.console.warn_once([min_replicas::warning(primary)].into_iter()),
            // A primary that is only busy keeps its link, and is asked again at the next check.
            Ok(Some(false)) | Err(_) => {}
        }
        Ok(())
    }

    /// Waits for the end of a resharding, since every primary forks for each full copy. Returns the
    /// primaries after it.
    fn await_stable_slots(
        &self,
        mut shards: Vec<Shard>,
        signals: &mut Signals,
        informant: &mut Server,
    ) -> Result<Vec<Shard>, MigrateError> {
        let [mut moved_ms, mut unstable_ms] = [clock::boot_millis(); 2];
        loop {
            let is_moving = self
                .track_primaries(&shards)
                .iter_mut()
                .any(|primary| matches!(is_resharding(primary, &mut Report::default()), Ok(true)));
            let now_ms = clock::boot_millis();
            if is_moving {
                unstable_ms = now_ms;
            } else if now_ms - unstable_ms >= FOLLOW_SETTLE_MS {
                return Ok(shards);
            }
            if now_ms - moved_ms >= FOLLOW_OUTAGE_MS_MAX {
                let reason = "a slot of the source stays half moved: finish the move, and run \
                              again with --replace";
                return Err(MigrateError::Fatal(reason.into()));
            }
            if (0..FOLLOW_CHECK_MS / FOLLOW_TICK_MS).any(|_| signals.wait_one_tick()) {
                return Err(MigrateError::Fatal(STOPPED_EARLY.into()));
            }
            if let Slots::Moved(moved) = topology::refresh(&shards, informant) {
                shards = moved;
                [moved_ms, unstable_ms] = [clock::boot_millis(); 2];
            }
        }
    }

    /// Watches these primaries for evictions, retires all others, and returns connections to them.
    fn track_primaries(&self, shards: &[Shard]) -> Vec<Server> {
        let addresses: Vec<_> = shards.iter().map(|shard| shard.address.lock().clone()).collect();
        let mut primaries: Vec<_> = addresses.iter().map(|address| self.probe(address)).collect();
        primaries.iter_mut().for_each(|primary| self.losses.watch(primary));
        for former in self.losses.addresses().iter().filter(|it| !addresses.contains(it)) {
            self.losses.retire(&mut self.probe(former), &addresses, 0);
            self.histories.lock().remove(former);
        }
        primaries
    }

    /// Shows the progress until the followers must end. Returns the new primaries if slots moved.
    fn supervise(
        &self,
        (shards, progress): (&[Shard], &[Mutex<Progress>]),
        control: &Control,
        signals: &mut Signals,
        informant: &mut Server,
        have_ended: impl Fn() -> bool,
    ) -> Option<Vec<Shard>> {
        let (mut checked_ms, mut until_ms) = (clock::boot_millis(), None);
        let (mut has_followed, mut is_impatient) = (false, false);
        while !have_ended() && until_ms.is_none_or(|until| clock::boot_millis() < until) {
            let (is_signalled, now_ms) = (signals.wait_one_tick(), clock::boot_millis());
            let total = Progress::total(progress);
            has_followed |= total.phase == Phase::Following;
            is_impatient |= is_signalled && until_ms.is_some();
            let is_draining =
                total.phase == Phase::Following && !total.has_drained && !is_impatient;
            if is_signalled && (total.phase == Phase::Loading || !has_followed) {
                break;
            } else if is_signalled && until_ms.is_none() {
                control.is_finishing.store(true, Ordering::Relaxed);
                until_ms = Some(now_ms + FOLLOW_FINISH_MS_MAX);
            } else if is_draining {
                until_ms = until_ms.and(Some(now_ms + FOLLOW_FINISH_MS_MAX));
            } else if total.is_reading && !total.is_written {
                until_ms = until_ms.map(|until| until + FOLLOW_TICK_MS);
            }
            self.console.line.lock().show(&total.to_string());
            if until_ms.is_none() && now_ms - checked_ms >= FOLLOW_CHECK_MS {
                checked_ms = now_ms;
                if let Slots::Moved(moved) = topology::refresh(shards, informant) {
                    return Some(moved);
                }
                if self.selection.have_indexes_changed.swap(false, Ordering::Relaxed)
                    && self
                        .copy_indexes(Server::probe(Side::Source, self.any_primary(shards)))
                        .is_err()
                {
                    self.selection.note_index_change();
                }
            }
        }
        None
    }
}

struct Signals {
    runtime: Runtime,
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> io::Result<Signals> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (interrupt, terminate) = {
            let _context = runtime.enter();
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
        };
        Ok(Signals { runtime, interrupt, terminate })
    }

    /// Returns whether a signal has arrived.
    fn wait_one_tick(&mut self) -> bool {
        self.runtime.block_on(async {
            tokio::select! {
                _ = self.interrupt.recv() => true,
                _ = self.terminate.recv() => true,
                () = tokio::time::sleep(Duration::from_millis(FOLLOW_TICK_MS)) => false,
            }
        })
    }
}
