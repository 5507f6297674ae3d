//! HOTKEYS: starts, stops and reports a recording of the time and bytes that each key costs.

use super::Server;
use super::insight::may_see_key;
use crate::dispatch::Answer;
use crate::limits::commands::{HOTKEYS_COUNT_MAX, HOTKEYS_KEY_BYTES_MAX, HOTKEYS_SECONDS_MAX};
use crate::worker::Session;
use crate::worker::recording::{Ranking, Recorder, Recording};
use cluster::slot::{SLOTS, Slot};
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_common::metrics::Process;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::HotKeysOp;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::AbortHandle;

const COUNT_DEFAULT: usize = 10;

/// The current or last recording.
pub(super) struct Run {
    /// The number of keys to report.
    count: usize,
    started: Moment,
    stopped: Option<Moment>,
    /// The task that stops the recording after its DURATION.
    timer: Option<AbortHandle>,
}

/// The clocks at the start or end of a recording.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Moment {
    unix_ms: u64,
    monotonic_nanos: u64,
    cpu_user_ms: u64,
    cpu_system_ms: u64,
}

/// The arguments of HOTKEYS START.
struct Options {
    recording: Recording,
    count: usize,
    duration: Option<Duration>,
}

impl Server {
    /// Executes a subcommand of HOTKEYS, given the arguments after it.
    pub(super) fn hotkeys(
        &self,
        op: HotKeysOp,
        args: Args<'_>,
        session: &Session,
        out: &mut Answer<'_>,
    ) {
        let (mut current, recorder) = (self.hotkeys_run.lock(), &self.shared.hot.recorder);
        match (op, current.as_mut()) {
            (HotKeysOp::Start, _) if recorder.is_on() => {
                out.error("ERR hotkey tracking session already in progress");
            }
            (HotKeysOp::Start, _) => match Options::parse(args, self.led_slots().as_ref()) {
                Ok(options) => {
                    *current = Some(self.start_recording(options));
                    out.simple("OK");
                }
                Err(error) => out.error(&format!("ERR {error}")),
            },
            (HotKeysOp::Stop, Some(run)) if recorder.is_on() => {
                run.stop(recorder);
                out.simple("OK");
            }
            (HotKeysOp::Reset, _) if recorder.is_on() => {
                out.error("ERR hotkey tracking session in progress, stop tracking first");
            }
            (HotKeysOp::Reset, _) => {
                *current = None;
                recorder.reset(&Recording::default());
                out.simple("OK");
            }
            (HotKeysOp::Get, Some(run)) => {
                let slots = self.led_slots().unwrap_or_else(|| (0..SLOTS).collect());
                run.reply(recorder, &slots, session.client.restricted_user().as_deref(), out);
            }
            (HotKeysOp::Stop | HotKeysOp::Get, _) => out.null(),
        }
    }

    /// The slots of which this node is the primary; `None` without a cluster.
    fn led_slots(&self) -> Option<BTreeSet<u16>> {
        let view = self.shared.views.get()?;
        let is_led = |slot: &Slot| view.primary_of().contains(slot.group());
        Some((0..SLOTS).filter_map(Slot::new).filter(is_led).map(Slot::number).collect())
    }

    fn start_recording(&self, Options { recording, count, duration }: Options) -> Run {
        let (started, recorder) = (Moment::now(), &self.shared.hot.recorder);
        recorder.reset(&recording);
        recorder.set_on(true);
        let (current, shared) = (self.hotkeys_run.clone(), self.shared.clone());
        let stop_after = |duration| async move {
            tokio::time::sleep(duration).await;
            // An abort can come too late, when the next recording has already begun.
            if let Some(run) = current.lock().as_mut().filter(|run| run.started == started) {
                run.stop(&shared.hot.recorder);
            }
        };
        let timer = duration.map(stop_after).map(|task| tokio::spawn(task).abort_handle());
        Run { count, started, stopped: None, timer }
    }
}

