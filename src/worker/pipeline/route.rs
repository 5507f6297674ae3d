//! Decides where a command is executed: here, on another node, to which the client is redirected or
//! the command forwarded, or nowhere now. Uses a [`ClusterView`]; knows neither other nodes nor
//! sockets.

use super::plan::Plan;
use crate::command::reply::errors::{HANDED_OVER, NO_LEASE, NOT_SERVED};
use crate::command::session::SessionOp;
use crate::command::spec::Spec;
use crate::command::types::{SeveralOp, Take};
use crate::command::{Args, Command, KeyOp, KeysOp, SpaceOp};
use crate::dispatch::view::ClusterView;
use crate::engine::Key;
use crate::messages::{Kind, Subscribers, Survey};
use crate::resp::{Encoder, Forwarding, Output, Scope, Version};
use crate::worker::admin::{ClusterAdmin, Librarian};
use crate::worker::session::Session;
use bytes::Bytes;
use cluster::group_set::GroupSet;
use cluster::node::NodeId;
use cluster::record::Seq;
use cluster::replication::Lag;
use cluster::slot::{Group, Slot};
use futures_util::Stream;
use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A reply that is not available yet, encoded for the client. It comes in parts, and each part is
/// requested when the client has received the previous ones. An empty part means that the rest is
/// lost and the connection must end.
pub type Later = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

/// Sends commands to other nodes.
pub trait Forwarder: Send + Sync {
    /// Executes commands where they belong, within a limited time; those on the same group in
    /// order. The reply contains complete values in the requested protocol, in order, including
    /// errors. The connection's next commands wait for it.
    fn forward(&self, forwarding: Forwarding) -> Later;
}

/// Knows the subscribers of other nodes.
pub trait Messenger: Send + Sync {
    /// Sends a message to all other nodes, behind earlier ones. It is lost for those that cannot be
    /// reached.
    fn publish(&self, kind: Kind, channel: &[u8], value: &[u8]);

    /// Registers keys at their nodes, whose values a client is about to read and keep.
    fn track(&self, keys: Vec<Bytes>) -> Pin<Box<dyn Future<Output = ()> + Send>>;

    /// Has the other nodes relay the events and changes that clients of this one need now, within a
    /// limited time. `None` if they do so already.
    fn relay(&self) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>>;

    /// Asks the other nodes, within a limited time. Those that do not answer are left out.
    fn ask(&self, survey: &Survey) -> Pin<Box<dyn Future<Output = Subscribers> + Send>>;
}

/// Knows how far replicas are.
pub trait Copies: Send + Sync {
    /// Number of other nodes that have the group up to this record.
    fn copies(&self, group: Group, seq: Seq) -> u32;

    /// Whether another node has taken over any of these groups since this time of
    /// [`crate::clock::monotonic_nanos`], so that recent writes may be lost.
    fn took(&self, groups: &GroupSet, since_nanos: u64) -> bool;

    /// How far other nodes are behind with replicas of this node's groups, and the total number of
    /// records.
    fn behind(&self) -> (u64, Vec<(NodeId, Lag)>);

    /// How far each node is behind with its replicas, as far as known.
    fn all_behind(&self) -> BTreeMap<NodeId, Lag>;

    /// Asks the primaries of these groups how many replicas have all writes so far. Returns when
    /// there are enough or the time is over, with the smallest number of any group.
    fn elsewhere(
        &self,
        groups: GroupSet,
        wanted: u32,
        time: Duration,
    ) -> Pin<Box<dyn Future<Output = u32> + Send>>;

    /// Hands over the node's groups to complete replicas before it ends. Returns when clients are
    /// redirected there, within a limited time.
    fn leave(&self) -> Pin<Box<dyn Future<Output = ()> + Send>>;

    /// The node does not end after all.
    fn stay(&self);

    /// Whether this node has had complete replicas of all its groups since it started.
    fn is_settled(&self) -> bool {
        true
    }
}

/// Services of other nodes. Each is set once, when it is available.
#[derive(Default)]
pub struct Others {
    /// Forwards commands.
    pub forwarder: OnceLock<Box<dyn Forwarder>>,
    /// Knows their subscribers.
    pub messenger: OnceLock<Box<dyn Messenger>>,
    /// Knows how far replicas are.
    pub copies: OnceLock<Box<dyn Copies>>,
    /// Proposes commands to the cluster.
    pub admin: OnceLock<Box<dyn ClusterAdmin>>,
    /// Changes the libraries of functions.
    pub librarian: OnceLock<Arc<dyn Librarian>>,
}

