//! Commands about connections, users and the node. Commands on data are executed by `dispatch`, and
//! sockets belong to `worker`.

mod acl;
mod admin;
mod admin_cluster;
mod audit;
mod backup;
mod balance;
mod board;
mod client;
mod client_filter;
mod cluster;
mod debug;
mod deployment;
mod evictions;
mod facts;
mod functions;
mod handshake;
mod hotkeys;
mod info;
mod insight;
mod keyspace;
mod migrate;
mod noisy;
mod open_files;
mod operator;
mod own_requests;
mod peers;
mod primary;
mod pubsub;
mod queries;
mod redirects;
mod remote_clients;
mod reports;
mod saving;
mod search;
mod sentinel;
mod settings;
mod shared_settings;
mod standby;
pub mod stats;
mod tracking;

pub use acl::{previous_users, stored_users};
pub use board::Dashboard;
pub use facts::Identity;
pub use open_files::{FileBudget, FileUse, raise_open_files};
pub use operator::Operator;
pub(crate) use queries::QueryQueue;

use crate::audit::Kind;
use crate::dispatch::Answer;
use crate::limits::clients::CLIENT_LISTS_MAX;
use crate::limits::migrate::MIGRATE_CONNECTIONS_MAX;
use crate::standby::Standby;
use crate::worker::{Call, Denied, LaterRefusal, Pause, Session, Sessions, Shared};
use backup::Backups;
use crabcache_common::config::Config;
use crabcache_common::metrics::RecoveryFacts;
use crabcache_common::security::Tokens;
use crabcache_engine::engine::{StatsReader, glob_match};
use crabcache_protocol::command::introspect;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{ConfigOp, SessionOp};
use crabcache_protocol::command::spec::Spec;
use crabcache_wal::wal::snapshotter::Snapshotter;
use handshake::Attempts;
use parking_lot::Mutex;
use stats::Statistics;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::{Semaphore, watch};

/// Executes commands that are not about data.
pub struct Server {
    shared: Arc<Shared>,
    identity: Identity,
    statistics: Statistics,
    shard_stats: StatsReader,
    /// The setting `cluster.enabled`, which cannot change.
    is_cluster_enabled: bool,
    /// Locked only briefly, since threads that must not block read it.
    config: Mutex<Config>,
    /// Serialises changes of the settings, which may wait for shards or the disk.
    changing_config: Mutex<()>,
    shared_settings: shared_settings::SharedState,
    /// Whether a single node's users were changed since the start or the last CONFIG REWRITE.
    has_changed_users: AtomicBool,
    cluster_users: acl::ClusterUsers,
    tokens: Tokens,
    sentinels: sentinel::Sentinels,
    known_offsets: deployment::KnownOffsets,
    attempts: Attempts,
    ending: Ending,
    /// `None` if data is kept in memory only.
    snapshots: Option<Arc<Snapshotter>>,
    backups: Backups,
    search: search::SearchState,
    /// Set when a node of a cluster has started.
    standby: OnceLock<Arc<Standby>>,
    /// Held while CLUSTER SLOT-STATS counts keys, so that it takes one thread at most.
    slot_stats_turn: Arc<tokio::sync::Mutex<()>>,
    /// Limits the connections of MIGRATE.
    migrate_connections: Arc<Semaphore>,
    /// Limits the CLIENT LIST commands that collect the clients of other nodes.
    client_lists: Arc<Semaphore>,
    remote_receivers: Arc<Mutex<redirects::RemoteReceivers>>,
    recovery: Mutex<Option<RecoveryFacts>>,
    /// The lock also serialises the subcommands of HOTKEYS.
    hotkeys_run: Arc<Mutex<Option<hotkeys::Run>>>,
    queries: queries::QueryChannel,
    /// Weak, because the operator holds the server.
    operator: Weak<Operator>,
    /// For commands that continue after other nodes have replied.
    itself: Weak<Server>,
    refusal_notice: primary::RefusalNotice,
    first_worker: OnceLock<libc::pid_t>,
    /// `None`: nobody has looked how many files may be open.
    files: Option<FileBudget>,
}

/// Where the node is told to end.
#[derive(Clone)]
struct Ending {
    shared: Arc<Shared>,
    told: watch::Sender<bool>,
    /// Why the final snapshot was not written.
    save_error: Arc<OnceLock<String>>,
}

impl Ending {
    /// Accepts no more commands; the workers send remaining replies and stop.
    fn end(&self) {
        self.shared.status.end();
        self.told.send_replace(true);
    }
}

impl Server {
    /// Creates the server of this node. `ending` becomes true when a client stops the node.
    pub fn new(
        shared: Arc<Shared>,
        config: Config,
        identity: Identity,
        ending: watch::Sender<bool>,
    ) -> Server {
        let shard_stats = StatsReader::new(shared.engine.clone());
        Server {
            statistics: Statistics::new(shard_stats.clone(), shared.metrics.clone()),
            shard_stats,
            is_cluster_enabled: config.cluster.enabled,
            has_changed_users: AtomicBool::new(false),
            cluster_users: acl::ClusterUsers::new(&config, &shared),
            tokens: Tokens::new(&config.server.tokens),
            sentinels: sentinel::Sentinels::new(&config, &shared.entrances),
            backups: Backups::new(&config.data.dir),
            search: search::SearchState::default(),
            standby: OnceLock::new(),
            config: Mutex::new(config),
            changing_config: Mutex::default(),
            shared_settings: shared_settings::SharedState::new(&shared),
            known_offsets: deployment::KnownOffsets::default(),
            attempts: Attempts::default(),
            ending: Ending { shared: shared.clone(), told: ending, save_error: Arc::default() },
            shared,
            identity,
            snapshots: None,
            slot_stats_turn: Arc::default(),
            migrate_connections: Arc::new(Semaphore::new(MIGRATE_CONNECTIONS_MAX)),
            client_lists: Arc::new(Semaphore::new(CLIENT_LISTS_MAX)),
            remote_receivers: Arc::default(),
            recovery: Mutex::new(None),
            hotkeys_run: Arc::default(),
            queries: queries::QueryChannel::default(),
            operator: Weak::new(),
            itself: Weak::new(),
            refusal_notice: primary::RefusalNotice::default(),
            first_worker: OnceLock::new(),
            files: None,
        }
    }

