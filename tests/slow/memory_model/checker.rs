//! Runs units against the nodes and asserts that each result is one that the model allows.

use super::LIMIT;
use super::data::{Depth, Key, Keyspace, Kind, Observed, Value};
use super::report::{Causes, Report, added};
use super::servers::{Port, Servers};
use super::unit::Unit;
use crate::connection::{Info, is_oom, is_retryable};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use testkit::eventually;
use testkit::replies::Reply;

/// Below this, a node must neither evict nor refuse.
const FULL_BYTES: u64 = LIMIT / 10 * 9;
/// Number of samples in which the cause of an eviction may lie. A node repays an overdraft in the
/// background, and its replicas shrink when other nodes evict.
const RECENT_SAMPLES: usize = 3;
/// A primary evicts keys above a 64th of the limit for a node that their replicas have filled. The
/// elements of such a key have at least this size.
const HUGE_KEY_BYTES: u64 = LIMIT / 64 / 2;
/// Above this, a node tells the primaries of its replicas how much memory it has per group.
const SHORT_BYTES: u64 = LIMIT / 8 * 7;
/// Requests in flight may take this much beside the limit.
const REQUESTS_BYTES: u64 = 16 << 20;
/// The most copies of a value that a node holds in commands, replies, messages and working memory.
const REQUEST_COPIES_MAX: u64 = 4;
/// Under so small a limit, collections let overhead count up to this part of their size.
const SLACK_PART: u64 = 2;

/// What a client knows about a unit after its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied,
    NotApplied,
    Unknown,
}

/// What a run has exercised.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) applied: u64,
    pub(super) refused: u64,
    /// Evictions that the nodes have reported, …
    pub(super) evictions: u64,
    /// … and keys that were found missing.
    pub(super) missing: u64,
}

/// The most memory that a node can have needed between two samples.
#[derive(Clone, Copy, Debug)]
struct Demand {
    /// All of it, …
    bytes: u64,
    /// … and the part that the unit needed.
    working_bytes: u64,
}

impl Demand {
    /// Whether the unit's copies can exceed the allowance of requests, by enough to fill a node
    /// that evicts `evictable` bytes.
    fn is_full_with_requests(self, evictable: u64) -> bool {
        let excess = (REQUEST_COPIES_MAX * self.working_bytes).saturating_sub(REQUESTS_BYTES);
        excess > 0 && self.bytes + excess >= FULL_BYTES + evictable
    }
}

pub(super) struct Checker {
    pub(super) servers: Servers,
    /// The expected data. It includes evicted keys until they are found missing.
    pub(super) data: Keyspace,
    pub(super) policy: &'static str,
    pub(super) counts: Counts,
    /// Whether groups may be changing nodes, or lack a replica.
    pub(super) is_disrupted: bool,
    /// The evictions and refusals that the nodes have reported, by cause.
    pub(super) causes: Causes,
    /// A node that is handing over its groups, and may end at any moment.
    stopping: Option<u16>,
    /// The primary of each slot when the disruption began, unless that node has stopped since.
    /// Empty before the first disruption.
    steady_primaries: Vec<Option<u16>>,
    /// The last report of each node.
    reports: BTreeMap<u16, Report>,
    /// The demands of each node between its last few samples, beginning with the latest.
    demand: BTreeMap<u16, VecDeque<Demand>>,
}

impl Checker {
    pub(super) fn new(servers: Servers) -> Checker {
        Checker {
            servers,
            data: Keyspace::new(),
            policy: "allkeys-tinylfu",
            counts: Counts::default(),
            is_disrupted: false,
            causes: Causes::new(),
            stopping: None,
            steady_primaries: Vec::new(),
            reports: BTreeMap::new(),
            demand: BTreeMap::new(),
        }
    }

    pub(super) fn set_policy(&mut self, policy: &'static str) {
        // Finds all that the previous policy has evicted, before the next one begins.
        self.configure("noeviction");
        self.audit();
        self.configure(policy);
        self.policy = policy;
    }

