//! Injects faults, and adds and removes nodes meanwhile.

use crate::flood::{self, Flood};
use crate::large::{self, Value};
use crate::machines::{Machines, set_disk_full};
use crate::model::Call;
use crate::workload::{Client, Outcome, PORT_STANDALONE};
use jepsen::clock::{self, MS, SECOND, now_ns};
use jepsen::health::Watch;
use jepsen::limits::{CHECKED_FAULT_NS, WELL_NS_MAX};
use jepsen::nodes::{self, Nodes, PORT_DATA, PORT_FORWARD};
use jepsen::relay::{Conditions, NODES_MAX};
use jepsen::status::{Status, stored_keys};
use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

pub type Done = Result<(), Box<dyn Error>>;

/// Enough keys that every node leads some of them.
const PROBED_KEYS: u32 = 16;
/// With several, one large record is still unsent when the next one needs its space.
const LARGE_WRITERS: usize = 4;
const STANDALONE_DATABASE: u8 = 16;
/// Longest time without writes when the disk or the data port of one node fails.
const OUTAGE_NS_MAX: u64 = 10 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// SIGKILL for one node.
    Kill,
    /// SIGKILL for all nodes; needs --wal sync.
    KillAll,
    /// SIGTERM for one node.
    Restart,
    /// SIGSTOP for one node.
    Pause,
    /// One node cannot send to, or receive from, some others.
    OneWay,
    /// A minority is cut off from the majority.
    Partition,
    /// Datagrams are delayed, and some are lost.
    Delay,
    /// One wall clock jumps by up to ten minutes.
    Clock,
    /// One node cannot write files.
    FullDisk,
    /// Each sync of one node takes up to half a second.
    SlowDisk,
    /// The syncs of one node, and sometimes its writes, do not return.
    HungDisk,
    /// A script writes and then runs for four seconds.
    LongScript,
    /// Four clients each write a value that is larger than the replication buffers.
    LargeValue,
    /// SIGKILL for one node, which returns with an empty data directory.
    LostDisk,
    /// Nothing reaches the data port of one node.
    CutDataPort,
    /// Two nodes cannot reach each other's data ports.
    CutDataLink,
    /// One node and half of the others cannot reach each other.
    PartialPartition,
    /// Most datagrams to and from the data port of one node are lost.
    LossyDataPort,
    /// The links carry at most 8 Mbit/s, and a client floods a cache.
    SlowLink,
    /// A client fills a database that cannot evict.
    FullDatabase,
}

impl Fault {
    fn duration_ms_max(self) -> u64 {
        match self {
            // Long enough for the node to give up its groups.
            Fault::HungDisk => 10_000,
            Fault::CutDataPort | Fault::PartialPartition | Fault::LossyDataPort => 7000,
            Fault::SlowDisk | Fault::LongScript => 4000,
            _ => 2000,
        }
    }
}

pub struct Nemesis {
    pub nodes: Nodes,
    machines: Arc<Machines>,
    pub members: Vec<u64>,
    leaving: Option<u64>,
    next_id: u64,
    /// How often each event has happened.
    pub events: BTreeMap<String, u64>,
    /// For each single kill, the time until all probed keys took writes again.
    pub outages_ns: Vec<u64>,
    /// The large values of this round, and whether their writes were acknowledged.
    large_writes: Vec<JoinHandle<(Value, bool)>>,
    /// How many acknowledged large values were missing or wrong.
    pub lost_values: usize,
    floods: Vec<Flood>,
    /// How often the status was wrong, or a failover too slow.
    pub status_violations: usize,
}

impl Nemesis {
    pub fn new(nodes: Nodes, machines: Arc<Machines>) -> Nemesis {
        let (members, (leaving, events, outages_ns)) = (nodes.ids(), Default::default());
        let next_id = members.len() as u64 + 1;
        Nemesis {
            nodes,
            machines,
            members,
            leaving,
            next_id,
            events,
            outages_ns,
            large_writes: Vec::new(),
            lost_values: 0,
            floods: Vec::new(),
            status_violations: 0,
        }
    }

    fn count(&mut self, event: String, node: u64) {
        eprintln!("{:>8} ms  {event}, node {node} of {:?}", now_ns() / MS, self.members);
        *self.events.entry(event).or_default() += 1;
    }

