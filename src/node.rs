//! Builds a node from its parts, starts it and stops it. Nothing else knows all parts.

mod admin;
mod api;
mod call_thread;
mod certificates;
mod cluster;
mod compaction;
mod copies;
mod data_dir;
mod elastic;
mod error;
mod files;
mod final_snapshot;
pub mod forward;
mod functions;
mod group_memory;
mod handovers;
mod history;
mod huge_pages;
mod huge_replicas;
mod incomplete;
mod indexes;
mod last_save;
mod listen;
mod maintenance;
mod memory;
mod modes;
mod neighbours;
mod removal;
mod resident;
mod returned;
mod shared;
mod shares;
mod signals;
mod storage;
mod training;
mod unix_socket;
mod vote;

pub(crate) use crate::script::{check_for_redis, check_for_valkey, library_check};

use crate::http::{self, HttpAccess, HttpServer, HttpState};
use crate::limits;
use crate::messenger::streams;
use crate::server::{Dashboard, Identity, Operator, Server, stored_users};
use crate::worker::{
    self, DemandMeter, Elastic, Handshakes, ListeningSocket, Shared, WorkerOptions,
};
use ::cluster::node::Protocols;
use cluster::{Cluster, Given, Membership};
use crabcache_common::acl::Acl;
use crabcache_common::clock;
use crabcache_common::clock::ticks;
use crabcache_common::config::shared::StoredCopy;
use crabcache_common::config::{Config, Port};
use crabcache_common::limits::RATE_SAMPLE_MS;
use crabcache_common::limits::board::PULSE_MS;
use crabcache_common::security::{self, requires_password};
use crabcache_engine::engine::{Engine, StatsReader};
use crabcache_engine::limits::SHARD_SEGMENT_BYTES_MAX;
use crabcache_engine::nonblocking::NonBlocking;
use crabcache_wal::wal::files::{Files, SystemFiles};
use crabcache_wal::wal::snapshotter::Snapshotter;
use elastic::{meter, weigh};
pub use error::NodeError;
use final_snapshot::UnloggedRun;
use listen::Doors;
use maintenance::Maintenance;
use memory::Preparer;
use shared::share;
use signals::Signals;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use storage::{Loaded, Restored, Running, Storage};
use tokio::runtime;
use tokio::sync::{oneshot, watch};
use training::TrainingThread;

use crabcache_common::folder::CONTROL_FOLDER;

/// See [`limits::SIGNAL_REPEAT_MS`].
const SIGNAL_REPEAT: Duration = Duration::from_millis(limits::SIGNAL_REPEAT_MS);

/// What a node needs besides its settings. Tests replace parts of it.
pub struct Environment {
    /// File system for log and snapshots.
    pub files: Arc<dyn Files>,
    /// Whether the node has the listeners of a cluster.
    pub clustered: bool,
    /// Versions of the protocol between nodes that it supports. Tests use others to imitate older
    /// or newer releases.
    pub protocols: Protocols,
}

impl Environment {
    /// The real environment.
    #[must_use]
    pub fn new(config: &Config) -> Environment {
        Environment {
            files: Arc::new(SystemFiles),
            clustered: config.cluster.enabled,
            protocols: ::cluster::features::PROTOCOLS,
        }
    }
}

/// Runs a node until a signal or a client ends it. `file` is the source of its settings.
///
/// # Errors
/// Why it did not start, or ended otherwise.
pub fn run(config: Config, file: Option<&Path>) -> Result<(), NodeError> {
    security::disable_core_dumps();
    let environment = Environment::new(&config);
    run_with(config, file, environment, |_, _| {})
}

