//! What clients ask of the nodes: commands, errors, slow commands, most wanted keys and groups.

use super::super::Operator;
use super::super::insight::may_see_key;
use super::super::reports::hide_arguments;
use super::slow_text::shown;
use super::{brief, masked};
use crate::limits::board::{HOT_KEY_BYTES_MAX, ROWS_MAX};
use crate::worker::{SlowEntry, SlowRoute};
use cluster::node::NodeId;
use cluster::slot::Group;
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_common::metrics::{CommandIndex, PulseTotals};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Commands and errors a second.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Rates {
    /// By command: calls a second, and the seconds of processor time in a second.
    commands: BTreeMap<String, (f64, f64)>,
    /// Errors a second by code.
    errors: BTreeMap<String, f64>,
}

/// The traffic of a node, or of several.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Traffic {
    rates: Rates,
    slow: Vec<Slow>,
    /// Keys with their share of the commands.
    hot: Vec<(String, f64)>,
    /// Commands a second on each group.
    groups: Vec<f64>,
    /// The primary of each group. Only the traffic of a whole cluster has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    primaries: Vec<Option<u64>>,
    /// Commands a second.
    ops: f64,
    /// Number of commands that were looked at.
    samples: u64,
}

/// A slow command.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Slow {
    node: u64,
    at_s: u64,
    micros: u64,
    command: String,
    address: String,
    name: String,
    /// Empty if it is unknown.
    user: String,
}

impl Rates {
    /// The growth of totals in so many seconds.
    pub(super) fn between(
        before: &PulseTotals,
        now: &PulseTotals,
        seconds: f64,
        name: fn(CommandIndex) -> &'static str,
    ) -> Rates {
        let rate = |before: u64, now: u64| {
            (now.saturating_sub(before) as f64 / seconds.max(1e-3) * 100.0).round() / 100.0
        };
        let commands = before.calls.iter().zip(&now.calls).enumerate();
        // A forwarded command is a call on the client's node, but takes its time on the primary.
        let commands = commands.filter(|(_, (before, now))| now != before);
        let commands = commands.map(|(i, (before, now))| {
            let busy = rate(before.1, now.1) / 1e9;
            (name(CommandIndex(i as u16)).to_owned(), (rate(before.0, now.0), busy))
        });
        let errors = now.errors.iter().map(|(code, count)| {
            let before = before.errors.get(code).copied().unwrap_or_default();
            (code.to_string(), rate(before, *count))
        });
        let errors = errors.filter(|(_, rate)| *rate > 0.0);
        Rates { commands: commands.collect(), errors: errors.collect() }
    }

    fn add(&mut self, other: Rates) {
        for (name, (calls, busy)) in other.commands {
            let sum = self.commands.entry(name).or_default();
            *sum = (sum.0 + calls, sum.1 + busy);
        }
        for (code, rate) in other.errors {
            *self.errors.entry(code).or_default() += rate;
        }
    }
}

impl Operator {
    /// This node's traffic, without the names that a restricted user may not see. From now on some
    /// commands are counted by key, for a while.
    pub(super) fn traffic(&self, restricted: Option<&User>) -> Traffic {
        let node = self.number().unwrap_or(0);
        let counts = self.shared.hot.look(clock::monotonic_nanos());
        let rates = self.board.inner.lock().traffic.clone();
        let ops: f64 = rates.commands.values().map(|(calls, _)| calls).sum();
        let share = |count: u64| count as f64 / counts.total.max(1) as f64;
        let name = |key: &[u8]| {
            let is_truncated = key.len() >= HOT_KEY_BYTES_MAX;
            // Samples have no database.
            match may_see_key(restricted, None, key, is_truncated) {
                true => brief(key) + if is_truncated { "…" } else { "" },
                false => masked(key),
            }
        };
        let mut slow = self.shared.slowlog.latest(ROWS_MAX);
        if let Some(user) = restricted {
            slow.iter_mut().for_each(|entry| hide_arguments(entry, user));
        }
        Traffic {
            rates,
            slow: slow.iter().map(|entry| Slow::new(entry, node)).collect(),
            hot: counts.hot_keys().map(|(key, count)| (name(key), share(count))).collect(),
            groups: counts.groups.iter().map(|count| share((*count).into()) * ops).collect(),
            primaries: Vec::new(),
            ops,
            samples: counts.total,
        }
    }

