//! Reports on latency and memory: SLOWLOG, LATENCY, MEMORY.

use super::Server;
use crate::dispatch::Answer;
use crate::limits::{SLOWLOG_ARG_BYTES_MAX, SLOWLOG_ARGS_MAX};
use crate::worker::{Session, SlowEntry, Source, Spikes};
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_common::metrics::Reading;
use crabcache_protocol::command::parse::{self, number};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::secrets::REDACTED;
use crabcache_protocol::command::session::{LatencyOp, MemoryOp, SlowlogOp};
use crabcache_protocol::command::{Arg, Args, Time};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Default number of entries in SLOWLOG GET.
const SLOWLOG_DEFAULT: usize = 10;

/// LATENCY DOCTOR: what was recorded, in words.
fn doctor(all: &BTreeMap<Source, Spikes>) -> String {
    let mut text = String::new();
    for (source, Spikes { latest, longest_millis }) in all {
        let (name, seconds) = (source.name(), latest.len());
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{name}: {seconds} latency spikes, the worst {longest_millis} ms.");
    }
    if text.is_empty() {
        text += "No latency spikes were recorded; latency-monitor-threshold sets the minimum \
            latency to record.\n";
    }
    text + "See also LATENCY HISTOGRAM, STATS and SLOWLOG.\n"
}

/// LATENCY GRAPH: Redis's summary line, then one bar for each spike, oldest first.
fn graph(source: Source, spikes: &Spikes, now_seconds: u64) -> String {
    const BAR_CHARS_MAX: u64 = 40;
    let millis = || spikes.latest.iter().map(|spike| spike.millis);
    let (high, low) = (millis().max().unwrap_or(0), millis().min().unwrap_or(0));
    let (name, longest) = (source.name(), spikes.longest_millis);
    let mut text = format!("{name} - high {high} ms, low {low} ms (all time high {longest} ms)\n");
    for spike in &spikes.latest {
        let bar = "#".repeat((spike.millis * BAR_CHARS_MAX).div_ceil(high.max(1)) as usize);
        let age = now_seconds.saturating_sub(spike.unix_seconds);
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{age:>6} s ago {:>6} ms {bar}", spike.millis);
    }
    text
}

fn is_named(source: Source, args: Args<'_>) -> bool {
    args.iter().any(|name| name.eq_ignore_ascii_case(source.name().as_bytes()))
}

/// The sources whose events a subcommand of LATENCY deletes.
pub(super) fn sources_to_reset(op: LatencyOp, args: Args<'_>) -> Vec<Source> {
    let resets =
        |source: &Source| op == LatencyOp::Reset && (args.is_empty() || is_named(*source, args));
    Source::ALL.into_iter().filter(resets).collect()
}

/// Replies to a subcommand of LATENCY other than HISTOGRAM, given the events before it.
pub(super) fn latency_events(
    op: LatencyOp,
    args: Args<'_>,
    all: &BTreeMap<Source, Spikes>,
    out: &mut impl ReplyWriter,
) {
    let named = all.iter().find(|(source, _)| is_named(**source, args));
    match op {
        LatencyOp::Reset => {
            let sources = sources_to_reset(op, args);
            out.integer(sources.iter().filter(|source| all.contains_key(source)).count() as i64);
        }
        LatencyOp::Histogram => unreachable!("histograms are not made of events"),
        LatencyOp::Doctor => out.verbatim(&doctor(all)),
        LatencyOp::Graph => match named {
            Some((source, spikes)) => out.verbatim(&graph(*source, spikes, clock::now().0 / 1000)),
            None => {
                let event = String::from_utf8_lossy(args.get(0));
                out.error(&format!("ERR No samples available for event '{event}'"));
            }
        },
        LatencyOp::Latest => {
            out.array(all.len());
            for (source, Spikes { latest, longest_millis }) in all {
                let last = latest.back().copied().unwrap_or_default();
                out.array(4);
                out.bulk(source.name().as_bytes());
                out.integer(last.unix_seconds as i64);
                out.integer(last.millis as i64);
                out.integer(*longest_millis as i64);
            }
        }
        LatencyOp::History => {
            out.array(named.map_or(0, |(_, spikes)| spikes.latest.len()));
            for spike in named.into_iter().flat_map(|(_, spikes)| &spikes.latest) {
                out.array(2);
                out.integer(spike.unix_seconds as i64);
                out.integer(spike.millis as i64);
            }
        }
    }
}

