//! Decides where a command runs in a cluster: here, on another node to which the client is
//! redirected or the command forwarded, or nowhere for now.

use super::replica_reads::{ReplicaRead, SlotUse};
use super::slot_maps::Assignment;
use super::{ClusterView, Dispatch, ExecutedAt, NOT_UPGRADED, Origin, Plan, Queue};
use cluster::slot::{Group, Slot};
use crabcache_protocol::command::reply::errors::{HANDED_OVER, NO_LEASE, NO_REPLICAS, NOT_SERVED};
use crabcache_protocol::command::session::SessionOp;
use crabcache_protocol::command::spec::{Flag, Spec};
use crabcache_protocol::command::types::json::SeveralJson;
use crabcache_protocol::command::types::{SeveralOp, Take};
use crabcache_protocol::command::{Args, Command, KeysOp, SpaceOp};
use crabcache_protocol::resp::Scope;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
/// Adds the remedy to an error about the keys of several slots. Libraries match the beginning.
macro_rules! with_remedy {
    ($error:literal) => {
        concat!(
            $error,
            ". Database 0 is spread over the cluster; for job queues and transactions, end the URL \
             with /1"
        )
    };
}
const CROSS_SLOT_FORWARDING: &str =
    with_remedy!("CROSSSLOT Keys in request don't hash to the same slot");
pub(crate) const NOT_IN_CLUSTER: &str = with_remedy!(
    "ERR Commands on the whole keyspace are not allowed inside a transaction in cluster mode"
);
pub(super) const NOT_LOCAL: &str =
    with_remedy!("ERR Script attempted to access a non local key in a cluster node");
const COPYING: &str = "LOADING This standby is copying the slot from the active cluster";
const REMOVED: &str = "CLUSTERDOWN This node was removed from its cluster";

/// The slots of a command's keys in database 0.
enum KeySlots {
    None,
    One(Slot),
    Several,
}

impl KeySlots {
    #[inline]
    fn of(spec: &Spec, args: Args<'_>) -> KeySlots {
        let mut slots = spec.key_positions(args).map(|at| Slot::of(args.get(at)));
        match slots.next() {
            None => KeySlots::None,
            Some(first) if slots.all(|slot| slot == first) => KeySlots::One(first),
            Some(_) => KeySlots::Several,
        }
    }
}

