//! What commands cost in relation to their inputs, counted in allocated and logged bytes.

mod allocations;
mod collections;
mod patches;
mod patterns;
mod records;
mod short_effects;
mod working_memory;
