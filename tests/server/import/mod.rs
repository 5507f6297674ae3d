//! `crabcache migrate` and `crabcache restore --rdb`: exit code 0 means that nothing is missing.
//! Also the MIGRATE command, which moves keys out of a node.

mod databases;
mod indexes;
mod large_keys;
mod migrate;
mod migrate_command;
pub(crate) mod proxy;
mod rate_limits;
pub(crate) mod restore;
