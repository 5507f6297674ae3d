//! Section `standby`: how to reach the other cluster of a pair.

use super::ConfigError;
use std::path::PathBuf;

/// The connection to a cluster in another region. Both clusters of a pair have one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standby {
    /// Client addresses of some nodes of the other cluster, as `host:port`; empty: there is none.
    pub peer: Vec<String>,
    /// The user to log in as; empty: `default`.
    pub user: String,
    /// The file with that user's password; empty: no login.
    pub token_file: PathBuf,
    /// Whether the connections use TLS.
    pub tls: bool,
    /// The CA certificates that verify the other cluster; empty: those of the system.
    pub cacert: PathBuf,
    /// A client certificate for the other cluster; empty: none.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// Memory for records that the standby may still need; 0: as much as for replicas.
    pub backlog: u64,
}

impl Default for Standby {
    fn default() -> Standby {
        Standby {
            peer: Vec::new(),
            user: String::new(),
            token_file: PathBuf::new(),
            tls: true,
            cacert: PathBuf::new(),
            cert: PathBuf::new(),
            key: PathBuf::new(),
            backlog: 0,
        }
    }
}

impl Standby {
    pub(super) fn check(&self, is_clustered: bool) -> Result<(), ConfigError> {
        let [has_cacert, has_cert, has_key] =
            [&self.cacert, &self.cert, &self.key].map(|path| !path.as_os_str().is_empty());
        let reason = if !self.peer.is_empty() && !is_clustered {
            "standby.peer needs cluster.enabled; a cluster may consist of one node"
        } else if has_cert != has_key {
            "standby.cert and standby.key must be set together"
        } else if !self.tls && (has_cacert || has_cert) {
            "standby.cacert and standby.cert have no effect with standby.tls = false"
        } else {
            return Ok(());
        };
        Err(ConfigError::Together { reason: reason.into() })
    }
}
