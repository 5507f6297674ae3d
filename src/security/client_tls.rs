//! TLS for clients: loads the files of section `tls`, and replaces the configuration when they
//! change. Connections keep the one with which they began.

use super::token::digest;
use super::{SecurityError, files, x509};
use crate::clock;
use crate::config::{CertificateUsers, ClientCertificates, Tls};
use arc_swap::ArcSwap;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The TLS configuration of the ports for clients.
#[derive(Debug)]
pub struct ClientTls {
    settings: Tls,
    current: ArcSwap<Loaded>,
}

/// What was made of the files at one time.
#[derive(Debug)]
struct Loaded {
    resp: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    /// SHA-256 of the files.
    digest: [u8; 32],
    not_before: u64,
    expiry: u64,
    ca_expiry: Option<u64>,
}

/// The contents of the files.
struct Texts {
    cert: String,
    key: Zeroizing<String>,
    /// Empty if clients are not asked for certificates.
    ca: String,
}

impl ClientTls {
    /// Loads the files.
    ///
    /// # Errors
    /// Which file is wrong, and why.
    pub fn load(settings: &Tls) -> Result<ClientTls, SecurityError> {
        let loaded = Loaded::new(settings, &Texts::read(settings)?)?;
        Ok(ClientTls { settings: settings.clone(), current: ArcSwap::from_pointee(loaded) })
    }

    /// Reads the files again, and returns whether they have changed.
    ///
    /// # Errors
    /// As [`ClientTls::load`]. The previous configuration then stays in force.
    pub fn reload(&self) -> Result<bool, SecurityError> {
        let texts = Texts::read(&self.settings)?;
        if texts.digest() == self.current.load().digest {
            return Ok(false);
        }
        let loaded = Loaded::new(&self.settings, &texts)?;
        if loaded.not_before > now_seconds() {
            return Err(invalid(&self.settings.cert, "the certificate is not valid yet"));
        }
        self.current.store(Arc::new(loaded));
        Ok(true)
    }

    /// The configuration for a new RESP connection.
    pub fn for_resp(&self) -> Arc<ServerConfig> {
        self.current.load().resp.clone()
    }

    /// The configuration for a new HTTP connection. It requests no client certificate, since health
    /// probes and browsers usually have none.
    pub fn for_http(&self) -> Arc<ServerConfig> {
        self.current.load().http.clone()
    }

    /// When the node's certificate chain expires, and when the first authority of client
    /// certificates does, in seconds since the Unix epoch.
    pub fn expiry(&self) -> (u64, Option<u64>) {
        let current = self.current.load();
        (current.expiry, current.ca_expiry)
    }

    /// The names in a client's verified certificate that can select a user, as `tls.users` says.
    pub fn user_names(&self, certificate: &CertificateDer<'_>) -> Vec<String> {
        match self.settings.users {
            CertificateUsers::Off => Vec::new(),
            CertificateUsers::CommonName => x509::common_name(certificate).into_iter().collect(),
            CertificateUsers::Uri => x509::uris(certificate),
        }
    }
}

impl Texts {
    fn read(settings: &Tls) -> Result<Texts, SecurityError> {
        let verifies = settings.clients != ClientCertificates::None;
        Ok(Texts {
            cert: files::read(&settings.cert)?,
            key: Zeroizing::new(files::read(&settings.key)?),
            ca: if verifies { files::read(&settings.ca)? } else { String::new() },
        })
    }

    fn digest(&self) -> [u8; 32] {
        digest(&[self.cert.as_bytes(), &[0], self.key.as_bytes(), &[0], self.ca.as_bytes()])
    }
}

