//! The TLS configuration of the command line: trusted CAs, client certificate and server name.

use super::advice::Explained;
use super::options::{OptionNames, TlsOptions};
use super::pinned::PinnedVerifier;
use crate::config::{Text, without_brackets};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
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
        let none = || format!("this system has no CA certificates: pass {flag}cacert FILE");
        Tls::new(&options, ca_verifier(&options, flag)?.ok_or_else(none)?, flag)
    }

    /// Like [`Tls::load`] without a client certificate, but also accepts a server that has the
    /// certificate in the file `own`, whatever its issuer and names.
    pub(in crate::cli) fn trusting(own: &Path, options: &TlsOptions) -> Result<Tls, String> {
        let OptionNames { flag, .. } = OptionNames::USUAL;
        let options =
            TlsOptions { cert: None, key: None, ..options.or_environment(OptionNames::USUAL) };
        let verifier = PinnedVerifier {
            // The file may be unreadable while it is replaced, or for this user.
            pinned: certificates(own).ok().and_then(|chain| chain.into_iter().next()),
            others: ca_verifier(&options, flag)?,
            algorithms: provider().signature_verification_algorithms,
        };
        Tls::new(&options, Arc::new(verifier), flag)
    }

    fn new(
        options: &TlsOptions,
        verifier: Arc<dyn ServerCertVerifier>,
        flag: &str,
    ) -> Result<Tls, String> {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match (&options.cert, &options.key) {
            (None, None) => builder.with_no_client_auth(),
            (None, Some(_)) => return Err(format!("{flag}key needs {flag}cert FILE")),
            (Some(cert), key) => {
                let chain = certificates(cert).map_err(|why| format!("{flag}cert {why}"))?;
                let key = key.as_ref().unwrap_or(cert);
                let config = builder.with_client_auth_cert(chain, private_key(key, flag)?);
                config.map_err(|error| {
                    let (cert, key) = (cert.display(), key.display());
                    format!("cannot use {flag}cert {cert} with {flag}key {key}: {error}")
                })?
            }
        };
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
    Arc::new(ring::default_provider())
}

fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    let name = ServerName::try_from(without_brackets(host).to_owned());
    name.map_err(|_| format!("{host:?} is not a valid host name or IP address"))
}

/// Verifies chains and names against the CA file, or else the system's CAs; `None` if it has none.
fn ca_verifier(
    options: &TlsOptions,
    flag: &str,
) -> Result<Option<Arc<WebPkiServerVerifier>>, String> {
    let mut roots = RootCertStore::empty();
    if let Some(path) = &options.cacert {
        let all = certificates(path).map_err(|why| format!("{flag}cacert {why}"))?;
        if roots.add_parsable_certificates(all).0 == 0 {
            return Err(format!("{flag}cacert {}: no valid CA certificate", path.display()));
        }
    } else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    // Fails only without roots.
    Ok(WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build().ok())
}

/// The certificates of a PEM file; at least one.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = Text::read(path).map_err(|error| format!("{}: {error}", path.display()))?.text;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| format!("{}: expected certificates in PEM format", path.display()))
}

fn private_key(path: &Path, flag: &str) -> Result<PrivateKeyDer<'static>, String> {
    let name = path.display();
    let text = Text::read(path).map_err(|error| format!("{flag}key {name}: {error}"))?.text;
    // The parser's own errors may quote the file.
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        format!("{name} has no unencrypted private key in PEM format: pass one with {flag}key FILE")
    })
}
