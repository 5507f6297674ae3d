//! One run of the control plane: the state that its tasks share, and its answers to other nodes.
//! Dispatches requests; the decisions are in the files of the tasks.

use super::disk::StoredState;
use super::election::Signs;
use super::log::Log;
use super::machine::{Applied, Watcher};
use super::message::{
    Affiliation, AskPositions, Iam, Join, Joined, Kind, Layout, Proposal, Proposed, Who,
};
use super::pace::Pace;
use super::positions::Reading;
use super::publish::{Published, Shared};
use super::pulse::now;
use super::removed::PlannedRemovals;
use super::setback::Acknowledged;
use super::transport::{Boxed, Caller, Handler, Transport};
use super::types::{MemberStore, Metrics, Raft, node};
use super::{ControlOptions, codec};
use crate::limits::{CONTROL_CALLS_MAX, RECOVERY_REQUESTS_MAX};
use bytes::Bytes;
use cluster::control::{ControlCommand, ControlState};
use cluster::liveness::Liveness;
use cluster::node::{Node, NodeId, Registration};
use crabcache_common::logging;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::sync::{Notify, Semaphore};

/// The error for a request in the name of another node.
const NOT_ITSELF: &str = "the request's node ID or certificate does not match its sender";

/// State shared by the tasks of a control plane. They run on one thread, and locks are never held
/// across an await; they exist because openraft requires types that can be sent.
pub(super) struct Core {
    pub(super) options: Arc<ControlOptions>,
    pub(super) registration: Registration,
    /// Which store this is: see [`super::types::MemberStore`].
    pub(super) store: u64,
    /// Whether this store replaced a damaged one: the node belongs to a cluster, and forms none.
    pub(super) replaced: bool,
    pub(super) log: Log,
    pub(super) shared: Arc<Shared>,
    /// The entries that other stores have acknowledged to this node as leader.
    pub(super) acknowledged: Arc<Acknowledged>,
    pub(super) liveness: Mutex<Option<Liveness>>,
    /// The latest description that each other node gave of itself.
    pub(super) seen: Mutex<BTreeMap<NodeId, Iam>>,
    /// The seeds with which this node has begun to form a cluster.
    pub(super) founders: Mutex<BTreeMap<u64, MemberStore>>,
    /// Seeds that an operator has excluded.
    pub(super) without: Mutex<BTreeSet<String>>,
    /// Whether an operator has accepted that groups which no seed has start empty.
    pub(super) accepts_missing_groups: Mutex<bool>,
    /// Locked while a node is added or the membership changes, so that there is one change at a
    /// time.
    pub(super) seating: tokio::sync::Mutex<()>,
    /// Locked while this node installs a recovered state.
    pub(super) recovering: tokio::sync::Mutex<()>,
    /// Limits the requests for a recovery that are in progress.
    pub(super) recovery_requests: Arc<Semaphore>,
    /// The latest read of this node's log positions, until its result is taken.
    pub(super) reading: tokio::sync::Mutex<Option<Reading>>,
    /// Where another process answered, when it was looked for last, that is this node too and
    /// registered.
    pub(super) twin: Mutex<Option<String>>,
    /// Recent Raft activity.
    pub(super) signs: Mutex<Signs>,
    /// Notified when this node could win an election: it has lost one only because another has a
    /// higher term, or a restarted voter with a shorter log has asked for its vote.
    pub(super) election_due: Notify,
    /// How long other nodes take to answer.
    pub(super) paces: Mutex<BTreeMap<NodeId, Pace>>,
    /// Addresses that did not answer the last request to identify themselves, and the time waited.
    pub(super) unheard: Mutex<BTreeMap<String, u64>>,
    /// Commands that this node as the leader has given to openraft and that are not applied yet.
    pub(super) writes: Arc<AtomicUsize>,
    /// Whether this node has looked at the whole cluster since it began to lead.
    pub(super) has_looked: AtomicBool,
    /// Nodes that are looked for where they were before.
    pub(super) meeting: Mutex<BTreeSet<NodeId>>,
    pub(super) removals: Mutex<PlannedRemovals>,
    book: Mutex<Book>,
    running: RwLock<Option<Running>>,
    calls: AtomicUsize,
}