    /// Runs `crabcache cluster` against the first node, and returns whether it succeeded.
    pub fn operate(&self, line: &str) -> bool {
        let line = format!("cluster {line} --address {}", self.nodes.clients(1));
        self.nodes.tool(&line.split(' ').collect::<Vec<_>>()).is_ok()
    }

    /// Injects these faults one after another, ends them together, and waits for the recovery.
    pub fn round(&mut self, faults: &[Fault]) -> Done {
        if faults.contains(&Fault::FullDisk) || faults.contains(&Fault::LostDisk) {
            self.until_started()?;
        }
        // A large value is most at risk when its primary fails.
        let preferred =
            faults.contains(&Fault::LargeValue).then(|| self.large_primary()).transpose()?;
        let replicas = preferred.map(|primary| self.key_counts(primary)).unwrap_or_default();
        for fault in faults {
            let began = now_ns();
            self.inject(*fault, preferred)?;
            if faults == [Fault::Kill] {
                self.probe()?;
                self.outages_ns.push(now_ns() - began);
            }
            let until = began + fastrand::u64(100..fault.duration_ms_max()) * MS;
            match fault {
                Fault::LargeValue => self.until_written(until, &replicas),
                _ => clock::wait_until(until),
            }
        }
        self.heal()?;
        self.check_recovery()
    }

    /// Injects one long fault at the primary of the pinned databases, and checks `cluster status`.
    pub fn status_round(&mut self, fault: Fault) -> Done {
        self.nodes.well()?;
        flood::empty(self.nodes.forward(1), flood::QUEUE)?;
        let (victim, databases) = (self.large_primary()?, [0, flood::QUEUE, STANDALONE_DATABASE]);
        let watch = Watch::start(&self.nodes.forward_ports(), &databases, victim);
        self.inject(fault, Some(victim))?;
        clock::wait(CHECKED_FAULT_NS);
        self.heal()?;
        let healed = now_ns();
        let mut report = watch.finish_when_healthy(&self.nodes)?;
        let must_fail_over =
            [Fault::HungDisk, Fault::FullDisk, Fault::CutDataPort, Fault::LossyDataPort]
                .contains(&fault);
        if must_fail_over && report.outage_ns > OUTAGE_NS_MAX {
            report.violations.push("the failover took more than 10 s".into());
        }
        println!("{fault:?}: recovery {} s; {report}", (now_ns() - healed) / SECOND);
        self.status_violations += report.violations.len();
        self.check_recovery()
    }

    /// Ends all faults.
    fn heal(&mut self) -> Done {
        *self.machines.relay.conditions() = Conditions::default();
        for id in self.members.clone() {
            self.machines.shift_clock(id, 0)?;
            self.machines.delay_disk(id, 0, 0)?;
            match self.nodes.pid(id) {
                Some(pid) => {
                    self.nodes.mend_node(id, nodes::Fault::Stop)?;
                    set_disk_full(pid, false)?;
                }
                None => self.nodes.launch(id)?,
            }
        }
        Ok(self.floods.drain(..).try_for_each(|flood| flood.end(self.nodes.forward(1)))?)
    }

    /// Waits until all groups have their replicas, and checks the large values of this round.
    fn check_recovery(&mut self) -> Done {
        self.until_replicated()?;
        for write in std::mem::take(&mut self.large_writes) {
            let (value, is_acknowledged) = write.join().map_err(|_| "a client has panicked")?;
            if is_acknowledged {
                self.check_value(&value)?;
            }
            value.delete(self.nodes.clients(1).ip())?;
        }
        clock::wait(fastrand::u64(200..800) * MS);
        Ok(self.nodes.check()?)
    }

    /// Counts an acknowledged value as lost unless the cluster has it.
    pub fn check_value(&mut self, value: &Value) -> Done {
        self.lost_values += usize::from(!value.is_intact(self.nodes.clients(1).ip())?);
        Ok(())
    }

