//! A finding: something that operators should know, with its urgency. The codes are the headings
//! of docs/operate/playbooks.md.

use cluster::database::Database;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Somebody is needed now: the cluster does not serve, or would lose data with the next fault.
    Bad,
    /// Everything is served, but somebody should look at it soon.
    Attention,
    /// Good to know; nothing to do.
    Notice,
}

impl Level {
    /// The name in JSON and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Level::Bad => "bad",
            Level::Attention => "attention",
            Level::Notice => "notice",
        }
    }
}

/// The code of a node that has no memory for the replicas that it should receive.
pub const REPLICAS_DO_NOT_FIT: &str = "replicas_do_not_fit";

/// All codes, each with its level. Causes come before the symptoms that they explain.
pub const CODES: [(&str, Level); 54] = [
    ("no_cluster", Level::Bad),
    ("no_majority", Level::Bad),
    ("node_impaired", Level::Bad),
    ("data_link_down", Level::Bad),
    ("control_link_down", Level::Bad),
    ("sync_offline", Level::Bad),
    ("groups_unserved", Level::Bad),
    ("below_min_isr", Level::Bad),
    ("node_down", Level::Bad),
    ("few_copies", Level::Bad),
    ("no_leader", Level::Bad),
    ("trouble", Level::Bad),
    ("stalled", Level::Bad),
    ("log_failing", Level::Bad),
    ("node_silent", Level::Bad),
    ("standby_both_active", Level::Bad),
    ("standby_promoted", Level::Bad),
    ("standby_diverged", Level::Bad),
    ("connections_refused", Level::Bad),
    ("out_of_memory", Level::Bad),
    ("writes_stalled", Level::Bad),
    ("writes_refused", Level::Bad),
    ("commands_waiting", Level::Bad),
    ("memory_nearly_full", Level::Attention),
    ("index_build_paused", Level::Attention),
    ("disk_full", Level::Attention),
    ("memory_pressure", Level::Attention),
    (REPLICAS_DO_NOT_FIT, Level::Attention),
    ("disk_slow", Level::Attention),
    ("snapshot_failed", Level::Attention),
    ("certificate_invalid", Level::Attention),
    ("certificate_expires", Level::Attention),
    ("password_ignored", Level::Attention),
    ("clients_nearly_full", Level::Attention),
    ("files_nearly_full", Level::Attention),
    ("slow", Level::Attention),
    ("copies_behind", Level::Attention),
    ("standby_full", Level::Attention),
    ("standby_behind", Level::Attention),
    ("standby_one_way", Level::Attention),
    ("clocks_differ", Level::Attention),
    ("policies_differ", Level::Attention),
    ("one_copy", Level::Attention),
    ("hot_group", Level::Attention),
    ("quorum_risk", Level::Notice),
    ("zone_risk", Level::Notice),
    ("imbalanced", Level::Notice),
    ("misplaced_primary", Level::Notice),
    ("noisy_client", Level::Notice),
    ("queue_in_cache", Level::Notice),
    ("node_recovering", Level::Notice),
    ("moving", Level::Notice),
    ("standby_copying", Level::Notice),
    ("loading", Level::Notice),
];

/// Something that operators should know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What it is, for programs.
    pub code: Cow<'static, str>,
    /// How urgent it is.
    pub level: Level,
    /// The node that it is about, by its number; `None` if it is about all, or there is only one.
    pub node: Option<u64>,
    /// The nodes that it names, with their hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<NodeHost>,
    /// The databases that it affects, where that is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub databases: Vec<u8>,
    /// What it is, in a few words.
    pub title: String,
    /// What it means or why it is so; may be empty.
    #[serde(default)]
    pub detail: String,
    /// When it began, in milliseconds since the Unix epoch; 0 if that is not known.
    #[serde(default)]
    pub since_ms: u64,
}

/// A node that a finding names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHost {
    /// The node's number.
    pub node: u64,
    /// The host that it advertises, once [`Finding::resolve_hosts`] has looked it up.
    pub host: String,
}

impl Finding {
    /// Creates a finding with the level that belongs to its code.
    pub(super) fn new(code: &'static str, node: Option<u64>, title: String) -> Finding {
        let known = CODES.iter().find(|(known, _)| *known == code);
        let level = known.map_or(Level::Attention, |(_, level)| *level);
        let (hosts, databases, detail) = Default::default();
        Finding { code: code.into(), level, node, hosts, databases, title, detail, since_ms: 0 }
            .naming(node)
    }