/// MEMORY MALLOC-STATS. Items are stored in the shards' own segments, so these say more than the
/// statistics of the general allocator would.
fn allocator_report(reading: &Reading) -> String {
    let mut text = format!(
        "process: resident={} virtual={}\nconnections: buffers={}\n",
        reading.process.resident_bytes, reading.process.virtual_bytes, reading.counted.buffer_bytes
    );
    let spread = reading.shards.iter().enumerate().map(|(i, shard)| ("shard", i, shard));
    let pinned = reading.pinned.iter().zip(1..).map(|(shard, i)| ("database", i, shard));
    for (kind, i, shard) in spread.chain(pinned.filter(|(_, _, shard)| shard.used_bytes > 0)) {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{kind} {i}: used={} live={} dead={} index={} large-values={}",
            shard.used_bytes,
            shard.live_bytes,
            shard.dead_bytes,
            shard.index_bytes,
            shard.big_bytes
        );
    }
    text
}

impl Server {
    /// Executes a subcommand of SLOWLOG; the arguments include both names.
    pub(super) fn slowlog(
        &self,
        op: SlowlogOp,
        words: Args<'_>,
        session: &Session,
        out: &mut Answer<'_>,
    ) {
        let args = words.from(2);
        let log = &self.shared.slowlog;
        match op {
            SlowlogOp::Len => out.integer(log.len() as i64),
            SlowlogOp::Reset => {
                log.clear();
                out.simple("OK");
            }
            SlowlogOp::Get => {
                let count = match args.len() {
                    0 => Some(SLOWLOG_DEFAULT as i64),
                    1 => number::integer(args.get(0)).filter(|count| *count >= -1),
                    _ => return out.error(&parse::wrong_subcommand(words)),
                };
                let Some(count) = count else {
                    return out.error("ERR count should be greater than or equal to -1");
                };
                let mut entries = log.latest(usize::try_from(count).unwrap_or(usize::MAX));
                if let Some(user) = session.client.restricted_user() {
                    entries.iter_mut().for_each(|entry| hide_arguments(entry, &user));
                }
                out.array(entries.len());
                entries.iter().for_each(|entry| slow_entry(entry, out));
            }
        }
    }

    /// Executes a subcommand of LATENCY. Histograms are always available, single events if
    /// latency-monitor-threshold is set.
    pub(super) fn latency(&self, op: LatencyOp, args: Args<'_>, out: &mut Answer<'_>) {
        match op {
            LatencyOp::Histogram => self.histogram(args, out),
            _ => {
                let all = self.shared.latency.read_and_reset(&sources_to_reset(op, args));
                latency_events(op, args, &all, out);
            }
        }
    }

    fn histogram(&self, names: Args<'_>, out: &mut Answer<'_>) {
        let wanted = |name: &str| {
            let asked = |word: &[u8]| {
                let word = String::from_utf8_lossy(word).to_ascii_lowercase();
                name == word || name.split_once('|').is_some_and(|(parent, _)| parent == word)
            };
            names.is_empty() || names.iter().any(asked)
        };
        let rows = self.statistics.snapshot().latency_rows(wanted);
        out.map(rows.len());
        for row in &rows {
            out.bulk(row.name.as_bytes());
            out.map(2);
            out.bulk(b"calls");
            out.integer(row.calls as i64);
            out.bulk(b"histogram_usec");
            out.map(row.buckets.len());
            for (micros, calls) in &row.buckets {
                out.integer(*micros as i64);
                out.integer(*calls as i64);
            }
        }
    }

