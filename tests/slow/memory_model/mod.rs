//! A seeded model test of nodes at their memory limit. It writes all types, in sizes up to a third
//! of a node, with commands, transactions and scripts, under every policy, with restarts, failovers
//! and moves. It asserts that
//!
//! - no unit is half applied,
//! - each eviction and refusal is reported with a cause that the model confirms,
//! - nothing is evicted or refused for the limit below 90 % of it,
//! - overhead takes at most a quarter of the limit,
//! - no unit is refused if eviction could make space for it, and
//! - primaries and replicas have exactly the model's data, except for what the policy may evict.
//!
//! A node cannot evict its replicas, so if they fill it, any policy may refuse a large write. If
//! most of them are huge keys, their primaries evict some of those instead.
//!
//! `CRABCACHE_SEED` selects the units, the order of the policies and the faults. Timing and the
//! cluster's hash seed differ between runs, so a failure may take several runs to repeat.
//! `CRABCACHE_ROUNDS=10` runs ten times as many units under each policy.

mod checker;
mod data;
mod report;
mod servers;
mod unit;
mod workload;

use checker::{Checker, Outcome};
use crabcache::limits::LAG_HEARD_MS_MAX;
use crabcache_common::clock::boot_millis;
use servers::{Port, Servers};
use testkit::replies::Reply;
use testkit::{Rng, eventually, seed, variable};
use unit::{Form, Unit};
use workload::Workload;

const LIMIT: u64 = 32 << 20;
const POLICIES: [&str; 9] = [
    "allkeys-tinylfu",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];
/// Units under each policy, on one node and in a cluster.
const UNITS: [usize; 2] = [200, 80];
/// Units before the first policy.
const FIRST_UNITS: usize = 400;
const UNITS_PER_FAULT: usize = 50;
/// The most filler units that bring a node back to its limit.
const FILLERS_MAX: usize = 2000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// SIGTERM, and a start from disk.
    Restart,
    /// SIGKILL while a unit is in flight, and a start from disk.
    Crash,
    /// Like a crash, but the node stays down until its replicas have taken over.
    Failover,
    /// `cluster move`.
    Move,
}

struct Run {
    checker: Checker,
    workload: Workload,
    random: Rng,
    count: u16,
}

impl Run {
    fn new(count: u16) -> Run {
        println!("CRABCACHE_SEED={}", seed());
        let checker = Checker::new(Servers::start(count));
        Run { checker, workload: Workload::new(seed()), random: Rng::with_seed(!seed()), count }
    }

    fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        for last in 1..items.len() {
            items.swap(last, self.random.usize(..=last));
        }
        items
    }

    fn run_units(&mut self, count: usize) {
        for _ in 0..count {
            let unit = self.workload.next(&self.checker.data);
            let nodes = self.checker.servers.connected();
            let node = nodes[self.random.usize(..nodes.len())];
            let port = match self.random.bool() || self.checker.is_disrupted {
                true => Port::Forwarding(node),
                false => Port::Direct(self.checker.servers.holders(unit.keys()[0])[0]),
            };
            self.checker.run(&unit, port);
        }
    }

    /// Adds small keys until a node evicts or refuses.
    fn fill(&mut self) {
        let pressure = |checker: &Checker| checker.counts.evictions + checker.counts.refused;
        let before = pressure(&self.checker);
        let is_full = (0..FILLERS_MAX).any(|_| {
            let unit = self.workload.filler();
            let primary = self.checker.servers.holders(unit.keys()[0])[0];
            self.checker.run(&unit, Port::Direct(primary));
            pressure(&self.checker) > before
        });
        assert!(is_full, "no node reaches its limit");
    }

    /// New keys for a slot with this primary and this replica.
    fn filler_for(&mut self, holders: [u16; 2]) -> Unit {
        let mut units = std::iter::repeat_with(|| self.workload.filler()).take(FILLERS_MAX);
        let unit = units.find(|unit| self.checker.servers.holders(unit.keys()[0]) == holders);
        unit.expect("a slot on these nodes")
    }

    /// Adds keys with this primary and this replica until the replica's node uses `bytes`.
    fn fill_replica(&mut self, [primary, replica]: [u16; 2], bytes: u64) {
        let is_reached = (0..FILLERS_MAX).any(|_| {
            let unit = self.filler_for([primary, replica]);
            self.checker.run(&unit, Port::Direct(primary));
            self.checker.servers.report(replica).usage.bytes >= bytes
        });
        assert!(is_reached, "node {replica} never uses {bytes} bytes");
    }

    fn inject(&mut self, fault: Fault) {
        let node = 1 + self.random.u16(..self.count);
        println!("{fault:?}");
        self.checker.begin_disruption();
        match fault {
            Fault::Restart => {
                self.checker.stop_node(node);
                if self.count > 1 {
                    self.run_units(UNITS_PER_FAULT);
                }
                self.checker.servers.nodes.ended(node);
                self.checker.forget_node(node);
                self.start(node);
            }
            Fault::Crash => {
                let (node, unit) = self.kill_during_unit();
                self.start(node);
                self.checker.check_effect(&unit, Outcome::Unknown, Port::Forwarding(node));
            }
            Fault::Failover => {
                let (node, unit) = self.kill_during_unit();
                self.checker.servers.await_failover(node);
                self.checker.check_effect(&unit, Outcome::Unknown, self.checker.servers.any_port());
                self.run_units(UNITS_PER_FAULT);
                self.start(node);
            }
            Fault::Move => {
                let first = 1024 * self.random.u64(..16);
                let (slots, to) = (format!("{first}-{}", first + 1023), node.to_string());
                self.checker.servers.nodes.operate(1, &["move", &slots, "--to", &to, "--no-wait"]);
            }
        }
        self.run_units(UNITS_PER_FAULT);
        if matches!(fault, Fault::Move) {
            eventually("a move that has ended or stopped", || {
                if self.lacks_memory_for_replicas() {
                    self.checker.allow_eviction();
                }
                (1..=self.count).all(|node| self.checker.servers.nodes.is_well(node))
            });
        }
        self.checker.servers.nodes.until_well();
        self.checker.audit();
        self.checker.is_disrupted = false;
    }

    fn lacks_memory_for_replicas(&self) -> bool {
        let status = self.checker.servers.nodes.status(1).unwrap_or_default();
        let mut findings = status["findings"].as_array().into_iter().flatten();
        findings.any(|finding| finding["code"] == "replicas_do_not_fit")
    }

    /// Sends a script or transaction to its primary and kills that node. All earlier writes are
    /// replicated or on disk.
    fn kill_during_unit(&mut self) -> (u16, Unit) {
        let servers = &mut self.checker.servers;
        if self.count == 1 {
            let synced = servers.at(Port::Direct(1)).run(&["WAITAOF", "1", "0", "60000"]);
            assert_eq!(synced, Reply::Array(vec![Reply::Integer(1), Reply::Integer(0)]));
        }
        let mut units = std::iter::repeat_with(|| self.workload.next(&self.checker.data));
        let unit = units.find(|unit| unit.ops.len() > 1).expect("an endless sequence");
        let node = servers.holders(unit.keys()[0])[0];
        servers.at(Port::Direct(node)).send_all(&unit.commands());
        servers.nodes.kill(node);
        self.checker.forget_node(node);
        (node, unit)
    }

    fn start(&mut self, node: u16) {
        let checker = &mut self.checker;
        checker.servers.nodes.start_with_more(node, &[format!("memory.policy={}", checker.policy)]);
        eventually("a node that is ready", || {
            checker.watch_start(node);
            let nodes = &mut checker.servers.nodes;
            if !nodes.is_running(node) {
                let log = nodes.said(node);
                let last: Vec<&str> = log.lines().rev().take(5).collect();
                panic!("node {node} has ended; its last lines, the newest first: {last:#?}");
            }
            nodes.is(node, "--ready")
        });
        checker.servers.connect(node);
    }
}

/// Runs each policy on `count` nodes, with one of `faults` in turn.
fn check(count: u16, faults: &[Fault]) {
    let mut run = Run::new(count);
    let policies = run.shuffled(POLICIES.to_vec());
    let faults = run.shuffled(faults.iter().copied().cycle().take(policies.len()).collect());
    let rounds = variable("CRABCACHE_ROUNDS").map_or(1, |text| text.parse().expect("a number"));
    let units = rounds * UNITS[usize::from(count > 1)];
    // Collections get their share of the memory before any policy refuses them.
    run.run_units(FIRST_UNITS);
    for (policy, fault) in policies.into_iter().zip(faults) {
        println!("{policy}");
        run.checker.set_policy(policy);
        run.fill();
        run.run_units(units);
        run.fill();
        run.inject(fault);
        println!("{:?}, {} keys", run.checker.counts, run.checker.data.len());
    }
    println!("{:?}", run.checker.causes);
    let counts = run.checker.counts;
    assert!(counts.evictions > 0 && counts.refused > 0 && counts.applied > counts.refused);
}

#[test]
fn one_full_node_matches_the_model() {
    check(1, &[Fault::Restart, Fault::Crash]);
}

#[test]
fn a_full_cluster_matches_the_model() {
    check(3, &[Fault::Restart, Fault::Move, Fault::Failover, Fault::Crash]);
}

/// The groups do not divide evenly between three nodes, so one has slightly more memory per group.
#[test]
fn a_full_node_does_not_limit_a_primary_with_the_same_memory() {
    let mut run = Run::new(3);
    let mut nodes = [1, 2, 3];
    nodes.sort_by_key(|node| run.checker.servers.stored_slots(*node));
    let [primary, other, full] = nodes;
    run.checker.set_policy("noeviction");
    run.fill_replica([primary, full], LIMIT / 4 * 3);
    run.fill_replica([other, full], LIMIT);
    // Unlike a command, a transaction needs free memory even to overwrite values in place.
    let unit = Unit { form: Form::Transaction, ..run.filler_for([primary, other]) };
    let reported_ms = boot_millis() + LAG_HEARD_MS_MAX;
    eventually("time for the full node to report its memory", || {
        run.checker.run(&unit, Port::Forwarding(other));
        boot_millis() > reported_ms
    });
    assert_eq!(run.checker.counts.refused, 0);
}
