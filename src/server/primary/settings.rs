//! CONFIG GET in a pinned database. Nodes can differ, and for settings about data and scripts the
//! primary's value is the one in force.

use super::{LaterReply, PeerCommand, Primary, is_error};
use crate::dispatch::encoded;
use crate::server::settings::write_settings;
use crate::worker::Session;
use crabcache_common::config::redis;
use crabcache_protocol::command::Args;
use crabcache_protocol::resp::{Version, split_command};

/// The settings that take effect where a command is executed.
const OF_PRIMARY: [&str; 12] = [
    "memory.max_memory",
    "memory.max_items",
    "memory.policy",
    "memory.keep_prefixes",
    "memory.compression",
    "memory.stream_block_entries",
    "databases.policy",
    "databases.max_memory",
    "server.script_time",
    "server.stop_writing_scripts",
    "server.validation",
    "slowlog.latency",
];

impl Primary {
    /// CONFIG GET; `None` if the primary has no say in these settings.
    pub(super) fn get(self, patterns: Args<'_>, session: &Session) -> Option<LaterReply> {
        let (database, version) = (session.database, session.version);
        let patterns = Vec::from_iter(patterns.iter());
        let mut found = self.server.find_settings(&patterns, &self.server.deployment(session));
        let is_remote =
            |name: &&String| redis::own_name(name).is_some_and(|name| OF_PRIMARY.contains(&name));
        let mut names = found.iter().map(|(name, _)| name).filter(is_remote).peekable();
        names.peek()?;
        let words = ["CONFIG", "GET"].into_iter().chain(names.map(String::as_str));
        let command = PeerCommand::new(database, Version::Resp2, words.map(str::as_bytes))?;
        Some(Box::pin(async move {
            let reply = self.ask(command).await.unwrap_or_default();
            if is_error(&reply) {
                return reply;
            }
            for pair in split_command(&reply).unwrap_or_default().as_chunks::<2>().0 {
                if let Some((_, value)) = found.iter_mut().find(|it| it.0.as_bytes() == pair[0]) {
                    *value = String::from_utf8_lossy(pair[1]).into_owned();
                }
            }
            encoded(version, |out| write_settings(&found, out))
        }))
    }
}
