//! One node as a process, from outside: commands, limits, faults, restarts, the command line.

mod addresses;
mod admin;
mod audit;
mod auth;
mod backup;
#[cfg(feature = "scripts")]
mod backup_files;
mod bench_load;
mod bench_server;
mod bench_trace;
mod blocking_options;
mod bloom;
mod cli;
mod cli_tls;
mod collections;
mod compatibility;
mod compression;
mod dashboard_access;
mod database_memory;
mod databases;
mod defaults;
mod documents;
mod error_codes;
mod events;
#[cfg(feature = "scripts")]
mod export;
mod faults;
mod final_save;
mod formats;
mod hotkeys;
mod import;
mod index_definitions;
mod insight;
mod introspection;
mod key_browser;
mod limits;
mod memcached;
mod messages;
mod open_files;
#[path = "../../crates/control/tests/peer/peer_world.rs"]
mod peer_world;
mod playbooks;
#[cfg(feature = "scripts")]
mod producers;
mod protocol;
mod rate_limits;
mod rdb;
mod redis_habits;
mod replication_streams;
mod rest_access;
mod rest_api;
mod scan;
#[cfg(feature = "scripts")]
mod script_transactions;
#[cfg(feature = "scripts")]
mod scripts;
#[cfg(feature = "scripts")]
mod search;
mod search_replies;
mod server_sent_events;
mod shell;
mod shell_text;
mod signals;
mod stopping;
mod stored_databases;
mod streams;
mod tls;
mod tracking;
mod transactions;
mod unix_socket;
mod users;
mod wakeups;
mod wal_missing;
