//! Subcommands of CLUSTER that change a Redis Cluster, and what to use instead.

use crabcache_protocol::command::session::ClusterChange;

/// The error for a subcommand that would change the cluster, with the command to use instead.
pub(super) fn instead(change: ClusterChange) -> &'static str {
    match change {
        ClusterChange::Meet => {
            "ERR nodes join through their configuration: `crabcache cluster add` creates it for a \
             new node and explains how to start the node"
        }
        ClusterChange::Forget => {
            "ERR use `crabcache cluster remove`, or `crabcache cluster forget` for a lost node"
        }
        ClusterChange::AssignSlots => {
            "ERR slots are assigned automatically: use `crabcache cluster rebalance`, or \
             `crabcache cluster move` for individual groups"
        }
        ClusterChange::SetSlot => "ERR slots move in groups of 16: use `crabcache cluster move`",
        ClusterChange::Replicate => {
            "ERR replicas are assigned automatically: set replication_factor with `crabcache \
             cluster config`"
        }
        ClusterChange::Failover => "ERR use `crabcache cluster failover`",
        ClusterChange::Reset => "ERR use `crabcache cluster remove`",
        ClusterChange::SetEpoch => {
            "ERR epochs are managed automatically: see `crabcache cluster status`"
        }
        ClusterChange::SaveConfig => {
            "ERR the cluster state is saved automatically: see `crabcache cluster status`"
        }
    }
}
