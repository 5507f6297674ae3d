//! Answers questions, for the dashboard and for other nodes.

use super::super::Operator;
use super::super::admin_cluster::status::Seen;
use super::members::Member;
use super::remote::Query;
use super::{clients, traffic};
use crate::limits::board::ROWS_MAX;
use crate::server::admin_cluster::synchronous;
use bytes::Bytes;
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_common::vitals::{Finding, Level, Overview, Question, Reply, Row, Vitals, overview};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Something that began or ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Event {
    at_ms: u64,
    /// Whether it began; otherwise it has ended.
    begun: bool,
    #[serde(flatten)]
    what: Finding,
}

impl Event {
    pub(super) fn begun(what: Finding, at_ms: u64) -> Event {
        Event { at_ms, begun: true, what }
    }

    pub(super) fn ended(what: Finding, at_ms: u64) -> Event {
        Event { at_ms, begun: false, what }
    }

    /// Logs the event unless it is a notice. It is no warning, because a planned restart causes
    /// findings too, and a fault is logged as one where it occurs.
    pub(super) fn log(&self) {
        let Finding { code, level, hosts, title, .. } = &self.what;
        if *level != Level::Notice {
            let hosts = Vec::from_iter(hosts.iter().map(|it| it.host.as_str())).join(",");
            let hosts = Some(hosts.as_str()).filter(|hosts| !hosts.is_empty());
            let change = if self.begun { "new" } else { "resolved" };
            tracing::info!(code = &**code, hosts, "{change} finding: {title}");
        }
    }
}

/// The reply to `/v1/vitals`.
#[derive(Serialize)]
struct OverviewReply {
    #[serde(flatten)]
    overview: Overview,
    /// Empty without a cluster.
    members: Vec<Member>,
}

impl Operator {
    /// Replies to a query about this node from another node's dashboard.
    pub(in crate::server) fn answer_other_dashboard(&self, question: &[u8]) -> Option<Bytes> {
        if let Ok(query) = serde_json::from_slice(question) {
            return self.answer_query(query);
        }
        let answer = match serde_json::from_slice(question).ok()? {
            Question::Overview | Question::Findings => serde_json::to_vec(&self.vitals()),
            Question::Events => serde_json::to_vec(&self.board.inner.lock().events),
            Question::Node(_) => serde_json::to_vec(&self.detail()),
            Question::Clients => serde_json::to_vec(&self.busiest_clients()),
            Question::Traffic => serde_json::to_vec(&self.traffic(None)),
            Question::Key(name) => serde_json::to_vec(&self.found(0, &name)?),
            Question::KeyIn(database, name) => serde_json::to_vec(&self.found(database, &name)?),
            Question::Databases => serde_json::to_vec(&self.stored_databases()),
            Question::AllDatabases => serde_json::to_vec(&self.database_counts()),
        };
        answer.ok().map(Bytes::from)
    }

    /// Other nodes that are up.
    fn up_others(&self, seen: Option<&Seen>) -> Vec<u64> {
        let me = self.number();
        let up = seen.into_iter().flat_map(|seen| &seen.up);
        up.map(|node| node.number()).filter(|node| Some(*node) != me).collect()
    }

    /// Reports of other nodes, for which it waits a little.
    pub(in crate::server) fn reports(
        &self,
        seen: Option<&Seen>,
    ) -> impl Future<Output = Vec<Vitals>> + Send + use<> {
        self.ask_others(seen, Question::Overview)
    }

    /// The disk failures of nodes that count as down. Such a node has no lease, but still replies.
    pub(super) fn disk_failures(
        &self,
        seen: Option<&Seen>,
    ) -> impl Future<Output = Vec<Finding>> + Send + use<> {
        let down = seen.into_iter().flat_map(|seen| &seen.published.down);
        let reports =
            self.ask_nodes::<Vitals>(down.map(|it| it.number()).collect(), Question::Findings);
        async move {
            let findings = reports.await.into_iter().flat_map(|vitals| vitals.findings);
            findings.filter(|finding| finding.code == "log_failing").collect()
        }
    }

    pub(super) fn ask_others<T: DeserializeOwned>(
        &self,
        seen: Option<&Seen>,
        question: Question,
    ) -> impl Future<Output = Vec<T>> + Send + use<T> {
        self.ask_nodes(self.up_others(seen), question)
    }

    fn ask_nodes<T: DeserializeOwned>(
        &self,
        nodes: Vec<u64>,
        question: Question,
    ) -> impl Future<Output = Vec<T>> + Send + use<T> {
        let (others, channel) = (self.board.others.clone(), self.server.queries.clone());
        async move {
            let answers = others.ask_all(&channel, nodes, question).await;
            answers.iter().filter_map(|(_, answer)| serde_json::from_slice(answer).ok()).collect()
        }
    }

