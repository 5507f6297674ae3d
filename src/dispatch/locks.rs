//! Keeps threads from waiting for shards that a long script holds. A command that needs such a
//! shard is retried later, so that its thread can serve other clients and SCRIPT KILL.

use super::{Dispatch, NodeContext, Plan, Queue};
use crate::limits::SCRIPT_LOCK_US;
use cluster::slot::Group;
use crabcache_engine::engine::ShardGuard;
use crabcache_engine::nonblocking;
use crabcache_protocol::command::session::{ClusterOp, ConfigOp, SessionOp, TransactionOp};
use crabcache_protocol::command::{Command, KeysOp, SpaceOp};
use std::ops::Range;
use std::time::Duration;

impl Dispatch<'_> {
    /// Whether a long script holds a shard that a plan needs.
    #[inline]
    pub(crate) fn is_locked_out(&self, plan: &Plan<'_>) -> bool {
        !self.node.scripting.is_idle() && self.needs_held_shard(plan)
    }

    /// Whether a long script holds a shard that a transaction with watches in these groups needs.
    pub(crate) fn is_queue_locked_out(
        &self,
        queue: &Queue,
        mut watched: impl Iterator<Item = Group>,
    ) -> bool {
        let node = self.node;
        let is_locked_out = |plan: Plan<'_>| match plan {
            // In a transaction, a function locks all shards.
            Plan::Session { op: SessionOp::Run(op), .. } if op.is_function() => {
                node.script_holds_any(self.engine.own_shards())
            }
            _ => self.needs_held_shard(&plan),
        };
        !node.scripting.is_idle()
            && (queue.commands().any(|args| is_locked_out(self.check_rules(args, 0)))
                || watched.any(|group| node.script_holds(node.engine.shard_of_group(group))))
    }

    /// Whether a command about the connection or the node waits for shard locks. It is postponed
    /// while a long script holds one, and scripts that hold any cannot call it.
    pub(super) fn locks_shards(&self, op: SessionOp) -> bool {
        use ClusterOp::{CountKeysInSlot, GetKeysInSlot, SlotStats};
        matches!(
            op,
            SessionOp::Cluster(CountKeysInSlot | GetKeysInSlot | SlotStats)
                | SessionOp::Config(ConfigOp::Set)
        )
    }

    #[cold]
    fn needs_held_shard(&self, plan: &Plan<'_>) -> bool {
        let node = self.node;
        let engine = self.engine;
        let is_held = |name| node.script_holds(engine.shard_of(&engine.key(name)));
        match plan {
            Plan::Key { shard, .. } => node.script_holds(*shard),
            Plan::Data { command: Command::Key(name, _), .. } => is_held(name),
            Plan::Data { command: Command::Keys(KeysOp::Transfer(op)), .. } => {
                is_held(op.from) || node.script_holds_any(engine.shards_of(op.database))
            }
            Plan::Data { command: Command::Keys(op), .. } => op.keys().any(is_held),
            Plan::Data { command: Command::Space(SpaceOp::FlushAll { .. }), .. } => {
                node.script_holds_any(engine.all_shards())
            }
            Plan::Data { command: Command::Space(_), .. } => {
                node.script_holds_any(engine.own_shards())
            }
            Plan::Session { spec, op, args, .. } => {
                let uses_only_named_keys = match (op, self.worker) {
                    (SessionOp::Run(op), Some(worker)) => {
                        worker.scripts.is_modest(&node.scripting, *op, *args)
                    }
                    (SessionOp::Transaction(TransactionOp::Watch), _) => true,
                    _ => {
                        return self.locks_shards(*op)
                            && node.script_holds_any(engine.all_shards());
                    }
                };
                match uses_only_named_keys {
                    true => spec.key_positions(*args).any(|at| is_held(args.get(at))),
                    false => node.script_holds_any(engine.own_shards()),
                }
            }
            Plan::Elsewhere { .. } | Plan::Refused(_) => false,
        }
    }
}

impl NodeContext {
    /// Whether a long script holds any of these shards.
    pub(crate) fn script_holds_any(&self, mut shards: Range<usize>) -> bool {
        shards.any(|shard| self.script_holds(shard))
    }

    /// Whether a long script holds a shard. Waits for a script that has just begun, until it ends
    /// or counts as long.
    fn script_holds(&self, shard: usize) -> bool {
        !self.scripting.is_idle() && self.lock(shard).is_none()
    }

    /// Locks a shard; `None` if it stays locked while a long script runs.
    #[inline(always)]
    pub(super) fn lock(&self, shard: usize) -> Option<ShardGuard<'_>> {
        const WAIT: Duration = Duration::from_micros(SCRIPT_LOCK_US);
        nonblocking::assert_may_block();
        loop {
            let locked = self.engine.lock_soon(shard, WAIT);
            if locked.is_some() || self.status.has_long_script() {
                return locked;
            }
        }
    }
}