struct Running {
    transport: Arc<dyn Transport>,
    raft: Raft,
}

/// Addresses of nodes. The latest information wins, whether it was registered or observed.
#[derive(Default)]
struct Book {
    addresses: BTreeMap<NodeId, String>,
    registered: BTreeMap<NodeId, String>,
    /// This node's address according to others, if it differs from the real one.
    elsewhere: Option<String>,
}

impl Core {
    pub(super) fn new(
        options: Arc<ControlOptions>,
        registration: Registration,
        held: &StoredState,
        log: Log,
        shared: Arc<Shared>,
    ) -> Core {
        Core {
            options,
            registration,
            store: held.store,
            replaced: held.replaced,
            log,
            shared,
            acknowledged: Arc::default(),
            liveness: Mutex::default(),
            seen: Mutex::default(),
            founders: Mutex::default(),
            without: Mutex::default(),
            accepts_missing_groups: Mutex::default(),
            seating: tokio::sync::Mutex::default(),
            recovering: tokio::sync::Mutex::default(),
            recovery_requests: Arc::new(Semaphore::new(RECOVERY_REQUESTS_MAX)),
            reading: tokio::sync::Mutex::default(),
            twin: Mutex::default(),
            signs: Mutex::default(),
            election_due: Notify::new(),
            paces: Mutex::default(),
            unheard: Mutex::default(),
            writes: Arc::default(),
            has_looked: AtomicBool::default(),
            meeting: Mutex::default(),
            removals: Mutex::default(),
            book: Mutex::default(),
            running: RwLock::default(),
            calls: AtomicUsize::new(0),
        }
    }

    /// Starts to answer calls.
    pub(super) fn run(&self, transport: Arc<dyn Transport>, raft: Raft) {
        *self.running.write() = Some(Running { transport, raft });
        self.tell_peers();
    }

    /// Stops answering calls, and breaks the reference cycle between its parts.
    pub(super) fn stop(&self) {
        *self.running.write() = None;
    }

    pub(super) fn me(&self) -> NodeId {
        self.registration.node
    }

    /// The Raft group; `None` before [`Core::run`] and after [`Core::stop`].
    pub(super) fn raft(&self) -> Option<Raft> {
        self.running.read().as_ref().map(|running| running.raft.clone())
    }

    /// The transport; `None` before [`Core::run`] and after [`Core::stop`].
    pub(super) fn transport(&self) -> Option<Arc<dyn Transport>> {
        self.running.read().as_ref().map(|running| running.transport.clone())
    }

    pub(super) fn metrics(&self) -> Option<Metrics> {
        self.raft().map(|raft| raft.metrics().borrow().clone())
    }

    pub(super) fn state(&self) -> Arc<ControlState> {
        self.shared.get().state.clone()
    }

    /// The longest round trip to the nodes that are up.
    pub(super) fn round_trip_ms(&self) -> u64 {
        self.liveness.lock().as_ref().map_or(0, |liveness| liveness.round_trip_ms(now()))
    }

    /// Whether this start of this node is the one that the cluster knows.
    pub(super) fn is_registered(&self, state: &ControlState) -> bool {
        let known = state.nodes.get(&self.me());
        let same = known.is_some_and(|known| known.start == self.registration.start);
        same && state.member(self.me()).is_some()
    }

    /// Records an address at which a node was seen.
    pub(super) fn learn(&self, node: NodeId, address: &str) {
        if node == self.me() || address.is_empty() {
            return;
        }
        let before = self.book.lock().addresses.insert(node, address.to_owned());
        if before.as_deref() != Some(address) {
            self.tell_peers();
        }
    }

    /// Records an address that another node reported, unless a better one is known.
    pub(super) fn suppose(&self, node: NodeId, address: &str) {
        if node == self.me() && address != self.registration.addresses.control {
            self.book.lock().elsewhere = Some(address.to_owned());
        } else if !self.book.lock().addresses.contains_key(&node) {
            self.learn(node, address);
        }
    }

    /// This node's address according to others, if it is wrong.
    pub(super) fn elsewhere(&self) -> Option<String> {
        self.book.lock().elsewhere.clone()
    }

