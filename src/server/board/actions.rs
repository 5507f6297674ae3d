//! The dashboard's actions. Each stands for a command, needs that command's permission, and can be
//! planned without being performed.

use super::super::Operator;
use super::brief;
use super::login::Viewer;
use super::remote::Query;
use crate::audit::{OK, command_text};
use crate::dispatch::Answer;
use cluster::database::Database;
use crabcache_common::config::plural;
use crabcache_common::vitals::{Refusal, Reply};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::{CrabcacheOp, SaveOp, SessionOp};
use crabcache_protocol::resp::Version;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::SocketAddr;
use std::sync::Arc;

/// The names of the actions, and their commands.
pub(super) const ACTIONS: [(&str, &str); 8] = [
    ("drain", "crabcache|drain"),
    ("undrain", "crabcache|undrain"),
    ("remove", "crabcache|remove"),
    ("forget", "crabcache|forget"),
    ("failover", "crabcache|failover"),
    ("move", "crabcache|move"),
    ("kill", "client|kill"),
    ("snapshot", "bgsave"),
];

/// The body of a request to plan or perform an action.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Action {
    action: String,
    /// The node that it concerns; 0 without a cluster.
    node: u64,
    #[serde(default)]
    force: bool,
    /// For `move`: a slot, or a range such as `0-31`.
    slots: Option<String>,
    /// For `kill`: the client's ID and address. IDs alone repeat after a restart.
    id: Option<u64>,
    address: Option<SocketAddr>,
    /// The revision of the plan that the user saw.
    revision: Option<u64>,
    /// What the user typed to confirm.
    confirm: Option<String>,
}

/// An action that a node performs by itself, without Raft.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NodeTask {
    Kill { id: u64, address: SocketAddr },
    Snapshot,
}

/// How an action is performed.
enum Route {
    /// As a subcommand of CRABCACHE.
    Cluster(CrabcacheOp),
    /// By the node that it concerns.
    Node(NodeTask),
}

fn invalid(reason: impl Into<String>) -> Reply {
    Reply::Refused(Refusal::Invalid, reason.into())
}

/// A command's error without its code.
fn conflict(error: &str) -> Reply {
    let reason = error.trim_start_matches("ERR ").trim_start_matches("TRYAGAIN ");
    Reply::Refused(Refusal::Conflict, reason.into())
}

impl Action {
    /// The command that the action stands for, and the task if it needs no Raft.
    fn command(&self) -> Result<(Vec<String>, Option<NodeTask>), Reply> {
        let Some((name, command)) = ACTIONS.into_iter().find(|(name, _)| *name == self.action)
        else {
            let names = ACTIONS.map(|(name, _)| name).join(", ");
            return Err(invalid(format!("unknown action: expected one of {names}")));
        };
        if self.force && !["remove", "forget", "failover"].contains(&name) {
            return Err(invalid(format!("{name} cannot be forced")));
        }
        let mut words: Vec<String> = command.split('|').map(str::to_uppercase).collect();
        let mut task = None;
        match name {
            "snapshot" => task = Some(NodeTask::Snapshot),
            "kill" => {
                let client = self.id.zip(self.address);
                let (id, address) =
                    client.ok_or_else(|| invalid("kill needs `id` and `address`"))?;
                words.extend(["ID".into(), id.to_string(), "ADDR".into(), address.to_string()]);
                task = Some(NodeTask::Kill { id, address });
            }
            "move" => {
                let slots = self.slots.as_deref().ok_or_else(|| invalid("move needs `slots`"))?;
                let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
                words.extend([first.trim().into(), last.trim().into(), self.node.to_string()]);
            }
            _ => {
                words.push(self.node.to_string());
                words.extend(self.force.then(|| "FORCE".into()));
            }
        }
        Ok((words, task))
    }

    /// The text that the user must type, if the action cannot be undone.
    fn confirmation(&self) -> Option<String> {
        (self.force || self.action == "forget").then(|| format!("node {}", self.node))
    }
}

impl Operator {
    /// Checks the user's permission for an action. Returns its command and how to perform it.
    fn route(&self, viewer: &Viewer, action: &Action) -> Result<(Vec<String>, Route), Reply> {
        let (words, task) = action.command()?;
        let route = match (self.check_command(viewer, Database::SPREAD, &words)?.session_op(), task)
        {
            (_, Some(task)) => Route::Node(task),
            (Some(SessionOp::Crabcache(op)), None) => Route::Cluster(op),
            _ => return Err(invalid("unknown action")),
        };
        Ok((words, route))
    }

