//! The Raft group of a cluster around `cluster::control::ControlState`: forms and joins clusters,
//! proposes commands, detects failed nodes, and publishes the topology. The only room that knows
//! openraft and redb. It knows no data, and no wire except through a [`transport::Transport`].

mod admit;
mod census;
mod choice;
mod codec;
mod core;
#[cfg(test)]
mod crash_tests;
mod disk;
mod election;
mod fence;
mod file;
mod forming;
mod full;
mod history;
mod inspect;
mod lead;
mod log;
mod machine;
mod meet;
mod members;
pub mod memory;
mod message;
mod network;
mod older_nodes;
mod pace;
mod positions;
pub mod probe;
mod propose;
mod publish;
mod pulse;
pub mod quic;
mod recovery;
mod refusal;
mod removed;
mod run;
mod runtime;
mod setback;
mod snapshot;
#[cfg(test)]
mod store_tests;
pub mod transport;
mod types;
mod wall_clocks;

use crabcache_common::logging;
pub use disk::DiskError;
pub use history::LocalData;
pub use publish::{Lease, Published};
pub use recovery::Recovered;
use std::collections::BTreeSet;

use crate::limits::CONTROL_PROPOSALS_MAX;
use cluster::control::majority::Census;
use cluster::control::{ControlCommand, Outcome, Replicas, Settings, TokenHash};
use cluster::group_set::GroupSet;
use cluster::liveness::{Impairment, Impairments, Reachability};
use cluster::node::{Addresses, ClusterId, Fingerprint, NodeId, Protocols, Registration};
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_engine::nonblocking::NonBlocking;
use parking_lot::Mutex;
use publish::Shared;
use run::Request;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, mpsc as std_mpsc};
use std::thread::{self, JoinHandle};
use tokio::sync::{mpsc, oneshot, watch};
use transport::Bind;

/// Describes this node's replicas of these groups. While it blocks, all of them count as busy.
pub type PositionsHook = Box<dyn Fn(&[Group]) -> Replicas + Send + Sync>;

/// Settings of a control plane.
pub struct ControlOptions {
    /// ID of this node.
    pub node: NodeId,
    /// Location of its store.
    pub store: Store,
    /// Control addresses of the nodes that form the cluster, the same list on each of them. Without
    /// any, this node forms a cluster of its own.
    pub seeds: Vec<String>,
    /// Addresses of this node.
    pub addresses: Addresses,
    /// Failure domain of this node.
    pub zone: String,
    /// Its share of groups and load, relative to other nodes.
    pub weight: u8,
    /// Supported protocol versions.
    pub protocol: Protocols,
    /// Fingerprint of its certificate.
    pub fingerprint: Option<Fingerprint>,
    /// As the leader, remove nodes this long after their clean shutdown; 0: never.
    pub gone_after_ms: u64,
    /// Whether its data was loaded from disk.
    pub restored: bool,
    /// That data, and where it comes from.
    pub data: LocalData,
    /// The number of this run; `None`: a random one. See [`Registration::start_after`].
    pub start: Option<u64>,
    /// ID of the cluster, if it follows from the certificates. Otherwise it is chosen at random
    /// when the cluster is formed.
    pub cluster: Option<ClusterId>,
    /// Settings of a cluster formed by this node.
    pub settings: Settings,
    /// Hash of the token with which it joins, in addition to its certificate.
    pub token: Option<TokenHash>,
    /// Creates the transport, on the control thread.
    pub bind: Bind,
    /// Returns log positions; see [`PositionsHook`].
    pub positions: PositionsHook,
}

/// Location of a control plane's store.
#[derive(Clone, Debug)]
pub enum Store {
    /// A folder, which is created if necessary.
    Folder(PathBuf),
    /// Memory. After a restart, the node has an empty store.
    Memory,
    /// In a folder on a disk that is full while that says so: for tests.
    Fillable(PathBuf, Arc<AtomicBool>),
    /// In a folder on a disk that is full or slow while that says so: for tests.
    Bad(PathBuf, BadDisk),
}

/// Disk faults injected by a test.
#[derive(Clone, Debug, Default)]
pub struct BadDisk {
    /// Whether nothing can be written.
    pub full: Arc<AtomicBool>,
    /// How long each sync takes, in milliseconds, beside what it takes anyway.
    pub sync_ms: Arc<AtomicU64>,
}

