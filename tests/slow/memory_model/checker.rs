//! Runs units against the nodes and asserts that each result is one that the model allows.

use super::LIMIT;
use super::data::{Depth, Key, Keyspace, Observed, Value};
use super::servers::{Port, Servers};
use super::unit::Unit;
use crate::connection::Info;
use crate::connection::{Usage, is_oom, is_retryable};
use std::collections::{BTreeMap, VecDeque};
use testkit::eventually;
use testkit::replies::Reply;

/// Below this, a node must neither evict nor refuse.
const FULL_BYTES: u64 = LIMIT / 10 * 9;
/// Number of samples in which the cause of an eviction may lie. A node repays an overdraft in the
/// background, and its replicas shrink when other nodes evict.
const RECENT_SAMPLES: usize = 3;
/// A primary evicts keys above this size for a node that their replicas have filled.
const HUGE_KEY_BYTES: u64 = LIMIT / 64;
/// The most such evictions between two samples that new data can hide.
const HIDDEN_EVICTIONS_MAX: u64 = 3;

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

pub(super) struct Checker {
    pub(super) servers: Servers,
    /// The expected data. It includes evicted keys until they are found missing.
    pub(super) data: Keyspace,
    pub(super) policy: &'static str,
    pub(super) counts: Counts,
    /// Whether groups may be changing nodes, or lack a replica.
    pub(super) is_disrupted: bool,
    /// Whether a node that the checker no longer samples is handing over its groups.
    pub(super) has_stopping_node: bool,
    /// The primary of each slot when the disruption began, unless that node has stopped since.
    steady_primaries: Vec<Option<u16>>,
    /// The last usage of each node.
    usage: BTreeMap<u16, Usage>,
    /// The most memory that each node can have needed between its last few samples.
    demand: BTreeMap<u16, VecDeque<u64>>,
}

impl Checker {
    pub(super) fn new(servers: Servers) -> Checker {
        Checker {
            servers,
            data: Keyspace::new(),
            policy: "allkeys-tinylfu",
            counts: Counts::default(),
            is_disrupted: false,
            has_stopping_node: false,
            steady_primaries: Vec::new(),
            usage: BTreeMap::new(),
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

    /// Stops using a node, whose counters will start from zero.
    pub(super) fn forget_node(&mut self, node: u16) {
        self.servers.disconnect(node);
        self.usage.remove(&node);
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
                panic!("half applied: {parts:?}: {unit:?}, {:?}", self.usage)
            }
            _ => Outcome::Applied,
        };
        if self.servers.factor > 1 && !self.is_disrupted {
            assert_eq!(self.servers.at(port).number(&["WAIT", "1", "60000"]), 1);
        }
        self.check_evictions(working_bytes, unit);
        if let Some(error) = replies.iter().find(|reply| is_oom(reply)) {
            self.counts.refused += 1;
            self.check_refusal(unit, port, working_bytes, error);
        }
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
                self.usage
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

    /// Asserts that each node that has evicted since the last call was at least 90 % full, counting
    /// `working_bytes` for the unit that ran, and deleted values that the log has yet to write.
    fn check_evictions(&mut self, mut working_bytes: u64, cause: &dyn std::fmt::Debug) {
        if self.is_disrupted {
            // Any value may have arrived on a node, or been evicted there, between two samples.
            working_bytes += self
                .data
                .iter()
                .map(|(key, value)| value.bytes() * key.kind.copies())
                .max()
                .unwrap_or(0);
        }
        for (node, now) in self.servers.usage() {
            assert!(now.overhead_bytes <= LIMIT / 4, "overhead displaces data: {now:?}");
            let before = self.usage.insert(node, now).unwrap_or_default();
            let demand = self.demand.entry(node).or_default();
            demand.push_front(
                before.bytes.max(now.bytes)
                    + before.loose_bytes.max(now.loose_bytes)
                    + working_bytes,
            );
            demand.truncate(RECENT_SAMPLES);
            let evictions = now.evictions - before.evictions;
            self.counts.evictions += evictions;
            let huge_keys = before.bytes.saturating_sub(now.bytes) / HUGE_KEY_BYTES;
            let allowed =
                if self.servers.factor > 1 { huge_keys + HIDDEN_EVICTIONS_MAX } else { 0 };
            assert!(
                evictions <= allowed || demand.iter().any(|bytes| *bytes >= FULL_BYTES),
                "node {node} evicted below 90 %: {before:?}, then {now:?}, {demand:?}: {cause:?}"
            );
        }
    }

    /// Asserts that a unit would have filled 90 % of a node that handled it, even after that node
    /// had evicted all it may. A node cannot evict its replicas.
    fn check_refusal(&mut self, unit: &Unit, port: Port, working_bytes: u64, error: &Reply) {
        let mut nodes = vec![self.servers.holders(unit.keys()[0])[0], port.node()];
        if self.is_disrupted {
            self.servers.refresh_slots();
            nodes = self.servers.connected();
        }
        // A node that stops keeps its data, but may evict only in the groups that it still leads.
        let may_be_stopping =
            self.has_stopping_node && self.steady_primaries[unit.keys()[0].slot()].is_none();
        let mut sizes = Vec::new();
        let is_justified = nodes.into_iter().any(|node| {
            let (demand, evictable) = (self.demand[&node][0], self.evictable_bytes(node, unit));
            sizes.push((node, demand, evictable));
            demand >= FULL_BYTES + evictable
        });
        if !is_justified && may_be_stopping {
            return println!("the node that is stopping may have refused a unit");
        }
        assert!(
            is_justified,
            "{error:?} at {port:?} for {working_bytes} bytes that fit: {unit:?}\n\
             node, demand, evictable bytes: {sizes:?}\n{:?}",
            self.usage
        );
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
        self.check_evictions(0, &"no unit");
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
