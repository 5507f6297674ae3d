//! CRABCACHE: operators' commands to inspect and change a cluster, on any of its nodes. Replies are
//! JSON; errors say what to do. Knows neither Raft nor other nodes: a [`ClusterAdmin`] proposes the
//! changes.

mod asked;
mod changes;
pub(super) mod config_set;
pub(super) mod databases;
mod forecast;
mod form;
mod growth;
mod lockout;
mod majority;
pub(super) mod memory;
mod plan;
mod preview;
mod settings;
mod sharing;
pub(super) mod status;
pub(super) mod synchronous;

use super::Operator;
use crate::dispatch::{Answer, encoded};
use crate::limits::operators::{ADMIN_DECISIONS_MAX, ADMIN_NEWS_LOOK_MS, ADMIN_NEWS_MS_MAX};
use crate::worker::{Client, ClusterAdmin, Ordered, Pause, Session, Shared};
use asked::Asked;
use changes::Change;
use cluster::control::majority::Presence;
use cluster::control::{ControlState, Outcome, Rejection, SharedChange};
use cluster::node::NodeId;
use cluster::published::Published;
use crabcache_common::config::plural;
use crabcache_common::vitals::Later;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::CrabcacheOp;
use serde_json::{Value, json};
use status::{Gathered, Seen};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

pub(super) const NO_CLUSTER: &str =
    "ERR this node does not belong to a cluster: cluster.enabled is false";

impl Operator {
    /// Executes a subcommand of CRABCACHE; the arguments include both names.
    pub(super) fn admin_cluster(
        self: &Arc<Operator>,
        op: CrabcacheOp,
        words: Args<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let Some(admin) = self.shared.admin() else {
            out.error(if self.server.is_cluster_enabled {
                super::cluster::STARTING
            } else {
                NO_CLUSTER
            });
            return None;
        };
        let args: Vec<&[u8]> = words.from(2).iter().collect();
        let asked = match Asked::read(op, &args) {
            Ok(asked) => asked,
            Err(error) => {
                out.error(&error);
                return None;
            }
        };
        let completed = match self.do_asked(admin, &asked, &session.client) {
            Ok(completed) => completed,
            Err(error) => {
                out.error(&error);
                return None;
            }
        };
        let shared = self.shared.clone();
        let answer: Later<Result<String, String>> = match completed {
            Completed::Now(text) => {
                out.bulk(text.as_bytes());
                return None;
            }
            Completed::Later(answer) => answer,
            Completed::Ordered(order) => {
                Box::pin(async move { order.carried_out(&shared, &asked).await })
            }
        };
        let version = session.version;
        session.answer_later(async move {
            let answer = answer.await;
            encoded(version, |out| match answer {
                Ok(text) => out.bulk(text.as_bytes()),
                Err(error) => out.error(&error),
            })
        });
        Some(Pause::Reply)
    }

    fn do_asked(
        self: &Arc<Operator>,
        admin: &dyn ClusterAdmin,
        asked: &Asked,
        client: &Client,
    ) -> Result<Completed, String> {
        if let Asked::Form { without, accepts_loss } = asked {
            let seeds = self.server.config.lock().cluster.seeds.clone();
            let told = form::form(admin, &seeds, without, *accepts_loss)
                .map_err(|error| format!("ERR {error}"))?;
            return Ok(Completed::Now(message(true, &told, 0)));
        }
        // Their own objections would advise options that cannot help.
        if matches!(asked, Asked::Node { .. } | Asked::Recover { .. }) {
            majority::refusal(admin).map_or(Ok(()), Err)?;
        }
        let seen = self.seen_cluster(admin);
        let Seen { published, up, .. } = &seen;
        match asked {
            Asked::Status => return Ok(Completed::Later(Box::pin(self.status(seen)))),
            Asked::RecoverMajority { without, accepts_loss } => {
                let reply = majority::recover(admin, without, *accepts_loss);
                return Ok(Completed::Later(Box::pin(reply)));
            }
            _ if !published.state.is_formed() => {
                let reason = published.trouble.as_deref().unwrap_or("the cluster is being formed");
                return Err(format!("ERR there is no cluster yet: {reason}"));
            }
            Asked::Plan => return Ok(Completed::Later(Box::pin(self.plan(seen)))),
            Asked::Settings { pairs, .. } if pairs.is_empty() => {
                return Ok(Completed::Now(settings::json(&published.state).to_string()));
            }
            Asked::SettingsOfNodes => {
                let (operator, state) = (self.clone(), published.state.clone());
                let reply = async move { Ok(operator.settings_with_nodes(&state).await) };
                return Ok(Completed::Later(Box::pin(reply)));
            }
            Asked::Settings { .. }
            | Asked::Recover { .. }
            | Asked::Node { .. }
            | Asked::Move { .. }
            | Asked::MoveDatabase { .. }
            | Asked::Token { .. }
            | Asked::Form { .. } => {}
        }
        let shared = match asked {
            Asked::Settings { pairs, .. } => settings::shared_change(pairs)?,
            _ => SharedChange::new(),
        };
        let involves_nodes = memory::needs_check(asked, &published.state)
            || synchronous::names_mode(asked)
            || !shared.is_empty();
        if !involves_nodes {
            return Order::of(admin, asked, &published.state, up);
        }
        // Other objections come first, and need no reply from other nodes.
        changes::change(asked, &published.state, up)?;
        if matches!(asked, Asked::Settings { force: false, .. })
            && let Some(why) = self.lockout(&published.state, &shared, client)?
        {
            return Err(format!("ERR this would lock you out: {why}; use FORCE to do it anyway"));
        }
        let change = self.clone().change_with_nodes(asked.clone(), shared, seen);
        Ok(Completed::Later(Box::pin(change)))
    }

