//! Errors about certificates, keys and their files.

use super::{ClusterId, NodeName};
use std::fmt;
use std::path::PathBuf;

/// Why a certificate, key or authority is not usable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecurityError {
    /// A file cannot be read or written.
    File {
        /// Which.
        path: PathBuf,
        /// The system's error, or why the file's content is invalid.
        reason: String,
    },
    /// Something is there already and is not overwritten.
    Exists(PathBuf),
    /// These bytes are no certificate.
    NoCertificate,
    /// The certificate bears no name, or several, of the kind that nodes and clusters have.
    Nameless,
    /// The certificate is of another cluster.
    OtherCluster {
        /// Which.
        found: NodeName,
        /// The one that was expected.
        expected: ClusterId,
    },
    /// The certificate belongs to another node.
    OtherNode {
        /// Which.
        found: NodeName,
        /// The expected name.
        expected: NodeName,
    },
    /// The key does not belong to the certificate.
    OtherKey,
    /// The certificate is not signed by this cluster's authority, or not valid now.
    Untrusted(String),
    /// A certificate could not be made.
    Make(String),
}

impl fmt::Display for SecurityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SecurityError::File { path, reason } => write!(f, "{}: {reason}", path.display()),
            SecurityError::Exists(path) => {
                write!(f, "{} already exists; nothing was written", path.display())
            }
            SecurityError::NoCertificate => f.write_str("not a valid certificate"),
            SecurityError::Nameless => f.write_str(
                "the certificate does not name a CrabCache node; create one with `crabcache \
                 cluster ca issue`",
            ),
            SecurityError::OtherCluster { found, expected } => write!(
                f,
                "the certificate is for node {} of cluster {}, but this is cluster {expected}",
                found.node.number(),
                found.cluster
            ),
            SecurityError::OtherNode { found, expected } => write!(
                f,
                "the certificate is for node {}, but node {} was expected",
                found.node.number(),
                expected.node.number()
            ),
            SecurityError::OtherKey => {
                f.write_str("the private key does not match the certificate")
            }
            SecurityError::Untrusted(reason) => {
                write!(f, "the certificate is not trusted by the cluster's CA: {reason}")
            }
            SecurityError::Make(reason) => write!(f, "cannot create the certificate: {reason}"),
        }
    }
}

impl std::error::Error for SecurityError {}
