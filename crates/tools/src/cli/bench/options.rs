//! The options of `crabcache bench`, and what they amount to once checked.

use super::control::Target;
use super::error::BenchError;
use super::keys::Distribution;
use super::pace::Arrivals;
use super::replay::ReplayPlan;
use super::report::Settings;
use super::team::{Phase, Team};
use super::trace::Format;
use super::wire::Protocol;
use super::workload::{Plan, Shape, Span};
use crate::cli::client::{ConnectOptions, Endpoint, OptionNames, Url};
use crate::limits::{
    BENCH_CONNECTIONS_MAX, BENCH_KEYS_MAX, BENCH_PIPELINE_MAX, BENCH_THREADS_MAX, BENCH_WINDOW_MAX,
};
use crabcache_common::config::without_brackets;
use crabcache_protocol::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use std::path::PathBuf;

const CONNECTIONS: usize = 50;
const SECONDS: f64 = 10.0;
const VALUE_SIZE: Span = Span { min: 128, max: 128 };
const WINDOW: usize = 64;
/// Longer waits and runs are surely mistakes, and would not fit the arithmetic.
const SECONDS_MAX: f64 = 30.0 * 24.0 * 3600.0;
const RATE_MAX: f64 = 1e9;
const TTL_SECONDS_MAX: u64 = 100 * 365 * 24 * 3600;
/// memcached reads larger numbers as Unix times.
const MEMCACHED_TTL_SECONDS_MAX: u64 = 30 * 24 * 3600;

/// Benchmarks any server that speaks the Redis or memcached protocol.
#[derive(Debug, Clone, clap::Args)]
pub struct BenchOptions {
    /// Server host [default: 127.0.0.1]
    #[arg(long)]
    host: Option<String>,
    /// Server port [default: 7001]
    #[arg(short, long)]
    port: Option<u16>,
    /// HOST:PORT, or a redis:// or rediss:// URL, instead of --host and --port
    /// [default: CRABCACHE_ADDRESS]
    #[arg(short, long, value_name = "ADDRESS", conflicts_with_all = ["host", "port"])]
    address: Option<String>,
    /// Token or password; unlike --token-file, other users can see it in the process list
    #[arg(long, conflicts_with = "token_file")]
    token: Option<String>,
    #[command(flatten)]
    connect: ConnectOptions,
    /// Use memcached's text protocol
    #[arg(long, conflicts_with_all = ["token", "token_file", "flush", "connect_rate", "trace"])]
    memcached: bool,
    /// Total number of connections [default: 50]
    #[arg(short, long, value_name = "N")]
    connections: Option<usize>,
    /// Number of load generator threads
    #[arg(short, long, value_name = "N", default_value_t = 1)]
    threads: usize,
    /// Pipeline depth: requests in flight per connection
    #[arg(short = 'P', long, value_name = "N", default_value_t = 1)]
    pipeline: usize,
    /// Stop after this many requests
    #[arg(short = 'n', long, value_name = "N")]
    requests: Option<u64>,
    /// Stop after this many seconds [default: 10, unless --requests is set]
    #[arg(short, long, value_name = "S")]
    seconds: Option<f64>,
    /// Warm-up time in seconds, excluded from the results; only for time-limited runs
    #[arg(long, value_name = "S", default_value_t = 0.5)]
    warmup: f64,
    /// Number of distinct keys
    #[arg(short, long, value_name = "N", default_value_t = 1_000_000)]
    keys: u64,
    /// Key size in bytes; a key is 'k' followed by a zero-padded number
    #[arg(long, value_name = "BYTES", default_value_t = 32)]
    key_size: usize,
    /// Value size in bytes, or a range MIN-MAX [default: 128, or the trace's sizes]
    #[arg(short = 'd', long, value_name = "BYTES", value_parser = Span::parse)]
    value_size: Option<Span>,
    /// Key popularity: uniform, or zipf:THETA
    #[arg(long, value_name = "NAME", default_value = "zipf:0.99",
          value_parser = Distribution::parse)]
    distribution: Distribution,
    /// Fraction of requests that are GETs, from 0 to 1; the rest are SETs
    #[arg(short, long, value_name = "FRACTION", default_value_t = 0.9)]
    reads: f64,
    /// TTL of written keys in seconds, or a range MIN-MAX
    #[arg(long, value_name = "S", value_parser = Span::parse)]
    ttl: Option<Span>,
    /// Write every key once before the run; add --requests 0 to only fill
    #[arg(long)]
    fill: bool,
    /// Delete all keys on the server first (FLUSHALL)
    #[arg(long)]
    flush: bool,
    /// Open loop: send this many requests per second, without waiting for replies
    #[arg(long, value_name = "PER-SECOND")]
    rate: Option<f64>,
    /// How requests are spaced in an open loop
    #[arg(long, value_name = "PATTERN", default_value = "constant", requires = "rate")]
    arrivals: Arrivals,
    /// Beside the load, open this many connections per second; each logs in, sends PING and closes
    #[arg(long, value_name = "PER-SECOND")]
    connect_rate: Option<f64>,
    /// Replay a cache trace instead of generating load: GET, and SET after a miss
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "connections", "threads", "pipeline", "requests", "seconds", "warmup", "keys",
        "distribution", "reads", "fill", "rate", "connect_rate",
    ])]
    trace: Option<PathBuf>,
    /// Trace format: lirs, arc, sized, csv, u32be, u64be, u64le or oracleGeneral [default: auto]
    #[arg(long, value_name = "FORMAT", requires = "trace", value_parser = parse_format)]
    trace_format: Option<TraceFormat>,
    /// Replay at most this many accesses of the trace
    #[arg(long, value_name = "N", requires = "trace")]
    limit: Option<u64>,
    /// Number of trace accesses to pipeline; 1 keeps strict order [default: 64]
    #[arg(long, value_name = "N", requires = "trace")]
    window: Option<usize>,
    /// Seed for the random keys and values
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// `auto` or a format.
#[derive(Debug, Clone, Copy)]
struct TraceFormat(Option<Format>);

