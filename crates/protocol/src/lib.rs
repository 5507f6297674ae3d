//! Commands, and the Redis and memcached protocols that carry them.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod command;
pub mod limits;
pub mod memcached;
pub mod resp;
