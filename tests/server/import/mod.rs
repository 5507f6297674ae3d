//! `crabcache migrate` and `crabcache restore --rdb`: exit code 0 means that nothing is missing.

mod databases;
mod large_keys;
mod migrate;
mod restore;
mod support;
