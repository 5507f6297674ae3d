//! Several nodes as one cache, from outside: clients, operators, nodes that die and return. Few
//! real clusters run at once, so tests that need one for long belong in `tests/slow`.

mod add;
mod announced_addresses;
mod atomicity;
mod audit;
mod ca_rotation;
mod cli;
mod cluster_desk;
mod cluster_world;
mod collections;
mod conformance;
mod dashboard_access;
mod database_commands;
mod databases;
mod demo;
mod demo_standby;
mod demo_tls;
mod forward;
mod forward_lanes;
mod forward_outages;
mod forward_replies;
mod forward_scripts;
mod forward_transactions;
mod forward_waiters;
mod full_nodes;
mod functions;
mod health;
mod held_shards;
mod insight;
mod job_queues;
#[cfg(feature = "scripts")]
mod libraries;
mod memcached;
mod messages;
mod migrate;
mod one_node;
mod one_node_clients;
mod one_node_forward;
mod operator_api;
mod outcomes;
mod parts;
mod production;
mod rest_api;
mod sentinel;
mod server_sent_events;
mod shared_settings;
mod shell;
mod standalone;
mod standalone_clients;
mod standalone_reports;
mod tls;
#[cfg(feature = "scripts")]
mod user_isolation;
mod users;
mod versions;
mod whole_cluster;