    /// Address of a node, if known.
    pub(super) fn address_of(&self, node: NodeId) -> Option<String> {
        self.book.lock().addresses.get(&node).cloned()
    }

    /// Addresses of all other nodes.
    pub(super) fn addresses(&self) -> Vec<(NodeId, String)> {
        let book = self.book.lock();
        book.addresses.iter().map(|(node, address)| (*node, address.clone())).collect()
    }

    /// How keys are mapped to groups on this node.
    pub(super) fn layout(&self) -> Layout {
        Layout::new(self.options.settings.hash_seed)
    }

    fn tell_peers(&self) {
        if let Some(transport) = self.transport() {
            transport.set_peers(self.addresses());
        }
    }

    /// Applies newly registered addresses.
    fn register_addresses(&self, state: &ControlState) {
        {
            let Book { addresses, registered, .. } = &mut *self.book.lock();
            for (node, _) in registered.extract_if(.., |node, _| state.is_retired(*node)) {
                addresses.remove(&node);
            }
        }
        for (&node, known) in &state.nodes {
            let address = &known.addresses.control;
            let before = self.book.lock().registered.insert(node, address.clone());
            if before.as_ref() != Some(address) {
                self.learn(node, address);
            }
        }
    }

    pub(super) fn iam(&self) -> Iam {
        let published = self.shared.get();
        let affiliation = if self.log.is_blank() && !self.replaced {
            Affiliation::Blank { seeds: self.options.seeds.clone() }
        } else {
            let known = published.state.nodes.iter().filter(|(_, node)| node.is_member());
            let nodes = known.map(|(id, node)| (*id, node.addresses.control.clone())).collect();
            Affiliation::Member {
                cluster: published.state.cluster,
                leader: published.leader,
                nodes,
            }
        };
        let (registration, layout) = (self.registration.clone(), self.layout());
        let registered = published.me.is_some();
        Iam { registration, layout, store: self.store, affiliation, registered }
    }

    async fn answer(self: Arc<Core>, caller: Caller, kind: u8, body: Bytes) -> Bytes {
        let Some(raft) = self.raft() else { return Bytes::new() };
        let (from, state) = (caller.node, self.state());
        match Kind::of(kind) {
            // An isolated node's knowledge of the others may be long out of date.
            Some(Kind::Raft) if self.shared.lease_ok() && !is_member(&state, &caller) => {
                if self.has_just_left(from) {
                    logging::debug!(%from, "ignoring a Raft message from a node that has left");
                } else {
                    logging::warn!(%from, "rejected a Raft message from a node that is not a \
                        member");
                }
                Bytes::new()
            }
            Some(Kind::Raft) => self.take_raft(&raft, from, &body).await,
            Some(Kind::Propose) => match codec::decode::<Proposal>(&body) {
                Ok(proposal) if may_propose(&state, &caller, &proposal.command) => {
                    encoded(&self.take(proposal.command).await)
                }
                Ok(_) if !state.is_formed() => encoded(&Proposed::Refused(
                    "the last known leader has lost its Raft state".into(),
                )),
                Ok(_) => encoded(&Proposed::Refused(
                    "only members of the cluster may propose changes".into(),
                )),
                Err(_) => Bytes::new(),
            },
            Some(Kind::Who) => match codec::decode::<Who>(&body) {
                Ok(who) => {
                    if !is_impostor(&state, &caller) {
                        self.meet(from, &who.address);
                    }
                    encoded(&self.iam())
                }
                Err(_) => Bytes::new(),
            },
            Some(Kind::Join) => match codec::decode::<Join>(&body) {
                Ok(join) if speaks_for_itself(&caller, &join.registration) => {
                    encoded(&self.seat(join).await)
                }
                Ok(_) => encoded(&Joined::Refused(NOT_ITSELF.into())),
                Err(_) => Bytes::new(),
            },
            Some(Kind::History) => self.tell_history(),
            Some(Kind::Positions) if !is_member(&state, &caller) => Bytes::new(),
            Some(Kind::Positions) => match codec::decode::<AskPositions>(&body) {
                Ok(ask) => self.tell_positions(ask).await,
                Err(_) => Bytes::new(),
            },
            Some(Kind::Inventory) if is_impostor(&state, &caller) => Bytes::new(),
            Some(Kind::Inventory) => self.report_inventory().await,
            Some(Kind::Recover) => match codec::decode(&body) {
                Ok(request) if is_member(&self.latest_state(), &caller) => {
                    encoded(&self.recover(request).await)
                }
                _ => Bytes::new(),
            },
            Some(Kind::Standing) => match codec::decode(&body) {
                Ok(standing) => encoded(&self.supersedes(from, &standing)),
                Err(_) => Bytes::new(),
            },
            None => Bytes::new(),
        }
    }
}

