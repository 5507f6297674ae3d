//! Compares the cluster's status with what clients experience. Once a client has failed for ten
//! seconds, every node that replies must report a critical finding about its database or a node.

use crate::Failure;
use crate::clock::{self, MS, now_ns};
use crate::limits::{ASK_MS_MAX, HEALING_NS_MAX, POLL_NS, STATUS_POLL_NS, UNREPORTED_NS_MAX};
use crate::nodes::Nodes;
use crate::reply::Reply;
use crate::status::{Asker, Status};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

/// A client that writes to one database through one node. It repeats a write until it succeeds.
#[derive(Debug, Default)]
struct Writer {
    node: u64,
    database: u8,
    /// When the current write was first sent.
    since_ns: AtomicU64,
    longest_ns: AtomicU64,
    /// How often a status was compared with this client's failure, and the first wrong one.
    checks: AtomicU64,
    violation: OnceLock<String>,
}

#[derive(Debug, Default)]
struct Shared {
    writers: Vec<Writer>,
    victim: u64,
    is_healed: AtomicBool,
    is_over: AtomicBool,
}

/// Writes to the cluster and checks its status in the background.
#[derive(Debug)]
pub struct Watch {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

/// What a [`Watch`] has observed.
#[derive(Debug)]
pub struct Report {
    /// How often a status was compared with a lasting failure.
    pub checks: u64,
    /// The failures that a status did not report.
    pub violations: Vec<String>,
    /// The longest time that a write took, with its retries, through a node other than the victim.
    pub outage_ns: u64,
}

impl Watch {
    /// Starts a client for each database on the forwarding port of each node.
    pub fn start(ports: &BTreeMap<u64, SocketAddr>, databases: &[u8], victim: u64) -> Watch {
        let writer = |node, database| Writer {
            node,
            database,
            since_ns: now_ns().into(),
            ..Writer::default()
        };
        let writers = ports.keys().flat_map(|id| databases.iter().map(|it| writer(*id, *it)));
        let shared = Arc::new(Shared { writers: writers.collect(), victim, ..Shared::default() });
        let mut threads = Vec::new();
        for (index, writer) in shared.writers.iter().enumerate() {
            let (shared, port) = (shared.clone(), ports[&writer.node]);
            threads.push(thread::spawn(move || shared.writers[index].run(port, &shared.is_over)));
        }
        for (&node, &port) in ports {
            let shared = shared.clone();
            threads.push(thread::spawn(move || shared.check_status(node, port)));
        }
        Watch { shared, threads }
    }

    /// How often a status has been compared with a lasting failure so far.
    pub fn checks(&self) -> u64 {
        self.shared.writers.iter().map(|writer| writer.checks.load(Relaxed)).sum()
    }

    /// Stops the clients.
    pub fn finish(mut self) -> Result<Report, Failure> {
        self.shared.is_over.store(true, Relaxed);
        self.threads.drain(..).try_for_each(JoinHandle::join).map_err(|_| "a client panicked")?;
        let Shared { writers, victim, .. } = &*self.shared;
        let elsewhere = writers.iter().filter(|writer| writer.node != *victim);
        Ok(Report {
            checks: self.checks(),
            violations: writers.iter().filter_map(|it| it.violation.get().cloned()).collect(),
            outage_ns: elsewhere.map(|writer| writer.longest_ns.load(Relaxed)).max().unwrap_or(0),
        })
    }

    /// Like [`Watch::finish`], but first gives `cluster status` a minute to succeed on every node.
    /// Call it when the fault has just ended.
    pub fn finish_when_healthy(self, nodes: &Nodes) -> Result<Report, Failure> {
        self.shared.is_healed.store(true, Relaxed);
        let until = now_ns() + HEALING_NS_MAX;
        let is_unhealthy = |id: &u64| {
            let address = nodes.clients(*id).to_string();
            nodes.tool(&["cluster", "status", "--address", &address]).is_err()
        };
        let violation = loop {
            clock::wait(STATUS_POLL_NS);
            let Some(id) = nodes.ids().into_iter().find(is_unhealthy) else { break None };
            if now_ns() >= until {
                let found = Status::of(nodes.clients(id)).map(|status| status.critical_titles());
                break Some(format!("a minute after the fault, node {id} reports {found:?}"));
            }
        };
        let mut report = self.finish()?;
        report.violations.extend(violation);
        Ok(report)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Relaxed);
    }
}

impl Shared {
    fn check_status(&self, asked: u64, port: SocketAddr) {
        while !self.is_over.load(Relaxed) {
            clock::wait(STATUS_POLL_NS);
            let asked_ns = now_ns();
            let fails = |it: &&Writer| it.since_ns.load(Relaxed) + UNREPORTED_NS_MAX <= asked_ns;
            if !self.writers.iter().any(|writer| fails(&writer)) {
                continue;
            }
            let Ok(status) = Status::of(port) else { continue };
            // The failure may have ended just before the status was taken.
            clock::wait(STATUS_POLL_NS);
            for writer in self.writers.iter().filter(fails) {
                let Writer { node, database, .. } = *writer;
                writer.checks.fetch_add(1, Relaxed);
                let found = status.critical_titles();
                // A node that returns counts as up a moment before it serves its clients.
                let is_reported = status.blames(database, &[node, self.victim])
                    || self.is_healed.load(Relaxed) && !found.is_empty();
                if !is_reported && !self.is_over.load(Relaxed) {
                    let _ = writer.violation.set(format!(
                        "database {database} fails on node {node}; node {asked} reports {found:?}"
                    ));
                }
            }
        }
    }
}

impl Writer {
    fn run(&self, port: SocketAddr, is_over: &AtomicBool) {
        let mut connection = None;
        while !is_over.load(Relaxed) {
            connection = connection.or_else(|| select(port, self.database));
            // Each write adds a key, because a full database may still overwrite one.
            let words = ["SET", &format!("watch:{}", self.since_ns.load(Relaxed)), "v"];
            let reply = connection.as_mut().and_then(|it: &mut Asker| it.ask(&words).ok());
            self.longest_ns.fetch_max(now_ns() - self.since_ns.load(Relaxed), Relaxed);
            match reply {
                None => connection = None,
                Some(Reply::Error(_)) => {}
                Some(_) => self.since_ns.store(now_ns(), Relaxed),
            }
            clock::wait(POLL_NS);
        }
    }
}

/// Connects to a forwarding port and selects a database.
pub fn select(port: SocketAddr, database: u8) -> Option<Asker> {
    let mut connection = Asker::connect(port, ASK_MS_MAX).ok()?;
    let reply = connection.ask(&["SELECT", &database.to_string()]).ok()?;
    (reply.text() == Some("OK")).then_some(connection)
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (checks, ms) = (self.checks, self.outage_ns / MS);
        write!(f, "{checks} status checks; writes through other nodes took up to {ms} ms")?;
        self.violations.iter().try_for_each(|violation| write!(f, "\nVIOLATION: {violation}"))
    }
}
