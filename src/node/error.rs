//! Errors that end a node, explained to people. Knows no part of a node.

use crabcache_common::config::Config;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why a node did not start, or ended unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node would listen at an address where that is not allowed.
    #[error("{0}")]
    Bind(String),
    /// An address cannot be listened on.
    #[error("cannot listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
    /// An address cannot be listened on since another program does; the setting that names it.
    #[error("cannot listen on {0}: {2}; set {1} to a free port")]
    Taken(SocketAddr, &'static str, io::Error),
    /// Any other failure.
    #[error("{}", describe_system_error(.0))]
    System(io::Error),
    /// The memory limit is too small for the number of shards.
    #[error(
        "memory.max_memory is {bytes} bytes, but {shards} shards need at least {least}: raise it, \
         or lower memory.shards"
    )]
    Memory {
        /// The bound.
        bytes: u64,
        /// The required limit.
        least: u64,
        /// The number of shards.
        shards: usize,
    },
    /// The item limit (first field) is less than the number of shards (second field).
    #[error(
        "memory.max_items is {0}, but {1} shards need at least one each: raise it, or lower \
         memory.shards"
    )]
    Items(u64, usize),
    /// The system allows fewer open files than the node needs for a single client.
    #[error(
        "the open file limit is {allowed}, but this node needs at least {least}: raise it (ulimit \
         -n, systemd's LimitNOFILE), or lower server.workers"
    )]
    Files {
        /// How many may be open.
        allowed: u64,
        /// How many it needs.
        least: u64,
    },
    /// A worker ended by itself.
    #[error("worker {0} stopped unexpectedly")]
    Worker(usize),
    /// The log could not be written to its end.
    #[error("cannot flush the WAL at shutdown: the latest writes may be lost")]
    Log,
    /// The node cannot join its cluster, for this reason.
    #[error("cannot join a cluster: {0}")]
    Cluster(String),
    /// The users cannot be read, for this reason.
    #[error("cannot read the users: {0}")]
    Users(String),
    /// The audit file cannot be opened, for this reason.
    #[error("guard.audit_file: {0}")]
    Audit(String),
    /// The data folder cannot be used, for this reason.
    #[error("cannot use data.dir {dir}: {1}", dir = .0.display())]
    Data(PathBuf, String),
}

impl NodeError {
    /// The final snapshot of a node without a log has failed with this error.
    pub(super) fn unsaved(config: &Config, error: &str) -> Self {
        let reason = format!("the final snapshot failed, so unsaved changes are lost: {error}");
        NodeError::Data(config.data.dir.clone(), reason)
    }

    /// An address cannot be listened on that this setting names.
    pub(super) fn of_port(address: SocketAddr, setting: &'static str, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrInUse => NodeError::Taken(address, setting, error),
            _ => NodeError::Listen(address, error),
        }
    }
}

/// Adds advice to the error that the system returns when it cannot create another thread.
fn describe_system_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::WouldBlock => format!(
            "cannot create a thread ({error}): raise the process limit (ulimit -u, systemd's \
             TasksMax, docker's --pids-limit)"
        ),
        _ => error.to_string(),
    }
}

impl From<io::Error> for NodeError {
    fn from(error: io::Error) -> NodeError {
        NodeError::System(error)
    }
}
