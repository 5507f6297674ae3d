//! Compares indexes with a brute-force scan of random documents, and their memory with what the
//! allocator has handed out. The scan shares no code with the crate.

mod cluster;
mod conditions;
mod documents;
mod examples;
mod memory;
mod nearest;
mod node;
mod random;
