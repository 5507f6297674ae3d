//! TLS for connections to servers outside the node's own cluster, and for the command line.

use super::{PemFile, SecurityError, crypto_provider};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use std::path::Path;
use std::sync::Arc;

/// The CAs that may have signed a server's certificate.
#[derive(Debug)]
pub struct TrustedCas {
    /// All certificates that were read.
    pub certificates: Vec<CertificateDer<'static>>,
    /// Those that are valid as CAs; possibly none.
    pub roots: RootCertStore,
}

impl TrustedCas {
    /// Reads the CAs in a PEM file, or those of the system if no file is given.
    ///
    /// # Errors
    /// If the file cannot be read or contains no certificate.
    pub fn load(file: Option<&Path>) -> Result<TrustedCas, SecurityError> {
        let certificates = match file {
            Some(path) => PemFile::read(path)?.certificates()?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Ok(TrustedCas { certificates, roots })
    }
}

/// The configuration of a client that trusts `roots`, and presents `key` if a server asks for a
/// certificate.
///
/// # Errors
/// If the cryptography provider supports no safe version of TLS.
pub fn outgoing_config(
    roots: RootCertStore,
    key: Option<CertifiedKey>,
) -> Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    })
}