    fn overview(&self) -> impl Future<Output = OverviewReply> + Send + use<> {
        let (mut seen, own, peers) = (self.seen(), self.vitals(), self.server.peers());
        let findings = seen.as_ref().map(|seen| self.cluster_findings(seen)).unwrap_or_default();
        let state = seen.as_ref().map(|seen| &seen.published.state);
        let mut start = Overview {
            at_ms: clock::now().0,
            asked: own.id,
            cluster: state.map(|state| state.cluster.to_string()).unwrap_or_default(),
            copies: state.map_or(1, |state| state.settings.factor.into()),
            sync_databases: state.map(|it| synchronous::databases(it)).unwrap_or_default(),
            findings,
            groups: seen.as_ref().map(|seen| seen.facts().groups),
            ..Overview::default()
        };
        let members = seen.as_ref().map(|seen| self.describe_members(seen)).unwrap_or_default();
        let reports = self.reports(seen.as_ref());
        let sync = synchronous::of_cluster(self.server.peers(), seen.as_ref().and_then(Seen::sync));
        let disks = self.disk_failures(seen.as_ref());
        let outages = self.board.outages.clone();
        async move {
            let (mut reports, sync, disks) = tokio::join!(reports, sync, disks);
            start.findings.extend(disks);
            outages.lock().remember(&reports, clock::now().0);
            reports.push(own);
            if let Some(seen) = &mut seen {
                peers.add_lags(seen).await;
            }
            let nodes = seen.as_ref().map_or_else(|| vec![alone()], Seen::rows);
            let overview = overview(Overview { sync, nodes, ..start }, &reports);
            OverviewReply { overview, members }
        }
    }

    /// Everything about this node.
    fn detail(&self) -> serde_json::Value {
        let vitals = self.vitals();
        let facts = self.server.facts();
        let inner = self.board.inner.lock();
        json!({
            "vitals": vitals,
            "lines": inner.history.lines(),
            "day": inner.history.day(),
            "times_ms": inner.point_times,
            "policy": facts.policy,
            "log": { "policy": facts.log.policy, "state": facts.log.health.name() },
            "workers": [facts.workers_active, self.shared.metrics.worker_count()],
        })
    }
}

/// The row of a node without a cluster.
fn alone() -> Row {
    Row { state: "up".into(), primaries: 1024, copies: 1024, ..Row::default() }
}

pub(super) fn reply(value: &impl Serialize) -> Reply {
    Reply::Json(serde_json::to_string(value).unwrap_or_default())
}

impl Operator {
    /// Answers a question of the dashboard for a user who may ask it.
    pub(super) async fn answer(&self, question: Question, user: &User) -> Reply {
        match question {
            Question::Overview => reply(&self.overview().await),
            Question::Findings => {
                let seen = self.seen();
                reply(&self.findings(seen.as_ref()).await)
            }
            Question::Events => {
                let seen = self.seen();
                let others = self.ask_others::<Vec<Event>>(seen.as_ref(), Question::Events);
                drop(seen);
                let mut events: Vec<Event> = others.await.into_iter().flatten().collect();
                // All nodes see the same cluster: what is about it is taken from this one.
                events.retain(|event| event.what.node.is_some());
                events.extend(self.board.inner.lock().events.iter().cloned());
                events.sort_by_key(|event| std::cmp::Reverse(event.at_ms));
                events.truncate(ROWS_MAX);
                reply(&events)
            }
            Question::Node(node) if self.number().unwrap_or(0) == node => reply(&self.detail()),
            Question::Node(node) => {
                let answer = self.server.queries.ask_one(node, &Question::Node(node)).await;
                let text = answer.and_then(|answer| String::from_utf8(answer.into()).ok());
                match text {
                    Some(text) => Reply::Json(text),
                    None => Reply::Nothing(format!("node {node} is not responding")),
                }
            }
            Question::Clients => {
                let seen = self.seen();
                let others = self.ask_others::<Vec<clients::Row>>(seen.as_ref(), Question::Clients);
                drop(seen);
                let own = self.busiest_clients();
                reply(&clients::busiest(others.await.into_iter().flatten().chain(own)))
            }
            Question::Traffic if !user.sees_everything() => {
                let others = self.query_others(&Query::TrafficFor(user.name().into())).await;
                reply(&self.join_traffic(others, Some(user)))
            }
            Question::Traffic => {
                let seen = self.seen();
                let others = self.ask_others::<traffic::Traffic>(seen.as_ref(), Question::Traffic);
                drop(seen);
                reply(&self.join_traffic(others.await, None))
            }
            Question::Key(name) => self.find_key(0, &name, user).await,
            Question::KeyIn(database, name) => self.find_key(database, &name, user).await,
            Question::Databases => reply(&self.pinned_database_rows().await),
            Question::AllDatabases => reply(&self.all_database_rows().await),
        }
    }
}
