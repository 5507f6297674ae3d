//! Decides whether a connection may read a group from this node's replica, and counts such reads.

use super::{ClusterView, Dispatch, Elsewhere, Plan};
use crate::limits::replica_reads::UNCONFIRMED_FORWARD_MS_MAX;
use cluster::freshness::Freshness;
use cluster::slot::{Group, Slot};
use crabcache_engine::engine::ShardGuard;
use crabcache_protocol::command::memcached::Options;
use crabcache_protocol::command::spec::{self, CommandId, Flag, Spec};
use crabcache_protocol::command::{Args, KeyOp};
use crabcache_protocol::resp::Scope;

const SORT_RO: CommandId = spec::id_of("sort_ro");

/// What a command does with a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotUse<'k> {
    /// It may write, or it watches keys.
    Write,
    /// It reads, and may block until a key changes.
    Wait,
    /// It reads this key.
    ReadKey(&'k [u8]),
    /// It may read any key.
    ReadAny,
}

impl<'k> SlotUse<'k> {
    /// What a command on data does with the slot of one of its keys.
    pub(super) fn of(spec: &Spec, args: Args<'_>, key: &'k [u8]) -> SlotUse<'k> {
        if spec.is_write() {
            SlotUse::Write
        } else if spec.flags.contains(Flag::Blocking) && has_block_option(args) {
            SlotUse::Wait
        } else if spec.id == SORT_RO {
            SlotUse::ReadAny
        } else {
            SlotUse::ReadKey(key)
        }
    }

    /// The same use of another key.
    pub(super) fn with_key(self, key: &'k [u8]) -> SlotUse<'k> {
        if let SlotUse::ReadKey(_) = self { SlotUse::ReadKey(key) } else { self }
    }
}

/// Whether an XREAD may block.
fn has_block_option(args: Args<'_>) -> bool {
    let mut options = args.iter().take_while(|arg| !arg.eq_ignore_ascii_case(b"streams"));
    options.any(|arg| arg.eq_ignore_ascii_case(b"block"))
}

/// Whether it is memcached's `mg`, a read that changes a stale item by claiming its refresh.
fn may_claim(op: &KeyOp<'_>) -> bool {
    matches!(op, KeyOp::Memcached(op) if Options::parse(op.options).is_some_and(|it| it.claims))
}

/// Whether this node's replica serves a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplicaRead {
    /// Yes.
    Serve,
    /// No, but the client was right to send it here. It is forwarded on any connection, because a
    /// redirection would make the client reload its slot map.
    Forward,
    /// No. It is forwarded or redirected like any other command.
    Decline,
}

impl Dispatch<'_> {
    /// Decides on a command for a group that this node does not lead.
    #[inline]
    pub(super) fn replica_read(
        &self,
        view: &ClusterView,
        slot: Slot,
        usage: SlotUse<'_>,
    ) -> ReplicaRead {
        let group = slot.group();
        if !self.caller.readonly || usage == SlotUse::Write || !view.keeps().contains(group) {
            return ReplicaRead::Decline;
        }
        // Clients of a local listener have not asked for replicas, so they keep reading their own
        // writes, and keep the guarantees of a synchronous database.
        let needs_primary = self.is_sync(group) && view.is_local_entrance(self.caller.entrance);
        if needs_primary || usage == SlotUse::Wait {
            return ReplicaRead::Forward;
        }
        self.read_if_fresh(slot, if let SlotUse::ReadKey(key) = usage { Some(key) } else { None })
    }

    #[inline(never)]
    fn read_if_fresh(&self, slot: Slot, key: Option<&[u8]>) -> ReplicaRead {
        let (ledger, bound) = (&self.node.replicas, self.node.status.replica_staleness_nanos());
        let has_waited =
            |since: u64| self.began.saturating_sub(since) > UNCONFIRMED_FORWARD_MS_MAX * 1_000_000;
        match ledger.judge((slot, key), self.began, bound) {
            Freshness::Fresh => ReplicaRead::Serve,
            Freshness::Stale if ledger.wanted_since(slot.group()).is_some_and(has_waited) => {
                ReplicaRead::Decline
            }
            Freshness::Stale | Freshness::LacksOwnWrite => ReplicaRead::Forward,
        }
    }

    /// Forwards an `mg` that a replica would serve if it has a refresh to claim. Otherwise makes it
    /// a plain read.
    pub(super) fn route_claim(&self, plan: &mut Plan<'_>) -> Option<Elsewhere> {
        let Plan::Key { shard, key, op, .. } = plan else { return None };
        if !self.has_readable_replica(key.group()) || !may_claim(op) {
            return None;
        }
        let metadata = self.node.lock(*shard).map(|mut locked| locked.store().metadata(key));
        if metadata.is_none_or(|it| it.is_stale && !it.is_claimed) {
            return Some(Elsewhere::Forward(Scope::Group(key.group())));
        }
        if let KeyOp::Memcached(op) = op {
            op.drop_claim();
        }
        None
    }

    /// Whether a command may run on a group that this node does not serve as primary. Counts it.
    #[inline(never)]
    pub(super) fn begins_replica_read(
        &self,
        spec: &Spec,
        op: &KeyOp<'_>,
        shard: &ShardGuard<'_>,
        group: Group,
    ) -> bool {
        // The group may have moved away since the command was routed.
        let is_allowed = self.duty(spec.is_write() || may_claim(op)).allows(shard, group);
        if is_allowed && !shard.serves(group) {
            self.count_replica_read();
        }
        is_allowed
    }

    /// Whether the caller may read replicas, and this node has one of the group.
    #[inline]
    pub(crate) fn has_readable_replica(&self, group: Group) -> bool {
        let is_replica =
            |view: &ClusterView| view.keeps().contains(group) && !view.primary_of().contains(group);
        self.caller.readonly && self.view.is_some_and(is_replica)
    }

    /// Counts a command, transaction or script that has read a replica.
    #[inline(never)]
    pub(super) fn count_replica_read(&self) {
        self.with_counters(|counters| {
            counters.replica_reads.add(1);
            counters.outcomes(self.caller.database).replica_reads.add(1);
        });
    }

    /// Counts a read that is forwarded or redirected, if this node has a replica for it.
    #[inline]
    pub(crate) fn count_read_at_primary(&self, group: Group) {
        if self.has_readable_replica(group) {
            self.with_counters(|counters| counters.replica_reads_to_primary.add(1));
        }
    }
}
