//! Settings, users, certificates, metrics and the clock.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod acl;
pub mod clock;
pub mod config;
pub mod folder;
pub mod free_memory;
pub mod insight;
pub mod limits;
pub mod logging;
pub mod metrics;
pub mod security;
pub mod vitals;
