//! A node's part in a cluster, put together: the control plane, replication, and a thread that
//! hands what one of them says to the others and to the workers. Holds no logic of its own.

mod fitness;
mod probes;
mod publish;

use super::admin::Admin;
use super::call_thread::CallThread;
use super::copies::{self, Heard, Known};
use super::forward;
use super::functions::Functions;
use super::handovers::{self, Handovers};
use super::history::DataHistory;
use super::indexes::ReplicatedIndexes;
use super::neighbours::{self, Neighbourhood};
use super::returned::Returned;
use super::storage::Storage;
use super::{CONTROL_FOLDER, NodeError};
use crate::dispatch::Lease;
use crate::forward::ForwardServer;
use crate::limits;
use crate::messenger::{Post, streams};
use crate::replication::{Calls, LocalReplicas, Replicator, ReplicatorOptions, SaveCopy};
use crate::server::Server;
use crate::standby::Standby;
use crate::trace::ClusterSpans;
use crate::worker::{ClusterServices, Shared};
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::control::{GroupChange, Position, Settings, TokenHash};
use cluster::group_set::GroupSet;
use cluster::liveness::Withdrawal;
use cluster::node::{Addresses, ClientAddress, NodeId, Protocols};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::config::{self, Config, WalPolicy};
use crabcache_common::security::{Certificates, Identity, JoinToken};
use crabcache_control::control::{Control, ControlOptions, Store, quic};
use crabcache_control::limits::lanes::{
    CHANNEL_WINDOW_BYTES, CHANNEL_WINDOW_BYTES_MIN, CHANNEL_WINDOW_PART,
};
use crabcache_control::peer::{self, Plane};
use crabcache_engine::engine::Role;
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
use crabcache_replication::limits::{BACKLOG_BYTES_MIN, BACKLOG_PART};
use crabcache_replication::replication::{Followers, StandbyBacklog, Traffic, World};
use crabcache_wal::wal::log::LogState;
use crabcache_wal::wal::snapshotter::{Purpose, Snapshotter};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use tokio::sync::{mpsc, watch};

/// Purpose of the secret from which the hash seed is derived.
const HASH_SEED: &str = "crabcache hash seed";

/// The running parts.
pub(super) struct Cluster {
    control: Arc<Control>,
    replicator: Arc<Replicator>,
    call_thread: Arc<CallThread>,
    known: Known,
    stop: watch::Sender<bool>,
    /// Why the cluster refuses this node, if it does.
    refused: Arc<OnceLock<String>>,
    glue: JoinHandle<()>,
    /// The thread that links the cluster with another one.
    pair: Option<JoinHandle<()>>,
}

/// What a node of a cluster needs in addition to its settings.
pub(super) struct Given<'a> {
    /// Addresses for clients, by listener.
    pub(super) announced: Vec<ClientAddress>,
    pub(super) snapshots: Option<&'a Arc<Snapshotter>>,
    /// Groups that were damaged on disk.
    pub(super) damaged: GroupSet,
    /// See [`ControlOptions::start`].
    pub(super) start: Option<u64>,
    /// Ends the node if necessary.
    pub(super) server: Arc<Server>,
}

/// Identity of this node, known before it starts.
pub(super) struct Membership {
    identity: Arc<Identity>,
    hash_seed: u64,
    protocols: Protocols,
    /// `None` without a data directory.
    history: Option<Arc<DataHistory>>,
}

impl Membership {
    /// Loads the node's certificate; `None` without a cluster. `protocols` are the versions it
    /// supports. The identity is added to `certificates`, which reloads it.
    pub(super) fn load(
        config: &Config,
        protocols: Protocols,
        certificates: &mut Certificates,
    ) -> Result<Option<Membership>, NodeError> {
        let files = &config.cluster;
        if !files.enabled {
            return Ok(None);
        }
        let identity = Identity::load(&files.ca, &files.cert, &files.key)
            .map_err(|error| NodeError::Cluster(error.to_string()))?;
        let secret = identity.shared_secret(HASH_SEED);
        let hash_seed = u64::from_le_bytes(std::array::from_fn(|i| secret[i]));
        let identity = Arc::new(identity);
        certificates.add_identity(identity.clone(), files);
        Ok(Some(Membership { identity, hash_seed, protocols, history: None }))
    }

