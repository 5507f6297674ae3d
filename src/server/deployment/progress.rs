//! Replication offsets for INFO and ROLE. They count log records: those of a pinned database, or in
//! database 0 those of all groups that the node leads.

use super::{Deployment, Role};
use crate::server::Server;
use cluster::database::DATABASES;
use cluster::node::NodeId;
use cluster::record::Seq;
use cluster::replication::Lag;
use crabcache_protocol::command::reply::ReplyWriter;
use std::sync::atomic::{AtomicU64, Ordering};

/// The last offset that this node has seen of each database. It is reported while a long command
/// holds the database's shard, and by ROLE on a node without a copy.
#[derive(Debug, Default)]
pub(in crate::server) struct KnownOffsets([AtomicU64; DATABASES]);

/// How far a listener and its replicas have got.
#[derive(Clone, Debug, Default)]
pub(in crate::server) struct Progress {
    /// The run ID of the primary, if that is another node and has reported it.
    pub(in crate::server) primary_run_id: Option<String>,
    /// The offset of the listener.
    pub(in crate::server) offset: u64,
    lags: Vec<(NodeId, Lag)>,
}

impl Progress {
    /// The offset of a replica, and its lag in seconds. The lag is that of its node in any group,
    /// so the replica may be further.
    pub(in crate::server) fn of_replica(&self, node: NodeId) -> (u64, u64) {
        let lag = self.lags.iter().find(|(id, _)| *id == node).map(|(_, lag)| *lag);
        let Lag { records, ms, .. } = lag.unwrap_or_default();
        (self.offset.saturating_sub(records), ms / 1000)
    }
}

impl Server {
    /// The progress as far as this node knows it. Never waits for a long command.
    pub(in crate::server) fn progress(&self, deployment: &Deployment) -> Progress {
        let (Some(copies), Some(view)) = (self.shared.copies(), &deployment.view) else {
            return Progress::default();
        };
        let (records, mut lags) = copies.behind();
        let database = deployment.replicated_database();
        let Some(group) = database.group() else {
            // Lettuce never reads from a replica in a cluster whose offset is 0.
            let offset = records.max(u64::from(deployment.role() != Role::Primary));
            return Progress { primary_run_id: None, offset, lags };
        };
        let known = &self.known_offsets.0[database.index()];
        if view.keeps().contains(group)
            && let Some((_, seq)) = self.shared.engine.try_log_position(group)
        {
            known.store(seq.0, Ordering::Relaxed);
        }
        let offset = known.load(Ordering::Relaxed);
        let replicas = view.topology().holders(group).replicas.len();
        // On a node that does not lead the database, the lags are those of other groups.
        if !view.primary_of().contains(group)
            || copies.copies(group, Seq(offset)) as usize >= replicas
        {
            lags.clear();
        }
        Progress { primary_run_id: None, offset, lags }
    }

    /// Completes the progress with the INFO of the selected database's primary.
    pub(in crate::server) fn learn_progress(
        &self,
        progress: &mut Progress,
        deployment: &Deployment,
        primary_info: &str,
    ) {
        let database = deployment.database;
        if database != deployment.replicated_database() {
            return;
        }
        let field = |name| primary_info.lines().find_map(|line| line.strip_prefix(name));
        progress.primary_run_id = field("master_replid:").map(str::to_owned);
        // A listener that forwards its reads is as current as the primary.
        let offset = field("master_repl_offset:").and_then(|text| text.parse().ok());
        if let Some(offset) = offset.filter(|_| !deployment.is_replica_with_copy()) {
            progress.offset = offset;
            self.known_offsets.0[database.index()].store(offset, Ordering::Relaxed);
        }
    }

    /// Writes the reply to ROLE.
    pub(in crate::server) fn role(&self, deployment: &Deployment, out: &mut impl ReplyWriter) {
        let progress = self.progress(deployment);
        let Role::Replica(upstream) = deployment.role() else {
            let replicas = deployment.replicas();
            out.array(3);
            out.bulk(b"master");
            out.integer(progress.offset.cast_signed());
            out.array(replicas.len());
            for (node, address) in replicas {
                out.array(3);
                out.bulk(address.host.as_bytes());
                out.bulk(address.port.to_string().as_bytes());
                out.bulk(progress.of_replica(node).0.to_string().as_bytes());
            }
            return;
        };
        let is_linked = upstream.as_ref().is_some_and(|it| it.is_linked);
        let (host, port) = super::host_and_port(upstream.as_ref());
        out.array(5);
        out.bulk(b"slave");
        out.bulk(host.as_bytes());
        out.integer(port.into());
        out.bulk(if is_linked { "connected" } else { "connect" }.as_bytes());
        out.integer(if is_linked { progress.offset.cast_signed() } else { -1 });
    }
}