/// What happens to a command that does not run here and now.
#[derive(Clone, Debug)]
pub(crate) enum Elsewhere {
    /// The client gets this error.
    Refused(String),
    /// Its group has no primary now. It waits for a limited time, and then gets this error.
    NoPrimary(&'static str),
    /// It is forwarded.
    Forward(Scope),
    /// It waits for the end of a pause.
    Paused,
}

impl Elsewhere {
    /// Where the command runs.
    pub(crate) fn place(&self) -> ExecutedAt {
        match self {
            Elsewhere::Forward(_) => ExecutedAt::Forwarded,
            Elsewhere::Refused(_) | Elsewhere::NoPrimary(_) | Elsewhere::Paused => {
                ExecutedAt::Nowhere
            }
        }
    }
}

impl Dispatch<'_> {
    /// Replaces a plan that does not run on this node.
    #[inline]
    pub(super) fn route<'c>(&self, view: &ClusterView, plan: &mut Plan<'c>, args: Args<'c>) {
        let is_here = matches!(plan, Plan::Key { key, .. }
            if self.serves_led_groups && view.async_primary_of.contains(key.group()));
        if !is_here {
            self.route_slowly(view, plan, args);
        }
    }

    #[inline(never)]
    fn route_slowly<'c>(&self, view: &ClusterView, plan: &mut Plan<'c>, args: Args<'c>) {
        let Some(spec) = plan.spec() else { return };
        let writes = spec.is_write();
        let elsewhere = match &*plan {
            Plan::Key { .. } | Plan::Data { .. } | Plan::Session { op: SessionOp::Migrate, .. }
                if writes && self.caller.is_replica && !self.caller.forwards =>
            {
                self.send_to_master(view, spec, args)
            }
            // Jobs stop before other writes do, so that their consumers can still record them.
            Plan::Data { .. }
                if writes && spec.flags.contains(Flag::Blocking) && view.is_draining() =>
            {
                Some(Elsewhere::NoPrimary(HANDED_OVER))
            }
            Plan::Key { key, .. } => self.route_use(SlotUse::of(spec, args, key.bytes), key.slot),
            Plan::Data { command: Command::Key(key, _), .. } => {
                self.route_use(SlotUse::of(spec, args, key), self.caller.database.slot_of(key))
            }
            Plan::Data { command: Command::Keys(op), .. } => self.route_keys(view, spec, args, op),
            Plan::Data { command: Command::Space(op), .. } => self.route_all_keys(view, writes, op),
            Plan::Session { op: SessionOp::Run(_), .. } => self.route_script(view, spec, args),
            // A connection that forwards runs MIGRATE here, and fetches each key from its primary.
            Plan::Session { op: SessionOp::Migrate, .. } if !self.caller.forwards => {
                let elsewhere = self.route_script(view, spec, args);
                elsewhere.filter(|it| !matches!(it, Elsewhere::Forward(_)))
            }
            Plan::Session { .. } | Plan::Refused(_) | Plan::Elsewhere { .. } => None,
        };
        if let Some(elsewhere) = elsewhere.or_else(|| self.route_claim(plan)) {
            *plan = Plan::Elsewhere { spec, args, elsewhere };
        }
    }

    /// The error for a command whose keys are in several slots.
    pub(crate) fn cross_slot_error(&self) -> &'static str {
        if self.caller.forwards { CROSS_SLOT_FORWARDING } else { CROSS_SLOT }
    }

    /// What happens to a command that may use any key of one slot; `None` if it runs here.
    pub(crate) fn route_slot(&self, writes: bool, slot: Slot) -> Option<Elsewhere> {
        self.route_use(if writes { SlotUse::Write } else { SlotUse::ReadAny }, slot)
    }

    /// What happens to a command on one slot; `None` if it runs here.
    fn route_use(&self, usage: SlotUse<'_>, slot: Slot) -> Option<Elsewhere> {
        let (view, group) = (self.view?, slot.group());
        if !self.is_leased {
            return Some(unleased(view));
        }
        let assignment = view.own_slots(&self.caller).map(|map| map.assignment(group, self.began));
        if assignment == Some(Assignment::Foreign) {
            return Some(self.redirect(view, slot));
        }
        if view.primary_of().contains(group) {
            return self.route_led(view, group);
        }
        let replica_read = match assignment {
            Some(Assignment::Changing) => ReplicaRead::Forward,
            _ => self.replica_read(view, slot, usage),
        };
        if replica_read == ReplicaRead::Serve {
            return self.route_copying(view, group);
        }
        if group.is_pinned() && !view.has_databases() {
            return refused(NOT_UPGRADED);
        }
        if view.handovers().contains(group) {
            return Some(Elsewhere::NoPrimary(HANDED_OVER));
        }
        if view.topology().owner(group).is_none() {
            return Some(Elsewhere::NoPrimary(NOT_SERVED));
        }
        if self.caller.forwards || assignment.is_some() || replica_read == ReplicaRead::Forward {
            return Some(Elsewhere::Forward(Scope::Group(group)));
        }
        Some(self.redirect(view, slot))
    }

    /// Redirects the client to the master of a slot in its listener's slot map.
    fn redirect(&self, view: &ClusterView, slot: Slot) -> Elsewhere {
        let group = slot.group();
        match view.listener_map(self.caller.entrance).master_address(group) {
            Some(at) => {
                Elsewhere::Refused(format!("MOVED {} {}:{}", slot.number(), at.host, at.port))
            }
            None if view.topology().owner(group).is_none() => Elsewhere::NoPrimary(NOT_SERVED),
            None => Elsewhere::Refused(NOT_SERVED.into()),
        }
    }

    /// Redirects a write from an address that is announced as a replica. One without keys is left
    /// to admission, which refuses it.
    #[cold]
    fn send_to_master(&self, view: &ClusterView, spec: &Spec, args: Args<'_>) -> Option<Elsewhere> {
        match KeySlots::of(spec, args) {
            KeySlots::None => None,
            KeySlots::One(slot) if self.is_leased => Some(self.redirect(view, slot)),
            KeySlots::One(_) => Some(unleased(view)),
            KeySlots::Several => refused(CROSS_SLOT),
        }
    }

    /// Whether the caller's commands on slots that other nodes lead may be forwarded.
    pub(crate) fn may_forward(&self) -> bool {
        self.caller.forwards || self.view.is_some_and(|view| view.own_slots(&self.caller).is_some())
    }

    /// Holds back a command on a group that this node leads, if its reply could not be sent. That
    /// spares the client an unknown outcome; safety rests on the reply's condition alone.
    #[inline]
    fn route_led(&self, view: &ClusterView, group: Group) -> Option<Elsewhere> {
        if !self.is_sync(group) || self.node.is_open(view, group, self.began) {
            return self.route_copying(view, group);
        }
        self.lacks_replicas.set(true);
        Some(Elsewhere::NoPrimary(NO_REPLICAS))
    }

    /// Refuses a command on a group of which a standby has only a part.
    #[inline]
    fn route_copying(&self, view: &ClusterView, group: Group) -> Option<Elsewhere> {
        (view.is_standby && self.node.engine.is_copying(group)).then(|| refused(COPYING))?
    }

    /// What happens to a transaction that watches keys of this slot; `None` if it runs here.
    pub(crate) fn route_queue(&self, queue: &Queue, watched: Option<Slot>) -> Option<Elsewhere> {
        let view = self.view?;
        let database = self.caller.database;
        // Only the primary knows whether a watched key has changed.
        let needs_primary = queue.writes || queue.is_on_all || watched.is_some();
        // Watches in other databases count as changed unless the same node has them.
        let follows_watch = queue.slot.is_none() && self.may_forward();
        let watched = watched.filter(|slot| follows_watch || slot.group().database() == database);
        if queue.is_on_all && !database.is_pinned() && !view.primary_of().is_full() {
            return refused(NOT_IN_CLUSTER);
        }
        let Some(slot) = queue.slot.or(watched) else {
            let needs_lease = queue.has_scripts || queue.is_on_all;
            return (needs_lease && !self.is_leased).then(|| unleased(view));
        };
        if queue.crosses_slots || watched.is_some_and(|watched| watched != slot) {
            return refused(self.cross_slot_error());
        }
        let leads_others = || match self.flush_all() {
            op @ SpaceOp::FlushAll { .. } => self.leads_all(&op),
            _ => true,
        };
        match self.route_slot(needs_primary, slot) {
            None if queue.flushes_all && !leads_others() => refused(NOT_IN_CLUSTER),
            elsewhere => elsewhere,
        }
    }

    fn route_keys(
        &self,
        view: &ClusterView,
        spec: &Spec,
        args: Args<'_>,
        op: &KeysOp<'_>,
    ) -> Option<Elsewhere> {
        let mut keys = op.keys().map(|key| (key, self.caller.database.slot_of(key)));
        let (key, first) = keys.next()?;
        let usage = SlotUse::of(spec, args, key);
        let mut elsewhere = self.route_use(usage, first);
        let mut many = false;
        for (key, slot) in keys {
            many |= slot != first;
            if many && elsewhere.is_some() {
                break;
            }
            // A replica may be up to date for only some keys of a slot.
            if elsewhere.is_none() && (slot != first || self.caller.readonly) {
                elsewhere = self.route_use(usage.with_key(key), slot);
            }
        }
        let here = elsewhere.is_none();
        match (many, self.caller.forwards && spans_slots(op)) {
            (false, _) if here && let KeysOp::Transfer(op) = op => {
                let group = op.database.group_of(op.to);
                view.primary_of().contains(group).then(|| self.route_led(view, group))?
            }
            (false, _) => elsewhere,
            (true, false) => refused(self.cross_slot_error()),
            (true, true) if !self.is_leased => Some(unleased(view)),
            (true, true) => (!here).then_some(Elsewhere::Forward(Scope::Keys)),
        }
    }

    /// What happens to a script, whose keys must be in one slot; `None` if it runs here.
    fn route_script(&self, view: &ClusterView, spec: &Spec, args: Args<'_>) -> Option<Elsewhere> {
        if self.caller.database.is_pinned() {
            return self.route_slot(spec.is_write(), self.caller.database.slot_of(b""));
        }
        match KeySlots::of(spec, args) {
            KeySlots::None => (!self.is_leased).then(|| unleased(view)),
            KeySlots::One(slot) => self.route_slot(spec.is_write(), slot),
            KeySlots::Several => refused(self.cross_slot_error()),
        }
    }

    /// What happens to a command on all keys; `None` if it covers only groups of this node.
    fn route_all_keys(
        &self,
        view: &ClusterView,
        writes: bool,
        op: &SpaceOp<'_>,
    ) -> Option<Elsewhere> {
        let database = self.caller.database;
        if database.is_pinned() {
            match self.route_slot(true, database.slot_of(b"")) {
                // A transaction travels as a whole.
                elsewhere if self.caller.in_transaction => return elsewhere,
                None | Some(Elsewhere::Forward(_)) => {}
                elsewhere => return elsewhere,
            }
        }
        let forwards = self.may_forward() && self.caller.origin == Origin::Client;
        if !self.is_leased && (forwards || writes) {
            return Some(unleased(view));
        }
        let is_here = || match view.own_slots(&self.caller) {
            Some(map) => map.groups() == view.primary_of() && map.recent_groups() == *map.groups(),
            None => self.leads_all(op),
        };
        if forwards && !is_here() {
            return Some(Elsewhere::Forward(Scope::Everywhere));
        }
        self.local_groups(op).iter().find_map(|group| self.route_led(view, group))
    }
}

