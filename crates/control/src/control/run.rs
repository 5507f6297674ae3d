//! The control thread: opens the store, runs the tasks, and restarts them if the store fails.

use super::core::{Applier, Core, leader};
use super::disk::{Disk, StoreLocation, StoredState};
use super::log::Log;
use super::machine::Machine;
use super::network::Ways;
use super::publish::Shared;
use super::recovery::{Recover, Recovered};
use super::transport::Handler;
use super::types::Raft;
use super::{
    ControlError, ControlOptions, DiskError, StartError, admit, census, election, fence, lead,
    pulse,
};
use crate::limits::{
    CONTROL_PROPOSALS_MAX, CONTROL_REOPEN_MS, CONTROL_SHUTDOWN_MS_MAX, RAFT_HEARTBEAT_MS,
    RAFT_KEPT_ENTRIES, RAFT_LEASE_MS, RAFT_PAYLOAD_ENTRIES_MAX, RAFT_SNAPSHOT_CHUNK_BYTES,
    RAFT_SNAPSHOT_CHUNK_MS_MAX, RAFT_SNAPSHOT_ENTRIES,
};
use crate::peer;
use cluster::control::{ControlCommand, Outcome};
use cluster::liveness::Input;
use cluster::node::Registration;
use crabcache_common::logging;
use openraft::{Config, SnapshotPolicy};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Advice for a damaged store when no other node is known to have its contents.
const NO_OTHERS: &str = "Nothing was changed. If the cluster has other nodes, list them in \
    cluster.seeds so that this node rejoins them. Otherwise restore the `control` directory from a \
    backup, or move it away: the node then forms its cluster again from its configuration file";

/// A request to the control thread.
pub(super) enum Request {
    Propose(ControlCommand, oneshot::Sender<Result<Outcome, ControlError>>),
    Recover(Recover, oneshot::Sender<Recovered>),
    Without(Vec<String>),
    AcceptMissingGroups,
    RefusesReplicas(bool),
}

/// Why a run ended.
enum End {
    Stopped,
    Failed(String),
}

/// State of one run.
struct Opened {
    core: Arc<Core>,
    disk: Disk,
    thread: JoinHandle<()>,
}

/// State that remains between runs.
struct Surviving {
    options: Arc<ControlOptions>,
    registration: Registration,
    shared: Arc<Shared>,
    queue: mpsc::Receiver<Request>,
    stopped: watch::Receiver<bool>,
}

/// The control thread. `started` receives whether it could start.
pub(super) fn run(
    options: ControlOptions,
    registration: Registration,
    shared: Arc<Shared>,
    queue: mpsc::Receiver<Request>,
    stopped: watch::Receiver<bool>,
    started: &SyncSender<Result<(), StartError>>,
) {
    let mut around = Surviving { options: Arc::new(options), registration, shared, queue, stopped };
    let mut first = true;
    loop {
        let end = match around.begin(first) {
            Ok((runtime, opened)) => {
                if std::mem::take(&mut first) {
                    let _ = started.send(Ok(()));
                }
                around.finish(runtime, opened)
            }
            Err(error) if first => {
                let _ = started.send(Err(error));
                return;
            }
            Err(error) => End::Failed(error.to_string()),
        };
        match end {
            End::Stopped => return,
            End::Failed(reason) => {
                logging::error!(reason, "the control plane stopped; restarting it");
                around.shared.trouble(Some(reason.clone()));
                if around.wait_for_space(&reason) {
                    return;
                }
            }
        }
    }
}

fn system(error: &dyn std::fmt::Display) -> StartError {
    StartError::System(error.to_string())
}

fn unwritable(error: &dyn std::fmt::Display) -> String {
    format!(
        "cannot write the control store: {error}; until this is fixed, the node neither votes nor \
         serves clients"
    )
}

fn config() -> Config {
    Config {
        cluster_name: "crabcache".into(),
        heartbeat_interval: RAFT_HEARTBEAT_MS,
        // Elections are this node's to hold, in `election`; of openraft's times the longest is its
        // lease.
        enable_elect: false,
        election_timeout_min: RAFT_LEASE_MS - 1,
        election_timeout_max: RAFT_LEASE_MS,
        install_snapshot_timeout: RAFT_SNAPSHOT_CHUNK_MS_MAX,
        max_payload_entries: RAFT_PAYLOAD_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(RAFT_SNAPSHOT_ENTRIES),
        max_in_snapshot_log_to_keep: RAFT_KEPT_ENTRIES,
        replication_lag_threshold: 2 * RAFT_SNAPSHOT_ENTRIES,
        snapshot_max_chunk_size: RAFT_SNAPSHOT_CHUNK_BYTES,
        ..Config::default()
    }
}