    /// Waits until this time, and in most rounds until the large writes end. It returns at once
    /// if the replicas discard their copies, so that the next fault strikes the only one.
    fn until_written(&self, until: u64, replicas: &[(SocketAddr, u64)]) {
        let interrupts = fastrand::u8(..4) == 0;
        let have_ended = || interrupts || self.large_writes.iter().all(JoinHandle::is_finished);
        let is_over = || now_ns() >= until && have_ended() || large::have_discarded(replicas);
        clock::eventually(WELL_NS_MAX, || is_over().then_some(()));
    }

    /// The number of keys on each member but one.
    fn key_counts(&self, except: u64) -> Vec<(SocketAddr, u64)> {
        let others = self.members.iter().filter(|id| **id != except);
        let addresses = others.map(|id| self.nodes.clients(*id));
        addresses.filter_map(|address| Some((address, stored_keys(address)?))).collect()
    }

    /// The primary of the standalone port's database.
    fn large_primary(&self) -> Result<u64, &'static str> {
        let primary = || Status::of(self.nodes.clients(1)).ok()?.primary_of(STANDALONE_DATABASE);
        clock::eventually(WELL_NS_MAX, primary).ok_or("the standalone database has no primary")
    }

    fn inject(&mut self, fault: Fault, preferred: Option<u64>) -> Done {
        let mut running = self.nodes.ids();
        fastrand::shuffle(&mut running);
        running.sort_by_key(|id| Some(*id) != preferred);
        // A node without its disk needs another seed to find the cluster.
        if fault == Fault::LostDisk && !self.members.iter().any(|id| [2, 3].contains(id)) {
            running.retain(|id| *id != 1);
        }
        let Some(&victim) = running.first() else { return Ok(()) };
        self.count(format!("{fault:?}"), victim);
        let (port, host) = (self.nodes.forward(victim), self.nodes.clients(victim).ip());
        match fault {
            Fault::Kill => drop(self.nodes.break_node(victim, nodes::Fault::Kill)?),
            Fault::Pause => drop(self.nodes.break_node(victim, nodes::Fault::Stop)?),
            Fault::Restart => {
                self.nodes.mend_node(victim, nodes::Fault::Stop)?;
                self.nodes.stop(victim)?;
            }
            // Stopping them first makes them fail at nearly the same instant.
            Fault::KillAll => {
                for signal in [nodes::Fault::Stop, nodes::Fault::Kill] {
                    running
                        .iter()
                        .try_for_each(|id| self.nodes.break_node(*id, signal).map(drop))?;
                }
            }
            Fault::OneWay | Fault::Partition | Fault::PartialPartition => {
                self.machines.relay.conditions().cuts.extend(cut_links(fault, &running))
            }
            Fault::CutDataPort | Fault::CutDataLink => {
                self.machines.relay.conditions().data_cuts.extend(cut_links(fault, &running))
            }
            Fault::LossyDataPort => self.make_lossy(&running),
            Fault::Delay => {
                let mut conditions = self.machines.relay.conditions();
                (conditions.delay_ms, conditions.loss_percent) =
                    (fastrand::u64(5..200), fastrand::u8(..30));
            }
            Fault::SlowLink => {
                self.machines.relay.conditions().bytes_per_ms = fastrand::u64(20..1000);
                self.floods.push(Flood::start(port, flood::CACHE));
            }
            Fault::FullDatabase => self.floods.push(Flood::start(port, flood::QUEUE)),
            Fault::Clock => drop(self.machines.shift_clock(victim, fastrand::i64(-600..600))?),
            Fault::FullDisk => set_disk_full(self.nodes.pid(victim).ok_or("no process")?, true)?,
            Fault::SlowDisk => drop(self.machines.delay_disk(victim, fastrand::u32(20..500), 0)?),
            Fault::HungDisk => {
                let write_ms = if fastrand::bool() { u32::MAX } else { 0 };
                self.machines.delay_disk(victim, u32::MAX, write_ms)?;
            }
            Fault::LongScript => drop(thread::spawn(move || large::run_long_script(host))),
            Fault::LargeValue => {
                for _ in 0..LARGE_WRITERS {
                    let value = Value::large(fastrand::u64(..));
                    self.large_writes.push(thread::spawn(move || {
                        let is_acknowledged = value.try_write(host);
                        (value, is_acknowledged)
                    }));
                }
            }
            Fault::LostDisk => {
                self.nodes.break_node(victim, nodes::Fault::Kill)?;
                std::fs::remove_dir_all(self.nodes.path().join(format!("node-{victim}/data")))?;
            }
        }
        Ok(())
    }

    /// Makes the data links of the first node lose most datagrams.
    fn make_lossy(&self, nodes: &[u64]) {
        let address = |id| SocketAddr::new(self.nodes.clients(id).ip(), PORT_DATA);
        let (links, percent) = (cut_links(Fault::LossyDataPort, nodes), fastrand::u8(60..90));
        let losses = links.into_iter().map(|(from, to)| ((address(from), address(to)), percent));
        self.machines.relay.conditions().losses.extend(losses);
    }

    /// Waits until keys all over the cluster take writes.
    fn probe(&self) -> Done {
        let (mut client, host) = (Client::default(), self.nodes.clients(self.nodes.ids()[0]).ip());
        for key in 0..PROBED_KEYS {
            let address = (host, if key == 0 { PORT_STANDALONE } else { PORT_FORWARD }).into();
            let words = Call::Set(0).words(&format!("probe{key}"));
            let write = || matches!(client.send(address, &words), Outcome::Done(_)).then_some(());
            clock::eventually(WELL_NS_MAX, write).ok_or("no failover")?;
        }
        Ok(())
    }

    /// Waits for a node that was just added, so that it has created its files.
    fn until_started(&self) -> Done {
        let replies = |id: &u64| Status::of(self.nodes.clients(*id)).is_ok();
        let have_started = || self.members.iter().all(replies).then_some(());
        Ok(clock::eventually(WELL_NS_MAX, have_started).ok_or("a node does not start")?)
    }

    fn until_replicated(&self) -> Done {
        let status = |id: &u64| Status::of(self.nodes.clients(*id));
        let is_well = |it: Status| it.is_well(self.members.len()) && it.has_all_databases();
        let are_well = || {
            clock::wait(100 * MS);
            self.members.iter().all(|id| status(id).is_ok_and(is_well)).then_some(())
        };
        Ok(clock::eventually(WELL_NS_MAX, are_well)
            .ok_or_else(|| format!("no recovery: {:?}", status(&1)))?)
    }

    /// Takes the next step of growing and shrinking between three and five nodes. The groups move
    /// during the following faults. Node 1 stays, as a seed.
    pub fn resize(&mut self) -> Done {
        if let Some(id) = self.leaving {
            if self.operate(&format!("remove {id} --no-wait"))
                && self.operate(&format!("forget {id}"))
            {
                self.nodes.break_node(id, nodes::Fault::Kill)?;
                self.members.retain(|member| *member != id);
                self.leaving = None;
                self.count("Removed".into(), id);
            }
        } else if fastrand::u8(..4) > 0 || self.next_id >= NODES_MAX.into() {
            return Ok(());
        } else if self.members.len() < fastrand::usize(4..=5) {
            self.nodes.launch(self.next_id)?;
            self.members.push(self.next_id);
            self.count("Added".into(), self.next_id);
            self.next_id += 1;
        } else {
            self.leaving = fastrand::choice(&self.members[1..]).copied();
        }
        Ok(())
    }
}

/// The pairs of sender and receiver that a fault separates. The first node is the victim.
fn cut_links(fault: Fault, nodes: &[u64]) -> Vec<(u64, u64)> {
    let minority = if fault == Fault::Partition { ((nodes.len() - 1) / 2).max(1) } else { 1 };
    let (victims, others) = nodes.split_at(minority);
    let inbound = victims.iter().flat_map(|to| others.iter().map(move |from| (*from, *to)));
    let both_ways = |(from, to)| [(from, to), (to, from)];
    match fault {
        Fault::OneWay => {
            let direction = fastrand::usize(..2);
            inbound.take(fastrand::usize(1..5)).map(|link| both_ways(link)[direction]).collect()
        }
        Fault::CutDataPort => inbound.collect(),
        Fault::CutDataLink => inbound.take(1).flat_map(both_ways).collect(),
        Fault::PartialPartition => inbound.take(others.len() / 2).flat_map(both_ways).collect(),
        _ => inbound.flat_map(both_ways).collect(),
    }
}
