//! The engine alone: commands, memory limits, logs and replicas.

mod command_costs;
mod data_commands;
mod engine_budget;
mod engine_capacity;
mod engine_clocks;
mod engine_compression;
mod engine_databases;
mod engine_flush;
mod engine_large;
mod engine_log;
mod engine_model;
mod engine_ops;
mod engine_replica;
mod engine_scripts;
mod engine_search;
mod engine_standby;
mod engine_whole_collections;
mod huge_walks;
mod redis;