impl Moment {
    fn now() -> Moment {
        let process = Process::now();
        Moment {
            unix_ms: clock::now().0,
            monotonic_nanos: clock::monotonic_nanos(),
            cpu_user_ms: (process.cpu_user_seconds * 1000.0) as u64,
            cpu_system_ms: (process.cpu_system_seconds * 1000.0) as u64,
        }
    }
}

impl Run {
    fn stop(&mut self, recorder: &Recorder) {
        recorder.set_on(false);
        self.stopped.get_or_insert_with(Moment::now);
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
    }

    /// Writes the reply to HOTKEYS GET, without the keys that a restricted user may not read.
    fn reply(
        &self,
        recorder: &Recorder,
        led_slots: &BTreeSet<u16>,
        user: Option<&User>,
        out: &mut Answer<'_>,
    ) {
        let end = self.stopped.unwrap_or_else(Moment::now);
        let recording = recorder.sum();
        let totals = self.totals(&recording, end);
        let rankings = [
            ("by-cpu-time-us", &recording.by_time, 1000),
            ("by-net-bytes", &recording.by_bytes, 1),
        ];
        out.array(1);
        out.map(3 + totals.len() + rankings.iter().filter(|(_, keys, _)| keys.is_some()).count());
        field(b"tracking-active", self.stopped.is_none().into(), out);
        field(b"sample-ratio", recording.sample_ratio, out);
        out.bulk(b"selected-slots");
        slot_ranges(if recording.slots.is_empty() { led_slots } else { &recording.slots }, out);
        totals.into_iter().for_each(|(name, value)| field(name.as_bytes(), value, out));
        for (name, ranking, unit) in rankings {
            let Some(mut keys) = ranking.as_ref().map(Ranking::sorted) else { continue };
            // Keys of all databases are counted together, as in Redis.
            keys.retain(|(key, _)| {
                may_see_key(user, None, key, key.len() == HOTKEYS_KEY_BYTES_MAX)
            });
            keys.truncate(self.count);
            out.bulk(name.as_bytes());
            out.array(2 * keys.len());
            keys.into_iter().for_each(|(key, sum)| field(key, sum / unit, out));
        }
    }

    /// The totals that Redis reports for these options, in its order.
    fn totals(&self, recording: &Recording, end: Moment) -> Vec<(&'static str, u64)> {
        let Recording { all, selected, sampled, .. } = recording;
        let has_slots = !recording.slots.is_empty();
        let has_samples = has_slots && recording.sample_ratio > 1;
        let (has_time, has_bytes) = (recording.by_time.is_some(), recording.by_bytes.is_some());
        let elapsed = |clock: fn(Moment) -> u64| clock(end).saturating_sub(clock(self.started));
        let rows = [
            (has_samples, "sampled-commands-selected-slots-us", sampled.nanos / 1000),
            (has_slots, "all-commands-selected-slots-us", selected.nanos / 1000),
            (true, "all-commands-all-slots-us", all.nanos / 1000),
            (has_samples, "net-bytes-sampled-commands-selected-slots", sampled.bytes),
            (has_slots, "net-bytes-all-commands-selected-slots", selected.bytes),
            (true, "net-bytes-all-commands-all-slots", all.bytes),
            (true, "collection-start-time-unix-ms", self.started.unix_ms),
            (true, "collection-duration-ms", elapsed(|at| at.monotonic_nanos) / 1_000_000),
            (has_time, "total-cpu-time-user-ms", elapsed(|at| at.cpu_user_ms)),
            (has_time, "total-cpu-time-sys-ms", elapsed(|at| at.cpu_system_ms)),
            (has_bytes, "total-net-bytes", sampled.bytes),
        ];
        rows.into_iter().filter_map(|(is_shown, name, n)| is_shown.then_some((name, n))).collect()
    }
}

fn field(name: &[u8], value: u64, out: &mut Answer<'_>) {
    out.bulk(name);
    out.integer(i64::try_from(value).unwrap_or(i64::MAX));
}

