//! What a node is made of, each part alone: engine, protocol, log, links between nodes.

#[path = "../support/bench_server.rs"]
mod bench_server;
mod bench_trace;
mod command_costs;
mod config;
mod data_commands;
mod engine_capacity;
mod engine_clocks;
mod engine_databases;
mod engine_flush;
mod engine_full;
mod engine_large;
mod engine_log;
mod engine_model;
mod engine_moves;
mod engine_ops;
mod engine_replica;
mod engine_room;
mod engine_scripts;
mod engine_threads;
mod engine_whole_collections;
#[path = "../support/folders.rs"]
mod folders;
mod peer_links;
mod peer_trust;
mod peer_world;
mod playbooks;
#[path = "../support/ports.rs"]
mod ports;
mod replication_streams;
#[path = "../support/replies.rs"]
mod replies;
mod resp_properties;
mod resp_stream;
mod wal_lane;
mod wal_log;
mod wal_recovery;
mod wal_snapshot;
mod wal_world;