    /// Lets the nodes evict, so that a move continues which has stopped for lack of memory.
    pub(super) fn allow_eviction(&mut self) {
        self.policy = "allkeys-lru";
        self.configure(self.policy);
    }

    fn configure(&mut self, policy: &str) {
        for node in self.servers.connected() {
            let command = ["CONFIG", "SET", "maxmemory-policy", policy];
            let reply = self.servers.at(Port::Direct(node)).run(&command);
            assert_eq!(reply, Reply::Simple("OK".into()));
        }
    }

    /// Notes that groups may change nodes from now on.
    pub(super) fn begin_disruption(&mut self) {
        self.is_disrupted = true;
        self.steady_primaries = self.servers.primaries().map(Some).collect();
    }

    /// Sends SIGTERM to a node, which is sampled for as long as it replies.
    pub(super) fn stop_node(&mut self, node: u16) {
        self.stop_using(node);
        self.stopping = Some(node);
        self.servers.nodes.signal(node, "TERM");
    }

    /// Stops using a node that has ended, and whose counters will start from zero.
    pub(super) fn forget_node(&mut self, node: u16) {
        self.stop_using(node);
        self.stopping = None;
        self.reports.remove(&node);
    }

    /// Notes the peak of a node that is not ready yet, and may evict before its first sample. It
    /// counts no overhead while it loads, when its usage would justify any eviction.
    pub(super) fn watch_start(&mut self, node: u16) {
        if let Some(now) = self.servers.try_report(node).filter(|it| it.usage.overhead_bytes > 0) {
            let peak = &mut self.reports.entry(node).or_default().usage;
            peak.bytes = peak.bytes.max(now.usage.bytes);
        }
    }

    fn stop_using(&mut self, node: u16) {
        self.servers.disconnect(node);
        if self.servers.factor > 1 {
            let led = self.steady_primaries.iter_mut().filter(|primary| **primary == Some(node));
            led.for_each(|primary| *primary = None);
        }
    }

    fn is_evictable(&self, value: &Value) -> bool {
        self.policy.starts_with("allkeys") || self.policy.starts_with("volatile") && value.has_ttl
    }

    /// Runs a unit and checks its reply, its effect, and the evictions that it has caused.
    pub(super) fn run(&mut self, unit: &Unit, port: Port) {
        let working_bytes = unit.working_bytes(&self.data);
        let replies = self.servers.at(port).run_all(&unit.commands());
        let result = replies.last().expect("a reply");
        let outcome = match result {
            _ if replies.iter().any(|reply| is_oom(reply) || is_retryable(reply)) => {
                Outcome::NotApplied
            }
            Reply::Error(text) if text.starts_with("UNCERTAIN") => Outcome::Unknown,
            Reply::Error(text) if text == "ERR no such key" => Outcome::Applied,
            Reply::Error(_) => panic!("{replies:?}: {unit:?}"),
            Reply::Array(parts) if parts.iter().any(|part| matches!(part, Reply::Error(_))) => {
                panic!("half applied: {parts:?}: {unit:?}, {:?}", self.reports)
            }
            _ => Outcome::Applied,
        };
        if self.servers.factor > 1 && !self.is_disrupted {
            assert_eq!(self.servers.at(port).number(&["WAIT", "1", "60000"]), 1);
        }
        let refusals = self.sample(working_bytes, unit);
        let errors: Vec<_> = replies.iter().filter(|reply| is_oom(reply)).collect();
        self.counts.refused += u64::from(!errors.is_empty());
        self.check_refusals(unit, port, &errors, refusals);
        self.counts.applied += u64::from(outcome == Outcome::Applied);
        self.check_effect(unit, outcome, port);
    }

