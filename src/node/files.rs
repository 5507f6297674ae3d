//! Divides the open files and the memory that the system allows between clients and the rest of a
//! node when it starts.

use super::NodeError;
use crate::limits::api::{
    FILES_OF_API, FILES_PER_CONNECTION, FILES_PER_THREAD, LINKS_MAX, threads_max,
};
use crate::limits::connections::{FILES_OF_HANDSHAKES, MACHINE_BYTES_PER_CLIENT};
use crate::server::{FileBudget, FileUse, raise_open_files};
use crabcache_common::config::{Config, machine};
use crabcache_common::metrics::Process;

/// Allows as many open files as the clients of the configuration need, or lowers their number to
/// what is possible.
///
/// # Errors
/// When not even one client could be served.
pub(super) fn divide(
    config: &mut Config,
    clustered: bool,
    workers: usize,
) -> Result<FileBudget, NodeError> {
    let has_handshakes = config.listeners(clustered).iter().any(|it| it.tls || it.proxy);
    let mut files = FileUse {
        open: Process::now().open_files + if has_handshakes { FILES_OF_HANDSHAKES } else { 0 },
        workers: workers as u64,
        listeners: config.listeners(clustered).len() as u64,
        http: config.http.port != 0,
        data: clustered || !config.data.dir.as_os_str().is_empty(),
        clustered,
    };
    // Each Unix socket has a listener and a handle of its file.
    files.open += 2 * config.unix_sockets(clustered).len() as u64;
    fit_memory(config);
    let wanted = config.server.max_clients;
    let others = FileBudget::new(&files, u64::MAX).files(wanted);
    let allowed = raise_open_files(others + api_files(config, workers));
    fit_api(config, workers, allowed, others);
    files.open += api_files(config, workers);
    let budget = FileBudget::new(&files, allowed);
    let clients = budget.clients(allowed);
    if clients == 0 {
        return Err(NodeError::Files { allowed, least: budget.files(1) });
    }
    if clients < wanted {
        tracing::warn!(
            "the open file limit of {allowed} is enough for {clients} clients: max_clients is \
             {clients} instead of {wanted}; for more, raise the limit (ulimit -n, systemd's \
             LimitNOFILE)"
        );
        config.server.max_clients = clients;
    }
    Ok(budget)
}

/// Lowers the number of clients if their connections could get a small container killed.
fn fit_memory(config: &mut Config) {
    let Some(bytes) = machine::memory_bytes() else { return };
    let clients = usize::try_from(bytes / MACHINE_BYTES_PER_CLIENT).unwrap_or(usize::MAX).max(1);
    let wanted = config.server.max_clients;
    if clients < wanted {
        tracing::info!(
            "the memory of {} MiB is enough for {clients} clients: max_clients is {clients} \
             instead of {wanted}",
            bytes >> 20
        );
        config.server.max_clients = clients;
    }
}

/// The open files of the REST API: its threads and connections, and its ends of those to workers.
fn api_files(config: &Config, workers: usize) -> u64 {
    let connections = config.api.max_connections;
    let of_threads = FILES_PER_THREAD * (threads_max(workers) as u64 - 1);
    let files = FILES_OF_API + of_threads + (connections + connections.min(LINKS_MAX)) as u64;
    if config.api.port == 0 { 0 } else { files }
}

/// Limits the API to its share if `allowed` files are too few for it and the `others`.
fn fit_api(config: &mut Config, workers: usize, allowed: u64, others: u64) {
    let share = usize::try_from(allowed / FILES_PER_CONNECTION).unwrap_or(usize::MAX).max(1);
    let wanted = config.api.max_connections;
    if config.api.port != 0 && allowed < others + api_files(config, workers) && share < wanted {
        tracing::warn!(
            "the open file limit of {allowed} lowers api.max_connections from {wanted} to {share}; \
             for more, raise the limit (ulimit -n, systemd's LimitNOFILE)"
        );
        config.api.max_connections = share;
    }
}