    /// Makes a change unless nodes lack the memory for it or cannot obey it, and waits for a new
    /// mode or new shared settings to take effect.
    async fn change_with_nodes(
        self: Arc<Operator>,
        asked: Asked,
        shared: SharedChange,
        Seen { published, up, .. }: Seen,
    ) -> Result<String, String> {
        let state = &published.state;
        let sizes = self.cluster_memory(published.me.map(|me| me.node)).await;
        memory::check_fit(&asked, state, &sizes)?;
        if !shared.is_empty() {
            self.check_on_nodes(state, &shared).await?;
        }
        let admin = self.shared.admin().ok_or(NO_CLUSTER)?;
        let mut order = Order::of(admin, &asked, state, &up)?;
        if let Completed::Ordered(order) = &mut order {
            order.told.extend(forecast::hit_ratio(&asked, state, &sizes));
        }
        let mut reply = order.reply(&self.shared, &asked).await?;
        if !shared.is_empty() {
            reply = with_note(&reply, &self.until_shared(state, &shared).await);
        }
        if synchronous::names_mode(&asked) {
            synchronous::until_in_force(&self.server.peers()).await?;
        }
        Ok(reply)
    }

    /// The status with the findings of all nodes, for which it waits a little.
    fn status(
        &self,
        mut seen: Seen,
    ) -> impl Future<Output = Result<String, String>> + Send + use<> {
        let findings = self.findings(Some(&seen));
        let sizes = self.database_sizes(&seen.published);
        let sync = synchronous::of_cluster(self.server.peers(), seen.sync());
        let (own, reports) = (self.vitals(), self.reports(Some(&seen)));
        let (spread, peers) = (self.spread_size(&seen.published), self.server.peers());
        async move {
            let (findings, mut reports, spread, sizes, sync, ()) =
                tokio::join!(findings, reports, spread, sizes, sync, peers.add_lags(&mut seen));
            reports.push(own);
            Ok(status::json(&seen, &Gathered { findings, reports, spread, sizes, sync }))
        }
    }

    /// The planned moves, with the leader's swaps.
    fn plan(&self, seen: Seen) -> impl Future<Output = Result<String, String>> + Send + use<> {
        let (mut swaps, reports) = (self.balance.lock().swaps.clone(), self.reports(Some(&seen)));
        async move {
            swaps.extend(reports.await.into_iter().flat_map(|vitals| vitals.swaps));
            Ok(plan::json(&seen.published.state, &seen.up, &swaps))
        }
    }

    /// The reply to CRABCACHE STATUS, or why there is none.
    pub(super) async fn cluster_status(&self) -> Result<String, String> {
        let admin = self.shared.admin().ok_or("this node is not part of a cluster")?;
        self.status(self.seen_cluster(admin)).await
    }

    /// The cluster as this node sees it.
    pub(super) fn seen_cluster(&self, admin: &dyn ClusterAdmin) -> Seen {
        let (published, view) = (admin.published(), self.shared.views.get());
        let census = admin.census().filter(|census| !census.has_majority());
        let (up, lost_majority) = match census {
            Some(census) => (census.nodes(Presence::Survivor), majority::diagnosis(&census)),
            None => (up(&self.shared, &published), None),
        };
        let copies = self.shared.copies();
        let lags = copies.map(|copies| copies.all_behind()).unwrap_or_default();
        let leased = view.is_some_and(|view| view.is_leased());
        let commit_lag_ms = self.shared.commits.lag_ms();
        let (clocks, impairments) = (admin.clocks(), admin.impairments());
        let reachability = admin.reachability();
        Seen {
            published,
            clocks,
            up,
            lags,
            impairments,
            reachability,
            leased,
            lost_majority,
            commit_lag_ms,
        }
    }
}