    /// Adds the history of the node's data directory.
    pub(super) fn with_storage(self, storage: Option<&Storage>) -> Membership {
        Membership { history: storage.map(|storage| storage.history.clone()), ..self }
    }

    /// Seed of the key hash, which is the same on all nodes.
    pub(super) fn hash_seed(&self) -> u64 {
        self.hash_seed
    }

    pub(super) fn node(&self) -> NodeId {
        self.identity.name().node
    }
}

impl Cluster {
    /// Starts the parts. From now on, the engine serves only what the cluster assigns. Data on disk
    /// must have been loaded.
    pub(super) fn start(
        config: &Config,
        membership: Membership,
        shared: &Arc<Shared>,
        given: Given<'_>,
        ready: &Arc<AtomicBool>,
    ) -> Result<Cluster, NodeError> {
        let Given { announced, snapshots, damaged, start, server } = given;
        let (restored, (worlds, world)) = (restored(shared), watch::channel(None));
        let (me, run) = (membership.node(), (start, !restored.is_empty()));
        let (propose, proposals) = mpsc::channel(limits::CLUSTER_PROPOSALS_MAX);
        let (followers, heard) = (Arc::new(Followers::default()), Arc::new(Heard::default()));
        let replicas = Arc::<LocalReplicas>::default();
        let control = start_control(config, &membership, replicas.clone(), announced, run)?;
        let functions = Functions::new(shared, &config.data.dir);
        let indexes = ReplicatedIndexes::new(shared);
        let (asked, here) = (snapshots.cloned(), forward::server(shared));
        let (notified, pressed) = (shared.clone(), shared.clone());
        let (told, post) = ((followers.clone(), heard.clone()), Post::new(shared));
        let call_thread = Arc::new(CallThread::start("forwarded", here.clone())?);
        let (forwarded, to_open) = ((here.clone(), call_thread.clone()), (here, &*call_thread));
        let standby = standby(config, shared, followers.clone(), &server);
        let options = ReplicatorOptions {
            endpoint: data_endpoint(config, shared),
            identity: membership.identity,
            engine: shared.engine.clone(),
            log: shared.log.clone(),
            restored,
            worlds: world,
            propose: proposing(propose),
            on_roles: Box::new(move || notified.views.notify_changed()),
            save_copy: save_copy(shared, snapshots),
            // If a snapshot is being written, another one will follow.
            on_copied: Box::new(move || asked.iter().for_each(|it| _ = it.begin(Purpose::Rewrite))),
            calls: calls(&control, forwarded, shared, told, (&post, &functions, &indexes), &server),
            backlog_bytes: backlog_bytes(config),
            standby: standby.backlog(),
            damaged,
            followers: followers.clone(),
            replicas,
            commits: shared.commits.clone(),
            on_modes: super::modes::follow(&server, &config.data.dir),
            on_delay: Box::new(move |ms| pressed.set_write_delay(ms)),
            traffic: traffic(shared.clone()),
        };
        let started = Replicator::start(options, |it| open(shared, to_open, &post, it));
        let (replicator, mut services) = started.map_err(NodeError::System)?;
        let voter = (control.clone(), may_lose_vote(config));
        let known = Known::new(voter, shared.clone(), followers, heard, &replicator, &call_thread);
        let (refused, (stop, stopped)) = (Arc::<OnceLock<_>>::default(), watch::channel(false));
        services.librarian = Some(functions.start(stopped.clone())?);
        introduce(services, &known, (&server, &control), &call_thread);
        indexes.start(membership.history.as_deref(), stopped.clone())?;
        let pair = standby.start(stopped.clone()).map_err(NodeError::System)?;
        let glue = Glue {
            me,
            control: control.clone(),
            shared: shared.clone(),
            lease: Lease::expired(),
            worlds,
            ready: ready.clone(),
            copies: known.clone(),
            told_index: Cell::new(0),
            handovers: RefCell::default(),
            refused: refused.clone(),
            server,
            served: Cell::new(false),
            returned: Cell::new(Returned::of_start(clock::boot_millis())),
            pressed: Cell::new(false),
            spans: RefCell::default(),
            withdrawal: RefCell::default(),
            history: membership.history,
            standby,
            functions,
            indexes,
        };
        let (glue, replicator) = (glue.start(proposals, stopped)?, Arc::new(replicator));
        Ok(Cluster { control, replicator, call_thread, known, stop, refused, glue, pair })
    }

