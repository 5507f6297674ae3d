//! Several nodes within the process of the test, whose topology the test decides, and one cluster
//! of real processes. Further tests with such clusters belong in `tests/processes`.

mod add;
mod cli;
mod cluster_desk;
mod cluster_world;
mod conformance;
mod forward;
mod forward_direct;
mod forward_outages;
mod forward_replies;
mod forward_scripts;
mod forward_transactions;
mod forward_waiters;
mod links;
mod one_node;
mod one_node_clients;
mod one_node_forward;
mod parts;
mod sentinel;
mod shutdown;
mod three_nodes;
