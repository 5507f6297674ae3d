//! Divides the open files that the system allows between clients and the rest of a node, at its
//! start. Knows no listener.

use super::NodeError;
use crate::config::Config;
use crate::limits::connections::FILES_OF_HANDSHAKES;
use crate::metrics::Process;
use crate::server::{FileBudget, FileUse, raise_open_files};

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
    let files = FileUse {
        open: Process::now().open_files + if has_handshakes { FILES_OF_HANDSHAKES } else { 0 },
        workers: workers as u64,
        listeners: config.listeners(clustered).len() as u64,
        http: config.http.port != 0,
        data: clustered || !config.data.dir.as_os_str().is_empty(),
        clustered,
    };
    let wanted = config.server.max_clients;
    let allowed = raise_open_files(FileBudget::new(&files, u64::MAX).files(wanted));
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
