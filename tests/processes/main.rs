//! Short scenarios on clusters of real processes: clients, operators, and nodes that die and
//! return. Plain `cargo test` leaves them out; run `cargo test --workspace --test processes`.
//!
//! Few real clusters run at once, so tests that need one for long belong in `tests/slow`.

mod announced_addresses;
mod atomicity;
mod audit;
mod ca_rotation;
mod collections;
mod dashboard_access;
mod database_commands;
mod databases;
mod defaults;
mod demo;
mod demo_standby;
mod demo_tls;
mod direct_clients;
mod forward_lanes;
mod full_nodes;
mod functions;
mod health;
mod held_shards;
mod idle;
mod insight;
mod job_queues;
#[cfg(feature = "scripts")]
mod libraries;
mod listed_replicas;
mod memcached;
mod messages;
mod migrate;
mod one_address;
mod operator_api;
mod outcomes;
mod production;
#[cfg(feature = "scripts")]
mod replicated;
mod rest_api;
mod search;
mod server_sent_events;
mod shared_settings;
mod shell;
mod stalled_follower;
mod standalone;
mod standalone_clients;
mod standalone_reports;
mod tls;
mod tutorial;
#[cfg(feature = "scripts")]
mod user_isolation;
mod users;
mod versions;
mod whole_cluster;
