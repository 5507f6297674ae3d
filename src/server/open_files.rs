//! How many open files the system allows, and for how many clients that is enough: what the log,
//! snapshots, HTTP and other nodes need is set aside first. Knows no client and no file.

use crate::limits::HTTP_CONNECTIONS_MAX;
use crate::limits::files::{
    FILES_OF_CLUSTER, FILES_OF_DATA, FILES_OF_HTTP, FILES_OF_LANE, FILES_OF_NODE, FILES_OF_WORKER,
    FILES_PER_HTTP_CONNECTION, FILES_TO_READ, HTTP_CONNECTIONS_MIN,
};
use crabcache_common::limits::CLIENTS_MAX;

/// What a node opens files for, clients apart.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileUse {
    /// Files that are open already.
    pub open: u64,
    /// Worker threads.
    pub workers: u64,
    /// Listeners for clients.
    pub listeners: u64,
    /// Whether there is an HTTP listener.
    pub http: bool,
    /// Whether data is kept on disk.
    pub data: bool,
    /// Whether the node is part of a cluster.
    pub clustered: bool,
}

/// How the open files of a node are divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileBudget {
    reserved: u64,
    http_connections: u64,
}

impl FileBudget {
    /// Of a node that uses files like this, where `allowed` may be open.
    pub fn new(files: &FileUse, allowed: u64) -> FileBudget {
        let most = HTTP_CONNECTIONS_MAX as u64;
        let connections = allowed / FILES_PER_HTTP_CONNECTION;
        let http_connections = connections.clamp(HTTP_CONNECTIONS_MIN, most);
        let only = |is: bool, count: u64| if is { count } else { 0 };
        let reserved = files.open
            + FILES_OF_NODE
            + FILES_TO_READ
            + files.workers * (FILES_OF_WORKER + files.listeners)
            + only(files.http, FILES_OF_HTTP + http_connections)
            + only(files.data, FILES_OF_DATA)
            + only(files.clustered, FILES_OF_CLUSTER + files.workers * FILES_OF_LANE);
        FileBudget { reserved, http_connections }
    }

    /// For how many clients so many open files are enough.
    pub fn clients(&self, allowed: u64) -> usize {
        let left = allowed.saturating_sub(self.reserved);
        usize::try_from(left).unwrap_or(usize::MAX).min(CLIENTS_MAX)
    }

    /// How many open files so many clients need.
    pub fn files(&self, clients: usize) -> u64 {
        self.reserved + clients as u64
    }

    /// Most HTTP connections.
    pub fn http_connections(&self) -> usize {
        self.http_connections as usize
    }

    /// Has the system allow as many open files as so many clients need, as far as it may.
    ///
    /// # Errors
    /// The number of clients that is possible.
    pub fn allow_clients(&self, clients: usize) -> Result<(), usize> {
        let wanted = self.files(clients);
        let allowed = raise_open_files(wanted);
        if allowed < wanted { Err(self.clients(allowed)) } else { Ok(()) }
    }
}

/// Allows the process to have `wanted` files open, or as many as it may; how many these are. It
/// never allows fewer than before.
pub fn raise_open_files(wanted: u64) -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the call only writes the struct it is given.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } != 0 {
        return wanted;
    }
    if limit.rlim_cur >= wanted {
        return limit.rlim_cur;
    }
    // Raising the hard limit takes a privilege; without it the hard limit is the most.
    let both = libc::rlimit { rlim_cur: wanted, rlim_max: limit.rlim_max.max(wanted) };
    let soft = libc::rlimit { rlim_cur: wanted.min(limit.rlim_max), ..limit };
    for raised in [both, soft] {
        // SAFETY: the call only reads the struct it is given.
        if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const raised) } == 0 {
            return raised.rlim_cur;
        }
    }
    limit.rlim_cur
}

#[cfg(test)]
mod tests {
    use super::{FileBudget, FileUse, raise_open_files};
    use crate::limits::HTTP_CONNECTIONS_MAX;
    use crabcache_common::limits::CLIENTS_MAX;

    const ALONE: FileUse =
        FileUse { open: 3, workers: 2, listeners: 1, http: true, data: true, clustered: false };

    #[test]
    fn clients_get_what_others_do_not_need() {
        for allowed in [64, 128, 256, 1024, 1 << 20] {
            let budget = FileBudget::new(&ALONE, allowed);
            let clients = budget.clients(allowed);
            assert!(clients > 0 && (clients as u64) < allowed, "{allowed}: {clients}");
            assert!(clients == CLIENTS_MAX || budget.files(clients) == allowed, "{allowed}");
            assert!((2..=HTTP_CONNECTIONS_MAX).contains(&budget.http_connections()));
        }
        let many = FileUse { workers: 64, ..ALONE };
        assert_eq!(FileBudget::new(&many, 256).clients(256), 0);
        let small = FileUse { http: false, data: false, ..ALONE };
        let clients = |files: &FileUse| FileBudget::new(files, 256).clients(256);
        assert!(clients(&small) > clients(&ALONE));
        assert!(clients(&FileUse { clustered: true, ..ALONE }) < clients(&ALONE));
    }

    #[test]
    fn the_limit_of_the_system_never_sinks() {
        let before = raise_open_files(0);
        assert!(before > 0);
        assert_eq!(raise_open_files(1), before);
        let budget = FileBudget::new(&ALONE, before);
        assert_eq!(budget.allow_clients(1), Ok(()));
        let most = budget.allow_clients(usize::MAX >> 8).expect_err("no system allows that");
        assert!(most > 0);
    }
}