    /// Asserts that the unit's keys show all of it or none of it, and updates the model.
    pub(super) fn check_effect(&mut self, unit: &Unit, outcome: Outcome, port: Port) {
        let keys = unit.keys();
        let mut states = self.possible_states(unit, outcome);
        for depth in [Depth::Length, Depth::Content] {
            let observed = self.servers.read(port, &keys, depth);
            let expected = |state: &Keyspace| -> Vec<_> {
                keys.iter().map(|key| Some(state.get(key)?.expected(key.kind, depth))).collect()
            };
            let first = expected(&states[0]);
            states.retain(|state| {
                let mut pairs = keys.iter().zip(&observed);
                pairs.all(|(key, observed)| self.allows(*key, state.get(key), observed, depth))
            });
            assert!(
                !states.is_empty(),
                "{outcome:?} at {port:?}: {unit:?}\nkeys {keys:?}\nfound {observed:?}\n\
                 expected {first:?}\n{:?}",
                self.reports
            );
            let absent = keys.iter().zip(&observed).filter(|(_, observed)| observed.is_none());
            for (key, _) in absent {
                let expecting = states.iter_mut().filter_map(|state| state.remove(key)).count();
                self.counts.missing += u64::from(expecting == states.len());
            }
            if states.iter().all(|state| *state == states[0]) {
                break;
            }
        }
        keys.iter().for_each(|key| drop(self.data.remove(key)));
        self.data.extend(states.swap_remove(0));
    }

    /// The states of a unit's keys after it, if any of them may have been evicted before it.
    fn possible_states(&self, unit: &Unit, outcome: Outcome) -> Vec<Keyspace> {
        let inputs = unit.inputs(&self.data);
        let mut before = vec![inputs.clone()];
        for (key, _) in inputs.iter().filter(|(_, value)| self.is_evictable(value)) {
            let mut evicted = before.clone();
            evicted.iter_mut().for_each(|state| drop(state.remove(key)));
            before.extend(evicted);
        }
        let after = before.into_iter().map(|state| unit.applied_to(state));
        match outcome {
            Outcome::Applied => after.collect(),
            Outcome::NotApplied => vec![inputs],
            Outcome::Unknown => after.chain([inputs]).collect(),
        }
    }

    fn allows(
        &self,
        key: Key,
        value: Option<&Value>,
        found: &Option<Observed>,
        depth: Depth,
    ) -> bool {
        match (value, found) {
            (None, found) => found.is_none(),
            (Some(value), None) => self.is_evictable(value),
            (Some(value), Some(found)) => value.expected(key.kind, depth) == *found,
        }
    }

    /// Reads the report of each node, and checks its evictions since the last call. Returns the
    /// node and the cause of each new refusal, or no cause for a stopping node that has ended.
    fn sample(&mut self, mut working_bytes: u64, unit: &dyn Debug) -> Vec<(u16, Option<String>)> {
        let mut slack_bytes = 0;
        if self.is_disrupted {
            // Any value may have arrived on a node, or been evicted there, between two samples. An
            // evicted collection also takes its overhead with it.
            let largest = self.value_sizes().map(|(_, bytes)| bytes).max().unwrap_or(0);
            let with_slack = self.value_sizes().map(|(kind, bytes)| match kind {
                Kind::String | Kind::Bitmap => bytes,
                _ => bytes + bytes / SLACK_PART,
            });
            working_bytes += largest;
            slack_bytes = with_slack.max().unwrap_or(0) - largest;
        }
        let mut refusals = Vec::new();
        for node in self.servers.connected().into_iter().chain(self.stopping) {
            let before = self.reports.remove(&node).unwrap_or_default();
            let now = match self.stopping == Some(node) {
                true => self.servers.try_report(node),
                false => Some(self.servers.report(node)),
            };
            refusals.extend(now.is_none().then_some((node, None)));
            let now = now.unwrap_or_else(|| before.clone());
            assert!(now.usage.overhead_bytes <= LIMIT / 4, "overhead displaces data: {now:?}");
            // Deleted values are loose until the log has written them.
            let loose_bytes = before.usage.loose_bytes.max(now.usage.loose_bytes);
            let bytes = before.usage.bytes.max(now.usage.bytes) + loose_bytes + working_bytes;
            let demand = self.demand.entry(node).or_default();
            demand.push_front(Demand { bytes: bytes + slack_bytes, working_bytes });
            demand.truncate(RECENT_SAMPLES);
            for (cause, count) in added(&before.evicted_for, &now.evicted_for) {
                assert!(
                    self.justifies_evictions(node, &cause, count),
                    "node {node} evicted {count} keys for {cause}: {before:?}, then {now:?}, {:?}: \
                     {unit:?}",
                    self.demand
                );
                self.counts.evictions += count;
                *self.causes.entry(format!("evicted for {cause}")).or_default() += count;
            }
            for (cause, count) in added(&before.refused_for, &now.refused_for) {
                *self.causes.entry(format!("refused for {cause}")).or_default() += count;
                refusals.extend(std::iter::repeat_n((node, Some(cause)), count as usize));
            }
            self.reports.insert(node, now);
        }
        refusals
    }

