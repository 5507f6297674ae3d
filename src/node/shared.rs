//! Builds the engine and the other state that all workers share.

use super::listen::Ports;
use crate::dispatch::{
    Buffers, GroupLoads, NodeContext, NodeStatus, Settings, Views, WatchTickets, WriteDelay,
};
use crate::guard::Guard;
use crate::limits;
use crate::messages::{Channels, Events, Receivers, Tracking};
use crate::messenger::streams;
use crate::script::Scripting;
use crate::trace::Tracer;
use crate::worker::{
    Clients, Handshakes, HotKeys, Inboxes, Latency, Load, Mailboxes, Shared, Slowlog, Steering,
};
use cluster::node::NodeId;
use crabcache_common::acl::Acl;
use crabcache_common::config::{Config, WalPolicy};
use crabcache_common::insight::Insight;
use crabcache_common::metrics::{CommandIndex, Commands, Metrics};
use crabcache_engine::engine::{self, Engine, EngineOptions};
use crabcache_protocol::command::spec;
use crabcache_wal::wal::log::Log;
use std::sync::Arc;

/// Creates the state shared by all workers.
pub(super) fn share(
    config: &Config,
    workers: usize,
    ports: Ports,
    hash_seed: u64,
    acl: Acl,
    id: Option<NodeId>,
) -> Shared {
    let commands = Commands {
        count: spec::COMMAND_IDS,
        name: |index| row(index).map_or("", |spec| spec.name),
        family: |index| row(index).map_or("", |spec| spec.family.name()),
    };
    let engine = Arc::new(new_engine(config, workers, hash_seed));
    if let Some(bytes) = crabcache_common::config::machine::memory_bytes() {
        engine.set_machine_bytes(bytes);
    }
    if !config.data.dir.as_os_str().is_empty() || config.cluster.enabled {
        engine.open_log();
    }
    let tracking = Tracking::new(engine.clone(), Buffers::tracking_limits(config));
    let channels =
        Arc::new(Channels::new(subscriptions_bytes_max(config), engine.charges().clone()));
    let events = Arc::new(Events::new(engine.clone(), channels.clone()));
    events.enable(&config.server.keyspace_events);
    let log = (config.wal.policy != WalPolicy::None).then(|| {
        Arc::new(Log::new(engine.clone(), config.wal.for_memory_limit(config.memory.max_bytes())))
    });
    let scripting = Scripting::default();
    scripting.count_in(&engine);
    scripting.set_time_max(config.server.script_time);
    scripting.set_stops_writers(config.server.stop_writing_scripts);
    let node = NodeContext {
        buffers: Buffers::of(&engine),
        engine,
        log,
        metrics: Arc::new(Metrics::new(workers, commands)),
        tracking: Arc::new(tracking),
        events,
        channels,
        status: NodeStatus::new(Settings::of(config)),
        views: Views::default(),
        replicas: Default::default(),
        loads: GroupLoads::default(),
        commits: Arc::default(),
        pressure: WriteDelay::default(),
        waiters: Arc::default(),
        watch_tickets: WatchTickets::new(),
        scripting,
        catalog: Default::default(),
        queries: Default::default(),
        acl,
        audit: Arc::default(),
        tracer: Tracer::default(),
    };
    Shared {
        node,
        clients: Arc::new(Clients::new(workers, id)),
        receivers: Receivers::default(),
        mailboxes: Mailboxes::default(),
        insight: Insight::new(config.insight.enabled, &config.insight.prefixes),
        slowlog: Slowlog::new(config.slowlog.max_len),
        latency: Latency::new(config.slowlog.latency),
        hot: HotKeys::default(),
        cache_queue: Default::default(),
        load: Load::new(workers, config.server.elastic),
        steering: Steering::default(),
        inboxes: Inboxes::new(workers),
        entrances: ports.entrances,
        handshakes: Handshakes::new(ports.transports),
        certificates: Arc::new(ports.certificates),
        guard: Arc::new(Guard::new(&config.guard)),
        streams: streams::new(),
        services: Default::default(),
    }
}

fn new_engine(config: &Config, workers: usize, hash_seed: u64) -> Engine {
    let memory = &config.memory;
    let shards = match memory.shards {
        0 => engine::suitable_shards(
            workers * limits::SHARDS_PER_WORKER,
            memory.max_bytes(),
            memory.items_bound(),
        ),
        shards => shards,
    };
    let engine = Engine::new(&EngineOptions {
        shards,
        hash_seed,
        max_memory: memory.max_bytes(),
        max_items: memory.items_bound(),
        policy: memory.policy_in_force(),
    });
    config.apply_databases(&engine);
    engine.set_stream_block_entries(memory.stream_block_entries);
    engine.set_value_bytes_max(config.server.validation.value_bytes_max());
    engine
}

/// Most memory for subscriptions.
fn subscriptions_bytes_max(config: &Config) -> usize {
    let part = Buffers::bytes_max(config.memory.max_bytes()) / limits::SUBSCRIPTIONS_PART;
    usize::try_from(part).unwrap_or(usize::MAX)
}

fn row(index: CommandIndex) -> Option<&'static spec::Spec> {
    spec::all().get(usize::from(index.0))
}