fn parse_format(text: &str) -> Result<TraceFormat, String> {
    use clap::ValueEnum;
    if text == "auto" {
        return Ok(TraceFormat(None));
    }
    let names =
        || -> Vec<String> { Format::value_variants().iter().map(Format::to_string).collect() };
    Format::from_str(text, true)
        .map(|format| TraceFormat(Some(format)))
        .map_err(|_| format!("expected auto, {}", names().join(", ")))
}

/// The validated job to run.
pub(super) enum Job {
    Load { team: Team, phases: Vec<Phase> },
    Replay(ReplayPlan),
}

impl BenchOptions {
    /// Whether the result is wanted as JSON.
    pub(super) fn json(&self) -> bool {
        self.json
    }

    /// Whether the server is to be emptied first.
    pub(super) fn flush(&self) -> bool {
        self.flush
    }

    /// The server.
    pub(super) fn target(&self) -> Result<Target, BenchError> {
        let is_named = self.address.is_some() || self.host.is_some() || self.port.is_some();
        let exported = std::env::var("CRABCACHE_ADDRESS").ok().filter(|_| !is_named);
        if self.flush && exported.is_some() {
            let reason = "--flush deletes all keys, so it needs --address, not CRABCACHE_ADDRESS";
            return Err(BenchError::Usage(reason.into()));
        }
        let mut url = match self.address.as_ref().or(exported.as_ref()) {
            Some(address) => Url::of_option(address).map_err(BenchError::Usage)?,
            None => {
                let host = without_brackets(self.host.as_deref().unwrap_or("127.0.0.1"));
                let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
                Url { host, port: self.port, ..Url::default() }
            }
        };
        url.password = self.token.clone().map(String::into_bytes).or(url.password);
        let endpoint = Endpoint::new(url, &self.connect, OptionNames::USUAL);
        Target::resolve(endpoint.map_err(BenchError::Usage)?)
    }

