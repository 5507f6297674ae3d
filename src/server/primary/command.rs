//! A command that a node executes for a client of another node, without a connection.

use crate::dispatch::Answer;
use crate::limits::primary::COMMAND_BYTES_MAX;
use crate::server::Server;
use bytes::Bytes;
use cluster::database::Database;
use crabcache_common::clock;
use crabcache_protocol::command::parse::{self, Action};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{
    ConfigOp, ConnectionOp, FunctionOp, NodeOp, SaveOp, SessionOp,
};
use crabcache_protocol::command::{Arg, Args};
use crabcache_protocol::resp::Version;
use serde::{Deserialize, Serialize};

/// The error for a CONFIG SET that would wait for a script. The sender repeats the command.
const SCRIPT_RUNS: &str = "TRYAGAIN a long script is running";

/// A command with the database and protocol of its connection. The reply is in that protocol.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::server) struct PeerCommand {
    database: u8,
    resp3: bool,
    /// Each byte is one character, since JSON has no binary strings.
    words: Vec<String>,
}

impl PeerCommand {
    /// Copies a command; `None` if it is too long.
    pub(in crate::server) fn new<'w>(
        database: Database,
        version: Version,
        words: impl Iterator<Item = &'w [u8]>,
    ) -> Option<PeerCommand> {
        let mut left = COMMAND_BYTES_MAX;
        let copy = |word: &[u8]| {
            left = left.checked_sub(word.len() + size_of::<String>())?;
            Some(word.iter().copied().map(char::from).collect())
        };
        let words = words.map(copy).collect::<Option<_>>()?;
        Some(PeerCommand { database: database.number(), resp3: version == Version::Resp3, words })
    }

    fn database(&self) -> Option<Database> {
        Database::new(self.database)
    }

    pub(super) fn version(&self) -> Version {
        if self.resp3 { Version::Resp3 } else { Version::Resp2 }
    }

    /// Whether it is SCRIPT KILL or FUNCTION KILL.
    pub(in crate::server) fn is_kill(&self) -> bool {
        matches!(&self.words[..], [_, second] if second.eq_ignore_ascii_case("kill"))
    }

    /// Calls `read` with the words of the command.
    pub(super) fn with_args<T>(&self, read: impl FnOnce(Args<'_>) -> T) -> T {
        let bytes = |word: &String| Arg::Shared(word.chars().map(|byte| byte as u8).collect());
        read(Args::new(&[], &self.words.iter().map(bytes).collect::<Vec<_>>()))
    }
}

impl Server {
    /// Executes a command and returns its reply; `None` if it is not one that nodes send.
    pub(in crate::server) fn execute_for_peer(&self, command: &PeerCommand) -> Option<Bytes> {
        let (database, mut is_known) = (command.database()?, false);
        let reply = Answer::encode(command.version(), |out| {
            is_known = command.with_args(|args| self.execute_args(args, database, out)).is_some();
        });
        is_known.then_some(reply)
    }

    fn execute_args(&self, args: Args<'_>, database: Database, out: &mut Answer<'_>) -> Option<()> {
        let request = parse::parse(args, clock::now(), 0).ok()?;
        let Action::Session(op) = request.action else { return None };
        let shared = &self.shared;
        if let Some(text) = shared.refusal(request.spec) {
            out.error(&text);
            return Some(());
        }
        match op {
            // Only nodes of 0.1.2 send CONFIG SET and REWRITE. Waiting here would delay the other
            // nodes' SCRIPT KILL.
            SessionOp::Config(ConfigOp::Set)
                if shared.script_holds_any(shared.engine.all_shards()) =>
            {
                out.error(SCRIPT_RUNS);
            }
            SessionOp::Config(op) => {
                self.configure(op, args.from(2), &self.deployment_of(database), out)
            }
            SessionOp::Connection(ConnectionOp::Ping) if args.len() == 1 => out.simple("PONG"),
            SessionOp::Connection(ConnectionOp::Ping) => out.bulk(args.get(1)),
            SessionOp::Node(NodeOp::Info) => {
                out.verbatim(&self.own_info(&self.deployment_of(database), args.from(1)));
            }
            SessionOp::Memory(op) => self.memory(op, out),
            SessionOp::Save(op) if op != SaveOp::Save => self.save_at_once(op, args.from(1), out),
            SessionOp::Script(op) => shared.scripting.script_command(op, args.from(2), out),
            SessionOp::Function(op @ (FunctionOp::Kill | FunctionOp::Stats)) => {
                shared.scripting.function_command(op, args.from(2), out);
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::{COMMAND_BYTES_MAX, Database, PeerCommand, Version};
    use crate::server::QueryQueue;
    use crate::server::peers::PeerQuery;

    fn command(word: &[u8]) -> Option<PeerCommand> {
        PeerCommand::new(Database::STANDALONE, Version::Resp2, [word].into_iter())
    }

    #[test]
    fn binary_words_survive_json() {
        let word: Vec<u8> = (0..=u8::MAX).collect();
        let json = serde_json::to_vec(&command(&word).unwrap()).unwrap();
        let received: PeerCommand = serde_json::from_slice(&json).unwrap();
        received.with_args(|args| assert_eq!(args.get(0), word));
        assert!(command(&vec![0; COMMAND_BYTES_MAX]).is_none());
    }

    #[test]
    fn only_kill_is_urgent() {
        for (second, queue) in [("Kill", QueryQueue::Kill), ("FLUSH", QueryQueue::Commands)] {
            let words = ["FUNCTION", second].into_iter().map(str::as_bytes);
            let command = PeerCommand::new(Database::STANDALONE, Version::Resp2, words).unwrap();
            let query = serde_json::to_vec(&PeerQuery::Command(command)).unwrap();
            assert_eq!(QueryQueue::of(&query), queue);
        }
    }
}
