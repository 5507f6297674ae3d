//! The Replication section of INFO, which describes the listener of the connection.

use super::{Report, Text};
use crate::server::deployment::{Role, Upstream, host_and_port};

pub(super) fn replication(text: &mut Text, report: &Report<'_>) {
    let Report { reading, deployment, progress } = *report;
    match deployment.role() {
        Role::Primary => text.field("role", "master"),
        Role::Replica(upstream) => replica(text, report, upstream.as_ref()),
    }
    let replicas = deployment.replicas();
    text.field("connected_slaves", replicas.len());
    for (i, (node, at)) in replicas.into_iter().enumerate() {
        let (offset, lag) = progress.of_replica(node);
        text.line(format_args!(
            "slave{i}:ip={},port={},state=online,offset={offset},lag={lag}",
            at.host, at.port
        ));
    }
    text.field("master_failover_state", "no-failover");
    text.field("master_replid", progress.primary_run_id.as_ref().unwrap_or(&reading.facts.run_id));
    text.field("master_replid2", "0000000000000000000000000000000000000000");
    text.field("master_repl_offset", progress.offset);
    text.fields(
        reading,
        "second_repl_offset:-1 repl_backlog_active:0 repl_backlog_size:0 \
         repl_backlog_first_byte_offset:0 repl_backlog_histlen:0",
    );
}

fn replica(text: &mut Text, report: &Report<'_>, upstream: Option<&Upstream>) {
    let (host, port) = host_and_port(upstream);
    let is_linked = upstream.is_some_and(|it| it.is_linked);
    text.field("role", "slave");
    text.field("master_host", host);
    text.field("master_port", port);
    text.field("master_link_status", if is_linked { "up" } else { "down" });
    text.field("master_last_io_seconds_ago", if is_linked { 0 } else { -1 });
    text.field("master_sync_in_progress", 0);
    text.field("slave_read_repl_offset", report.progress.offset);
    text.field("slave_repl_offset", report.progress.offset);
    if !is_linked {
        text.field("master_link_down_since_seconds", -1);
    }
    // In Redis, a replica with priority 0 is never promoted.
    text.field("slave_priority", if report.deployment.is_replica_with_copy() { 100 } else { 0 });
    text.field("slave_read_only", 1);
    text.field("replica_announced", 1);
}
