//! Runs clients against real nodes under faults, and checks each object's history with Porcupine.

mod flood;
mod large;
mod machines;
mod model;
mod nemesis;
mod workload;

use clap::{Parser, ValueEnum};
use flood::{CACHE, QUEUE};
use jepsen::clock::{self, SECOND, now_ns};
use jepsen::figures::{ms, percentile};
use jepsen::limits::{TOLD_MAX, WELL_NS_MAX};
use jepsen::nodes::{Nodes, Setup};
use large::Value;
use machines::Machines;
use nemesis::{Done, Fault, Nemesis};
use porcupine_rs::{CheckResult, check_operations_timeout};
use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use workload::Workload;

const CLIENTS: u64 = 18;
const CHECK_TIME_MAX: Duration = Duration::from_secs(60);

/// Checks that a cluster stays linearizable under faults. Exits with 1 if it does not, and with 2
/// if the run or the check could not finish.
#[derive(Parser)]
struct Options {
    /// The `crabcache` binary to test.
    binary: PathBuf,
    /// Faults, separated by commas [default: all]. With several, two may overlap.
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Inject all the faults in each round, in their order.
    #[arg(long, requires = "faults")]
    together: bool,
    /// Inject one fault at a time, for 15 s, and check that `cluster status` reports failures.
    #[arg(long, conflicts_with_all = ["together", "resize"])]
    status: bool,
    /// Also add and remove nodes.
    #[arg(long)]
    resize: bool,
    /// Stop after this many rounds of faults.
    #[arg(long, default_value_t = 100_000)]
    rounds: usize,
    /// Stop after this many seconds.
    #[arg(long, default_value_t = 3600)]
    seconds: u64,
    /// The replication mode.
    #[arg(long, default_value = "sync", value_parser = ["async", "sync"])]
    replication: String,
    /// The nodes' wal.policy.
    #[arg(long, default_value = "sync", value_parser = ["none", "async", "sync"])]
    wal: String,
    /// The initial number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=9))]
    nodes: u32,
    /// Most operations per second.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(is_linearizable) => u8::from(!is_linearizable).into(),
        Err(error) => {
            eprintln!("linearizability: {error}");
            2.into()
        }
    }
}

fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let Options { binary, replication, wal, nodes, .. } = options;
    let settings = vec![
        format!("cluster.replication={replication}"),
        format!("wal.policy={wal}"),
        "wal.segment_bytes=4MiB".into(),
        format!("databases.policy={CACHE}=allkeys-lru,{QUEUE}=noeviction"),
        format!("databases.max_memory={CACHE}=4MiB,{QUEUE}=4MiB"),
    ];
    let machines = Arc::new(Machines::new(*nodes, settings)?);
    let (binary, memory) = (binary.clone(), "256MiB".into());
    let setup = Setup { binary, nodes: (*nodes).into(), netns: false, memory, keep: false };
    let mut nemesis = Nemesis::new(Nodes::start_with(&setup, Some(machines.clone()))?, machines);
    let workload = Workload::default();
    let result = record(options, &mut nemesis, &workload).and_then(|()| check(&nemesis, &workload));
    if !matches!(result, Ok(true)) {
        eprintln!("logs and failed histories are in {}", nemesis.nodes.keep().display());
    }
    result
}

fn record(options: &Options, nemesis: &mut Nemesis, workload: &Workload) -> Done {
    let hurry = || nemesis.operate("config set resync_rate=0 moves_max=64").then_some(());
    clock::eventually(WELL_NS_MAX, hurry).ok_or("cannot change the settings")?;
    let hosts = |it: &Nemesis| it.members.iter().map(|id| it.nodes.clients(*id).ip()).collect();
    workload.lock().hosts = hosts(nemesis);
    let faults = if options.faults.is_empty() { Fault::value_variants() } else { &options.faults };
    Value::fillers().try_for_each(|value| value.write(nemesis.nodes.clients(1).ip()))?;
    let until = now_ns() + options.seconds * SECOND;
    std::thread::scope(|scope| {
        for number in 0..CLIENTS as usize {
            scope.spawn(move || workload.run_client(number, CLIENTS * SECOND / options.rate));
        }
        clock::wait(SECOND);
        let mut rounds =
            faults.iter().cycle().take(options.rounds).take_while(|_| now_ns() < until);
        let done = rounds.try_for_each(|fault| {
            if options.resize {
                nemesis.resize()?;
                workload.lock().hosts = hosts(nemesis);
            }
            if options.status {
                return nemesis.status_round(*fault);
            }
            if options.together {
                return nemesis.round(faults);
            }
            let other = fastrand::choice(faults).filter(|it| *it != fault && fastrand::bool());
            nemesis.round(&[fault].into_iter().chain(other).copied().collect::<Vec<_>>())
        });
        workload.lock().hosts.clear();
        done
    })?;
    Value::fillers().try_for_each(|value| nemesis.check_value(&value))?;
    Ok(workload.read_all(nemesis.nodes.clients(1).ip())?)
}

fn check(nemesis: &Nemesis, workload: &Workload) -> Result<bool, Box<dyn Error>> {
    let (state, mut outages) = (workload.lock(), nemesis.outages_ns.clone());
    println!(
        "{} s; faults: {:?}\noperations: {:?}",
        now_ns() / SECOND,
        nemesis.events,
        state.outcomes
    );
    outages.sort_unstable();
    if !outages.is_empty() {
        let [median, p90, max] = [50.0, 90.0, 100.0].map(|rank| ms(percentile(&outages, rank)));
        println!("writable after a kill: median {median} ms, p90 {p90} ms, longest {max} ms");
    }
    let (mut illegal, mut unknown) = (0, 0);
    for (index, object) in state.objects.iter().enumerate() {
        match check_operations_timeout(&object.history, CHECK_TIME_MAX) {
            CheckResult::Ok => continue,
            CheckResult::Illegal => illegal += 1,
            CheckResult::Unknown => unknown += 1,
        }
        if illegal + unknown <= TOLD_MAX {
            let lines: Vec<_> = object.history.iter().map(|it| format!("{it:?}\n")).collect();
            std::fs::write(
                nemesis.nodes.path().join(format!("{:?}-{index}", object.kind)),
                lines.concat(),
            )?;
        }
    }
    println!("{} objects: {illegal} not linearizable, {unknown} undecided", state.objects.len());
    println!("{} large values lost", nemesis.lost_values);
    let is_correct = illegal == 0 && nemesis.lost_values == 0 && nemesis.status_violations == 0;
    if is_correct && unknown > 0 {
        return Err("the checker ran out of time".into());
    }
    Ok(is_correct)
}
