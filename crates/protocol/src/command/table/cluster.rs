//! Rows of the command table: CLUSTER, which tells clients where slots are.

use crate::command::session::{ClusterChange, ClusterOp, SessionOp};
use crate::command::spec::Flag::{Admin, Loading, NoScript, Stale};
use crate::command::spec::{Argument, Docs, Family, Spec};

const SLOTS_RANGE: Argument = Argument::block(
    "slotsrange",
    &[Argument::integer("start-slot"), Argument::integer("end-slot")],
)
.token("SLOTSRANGE");
const ORDER_BY: Argument = Argument::block(
    "orderby",
    &[
        Argument::string("metric"),
        Argument::integer("limit").token("LIMIT").optional(),
        Argument::one_of("order", &[Argument::flag("asc", "ASC"), Argument::flag("desc", "DESC")])
            .optional(),
    ],
)
.token("ORDERBY");

/// The rows; subcommands follow their command.
pub(super) const ROWS: &[Spec] = &[
    Spec::container("cluster", Family::Server).docs(
        &Docs::new("A container for Redis Cluster commands.", "3.0.0", "cluster")
            .complexity("Depends on subcommand."),
    ),
    Spec::session("cluster|info", 2, Family::Server, SessionOp::Cluster(ClusterOp::Info))
        .flags(&[Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Returns information about the state of a node.", "3.0.0", "cluster")
                .complexity("O(1)"),
        ),
    Spec::session("cluster|myid", 2, Family::Server, SessionOp::Cluster(ClusterOp::MyId))
        .flags(&[Stale])
        .docs(&Docs::new("Returns the ID of a node.", "3.0.0", "cluster").complexity("O(1)")),
    Spec::session("cluster|keyslot", 3, Family::Server, SessionOp::Cluster(ClusterOp::KeySlot))
        .flags(&[Stale])
        .docs(
            &Docs::new("Returns the hash slot for a key.", "3.0.0", "cluster")
                .complexity("O(N) where N is the number of bytes in the key")
                .arguments(&[Argument::string("key")]),
        ),
    Spec::session("cluster|slots", 2, Family::Server, SessionOp::Cluster(ClusterOp::Slots))
        .flags(&[Loading, Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Returns the mapping of cluster slots to nodes.", "3.0.0", "cluster")
                .complexity("O(N) where N is the total number of Cluster nodes")
                .deprecated("7.0.0", "`CLUSTER SHARDS`")
                .history(&[
                    ("4.0.0", "Added node IDs."),
                    ("7.0.0", "Added additional networking metadata field."),
                ]),
        ),
    Spec::session("cluster|shards", 2, Family::Server, SessionOp::Cluster(ClusterOp::Shards))
        .flags(&[Loading, Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Returns the mapping of cluster slots to shards.", "7.0.0", "cluster")
                .complexity("O(N) where N is the total number of cluster nodes"),
        ),
    Spec::session("cluster|nodes", 2, Family::Server, SessionOp::Cluster(ClusterOp::Nodes))
        .flags(&[Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Returns the cluster configuration for a node.", "3.0.0", "cluster")
                .complexity("O(N) where N is the total number of Cluster nodes"),
        ),
    Spec::session(
        "cluster|countkeysinslot",
        3,
        Family::Server,
        SessionOp::Cluster(ClusterOp::CountKeysInSlot),
    )
    .flags(&[Stale])
    .docs(
        &Docs::new("Returns the number of keys in a hash slot.", "3.0.0", "cluster")
            .complexity("O(N) where N is the number of keys in the slot's group")
            .arguments(&[Argument::integer("slot")]),
    ),
    Spec::session(
        "cluster|getkeysinslot",
        4,
        Family::Server,
        SessionOp::Cluster(ClusterOp::GetKeysInSlot),
    )
    .flags(&[Stale])
    .tips(&["nondeterministic_output"])
    .docs(
        &Docs::new("Returns the key names in a hash slot.", "3.0.0", "cluster")
            .complexity("O(N) where N is the number of requested keys")
            .arguments(&[Argument::integer("slot"), Argument::integer("count")]),
    ),
    Spec::session(
        "cluster|slot-stats",
        -4,
        Family::Server,
        SessionOp::Cluster(ClusterOp::SlotStats),
    )
    .flags(&[Stale])
    .tips(&["nondeterministic_output", "request_policy:all_shards"])
    .docs(
        &Docs::new("Returns the number of keys in the slots of a node.", "8.2.0", "cluster")
            .complexity("O(N) where N is the number of keys in the groups of the slots")
            .arguments(&[Argument::one_of("filter", &[SLOTS_RANGE, ORDER_BY])]),
    ),
    Spec::session("cluster|myshardid", 2, Family::Server, SessionOp::Cluster(ClusterOp::MyId))
        .flags(&[Stale])
        .tips(&["nondeterministic_output"])
        .docs(&Docs::new("Returns the shard ID of a node.", "7.2.0", "cluster").complexity("O(1)")),
    Spec::session("cluster|links", 2, Family::Server, SessionOp::Cluster(ClusterOp::Links))
        .flags(&[Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new(
                "Returns a list of all links to and from peers in cluster.",
                "7.0.0",
                "cluster",
            )
            .complexity("O(N) where N is the total number of Cluster nodes"),
        ),
    Spec::session("cluster|replicas", 3, Family::Server, SessionOp::Cluster(ClusterOp::Replicas))
        .flags(&[Admin, Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Lists the replica nodes of a master node.", "5.0.0", "cluster")
                .complexity("O(N) where N is the number of replicas.")
                .arguments(&[Argument::string("node-id")]),
        ),
    Spec::session("cluster|slaves", 3, Family::Server, SessionOp::Cluster(ClusterOp::Replicas))
        .flags(&[Admin, Stale])
        .tips(&["nondeterministic_output"])
        .docs(
            &Docs::new("Lists the replica nodes of a master node.", "3.0.0", "cluster")
                .deprecated("5.0.0", "`CLUSTER REPLICAS`")
                .complexity("O(N) where N is the number of replicas.")
                .arguments(&[Argument::string("node-id")]),
        ),
    Spec::session(
        "cluster|count-failure-reports",
        3,
        Family::Server,
        SessionOp::Cluster(ClusterOp::CountFailureReports),
    )
    .flags(&[Admin, Stale])
    .tips(&["nondeterministic_output"])
    .docs(
        &Docs::new(
            "Returns the number of active failure reports active for a node.",
            "3.0.0",
            "cluster",
        )
        .complexity("O(N) where N is the number of failure reports")
        .arguments(&[Argument::string("node-id")]),
    ),
    Spec::session("cluster|help", 2, Family::Server, SessionOp::Help)
        .flags(&[Loading, Stale])
        .docs(
            &Docs::new("Returns helpful text about the different subcommands.", "5.0.0", "cluster")
                .complexity("O(1)"),
        ),
    refused(
        "cluster|meet",
        -4,
        ClusterChange::Meet,
        &Docs::new("Not supported: use `crabcache cluster add`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|forget",
        3,
        ClusterChange::Forget,
        &Docs::new("Not supported: use `crabcache cluster remove`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|addslots",
        -3,
        ClusterChange::AssignSlots,
        &Docs::new("Not supported: use `crabcache cluster rebalance`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|addslotsrange",
        -4,
        ClusterChange::AssignSlots,
        &Docs::new("Not supported: use `crabcache cluster rebalance`.", "7.0.0", "cluster"),
    ),
    refused(
        "cluster|delslots",
        -3,
        ClusterChange::AssignSlots,
        &Docs::new("Not supported: use `crabcache cluster rebalance`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|delslotsrange",
        -4,
        ClusterChange::AssignSlots,
        &Docs::new("Not supported: use `crabcache cluster rebalance`.", "7.0.0", "cluster"),
    ),
    refused(
        "cluster|flushslots",
        2,
        ClusterChange::AssignSlots,
        &Docs::new("Not supported: use `crabcache cluster rebalance`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|setslot",
        -4,
        ClusterChange::SetSlot,
        &Docs::new("Not supported: use `crabcache cluster move`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|replicate",
        3,
        ClusterChange::Replicate,
        &Docs::new("Not supported: use `crabcache cluster config`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|failover",
        -2,
        ClusterChange::Failover,
        &Docs::new("Not supported: use `crabcache cluster failover`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|reset",
        -2,
        ClusterChange::Reset,
        &Docs::new("Not supported: use `crabcache cluster remove`.", "3.0.0", "cluster"),
    )
    .flags(&[Admin, NoScript, Stale]),
    refused(
        "cluster|set-config-epoch",
        3,
        ClusterChange::SetEpoch,
        &Docs::new("Not supported: use `crabcache cluster status`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|bumpepoch",
        2,
        ClusterChange::SetEpoch,
        &Docs::new("Not supported: use `crabcache cluster status`.", "3.0.0", "cluster"),
    ),
    refused(
        "cluster|saveconfig",
        2,
        ClusterChange::SaveConfig,
        &Docs::new("Not supported: use `crabcache cluster status`.", "3.0.0", "cluster"),
    ),
];

/// A subcommand that would change a Redis Cluster. It is refused with the command to use instead.
const fn refused(
    name: &'static str,
    arity: i16,
    change: ClusterChange,
    docs: &'static Docs,
) -> Spec {
    let op = SessionOp::Cluster(ClusterOp::Change(change));
    Spec::session(name, arity, Family::Server, op).flags(&[Admin, Stale]).docs(docs)
}