    /// Executes a subcommand of MEMORY, except MEMORY USAGE.
    pub(super) fn memory(&self, op: MemoryOp, out: &mut Answer<'_>) {
        match op {
            MemoryOp::Doctor => out.verbatim(
                "Eviction keeps memory within memory.max_memory; STATS shows how it is used.\n\
                 `crabcache insight` or CRABCACHE INSIGHT shows which prefixes and keys fill it, \
                 and whether more memory would raise the hit ratio.\n",
            ),
            MemoryOp::MallocStats => {
                out.verbatim(&allocator_report(&self.statistics.reading(self.facts())));
            }
            MemoryOp::Stats => self.memory_stats(out),
            // Maintenance releases empty segments continuously.
            MemoryOp::Purge => out.simple("OK"),
        }
    }

    fn memory_stats(&self, out: &mut Answer<'_>) {
        let reading = self.statistics.reading(self.facts());
        let used = reading.sum(|s| s.used_bytes);
        let keys = reading.sum(|s| s.items);
        let dataset = reading.sum(|s| s.live_bytes);
        let scripts = reading.facts.scripts;
        let numbers: [(&str, u64); 14] = [
            ("peak.allocated", reading.memory_peak_bytes),
            ("total.allocated", used),
            ("startup.allocated", 0),
            ("overhead.total", used.saturating_sub(dataset)),
            ("keys.count", keys),
            ("keys.bytes-per-key", used.checked_div(keys).unwrap_or(0)),
            ("dataset.bytes", dataset),
            ("index.bytes", reading.sum(|s| s.index_bytes)),
            ("big-values.bytes", reading.sum(|s| s.big_bytes)),
            ("loose-values.bytes", reading.loose_bytes),
            ("incoming-values.bytes", reading.incoming_bytes),
            ("lua.caches", scripts.script_bytes),
            ("functions.caches", scripts.library_bytes),
            ("script.VMs", scripts.runtime_bytes()),
        ];
        out.map(numbers.len() + 1);
        for (name, value) in numbers {
            out.bulk(name.as_bytes());
            out.integer(i64::try_from(value).unwrap_or(i64::MAX));
        }
        out.bulk(b"dataset.percentage");
        out.double(if used == 0 { 0.0 } else { dataset as f64 / used as f64 * 100.0 });
    }
}

/// Leaves only the name of a slow command, unless a user may see its arguments.
pub(super) fn hide_arguments(entry: &mut SlowEntry, user: &User) {
    let words: Vec<_> = entry.args.iter().map(|word| Arg::Shared(word.clone().into())).collect();
    let args = Args::new(&[], &words);
    let spec = parse::parse(args, Time(0), 0).map_or_else(|it| it.spec, |it| Some(it.spec));
    // A shortened command may have lost some keys, or their ends.
    let is_whole = args.len() < SLOWLOG_ARGS_MAX
        && args.iter().all(|word| word.len() <= SLOWLOG_ARG_BYTES_MAX);
    if !user.sees_everything()
        && !spec.is_some_and(|it| is_whole && user.may_observe(it, args, None))
    {
        entry.args.truncate(1 + usize::from(spec.is_some_and(|spec| !spec.is_command())));
        entry.args.push(REDACTED.into());
    }
}

fn slow_entry(entry: &SlowEntry, out: &mut Answer<'_>) {
    out.array(6);
    out.integer(entry.id as i64);
    out.integer(entry.unix_seconds as i64);
    out.integer(entry.micros as i64);
    out.array(entry.args.len());
    entry.args.iter().for_each(|word| out.bulk(word));
    out.bulk(entry.peer.as_bytes());
    out.bulk(&entry.name);
}
