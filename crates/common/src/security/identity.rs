//! The identity of a node (certificate, private key and trusted authority), and that of a verified
//! peer. Knows no connection.

use super::name::{origin, renewed_fingerprint};
use super::tls::Credentials;
use super::token::digest;
use super::{ClusterId, NodeName, PemFile, SecurityError, Trust, tls, x509};
use crate::clock;
use arc_swap::ArcSwap;
use data_encoding::HEXLOWER;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A node's certificate and private key, and its cluster's authority. The key is never shown.
pub struct Identity {
    name: NodeName,
    /// What each new connection uses. A reload replaces it.
    pub(super) credentials: Arc<ArcSwap<Credentials>>,
    /// The key with which the node has started.
    key: PrivateKeyDer<'static>,
    /// The [`origin`] of the first authority in the file.
    pub(super) origin: [u8; 32],
    /// Signals that a reload has removed an authority.
    removals: watch::Sender<()>,
}

/// A peer whose certificate was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The peer's node and cluster.
    pub name: NodeName,
    /// SHA-256 of its certificate. It differs between certificates of the same node, except that a
    /// renewed certificate keeps that of its predecessor.
    pub fingerprint: [u8; 32],
}

impl Identity {
    /// Loads the three files and checks that they match and are valid now.
    ///
    /// # Errors
    /// Which file is wrong, and how.
    pub fn load(ca: &Path, cert: &Path, key: &Path) -> Result<Identity, SecurityError> {
        let authorities = PemFile::read(ca)?.certificates()?;
        let chain = PemFile::read(cert)?.certificates()?;
        let key = PemFile::read(key)?.private_key()?;
        Identity::from_der(authorities, chain, key).map_err(|error| {
            let reason = error.to_string();
            SecurityError::File { path: cert.to_owned(), reason }
        })
    }

    /// Reads the files again for new connections, and returns whether they have changed.
    ///
    /// # Errors
    /// Which file is wrong, and how. Nothing changes then.
    pub fn reload(&self, ca: &Path, cert: &Path, key: &Path) -> Result<bool, SecurityError> {
        let new = Identity::load(ca, cert, key)?;
        let (current, next) = (self.credentials.load(), new.credentials.load_full());
        if current.key.cert == next.key.cert && current.authorities == next.authorities {
            return Ok(false);
        }
        let wrong = |path: &Path, reason| SecurityError::File { path: path.to_owned(), reason };
        if new.origin != self.origin {
            let reason = "the first certificate identifies the cluster: replace it only with \
                `crabcache cluster ca rotate`";
            return Err(wrong(ca, reason.into()));
        }
        if (new.name, new.fingerprint()) != (self.name, self.fingerprint()) {
            let reason = "not a renewal of the certificate in use: create one with `crabcache \
                cluster ca issue --renew`, or restart the node";
            return Err(wrong(cert, reason.into()));
        }
        new.check().map_err(|error| wrong(cert, error.to_string()))?;
        let has_removed = current.authorities.iter().any(|it| !next.authorities.contains(it));
        self.credentials.store(next);
        if has_removed {
            self.removals.send_replace(());
        }
        Ok(true)
    }

    /// Follows the authorities that this identity trusts.
    pub fn trust(&self) -> Trust {
        Trust::new(tls::Verifier::new(self), self.removals.subscribe())
    }

    /// A short checksum of the node's certificate and of the authorities in use. It shows which
    /// files a node has loaded, and is not secret.
    pub fn checksum(&self) -> String {
        let current = self.credentials.load();
        let all = current.key.cert.iter().chain(&current.authorities);
        HEXLOWER.encode(&digest(&Vec::from_iter(all.map(|der| &der[..])))[..8])
    }

    /// When the node's certificate expires, and when the first of the authorities does, in seconds
    /// since the Unix epoch.
    pub fn expiry(&self) -> (Option<u64>, Option<u64>) {
        let current = self.credentials.load();
        (x509::first_expiry(&current.key.cert), x509::first_expiry(&current.authorities))
    }

