//! Sends commands about data and scripts to the primary of the selected pinned database, so that a
//! client of any node sees one server. Commands about connections stay on the client's node.
//!
//! These commands do not take the path of forwarded ones, because SCRIPT KILL must overtake those
//! and INFO must work without a primary. If the primary does not reply, commands that change or
//! save something fail. The client's node executes the others.

mod command;
mod refusals;
mod save;
mod settings;
mod statistics;

pub(super) use command::PeerCommand;
pub(super) use refusals::RefusalNotice;

use super::Server;
use super::peers::PeerQuery;
use crate::dispatch::{Answer, encoded};
use crate::worker::{Call, Pause, Session};
use bytes::Bytes;
use cluster::database::Database;
use cluster::node::NodeId;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{
    ConfigOp, ConnectionOp, FunctionOp, LatencyOp, MemoryOp, SaveOp, ScriptOp, SessionOp,
};
use futures_util::future::{BoxFuture, FutureExt, join_all};
use std::sync::Arc;

const NO_REPLY: &str = "the primary of the database is not responding";

/// The future reply to a client.
type LaterReply = BoxFuture<'static, Bytes>;

/// The primary of a pinned database, which may be this node.
#[derive(Clone)]
pub(super) struct Primary {
    server: Arc<Server>,
    node: NodeId,
    me: NodeId,
}

impl Server {
    /// The primary of a database; `None` for database 0, and on a node without peers.
    pub(super) fn primary_of(&self, database: Database) -> Option<Primary> {
        let group = database.group()?;
        let view = self.shared.views.get().filter(|view| view.state().nodes.len() > 1)?;
        let server = self.itself.upgrade().filter(|_| self.queries.is_open())?;
        let node = view.topology().owner(group)?;
        Some(Primary { server, node, me: view.me() })
    }

    /// Starts a command that needs other nodes because a pinned database is selected. `None` if
    /// this node executes it as usual.
    pub(super) fn run_on_primary(&self, call: &Call<'_>, session: &mut Session) -> Option<Pause> {
        if !self.may_concern_primary(call, session) {
            return None;
        }
        let primary = self.primary_of(session.database)?;
        let command = PeerCommand::new(session.database, session.version, call.args.iter())?;
        let reply = match call.op {
            SessionOp::Script(ScriptOp::Flush) => primary.run_everywhere(command).boxed(),
            _ if primary.is_here() => return None,
            SessionOp::Config(ConfigOp::Get) => primary.get(call.args.from(2), session)?,
            SessionOp::Config(ConfigOp::ResetStat) => {
                // Not later, or this command would not be counted.
                self.statistics.reset();
                primary.run(command).boxed()
            }
            SessionOp::Latency(op) => primary.latency(op, command).boxed(),
            SessionOp::Script(ScriptOp::Load) => primary.run_on_both(command).boxed(),
            SessionOp::Save(SaveOp::Save) => primary.save(session.version).boxed(),
            SessionOp::Script(ScriptOp::Exists) => primary.scripts_exist(command).boxed(),
            SessionOp::Save(_)
            | SessionOp::Script(ScriptOp::Kill)
            | SessionOp::Function(FunctionOp::Kill) => primary.run_there(command).boxed(),
            _ => primary.run(command).boxed(),
        };
        session.answer_later(reply);
        Some(Pause::Reply)
    }