    /// The error for a node that stops with the last copies of some groups, and has no disk.
    pub(super) fn loss_at_stop(&self, has_disk: bool) -> Option<NodeError> {
        let count = Some(self.known.stranded_groups()).filter(|count| *count > 0)?;
        let groups = config::plural(count as u64, "group", "groups");
        if has_disk {
            tracing::warn!("this node has the only copy of {groups}: start it again to serve them");
            return None;
        }
        Some(NodeError::System(std::io::Error::other(format!(
            "stopped with the only copy of {groups}, whose keys are lost; drain a node before you \
             stop it, or raise cluster.leave_wait"
        ))))
    }

    /// Ends everything that changes data, and begins to end the rest.
    pub(super) fn stop_data(self) -> Parted {
        let _ = self.stop.send(true);
        for thread in self.pair.into_iter().chain([self.glue]) {
            if thread.join().is_err() {
                tracing::error!("a thread of the cluster panicked");
            }
        }
        self.replicator.shutdown();
        self.call_thread.stop();
        self.control.begin_shutdown();
        Parted { control: self.control, refused: self.refused.get().cloned() }
    }
}

/// What is left of a node's part in a cluster once its data does not change any more.
pub(super) struct Parted {
    control: Arc<Control>,
    refused: Option<String>,
}

impl Parted {
    /// Ends it; returns why the cluster refuses this node, if that is why the node ends.
    pub(super) fn stop(self) -> Option<String> {
        self.control.shutdown();
        self.refused
    }
}

/// Creates the node's part in a pair of clusters, and the backlog that replication fills for it.
fn standby(
    config: &Config,
    shared: &Arc<Shared>,
    followers: Arc<Followers>,
    server: &Server,
) -> Arc<Standby> {
    let bytes = Some(config.standby.backlog).filter(|bytes| *bytes > 0);
    let backlog = Arc::new(StandbyBacklog::new(bytes.unwrap_or_else(|| backlog_bytes(config))));
    let standby =
        Arc::new(Standby::new(shared.clone(), config.standby.clone(), followers, backlog));
    server.set_standby(standby.clone());
    standby
}

/// Adds changes of groups to a queue. If it is full, they will be proposed again.
fn proposing(queue: mpsc::Sender<Vec<GroupChange>>) -> Box<dyn Fn(Vec<GroupChange>) + Send> {
    Box::new(move |changes| drop(queue.try_send(changes)))
}

/// Reads the node's recent client traffic.
fn traffic(shared: Arc<Shared>) -> Box<dyn Fn() -> Traffic + Send> {
    Box::new(move || {
        let rates = shared.metrics.rates();
        let bytes = rates.bytes_in_per_sec + rates.bytes_out_per_sec;
        Traffic { commands: rates.ops_per_sec as u64, bytes: bytes as u64 }
    })
}

/// Whether the node's vote may be lost when it ends: it has no disk, or is expected to be scaled
/// away without being removed first.
fn may_lose_vote(config: &Config) -> bool {
    config.data.dir.as_os_str().is_empty() || !config.cluster.gone_after.is_zero()
}

/// Writes copies to the disk as they come, where there is a log on it that goes on from them.
fn save_copy(shared: &Shared, snapshots: Option<&Arc<Snapshotter>>) -> SaveCopy {
    let log = shared.log.clone().filter(|log| log.policy() != WalPolicy::None);
    let on_disk = log.zip(snapshots.cloned());
    Box::new(move |group| {
        let (log, snapshots) = on_disk.as_ref()?;
        // After the node has given up its log, copies are not on disk either.
        let given_up = matches!(log.state(), LogState::GivenUp(_));
        (!given_up).then(|| snapshots.save_copy(group))
    })
}

/// Completes the node's services and gives them to the workers, and starts to record for replicas.
fn introduce(
    services: ClusterServices,
    known: &Known,
    (server, control): (&Arc<Server>, &Arc<Control>),
    call_thread: &CallThread,
) {
    let shared = known.shared.clone();
    shared.set_services(ClusterServices {
        admin: Some(Box::new(Admin(control.clone(), known.endpoint.clone()))),
        copies: Some(Box::new(known.clone())),
        ..services
    });
    call_thread.runtime.spawn(async move { shared.inboxes.all_have_turned().await });
    server.set_neighbours(Arc::new(Neighbourhood(known.endpoint.clone())));
    if known.shared.log.is_none() {
        known.shared.engine.start_log();
    }
}

