//! Opens the node's listeners, one of each for every worker. Knows no connection.

use super::NodeError;
use crate::config::{Config, Listener};
use crate::dispatch::Entrance;
use crate::security;
use crate::worker;
use cluster::node::ClientAddress;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

/// The open listeners of a node.
pub(super) struct Doors {
    /// Listeners by worker, then by entrance.
    pub(super) by_worker: Vec<Vec<TcpListener>>,
    /// Address of each entrance.
    pub(super) addresses: Vec<SocketAddr>,
    /// Each entrance as known to workers.
    pub(super) entrances: Arc<[Entrance]>,
    /// Addresses that other nodes announce to clients.
    pub(super) announced: Vec<ClientAddress>,
}

/// Opens all configured listeners for all workers.
pub(super) fn open(config: &Config, clustered: bool, workers: usize) -> Result<Doors, NodeError> {
    security::check_listeners(config, clustered).map_err(NodeError::Bind)?;
    let listeners = config.listeners(clustered);
    let mut by_worker: Vec<Vec<TcpListener>> = (0..workers).map(|_| Vec::new()).collect();
    let mut addresses = Vec::with_capacity(listeners.len());
    for listener in &listeners {
        addresses.push(open_one(listener, config.server.tcp_backlog, &mut by_worker)?);
    }
    let entrance = |l: &Listener| Entrance {
        name: l.name.clone(),
        forwards: l.forward,
        numbering: Default::default(),
    };
    let entrances = listeners.iter().map(entrance).collect();
    let announce = |(listener, at): (&Listener, &SocketAddr)| {
        let (host, port) = listener.reached_at(at.port());
        ClientAddress { listener: listener.name.clone(), host, port, forward: listener.forward }
    };
    let announced = listeners.iter().zip(&addresses).map(announce).collect();
    Ok(Doors { by_worker, addresses, entrances, announced })
}

/// Opens a listener for each worker, all at the same address.
fn open_one(
    listener: &Listener,
    backlog: u32,
    by_worker: &mut [Vec<TcpListener>],
) -> Result<SocketAddr, NodeError> {
    let mut address = listener.address;
    // Others may share a port that shares itself; whether it is free is asked without sharing.
    let failed = |error| NodeError::of_port(address, listener.setting(), error);
    worker::check_free(address).map_err(failed)?;
    for of_worker in by_worker {
        let opened =
            worker::listen(address, backlog).map_err(|error| NodeError::Listen(address, error))?;
        // With port 0, the first listener chooses a free port and the others share it.
        address = opened.local_addr()?;
        of_worker.push(opened);
    }
    Ok(address)
}

/// Opens the listener for metrics and health, if there is to be one. Its default port is that of
/// Prometheus and Cockpit too: where nobody has chosen it, the node does without.
pub(super) fn http(config: &Config) -> Result<Option<TcpListener>, NodeError> {
    if config.http.port == 0 {
        return Ok(None);
    }
    let address = SocketAddr::new(config.http.bind, config.http.port);
    match TcpListener::bind(address) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if error.kind() == ErrorKind::AddrInUse && !config.given.has("http.port") => {
            tracing::warn!(
                "{address} is in use, so metrics, health checks and the dashboard are disabled: \
                 set http.port to a free port"
            );
            Ok(None)
        }
        Err(error) => Err(NodeError::of_port(address, "http.port", error)),
    }
}

/// Logs the listeners beside the first.
pub(super) fn announce(entrances: &[Entrance], addresses: &[SocketAddr]) {
    for (entrance, at) in entrances.iter().zip(addresses).skip(1) {
        let forwards = entrance.forwards;
        tracing::info!(listener = entrance.name, %at, forwards, "listening for clients on an \
            additional address");
    }
}