impl Surviving {
    /// Opens everything. At node startup, a damaged store is abandoned if other nodes have its
    /// contents: the node leaves the Raft group and joins again, as if it had lost its disk.
    fn begin(&self, first: bool) -> Result<(Runtime, Opened), StartError> {
        let damage = match self.begin_with_store() {
            Err(StartError::Disk(DiskError::Damaged(damage))) => damage,
            other => return other,
        };
        let own = &self.options.addresses.control;
        if !self.options.seeds.iter().any(|seed| seed != own) {
            return Err(StartError::Disk(DiskError::Damaged(format!("{damage}. {NO_OTHERS}"))));
        }
        if !first {
            let reason = format!("{damage}. Restart this node to rejoin the cluster");
            return Err(StartError::Disk(DiskError::Damaged(reason)));
        }
        let place = StoreLocation::of(&self.options.store);
        if place.replace(self.options.node.number()).map_err(StartError::Disk)? {
            logging::error!(
                damage,
                "the control store is damaged: keeping it as raft.redb.damaged and rejoining the \
                 cluster"
            );
        }
        self.begin_with_store()
    }

    fn begin_with_store(&self) -> Result<(Runtime, Opened), StartError> {
        let place = StoreLocation::of(&self.options.store);
        let number = self.options.node.number();
        let (disk, held, thread) = Disk::open(place, number).map_err(StartError::Disk)?;
        let (runtime, origin) = peer::runtime_with_origin().map_err(|error| system(&error))?;
        origin.align_ticks();
        let core = runtime.block_on(self.open(&disk, &held))?;
        Ok((runtime, Opened { core, disk, thread }))
    }

    async fn open(&self, disk: &Disk, held: &StoredState) -> Result<Arc<Core>, StartError> {
        let damaged = |error: super::codec::CodecError| StartError::Store(error.to_string());
        let log = Log::new(disk.clone(), held).map_err(damaged)?;
        let (options, registration) = (self.options.clone(), self.registration.clone());
        let shared = self.shared.clone();
        let core = Arc::new(Core::new(options, registration, held, log.clone(), shared));
        let watcher = Box::new(Applier(Arc::downgrade(&core)));
        let machine = Machine::new(log.clone(), held, watcher).map_err(damaged)?;
        let gap =
            || DiskError::Damaged("there is a gap between the Raft snapshot and the log".into());
        let machine = machine.ok_or_else(|| StartError::Disk(gap()))?;
        let handler: Arc<dyn Handler> = core.clone();
        let transport = (self.options.bind)(handler).await.map_err(|error| system(&error))?;
        let ways = Ways {
            transport: transport.clone(),
            core: Arc::downgrade(&core),
            acknowledged: core.acknowledged.clone(),
        };
        let config = Arc::new(config().validate().map_err(|error| system(&error))?);
        let raft = Raft::new(core.me().number(), config, ways, log, machine).await;
        match raft {
            Ok(raft) => core.run(transport, raft),
            Err(error) => {
                transport.close().await;
                return Err(system(&error));
            }
        }
        Ok(core)
    }

    /// Runs until it is stopped or the store fails, and closes everything.
    fn finish(&mut self, runtime: Runtime, opened: Opened) -> End {
        let Opened { core, disk, thread } = opened;
        let end = runtime.block_on(async {
            let end = match (self.serve(&core).await, disk.failure()) {
                (End::Failed(_), Some(reason)) => End::Failed(unwritable(&reason)),
                (end, _) => end,
            };
            if let Some(raft) = core.raft() {
                // openraft looks for its end between two rounds only. Where saving a vote takes
                // longer than a tick a round has no end; then it ends with the runtime.
                let longest = Duration::from_millis(CONTROL_SHUTDOWN_MS_MAX);
                let _ = timeout(longest, raft.shutdown()).await;
            }
            if let Some(transport) = core.transport() {
                transport.close().await;
            }
            core.stop();
            disk.close().await;
            end
        });
        drop((runtime, core, disk));
        let _ = thread.join();
        self.shared.end_lease();
        self.shared.update(|published| published.leader = None);
        end
    }

