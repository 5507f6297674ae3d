//! Sends freshness probes to the primaries of this node's replicas while clients read them, and
//! answers the probes of other nodes. [`cluster::freshness`] describes the protocol.

use crate::dispatch::ClusterView;
use crate::limits::replica_reads::{
    PROBE_CALL_MS_MAX, PROBE_IDLE_MS, PROBE_INTERVAL_MS_MAX, PROBE_INTERVAL_MS_MIN,
    REPORTED_KEYS_MAX,
};
use crate::worker::Shared;
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::freshness::{Echo, PendingEchoes, Probe, Sent};
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::slot::{GROUPS_WITH_PINNED, Group};
use crabcache_common::clock;
use crabcache_control::peer::{Answer, Endpoint};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{MissedTickBehavior, interval};

const NANOS_PER_MS: u64 = 1_000_000;

/// Starts the prober on `runtime`, whose thread may wait for shards. Call it within the endpoint's
/// runtime.
pub(super) fn start(shared: Arc<Shared>, endpoint: Endpoint, runtime: &Handle) {
    let wire = Handle::current();
    runtime.spawn(async move {
        loop {
            shared.replicas.until_used().await;
            Prober::new(&shared, &endpoint, &wire).run().await;
        }
    });
}

/// Answers a call of [`CallKind::Freshness`].
pub(super) fn answer(shared: Arc<Shared>, body: Bytes) -> Answer {
    Box::pin(async move {
        let probe = Probe::decode(&body)?;
        let began = clock::monotonic_nanos();
        let view = shared.views.get()?;
        // A synchronous group can fail over as soon as its own lease has ended.
        let is_led = |group: &Group| {
            view.primary_of().contains(*group)
                && (!view.state().is_sync(*group) || shared.is_open(&view, *group, began))
        };
        let echoes = shared.engine.echoes(&probe.groups.iter().filter(is_led).collect());
        let reply = Echo::encode_all(&echoes, view.was_leased_since(began));
        shared.engine.count_reported_reads(&probe.reads);
        Some(reply.into())
    })
}

/// The state of probing, from the first read of a replica until clients have stopped reading.
struct Prober<'a> {
    shared: &'a Shared,
    endpoint: &'a Endpoint,
    /// The endpoint's runtime, on which calls must run.
    wire: &'a Handle,
    calls: FuturesUnordered<BoxFuture<'static, (NodeId, Sent, Vec<Echo>)>>,
    /// The primaries that have yet to answer a call.
    awaited: BTreeSet<NodeId>,
    /// When each group was probed last, by its number.
    probed_nanos: Vec<Option<u64>>,
    pending: PendingEchoes,
    /// The groups whose primaries need reports of reads.
    tracked: GroupSet,
    /// The next probe of each primary, if it has reads to report.
    reports: BTreeMap<NodeId, Probe>,
}

impl<'a> Prober<'a> {
    fn new(shared: &'a Shared, endpoint: &'a Endpoint, wire: &'a Handle) -> Prober<'a> {
        Prober {
            shared,
            endpoint,
            wire,
            calls: FuturesUnordered::new(),
            awaited: BTreeSet::new(),
            probed_nanos: vec![None; usize::from(GROUPS_WITH_PINNED)],
            pending: PendingEchoes::default(),
            tracked: GroupSet::default(),
            reports: BTreeMap::new(),
        }
    }

    async fn run(mut self) {
        let mut ticks = interval(Duration::from_millis(PROBE_INTERVAL_MS_MIN));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut used_nanos, mut all_probed_nanos) = (clock::monotonic_nanos(), None);
        loop {
            tokio::select! {
                Some((node, sent, echoes)) = self.calls.next() => self.receive(node, sent, &echoes),
                _ = ticks.tick() => {
                    let (Some(view), now) = (self.shared.views.get(), clock::monotonic_nanos())
                    else {
                        break;
                    };
                    if all_probed_nanos.is_none_or(|at| now >= at + self.interval_nanos()) {
                        all_probed_nanos = Some(now);
                        if self.shared.replicas.take_use() {
                            used_nanos = now;
                        } else if now > used_nanos + PROBE_IDLE_MS * NANOS_PER_MS {
                            break;
                        }
                        self.collect_reads(&view);
                    }
                    self.send_probes(&view, all_probed_nanos.unwrap_or(now), now);
                }
            }
            self.confirm();
        }
        self.shared.engine.take_replica_reads(&GroupSet::default(), 0);
    }

    fn interval_nanos(&self) -> u64 {
        let longest = PROBE_INTERVAL_MS_MAX * NANOS_PER_MS;
        match self.shared.status.replica_staleness_nanos() {
            0 => longest,
            bound => longest.min(bound / 4),
        }
    }

    /// Adds the reads since the last call to the next probes.
    fn collect_reads(&mut self, view: &ClusterView) {
        let replicas = view.keeps().difference(view.primary_of());
        self.pending.retain(&replicas);
        self.tracked = self.tracked.intersection(&replicas);
        self.reports.retain(|node, _| view.is_up(*node));
        for reads in self.shared.engine.take_replica_reads(&self.tracked, REPORTED_KEYS_MAX) {
            let primary = view.topology().owner(reads.group).filter(|node| *node != view.me());
            let Some(primary) = primary else { continue };
            let report = &mut self.reports.entry(primary).or_default().reads;
            if report.len() < REPORTED_KEYS_MAX {
                report.push(reads);
            }
        }
    }

    /// Probes the groups that have not been probed since `due_nanos`, or since a read wanted them.
    fn send_probes(&mut self, view: &ClusterView, due_nanos: u64, now_nanos: u64) {
        let mut probes: BTreeMap<NodeId, GroupSet> = BTreeMap::new();
        for group in view.keeps().difference(view.primary_of()).iter() {
            let probed = &mut self.probed_nanos[usize::from(group.number())];
            let due = due_nanos.max(self.shared.replicas.wanted_since(group).unwrap_or(0));
            if probed.is_none_or(|at| at < due)
                && let Some(primary) = view.topology().owner(group)
                && !self.awaited.contains(&primary)
            {
                *probed = Some(now_nanos);
                probes.entry(primary).or_default().insert(group);
            }
        }
        if probes.is_empty() {
            return;
        }
        let sent = self.shared.replicas.begin_round(now_nanos);
        for (node, groups) in probes {
            let body = Probe { groups, ..self.reports.remove(&node).unwrap_or_default() }.encode();
            let (endpoint, time) =
                (self.endpoint.clone(), Duration::from_millis(PROBE_CALL_MS_MAX));
            let call = self.wire.spawn(async move {
                let reply = endpoint.call(node, CallKind::Freshness.number(), body.into(), time);
                Echo::decode_all(&reply.await.ok()?)
            });
            self.awaited.insert(node);
            // A probe that fails confirms nothing, and the next one follows.
            let echoes = async move { (node, sent, call.await.ok().flatten().unwrap_or_default()) };
            self.calls.push(Box::pin(echoes));
        }
    }

    fn receive(&mut self, node: NodeId, sent: Sent, echoes: &[Echo]) {
        self.awaited.remove(&node);
        for echo in echoes {
            self.pending.add(sent, echo);
            match echo.tracks_accesses {
                true => self.tracked.insert(echo.group),
                false => self.tracked.remove(echo.group),
            }
        }
    }

    /// Publishes the echoes that the replicas have reached.
    fn confirm(&mut self) {
        for (group, applied) in self.shared.engine.replica_positions(&self.pending.groups()) {
            if let Some(sent) = self.pending.confirm(group, applied) {
                self.shared.replicas.confirm(group, sent);
            }
        }
    }
}
