//! Links between nodes over real QUIC on loopback.

mod idle_links;
mod lanes;
mod peer_links;
mod peer_trust;
mod peer_world;
