//! CONFIG in a pinned database. Settings about data and scripts are changed on the primary and on
//! the nodes that may succeed it, so that they survive a failover.

use super::command::SCRIPT_RUNS;
use super::{LaterReply, NO_REPLY, PeerCommand, Primary, is_error};
use crate::dispatch::encoded;
use crate::limits::primary::{CONFIG_WAIT_MS_MAX, CONFIG_WAITING_MAX, STEP_MS};
use crate::server::settings::write_settings;
use crate::worker::Session;
use bytes::Bytes;
use cluster::node::NodeId;
use crabcache_common::clock;
use crabcache_common::config::redis;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::resp::{Version, split_command};
use futures_util::future::{FutureExt, join_all};
use std::sync::Arc;
use std::time::Duration;

/// The nodes on which CONFIG SET changes a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// The client's node.
    Connected,
    /// The primary and replicas of the database. Other nodes may have a different size.
    Holders,
    /// All nodes.
    All,
    /// All nodes, but for each client the value of its own node is in force.
    AllConnected,
}

impl Scope {
    fn of(name: &str) -> Scope {
        match redis::own_name(name) {
            Some("memory.max_memory" | "memory.max_items") => Scope::Holders,
            Some(
                "memory.policy"
                | "memory.stream_block_entries"
                | "databases.policy"
                | "databases.max_memory"
                | "server.script_time"
                | "server.stop_writing_scripts"
                | "server.validation"
                | "slowlog.latency",
            ) => Scope::All,
            Some("server.keyspace_events") => Scope::AllConnected,
            Some(_) | None => Scope::Connected,
        }
    }
}

impl Primary {
    /// CONFIG GET; `None` if the primary has no say in these settings.
    pub(super) fn get(self, patterns: Args<'_>, session: &Session) -> Option<LaterReply> {
        let (database, version) = (session.database, session.version);
        let mut found = self.server.find_settings(patterns, &self.server.deployment(session));
        let is_remote = |name: &&String| matches!(Scope::of(name), Scope::Holders | Scope::All);
        let mut names = found.iter().map(|(name, _)| name).filter(is_remote).peekable();
        names.peek()?;
        let words = ["CONFIG", "GET"].into_iter().chain(names.map(String::as_str));
        let command = PeerCommand::new(database, Version::Resp2, words.map(str::as_bytes))?;
        Some(Box::pin(async move {
            let reply = self.ask(command).await.unwrap_or_default();
            if is_error(&reply) {
                return reply;
            }
            for pair in split_command(&reply).unwrap_or_default().chunks_exact(2) {
                if let Some((_, value)) = found.iter_mut().find(|it| it.0.as_bytes() == pair[0]) {
                    *value = String::from_utf8_lossy(pair[1]).into_owned();
                }
            }
            encoded(version, |out| write_settings(&found, out))
        }))
    }

    /// CONFIG SET; `None` if it concerns only this node, or is invalid.
    pub(super) fn set(self, command: PeerCommand) -> Option<LaterReply> {
        self.is_shared_and_valid(&command).then(|| self.set_everywhere(command).boxed())
    }

    /// Sends the other nodes a CONFIG SET that this node executes now.
    pub(super) fn set_in_background(self, command: PeerCommand) {
        if !self.is_shared_and_valid(&command) {
            return;
        }
        // Each waiting command holds a clone.
        let turn = self.server.config_turn.clone();
        if Arc::strong_count(&turn) > CONFIG_WAITING_MAX {
            return tracing::warn!("CONFIG SET changed only this node: too many are waiting");
        }
        tokio::spawn(async move {
            let _turn = turn.lock().await;
            let nodes = self.others().chain([self.node]).filter(|node| *node != self.me);
            join_all(nodes.map(|node| self.set_on(node, &command))).await;
        });
    }

    /// Checks what can be checked before any node is changed.
    fn is_shared_and_valid(&self, command: &PeerCommand) -> bool {
        let (server, Some(database)) = (&self.server, command.database()) else { return false };
        let is_valid_here = |own: PeerCommand| {
            let config = server.config.lock().clone();
            own.with_args(|args| server.changed_config(&config, args.from(2), database).is_ok())
        };
        command.with_settings(|name| Scope::of(name) != Scope::Connected).is_some()
            && command.with_args(|args| server.accepts_syntax(args.from(2)))
            && self.part_for(self.me, command).is_none_or(is_valid_here)
    }

