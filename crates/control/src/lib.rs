//! QUIC connections between nodes, and the Raft group that stores the slot map.
//!
//! This crate is a part of CrabCache and may change in any release.

pub mod control;
pub mod limits;
pub mod peer;
