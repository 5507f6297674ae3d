//! Serves the dashboard: notes this node's numbers, joins them with those of other nodes, logs
//! users in and performs their actions. Knows no HTTP.

mod access;
mod actions;
mod answer;
mod audit;
mod browse;
mod clients;
mod cookie;
mod databases;
mod excerpt;
mod fullness;
mod indexes;
mod json_writer;
mod key;
mod listing;
mod login;
mod members;
mod misplaced;
mod others;
mod outages;
mod point_times;
mod pulse;
mod remote;
mod slow_text;
mod text;
mod traffic;
mod users;
mod value;

pub use access::Dashboard;

use super::Operator;
use super::admin_cluster::status::Seen;
use super::peers::PeerQuery;
use crate::limits::board::NAME_CHARS_MAX;
use cluster::control::LoginKey;
use cluster::database::Database;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::config::Port;
use crabcache_common::metrics::{Groups, SeenCluster};
use crabcache_common::vitals::{
    ClientRates, DataLimit, Finding, History, Incidents, Lines, Series, Silence, Since, Startup,
    Vitals, headline, policies_differ, replicas_do_not_fit,
};
use others::Others;
use outages::Outages;
use parking_lot::Mutex;
use point_times::PointTimes;
use pulse::Counted;
use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

/// What a node remembers for its operators.
#[derive(Default)]
pub(super) struct Notes {
    inner: Mutex<Inner>,
    data_limit: Mutex<DataLimit>,
    /// Whether the engine has yet to receive a change of `data_limit`.
    is_data_limit_due: AtomicBool,
    others: Arc<Others>,
    outages: Arc<Mutex<Outages>>,
    /// Held while the node runs a long query for its own dashboard, so that those take one thread.
    query_turn: Arc<tokio::sync::Mutex<()>>,
    /// Signs login cookies while there is no key of a cluster. Created by the first such login.
    login_key: OnceLock<Option<LoginKey>>,
}

#[derive(Default)]
struct Inner {
    history: History,
    point_times: PointTimes,
    incidents: Incidents,
    client_rates: ClientRates,
    misplaced: misplaced::Misplaced,
    silence: Silence,
    startup: Startup,
    counted: Option<Counted>,
    /// Findings of this node about itself.
    own: Vec<Finding>,
    /// Its findings about the cluster at the last look.
    of_cluster: Vec<Finding>,
    since: Since,
    cluster_since: Since,
    seen: Option<SeenCluster>,
    /// The finding of the last comparison of eviction policies.
    policies: Option<Finding>,
    /// What was executed between the last two looks.
    traffic: traffic::Rates,
    /// Commands of each client when somebody asked last.
    clients: clients::Counts,
    events: VecDeque<answer::Event>,
}

impl Operator {
    /// This node's number; `None` without a cluster.
    fn number(&self) -> Option<u64> {
        self.shared.views.get().map(|view| view.me().number())
    }

    /// The number of a pinned database's primary; `None` without one, or without a cluster.
    fn primary_number(&self, database: Database) -> Option<u64> {
        let view = self.shared.views.get()?;
        view.topology().owner(database.group()?).map(|node| node.number())
    }

    /// The number of a group's primary, which is 0 without a cluster; `None` if it has none.
    fn primary_of_group(&self, group: Group) -> Option<u64> {
        let Some(view) = self.shared.views.get() else { return Some(0) };
        view.topology().owner(group).map(|node| node.number())
    }

    /// The number of commands of this node's clients that failed in the last minute.
    fn recent_failures(&self, database: Database) -> u64 {
        self.board.inner.lock().incidents.recent_failures(database)
    }

    fn is_large(&self) -> bool {
        self.shared.views.get().is_some_and(|view| view.state().is_large())
    }

    /// The cluster as this node sees it; `None` without one.
    fn seen(&self) -> Option<Seen> {
        self.shared.admin().map(|admin| self.seen_cluster(admin))
    }

