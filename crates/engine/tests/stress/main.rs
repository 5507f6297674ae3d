//! The engine at its memory limit and under many threads. These tests take minutes of CPU time, so
//! plain `cargo test` leaves them out; run them with `cargo test --workspace --test stress`.

mod engine_full;
mod engine_moves;
#[path = "../engine/engine_ops/mod.rs"]
mod engine_ops;
mod engine_room;
mod engine_threads;