    fn value_sizes(&self) -> impl Iterator<Item = (Kind, u64)> {
        self.data.iter().map(|(key, value)| (key.kind, value.bytes() * key.kind.copies()))
    }

    /// Whether the model confirms the cause that a node reports for its latest evictions.
    fn justifies_evictions(&self, node: u16, cause: &str, count: u64) -> bool {
        let mut recent = self.demand[&node].iter();
        match cause {
            "limit" => recent.any(|demand| demand.bytes >= FULL_BYTES),
            "requests" => recent.any(|demand| demand.is_full_with_requests(0)),
            "replicas" => {
                // The model still has the keys, except for one that the unit has just written.
                let huge_keys = self.value_sizes().filter(|it| it.1 >= HUGE_KEY_BYTES).count();
                self.servers.factor > 1
                    && self.policy.starts_with("allkeys")
                    && count <= huge_keys as u64 + 1
            }
            "unequal_node" => self.may_have_ceiling(node),
            _ => false,
        }
    }

    /// Whether another node can be nearly full with less memory per group than this one. All have
    /// the same limit, so that needs groups which have changed nodes.
    fn may_have_ceiling(&self, node: u16) -> bool {
        let others = self.demand.iter().filter(|(other, _)| **other != node);
        !self.steady_primaries.is_empty()
            && others.flat_map(|(_, recent)| recent).any(|demand| demand.bytes >= SHORT_BYTES)
    }

    /// Asserts that the nodes have reported a refusal for each error and no other, and that the
    /// unit would have filled 90 % of each such node even after that had evicted all it may. A node
    /// cannot evict its replicas.
    fn check_refusals(
        &mut self,
        unit: &Unit,
        port: Port,
        errors: &[&Reply],
        mut refusals: Vec<(u16, Option<String>)>,
    ) {
        // A node that has ended after its reply cannot report it. Its last sample must justify it.
        if refusals.len() > errors.len() {
            refusals.retain(|(_, cause)| cause.is_some());
        }
        assert_eq!(refusals.len(), errors.len(), "{errors:?} at {port:?}, {refusals:?}: {unit:?}");
        if self.is_disrupted && !refusals.is_empty() {
            self.servers.refresh_slots();
        }
        for (node, cause) in refusals {
            let handlers = [self.servers.holders(unit.keys()[0])[0], port.node()];
            let (demand, evictable) = (self.demand[&node][0], self.evictable_bytes(node, unit));
            let is_full = demand.bytes >= FULL_BYTES + evictable;
            let is_justified = match cause.as_deref() {
                Some("limit") | None => is_full,
                Some("replicas") => is_full && self.servers.factor > 1,
                Some("requests") => demand.is_full_with_requests(evictable),
                Some("unequal_node") => self.may_have_ceiling(node),
                Some(_) => false,
            };
            assert!(
                is_justified && (self.is_disrupted || handlers.contains(&node)),
                "node {node} refused for {cause:?} with {demand:?}, and could evict {evictable} \
                 bytes: {errors:?} at {port:?}: {unit:?}\n{:?}",
                self.reports
            );
        }
    }