    /// All findings: of the cluster, of this node, and of others, for which it waits a little.
    pub(super) fn findings(
        &self,
        seen: Option<&Seen>,
    ) -> impl Future<Output = Vec<Finding>> + Send + use<> {
        let mut findings = seen.map(|seen| self.cluster_findings(seen)).unwrap_or_default();
        findings.extend(self.board.inner.lock().own.clone());
        let (reports, disks) = (self.reports(seen), self.disk_failures(seen));
        async move {
            let (reports, disks) = tokio::join!(reports, disks);
            findings.extend(reports.into_iter().flat_map(|vitals| vitals.findings).chain(disks));
            headline(findings)
        }
    }

    fn cluster_findings(&self, seen: &Seen) -> Vec<Finding> {
        let mut findings = seen.facts().findings();
        let inner = self.board.inner.lock();
        findings.extend(inner.policies.clone());
        findings.extend(inner.silence.findings());
        members::resolve_hosts(&mut findings, Some(seen));
        inner.cluster_since.date(&mut findings, clock::now().0);
        findings
    }

    /// Requests the reports of the other nodes ahead of time. On a congested link they take longer
    /// than a status request waits, and their findings would be missing when they matter most.
    async fn prefetch_reports(&self) {
        let is_wanted = self.server.queries.is_open() && !self.is_large();
        let seen = self.seen().filter(|seen| is_wanted && seen.leased);
        let (polled, reports) = match seen {
            Some(seen) => (self.server.peers().up(), self.reports(Some(&seen)).await),
            None => Default::default(),
        };
        self.board.inner.lock().silence.update(polled.into_iter(), &reports);
        self.board.outages.lock().remember(&reports, clock::now().0);
    }

    /// Prefetches reports, compares policies and clients' rates, and dates outages. Call it every
    /// `limits::board::POLICIES_COMPARE_MS`.
    pub async fn poll_other_nodes(&self) {
        tokio::join!(
            self.prefetch_reports(),
            self.compare_policies(),
            self.compare_client_rates(),
            self.date_outages()
        );
    }

    /// Compares the eviction policies and database quotas of all nodes, since CONFIG SET changes
    /// only one.
    async fn compare_policies(&self) {
        let Some(me) = self.number() else { return };
        if self.is_large() && !self.is_leader() {
            self.board.inner.lock().policies = None;
            return;
        }
        let mut policies = self.server.peers().ask_all(&PeerQuery::EvictionPolicy).await;
        policies.push((me, self.eviction_policy()));
        let mut quotas = self.server.peers().ask_all(&PeerQuery::Quotas).await;
        quotas.push((me, self.quotas()));
        self.board.inner.lock().policies =
            policies_differ(&policies.into_iter().collect(), &quotas.into_iter().collect());
    }

    /// The finding of this node if replicas wait for its memory.
    fn shortage_finding(&self) -> Option<Finding> {
        let shortage = self.shared.copies()?.shortage()?;
        Some(replicas_do_not_fit(self.number()?, shortage))
    }

    /// The name of the node's policy, followed by the entries of `databases.policy`.
    pub(super) fn eviction_policy(&self) -> String {
        let config = self.server.config.lock();
        let name = config.memory.policy_in_force().name().to_owned();
        let entries = config.databases.policy.iter();
        entries
            .fold(name, |text, (database, policy)| format!("{text} {database}={}", policy.name()))
    }

    /// The entries of `databases.max_memory`.
    pub(super) fn quotas(&self) -> String {
        self.server.config.lock().databases.describe_quotas()
    }

    /// What this node reports about itself.
    pub(super) fn vitals(&self) -> Vitals {
        let facts = self.server.facts();
        let page = page(&self.server.config.lock());
        let view = self.shared.views.get();
        let reached = view.as_ref().and_then(|view| view.reached(view.me(), 0));
        let inner = self.board.inner.lock();
        let mut findings = inner.own.clone();
        if self.is_large() && self.is_leader() {
            findings.extend(
                inner.of_cluster.iter().filter(|it| OF_LEADER.contains(&&*it.code)).cloned(),
            );
        }
        Vitals {
            id: view.as_ref().map_or(0, |view| view.me().number()),
            address: match reached {
                Some(at) => crabcache_common::config::host_and_port(&at.host, at.port),
                None => self.server.address().to_string(),
            },
            page,
            version: facts.version.to_owned(),
            uptime_s: facts.uptime_seconds(),
            items: inner.counted.as_ref().map_or(0, |counted| counted.items),
            memory: inner.counted.as_ref().map(|counted| counted.used_bytes),
            cpu: inner.history.now().get(Series::Cpu),
            memory_max: facts.max_memory_bytes,
            clients_max: facts.max_clients,
            database_ops: inner.client_rates.per_second(),
            lines: Lines::of(&inner.history),
            standby: facts.standby.clone(),
            findings,
            swaps: self.balance.lock().swaps.clone(),
        }
    }

