//! Opens the node's listeners: each port for every worker, and Unix sockets for the first one.
//! The workers accept and serve the connections.

use super::NodeError;
use super::unix_socket::{self, SocketFile};
use crate::dispatch::Entrance;
use crate::worker::{self, ListeningSocket, Transport};
use cluster::node::ClientAddress;
use crabcache_common::config::{Config, Listener, Service};
use crabcache_common::security::{self, Certificates};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

/// The open listeners of a node.
pub(super) struct Doors {
    /// Listeners by worker, then by entrance.
    pub(super) by_worker: Vec<Vec<ListeningSocket>>,
    /// Address of each entrance that is a TCP port.
    pub(super) addresses: Vec<SocketAddr>,
    /// What workers need to serve them.
    pub(super) ports: Ports,
    /// Addresses that other nodes announce to clients.
    pub(super) announced: Vec<ClientAddress>,
    /// The files of the Unix sockets, which are removed when these are dropped.
    pub(super) socket_files: Vec<SocketFile>,
}

/// What workers know about the listeners.
pub(super) struct Ports {
    pub(super) entrances: Arc<[Entrance]>,
    /// In the same order.
    pub(super) transports: Vec<Transport>,
    pub(super) certificates: Certificates,
}

/// Opens all configured listeners for all workers.
pub(super) fn open(config: &Config, clustered: bool, workers: usize) -> Result<Doors, NodeError> {
    security::check_listeners(config, clustered).map_err(NodeError::Bind)?;
    let certificates = Certificates::load(config)
        .map_err(|error| NodeError::Bind(format!("cannot start TLS: {error}")))?;
    let cluster_ports = [
        ("server.standalone_port", config.server.standalone_port),
        ("server.sentinel_port", config.server.sentinel_port),
    ];
    for (setting, port) in cluster_ports {
        if !clustered && port != 0 && config.given.has(setting) {
            tracing::warn!(
                "{setting} has no effect without cluster.enabled: server.port serves all databases"
            );
        }
    }
    let mut by_worker: Vec<Vec<ListeningSocket>> = (0..workers).map(|_| Vec::new()).collect();
    let (mut addresses, mut entrances, mut announced) = (Vec::new(), Vec::new(), Vec::new());
    let mut transports = Vec::new();
    for listener in config.listeners(clustered) {
        let is_sentinel = listener.service == Service::Sentinel;
        if is_sentinel && !clustered {
            return Err(NodeError::Bind(format!(
                "server.listeners: the option sentinel of \"{}\" requires cluster.enabled",
                listener.name
            )));
        }
        let mut open = || open_one(&listener, config.server.tcp_backlog, &mut by_worker);
        let address = match config.is_optional(&listener) {
            false => Some(open()?),
            // The listeners for HTTP are opened later.
            true if [config.http.port, config.api.port].contains(&listener.address.port()) => None,
            true => open().ok(),
        };
        let Some(address) = address else {
            by_worker.iter_mut().for_each(|opened| opened.truncate(addresses.len()));
            tracing::warn!(
                "{} is in use, so this node has no standalone port: set {} to a free port, or to 0",
                listener.address,
                listener.setting()
            );
            continue;
        };
        addresses.push(address);
        // Memcached clients are never redirected, and no Redis client may be sent there.
        if !listener.memcached {
            announced.push(listener.registered(address.port()));
        }
        transports.push(Transport { proxy: listener.proxy, tls: listener.tls });
        entrances.push(entrance(config, &listener, clustered));
    }
    let socket_files = open_unix_sockets(config, clustered, &mut by_worker[0], &mut entrances)?;
    let ports = Ports { entrances: entrances.into(), transports, certificates };
    Ok(Doors { by_worker, addresses, ports, announced, socket_files })
}

fn entrance(config: &Config, listener: &Listener, clustered: bool) -> Entrance {
    let is_sentinel = listener.service == Service::Sentinel;
    Entrance {
        name: listener.registered_name(),
        forwards: listener.forward,
        partner: listener.partner(&config.listeners(clustered)).map(Listener::registered_name),
        numbering: listener.service.numbering(),
        is_sentinel,
        is_memcached: listener.memcached,
        is_open: is_sentinel && !config.sentinel.require_auth,
        is_local: listener.is_local(),
        // A node without a cluster is always the primary.
        is_replicated: clustered && listener.is_replicated(),
    }
}

/// Opens the Unix sockets for one worker, which distributes their clients. Workers that shared a
/// socket would all be woken by every new connection. Sockets are never announced.
fn open_unix_sockets(
    config: &Config,
    clustered: bool,
    of_worker: &mut Vec<ListeningSocket>,
    entrances: &mut Vec<Entrance>,
) -> Result<Vec<SocketFile>, NodeError> {
    let (mode, backlog) = (config.server.unix_socket_mode, config.server.tcp_backlog);
    let mut files = Vec::new();
    for listener in config.unix_sockets(clustered) {
        let Some(path) = listener.path() else { continue };
        let (shown, setting) = (path.display().to_string(), listener.setting());
        let (socket, file) = unix_socket::listen(path, mode, backlog).map_err(|error| {
            NodeError::Bind(format!("cannot listen on {shown} ({setting}): {error}"))
        })?;
        tracing::info!(path = %shown, "listening for clients on a Unix socket");
        files.push(file);
        of_worker.push(ListeningSocket::Unix(socket, shown.into()));
        entrances.push(entrance(config, &listener, clustered));
    }
    Ok(files)
}

/// Opens a listener for each worker, all at the same address.
fn open_one(
    listener: &Listener,
    backlog: u32,
    by_worker: &mut [Vec<ListeningSocket>],
) -> Result<SocketAddr, NodeError> {
    let mut address = listener.address;
    // Others may share a port that shares itself; whether it is free is asked without sharing.
    let failed = |error| NodeError::of_port(address, listener.setting(), error);
    worker::check_free(address).map_err(failed)?;
    let workers = u32::try_from(by_worker.len()).unwrap_or(u32::MAX);
    for (worker, of_worker) in by_worker.iter_mut().enumerate() {
        // While the others rest, the first worker receives all connections.
        let backlog = if worker == 0 { backlog.saturating_mul(workers) } else { backlog };
        let opened =
            worker::listen(address, backlog).map_err(|error| NodeError::Listen(address, error))?;
        // With port 0, the first listener chooses a free port and the others share it.
        address = opened.local_addr()?;
        of_worker.push(ListeningSocket::Tcp(opened));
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