    /// Describes what an action would do.
    pub(super) async fn plan_action(
        &self,
        viewer: &Viewer,
        action: &Action,
    ) -> Result<Reply, Reply> {
        let (words, route) = self.route(viewer, action)?;
        let plan = match route {
            Route::Cluster(op) => self.preview(op, &words[2..]).await.map(|plan| json!(plan)),
            Route::Node(task) => {
                self.run_task_on(action.node, task, true).await.map(|it| json!({ "summary": it }))
            }
        };
        let mut plan = plan.map_err(|error| conflict(&error))?;
        plan["confirm"] = json!(action.confirmation());
        Ok(Reply::Json(plan.to_string()))
    }

    /// Performs an action and records it.
    pub(super) async fn perform_action(
        self: Arc<Operator>,
        viewer: Viewer,
        action: &Action,
    ) -> Result<Reply, Reply> {
        let (words, route) = self.route(&viewer, action)?;
        if let Some(text) = action.confirmation().filter(|it| action.confirm.as_ref() != Some(it)) {
            return Err(invalid(format!("this cannot be undone: confirm it by typing \"{text}\"")));
        }
        let mut command = command_text(words.iter().map(String::as_bytes));
        let result = match route {
            Route::Cluster(op) => {
                let missing = || invalid("`revision` is missing: take it from the action's plan");
                self.change_at(op, &words[2..], action.revision.ok_or_else(missing)?).await
            }
            Route::Node(task) => {
                if action.node != self.number().unwrap_or(0) {
                    command = format!("{command} (on node {})", action.node);
                }
                let result = self.run_task_on(action.node, task, false).await;
                result.map(|it| json!({ "changed": true, "message": it, "failed": 0 }).to_string())
            }
        };
        let outcome = result.as_ref().err().map_or(OK, String::as_str).to_owned();
        self.record_change(viewer, command, outcome).await;
        result.map(Reply::Json).map_err(|error| conflict(&error))
    }

    async fn run_task_on(
        &self,
        node: u64,
        task: NodeTask,
        is_plan: bool,
    ) -> Result<String, String> {
        if node == self.number().unwrap_or(0) {
            return self.run_task(task, is_plan);
        }
        let reply = self.server.queries.ask_patiently(node, &Query::Task { task, is_plan }).await;
        let reply = reply.and_then(|reply| serde_json::from_slice(&reply).ok());
        reply.unwrap_or_else(|| Err(format!("node {node} is not responding")))
    }

    /// Performs a task on this node, or only describes it. Never waits.
    pub(super) fn run_task(&self, task: NodeTask, is_plan: bool) -> Result<String, String> {
        let node = self.number().map_or("this node".into(), |node| format!("node {node}"));
        match task {
            NodeTask::Kill { id, address } => {
                let mut clients = self.shared.clients.all().into_iter();
                let client = clients.find(|client| client.id == id && client.peer == address);
                let client = client.ok_or("the client is no longer connected")?;
                if !is_plan {
                    client.abort();
                    return Ok(format!("closed the connection of {address}"));
                }
                let name = brief(&client.names.lock().name);
                let name = if name.is_empty() { name } else { format!(" ({name})") };
                Ok(format!("{node} closes the connection of {address}{name}, which may reconnect"))
            }
            NodeTask::Snapshot if is_plan => {
                self.server.idle_snapshotter()?;
                let keys =
                    self.server.shard_stats.all_shards().iter().map(|shard| shard.items).sum();
                let keys = plural(keys, "key", "keys");
                Ok(format!(
                    "{node} writes a snapshot of {keys} while it continues to serve clients"
                ))
            }
            NodeTask::Snapshot => {
                let no_args = Args::new(&[], &[]);
                let reply = Answer::encode(Version::Resp2, |out| {
                    self.server.save_at_once(SaveOp::BgSave, no_args, out)
                });
                match String::from_utf8_lossy(&reply).trim_end().strip_prefix('-') {
                    Some(error) => Err(error.into()),
                    None => Ok(format!("{node} has started to write a snapshot")),
                }
            }
        }
    }
}
