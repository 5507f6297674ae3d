//! Errors about certificates, keys and their files.

use super::{ClusterId, NodeName};
use std::path::PathBuf;

/// Why a certificate, key or authority is not usable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecurityError {
    /// A file cannot be read or written.
    #[error("{}: {reason}", .path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// The system's error, or why the file's content is invalid.
        reason: String,
    },
    /// Something is there already and is not overwritten.
    #[error("{} already exists; nothing was written", .0.display())]
    Exists(PathBuf),
    /// These bytes are no certificate.
    #[error("not a valid certificate")]
    NoCertificate,
    /// The certificate bears no name, or several, of the kind that nodes and clusters have.
    #[error(
        "the certificate does not name a CrabCache node; create one with `crabcache cluster ca \
         issue`"
    )]
    Nameless,
    /// The certificate is of another cluster.
    #[error(
        "the certificate is for node {} of cluster {}, but this is cluster {expected}",
        .found.node.number(),
        .found.cluster
    )]
    OtherCluster {
        /// Which.
        found: NodeName,
        /// The one that was expected.
        expected: ClusterId,
    },
    /// The certificate belongs to another node.
    #[error(
        "the certificate is for node {}, but node {} was expected",
        .found.node.number(),
        .expected.node.number()
    )]
    OtherNode {
        /// Which.
        found: NodeName,
        /// The expected name.
        expected: NodeName,
    },
    /// The key does not belong to the certificate.
    #[error("the private key does not match the certificate")]
    OtherKey,
    /// The certificate is not signed by this cluster's authority, or not valid now.
    #[error("the certificate is not trusted by the cluster's CA: {0}")]
    Untrusted(String),
    /// A certificate could not be made.
    #[error("cannot create the certificate: {0}")]
    Make(String),
}