    /// Adds snapshots to the server.
    #[must_use]
    pub fn with_snapshots(mut self, snapshots: Arc<Snapshotter>) -> Server {
        self.snapshots = Some(snapshots);
        self
    }

    /// That server, of a node whose open files are divided like this: CONFIG SET goes by it.
    #[must_use]
    pub fn with_files(mut self, files: FileBudget) -> Server {
        self.files = Some(files);
        self
    }

    /// Sets this node's part in a pair of clusters.
    pub fn set_standby(&self, standby: Arc<Standby>) {
        let _ = self.standby.set(standby);
    }

    /// Lets the node end: no command is taken any more, workers send what is left and stop.
    pub fn end(&self) {
        self.ending.end();
    }

    /// Returns the operator for one of its commands, or replies with an error if it is gone.
    fn operator(&self, out: &mut Answer<'_>) -> Option<Arc<Operator>> {
        self.operator.upgrade().ok_or_else(|| out.error("ERR this node is stopping")).ok()
    }

    /// Executes a command; see [`Sessions::run`].
    fn execute(
        &self,
        call: &Call<'_>,
        session: &mut Session,
        out: &mut Answer<'_>,
    ) -> Option<Pause> {
        if session.client.is_sentinel() && self.run_on_sentinel_port(call, session, out) {
            return None;
        }
        if call.op == SessionOp::Config(ConfigOp::Set) && self.sets_password(call.args.from(2)) {
            return self.set_password(call.args.from(2), session, out);
        }
        if let Some(pause) = self.run_on_primary(call, session) {
            return Some(pause);
        }
        let args = call.args;
        match call.op {
            SessionOp::Help => introspect::help(call.spec, out),
            SessionOp::Connection(op) => return self.handshake(op, call, session, out),
            SessionOp::Transaction(_) => unreachable!("the worker executes transactions"),
            SessionOp::Message(op) => return self.message(op, call, session, out),
            SessionOp::Client(op) => return self.client(op, call, session, out),
            SessionOp::Command(op) => introspect::execute(op, args, glob_match, out),
            SessionOp::Cluster(op) => return self.clustered(op, call, session, out),
            SessionOp::Wait if call.spec.name == "waitaof" => {
                return cluster::wait_aof::execute(self.peers(), call, session, out);
            }
            SessionOp::Wait => return cluster::wait::execute(&self.shared, call, session, out),
            SessionOp::Migrate => return self.migrate(call, session, out),
            SessionOp::Sentinel => return self.sentinel(args, session, out),
            SessionOp::Crabcache(op) => {
                return self.operator(out)?.admin_cluster(op, args, session, out);
            }
            SessionOp::Insight => {
                return self.operator(out)?.insight_command(args.from(2), session, out);
            }
            SessionOp::HotKeys(op) => self.hotkeys(op, args.from(2), session, out),
            SessionOp::Node(op) => return self.node(op, call, session, out),
            SessionOp::Save(op) => return self.saving(op, args.from(1), session, out),
            SessionOp::Shutdown => return self.shutdown(args.from(1), session, out),
            SessionOp::Debug => return debug::execute(&self.shared, args, session, out),
            SessionOp::Config(op) => return self.config_command(op, call, session, out),
            SessionOp::Backup(op) => self.backup(op, args.from(2), out),
            SessionOp::Standby(op) => {
                return self.operator(out)?.standby_command(op, args.from(2), session, out);
            }
            SessionOp::Slowlog(op) => self.slowlog(op, args, session, out),
            SessionOp::Latency(op) => self.latency(op, args.from(2), out),
            SessionOp::Memory(op) => self.memory(op, out),
            SessionOp::Acl(op) => return self.acl(op, call, session, out),
            // The worker runs scripts itself.
            SessionOp::Run(_) => out.error("ERR This Redis command is not allowed from script"),
            SessionOp::Script(op) => {
                self.shared.scripting.script_command(op, args.from(2), out);
            }
            SessionOp::Function(op) => return self.function(op, call, session, out),
            SessionOp::Search(op) => return self.search_command(op, call, session, out),
            SessionOp::ModuleList => info::write_modules(out),
        }
        None
    }
}

impl Sessions for Server {
    fn run(&self, call: &Call<'_>, session: &mut Session, out: &mut Answer<'_>) -> Option<Pause> {
        let Ok(_copies) = crate::worker::arguments::reserve(&self.shared.engine, call) else {
            out.error(self.shared.engine.no_working_memory());
            return None;
        };
        // These commands may turn the audit log on.
        let may_configure = matches!(call.op, SessionOp::Config(_) | SessionOp::Crabcache(_));
        let is_audited = |kind: &Kind| {
            may_configure && *kind == Kind::Change || self.shared.audit.records(*kind)
        };
        match audit::kind_of(call).filter(is_audited) {
            Some(kind) => self.run_audited(kind, call, session, out),
            None => self.execute(call, session, out),
        }
    }

    fn note_denial(&self, denied: &Denied<'_>, session: &Session) {
        self.audit_denial(denied, session);
        self.record_denial(denied, session);
    }

    fn refusal_elsewhere(&self, spec: &Spec, session: &Session) -> Option<LaterRefusal> {
        self.ask_for_refusal(spec, session)
    }
}
