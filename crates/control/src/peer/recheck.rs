//! Verifies open connections again when the node stops trusting a certificate authority.
//!
//! Closing all that the authority has authenticated would fail the commands in flight. But a
//! handshake proves that the peer has a key, and a node keeps its key when its CA is rotated. So a
//! connection stays open if a new handshake shows a trusted certificate for the same node and key.
//! The fingerprint would not do: whoever has the old CA's key can put any into a certificate.

use super::endpoint::Core;
use super::link::{Chain, State, chain_of, say};
use super::transport::Farewell;
use crate::limits::{PEER_DIAL_MS_MAX, PEER_RECHECK_DIALS_MAX, PEER_REDIAL_MS_MAX};
use cluster::topology::NodeId;
use crabcache_common::logging;
use crabcache_common::security::{Peer, Trust, public_key};
use quinn::Connection;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Checks all connections after each removal of an authority, until the endpoint is closed.
pub(super) async fn run(core: Arc<Core>, mut trust: Trust) {
    let follow = async {
        while trust.authority_removed().await {
            check_all(&core, &trust);
            // A handshake in progress may have verified its certificate before the removal.
            sleep(Duration::from_millis(2 * PEER_DIAL_MS_MAX)).await;
            check_all(&core, &trust);
        }
    };
    tokio::select! {
        () = follow => {}
        () = core.closed() => {}
    }
}

fn check_all(core: &Arc<Core>, trust: &Trust) {
    let mut chains = core.lanes.as_ref().map(|lanes| lanes.chains()).unwrap_or_default();
    chains.extend(connections(core).iter().filter_map(|it| chain_of(it.peer_identity())));
    chains.sort_by(|one, other| one.iter().map(|it| &it[..]).cmp(other.iter().map(|it| &it[..])));
    chains.dedup();
    for chain in chains {
        tokio::spawn(check(core.clone(), trust.clone(), chain));
    }
}

/// Closes the connections with these certificates, unless their key is still trusted.
async fn check(core: Arc<Core>, trust: Trust, chain: Chain) {
    let Ok(peer) = Peer::of(&chain) else { return };
    let node = peer.name.node;
    if trust.accepts(&chain) || has_same_key(&core, node, &chain).await {
        return;
    }
    logging::warn!(
        peer = node.number(),
        plane = core.plane.name(),
        "closing connections whose certificate is no longer trusted"
    );
    core.lanes.iter().for_each(|lanes| lanes.distrust(&chain));
    for connection in connections(&core) {
        if chain_of(connection.peer_identity()).as_ref() == Some(&chain) {
            say(&connection, Farewell::Untrusted);
        }
    }
}

/// Whether the node passes a new handshake with the key of this older certificate.
async fn has_same_key(core: &Core, node: NodeId, old: &Chain) -> bool {
    let Ok(link) = core.link(node) else { return false };
    for _ in 0..PEER_RECHECK_DIALS_MAX {
        if let Some(new) = link.current_chain(core).await {
            let [old, new] = [old, &new].map(|chain| public_key(chain.first()?));
            return old.is_some() && old == new;
        }
        sleep(Duration::from_millis(PEER_REDIAL_MS_MAX)).await;
    }
    false
}

/// The endpoint's connections in both directions, without those of the lanes.
fn connections(core: &Core) -> Vec<Connection> {
    let mut all = Vec::from_iter(core.accepted.lock().values().cloned());
    all.extend(core.links.lock().values().filter_map(|link| match link.state() {
        State::Up(connection) => Some(connection),
        State::Down(_) | State::Gone => None,
    }));
    all
}