    /// What operators were told last, for `/metrics` and health: codes and levels of findings. A
    /// node without a majority takes the others for dead, so it reports only that.
    pub(super) fn seen_last(&self) -> (Option<SeenCluster>, Vec<(String, &'static str)>) {
        let inner = self.board.inner.lock();
        let is_cut_off = inner.seen.is_some_and(|seen| !seen.leased);
        let is_sure = |one: &&Finding| !is_cut_off || UNLEASED.contains(&&*one.code);
        let findings = inner.own.iter().chain(inner.of_cluster.iter().filter(is_sure));
        let findings = findings.map(|one| (one.code.to_string(), one.level.name()));
        (inner.seen, findings.collect())
    }
}

/// The start of what a user has named, as text.
pub(super) fn brief(name: &[u8]) -> String {
    // No character has more than four bytes.
    let start = &name[..name.len().min(4 * (NAME_CHARS_MAX + 1))];
    let text = String::from_utf8_lossy(start);
    match text.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into_owned(),
    }
}

/// What is shown of a key that a user may not read: the part before its first digit, which is
/// usually shared by many keys, or nothing if it has no digit.
pub(super) fn masked(key: &[u8]) -> String {
    let prefix = brief(&key[..key.iter().position(u8::is_ascii_digit).unwrap_or(0)]);
    format!("{}…", prefix.trim_end_matches('…'))
}

/// Findings about a large cluster that only its leader can make for all nodes.
const OF_LEADER: [&str; 3] = ["clocks_differ", "copies_behind", "policies_differ"];

/// Findings about the cluster of which a node without a majority can be sure.
const UNLEASED: [&str; 5] = ["no_cluster", "node_impaired", "no_majority", "no_leader", "trouble"];

/// Address of this node's dashboard for other machines, or for this one if it listens on loopback.
fn page(config: &crabcache_common::config::Config) -> String {
    let (bind, port) = (config.http.bind, config.http.port);
    let host = if bind.is_unspecified() { config.cluster.host() } else { bind.to_string() };
    let scheme = if config.tls.is_enabled_on(Port::Http) { "https" } else { "http" };
    match port {
        0 => String::new(),
        port => format!("{scheme}://{}/", crabcache_common::config::host_and_port(&host, port)),
    }
}

/// The cluster for `/metrics`.
fn seen_cluster(seen: &Seen, groups: Groups) -> SeenCluster {
    let members = seen.published.state.nodes.values().filter(|node| node.is_member()).count();
    SeenCluster {
        leased: seen.leased,
        sync: seen.sync(),
        groups,
        nodes_up: seen.up.len() as u32,
        nodes_down: members.saturating_sub(seen.up.len()) as u32,
        behind_ms: seen.lags.values().map(|lag| lag.ms).max().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::{brief, masked};

    #[test]
    fn unreadable_keys_keep_only_the_part_before_a_digit() {
        let keys = ["user:42:mail", "secret", "7up", ""];
        assert_eq!(keys.map(|key| masked(key.as_bytes())), ["user:…", "…", "…", "…"]);
    }

    #[test]
    fn long_names_are_cut() {
        assert_eq!(brief("a b\n\u{202e}".as_bytes()), "a b\n\u{202e}");
        assert_eq!(brief("ü".repeat(10_000).as_bytes()), format!("{}…", "ü".repeat(160)));
        assert_eq!(brief(&[0xff; 10_000]).chars().count(), 161);
    }
}