    /// The traffic of the whole cluster, given that of the other nodes.
    pub(super) fn join_traffic(&self, others: Vec<Traffic>, restricted: Option<&User>) -> Traffic {
        let mut all = joined(others.into_iter().chain([self.traffic(restricted)]));
        if let Some(view) = self.shared.views.get() {
            let primary = |group| view.topology().owner(group).map(NodeId::number);
            all.primaries = Group::all().map(primary).collect();
        }
        all
    }
}

impl Slow {
    fn new(entry: &SlowEntry, node: u64) -> Slow {
        Slow {
            node: if let SlowRoute::ForwardedTo(other) = entry.route {
                other.number()
            } else {
                node
            },
            at_s: entry.unix_seconds,
            micros: entry.micros,
            command: shown(&entry.args),
            address: entry.peer.clone(),
            name: brief(&entry.name),
            user: brief(entry.user.as_bytes()),
        }
    }
}

/// The traffic of several nodes together. Keys count by what their nodes do.
fn joined(nodes: impl Iterator<Item = Traffic>) -> Traffic {
    let mut all = Traffic::default();
    let mut hot: BTreeMap<String, f64> = BTreeMap::new();
    for node in nodes {
        all.rates.add(node.rates);
        all.slow.extend(node.slow);
        for (key, share) in node.hot {
            *hot.entry(key).or_default() += share * node.ops;
        }
        all.groups.resize(all.groups.len().max(node.groups.len()), 0.0);
        all.groups.iter_mut().zip(&node.groups).for_each(|(sum, ops)| *sum += ops);
        all.ops += node.ops;
        all.samples += node.samples;
    }
    // Nodes measure over different intervals, so one may report time for calls that none reports.
    all.rates.commands.retain(|_, (calls, _)| *calls > 0.0);
    let share = |ops: f64| if all.ops > 0.0 { ops / all.ops } else { 0.0 };
    all.hot = hot.into_iter().map(|(key, ops)| (key, share(ops))).collect();
    all.hot.sort_by(|a, b| b.1.total_cmp(&a.1));
    all.hot.truncate(ROWS_MAX);
    remove_duplicates(&mut all.slow);
    all.slow.sort_by_key(|slow| Reverse((slow.at_s, slow.micros)));
    all.slow.truncate(ROWS_MAX);
    all.groups.iter_mut().for_each(|ops| *ops = ops.round());
    all
}

/// A forwarded command is logged by its client's node, and again without the client by the node
/// that has executed it. Keeps the second entry only if the first is missing.
fn remove_duplicates(entries: &mut Vec<Slow>) {
    let execution = |slow: &Slow| (slow.node, slow.micros, slow.command.clone());
    let named: BTreeSet<_> =
        entries.iter().filter(|it| !it.user.is_empty()).map(execution).collect();
    entries.retain(|slow| !slow.user.is_empty() || !named.contains(&execution(slow)));
}

#[cfg(test)]
mod tests {
    use super::{Rates, Slow, Traffic, joined};

    #[test]
    fn a_forwarded_slow_command_is_listed_once() {
        let slow = |micros, user: &str| Slow { micros, user: user.into(), ..Slow::default() };
        let logs = [vec![slow(20, ""), slow(10, "")], vec![slow(20, "app")]];
        let all = joined(logs.into_iter().map(|slow| Traffic { slow, ..Traffic::default() }));
        let listed: Vec<_> = all.slow.iter().map(|it| (it.micros, it.user.as_str())).collect();
        assert_eq!(listed, [(20, "app"), (10, "")]);
    }

    #[test]
    fn a_key_counts_by_what_its_node_does() {
        let node = |ops, key: &str, share, at_s| Traffic {
            rates: Rates { commands: [("get".into(), (ops, 0.1))].into(), ..Rates::default() },
            slow: vec![Slow { at_s, ..Slow::default() }],
            hot: vec![(key.into(), share)],
            groups: vec![ops],
            ops,
            samples: 10,
            ..Traffic::default()
        };
        let all = joined([node(900.0, "a", 0.1, 5), node(100.0, "b", 0.5, 9)].into_iter());
        assert_eq!(all.hot, [("a".into(), 0.09), ("b".into(), 0.05)]);
        assert_eq!((all.rates.commands["get"].0, all.groups[0], all.samples), (1000.0, 1000.0, 20));
        assert_eq!(all.slow[0].at_s, 9);
    }
}