impl Others {
    /// Registers keys that a tracking client reads at their nodes; `None` if nothing is to be done.
    pub(crate) fn track(
        &self,
        keys: Vec<Bytes>,
    ) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        self.messenger.get().filter(|_| !keys.is_empty()).map(|messenger| messenger.track(keys))
    }
}

impl fmt::Debug for Others {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Others").finish_non_exhaustive()
    }
}

/// A command that is not executed here.
#[derive(Clone, Debug)]
pub(crate) enum Elsewhere {
    /// The client gets this error.
    Refused(String),
    /// Its group has no primary now. It waits, and then the client gets this error.
    NoPrimary(&'static str),
    /// It is forwarded.
    Forward(Scope),
}

/// Routes the commands of one batch.
#[derive(Clone, Copy)]
pub(crate) struct Router<'a> {
    view: &'a ClusterView,
    entrance: u8,
    forwards: bool,
    readonly: bool,
    leased: bool,
    /// Whether a node of the cluster does not know collections.
    is_mixed: bool,
}

pub(crate) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
/// The first protocol between nodes that has collections, transactions and scripts.
pub(crate) const COLLECTIONS_PROTOCOL: u16 = 2;
const MIXED: &str = "ERR a node of this cluster runs an older version, which does not know \
     collections: upgrade it first";
const REMOVED: &str = "CLUSTERDOWN This node was removed from its cluster";

