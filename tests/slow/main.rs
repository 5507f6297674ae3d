//! The slow tier: clusters under faults, client libraries, and other tests that take long. Plain
//! `cargo test` leaves it out; run it with `cargo test --workspace --test slow`.
//!
//! Tests in modules named `quiet` need an idle machine, and take all cluster slots.

mod applications;
#[cfg(feature = "scripts")]
mod backups;
mod blackout;
mod browser;
mod clean_changes;
mod clients;
mod compression;
mod connection;
mod copies;
mod demo;
#[cfg(feature = "scripts")]
mod downgrade;
mod examples;
#[cfg(feature = "scripts")]
mod existing_data;
mod fan_out;
mod follow;
mod follow_cost;
mod follow_source;
mod full_cluster;
mod growing;
mod half_dead;
mod half_sent;
mod http_clients;
mod jepsen;
mod large_groups;
mod large_writes;
#[cfg(feature = "scripts")]
mod long_scripts;
#[cfg(feature = "scripts")]
mod lost_nodes;
mod memcached;
mod memory_model;
mod one_url;
#[cfg(feature = "scripts")]
mod partial_faults;
#[cfg(feature = "scripts")]
mod planned_changes;
#[cfg(feature = "scripts")]
mod playbooks;
mod quiet;
mod redis_rs;
mod replica_reads;
mod resident;
mod restarts;
mod rollback;
mod rust_client;
mod scale;
mod search_libraries;
mod search_restarts;
mod single_node;
mod slot_maps;
mod slow_links;
mod stalls;
mod standby;
#[cfg(feature = "scripts")]
mod stored_clusters;
mod synchronous;
mod tls_clients;
mod transfers;
mod trust;
mod upgrade;
mod wal_deadlines;