/// Starts messaging, forwarding and probes on the data plane, within its runtime.
fn open(
    shared: &Arc<Shared>,
    (here, call_thread): (Arc<ForwardServer>, &CallThread),
    post: &Arc<Post>,
    endpoint: peer::Endpoint,
) -> ClusterServices {
    let messenger = Some(post.open(endpoint.clone()));
    here.set_feeds(post.feeds.clone());
    probes::start(shared.clone(), endpoint.clone(), &call_thread.runtime);
    ClusterServices { messenger, ..forward::open(here, endpoint, call_thread.runtime.clone()) }
}

/// Calls that other nodes can make on the data plane.
fn calls(
    control: &Arc<Control>,
    (here, call_thread): (Arc<ForwardServer>, Arc<CallThread>),
    shared: &Arc<Shared>,
    (followers, heard): (Arc<Followers>, Arc<Heard>),
    (post, functions, indexes): (&Arc<Post>, &Arc<Functions>, &Arc<ReplicatedIndexes>),
    server: &Arc<Server>,
) -> Calls {
    let (control, shared) = (control.clone(), shared.clone());
    let (post, functions, indexes) = (post.clone(), functions.clone(), indexes.clone());
    let server = Arc::downgrade(server);
    let queries = neighbours::Answerer::new(move |query| server.upgrade()?.answer_neighbour(query));
    Arc::new(move |from, kind, body| match CallKind::from_number(kind) {
        Some(CallKind::Forward) => call_thread.run(here.answer_node(from, body)),
        Some(CallKind::Replicas) => copies::answer(shared.clone(), followers.clone(), body),
        Some(CallKind::Evict) => {
            call_thread.run(super::huge_replicas::answer(shared.clone(), body))
        }
        Some(CallKind::Freshness) => call_thread.run(probes::answer(shared.clone(), body)),
        Some(CallKind::Lags) => heard.take(from, body),
        Some(CallKind::Farewell) => {
            let ends = body.first() == Some(&1);
            followers.set_ends(from, ends);
            control.set_ending(from, ends);
            Box::pin(async { Some(Bytes::new()) })
        }
        // Making space for a large message may evict items.
        Some(CallKind::Messages) if body.len() > SHARED_VALUE_BYTES_MIN => {
            let post = post.clone();
            call_thread.run(Box::pin(async move { post.receive(from, body).await }))
        }
        Some(CallKind::Messages) => post.receive(from, body),
        Some(CallKind::Shards) => post.add_shards(from, body),
        Some(CallKind::Subscribers) => post.answer(from, body),
        Some(CallKind::Feed) => post.feeds.answer(from, body),
        Some(CallKind::Track) => post.track(from, body),
        Some(CallKind::Relay) => post.relay(from, body),
        Some(CallKind::Streams) => streams::answer(shared.clone(), from, body),
        Some(CallKind::View) => handovers::answer(shared.clone(), body),
        Some(CallKind::Query) => queries.answer(body),
        Some(CallKind::Functions) => functions.replicated.answer(body),
        Some(CallKind::Indexes) => indexes.replicated.answer(body),
        // Of another release.
        None => Box::pin(async { None }),
    })
}

/// Complete copies that were loaded from disk, which are replicas until the cluster decides.
fn restored(shared: &Shared) -> Vec<(Group, Position)> {
    let position = |group| {
        let (epoch, seq, _) = shared.engine.log_position(group);
        (shared.engine.role(group) == Role::Replica).then_some((group, Position { epoch, seq }))
    };
    Group::with_pinned().filter_map(position).collect()
}

fn data_endpoint(config: &Config, shared: &Shared) -> peer::EndpointOptions {
    let at = SocketAddr::new(config.cluster.bind, config.cluster.data_port);
    let mut endpoint = peer::EndpointOptions::new(at, Plane::Data);
    endpoint.gso = config.cluster.gso;
    endpoint.lanes = shared.load.workers();
    endpoint.charges = shared.engine.charges().clone();
    let part = config.memory.max_bytes().map_or(u64::MAX, |bytes| bytes / CHANNEL_WINDOW_PART);
    endpoint.window_bytes =
        part.clamp(CHANNEL_WINDOW_BYTES_MIN.into(), CHANNEL_WINDOW_BYTES.into()) as u32;
    endpoint
}