/// Like [`run`], with an environment that a test has chosen. `prepared` receives the workers'
/// shared state and the node's addresses before it serves clients.
///
/// # Errors
/// As [`run`].
pub fn run_with(
    mut config: Config,
    file: Option<&Path>,
    environment: Environment,
    prepared: impl FnOnce(&Arc<Shared>, &[SocketAddr]),
) -> Result<(), NodeError> {
    let Environment { files, clustered, protocols } = environment;
    let claim = data_dir::choose(&mut config)?;
    let copy = modes::restore(&mut config)?;
    let workers = config.server.worker_count();
    let budget = files::divide(&mut config, clustered, workers)?;
    huge_pages::opt_out();
    let Doors { by_worker, addresses, mut ports, announced, socket_files: _socket_files } =
        listen::open(&config, clustered, workers)?;
    let api = api::open(&config, &mut ports.entrances)?;
    let address = addresses.first().copied().unwrap_or((config.server.bind, 0).into());

    // Signals are ours before anybody can know that the node is there.
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    ticks::Origin::now().align_ticks();
    let mut signals = Signals::new(&runtime)?;
    let membership = Membership::load(&config, protocols, &mut ports.certificates)?;
    let hash_seed = membership.as_ref().map_or_else(clock::random_u64, Membership::hash_seed);
    let (node, acl) = (membership.as_ref().map(Membership::node), users(&config, clustered)?);
    let shared = Arc::new(share(&config, workers, ports, hash_seed, acl, node));
    certificates::keep_current(&runtime, &shared.certificates)?;
    shared.audit.configure(&config.audit).map_err(NodeError::Audit)?;
    let _audit = shared.audit.start()?;
    let _traces = shared.tracer.start(&config.trace, node, address)?;
    let ready = Arc::new(AtomicBool::new(false));
    prepared(&shared, &addresses);
    let storage = Storage::open(&config, files, claim)?.map(Arc::new);
    storage.as_ref().map_or(Ok(()), |it| load_definitions(&config, &shared, it))?;
    // Serve nothing before it is known which groups belong to this node.
    shared.status.set_loading(storage.is_some() || membership.is_some());
    let (end, mut ending) = watch::channel(false);
    let identity = Identity::new(address, file);
    let server = Server::new(shared.clone(), config.clone(), identity, end).with_files(budget);
    let snapshots = storage.as_ref().map(|it| it.snapshots(&config, &shared)).transpose()?;
    let operator = Operator::new(with_snapshots(server, snapshots.clone()));
    let server = operator.server();
    let _memory_threads = start_memory(&config, &shared.engine)?;
    let http = start_http(&config, &shared, &operator, &ready, budget.http_connections())?;
    spawn_tasks(&runtime, &operator, &shared, membership.is_some(), copy);
    let maintenance = Maintenance::start(shared.clone(), operator.clone(), membership.is_some())?;
    let (thread, numbers) = mpsc::channel();
    let threads = start_workers(by_worker, &shared, server, &ending, thread)?;
    let meter = meter(&config, server, numbers.iter().take(threads.len()).collect());
    announce(&config, address, http.as_ref(), workers, shared.status.flags().is_loading());
    warn_if_open(&config, &shared.acl, address);
    listen::announce(&shared.entrances, &addresses);
    let api = api.map(|port| port.serve(&config, &shared)).transpose()?;
    let Restored { log, damaged, start } = match storage.as_ref().zip(snapshots.as_ref()) {
        Some((storage, snapshots)) => {
            let loading =
                storage::Loading { config: config.clone(), storage, shared: &shared, snapshots };
            let loaded = loading.start(server)?;
            run_nonblocking(&runtime, load(&mut signals, &mut ending, loaded, server))?
        }
        None => Restored::default(),
    };
    let (is_ending, storage) = (*ending.borrow(), storage.as_deref());
    let (kept, unlogged) = (snapshots.as_ref(), UnloggedRun::new(&config, &shared, start));
    let given = Given { announced, snapshots: kept, damaged, start, server: server.clone() };
    let member = membership.filter(|_| !is_ending).map(|it| it.with_storage(storage));
    let cluster = member.map(|m| Cluster::start(&config, m, &shared, given, &ready)).transpose()?;
    shared.status.set_loading(is_ending);
    if cluster.is_none() && !is_ending {
        indexes::start_single(&config, &shared, &ending)?;
        serve_alone(&ready, storage.is_some());
    }

    let watch = watch_over(&mut signals, &shared, server, &mut ending, &threads, meter);
    run_nonblocking(&runtime, watch);
    ready.store(false, Ordering::Release);
    server.end();
    Parts { threads, maintenance, http, api, cluster, snapshots, log, unlogged }
        .stop(&shared, storage)?;
    server.final_save_error().map_or(Ok(()), |error| Err(NodeError::unsaved(&config, error)))
}

/// Checks the memory limit, and starts the threads that workers and the loading of data rely on.
fn start_memory(
    config: &Config,
    engine: &Arc<Engine>,
) -> Result<(Preparer, TrainingThread), NodeError> {
    check_memory(config, engine)?;
    Ok((Preparer::start(engine)?, TrainingThread::start(engine, &config.data.dir)?))
}

