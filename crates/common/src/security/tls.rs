//! Mutual TLS between nodes. Both sides prove that they belong to this cluster, and the side that
//! was dialled proves to be the intended node. Creates settings for connections, but no connection.

use super::name::any_node;
use super::provider::fastest_first;
use super::{ClusterId, Identity, NodeName, SecurityError};
use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    RootCertStore, ServerConfig, SignatureScheme,
};
use std::fmt;
use std::sync::Arc;

/// Protocol of the connections between nodes. The number changes when their framing becomes
/// incompatible; messages have versions of their own.
pub const ALPN: &[u8] = b"crab/1";

/// The provider with only the cipher suites of TLS 1.3, which QUIC requires.
pub(super) fn provider() -> CryptoProvider {
    let mut provider = fastest_first();
    provider.cipher_suites.retain(|suite| suite.tls13().is_some());
    provider
}

/// TLS settings for dialling a node. Sessions are never resumed, so that every connection shows a
/// certificate.
///
/// # Errors
/// When the identity is not one.
pub fn client_config(identity: &Identity) -> Result<ClientConfig, SecurityError> {
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| refused(&error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier::new(identity)))
        .with_client_cert_resolver(Arc::new(CurrentKey(identity.credentials.clone())));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    Ok(config)
}

/// TLS settings for accepting connections.
///
/// # Errors
/// When the identity is not one.
pub fn server_config(identity: &Identity) -> Result<ServerConfig, SecurityError> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| refused(&error))?
        .with_client_cert_verifier(Arc::new(Verifier::new(identity)))
        .with_cert_resolver(Arc::new(CurrentKey(identity.credentials.clone())));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    Ok(config)
}

fn refused(error: &Error) -> SecurityError {
    SecurityError::Untrusted(error.to_string())
}

/// A node's certificate and key, and the authorities that it trusts, at one time.
#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) key: Arc<CertifiedKey>,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    servers: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
}

impl Credentials {
    pub(super) fn new(
        key: CertifiedKey,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Result<Credentials, SecurityError> {
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|_| SecurityError::NoCertificate)?;
        }
        let (roots, provider) = (Arc::new(roots), Arc::new(provider()));
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider);
        Ok(Credentials {
            key: Arc::new(key),
            authorities,
            servers: servers.build().map_err(|e| SecurityError::Untrusted(e.to_string()))?,
            clients: clients.build().map_err(|e| SecurityError::Untrusted(e.to_string()))?,
        })
    }
}

/// Presents the certificate that is current at each handshake.
#[derive(Debug)]
struct CurrentKey(Arc<ArcSwap<Credentials>>);

impl ResolvesServerCert for CurrentKey {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().key.clone())
    }
}

impl ResolvesClientCert for CurrentKey {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().key.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Accepts certificates of this cluster's nodes only.
#[derive(Debug)]
pub(super) struct Verifier {
    cluster: ClusterId,
    credentials: Arc<ArcSwap<Credentials>>,
}

impl Verifier {
    pub(super) fn new(identity: &Identity) -> Verifier {
        Verifier { cluster: identity.cluster(), credentials: identity.credentials.clone() }
    }

    /// Checks that the certificate belongs to a node of this cluster, and to `expected` if given.
    pub(super) fn check(
        &self,
        cert: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        expected: Option<NodeName>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let found = self.name(cert)?;
        if let Some(expected) = expected.filter(|expected| *expected != found) {
            return Err(other(SecurityError::OtherNode { found, expected }));
        }
        let name = ServerName::try_from(found.to_string())
            .map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
        self.credentials.load().servers.verify_server_cert(cert, rest, &name, &[], now)?;
        Ok(())
    }

    /// Checks the name before the signature, because it gives a more helpful error.
    fn name(&self, cert: &CertificateDer<'_>) -> Result<NodeName, Error> {
        let found = NodeName::of_certificate(cert).map_err(other)?;
        if found.cluster == self.cluster {
            return Ok(found);
        }
        Err(other(SecurityError::OtherCluster { found, expected: self.cluster }))
    }
}

fn other(error: SecurityError) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(Told(error)))))
}

/// Makes TLS show an error in its own words, since it prints errors in their debug form.
#[derive(thiserror::Error)]
#[error("{0}")]
struct Told(SecurityError);

impl fmt::Debug for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        asked: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let asked = asked.to_str();
        let expected = NodeName::parse(&asked);
        if expected.is_none() && *asked != *any_node(self.cluster) {
            return Err(Error::InvalidCertificate(CertificateError::NotValidForName));
        }
        self.check(cert, rest, expected, now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.credentials.load().servers.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.credentials.load().servers.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.credentials.load().servers.supported_verify_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // A node has only one certificate to choose from.
        &[]
    }

    fn verify_client_cert(
        &self,
        cert: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.name(cert)?;
        self.credentials.load().clients.verify_client_cert(cert, rest, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.credentials.load().clients.verify_tls12_signature(message, cert, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.credentials.load().clients.verify_tls13_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.credentials.load().clients.supported_verify_schemes()
    }
}
