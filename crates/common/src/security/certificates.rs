//! The certificates that a node uses: reloads them, and reports their state.

use super::{ClientTls, Identity, SecurityError};
use crate::config::{Cluster, Config};
use crate::logging;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;

/// The certificates that a node uses.
#[derive(Debug, Default)]
pub struct Certificates {
    client: Option<Arc<ClientTls>>,
    /// The identity towards other nodes, with the files of authority, certificate and key.
    node: Option<(Arc<Identity>, [PathBuf; 3])>,
    /// Why the last reload failed.
    error: Mutex<Option<String>>,
}

/// When certificates expire, in seconds since the Unix epoch; `None` for those not in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    /// The one that clients see.
    pub client: Option<u64>,
    /// The one that other nodes see.
    pub node: Option<u64>,
    /// The first of the trusted authorities.
    pub ca: Option<u64>,
    /// The authority that clients trust.
    pub issuer: Option<u64>,
}

impl Certificates {
    /// Loads those for clients, if a port speaks TLS.
    ///
    /// # Errors
    /// Which file is wrong, and why.
    pub fn load(config: &Config) -> Result<Certificates, SecurityError> {
        let client = config.uses_tls().then(|| ClientTls::load(&config.tls)).transpose()?;
        Ok(Certificates { client: client.map(Arc::new), ..Certificates::default() })
    }

    /// Adds the node's identity, which was loaded from the files that `cluster` names.
    pub fn add_identity(&mut self, identity: Arc<Identity>, cluster: &Cluster) {
        self.node = Some((identity, [&cluster.ca, &cluster.cert, &cluster.key].map(Clone::clone)));
    }

    /// TLS for clients, if a port speaks it.
    pub fn client(&self) -> Option<&Arc<ClientTls>> {
        self.client.as_ref()
    }

    /// Whether there is nothing to reload.
    pub fn is_empty(&self) -> bool {
        self.client.is_none() && self.node.is_none()
    }

    /// Reads all files again. Certificates whose files are invalid stay as they are. Waits for the
    /// disk.
    pub fn reload(&self) {
        let mut errors = Vec::new();
        let client = self.client.as_ref().map(|client| client.reload());
        let node = self.node.as_ref().map(|(node, [ca, cert, key])| node.reload(ca, cert, key));
        for (section, result) in [("tls", client), ("cluster", node)] {
            match result {
                Some(Ok(true)) => logging::info!("reloaded the certificates of [{section}]"),
                Some(Err(error)) => errors.push(error.to_string()),
                Some(Ok(false)) | None => {}
            }
        }
        let error = (!errors.is_empty()).then(|| errors.join("; "));
        let before = std::mem::replace(&mut *self.error.lock(), error.clone());
        if let Some(error) = error.filter(|error| before.as_ref() != Some(error)) {
            logging::error!("cannot reload a certificate, so the previous one stays: {error}");
        }
    }

    /// Why the last reload failed, if it did.
    pub fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    /// The [`Identity::checksum`] of a cluster's node.
    pub fn node_checksum(&self) -> Option<String> {
        self.node.as_ref().map(|(node, _)| node.checksum())
    }

    /// When the certificates in use expire.
    pub fn expiry(&self) -> Expiry {
        let (client, ca) = self.client.as_ref().map(|client| client.expiry()).unzip();
        let (node, own_ca) = self.node.as_ref().map(|(node, _)| node.expiry()).unwrap_or_default();
        let issuer = self.client.as_ref().and_then(|client| client.issuer_expiry());
        Expiry { client, node, issuer, ca: ca.flatten().into_iter().chain(own_ca).min() }
    }
}
