//! The slow tier: clusters under faults, client libraries, and other tests that take long. Plain
//! `cargo test` leaves it out; run it with `cargo test --workspace --test slow`.

mod applications;
mod blackout;
#[path = "../support/certificates.rs"]
mod certificates;
mod clients;
#[path = "../support/cluster_nodes.rs"]
mod cluster_nodes;
#[path = "../support/common.rs"]
mod common;
mod connection;
mod control_bad_days;
mod control_cluster;
mod control_quic;
mod control_slow;
mod control_world;
mod copies;
mod demo;
#[path = "../support/demo_world.rs"]
mod demo_world;
#[path = "../support/event_streams.rs"]
mod event_streams;
mod examples;
#[path = "../support/folders.rs"]
mod folders;
mod follow;
mod full_cluster;
mod half_sent;
mod http_clients;
mod idle_links;
#[path = "../server/import/support.rs"]
mod import_support;
mod jepsen;
#[cfg(feature = "scripts")]
mod long_scripts;
mod memcached;
#[path = "../support/memcached.rs"]
mod memcached_client;
mod memory_model;
#[path = "../support/mount.rs"]
mod mount;
#[path = "../parts/peer_world.rs"]
mod peer_world;
#[path = "../support/ports.rs"]
mod ports;
mod redis_rs;
#[path = "../support/relay.rs"]
mod relay;
#[path = "../support/replies.rs"]
mod replies;
mod restarts;
mod rollback;
mod rust_client;
mod scale;
mod slow_links;
mod synchronous;
mod tls_clients;
mod trust;
mod upgrade;
mod wal_deadlines;
