//! Runs scripts on a host in memory: what the language offers, what clients send, and the limits.

mod allocations;
mod clients;
mod functions;
mod garbage;
mod language;
mod library_state;
mod limits;
mod memory;
