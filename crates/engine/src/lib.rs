//! The storage engine: items, index, eviction, expiry, and what each command does.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod engine;
pub mod limits;
pub mod nonblocking;
