//! The one path on which client commands reach the engine.
//!
//! Pipelines, transactions, scripts and forwarded requests all create a `Dispatch` for their
//! [`Caller`] and take the same three steps:
//!
//! 1. `Dispatch::check` parses a command and decides whether, and where, it may run. It is the
//!    only source of an executable `Plan`.
//! 2. `Dispatch::execute` runs the plan under the shard locks it needs and counts it.
//! 3. `Dispatch::commit` returns what must hold before the replies are sent.
//!
//! A rule about what may run belongs in `check.rs`, and a rule about when a reply may be sent in
//! `commit.rs`. Replicas apply records instead of commands and do not come here.

mod admission;
mod answer;
mod audit;
mod buffers;
mod caller;
mod check;
mod commit;
mod context;
mod databases;
mod execute;
mod held;
mod listing;
mod load;
mod locks;
mod memcached;
mod monitor;
mod node_status;
mod permissions;
mod pressure;
mod primary_waits;
mod queue;
mod remote;
mod remote_waiters;
mod replica_ledger;
mod replica_reads;
mod reply_budget;
mod route;
mod script;
mod search;
mod slot_maps;
pub(crate) mod spare_buffers;
mod stats;
mod transaction;
mod view;
mod waiters;
mod wakeup;
mod watch_tickets;

pub(crate) use admission::{Admission, ExecutedAt};
pub use answer::{Answer, encoded};
pub(crate) use answer::{UNCERTAIN_CHANGE, is_outage};
pub(crate) use audit::{audited_name, is_flush, outcome_of};
pub use buffers::{Buffers, Left};
pub use caller::{Caller, Origin, Reports};
pub(crate) use caller::{ClientSession, NoSession, SessionCommand};
pub(crate) use check::{KeyRule, Plan, Refusal, Rules};
pub(crate) use cluster::replication::ReplyState;
use commit::Logged;
pub use commit::ReplyCondition;
pub use context::NodeContext;
pub use databases::{DATABASE_IS_FIXED, NOT_UPGRADED};
pub(crate) use execute::{Retry, is_slow};
pub use load::GroupLoads;
pub use node_status::{NodeFlags, NodeStatus, PausedCommands, Settings, Shedding};
pub use pressure::WriteDelay;
pub(crate) use primary_waits::Awaited;
pub(crate) use queue::Queue;
pub use remote::RemoteReplies;
pub(crate) use remote::{RemoteRequest, RequestKind, first_name};
pub(crate) use remote_waiters::RemoteWaiters;
pub use remote_waiters::{Notice, Registration, RemoteWait};
pub use replica_ledger::ReplicaLedger;
pub(crate) use route::{Elsewhere, NOT_IN_CLUSTER};
pub(crate) use search::{
    Charged, MessageBuffer, NodeResults, Pace, Queries, QueryFailure, QueryPart, decode_parts,
    results_freed,
};
pub use slot_maps::ListenerMap;
pub(crate) use stats::{Tally, command_index, uses_database};
pub(crate) use transaction::{EXEC, ExecFailure, WOULD_WAIT, exec_aborted};
pub use view::{ClusterView, Entrance, Lease, Reached, TopologyAnswer, ViewParts, Views};
pub use waiters::Waiters;
pub(crate) use waiters::{Client as Waiter, Recheck, Ticket, Unblocked, WaitKeys, Wants};
pub(crate) use wakeup::{Wakeup, WakeupBudget, has_woken_clients};
pub use watch_tickets::WatchTickets;

use crate::script::Runner;
use cluster::database::DatabaseSet;
use cluster::group_set::GroupSet;
use crabcache_common::acl::User;
use crabcache_common::clock;
use crabcache_common::metrics::WorkerMetrics;
use crabcache_engine::engine::Engine;
use crabcache_protocol::command::Time;
use std::cell::Cell;

/// What only a worker thread has. Other threads execute no scripts.
#[derive(Clone, Copy)]
pub(crate) struct WorkerParts<'a> {
    pub(crate) metrics: &'a WorkerMetrics,
    pub(crate) scripts: &'a Runner,
}