    /// Checks the options against each other.
    pub(super) fn job(&self, target: Target) -> Result<Job, BenchError> {
        self.check().map_err(BenchError::Usage)?;
        if let Some(path) = &self.trace {
            return Ok(Job::Replay(ReplayPlan {
                target,
                path: path.clone(),
                format: self.trace_format.and_then(|format| format.0),
                limit: self.limit.unwrap_or(u64::MAX),
                window: self.window.unwrap_or(WINDOW),
                key_size: self.key_size,
                value_size: self.value_size,
                value_size_unknown: VALUE_SIZE,
                ttl_seconds: self.ttl,
                seed: self.seed,
            }));
        }
        let connections = self.connections.unwrap_or(CONNECTIONS);
        let shape = Shape {
            protocol: if self.memcached { Protocol::Memcached } else { Protocol::Redis },
            key_size: self.key_size,
            value_size: self.value_size.unwrap_or(VALUE_SIZE),
            ttl_seconds: self.ttl,
        };
        let team = Team {
            target,
            connections,
            threads: self.threads.min(connections),
            depth: self.pipeline,
            shape,
            seed: self.seed,
        };
        Ok(Job::Load { team, phases: self.phases() })
    }

    fn phases(&self) -> Vec<Phase> {
        let fill = Phase {
            name: "fill",
            plan: Plan::Fill { keys: self.keys },
            rate: None,
            connect_rate: None,
            warmup_nanos: 0,
            length_nanos: None,
        };
        let by_time = self.seconds.is_some() || self.requests.is_none();
        let run = Phase {
            name: "run",
            plan: Plan::Mix {
                keys: self.keys,
                distribution: self.distribution,
                reads: self.reads,
                requests: self.requests,
            },
            rate: self.rate.map(|rate| (rate, self.arrivals)),
            connect_rate: self.connect_rate,
            warmup_nanos: if by_time { to_nanos(self.warmup) } else { 0 },
            length_nanos: by_time.then(|| to_nanos(self.seconds.unwrap_or(SECONDS))),
        };
        let mut phases = Vec::new();
        if self.fill {
            phases.push(fill);
        }
        if self.requests != Some(0) {
            phases.push(run);
        }
        phases
    }

    /// The load settings for the report. For a trace, the replay supplies them instead.
    pub(super) fn settings(&self) -> Settings {
        Settings {
            connections: self.connections.unwrap_or(CONNECTIONS),
            threads: self.threads,
            pipeline: self.pipeline,
            keys: self.keys,
            key_size: self.key_size,
            value_size: self.value_size.unwrap_or(VALUE_SIZE).to_string(),
            distribution: self.distribution.to_string(),
            reads: self.reads,
            ttl_seconds: self.ttl.map(|ttl| ttl.to_string()),
            rate: self.rate,
            arrivals: self.rate.map(|_| self.arrivals),
            seed: self.seed,
        }
    }

    fn check(&self) -> Result<(), String> {
        let connections = self.connections.unwrap_or(CONNECTIONS);
        within("--connections", connections, 1, BENCH_CONNECTIONS_MAX)?;
        within("--threads", self.threads, 1, BENCH_THREADS_MAX)?;
        within("--pipeline", self.pipeline, 1, BENCH_PIPELINE_MAX)?;
        within("--window", self.window.unwrap_or(WINDOW), 1, BENCH_WINDOW_MAX)?;
        within("--keys", self.keys, 1, BENCH_KEYS_MAX)?;
        within("--key-size", self.key_size, 2, KEY_BYTES_MAX)?;
        within("--reads", self.reads, 0.0, 1.0)?;
        within("--seconds", self.seconds.unwrap_or(SECONDS), 0.001, SECONDS_MAX)?;
        within("--warmup", self.warmup, 0.0, SECONDS_MAX)?;
        within("--rate", self.rate.unwrap_or(1.0), 0.001, RATE_MAX)?;
        within("--connect-rate", self.connect_rate.unwrap_or(1.0), 0.001, RATE_MAX)?;
        let value_size = self.value_size.unwrap_or(VALUE_SIZE);
        within("--value-size", value_size.max, 0, VALUE_BYTES_MAX as u64)?;
        if let Some(ttl) = self.ttl {
            let max = if self.memcached { MEMCACHED_TTL_SECONDS_MAX } else { TTL_SECONDS_MAX };
            within("--ttl", ttl.min, 1, max)?;
            within("--ttl", ttl.max, 1, max)?;
        }
        let digits = (self.keys - 1).to_string().len();
        if self.trace.is_none() && digits + 1 > self.key_size {
            let needed = digits + 1;
            return Err(format!("{} keys need --key-size {needed} or more", self.keys));
        }
        Ok(())
    }
}

