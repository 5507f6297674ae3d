//! CONFIG: shows and changes settings while the node runs.

use super::Server;
use super::deployment::{Deployment, Role, host_and_port};
use crate::dispatch::{Answer, Buffers, Settings};
use cluster::database::Database;
use crabcache_common::config::{self, Config, redis, shared};
use crabcache_common::limits::MAX_MEMORY_BYTES_MIN;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::ConfigOp;

/// Redis's name of the policy, which stands for that of the selected database.
const POLICY: &str = "maxmemory-policy";

impl Server {
    /// Executes a subcommand of CONFIG; `args` exclude both names.
    pub(super) fn configure(
        &self,
        op: ConfigOp,
        args: Args<'_>,
        caller: &Deployment,
        out: &mut Answer<'_>,
    ) {
        match op {
            ConfigOp::Get => write_settings(&self.find_settings(args, caller), out),
            ConfigOp::Set => self.config_set(args, caller.database, out),
            ConfigOp::ResetStat => {
                self.statistics.reset();
                out.simple("OK");
            }
            ConfigOp::Rewrite => self.config_rewrite(out),
        }
    }

    /// The names and values for CONFIG GET. `maxmemory-policy` is that of the database, and
    /// `port` that of the listener.
    pub(super) fn find_settings(
        &self,
        patterns: Args<'_>,
        caller: &Deployment,
    ) -> Vec<(String, String)> {
        let config = self.config.lock();
        let mut found = redis::get(&config, &patterns.iter().collect::<Vec<_>>());
        for (name, value) in &mut found {
            match name.to_ascii_lowercase().as_str() {
                // Such a connection sees a single cache, not a cluster.
                "cluster-enabled" if caller.forwards => *value = "no".into(),
                POLICY => *value = config.policy_of(caller.database).redis_name().into(),
                "port" => *value = caller.port.to_string(),
                "replicaof" | "slaveof" => {
                    if let Role::Replica(upstream) = caller.role() {
                        let (host, port) = host_and_port(upstream.as_ref());
                        *value = format!("{host} {port}");
                    }
                }
                _ => {}
            }
        }
        found
    }

    /// Whether the arguments of CONFIG SET are valid names and values, on a node of any size.
    pub(super) fn accepts_syntax(&self, args: Args<'_>) -> bool {
        let mut config = self.config.lock().clone();
        pairs(args).is_some_and(|pairs| redis::set(&mut config, &pairs).is_ok())
    }

    /// The settings after CONFIG SET with these arguments, or its error.
    pub(super) fn changed_config(
        &self,
        config: &Config,
        args: Args<'_>,
        database: Database,
    ) -> Result<Config, String> {
        let (pairs, mut next) = (pairs(args).ok_or(errors::SYNTAX)?, config.clone());
        redis::set(&mut next, &pairs)?;
        if pairs.iter().any(|(name, _)| name.eq_ignore_ascii_case(POLICY.as_bytes())) {
            next.confine_policy(database, config.memory.policy);
        }
        self.check(config, &next).map(|()| next).map_err(|(name, reason)| {
            format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
        })
    }

    fn config_set(&self, args: Args<'_>, database: Database, out: &mut Answer<'_>) {
        let _turn = self.changing_config.lock();
        let config = &self.config.lock().clone();
        let next = self.changed_config(config, args, database);
        match next.and_then(|next| self.configure_audit(config, &next).map(|()| next)) {
            Ok(mut next) => {
                shared::note_changes(config, &mut next);
                self.install(&next);
                out.simple("OK");
            }
            Err(text) => out.error(&text),
        }
    }

    /// CONFIG REWRITE. Only settings changed by CONFIG SET are written; others stay with the file,
    /// the environment or `--set`. This worker waits for the disk, as all of Redis does.
    fn config_rewrite(&self, out: &mut Answer<'_>) {
        let Some(path) = self.config_file() else {
            return out.error("ERR The server is running without a config file");
        };
        let _turn = self.changing_config.lock();
        let current = self.config.lock().clone();
        let written = config::rewrite(path, &current, &shared::changed_keys(&current));
        match written.and_then(|()| self.rewrite_users(path, &current)) {
            Ok(()) => {
                shared::note_rewrite(&mut self.config.lock());
                tracing::info!(path = %path.display(), "CONFIG REWRITE executed with success");
                out.simple("OK");
            }
            Err(reason) => {
                tracing::warn!(path = %path.display(), %reason, "CONFIG REWRITE failed");
                out.error(&format!("ERR Rewriting config file: {reason}"));
            }
        }
    }

