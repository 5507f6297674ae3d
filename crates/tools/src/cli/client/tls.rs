//! The TLS configuration of the command line: trusted CAs, client certificate and server name.

use super::advice::Explained;
use super::options::{OptionNames, TlsOptions};
use super::pinned::{Authorities, PinnedVerifier};
use crabcache_common::config::without_brackets;
use crabcache_common::security::{
    PemFile, SecurityError, TrustedCas, crypto_provider, outgoing_config,
};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// What all TLS connections to a server, and to the other nodes of its cluster, have in common.
#[derive(Clone)]
pub(in crate::cli) struct Tls {
    config: Arc<ClientConfig>,
    /// Replaces the host name of every node.
    sni: Option<ServerName<'static>>,
}

impl Tls {
    /// Reads the files that the options or the environment name.
    pub(super) fn load(options: &TlsOptions, names: OptionNames) -> Result<Tls, String> {
        let options = options.or_environment(names);
        let flag = names.flag;
        let verifier = match &options.server_cert {
            Some(path) => {
                let pinned =
                    certificates(path).map_err(|why| format!("{flag}server-cert {why}"))?;
                PinnedVerifier::new(pinned, None)
            }
            None => {
                let none = || format!("this system has no CA certificates: pass {flag}cacert FILE");
                PinnedVerifier::new(
                    Vec::new(),
                    Some(authorities(&options, flag)?.ok_or_else(none)?),
                )
            }
        };
        Tls::new(&options, Arc::new(verifier), flag)
    }

    /// Like [`Tls::load`] without a client certificate, but also accepts a server that has the
    /// certificate in the file `own`, whatever its issuer and names.
    pub(in crate::cli) fn trusting(own: &Path, options: &TlsOptions) -> Result<Tls, String> {
        let OptionNames { flag, .. } = OptionNames::USUAL;
        let options =
            TlsOptions { cert: None, key: None, ..options.or_environment(OptionNames::USUAL) };
        // The file may be unreadable while it is replaced, or for this user.
        let pinned = certificates(own).into_iter().flatten().take(1).collect();
        let verifier = PinnedVerifier::new(pinned, authorities(&options, flag)?);
        Tls::new(&options, Arc::new(verifier), flag)
    }

    fn new(
        options: &TlsOptions,
        verifier: Arc<dyn ServerCertVerifier>,
        flag: &str,
    ) -> Result<Tls, String> {
        let key = match (&options.cert, &options.key) {
            (None, None) => None,
            (None, Some(_)) => return Err(format!("{flag}key needs {flag}cert FILE")),
            (Some(cert), key) => Some(certified_key(cert, key.as_deref(), flag)?),
        };
        // The verifier has the trusted CAs.
        let mut config =
            outgoing_config(RootCertStore::empty(), key).map_err(|error| error.to_string())?;
        config.dangerous().set_certificate_verifier(verifier);
        // `bench --connect-rate` is meant to cause full handshakes.
        config.resumption = Resumption::disabled();
        let sni = options.sni.as_deref().map(server_name).transpose();
        let sni = sni.map_err(|why| format!("{flag}sni: {why}"))?;
        Ok(Tls { config: Arc::new(config), sni })
    }

    /// Whether connections offer a client certificate.
    pub(super) fn has_certificate(&self) -> bool {
        self.config.client_auth_cert_resolver.has_certs()
    }

    /// Starts a session that accepts only a certificate for `host`, or for the name of `--sni`.
    pub(super) fn session(&self, host: &str) -> io::Result<ClientConnection> {
        let name = self.sni.clone().map_or_else(|| server_name(host), Ok);
        let name = name.map_err(Explained::error)?;
        ClientConnection::new(Arc::clone(&self.config), name).map_err(io::Error::other)
    }
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(crypto_provider())
}

fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    let name = ServerName::try_from(without_brackets(host).to_owned());
    name.map_err(|_| format!("{host:?} is not a valid host name or IP address"))
}

/// The CAs in the CA file, or else those of the system; `None` if it has none.
fn authorities(options: &TlsOptions, flag: &str) -> Result<Option<Authorities>, String> {
    let TrustedCas { certificates, roots } =
        TrustedCas::load(options.cacert.as_deref()).map_err(|why| format!("{flag}cacert {why}"))?;
    if let Some(path) = options.cacert.as_ref().filter(|_| roots.is_empty()) {
        return Err(format!("{flag}cacert {}: no valid CA certificate", path.display()));
    }
    // Fails only without roots.
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    Ok(verifier.ok().map(|verifier| Authorities { certificates, verifier }))
}

/// The certificates of a PEM file; at least one.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    PemFile::read(path)?.certificates()
}

/// The client certificate with its key, which may be in the same file.
fn certified_key(cert: &Path, key: Option<&Path>, flag: &str) -> Result<CertifiedKey, String> {
    let load = || PemFile::read(cert)?.with_key(&PemFile::read(key.unwrap_or(cert))?, &provider());
    load().map_err(|error| match key {
        Some(_) => format!("cannot use {flag}cert with {flag}key: {error}"),
        None => format!("cannot use {flag}cert without {flag}key: {error}"),
    })
}