/// A batch of one caller's commands, from the first check to the commit.
pub(crate) struct Dispatch<'a> {
    node: &'a NodeContext,
    /// The engine's handle for the caller's database.
    pub(crate) engine: &'a Engine,
    worker: Option<WorkerParts<'a>>,
    pub(crate) caller: Caller,
    /// The caller's user, unless it is unrestricted.
    user: Option<&'a User>,
    rules: Rules,
    /// Whether the state of the node or the caller may keep a command from running.
    is_restricted: bool,
    /// Whether a valid command still has to be authorized, routed or admitted.
    has_further_checks: bool,
    /// Whether audit entries wait to be written until the shards are unlocked.
    has_audit_entries: Cell<bool>,
    /// The databases whose search indexes a flush has begun to drop.
    dropped_indexes: Cell<DatabaseSet>,
    /// The cluster, if there is one.
    pub(crate) view: Option<&'a ClusterView>,
    /// Whether the node had its lease when the batch began. Always true without a cluster.
    is_leased: bool,
    /// Whether commands on the groups that this node leads need no routing: it has its lease, and
    /// the caller's address is not announced as a replica.
    serves_led_groups: bool,
    /// The groups that commands on all keys cover; `None`: all that this node leads.
    scope: Option<&'a GroupSet>,
    /// Which replies wait for the log, besides those of synchronous groups.
    logged: Logged,
    /// The databases whose replies wait for replicas.
    synchronous: DatabaseSet,
    /// Whether this batch is measured for the load of groups.
    is_sampled: bool,
    /// Whether a command was held back because its group lacks in-sync replicas.
    lacks_replicas: Cell<bool>,
    /// The time by which keys expire.
    pub(crate) now: Time,
    /// When the batch began, in monotonic nanoseconds.
    pub(crate) began: u64,
    /// Whether the command was blocked and is looking at its keys again.
    pub(crate) is_unblocking: bool,
    /// Whether the commands were translated from a memcached client's requests.
    pub(crate) is_memcached: bool,
    tally: &'a mut Tally,
    condition: ReplyCondition,
}

impl<'a> Dispatch<'a> {
    /// Begins a batch at this time of [`clock::monotonic_nanos`].
    #[inline(always)]
    pub(crate) fn new(
        node: &'a NodeContext,
        worker: Option<WorkerParts<'a>>,
        (caller, rules, user): (Caller, Rules, Option<&'a User>),
        view: Option<&'a ClusterView>,
        tally: &'a mut Tally,
        began: u64,
    ) -> Dispatch<'a> {
        let is_restricted = rules.flags.restricts_commands()
            || caller.is_restricted()
            || view.is_some_and(|view| view.is_standby);
        let is_leased = view.is_none_or(|view| view.is_leased_at(began));
        Dispatch {
            node,
            engine: node.engine.database(caller.database),
            worker,
            caller,
            user,
            rules,
            is_restricted,
            has_further_checks: is_restricted || user.is_some() || view.is_some(),
            has_audit_entries: Cell::new(false),
            dropped_indexes: Cell::default(),
            view,
            is_leased,
            serves_led_groups: is_leased && !caller.is_replica,
            scope: None,
            logged: Logged::of(node, view.is_some()),
            synchronous: view.map(ClusterView::synchronous).unwrap_or_default(),
            is_sampled: view.is_some() && tally.sample.begin(began),
            lacks_replicas: Cell::new(false),
            now: clock::at(began),
            began,
            is_unblocking: false,
            is_memcached: false,
            tally,
            condition: ReplyCondition::new(began),
        }
    }
}

/// Longest wait of a command for a primary. Tests can shorten it.
#[inline]
pub(crate) fn primary_wait_ms() -> u64 {
    clock::timeout_ms("FORWARD_WAIT_MS_MAX", crate::limits::FORWARD_WAIT_MS_MAX)
}