/// NaN is within nothing.
fn within<T: PartialOrd + std::fmt::Display>(
    name: &str,
    value: T,
    min: T,
    max: T,
) -> Result<(), String> {
    if value >= min && value <= max {
        Ok(())
    } else {
        Err(format!("{name} must be between {min} and {max}, not {value}"))
    }
}

fn to_nanos(seconds: f64) -> u64 {
    (seconds * 1e9) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: BenchOptions,
    }

    fn options(args: &str) -> Result<BenchOptions, String> {
        let args = std::iter::once("bench").chain(args.split_whitespace());
        Command::try_parse_from(args).map(|c| c.options).map_err(|error| error.to_string())
    }

    fn phases(args: &str) -> Vec<Phase> {
        options(args).unwrap().phases()
    }

    #[test]
    fn time_is_the_limit_unless_a_number_is() {
        let [run] = phases("")[..] else { panic!() };
        assert_eq!((run.warmup_nanos, run.length_nanos), (500_000_000, Some(10_000_000_000)));
        let [run] = phases("-n 5")[..] else { panic!() };
        assert_eq!((run.warmup_nanos, run.length_nanos), (0, None));
        let [run] = phases("-n 5 -s 2 --warmup 0")[..] else { panic!() };
        assert_eq!((run.warmup_nanos, run.length_nanos), (0, Some(2_000_000_000)));
        let names = |args| phases(args).iter().map(|phase| phase.name).collect::<Vec<_>>();
        assert_eq!(names("--fill"), ["fill", "run"]);
        assert_eq!(names("--fill -n 0"), ["fill"]);
    }

    #[test]
    fn options_out_of_range_are_refused() {
        for wrong in [
            "-c 0",
            "-t 0",
            "-P 0",
            "-k 0",
            "-k 5000000000",
            "--reads 1.1",
            "--reads nan",
            "--key-size 6",
            "--key-size 70000",
            "-d 99999999999",
            "--ttl 0",
            "--memcached --ttl 2592001",
            "--rate 0",
            "--connect-rate 0",
            "-s 0",
            "--trace x --window 0",
        ] {
            let error = options(wrong).unwrap().check().expect_err(wrong);
            assert!(error.contains("must be") || error.contains("need"), "{wrong}: {error}");
        }
        for fine in ["", "-k 100 --key-size 3", "--trace x --key-size 2", "-r 0 --ttl 1-9"] {
            assert_eq!(options(fine).unwrap().check(), Ok(()), "{fine}");
        }
    }

    #[test]
    fn options_that_contradict_each_other_are_refused() {
        for wrong in [
            "--trace x -c 3",
            "--trace x --rate 10",
            "--window 3",
            "--address a:1 --port 2",
            "--limit 3",
            "--trace-format lirs",
            "--trace x --trace-format tar",
            "--arrivals poisson",
            "--distribution zipf:x",
        ] {
            assert!(options(wrong).is_err(), "{wrong}");
        }
        for fine in ["--trace x --trace-format auto --window 1 -d 1-9", "--trace x --limit 5"] {
            assert!(options(fine).is_ok(), "{fine}");
        }
    }
}
