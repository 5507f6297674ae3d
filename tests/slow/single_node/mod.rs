//! Tests of one node that take much CPU time: they fill its memory or disk, or keep it busy.

mod answers;
mod atomicity;
mod client_memory;
mod command_memory;
mod elastic;
mod full_node;
#[cfg(feature = "scripts")]
mod probes;
mod reply_bounds;
#[cfg(feature = "scripts")]
mod script_memory;
mod small_disk;
mod surroundings;
mod wal;
mod wal_several;