    /// Like [`Identity::load`], from PEM texts.
    ///
    /// # Errors
    /// What does not fit.
    pub fn from_pem(ca: &str, cert: &str, key: &str) -> Result<Identity, SecurityError> {
        let chain = certificates(cert)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
            SecurityError::Untrusted("the key file is not a valid private key".into())
        })?;
        Identity::from_der(certificates(ca)?, chain, key)
    }

    /// Both lists have at least one certificate.
    pub(super) fn from_der(
        authorities: Vec<CertificateDer<'static>>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Identity, SecurityError> {
        let name = NodeName::of_certificate(&chain[0])?;
        let origin = origin(&authorities[0]);
        let certified = CertifiedKey::from_der(chain, key.clone_key(), &tls::provider())
            .map_err(|_| SecurityError::OtherKey)?;
        let credentials =
            Arc::new(ArcSwap::from_pointee(Credentials::new(certified, authorities)?));
        Ok(Identity { name, credentials, key, origin, removals: watch::Sender::new(()) })
    }

    /// Checks that the authority signed this certificate and that it is valid now.
    ///
    /// # Errors
    /// That it does not, and why.
    pub fn check(&self) -> Result<(), SecurityError> {
        self.check_at(Duration::from_millis(clock::now().0))
    }

    /// Like [`Identity::check`], but an expired certificate passes if it was valid at its end.
    pub(super) fn check_signature(&self) -> Result<(), SecurityError> {
        let now = clock::now().0 / 1000;
        let end = x509::first_expiry(&self.credentials.load().key.cert).unwrap_or(now);
        self.check_at(Duration::from_secs(now.min(end)))
    }

    fn check_at(&self, since_epoch: Duration) -> Result<(), SecurityError> {
        let now = UnixTime::since_unix_epoch(since_epoch);
        let (verifier, current) = (tls::Verifier::new(self), self.credentials.load());
        let (first, rest) = current.key.cert.split_first().ok_or(SecurityError::NoCertificate)?;
        verifier
            .check(first, rest, None, now)
            .map_err(|error| SecurityError::Untrusted(error.to_string()))
    }

    /// The node and its cluster.
    pub fn name(&self) -> NodeName {
        self.name
    }

    /// The node's cluster.
    pub fn cluster(&self) -> ClusterId {
        self.name.cluster
    }

    /// SHA-256 of the certificate, or of the one that it renews.
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(self.credentials.load().key.cert.first())
    }

    /// Bytes known to all nodes of the cluster but not to its clients; different for each purpose.
    pub fn shared_secret(&self, purpose: &str) -> [u8; 32] {
        digest(&[purpose.as_bytes(), &[0], self.origin.as_ref()])
    }

    /// Bytes known only to this node, and the same after each restart; different for each purpose.
    pub fn secret(&self, purpose: &str) -> [u8; 32] {
        digest(&[purpose.as_bytes(), &[0], self.key.secret_der()])
    }
}

impl Peer {
    /// The owner of a verified certificate chain, whose first certificate is the peer's own.
    ///
    /// # Errors
    /// When there is none, or it has no name.
    pub fn of(chain: &[CertificateDer<'_>]) -> Result<Peer, SecurityError> {
        let cert = chain.first().ok_or(SecurityError::NoCertificate)?;
        let name = NodeName::of_certificate(cert)?;
        Ok(Peer { name, fingerprint: fingerprint(Some(cert)) })
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Identity({})", self.name)
    }
}

fn fingerprint(cert: Option<&CertificateDer<'_>>) -> [u8; 32] {
    let own = || digest(&[cert.map_or(&[][..], |cert| cert.as_ref())]);
    cert.and_then(renewed_fingerprint).unwrap_or_else(own)
}

pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|found| !found.is_empty())
        .ok_or(SecurityError::NoCertificate)
}