/// A running control plane.
pub struct Control {
    shared: Arc<Shared>,
    requests: mpsc::Sender<Request>,
    stop: watch::Sender<bool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// Why a command has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The command was not proposed, because there is no leader, for this reason.
    #[error("the cluster cannot commit changes now: {0}")]
    NoLeader(String),
    /// The command's outcome is unknown. Compare-and-set commands are safe to retry.
    #[error("the outcome of the change is unknown")]
    Unknown,
    /// The command was not proposed, because too many others are waiting.
    #[error("too many cluster changes are pending")]
    Busy,
    /// The command was not proposed, because the cluster's version does not allow it yet.
    #[error("{0}")]
    UnfinishedUpgrade(String),
    /// The control plane is not running.
    #[error("the control plane is not running")]
    Stopped,
    /// Refused because this node already runs in another process, at this address.
    #[error("this node is already running in another process, at {0}")]
    Elsewhere(String),
}

/// Why a control plane cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its store cannot be used.
    #[error("{0}")]
    Disk(DiskError),
    /// The content of its store is invalid.
    #[error("the control store is damaged: {0}")]
    Store(String),
    /// The system refused a thread or a socket.
    #[error("the control plane cannot start: {0}")]
    System(String),
    /// Its cluster was recovered without it.
    #[error("{}", fence::FENCED)]
    Fenced,
}

impl Control {
    /// Starts a control plane on a thread of its own. It forms or joins its cluster by itself, and
    /// registers this process before it publishes [`Published::me`].
    ///
    /// # Errors
    /// When its store cannot be used, or the system refuses something.
    pub fn start(options: ControlOptions) -> Result<Arc<Control>, StartError> {
        if fence::is_marked(&options) {
            return Err(StartError::Fenced);
        }
        let registration = Registration {
            node: options.node,
            start: options.start.unwrap_or_else(clock::random_u64).max(1),
            addresses: options.addresses.clone(),
            zone: options.zone.clone(),
            protocol: options.protocol,
            fingerprint: options.fingerprint,
            restored: options.restored,
        };
        let shared = Arc::new(Shared::new());
        let (requests, queue) = mpsc::channel(CONTROL_PROPOSALS_MAX);
        let (stop, stopped) = watch::channel(false);
        let (started, begun) = std_mpsc::sync_channel(1);
        let of_thread = shared.clone();
        let thread = thread::Builder::new()
            .name("control".into())
            .spawn(move || {
                let _nonblocking = NonBlocking::enter();
                run::run(options, registration, of_thread, queue, stopped, &started);
            })
            .map_err(|error| StartError::System(error.to_string()))?;
        match begun.recv() {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return Err(error),
            Err(_) => return Err(StartError::System("the control thread exited".into())),
        }
        let thread = Mutex::new(Some(thread));
        Ok(Arc::new(Control { shared, requests, stop, thread }))
    }

    /// The cluster as seen by this node.
    pub fn published(&self) -> Arc<Published> {
        self.shared.get()
    }