    /// The primary goes first, so that nothing has changed if it refuses.
    async fn set_everywhere(self, command: PeerCommand) -> Bytes {
        let (version, _turn) = (command.version(), self.server.config_turn.lock().await);
        match self.set_on(self.node, &command).await {
            Some(reply) if is_error(&reply) => return reply,
            Some(_) => {}
            None => {
                let text = format!("ERR CONFIG SET failed - {NO_REPLY}");
                return encoded(version, |out| out.error(&text));
            }
        }
        // The primary's own notice of a tiny limit could arrive after the caller's next command.
        if command.with_settings(|name| Scope::of(name) == Scope::Holders).is_some() {
            self.server.refusal_notice.renew();
        }
        let (primary, command) = (&self, &command);
        let set = |node| async move { (node, primary.set_on(node, command).await) };
        let nodes = self.others().filter(|node| self.part_for(*node, command).is_some());
        let replies = join_all(nodes.map(set)).await;
        // The caller's next write may be one whose event it expects.
        let messenger = self.server.shared.others.messenger.get();
        if let Some(relayed) = messenger.and_then(|messenger| messenger.relay()) {
            relayed.await;
        }
        outcome("CONFIG SET", replies, version)
    }

    /// Changes the settings that concern a node. `None` if there are none, or it does not reply.
    async fn set_on(&self, node: NodeId, command: &PeerCommand) -> Option<Bytes> {
        let part = self.part_for(node, command)?;
        let until = clock::monotonic_nanos() + CONFIG_WAIT_MS_MAX * 1_000_000;
        loop {
            let reply = self.ask_node(node, part.clone()).await;
            let error = reply.as_deref().and_then(error_text);
            if error == Some(SCRIPT_RUNS) && clock::monotonic_nanos() < until {
                tokio::time::sleep(Duration::from_millis(STEP_MS)).await;
                continue;
            }
            if reply.is_none() || error.is_some() && node != self.node {
                let reason = error.unwrap_or("no reply");
                tracing::warn!(node = node.number(), reason, "CONFIG SET failed on a node");
            }
            return reply;
        }
    }

    /// The part of a CONFIG SET that concerns a node, if there is any.
    fn part_for(&self, node: NodeId, command: &PeerCommand) -> Option<PeerCommand> {
        let (view, group) = (self.server.shared.views.get()?, command.database()?.group()?);
        let is_holder =
            node == self.node || view.topology().holders(group).replicas.contains(&node);
        command.with_settings(|name| match Scope::of(name) {
            Scope::Connected => node == self.me,
            Scope::Holders => is_holder,
            Scope::All | Scope::AllConnected => true,
        })
    }

    /// CONFIG REWRITE on all nodes, since CONFIG SET may have changed them all.
    pub(super) async fn rewrite(self, command: PeerCommand) -> Bytes {
        let reply = self.run_here(command.clone()).await;
        if is_error(&reply) {
            return reply;
        }
        let nodes = self.others().chain([self.node]).filter(|node| *node != self.me);
        let rewrite = |node| self.ask_node(node, command.clone()).map(move |reply| (node, reply));
        outcome("CONFIG REWRITE", join_all(nodes.map(rewrite)).await, command.version())
    }
}

/// OK, or an error that names the first node that refused a command or did not reply.
fn outcome(name: &str, replies: Vec<(NodeId, Option<Bytes>)>, version: Version) -> Bytes {
    let mut errors = replies.iter().filter_map(|(node, reply)| {
        Some((node.number(), reply.as_deref().map_or(Some("no reply"), error_text)?))
    });
    encoded(version, |out| match errors.next() {
        Some((node, text)) => out
            .error(&format!("ERR {name} succeeded on some nodes, but not on node {node}: {text}")),
        None => out.simple("OK"),
    })
}

fn error_text(reply: &[u8]) -> Option<&str> {
    str::from_utf8(reply.strip_prefix(b"-")?).ok().map(str::trim_end)
}