/// Whether a node may propose this command: changes to itself, and as a member what members may.
/// The leader decides who can join.
fn may_propose(state: &ControlState, from: &Caller, command: &ControlCommand) -> bool {
    match command {
        ControlCommand::Register(registration) => speaks_for_itself(from, registration),
        ControlCommand::Weight(node, _) => *node == from.node && is_member(state, from),
        ControlCommand::Form { .. }
        | ControlCommand::Join { .. }
        | ControlCommand::FormExtended(..)
        | ControlCommand::Found(_)
        | ControlCommand::FoundIndexed(..)
        | ControlCommand::Stopped(_)
        | ControlCommand::CreateDatabases(_) => false,
        ControlCommand::SetPhase { .. }
        | ControlCommand::Change(_)
        | ControlCommand::Settings { .. }
        | ControlCommand::SettingsExtended(..)
        | ControlCommand::Configure { .. }
        | ControlCommand::Pair(_)
        | ControlCommand::AddToken { .. }
        | ControlCommand::RemoveToken(_)
        | ControlCommand::Voters(_)
        | ControlCommand::PlaceDatabase { .. }
        | ControlCommand::Users { .. }
        | ControlCommand::Indexes { .. }
        | ControlCommand::Functions { .. } => is_member(state, from),
    }
}

/// Whether a node registers itself, with the certificate it uses.
fn speaks_for_itself(from: &Caller, registration: &Registration) -> bool {
    let other = from.certificate.is_some() && registration.fingerprint != from.certificate;
    registration.node == from.node && !other
}

/// Whether the caller is a member and uses its registered certificate.
fn is_member(state: &ControlState, from: &Caller) -> bool {
    let node = state.nodes.get(&from.node).filter(|node| node.is_member());
    node.is_some_and(|node| !has_another(node, from))
}

/// Whether the caller uses another certificate than the one registered for this node.
pub(super) fn is_impostor(state: &ControlState, from: &Caller) -> bool {
    state.nodes.get(&from.node).is_some_and(|node| has_another(node, from))
}

fn has_another(node: &Node, from: &Caller) -> bool {
    node.fingerprint.zip(from.certificate).is_some_and(|(known, shown)| known != shown)
}

pub(super) fn encoded<T: serde::Serialize>(answer: &T) -> Bytes {
    codec::encode(answer).unwrap_or_default().into()
}

impl Handler for Core {
    fn on_call(self: Arc<Core>, from: Caller, kind: u8, body: Bytes) -> Boxed<'static, Bytes> {
        Box::pin(async move {
            let calls = self.calls.fetch_add(1, Ordering::Relaxed);
            let answer = if calls < CONTROL_CALLS_MAX {
                self.clone().answer(from, kind, body).await
            } else {
                Bytes::new()
            };
            self.calls.fetch_sub(1, Ordering::Relaxed);
            answer
        })
    }

    fn on_datagram(&self, from: Caller, body: Bytes) {
        self.hear(&from, &body);
    }
}

/// Receives every new state.
pub(super) struct Applier(pub(super) std::sync::Weak<Core>);

