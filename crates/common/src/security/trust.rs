//! Checks the certificates of existing connections against the authorities that a node trusts now.

use super::tls::Verifier;
use crate::clock;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The authorities that an [`Identity`](super::Identity) trusts, across its reloads.
#[derive(Clone, Debug)]
pub struct Trust {
    verifier: Arc<Verifier>,
    removals: watch::Receiver<()>,
}

impl Trust {
    pub(super) fn new(verifier: Verifier, removals: watch::Receiver<()>) -> Trust {
        Trust { verifier: Arc::new(verifier), removals }
    }

    /// Waits until an authority is no longer trusted. Returns false if the identity was dropped.
    pub async fn authority_removed(&mut self) -> bool {
        self.removals.changed().await.is_ok()
    }

    /// Whether a handshake would accept this certificate chain now.
    pub fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        let now = UnixTime::since_unix_epoch(Duration::from_millis(clock::now().0));
        let Some((first, rest)) = chain.split_first() else { return false };
        self.verifier.check(first, rest, None, now).is_ok()
    }
}