fn backlog_bytes(config: &Config) -> u64 {
    let part = config.memory.max_bytes().unwrap_or(0) / BACKLOG_PART;
    part.max(BACKLOG_BYTES_MIN)
}

fn start_control(
    config: &Config,
    membership: &Membership,
    replicas: Arc<LocalReplicas>,
    clients: Vec<ClientAddress>,
    (start, restored): (Option<u64>, bool),
) -> Result<Arc<Control>, NodeError> {
    let cluster = &config.cluster;
    let at = |port: u16| SocketAddr::new(cluster.bind, port);
    let named = |port: u16| config::host_and_port(&cluster.host(), port);
    let addresses =
        Addresses { control: named(cluster.port), data: named(cluster.data_port), clients };
    let settings = initial_settings(cluster.settings(), membership.hash_seed);
    let mut endpoint = peer::EndpointOptions::new(at(cluster.port), Plane::Control);
    endpoint.gso = cluster.gso;
    let folder = &config.data.dir;
    Control::start(ControlOptions {
        node: membership.node(),
        store: match folder.as_os_str().is_empty() {
            true => Store::Memory,
            false => Store::Folder(folder.join(CONTROL_FOLDER)),
        },
        seeds: cluster.seeds.clone(),
        addresses,
        zone: cluster.zone.clone(),
        weight: cluster.weight,
        protocol: membership.protocols,
        fingerprint: Some(membership.identity.fingerprint()),
        gone_after_ms: cluster.gone_after.as_millis().try_into().unwrap_or(u64::MAX),
        restored,
        data: membership.history.as_ref().map(|it| it.local_data()).unwrap_or_default(),
        start,
        cluster: Some(membership.identity.cluster()),
        settings,
        token: join_token(&cluster.join_token)?,
        bind: quic::bind(endpoint, membership.identity.clone()),
        positions: Box::new(move |groups| replicas.describe(groups)),
    })
    .map_err(|error| NodeError::Cluster(error.to_string()))
}

/// The hash of the token in a file, if there is one.
fn join_token(path: &Path) -> Result<Option<TokenHash>, NodeError> {
    if path.as_os_str().is_empty() {
        return Ok(None);
    }
    let token = JoinToken::load(path).map_err(|error| NodeError::Cluster(error.to_string()))?;
    Ok(token.map(|token| token.hash()))
}

/// State of the thread.
struct Glue {
    me: NodeId,
    control: Arc<Control>,
    shared: Arc<Shared>,
    lease: Lease,
    worlds: watch::Sender<Option<World>>,
    ready: Arc<AtomicBool>,
    copies: Known,
    /// The entry of the control log by which the workers act.
    told_index: Cell<u64>,
    /// Groups that were handed over but to which clients are not redirected yet.
    handovers: RefCell<Handovers>,
    refused: Arc<OnceLock<String>>,
    server: Arc<Server>,
    /// Whether this node is of a cluster whose slots are all served by somebody.
    served: Cell<bool>,
    /// Whether it has its copies back since it started.
    returned: Cell<Returned>,
    /// Whether the cluster was told that this node can take no copies.
    pressed: Cell<bool>,
    spans: RefCell<ClusterSpans>,
    withdrawal: RefCell<Withdrawal>,
    history: Option<Arc<DataHistory>>,
    standby: Arc<Standby>,
    functions: Arc<Functions>,
    indexes: Arc<ReplicatedIndexes>,
}

/// The settings with which this node would form a cluster.
fn initial_settings(configured: Settings, hash_seed: u64) -> Settings {
    Settings {
        hash_seed,
        heartbeat_ms: clock::timeout_ms("HEARTBEAT_MS", configured.heartbeat_ms),
        lease_ms: clock::timeout_ms("LEASE_MS", configured.lease_ms),
        in_sync_timeout_ms: clock::timeout_ms("IN_SYNC_TIMEOUT_MS", configured.in_sync_timeout_ms),
        ..configured
    }
}