/// Writes each range as its first and last slot, and a single slot on its own.
fn slot_ranges(slots: &BTreeSet<u16>, out: &mut Answer<'_>) {
    let slots = Vec::from_iter(slots.iter().copied());
    let ranges = || slots.chunk_by(|slot, next| slot + 1 == *next);
    out.array(ranges().count());
    for range in ranges() {
        let ends = &[range[0], range[range.len() - 1]][..range.len().min(2)];
        out.array(ends.len());
        ends.iter().for_each(|slot| out.integer((*slot).into()));
    }
}

impl Options {
    fn parse(args: Args<'_>, led_slots: Option<&BTreeSet<u16>>) -> Result<Options, String> {
        let words: Vec<&[u8]> = args.iter().collect();
        let mut rest = &words[..];
        let recording = parse_metrics(&mut rest)?;
        let mut options = Options { recording, count: COUNT_DEFAULT, duration: None };
        while let Some(&[name, value]) = rest.split_off(..2) {
            let up_to = |name: &str, max: usize| {
                positive(value, max).ok_or_else(|| format!("{name} must be between 1 and {max}"))
            };
            match &name.to_ascii_uppercase()[..] {
                b"COUNT" => options.count = up_to("COUNT", HOTKEYS_COUNT_MAX)?,
                b"DURATION" => {
                    let seconds = up_to("DURATION", HOTKEYS_SECONDS_MAX)?;
                    options.duration = Some(Duration::from_secs(seconds as u64));
                }
                b"SAMPLE" => {
                    let ratio = positive(value, i32::MAX as usize);
                    options.recording.sample_ratio =
                        ratio.ok_or("SAMPLE ratio must be positive")? as u64;
                }
                b"SLOTS" if !options.recording.slots.is_empty() => {
                    return Err("SLOTS parameter already specified".into());
                }
                b"SLOTS" => {
                    let led =
                        led_slots.ok_or("SLOTS parameter cannot be used in non-cluster mode")?;
                    let count = up_to("SLOTS count", SLOTS.into())?;
                    let words =
                        rest.split_off(..count).ok_or("not enough slot numbers provided")?;
                    options.recording.slots = parse_slots(words, led)?;
                }
                _ => return Err("syntax error".into()),
            }
        }
        if rest.is_empty() { Ok(options) } else { Err("syntax error".into()) }
    }
}

/// Takes `METRICS count name...` from the front of the arguments.
fn parse_metrics(rest: &mut &[&[u8]]) -> Result<Recording, String> {
    let head = rest.split_off(..2).filter(|head| head[0].eq_ignore_ascii_case(b"METRICS"));
    let count = positive(head.ok_or("METRICS parameter is required")?[1], 2);
    let names = rest
        .split_off(..count.ok_or("METRICS count must be > 0 and <= 2")?)
        .ok_or("METRICS count does not match number of metric types provided")?;
    let ranking = |metric: &str| match names
        .iter()
        .filter(|name| name.eq_ignore_ascii_case(metric.as_bytes()))
        .count()
    {
        0 => Ok(None),
        1 => Ok(Some(Ranking::default())),
        _ => Err(format!("METRICS {metric} defined more than once!")),
    };
    match (ranking("CPU")?, ranking("NET")?) {
        (None, None) => Err("METRICS no valid metrics passed. Supported: CPU|NET".into()),
        (by_time, by_bytes) => {
            Ok(Recording { sample_ratio: 1, by_time, by_bytes, ..Recording::default() })
        }
    }
}

fn parse_slots(words: &[&[u8]], led: &BTreeSet<u16>) -> Result<BTreeSet<u16>, String> {
    let mut slots = BTreeSet::new();
    for word in words {
        let slot = number::integer(word).and_then(|slot| u16::try_from(slot).ok());
        let slot = slot.filter(|slot| *slot < SLOTS).ok_or("Invalid or out of range slot")?;
        if !led.contains(&slot) {
            return Err(format!("slot {slot} not handled by this node"));
        }
        if !slots.insert(slot) {
            return Err("duplicate slot number".into());
        }
    }
    Ok(slots)
}

fn positive(word: &[u8], max: usize) -> Option<usize> {
    usize::try_from(number::integer(word)?).ok().filter(|number| (1..=max).contains(number))
}