    async fn serve(&mut self, core: &Arc<Core>) -> End {
        let Some(raft) = core.raft() else { return End::Stopped };
        let mut tasks = JoinSet::new();
        tasks.spawn(admit::keep(core.clone()));
        tasks.spawn(pulse::beat(core.clone()));
        tasks.spawn(lead::lead(core.clone()));
        tasks.spawn(election::run_elections(core.clone()));
        tasks.spawn(census::watch(core.clone()));
        tasks.spawn(fence::watch(core.clone()));
        tasks.spawn(watch_leader(core.clone(), raft.clone()));
        let mut proposals = JoinSet::new();
        let mut metrics = raft.metrics();
        loop {
            tokio::select! {
                biased;
                _ = self.stopped.wait_for(|stopped| *stopped) => return End::Stopped,
                failed = metrics.wait_for(|metrics| metrics.running_state.is_err()) => {
                    let state = failed.map(|metrics| format!("{:?}", metrics.running_state));
                    return End::Failed(state.unwrap_or_else(|error| error.to_string()));
                }
                Some(ended) = tasks.join_next() => return End::Failed(format!("{ended:?}")),
                Some(_) = proposals.join_next(), if !proposals.is_empty() => {}
                request = self.queue.recv() => match request {
                    Some(request) => take(core, request, &mut proposals),
                    None => return End::Stopped,
                },
            }
        }
    }

    /// Waits until the store can grow, and returns whether to stop instead. A store opens even on a
    /// full disk, by reusing its free pages. The node would then look alive for a moment and could
    /// depose the leader. Both can delay the failover of its groups.
    fn wait_for_space(&mut self, reason: &str) -> bool {
        let place = StoreLocation::of(&self.options.store);
        let mut reason = reason.to_owned();
        while !self.wait(&reason) {
            let StoreLocation::File(location) = &place else { return false };
            let Err(error) = location.check_space() else { return false };
            reason = unwritable(&error);
            self.shared.trouble(Some(reason.clone()));
        }
        true
    }

    /// Pauses, and returns whether to stop. Requests are refused meanwhile with the reason.
    fn wait(&mut self, reason: &str) -> bool {
        let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return true };
        let pause = Duration::from_millis(CONTROL_REOPEN_MS);
        let refuse = async {
            loop {
                tokio::select! {
                    biased;
                    _ = self.stopped.wait_for(|stopped| *stopped) => return,
                    request = self.queue.recv() => match request {
                        Some(Request::Propose(_, tell)) => {
                            let _ = tell.send(Err(ControlError::NoLeader(reason.to_owned())));
                        }
                        Some(Request::Recover(_, tell)) => {
                            let _ = tell.send(Err(reason.to_owned()));
                        }
                        Some(_) => {}
                        None => return,
                    },
                }
            }
        };
        runtime.block_on(async { timeout(pause, refuse).await.is_ok() })
    }
}

fn take(core: &Arc<Core>, request: Request, proposals: &mut JoinSet<()>) {
    match request {
        Request::Propose(_, tell) if proposals.len() >= CONTROL_PROPOSALS_MAX => {
            let _ = tell.send(Err(ControlError::Busy));
        }
        Request::Propose(command, tell) => {
            let core = core.clone();
            proposals.spawn(async move {
                let outcome = core.propose(command).await;
                let _ = tell.send(outcome);
            });
        }
        Request::Recover(request, tell) => {
            let core = core.clone();
            // The limit is separate, because proposals pile up without a majority.
            let Ok(permit) = core.recovery_requests.clone().try_acquire_owned() else {
                let _ = tell.send(Err(ControlError::Busy.to_string()));
                return;
            };
            proposals.spawn(async move {
                let _ = tell.send(core.recover(request).await);
                drop(permit);
            });
        }
        Request::Without(seeds) => core.without.lock().extend(seeds),
        Request::AcceptMissingGroups => *core.accepts_missing_groups.lock() = true,
        Request::RefusesReplicas(refuses_replicas) => {
            core.live(&Input::RefusesReplicas(refuses_replicas))
        }
    }
}

/// Publishes the leader.
async fn watch_leader(core: Arc<Core>, raft: Raft) {
    let mut metrics = raft.metrics();
    loop {
        let now = leader(&metrics.borrow_and_update());
        if core.shared.get().leader != now {
            core.shared.update(|published| published.leader = now);
        }
        if metrics.changed().await.is_err() {
            // The end of openraft is detected elsewhere.
            std::future::pending::<()>().await;
        }
    }
}
