//! TLS for clients: loads the files of section `tls`, and replaces the configuration when they
//! change. Connections keep the one with which they began.

use super::pem::{PemFile, invalid};
use super::provider::fastest_first;
use super::token::digest;
use super::{SecurityError, issuer, x509};
use crate::clock;
use crate::config::{CertificateUsers, ClientCertificates, Tls};
use arc_swap::ArcSwap;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{RootCertStore, ServerConfig};
use std::sync::Arc;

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
    issuer_expiry: Option<u64>,
}

/// The contents of the files.
struct Texts {
    cert: PemFile,
    key: PemFile,
    /// `None` if clients are not asked for certificates.
    ca: Option<PemFile>,
    issuers: Vec<CertificateDer<'static>>,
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

    /// When the CA that has signed the node's certificate expires, if its file is beside that.
    pub fn issuer_expiry(&self) -> Option<u64> {
        self.current.load().issuer_expiry
    }

    /// The names in a client's verified certificate that can select a user, as `tls.users` says.
    pub fn user_names(&self, certificate: &CertificateDer<'_>) -> Vec<String> {
        match self.settings.users {
            CertificateUsers::Off => Vec::new(),
            CertificateUsers::CommonName => {
                x509::last_common_name(certificate).map(as_rule_word).into_iter().collect()
            }
            CertificateUsers::Uri => x509::uris(certificate),
        }
    }
}

/// A common name as a `cert:` rule writes it. Rules cannot contain spaces, so those become `%20`.
/// Nothing else is escaped, so that a name without spaces is always written as it is.
fn as_rule_word(name: &str) -> String {
    name.replace(' ', "%20")
}

impl Texts {
    fn read(settings: &Tls) -> Result<Texts, SecurityError> {
        let verifies = settings.clients != ClientCertificates::None;
        Ok(Texts {
            cert: PemFile::read(&settings.cert)?,
            key: PemFile::read(&settings.key)?,
            ca: verifies.then(|| PemFile::read(&settings.ca)).transpose()?,
            issuers: issuer::candidates(&settings.cert),
        })
    }

    fn digest(&self) -> [u8; 32] {
        let ca = self.ca.as_ref().map_or("", PemFile::text);
        let texts = [self.cert.text(), "\0", self.key.text(), "\0", ca].map(str::as_bytes);
        digest(&Vec::from_iter(texts.into_iter().chain(self.issuers.iter().map(|it| &it[..]))))
    }
}

impl Loaded {
    fn new(settings: &Tls, texts: &Texts) -> Result<Loaded, SecurityError> {
        let provider = Arc::new(fastest_first());
        let chain = texts.cert.certificates()?;
        let validity = x509::validity(&chain[0]);
        let validity = validity.ok_or_else(|| invalid(&settings.cert, "invalid certificate"))?;
        if validity.not_after < now_seconds() {
            return Err(invalid(&settings.cert, "the certificate has expired"));
        }
        let expiry = x509::first_expiry(&chain).unwrap_or(validity.not_after);
        let issuer_expiry = issuer::expiry(&chain, &texts.issuers, &provider, expiry);
        let key = Arc::new(texts.cert.with_key(&texts.key, &provider)?);
        let (verifier, ca_expiry) = verifier(settings, texts.ca.as_ref(), &provider)?;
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
            issuer_expiry,
        })
    }
}

/// The verifier of client certificates, and when its first authority expires.
fn verifier(
    settings: &Tls,
    ca: Option<&PemFile>,
    provider: &Arc<CryptoProvider>,
) -> Result<(Arc<dyn ClientCertVerifier>, Option<u64>), SecurityError> {
    let Some(ca) = ca else { return Ok((WebPkiClientVerifier::no_client_auth(), None)) };
    let authorities = ca.certificates()?;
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

#[cfg(test)]
mod tests {
    #[test]
    fn spaces_in_common_names_are_escaped() {
        let words = ["app", "50%", "a b", "a%20b", "5% off"].map(super::as_rule_word);
        assert_eq!(words, ["app", "50%", "a%20b", "a%20b", "5%%20off"]);
    }
}
