//! The identity of a node (certificate, private key and trusted authority), and that of a verified
//! peer. Knows no connection.

use super::token::digest;
use super::{ClusterId, NodeName, SecurityError, files, tls};
use crate::clock;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A node's certificate and private key, and its cluster's authority. The key is never shown.
pub struct Identity {
    name: NodeName,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) roots: Arc<RootCertStore>,
    /// SHA-256 of the authority's certificate.
    authority: [u8; 32],
}

/// A peer whose certificate was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The peer's node and cluster.
    pub name: NodeName,
    /// SHA-256 of its certificate, which differs between certificates of the same node.
    pub fingerprint: [u8; 32],
}

impl Identity {
    /// Loads the three files and checks that they match and are valid now.
    ///
    /// # Errors
    /// Which file is wrong, and how.
    pub fn load(ca: &Path, cert: &Path, key: &Path) -> Result<Identity, SecurityError> {
        let (ca_pem, cert_pem, key_pem) = (files::read(ca)?, files::read(cert)?, files::read(key)?);
        Identity::from_pem(&ca_pem, &cert_pem, &key_pem).map_err(|error| {
            let reason = error.to_string();
            SecurityError::File { path: cert.to_owned(), reason }
        })
    }

    /// Like [`Identity::load`], from PEM texts.
    ///
    /// # Errors
    /// What does not fit.
    pub fn from_pem(ca: &str, cert: &str, key: &str) -> Result<Identity, SecurityError> {
        let chain = certificates(cert)?;
        let name = NodeName::of_certificate(chain.first().ok_or(SecurityError::NoCertificate)?)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
            SecurityError::Untrusted("the key file is not a valid private key".into())
        })?;
        let mut roots = RootCertStore::empty();
        let authorities = certificates(ca)?;
        let authority = fingerprint(authorities.first());
        for authority in authorities {
            roots.add(authority).map_err(|_| SecurityError::NoCertificate)?;
        }
        CertifiedKey::from_der(chain.clone(), key.clone_key(), &tls::provider())
            .map_err(|_| SecurityError::OtherKey)?;
        Ok(Identity { name, chain, key, roots: Arc::new(roots), authority })
    }

    /// Checks that the authority signed this certificate and that it is valid now.
    ///
    /// # Errors
    /// That it does not, and why.
    pub fn check(&self) -> Result<(), SecurityError> {
        let now = UnixTime::since_unix_epoch(Duration::from_millis(clock::now().0));
        let verifier = tls::Verifier::new(self)?;
        let (first, rest) = self.chain.split_first().ok_or(SecurityError::NoCertificate)?;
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

    /// SHA-256 of the certificate.
    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(self.chain.first())
    }

    /// Bytes known to all nodes of the cluster but not to its clients; different for each purpose.
    pub fn shared_secret(&self, purpose: &str) -> [u8; 32] {
        digest(&[purpose.as_bytes(), &[0], self.authority.as_ref()])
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
    digest(&[cert.map_or(&[][..], |cert| cert.as_ref())])
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|found| !found.is_empty())
        .ok_or(SecurityError::NoCertificate)
}
