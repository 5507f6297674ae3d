//! Several nodes as one cache, from outside: clients, operators, nodes that die and return. Real
//! clusters run one at a time, so tests that need one for long belong in `tests/slow`.

#[path = "../support/acl.rs"]
mod acl;
mod add;
mod audit;
#[path = "../support/certificates.rs"]
mod certificates;
mod cli;
mod cluster_desk;
#[path = "../support/cluster_nodes.rs"]
mod cluster_nodes;
mod cluster_world;
mod collections;
#[path = "../support/common.rs"]
mod common;
mod conformance;
#[path = "../support/dashboard.rs"]
mod dashboard;
mod dashboard_access;
mod database_commands;
#[path = "../support/database_scenarios.rs"]
mod database_scenarios;
mod databases;
mod demo;
mod demo_tls;
#[path = "../support/demo_world.rs"]
mod demo_world;
#[path = "../support/event_streams.rs"]
mod event_streams;
mod forward;
mod forward_replies;
mod forward_scripts;
mod forward_transactions;
mod forward_waiters;
mod full_nodes;
mod functions;
mod held_shards;
mod job_queues;
mod large_groups;
mod memcached;
#[path = "../support/memcached.rs"]
mod memcached_client;
mod messages;
mod migrate;
mod one_node;
mod one_node_clients;
mod one_node_forward;
mod operator_api;
mod parts;
#[path = "../support/ports.rs"]
mod ports;
#[path = "../support/replies.rs"]
mod replies;
#[path = "../support/rest.rs"]
mod rest;
mod rest_api;
mod sentinel;
mod server_sent_events;
mod standalone;
mod standalone_reports;
mod tls;
#[cfg(feature = "scripts")]
mod user_isolation;
mod users;
mod versions;
mod whole_cluster;