impl Loaded {
    fn new(settings: &Tls, texts: &Texts) -> Result<Loaded, SecurityError> {
        let provider = Arc::new(provider());
        let chain = certificates(&settings.cert, &texts.cert)?;
        let validity = x509::validity(&chain[0]);
        let validity = validity.ok_or_else(|| invalid(&settings.cert, "invalid certificate"))?;
        if validity.not_after < now_seconds() {
            return Err(invalid(&settings.cert, "the certificate has expired"));
        }
        let expiry = x509::first_expiry(&chain).unwrap_or(validity.not_after);
        let key = Arc::new(certified_key(settings, chain, &texts.key, &provider)?);
        let (verifier, ca_expiry) = verifier(settings, &texts.ca, &provider)?;
        let config = |verifier| {
            let mut config = ServerConfig::builder_with_provider(provider.clone())
                .with_safe_default_protocol_versions()
                .map_err(|error| invalid(&settings.cert, error))?
                .with_client_cert_verifier(verifier)
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
            config.ignore_client_order = true;
            // Without resumption, every connection is checked against the current authorities.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Ok::<_, SecurityError>(Arc::new(config))
        };
        Ok(Loaded {
            resp: config(verifier)?,
            http: config(WebPkiClientVerifier::no_client_auth())?,
            digest: texts.digest(),
            not_before: validity.not_before,
            expiry,
            ca_expiry,
        })
    }
}

/// TLS 1.3 and 1.2, with AES-128 first because it is the fastest.
fn provider() -> CryptoProvider {
    const PREFERRED: [CipherSuite; 3] = [
        CipherSuite::TLS13_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ];
    let mut provider = ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| !PREFERRED.contains(&suite.suite()));
    provider
}

/// The certificates in a file; at least one.
fn certificates(path: &Path, pem: &str) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    match CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(invalid(path, "no certificate in PEM format (BEGIN CERTIFICATE) found")),
        Err(_) => Err(invalid(path, "a PEM section is incomplete or damaged")),
    }
}

fn certified_key(
    settings: &Tls,
    chain: Vec<CertificateDer<'static>>,
    pem: &str,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, SecurityError> {
    // The parser's own error could quote the key.
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| {
        let reason = match pem.contains("ENCRYPTED") {
            true => "the private key is encrypted; remove the passphrase with `openssl pkey`",
            false => "no private key in PEM format (BEGIN PRIVATE KEY) found",
        };
        invalid(&settings.key, reason)
    })?;
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        let reason = "unsupported private key; use ECDSA P-256 or P-384, Ed25519, or RSA with \
            2048 to 4096 bits";
        invalid(&settings.key, reason)
    })?;
    let certified = CertifiedKey::new(chain, key);
    match certified.keys_match() {
        Ok(()) => Ok(certified),
        Err(rustls::Error::InconsistentKeys(_)) => {
            let cert = settings.cert.display();
            let reason = format!("the private key does not match the first certificate in {cert}");
            Err(invalid(&settings.key, reason))
        }
        Err(error) => {
            Err(invalid(&settings.cert, format!("not a valid X.509 v3 certificate ({error})")))
        }
    }
}

/// The verifier of client certificates, and when its first authority expires.
fn verifier(
    settings: &Tls,
    pem: &str,
    provider: &Arc<CryptoProvider>,
) -> Result<(Arc<dyn ClientCertVerifier>, Option<u64>), SecurityError> {
    if settings.clients == ClientCertificates::None {
        return Ok((WebPkiClientVerifier::no_client_auth(), None));
    }
    let authorities = certificates(&settings.ca, pem)?;
    let expiry = x509::first_expiry(&authorities);
    let mut roots = RootCertStore::empty();
    for (number, authority) in (1..).zip(authorities) {
        let failed = |_| invalid(&settings.ca, format!("certificate {number} is invalid"));
        roots.add(authority).map_err(failed)?;
    }
    let mut builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    if settings.clients == ClientCertificates::Optional {
        builder = builder.allow_unauthenticated();
    }
    Ok((builder.build().map_err(|error| invalid(&settings.ca, error))?, expiry))
}

fn now_seconds() -> u64 {
    clock::now().0 / 1000
}

fn invalid(path: &Path, reason: impl std::fmt::Display) -> SecurityError {
    SecurityError::File { path: path.to_owned(), reason: reason.to_string() }
}
