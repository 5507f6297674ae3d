//! Several nodes as one cache, from outside: clients, operators, nodes that die and return.

mod add;
mod blackout;
mod cli;
mod clients;
mod cluster_desk;
mod cluster_nodes;
mod cluster_world;
mod collections;
#[path = "../support/common.rs"]
mod common;
mod copies;
mod demo;
mod demo_world;
mod examples;
mod forward;
mod forward_scripts;
mod forward_transactions;
mod functions;
mod jepsen;
#[cfg(feature = "scripts")]
mod long_scripts;
mod messages;
#[path = "../support/mount.rs"]
mod mount;
mod one_node;
mod one_node_clients;
mod one_node_forward;
mod parts;
#[path = "../support/ports.rs"]
mod ports;
mod redis_rs;
#[path = "../support/relay.rs"]
mod relay;
#[path = "../support/replies.rs"]
mod replies;
mod restarts;
mod slow_links;
mod trust;
mod versions;