/// Without a lease, a command waits for one if the node can get it again.
fn unleased(view: &ClusterView) -> Elsewhere {
    match view.is_removed() {
        true => Elsewhere::Refused(REMOVED.into()),
        false => Elsewhere::NoPrimary(NO_LEASE),
    }
}

fn refused(text: &str) -> Option<Elsewhere> {
    Some(Elsewhere::Refused(text.into()))
}

/// Whether a command may be split by slots, because it need not be atomic.
fn spans_slots(op: &KeysOp<'_>) -> bool {
    match op {
        KeysOp::MGet(_)
        | KeysOp::MSet(_)
        | KeysOp::Delete(_)
        | KeysOp::Exists(_)
        | KeysOp::Touch(_) => true,
        KeysOp::Typed(_, SeveralOp::Json(op)) => matches!(op, SeveralJson::Get(_)),
        // It takes something from the first key that has any.
        KeysOp::Typed(_, SeveralOp::Wait(op)) => {
            matches!(op.take, Take::Value(_) | Take::Member(_))
        }
        KeysOp::MSetNx(_)
        | KeysOp::MSetEx { .. }
        | KeysOp::Rename { .. }
        | KeysOp::Copy { .. }
        | KeysOp::Transfer(_)
        | KeysOp::Lcs(_)
        | KeysOp::Typed(..) => false,
    }
}
