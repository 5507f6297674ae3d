//! The control plane in real time, which needs an idle machine. Plain `cargo test` leaves these
//! tests out; run them with `cargo test --workspace --test raft`.

mod control_bad_days;
mod control_cluster;
mod control_quic;
mod control_slow;
mod control_world;
mod lost_majority;