/// Lets the server write snapshots, if the node has a data directory.
fn with_snapshots(server: Server, snapshots: Option<Arc<Snapshotter>>) -> Server {
    match snapshots {
        Some(snapshots) => server.with_snapshots(snapshots),
        None => server,
    }
}

/// Starts the server's periodic work on the main thread.
fn spawn_tasks(
    runtime: &runtime::Runtime,
    operator: &Arc<Operator>,
    shared: &Arc<Shared>,
    is_clustered: bool,
    settings: StoredCopy,
) {
    streams::start(runtime, shared, is_clustered);
    if is_clustered {
        runtime.spawn(removal::shed_when_empty(shared.clone()));
        runtime.spawn(worker::follow_roles(shared.clone()));
    }
    let server = operator.server();
    runtime.spawn(note_numbers(operator.clone()));
    runtime.spawn(server.clone().announce_masters());
    runtime.spawn(server.clone().maintain_users());
    runtime.spawn(server.clone().maintain_shared_settings(settings));
}

fn warn_if_open(config: &Config, acl: &Acl, address: SocketAddr) {
    if !config.server.bind.is_loopback() && acl.is_open() {
        tracing::warn!("anyone who can reach {address} can read and change all data");
    }
}

/// Runs the main thread's tasks until `task` ends. They handle signals, so none may block.
fn run_nonblocking<T>(runtime: &runtime::Runtime, task: impl Future<Output = T>) -> T {
    let _nonblocking = NonBlocking::enter();
    runtime.block_on(task)
}

/// Runs `task` on a new thread until `stopped` is true, and returns the thread's runtime. The
/// thread is never joined, since it may be compiling or waiting for the shards of a script.
fn spawn_detached(
    name: &str,
    mut stopped: watch::Receiver<bool>,
    task: impl Future<Output = ()> + Send + 'static,
) -> io::Result<runtime::Handle> {
    let runtime = runtime::Builder::new_current_thread().enable_time().build()?;
    let handle = runtime.handle().clone();
    let run = async move {
        tokio::select! {
            biased;
            () = task => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
    };
    thread::Builder::new().name(name.into()).spawn(move || runtime.block_on(run))?;
    Ok(handle)
}

/// Loads the function libraries and search indexes of the data directory.
fn load_definitions(config: &Config, shared: &Shared, storage: &Storage) -> Result<(), NodeError> {
    let kept = shared.scripting.keep_in(&config.data.dir);
    kept.map_err(|reason| NodeError::Data(config.data.dir.clone(), reason))?;
    indexes::load(config, shared, &storage.history)
}

/// Lets a node without a cluster serve. `loaded` means that it did not from the start.
fn serve_alone(ready: &AtomicBool, loaded: bool) {
    ready.store(true, Ordering::Release);
    if loaded {
        tracing::info!("ready");
    }
}

/// The running parts of a node that have threads.
struct Parts {
    threads: Vec<Thread>,
    maintenance: Maintenance,
    http: Option<HttpServer>,
    api: Option<HttpServer>,
    cluster: Option<Cluster>,
    snapshots: Option<Arc<Snapshotter>>,
    log: Option<Running>,
    unlogged: Option<UnloggedRun>,
}

impl Parts {
    /// Stops all parts, beginning with those that use others.
    fn stop(mut self, shared: &Shared, storage: Option<&Storage>) -> Result<(), NodeError> {
        let (threads, (joined, joining)) = (std::mem::take(&mut self.threads), mpsc::channel());
        thread::Builder::new().name("stopping".into()).spawn(move || {
            let mut results = threads.into_iter().map(JoinHandle::join);
            joined.send(results.position(|ended| !matches!(ended, Ok(Ok(())))))
        })?;
        let crashed = loop {
            match joining.recv_timeout(Duration::from_millis(limits::SCRIPT_LONG_MS)) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                crashed => break crashed.unwrap_or_default(),
            }
            if shared.scripting.has_overdue_writer() {
                // The parts would wait for its shards. Its writes are in no log and on no replica.
                std::mem::forget(self);
                let reason = "stopped during a script that did not end; its writes are discarded";
                return Err(io::Error::other(reason).into());
            }
        };
        drop(self.maintenance);
        self.api.into_iter().chain(self.http).for_each(HttpServer::stop);
        let loss =
            self.cluster.as_ref().and_then(|cluster| cluster.loss_at_stop(storage.is_some()));
        // A control plane whose disk is slow may take long to end: the data is closed beside it.
        let control = self.cluster.map(Cluster::stop_data);
        self.log.iter().for_each(Running::cancel_waits);
        if let Some(snapshots) = &self.snapshots {
            self.unlogged.into_iter().for_each(|run| run.finish(snapshots));
            snapshots.stop();
        }
        let kept = self.log.is_none_or(Running::stop);
        let refused = control.and_then(cluster::Parted::stop);
        if let Some(storage) = storage.filter(|_| refused.is_some()) {
            storage.history.undo_start();
        }
        match crashed {
            Some(index) => Err(NodeError::Worker(index)),
            None if !kept => Err(NodeError::Log),
            None => {
                tracing::info!("stopped");
                refused.map(NodeError::Cluster).or(loss).map_or(Ok(()), Err)
            }
        }
    }
}

