//! Opens sockets, with or without TLS.

use crate::error::{CacheError, Result};
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// The contents of PEM files.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct TlsFiles {
    pub(crate) ca: Option<Vec<u8>>,
    /// Certificate and key.
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
}

pub(super) async fn open(address: &str, tls: Option<&Tls>) -> io::Result<Box<dyn Socket>> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    // Otherwise a write that has timed out is still delivered, perhaps after a later removal.
    socket.set_zero_linger()?;
    match tls {
        Some(tls) => tls.handshake(host_of(address).trim_matches(['[', ']']), socket).await,
        None => Ok(Box::new(socket)),
    }
}

pub(super) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

#[cfg(feature = "tls")]
#[derive(Clone)]
pub(crate) struct Tls(tokio_rustls::TlsConnector);

#[cfg(feature = "tls")]
impl Tls {
    pub(crate) fn new(files: &TlsFiles) -> Result<Tls> {
        use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
        use std::sync::Arc;
        let expected = |what: &str| CacheError::Config(format!("TLS: expected {what}"));
        let certificates = |pem: &[u8]| -> Vec<_> {
            CertificateDer::pem_slice_iter(&normalized(pem)).map_while(Result::ok).collect()
        };
        let mut roots = rustls::RootCertStore::empty();
        let system = || rustls_native_certs::load_native_certs().certs;
        roots.add_parsable_certificates(files.ca.as_deref().map_or_else(system, certificates));
        if roots.is_empty() {
            return Err(expected("a CA certificate in PEM format"));
        }
        #[allow(deprecated, reason = "newer versions prefer aws-lc, which is slow to build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|_| expected("a supported protocol version"))?
            .with_root_certificates(roots);
        let config = match &files.identity {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => PrivateKeyDer::from_pem_slice(&normalized(key))
                .ok()
                .and_then(|key| builder.with_client_auth_cert(certificates(certificate), key).ok())
                .ok_or_else(|| {
                    expected("a client certificate and its unencrypted key in PEM format")
                })?,
        };
        Ok(Tls(Arc::new(config).into()))
    }

    async fn handshake(&self, host: &str, socket: TcpStream) -> io::Result<Box<dyn Socket>> {
        let name = host.to_owned().try_into().map_err(io::Error::other)?;
        let advice = "check that the port has TLS, and set ca_pem or CRABCACHE_CLIENT_CA_FILE for \
                      a private CA";
        let socket = self.0.connect(name, socket).await;
        Ok(Box::new(socket.map_err(|error| io::Error::other(format!("{error}: {advice}")))?))
    }
}

/// PEM is ASCII, so this removes byte order marks, the zeros of UTF-16, and indentation.
#[cfg(feature = "tls")]
fn normalized(pem: &[u8]) -> Vec<u8> {
    let ascii: Vec<u8> = pem.iter().copied().filter(|byte| (1..128).contains(byte)).collect();
    ascii
        .split(|byte| b"\r\n".contains(byte))
        .map(<[u8]>::trim_ascii)
        .collect::<Vec<_>>()
        .join(&b'\n')
}

#[cfg(not(feature = "tls"))]
#[derive(Clone)]
pub(crate) enum Tls {}

#[cfg(not(feature = "tls"))]
impl Tls {
    pub(crate) fn new(_: &TlsFiles) -> Result<Tls> {
        Err(CacheError::Config("rediss:// needs the feature `tls` of crabcache-client".into()))
    }

    async fn handshake(&self, _: &str, _: TcpStream) -> io::Result<Box<dyn Socket>> {
        match *self {}
    }
}
