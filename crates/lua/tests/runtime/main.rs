//! Runs scripts on a host in memory: what the language offers, what clients send, and the limits.

mod clients;
mod functions;
mod language;
mod limits;
mod memory;
