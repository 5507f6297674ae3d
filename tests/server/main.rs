//! One node as a process, from outside: commands, limits, faults, restarts, the command line.

#[path = "../support/acl.rs"]
mod acl;
mod addresses;
mod admin;
mod answers;
mod audit;
mod auth;
mod backup;
mod bench_load;
#[path = "../support/bench_server.rs"]
mod bench_server;
mod blocking_options;
#[path = "../support/certificates.rs"]
mod certificates;
mod cli;
mod cli_tls;
mod collections;
#[path = "../support/common.rs"]
mod common;
mod compatibility;
#[path = "../support/dashboard.rs"]
mod dashboard;
mod dashboard_access;
mod database_memory;
#[path = "../support/database_scenarios.rs"]
mod database_scenarios;
mod databases;
mod elastic;
#[path = "../support/event_streams.rs"]
mod event_streams;
mod events;
mod faults;
mod final_save;
mod formats;
mod full_node;
mod import;
mod introspection;
mod limits;
mod memcached;
#[path = "../support/memcached.rs"]
mod memcached_client;
mod messages;
#[path = "../support/mount.rs"]
mod mount;
mod open_files;
#[path = "../support/ports.rs"]
mod ports;
#[cfg(feature = "scripts")]
mod probes;
mod protocol;
mod rate_limits;
mod rdb;
#[path = "../parts/engine_ops/redis.rs"]
#[allow(dead_code, unreachable_pub, reason = "each test program uses its part")]
mod redis;
#[path = "../support/replies.rs"]
mod replies;
mod reply_bounds;
#[path = "../support/rest.rs"]
mod rest;
mod rest_access;
mod rest_api;
#[cfg(feature = "scripts")]
mod script_memory;
#[cfg(feature = "scripts")]
mod script_transactions;
#[cfg(feature = "scripts")]
mod scripts;
mod server_sent_events;
mod signals;
mod stopping;
mod stored_databases;
mod streams;
mod surroundings;
mod tls;
mod tracking;
mod transactions;
mod tutorial;
mod users;
mod wakeups;
mod wal;
mod wal_missing;
mod wal_several;