impl Watcher for Applier {
    fn applied(&self, applied: &Applied) {
        let Some(core) = self.0.upgrade() else { return };
        let index = applied.last.map_or(0, |last| last.index);
        let state = applied.state.clone();
        let published = core.shared.get();
        if is_old(&published, index, &state) {
            // After a restart, the log is applied again from its snapshot. The rest of the node has
            // already seen later states and must not go back.
            core.register_addresses(&published.state);
            // Catching up may need a new leader, and voters elect one only if they hear each other.
            if core.liveness.lock().is_none() {
                core.follow_lives(published.applied_index, &published.state, &published.voters);
            }
            return;
        }
        core.register_addresses(&state);
        core.note_removals(&published.state, &state);
        let voters = applied.voters();
        core.follow_lives(index, &state, &voters);
        let registered = core.fits(&state) && core.is_registered(&state);
        let me = state.member(core.me()).filter(|_| registered);
        core.shared.update(|published| {
            if published.state.version != state.version {
                published.topology = Arc::new(state.topology());
            }
            published.state = state;
            published.applied_index = index;
            published.me = me;
            published.voters = voters;
        });
    }
}

/// Whether a state is older than the published one, in the same cluster.
fn is_old(published: &Published, index: u64, state: &ControlState) -> bool {
    let same = !state.is_formed() || state.cluster == published.state.cluster;
    let behind = index < published.applied_index || state.version < published.state.version;
    published.state.is_formed() && same && behind
}

/// The leader according to openraft.
pub(super) fn leader(metrics: &Metrics) -> Option<NodeId> {
    metrics.current_leader.and_then(node)
}

#[cfg(test)]
mod tests {
    use super::{Published, is_impostor, is_member, is_old, may_propose, speaks_for_itself};
    use crate::control::publish::Shared;
    use crate::control::transport::Caller;
    use cluster::control::{ControlCommand, ControlState, Settings};
    use cluster::node::{ClusterId, NodeId, Phase, Registration};
    use std::sync::Arc;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("not 0")
    }

    fn registration(number: u64) -> Registration {
        let fingerprint = Some([u8::try_from(number).expect("small"); 32]);
        Registration { fingerprint, ..Registration::current(node(number), number) }
    }

    fn formed(cluster: u128) -> ControlState {
        let mut state = ControlState::blank();
        let nodes = (1..=3).map(registration).collect();
        let (cluster, settings) = (ClusterId(cluster), Settings::default());
        state.apply(&ControlCommand::Form { cluster, settings, nodes });
        state
    }

    fn caller(number: u64, certificate: u8) -> Caller {
        Caller { node: node(number), certificate: Some([certificate; 32]) }
    }

    #[test]
    fn only_members_with_their_certificates_decide() {
        let mut state = formed(1);
        let gone = ControlCommand::SetPhase { node: node(3), phase: Phase::Gone, at: None };
        state.apply(&gone);
        let order = ControlCommand::Voters(vec![node(1)]);
        for (from, member, impostor) in [
            (caller(1, 1), true, false),
            (caller(1, 9), false, true),
            (caller(3, 3), false, false),
            (caller(7, 7), false, false),
            (Caller { node: node(1), certificate: None }, true, false),
        ] {
            assert_eq!(is_member(&state, &from), member, "{from:?}");
            assert_eq!(is_impostor(&state, &from), impostor, "{from:?}");
            assert_eq!(may_propose(&state, &from, &order), member, "{from:?}");
        }
        // Everybody speaks for himself, and shows what he registers.
        let register = |number| ControlCommand::Register(registration(number));
        assert!(may_propose(&state, &caller(3, 3), &register(3)));
        assert!(!may_propose(&state, &caller(3, 3), &register(1)));
        assert!(!may_propose(&state, &caller(1, 9), &register(1)));
        // A joining node may also speak only for itself.
        assert!(speaks_for_itself(&caller(7, 7), &registration(7)));
        assert!(!speaks_for_itself(&caller(7, 9), &registration(7)));
        assert!(!speaks_for_itself(&caller(7, 7), &registration(8)));
    }

    #[test]
    fn what_was_published_does_not_go_back() {
        let shared = Shared::new();
        assert!(!is_old(&shared.get(), 0, &ControlState::blank()));
        let published = |index| Published {
            state: Arc::new(formed(1)),
            applied_index: index,
            ..Published::clone(&shared.get())
        };
        assert!(is_old(&published(5), 4, &formed(1)));
        assert!(is_old(&published(5), 0, &ControlState::blank()));
        assert!(!is_old(&published(5), 5, &formed(1)));
        assert!(!is_old(&published(5), 1, &formed(2)), "another cluster");
    }
}
