//! Open files that a node needs beside those of its clients.

/// Of the process itself: its runtimes, signals and snapshots.
pub const FILES_OF_NODE: u64 = 10;
/// Of a worker, its listeners not counted: it answers clients that it turns away, too.
pub const FILES_OF_WORKER: u64 = 7 + super::PARTING_CLIENTS_MAX as u64;
/// Of the HTTP listener, its connections not counted.
pub const FILES_OF_HTTP: u64 = 6;
/// Of the log and of snapshots: a segment at hand, the next one, one that is put away, the
/// folders that are synced meanwhile, and the timer and epoll of the log's thread.
pub const FILES_OF_DATA: u64 = 10;
/// Of a cluster's node: two endpoints, the control log, and names that are resolved.
pub const FILES_OF_CLUSTER: u64 = 23;
/// Of a worker's lane in a cluster: a socket and a timer.
pub const FILES_OF_LANE: u64 = 2;
/// For what is read for a moment: figures of the system, the configuration, a backup.
pub const FILES_TO_READ: u64 = 4;
/// HTTP connections get one in so many of the open files, …
pub const FILES_PER_HTTP_CONNECTION: u64 = 16;
/// … at least so many, and at most [`HTTP_CONNECTIONS_MAX`](super::HTTP_CONNECTIONS_MAX).
pub const HTTP_CONNECTIONS_MIN: u64 = 2;

const _: () = assert!(HTTP_CONNECTIONS_MIN <= super::HTTP_CONNECTIONS_MAX as u64);