    /// Adds nodes that its text names.
    pub(super) fn naming(mut self, nodes: impl IntoIterator<Item = u64>) -> Finding {
        self.hosts.extend(nodes.into_iter().map(|node| NodeHost { node, host: String::new() }));
        self.hosts.sort_by_key(|named| named.node);
        self.hosts.dedup();
        self
    }

    /// Looks up the hosts of the nodes that it names, and leaves out those that are unknown.
    pub fn resolve_hosts<'a>(&mut self, host_of: impl Fn(u64) -> Option<&'a str>) {
        self.hosts.retain_mut(|named| {
            named.host = host_of(named.node).unwrap_or_default().to_owned();
            !named.host.is_empty()
        });
    }

    /// Adds the databases that it affects.
    pub(super) fn databases(mut self, databases: impl IntoIterator<Item = Database>) -> Finding {
        self.databases = databases.into_iter().map(Database::number).collect();
        self
    }

    /// Adds what it means.
    pub(super) fn detail(mut self, detail: impl Into<String>) -> Finding {
        self.detail = detail.into();
        self
    }

    /// The finding in one line.
    pub fn line(&self) -> String {
        match self.detail.as_str() {
            "" => self.title.clone(),
            detail => format!("{}: {detail}", self.title),
        }
    }
}

/// Names a node in a finding. A node without a cluster has no number.
pub(super) fn node_name(node: Option<u64>) -> String {
    node.map_or("the node".into(), |node| format!("node {node}"))
}

/// The findings in the order of their urgency.
pub fn headline(mut findings: Vec<Finding>) -> Vec<Finding> {
    let rank = |code: &str| CODES.iter().position(|(known, _)| *known == code);
    findings.sort_by_key(|one| (one.level, rank(&one.code), one.node));
    findings.dedup_by(|a, b| (&a.code, a.node) == (&b.code, b.node));
    findings
}

type Name = (Cow<'static, str>, Option<u64>);

/// Remembers when findings began.
#[derive(Clone, Debug, Default)]
pub struct Since(BTreeMap<Name, Finding>);

impl Since {
    /// Sets when each finding began, as far as known.
    pub fn date(&self, findings: &mut [Finding], now_ms: u64) {
        for one in findings {
            let known = self.0.get(&(one.code.clone(), one.node));
            one.since_ms = known.map_or(now_ms, |known| known.since_ms);
        }
    }

    /// Sets when each finding began, and returns those that are new and those that have ended.
    pub fn update(
        &mut self,
        findings: &mut [Finding],
        now_ms: u64,
    ) -> (Vec<Finding>, Vec<Finding>) {
        let mut before = std::mem::take(&mut self.0);
        let mut begun = Vec::new();
        for one in findings {
            let name = (one.code.clone(), one.node);
            match before.remove(&name) {
                Some(known) => one.since_ms = known.since_ms,
                None => {
                    one.since_ms = now_ms;
                    begun.push(one.clone());
                }
            }
            self.0.insert(name, one.clone());
        }
        (begun, before.into_values().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::{CODES, Finding, Since, headline};

    fn codes(findings: &[Finding]) -> Vec<&str> {
        findings.iter().map(|one| &*one.code).collect()
    }

    #[test]
    fn the_most_urgent_comes_first() {
        let new = |code, node| Finding::new(code, node, String::new());
        let all = vec![new("moving", None), new("slow", Some(2)), new("node_down", None)];
        assert_eq!(codes(&headline(all)), ["node_down", "slow", "moving"]);
        assert!(CODES.is_sorted_by_key(|(_, level)| *level), "codes are ordered by urgency");
    }

    #[test]
    fn a_finding_keeps_its_beginning() {
        let mut since = Since::default();
        let new = |code| Finding::new(code, None, String::new());
        let mut first = [new("slow")];
        let (begun, ended) = since.update(&mut first, 5);
        assert_eq!((codes(&begun), ended.len(), first[0].since_ms), (vec!["slow"], 0, 5));
        let mut second = [new("slow"), new("loading")];
        let (begun, _) = since.update(&mut second, 9);
        assert_eq!((codes(&begun), second[0].since_ms), (vec!["loading"], 5));
        let (_, ended) = since.update(&mut [], 10);
        assert_eq!(ended.len(), 2);
    }
}