    /// Checks that the running node can obey `config`, which follows `now`. An error has the name
    /// of a setting and the reason.
    pub(super) fn check(&self, now: &Config, config: &Config) -> Result<(), (&str, String)> {
        let (least, shards) =
            (self.shared.engine.max_memory_min(), self.shared.engine.shard_count());
        let too_small = |least: String, key: &str| {
            format!(
                "must be at least {least}, since this node has {shards} shards; to get fewer \
                 shards, restart it with this {key}"
            )
        };
        if config.memory.items_bound().is_some_and(|items| items < shards as u64) {
            return Err(("memory.max_items", too_small(shards.to_string(), "memory.max_items")));
        }
        match config.memory.max_bytes() {
            // The node then refuses what needs memory, so that clients can be tested.
            Some(bytes @ 0..MAX_MEMORY_BYTES_MIN)
                if now.memory.max_bytes() == Some(bytes) || !self.is_above_stored_data(bytes) => {}
            Some(bytes) if bytes < least && now.memory.max_bytes() != Some(bytes) => {
                return Err((
                    "maxmemory",
                    too_small(format!("{least} bytes"), "memory.max_memory"),
                ));
            }
            _ => {}
        }
        // A lower node limit is accepted: it may be needed in a hurry.
        if config.databases.max_memory != now.databases.max_memory
            && let Some(reason) = config.databases.oversized_quota(&config.memory)
        {
            return Err(("databases.max_memory", reason));
        }
        self.allow_clients(now, config).map_err(|most| {
            let reason =
                "The operating system is not able to handle the specified number of clients";
            ("maxclients", format!("{reason}, try with {most}"))
        })
    }

    /// Raises the open file limit for more clients, or returns how many are possible.
    fn allow_clients(&self, now: &Config, next: &Config) -> Result<(), usize> {
        let clients = next.server.max_clients;
        let files = self.files.filter(|_| clients > now.server.max_clients);
        files.map_or(Ok(()), |files| files.allow_clients(clients))
    }

    /// Replaces the values that [`Server::check`] refuses by the nearest possible ones. A node that
    /// was down or has joined later could not refuse them when the cluster changed them.
    pub(super) fn limit_to_node(&self, now: &Config, next: &mut Config) {
        if let Some(items) = next.memory.items_bound() {
            next.memory.max_items = items.max(self.shared.engine.shard_count() as u64);
        }
        if let Err(most) = self.allow_clients(now, next) {
            next.server.max_clients = most;
        }
    }

    /// Whether the node has data and a limit leaves space beside it. The client then expects
    /// writes to succeed.
    fn is_above_stored_data(&self, limit: u64) -> bool {
        let used: u64 = self.shard_stats.all_shards().iter().map(|shard| shard.used_bytes).sum();
        (1..limit).contains(&used)
    }

    /// Sets the databases that are synchronous, and so do not evict by default. Locks all shards.
    pub fn set_synchronous(&self, databases: cluster::database::DatabaseSet) {
        let _turn = self.changing_config.lock();
        // Threads that must not wait for a shard need the configuration meanwhile.
        let config = {
            let mut config = self.config.lock();
            config.memory.synchronous = databases;
            config.clone()
        };
        config.apply_databases(&self.shared.engine);
    }

    /// Whether `/metrics` includes the names of redis_exporter.
    pub fn has_redis_metrics(&self) -> bool {
        self.config.lock().metrics.redis_compat
    }

    /// Puts changed settings into force. The caller holds `changing_config`.
    pub(super) fn install(&self, config: &Config) {
        self.config.lock().clone_from(config);
        let Server { shared, .. } = self;
        let max_bytes = config.memory.max_bytes();
        shared.status.set_full(max_bytes.is_some_and(|bytes| bytes < MAX_MEMORY_BYTES_MIN));
        // Scripts that are allowed to exceed the limit still need space.
        let bytes = max_bytes.map(|bytes| bytes.max(shared.engine.max_memory_min()));
        shared.engine.set_limits(bytes, config.memory.items_bound());
        config.apply_databases(&shared.engine);
        shared.engine.set_stream_block_entries(config.memory.stream_block_entries);
        shared.engine.set_value_bytes_max(config.server.validation.value_bytes_max());
        shared.events.enable(&config.server.keyspace_events);
        shared.observe();
        shared.tracking.set_limits(Buffers::tracking_limits(config));
        shared.scripting.set_time_max(config.server.script_time);
        shared.scripting.set_stops_writers(config.server.stop_writing_scripts);
        shared.acl.log.set_len_max(config.server.acl_log_len);
        shared.slowlog.set_len_max(config.slowlog.max_len);
        shared.latency.set_least(config.slowlog.latency);
        shared.insight.configure(config.insight.enabled, &config.insight.prefixes);
        shared.guard.configure(&config.guard);
        shared.status.set_settings(Settings::of(config));
    }
}

/// The names and values in the arguments of CONFIG SET; `None` if a value is missing.
fn pairs(args: Args<'_>) -> Option<Vec<(&[u8], &[u8])>> {
    let pairs = (0..args.len()).step_by(2).map(|i| (args.get(i), args.get(i + 1)));
    args.len().is_multiple_of(2).then(|| pairs.collect())
}

/// Writes the reply to CONFIG GET.
pub(super) fn write_settings(found: &[(String, String)], out: &mut impl ReplyWriter) {
    out.map(found.len());
    for (name, value) in found {
        out.bulk(name.as_bytes());
        out.bulk(value.as_bytes());
    }
}