    fn may_concern_primary(&self, call: &Call<'_>, session: &Session) -> bool {
        if !session.database.is_pinned() || session.client.is_sentinel() || !call.may_wait {
            return false;
        }
        match call.op {
            SessionOp::Config(ConfigOp::Get | ConfigOp::ResetStat)
            | SessionOp::Memory(MemoryOp::Stats | MemoryOp::MallocStats)
            | SessionOp::Save(_)
            | SessionOp::Script(ScriptOp::Load | ScriptOp::Flush)
            | SessionOp::Function(FunctionOp::Stats) => true,
            SessionOp::Latency(op) => op != LatencyOp::Histogram,
            // This node's own script comes first, since it makes the node reply BUSY.
            SessionOp::Script(ScriptOp::Kill) | SessionOp::Function(FunctionOp::Kill) => {
                !self.shared.status.flags().is_busy()
            }
            SessionOp::Script(ScriptOp::Exists) => {
                let exists = |out: &mut Answer<'_>| {
                    self.shared.scripting.script_command(ScriptOp::Exists, call.args.from(2), out);
                };
                Answer::encode(session.version, exists).windows(2).any(|reply| reply == b":0")
            }
            SessionOp::Connection(ConnectionOp::Ping) => {
                self.refusal_notice.is_current()
                    && call.args.len() <= 2
                    && !session.only_subscribes()
            }
            _ => false,
        }
    }
}

impl Primary {
    pub(super) fn is_here(&self) -> bool {
        self.node == self.me
    }

    /// The primary's reply to a command, if it sends one.
    pub(super) async fn ask(&self, command: PeerCommand) -> Option<Bytes> {
        self.ask_node(self.node, command).await
    }

    async fn ask_node(&self, node: NodeId, command: PeerCommand) -> Option<Bytes> {
        if node != self.me {
            return self.server.peers().ask_while_up(node, &PeerQuery::Command(command)).await;
        }
        // SCRIPT LOAD compiles, which must not delay the worker.
        let server = self.server.clone();
        tokio::task::spawn_blocking(move || server.execute_for_peer(&command)).await.ok()?
    }

    /// Executes a command on this node. An empty reply, at shutdown, closes the connection.
    async fn run_here(&self, command: PeerCommand) -> Bytes {
        self.ask_node(self.me, command).await.unwrap_or_default()
    }

    /// Executes a command on the primary, or on this node if the primary does not reply.
    async fn run(self, command: PeerCommand) -> Bytes {
        match self.ask(command.clone()).await {
            Some(reply) => reply,
            None => self.run_here(command).await,
        }
    }

    /// Executes a command that would be misleading on any node but the primary.
    async fn run_there(self, command: PeerCommand) -> Bytes {
        let version = command.version();
        let reply = self.ask(command).await;
        reply.unwrap_or_else(|| encoded(version, |out| out.error(&format!("ERR {NO_REPLY}"))))
    }

    /// SCRIPT EXISTS: EVALSHA works if either the primary or this node has the script.
    async fn scripts_exist(self, command: PeerCommand) -> Bytes {
        let own = self.run_here(command.clone()).await;
        match self.ask(command).await {
            // The two arrays differ only in digits.
            Some(theirs) if theirs.len() == own.len() && !is_error(&theirs) && !is_error(&own) => {
                own.iter().zip(&theirs).map(|(own, theirs)| *own.max(theirs)).collect()
            }
            Some(_) | None => own,
        }
    }

    /// Executes a command on the primary and, unless it fails there, on this node.
    async fn run_on_both(self, command: PeerCommand) -> Bytes {
        match self.ask(command.clone()).await {
            Some(reply) if is_error(&reply) => reply,
            Some(_) | None => self.run_here(command).await,
        }
    }

    /// Executes a command on the primary and, unless it fails there, on all other nodes.
    async fn run_everywhere(self, command: PeerCommand) -> Bytes {
        let reply = self.clone().run(command.clone()).await;
        if !is_error(&reply) {
            join_all(self.others().map(|node| self.ask_node(node, command.clone()))).await;
        }
        reply
    }

    /// The nodes that are up, including this one, without the primary.
    fn others(&self) -> impl Iterator<Item = NodeId> {
        let up = self.server.peers().up().into_iter().filter_map(NodeId::new);
        up.chain([self.me]).filter(|node| *node != self.node)
    }
}

pub(super) fn is_error(reply: &[u8]) -> bool {
    reply.starts_with(b"-")
}