    /// The size of the values that a node may evict for a unit.
    fn evictable_bytes(&mut self, node: u16, unit: &Unit) -> u64 {
        let used = unit.keys();
        let evictable = self.data.iter().filter(|(_, value)| self.is_evictable(value));
        let others = evictable.map(|(key, _)| *key).filter(|key| !used.contains(key));
        let keys: Vec<Key> = others.filter(|key| self.has_led(node, *key)).collect();
        self.check_keys(self.servers.any_port(), &keys, Depth::Length);
        keys.iter().filter_map(|key| Some(self.data.get(key)?.bytes() * key.kind.copies())).sum()
    }

    /// Whether a node was certainly the primary of a key while the last unit ran. One that has
    /// taken over during a disruption may have done so after its reply.
    fn has_led(&self, node: u16, key: Key) -> bool {
        self.servers.holders(key)[0] == node
            && (!self.is_disrupted || self.steady_primaries[key.slot()] == Some(node))
    }

    /// Compares keys on their primary with the model, and removes those that were evicted.
    fn check_keys(&mut self, port: Port, keys: &[Key], depth: Depth) {
        for (key, found) in keys.iter().zip(self.servers.read(port, keys, depth)) {
            let value = self.data.get(key);
            let expected = || value.map(|value| value.expected(key.kind, depth));
            let is_allowed = self.allows(*key, value, &found, depth);
            assert!(is_allowed, "{key:?} at {port:?} is {found:?}, not {:?}", expected());
            if found.is_none() && self.data.remove(key).is_some() {
                self.counts.missing += 1;
            }
        }
    }

    /// Asserts that all primaries and replicas have the model's data and no other keys.
    pub(super) fn audit(&mut self) {
        eventually("a replica of every key", || {
            self.servers.refresh_holders();
            self.data.keys().all(|key| self.servers.holders(*key).len() == self.servers.factor)
        });
        for node in self.servers.connected() {
            let keys = self.keys_on(node, 0);
            self.check_keys(Port::Direct(node), &keys, Depth::Content);
        }
        for node in self.servers.connected() {
            let keys = self.keys_on(node, 1);
            let found = self.servers.read(Port::Direct(node), &keys, Depth::Content);
            for (key, found) in keys.into_iter().zip(found) {
                if found != Some(self.data[&key].expected(key.kind, Depth::Content)) {
                    self.await_replica(key, node);
                }
            }
        }
        eventually("no keys besides those of the model", || {
            let nodes = self.servers.connected().into_iter();
            let stored: u64 = nodes.map(|n| self.servers.at(Port::Direct(n)).stored_keys()).sum();
            let is_equal = stored == (self.data.len() * self.servers.factor) as u64;
            if !is_equal {
                let keys: Vec<Key> = self.data.keys().copied().collect();
                self.check_keys(self.servers.any_port(), &keys, Depth::Length);
            }
            is_equal
        });
        assert_eq!(self.sample(0, &"no unit"), [], "refusals without a unit");
    }

    /// The keys for which a node is the holder of this rank; the primary has rank 0.
    fn keys_on(&self, node: u16, rank: usize) -> Vec<Key> {
        let is_held = |key: &Key| self.servers.holders(*key).get(rank) == Some(&node);
        self.data.keys().copied().filter(is_held).collect()
    }

    /// Waits until a replica has caught up with its primary, which may still be evicting.
    fn await_replica(&mut self, key: Key, node: u16) {
        eventually(&format!("the replica of {key:?} on node {node} equals its primary"), || {
            self.check_keys(self.servers.any_port(), &[key], Depth::Content);
            let expected = self.data.get(&key).map(|v| v.expected(key.kind, Depth::Content));
            self.servers.read(Port::Direct(node), &[key], Depth::Content) == [expected]
        });
    }
}