    /// Changes whenever something new is published.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.shared.changes()
    }

    /// Leader of the Raft group, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.shared.get().leader
    }

    /// By how many milliseconds the wall clocks of other nodes are ahead of this one's, as far as
    /// they have sent theirs.
    pub fn clocks(&self) -> BTreeMap<NodeId, i64> {
        self.shared.clocks()
    }

    /// Since when and until when this node may act as a primary. To be compared after a request
    /// has come, never before.
    pub fn lease(&self) -> Lease {
        self.shared.lease()
    }

    /// Whether this node may act as primary now.
    pub fn lease_ok(&self) -> bool {
        self.shared.lease_ok()
    }

    /// Proposes a command, whichever node leads, and returns its outcome. Waits for a leader for a
    /// limited time (`CONTROL_PROPOSAL_MS_MAX`). If the leader changes meanwhile, the command may
    /// be proposed twice, so a rejection can be caused by its own first attempt.
    ///
    /// # Errors
    /// When it was not ordered, or nobody knows.
    pub async fn propose(&self, command: ControlCommand) -> Result<Outcome, ControlError> {
        self.ask(|tell| Request::Propose(command, tell))?
            .await
            .map_err(|_| ControlError::Stopped)?
    }

    /// Lets the survivors of a lost majority continue without these nodes. Unless the operator
    /// `accepts_loss`, it only reports what that would lose.
    ///
    /// # Errors
    /// Why it was refused, or that the outcome is unknown. It is safe to repeat.
    pub async fn recover_majority(
        &self,
        without: BTreeSet<NodeId>,
        accepts_loss: bool,
    ) -> Recovered {
        let request = recovery::Recover { without, accepts_loss, forwards: 0 };
        let reply = self.ask(|tell| Request::Recover(request, tell));
        reply.map_err(|error| error.to_string())?.await.map_err(|_| recovery::UNKNOWN)?
    }

    /// Which members were running a moment ago, if this node has had no lease for a while.
    pub fn census(&self) -> Option<Census> {
        self.shared.census.lock().clone().filter(|_| !self.lease_ok())
    }

    /// Excludes these seeds while this node belongs to no cluster. Only the first of the others
    /// forms it.
    ///
    /// # Errors
    /// When it is busy or stopped.
    pub fn form_without(&self, seeds: Vec<String>) -> Result<(), ControlError> {
        self.requests.try_send(Request::Without(seeds)).map_err(refused)
    }

    /// Lets this node form a cluster although the seeds lack groups of their previous one.
    ///
    /// # Errors
    /// When it is busy or stopped.
    pub fn accept_missing_groups(&self) -> Result<(), ControlError> {
        self.requests.try_send(Request::AcceptMissingGroups).map_err(refused)
    }

    /// Reports whether this node can store more replicas. If it cannot, its groups move elsewhere
    /// or wait, without delaying others.
    ///
    /// # Errors
    /// When it is busy or stopped.
    pub fn set_refuses_replicas(&self, refuses_replicas: bool) -> Result<(), ControlError> {
        self.requests.try_send(Request::RefusesReplicas(refuses_replicas)).map_err(refused)
    }

    /// Sets what this node reports about itself, and returns the previous report. A node that has
    /// withdrawn does without its lease, so that its groups fail over.
    pub fn set_impairment(&self, report: Impairment) -> Impairment {
        std::mem::replace(&mut self.shared.impairments.lock().own, report)
    }

    /// The nodes that report a fault or a broken data link, including this one.
    pub fn impairments(&self) -> Impairments {
        self.shared.impairments()
    }

    /// Sets the nodes that count as down, but answer on the data plane.
    pub fn set_responsive(&self, nodes: BTreeSet<NodeId>) {
        *self.shared.responsive.lock() = nodes;
    }

    /// Which nodes run and reach each other, as of the last heartbeat.
    pub fn reachability(&self) -> Reachability {
        self.shared.reachability.lock().clone()
    }

    /// Notes that another node is about to end, or continues to run after all. One that ends does
    /// not become a voter.
    pub fn set_ending(&self, node: NodeId, ends: bool) {
        self.shared.set_ending(node, ends);
    }

    /// Tells the planner which groups have no keys.
    pub fn set_empty_groups(&self, groups: GroupSet) {
        *self.shared.empty_groups.lock() = groups;
    }

    /// The nodes that are about to end, or have ended and not joined again.
    pub fn ending(&self) -> BTreeSet<NodeId> {
        self.shared.ending()
    }

    /// Whether this node hears a majority of the voters, so that they can decide something, if not
    /// now, then after an election.
    pub fn hears_majority(&self) -> bool {
        self.shared.hears_majority()
    }

    fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Request,
    ) -> Result<oneshot::Receiver<T>, ControlError> {
        let (tell, told) = oneshot::channel();
        self.requests.try_send(request(tell)).map_err(refused)?;
        Ok(told)
    }

    /// Begins to end it, and returns at once.
    pub fn begin_shutdown(&self) {
        let _ = self.stop.send(true);
    }

    /// Ends it and waits until its store is closed. Nothing is said to the others: they find out.
    pub fn shutdown(&self) {
        self.begin_shutdown();
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            logging::error!("the control thread panicked");
        }
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        self.shutdown();
    }
}

fn refused(error: mpsc::error::TrySendError<Request>) -> ControlError {
    match error {
        mpsc::error::TrySendError::Full(_) => ControlError::Busy,
        mpsc::error::TrySendError::Closed(_) => ControlError::Stopped,
    }
}
