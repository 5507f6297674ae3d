//! The logic that the nodes of a cluster share: slots, records, topology and leadership. Pure: uses
//! no sockets, clocks, threads or randomness.

pub mod bits;
pub mod call;
pub mod control;
pub mod database;
pub mod discard;
pub mod features;
pub mod freshness;
pub mod group_set;
pub mod liveness;
pub mod message;
pub mod mutant;
pub mod node;
pub mod published;
pub mod record;
pub mod replication;
pub mod ring;
pub mod slot;
pub mod slot_map;
pub mod standby;
#[cfg(test)]
mod sync_simulation;
pub mod time;
pub mod topology;