impl<'a> Router<'a> {
    /// Creates a router for a batch that begins now.
    #[inline]
    pub(crate) fn new(view: &'a ClusterView, session: &Session, now_nanos: u64) -> Router<'a> {
        Router {
            view,
            entrance: session.entrance,
            forwards: session.forwards,
            readonly: session.readonly,
            leased: view.is_leased_at(now_nanos),
            is_mixed: view.protocol() < COLLECTIONS_PROTOCOL,
        }
    }

    /// Returns the plan unchanged if it is executed here, or else what happens to it.
    #[inline]
    pub(crate) fn route<'b>(&self, plan: Plan<'b>, args: Args<'b>) -> Plan<'b> {
        if self.is_mixed
            && let Some(spec) = changes_collections(&plan)
        {
            let elsewhere = Elsewhere::Refused(MIXED.into());
            return Plan::Elsewhere { spec, args, elsewhere };
        }
        if let Plan::Key { key, .. } = &plan
            && self.leased
            && self.view.primary_of().contains(key.group())
        {
            return plan;
        }
        match self.elsewhere(&plan) {
            Some((spec, elsewhere)) => Plan::Elsewhere { spec, args, elsewhere },
            None => plan,
        }
    }

    /// What happens to a plan that is not executed here.
    #[cold]
    fn elsewhere(&self, plan: &Plan<'_>) -> Option<(&'static Spec, Elsewhere)> {
        let (spec, elsewhere) = match plan {
            Plan::Key { spec, key, .. } => (*spec, self.key(spec, key)),
            Plan::Data { spec, command: Command::Keys(op) } => (*spec, self.keys(spec, op)),
            Plan::Data { spec, command: Command::Space(op) } => (*spec, self.space(spec, op)),
            Plan::Data { spec, command: Command::Key(key, _) } => {
                (*spec, self.slot(spec.is_write(), Slot::of(key)))
            }
            Plan::Session { spec, op: SessionOp::Run(_), args } => {
                (*spec, self.script(spec, *args))
            }
            Plan::Session { .. } | Plan::Refused(_) | Plan::Elsewhere { .. } => return None,
        };
        Some((spec, elsewhere?))
    }

    fn key(&self, spec: &Spec, key: &Key<'_>) -> Option<Elsewhere> {
        self.slot(spec.is_write(), key.slot)
    }

    /// What happens to a command on one slot; `None` if it is executed here.
    pub(crate) fn slot(&self, writes: bool, slot: Slot) -> Option<Elsewhere> {
        let (view, group) = (self.view, slot.group());
        if !self.leased {
            return Some(self.unleased());
        }
        if view.primary_of().contains(group)
            || self.readonly && !writes && view.keeps().contains(group)
        {
            return None;
        }
        if view.handovers().contains(group) {
            return Some(Elsewhere::NoPrimary(HANDED_OVER));
        }
        let Some(owner) = view.topology().owner(group) else {
            return Some(Elsewhere::NoPrimary(NOT_SERVED));
        };
        if self.forwards {
            return Some(Elsewhere::Forward(Scope::Group(group)));
        }
        match view.reached(owner, self.entrance) {
            Some(at) => {
                Some(Elsewhere::Refused(format!("MOVED {} {}:{}", slot.number(), at.host, at.port)))
            }
            None => refused(NOT_SERVED),
        }
    }

    fn keys(&self, spec: &Spec, op: &KeysOp<'_>) -> Option<Elsewhere> {
        let mut slots = slots(op);
        let first = slots.next()?;
        let mut here = self.slot(spec.is_write(), first).is_none();
        let mut many = false;
        for slot in slots.filter(|slot| *slot != first) {
            many = true;
            here = here && self.slot(spec.is_write(), slot).is_none();
        }
        match (many, self.forwards && spans_slots(op)) {
            (false, _) => self.slot(spec.is_write(), first),
            (true, false) => refused(CROSS_SLOT),
            (true, true) if !self.leased => Some(self.unleased()),
            (true, true) => (!here).then_some(Elsewhere::Forward(Scope::Keys)),
        }
    }

    /// What happens to a script, whose keys must be in one slot; `None` if it runs here.
    pub(crate) fn script(&self, spec: &Spec, args: Args<'_>) -> Option<Elsewhere> {
        let mut slots = spec.key_positions(args).map(|at| Slot::of(args.get(at)));
        let Some(first) = slots.next() else {
            return self.without_keys();
        };
        if slots.any(|slot| slot != first) {
            return refused(CROSS_SLOT);
        }
        self.slot(spec.is_write(), first)
    }

    /// What happens to scripts without keys; `None` if they run here.
    pub(crate) fn without_keys(&self) -> Option<Elsewhere> {
        (!self.leased).then(|| self.unleased())
    }

    /// What happens to a command on all keys; `None` if it covers the groups that this node leads.
    fn space(&self, spec: &Spec, _op: &SpaceOp<'_>) -> Option<Elsewhere> {
        if !self.leased && (self.forwards || spec.is_write()) {
            return Some(self.unleased());
        }
        let everywhere = self.forwards && !self.view.primary_of().is_full();
        everywhere.then_some(Elsewhere::Forward(Scope::Everywhere))
    }

    /// Without a lease, a command waits for one if the node can get it again.
    fn unleased(&self) -> Elsewhere {
        match self.view.is_removed() {
            true => Elsewhere::Refused(REMOVED.into()),
            false => Elsewhere::NoPrimary(NO_LEASE),
        }
    }
}

/// The row of a command that writes what older nodes could not read.
#[cold]
fn changes_collections(plan: &Plan<'_>) -> Option<&'static Spec> {
    match plan {
        Plan::Key { spec, op: KeyOp::Typed(_), .. }
        | Plan::Data { spec, command: Command::Keys(KeysOp::Typed(..)) } => {
            spec.is_write().then_some(*spec)
        }
        _ => None,
    }
}

fn refused(text: &str) -> Option<Elsewhere> {
    Some(Elsewhere::Refused(text.into()))
}

/// The slots of the keys of a command, repeated ones too.
pub(crate) fn slots<'a>(op: &KeysOp<'a>) -> impl Iterator<Item = Slot> + use<'a> {
    op.keys().map(Slot::of)
}

/// Whether a command may be split by slots, because it need not be atomic.
fn spans_slots(op: &KeysOp<'_>) -> bool {
    match op {
        KeysOp::MGet(_)
        | KeysOp::MSet(_)
        | KeysOp::Delete(_)
        | KeysOp::Exists(_)
        | KeysOp::Touch(_) => true,
        // It takes something from the first key that has any.
        KeysOp::Typed(_, SeveralOp::Wait(op)) => {
            matches!(op.take, Take::Value(_) | Take::Member(_))
        }
        KeysOp::MSetNx(_)
        | KeysOp::MSetEx { .. }
        | KeysOp::Rename { .. }
        | KeysOp::Copy { .. }
        | KeysOp::Lcs(_)
        | KeysOp::Typed(..) => false,
    }
}

/// Encodes a reply. Values cannot be added by reference.
pub fn encoded(version: Version, write: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut out = Output::new();
    write(&mut Encoder::new(&mut out, version));
    let mut bytes = Vec::new();
    out.move_to(&mut bytes);
    bytes.into()
}
