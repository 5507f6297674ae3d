//! Errors that end a node, explained to people. Knows no part of a node.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why a node did not start, or ended unexpectedly.
#[derive(Debug)]
pub enum NodeError {
    /// The node would listen at an address where that is not allowed.
    Bind(String),
    /// An address cannot be listened on.
    Listen(SocketAddr, io::Error),
    /// An address cannot be listened on since another program does; the setting that names it.
    Taken(SocketAddr, &'static str, io::Error),
    /// The system refused something else.
    System(io::Error),
    /// The memory limit is too small for the number of shards.
    Memory {
        /// The bound.
        bytes: u64,
        /// The required limit.
        least: u64,
        /// The number of shards.
        shards: usize,
    },
    /// The item limit (first field) is less than the number of shards (second field).
    Items(u64, usize),
    /// The system allows fewer open files than the node needs for a single client.
    Files {
        /// How many may be open.
        allowed: u64,
        /// How many it needs.
        least: u64,
    },
    /// A worker ended by itself.
    Worker(usize),
    /// The log could not be written to its end.
    Log,
    /// The node cannot join its cluster, for this reason.
    Cluster(String),
    /// The data folder cannot be used, for this reason.
    Data(PathBuf, String),
}

impl NodeError {
    /// An address cannot be listened on that this setting names.
    pub(super) fn of_port(address: SocketAddr, setting: &'static str, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrInUse => NodeError::Taken(address, setting, error),
            _ => NodeError::Listen(address, error),
        }
    }
}

impl fmt::Display for NodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeError::Bind(reason) => f.write_str(reason),
            NodeError::Listen(address, error) => write!(f, "cannot listen on {address}: {error}"),
            NodeError::Taken(address, setting, error) => {
                write!(f, "cannot listen on {address}: {error}; set {setting} to a free port")
            }
            NodeError::System(error) if error.kind() == io::ErrorKind::WouldBlock => write!(
                f,
                "cannot create a thread ({error}): raise the process limit (ulimit -u, systemd's \
                 TasksMax, docker's --pids-limit)"
            ),
            NodeError::System(error) => error.fmt(f),
            NodeError::Memory { bytes, least, shards } => write!(
                f,
                "memory.max_memory is {bytes} bytes, but {shards} shards need at least {least}: \
                 raise it, or lower memory.shards"
            ),
            NodeError::Items(items, shards) => write!(
                f,
                "memory.max_items is {items}, but {shards} shards need at least one each: raise \
                 it, or lower memory.shards"
            ),
            NodeError::Files { allowed, least } => write!(
                f,
                "the open file limit is {allowed}, but this node needs at least {least}: raise it \
                 (ulimit -n, systemd's LimitNOFILE), or lower server.workers"
            ),
            NodeError::Cluster(reason) => write!(f, "cannot join a cluster: {reason}"),
            NodeError::Log => {
                f.write_str("cannot flush the WAL at shutdown: the latest writes may be lost")
            }
            NodeError::Data(folder, reason) => {
                write!(f, "cannot use data.dir {}: {reason}", folder.display())
            }
            NodeError::Worker(index) => write!(f, "worker {index} stopped unexpectedly"),
        }
    }
}

impl std::error::Error for NodeError {}

impl From<io::Error> for NodeError {
    fn from(error: io::Error) -> NodeError {
        NodeError::System(error)
    }
}
