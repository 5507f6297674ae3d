//! What nodes report about faults that their heartbeats do not show. The reports are datagrams of
//! the control plane, so they need neither the data port nor a disk.

use super::reachability::CONFIRM_HEARTBEATS;
use crate::control::ControlState;
use crate::node::{Member, NodeId};
use crate::time::Millis;
use std::collections::BTreeMap;

/// The heartbeats between two reports of an impaired node.
const REPEAT_HEARTBEATS: u64 = 2;
/// A report expires if it is not repeated for this many heartbeats.
const EXPIRY_HEARTBEATS: u64 = 30;
/// See [`Impairment::keeps_failing`].
const FAILING_HEARTBEATS: u64 = 2 * CONFIRM_HEARTBEATS;
/// Shorter heartbeats count as this long, because they do not speed up disks or reconnections.
const HEARTBEAT_MS_MIN: u64 = 100;

/// Why a running node cannot serve its groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A call to the disk has exceeded `wal.stall_timeout`.
    DiskStalled,
    /// Writes to the log fail, for example because the disk is full.
    LogFailing,
    /// The node has no working data link to any other node.
    DataPortCut,
}

impl Fault {
    /// Describes the fault for operators, as a clause about the node.
    pub fn description(self) -> &'static str {
        match self {
            Fault::DiskStalled => "its disk does not respond",
            Fault::LogFailing => "its WAL cannot be written",
            Fault::DataPortCut => "its data port is unreachable",
        }
    }
}

/// Whether a running node is fit to be a primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fitness {
    /// The node has no fault.
    #[default]
    Fit,
    /// The node still requests its lease: the fault is new, or the others cannot take over.
    Faulty(Fault),
    /// The node has given up its lease, so it counts as down and its groups fail over.
    Withdrawn(Fault),
    /// The node works again and holds replicas, but does not get its groups back yet.
    Recovering,
}

impl Fitness {
    /// The node's present fault.
    pub fn fault(self) -> Option<Fault> {
        match self {
            Fitness::Faulty(fault) | Fitness::Withdrawn(fault) => Some(fault),
            Fitness::Fit | Fitness::Recovering => None,
        }
    }

    /// Whether the node has given up its lease.
    pub fn is_withdrawn(self) -> bool {
        matches!(self, Fitness::Withdrawn(_))
    }
}

/// A node's report about itself. The default means that nothing is wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Impairment {
    /// Whether the node is fit to be a primary.
    pub fitness: Fitness,
    /// The nodes that are up but to which the data link is broken, and for how many milliseconds
    /// that has been known.
    pub broken_links: Vec<(NodeId, u64)>,
    /// Whether its log has been failing for so long that it would have withdrawn if it could. This
    /// is not sent; [`ImpairmentReports::current`] sets it.
    pub keeps_failing: bool,
}

/// The reports of the nodes on which something is wrong.
pub type Impairments = BTreeMap<NodeId, Impairment>;

/// This node's report, and the latest one of each other node.
#[derive(Clone, Debug, Default)]
pub struct ImpairmentReports {
    /// This node's report.
    pub own: Impairment,
    sent: (Impairment, Millis),
    received: BTreeMap<NodeId, (Member, Impairment, Millis)>,
    failing_since: BTreeMap<NodeId, Millis>,
}

impl ImpairmentReports {
    /// Returns this node's report if it should be sent now. A healthy node sends none.
    pub fn poll(&mut self, state: &ControlState, now: Millis) -> Option<Impairment> {
        let (last, sent_at) = &self.sent;
        let is_quiet = self.own == Impairment::default() && *last == self.own;
        let is_due = last.fitness != self.own.fitness
            || now.since(*sent_at) >= REPEAT_HEARTBEATS * heartbeat_ms(state);
        (is_due && !is_quiet).then(|| {
            self.sent = (self.own.clone(), now);
            self.own.clone()
        })
    }

    /// Stores the report of another node.
    pub fn receive(&mut self, from: Member, report: Impairment, now: Millis) {
        self.received.insert(from.node, (from, report, now));
    }

    /// Drops outdated reports and returns the others, including that of the node `me`.
    pub fn current(&mut self, me: NodeId, state: &ControlState, now: Millis) -> Impairments {
        self.received.retain(|node, (from, _, at)| {
            now.since(*at) < EXPIRY_HEARTBEATS * heartbeat_ms(state)
                && state.member(*node).is_some_and(|known| known.incarnation <= from.incarnation)
        });
        let others = self.received.iter().map(|(node, (_, report, _))| (*node, report));
        let impaired = others.chain([(me, &self.own)]).filter(|it| *it.1 != Impairment::default());
        let before = std::mem::take(&mut self.failing_since);
        let aged = impaired.map(|(node, report)| {
            let since = (report.fitness.fault() == Some(Fault::LogFailing))
                .then(|| before.get(&node).copied().unwrap_or(now));
            self.failing_since.extend(since.map(|since| (node, since)));
            let keeps_failing =
                since.is_some_and(|at| now.since(at) >= FAILING_HEARTBEATS * heartbeat_ms(state));
            (node, Impairment { keeps_failing, ..report.clone() })
        });
        aged.collect()
    }
}

/// The unit of all times that concern impaired nodes.
pub(super) fn heartbeat_ms(state: &ControlState) -> u64 {
    u64::from(state.settings.heartbeat_ms).max(HEARTBEAT_MS_MIN)
}
