//! The logic that the nodes of a cluster share: slots, records, topology and leadership. Pure: uses
//! no sockets, clocks, threads or randomness.

#[doc(hidden)]
pub mod bits;
#[doc(hidden)]
pub mod call;
pub mod control;
pub mod database;
pub mod discard;
pub mod features;
#[doc(hidden)]
pub mod freshness;
pub mod group_set;
pub mod liveness;
pub mod message;
#[doc(hidden)]
pub mod mutant;
pub mod node;
pub mod published;
pub mod record;
pub mod replication;
pub mod ring;
pub mod slot;
pub mod slot_map;
#[doc(hidden)]
pub mod standby;
#[cfg(test)]
mod sync_simulation;
pub mod time;
pub mod topology;
