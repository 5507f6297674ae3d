//! CONFIG: shows and changes settings while the node runs.

use super::Server;
use super::admin_cluster::config_set::Assignment;
use super::deployment::{Deployment, Role, host_and_port};
use crate::dispatch::{Answer, Buffers, Settings, encoded};
use crate::worker::{Call, Pause, Session};
use cluster::control::SETTINGS;
use cluster::database::Database;
use crabcache_common::config::{self, Config, KEYS, Key, Scope, redis, shared};
use crabcache_common::limits::MAX_MEMORY_BYTES_MIN;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::session::ConfigOp;
use std::time::Duration;

/// Redis's name of the policy, which stands for that of the selected database.
pub(super) const POLICY: &str = "maxmemory-policy";

impl Server {
    /// Executes a client's subcommand of CONFIG. A connection that sees the cluster as one server
    /// changes the settings of all nodes.
    pub(super) fn config_command(
        &self,
        op: ConfigOp,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        let (args, version) = (call.args.from(2), session.version);
        let caller = self.deployment(session);
        match (op, self.itself.upgrade().filter(|_| self.is_cluster_enabled && caller.forwards)) {
            (ConfigOp::Set, Some(_)) => {
                let assignments = self.shareable(args).map_err(|text| out.error(&text)).ok()?;
                if !assignments.is_empty() {
                    let operator = self.operator(out)?;
                    let (client, database) = (session.client.clone(), caller.database);
                    session.answer_later(async move {
                        let done =
                            operator.config_set_shared(&assignments, database, &client).await;
                        encoded(version, |out| match done {
                            Ok(()) => out.simple("OK"),
                            Err(text) => out.error(&text),
                        })
                    });
                    return Some(Pause::Reply);
                }
            }
            // In a transaction, the reply must follow the changes before it.
            (ConfigOp::Get, Some(server)) if !call.may_wait => {
                let patterns: Vec<Vec<u8>> = args.iter().map(<[u8]>::to_vec).collect();
                session.answer_later(async move {
                    let patterns = Vec::from_iter(patterns.iter().map(Vec::as_slice));
                    let found = server.find_settings(&patterns, &caller);
                    encoded(version, |out| write_settings(&found, out))
                });
                return Some(Pause::Reply);
            }
            _ => {}
        }
        let classes = self.shared.events.classes();
        let reply = out.capture(|out| self.configure(op, args, &caller, out));
        if call.may_wait && self.shared.events.classes() != classes {
            return self.answer_when_relayed(reply, session, out);
        }
        out.raw(&reply);
        None
    }

    /// Executes a subcommand of CONFIG on this node alone; `args` exclude both names.
    pub(super) fn configure(
        &self,
        op: ConfigOp,
        args: Args<'_>,
        caller: &Deployment,
        out: &mut Answer<'_>,
    ) {
        match op {
            ConfigOp::Get => {
                write_settings(&self.find_settings(&Vec::from_iter(args.iter()), caller), out);
            }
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
        patterns: &[&[u8]],
        caller: &Deployment,
    ) -> Vec<(String, String)> {
        let config = self.config_in_force();
        let mut found = redis::get(&config, patterns);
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

    /// The settings in force. Those that a node's configuration has only for forming a cluster
    /// have the cluster's values.
    fn config_in_force(&self) -> Config {
        let mut config = self.config.lock().clone();
        let published = self.shared.admin().map(|admin| admin.published());
        if let Some(published) = published.filter(|it| it.state.is_formed()) {
            let (own, held) = (&mut config.cluster, &published.state.settings);
            own.replication = held.replication;
            own.replication_factor = held.factor;
            own.sync_databases = held.chosen_sync_databases();
            own.lost_group_after =
                (!held.waits_for_disks()).then(|| Duration::from_millis(held.lost_group_after_ms));
            own.join = held.join;
        }
        config
    }

    /// The settings with these names and values, on a node of any size.
    fn with_pairs(&self, config: &Config, pairs: &[(&[u8], &[u8])]) -> Result<Config, String> {
        let mut next = config.clone();
        redis::set(&mut next, pairs).map_err(|text| {
            let mut held = SETTINGS.iter().filter(|row| row.is_in_file && self.is_cluster_enabled);
            match held.any(|row| text.contains(&format!("'cluster.{}'", row.name))) {
                true => format!("{text}; change it with `crabcache cluster config set`"),
                false => text,
            }
        })?;
        Ok(next)
    }

    /// Checks the arguments of CONFIG SET, and returns the settings that the cluster can store.
    fn shareable(&self, args: Args<'_>) -> Result<Vec<Assignment>, String> {
        let (pairs, now) = (pairs(args).ok_or(errors::SYNTAX)?, self.config_in_force());
        let next = self.with_pairs(&now, &pairs)?;
        let assignment = |(name, value): &(&[u8], &[u8])| {
            let [name, value] = [name, value].map(|it| String::from_utf8_lossy(it).into_owned());
            let key = redis::own_name(&name).and_then(Key::find)?;
            (key.scope == Scope::Cluster).then_some(Assignment { key, name, value })
        };
        let assignments: Vec<Assignment> = pairs.iter().filter_map(assignment).collect();
        // One node and the cluster cannot change in one step.
        match KEYS.iter().find(|key| key.scope == Scope::Node && key.get(&now) != key.get(&next)) {
            Some(key) if !assignments.is_empty() => Err(format!(
                "ERR CONFIG SET failed (possibly related to argument '{}') - it is a setting of \
                 each node, so set it in a command of its own",
                key.name
            )),
            _ => Ok(assignments),
        }
    }

    /// The settings after CONFIG SET with these arguments, or its error.
    fn changed_config(
        &self,
        config: &Config,
        args: Args<'_>,
        database: Database,
    ) -> Result<Config, String> {
        let pairs = pairs(args).ok_or(errors::SYNTAX)?;
        let mut next = self.with_pairs(config, &pairs)?;
        if pairs.iter().any(|(name, _)| name.eq_ignore_ascii_case(POLICY.as_bytes())) {
            next.confine_policy(database, config.memory.policy);
        }
        self.check(config, &next).map(|()| next).map_err(|(name, reason)| {
            format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
        })
    }

    fn config_set(&self, args: Args<'_>, database: Database, out: &mut Answer<'_>) {
        let _turn = self.changing_config.lock();
        let config = &self.config_in_force();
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