/// The nodes that seem to be up.
fn up(shared: &Shared, published: &Published) -> BTreeSet<NodeId> {
    let view = shared.views.get();
    let is_up = |node: &NodeId| {
        published.me.is_some_and(|me| me.node == *node)
            || view.as_ref().is_some_and(|view| view.is_up(*node))
    };
    let members = published.state.nodes.iter().filter(|(_, node)| node.is_member());
    members.map(|(id, _)| *id).filter(is_up).collect()
}

/// The result of a request.
enum Completed {
    /// A reply that is available now.
    Now(String),
    /// A reply that waits for other nodes.
    Later(Later<Result<String, String>>),
    /// A change that was proposed.
    Ordered(Order),
}

impl Completed {
    async fn reply(self, shared: &Shared, asked: &Asked) -> Result<String, String> {
        match self {
            Completed::Now(text) => Ok(text),
            Completed::Later(answer) => answer.await,
            Completed::Ordered(order) => order.carried_out(shared, asked).await,
        }
    }
}

/// A change that was proposed.
struct Order {
    outcome: Ordered,
    /// The revision of the state for which it was decided.
    revision: u64,
    /// What to say when it succeeds.
    told: String,
    /// Groups that it leaves out.
    left: usize,
}

impl Order {
    /// Proposes what was asked for, if anything is to be changed.
    fn of(
        admin: &dyn ClusterAdmin,
        asked: &Asked,
        state: &ControlState,
        up: &BTreeSet<NodeId>,
    ) -> Result<Completed, String> {
        let (command, told, left) = match changes::change(asked, state, up)? {
            Change::Nothing(told) => return Ok(Completed::Now(message(false, &told, 0))),
            Change::Order(command, told) => (command, told, 0),
            Change::Part(command, told, left) => (command, told, left),
        };
        let outcome = admin.propose(*command);
        Ok(Completed::Ordered(Order { outcome, revision: state.revision, told, left }))
    }

    /// Waits for the result. This node may not have heard of the last change yet, which may have
    /// been made through another node a moment ago: then it waits for it and decides again.
    async fn carried_out(mut self, shared: &Shared, asked: &Asked) -> Result<String, String> {
        for tries_left in (0..ADMIN_DECISIONS_MAX).rev() {
            let outcome = self.outcome.await;
            let outcome = outcome.map_err(|reason| majority::failure(shared, &reason))?;
            let is_old = matches!(outcome, Outcome::Rejected(Rejection::Revision));
            let admin = shared.admin().filter(|_| is_old && tries_left > 0);
            let Some(admin) = admin else { return outcome_of(outcome, &self.told, self.left) };
            let published = newer(admin, self.revision).await;
            match Order::of(admin, asked, &published.state, &up(shared, &published))? {
                Completed::Now(text) => return Ok(text),
                Completed::Later(answer) => return answer.await,
                Completed::Ordered(order) => self = order,
            }
        }
        Err(format!("ERR {}", changes::explain(Rejection::Revision)))
    }
}

/// The cluster once this node knows of another revision, or after a while.
async fn newer(admin: &dyn ClusterAdmin, revision: u64) -> Arc<Published> {
    for _ in 0..ADMIN_NEWS_MS_MAX / ADMIN_NEWS_LOOK_MS {
        let published = admin.published();
        if published.state.revision != revision {
            return published;
        }
        sleep(Duration::from_millis(ADMIN_NEWS_LOOK_MS)).await;
    }
    admin.published()
}

fn outcome_of(outcome: Outcome, told: &str, left: usize) -> Result<String, String> {
    match outcome {
        Outcome::Done | Outcome::Registered(_) => Ok(message(true, told, left)),
        Outcome::Rejected(rejection) => Err(format!("ERR {}", changes::explain(rejection))),
        Outcome::Changed(results) => {
            let failed: Vec<Rejection> = results.iter().filter_map(|r| r.err()).collect();
            match failed.first() {
                None => Ok(message(true, told, left)),
                Some(first) if failed.len() == results.len() => {
                    Err(format!("{} {}", changes::code(*first), changes::explain(*first)))
                }
                Some(first) => {
                    let groups = plural(failed.len() as u64, "group", "groups");
                    let why = changes::explain(*first);
                    let told = format!("{told}; {groups} failed: {why}");
                    Ok(message(true, &told, left + failed.len()))
                }
            }
        }
    }
}

/// Reply to a request: whether anything changed, a text for people, and the number of groups that
/// failed.
fn message(changed: bool, told: &str, failed: usize) -> String {
    json!({ "changed": changed, "message": told, "failed": failed }).to_string()
}

/// Appends to the text of a [`message`].
fn with_note(reply: &str, note: &str) -> String {
    let mut reply: Value = serde_json::from_str(reply).unwrap_or_default();
    reply["message"] = format!("{}{note}", reply["message"].as_str().unwrap_or_default()).into();
    reply.to_string()
}