/// Checks that the limits are sufficient for the shards, and warns about surprising settings.
fn check_memory(config: &Config, engine: &Engine) -> Result<(), NodeError> {
    if let Some(reason) = config.databases.oversized_quota(&config.memory) {
        tracing::warn!("{reason}, so that quota has no effect on this node");
    }
    if config.memory.max_bytes().is_some_and(|bytes| bytes > SHARD_SEGMENT_BYTES_MAX) {
        tracing::warn!(
            "each of the databases 1 to 16, which include that of the standalone port, holds at \
             most 64 GiB of keys and values below 16 KiB, although memory.max_memory is higher"
        );
    }
    for warning in config.memcached_policy_warnings() {
        tracing::warn!("{warning}");
    }
    let (least, shards) = (engine.max_memory_min(), engine.shard_count());
    if let Some(items) = config.memory.items_bound().filter(|items| *items < shards as u64) {
        return Err(NodeError::Items(items, shards));
    }
    match config.memory.max_bytes().filter(|bytes| *bytes < least) {
        Some(bytes) => Err(NodeError::Memory { bytes, least, shards }),
        None => Ok(()),
    }
}

/// Waits until the data is loaded, or the node is to end before that. Then the thread that loads
/// is left alone: it has written nothing, and ends with the process.
async fn load(
    signals: &mut Signals,
    ending: &mut watch::Receiver<bool>,
    loaded: oneshot::Receiver<Loaded>,
    server: &Server,
) -> Loaded {
    let what = tokio::select! {
        loaded = loaded => {
            return loaded.unwrap_or_else(|_| Err(io::Error::other("loading failed").into()));
        }
        signal = signals.next() => signal,
        _ = ending.wait_for(|ending| *ending) => "SHUTDOWN",
    };
    tracing::info!("{what}: stopping before the data was loaded; nothing was changed");
    server.end();
    Ok(Restored::default())
}

/// The users with which the node starts.
fn users(config: &Config, clustered: bool) -> Result<Acl, NodeError> {
    let crabcache_common::config::Server { reset_default_user, acl_log_len, .. } = config.server;
    let definitions = stored_users(config).map_err(NodeError::Users)?;
    let acl = Acl::new(definitions, requires_password(config, clustered), reset_default_user);
    acl.log.set_len_max(acl_log_len);
    if reset_default_user {
        tracing::warn!("server.reset_default_user is set: `default` has all rights on this node");
    }
    Ok(acl)
}

fn start_http(
    config: &Config,
    shared: &Arc<Shared>,
    operator: &Arc<Operator>,
    ready: &Arc<AtomicBool>,
    connections: usize,
) -> Result<Option<HttpServer>, NodeError> {
    let Some(listener) = listen::http(config)? else { return Ok(None) };
    let board = Arc::new(Dashboard(operator.clone()));
    let (server, configured) = (operator.server().clone(), operator.server().clone());
    let state = HttpState {
        stats: StatsReader::new(shared.engine.clone()),
        metrics: shared.metrics.clone(),
        facts: Arc::new(move || server.facts()),
        ready: ready.clone(),
        redis_compat: Arc::new(move || configured.has_redis_metrics()),
        board,
        openapi: crate::api::openapi,
    };
    let tls = shared.certificates.client().filter(|_| config.tls.is_enabled_on(Port::Http));
    let access = HttpAccess { guard: shared.guard.clone(), tls: tls.cloned() };
    Ok(Some(http::serve_at_most(listener, state, connections, access)?))
}

