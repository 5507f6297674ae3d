//! Describes masters, replicas and Sentinels with the fields of Redis Sentinel. Nodes send no pings
//! or INFO commands to each other, so the times since those are 0. Pure.

use super::directory::Directory;
use crate::server::deployment::Located;
use crabcache_common::config::Master;
use crabcache_protocol::command::reply::ReplyWriter;

/// Redis's default, which has no counterpart here.
const FAILOVER_TIMEOUT_MS: u64 = 180_000;

/// The fields of an instance. All values are strings, as in Redis.
pub(super) struct Instance(Vec<(&'static str, String)>);

impl Instance {
    pub(super) fn master(directory: &Directory<'_>, master: &Master, at: Located<'_>) -> Instance {
        let others = directory.other_sentinels().len();
        Instance::new(directory, master.name.clone(), at, "master")
            .with_role("master")
            .with("config-epoch", directory.epoch(master.database))
            .with("num-slaves", directory.replicas(master.database).len())
            .with("num-other-sentinels", others)
            .with("quorum", others.div_ceil(2) + 1)
            .with("failover-timeout", FAILOVER_TIMEOUT_MS)
            .with("parallel-syncs", 1)
    }

    pub(super) fn replica(
        directory: &Directory<'_>,
        master: &Master,
        (primary_node, primary): Located<'_>,
        at @ (node, address): Located<'_>,
    ) -> Instance {
        let is_linked = directory.is_up(node) && directory.is_up(primary_node);
        let has_copy = directory.has_copy(master.database, node);
        Instance::new(directory, format!("{}:{}", address.host, address.port), at, "slave")
            .with_role("slave")
            .with("master-link-down-time", 0)
            .with("master-link-status", if is_linked { "ok" } else { "err" })
            .with("master-host", &primary.host)
            .with("master-port", primary.port)
            .with("slave-priority", if has_copy { 100 } else { 0 })
            .with("slave-repl-offset", 0)
            .with("replica-announced", 1)
    }

    pub(super) fn sentinel(directory: &Directory<'_>, at: Located<'_>) -> Instance {
        Instance::new(directory, at.0.to_string(), at, "sentinel")
            .with("last-hello-message", 0)
            .with("voted-leader", "?")
            .with("voted-leader-epoch", 0)
    }

    pub(super) fn write(&self, out: &mut dyn ReplyWriter) {
        out.map(self.0.len());
        for (field, value) in &self.0 {
            out.bulk(field.as_bytes());
            out.bulk(value.as_bytes());
        }
    }

    fn new(
        directory: &Directory<'_>,
        name: String,
        (node, address): Located<'_>,
        role: &str,
    ) -> Instance {
        let is_up = directory.is_up(node);
        let mut instance = Instance(vec![("name", name)])
            .with("ip", &address.host)
            .with("port", address.port)
            .with("runid", node)
            .with("flags", if is_up { role.to_owned() } else { format!("s_down,{role}") })
            .with("link-pending-commands", 0)
            .with("link-refcount", 1)
            .with("last-ping-sent", 0)
            .with("last-ok-ping-reply", 0)
            .with("last-ping-reply", 0);
        if !is_up {
            // rueidis looks for this field instead of the flag.
            instance = instance.with("s-down-time", directory.down_after_ms());
        }
        instance.with("down-after-milliseconds", directory.down_after_ms())
    }

    fn with_role(self, role: &str) -> Instance {
        self.with("info-refresh", 0).with("role-reported", role).with("role-reported-time", 0)
    }

    fn with(mut self, field: &'static str, value: impl std::fmt::Display) -> Instance {
        self.0.push((field, value.to_string()));
        self
    }
}

/// Writes a master's part of SENTINEL INFO-CACHE: the age and text of its INFO, and of that of each
/// replica. The texts have only the fields that describe roles.
pub(super) fn write_info_cache(
    directory: &Directory<'_>,
    master: &Master,
    out: &mut dyn ReplyWriter,
) {
    let mut texts = Vec::new();
    if let Some((node, primary)) = directory.master(master.database) {
        texts.push("# Replication\r\nrole:master\r\n".to_owned());
        let link = if directory.is_up(node) { "up" } else { "down" };
        let replica = format!(
            "# Replication\r\nrole:slave\r\nmaster_host:{}\r\nmaster_port:{}\r\n\
             master_link_status:{link}\r\n",
            primary.host, primary.port
        );
        texts.extend(std::iter::repeat_n(replica, directory.replicas(master.database).len()));
    }
    out.bulk(master.name.as_bytes());
    out.array(texts.len());
    for text in texts {
        out.array(2);
        out.integer(0);
        out.bulk(text.as_bytes());
    }
}