/// Lets the node note its numbers for the dashboard, also while it loads.
async fn note_numbers(operator: Arc<Operator>) {
    tokio::spawn(poll_other_nodes(operator.clone()));
    tokio::spawn(operator.clone().balance());
    tokio::spawn(announce_refusals(operator.server().clone()));
    let pulse_ms = clock::timeout_ms("PULSE_MS", PULSE_MS);
    let mut ticks = tokio::time::interval(Duration::from_millis(pulse_ms));
    loop {
        ticks.tick().await;
        operator.pulse();
    }
}

async fn poll_other_nodes(operator: Arc<Operator>) {
    loop {
        tokio::time::sleep(Duration::from_millis(limits::board::POLICIES_COMPARE_MS)).await;
        operator.poll_other_nodes().await;
    }
}

async fn announce_refusals(server: Arc<Server>) {
    loop {
        server.announce_refusals().await;
    }
}

type Thread = JoinHandle<io::Result<()>>;

fn start_workers(
    listeners: Vec<Vec<ListeningSocket>>,
    shared: &Arc<Shared>,
    server: &Arc<Server>,
    ending: &watch::Receiver<bool>,
    thread: mpsc::Sender<(usize, libc::pid_t)>,
) -> io::Result<Vec<Thread>> {
    // The first commands must already emit the configured keyspace notifications.
    shared.observe();
    Handshakes::start(shared)?;
    let start = |(index, listeners)| {
        let options = WorkerOptions {
            index,
            shared: shared.clone(),
            sessions: server.clone(),
            listeners,
            thread: thread.clone(),
            ending: ending.clone(),
        };
        let name = format!("worker-{index}");
        thread::Builder::new().name(name).spawn(move || worker::run(options))
    };
    listeners.into_iter().enumerate().map(start).collect()
}

/// Waits until the node is to end or a worker has stopped, and samples rates and load meanwhile.
async fn watch_over(
    signals: &mut Signals,
    shared: &Shared,
    server: &Server,
    ending: &mut watch::Receiver<bool>,
    threads: &[Thread],
    mut meter: Option<DemandMeter>,
) {
    shared.metrics.sample(clock::monotonic_nanos());
    let mut elastic = Elastic::default();
    let mut parting = None;
    // Until then a signal is the same request once more: some supervisors signal the process and
    // its group.
    let mut repeats = tokio::time::Instant::now();
    loop {
        tokio::select! {
            biased;
            // An error means that nobody is left who could end the node.
            _ = ending.wait_for(|ending| *ending) => {}
            signal = signals.next() => {
                if parting.is_none() {
                    parting = server.before_end().map(Box::pin);
                    if parting.is_some() {
                        tracing::info!(
                            "{signal}: handing over groups, then stopping; a second signal stops \
                             immediately"
                        );
                        repeats = tokio::time::Instant::now() + SIGNAL_REPEAT;
                        continue;
                    }
                } else if tokio::time::Instant::now() < repeats {
                    continue;
                }
                tracing::info!("{signal}: stopping");
            }
            () = async { parting.as_mut().expect("looked at").await }, if parting.is_some() => {
                tracing::info!("stopping");
            }
            () = ticks::next(RATE_SAMPLE_MS) => {
                shared.observe();
                shared.log.iter().for_each(|log| log.check_disk());
                shared.metrics.sample(clock::monotonic_nanos());
                // It may have been told to stop a moment ago. Only its result shows a failure.
                if threads.iter().any(JoinHandle::is_finished) {
                    break;
                }
                if let Some(meter) = &mut meter {
                    weigh(shared, meter, &mut elastic);
                }
                continue;
            }
        }
        break;
    }
    // Before what holds writes for a snapshot is dropped.
    server.end();
}

/// Reports that the node listens. `loads` means that it will serve only later.
fn announce(
    config: &Config,
    address: SocketAddr,
    http: Option<&HttpServer>,
    workers: usize,
    loads: bool,
) {
    let memory = match config.memory.max_bytes() {
        Some(bytes) => crabcache_common::config::format_size(bytes),
        None => "no limit".into(),
    };
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        %address,
        http = http.map_or("off".into(), |http| http.address().to_string()),
        workers,
        memory,
        policy = config.memory.policy_in_force().name(),
        "CrabCache {}",
        if loads { "is listening; it serves commands once its data is loaded" } else { "is ready" }
    );
    // Not only when it serves: the first node of a cluster waits for the others to be started.
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
