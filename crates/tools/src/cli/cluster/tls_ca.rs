//! A certificate authority for TLS between clients and nodes. It is separate from the cluster's,
//! which clients must never get, because the hash seed derives from it.

use crate::cli::client::CallError;
use crate::clock;
use crate::config::Text;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use std::path::Path;
use std::time::Duration;

/// The authority's private key, which `init` stores beside that of the cluster's authority.
pub(super) const TLS_CA_KEY: &str = "tls-ca.key";
/// The certificate that a node presents to clients.
pub(in crate::cli) const SERVER_CERT: &str = "server.crt";
/// The private key of [`SERVER_CERT`].
pub(in crate::cli) const SERVER_KEY: &str = "server.key";

/// Issued certificates are valid for as long as those between nodes.
const DAYS: u64 = 10 * 365;
/// The authority outlives the certificates of nodes that are added much later.
const CA_DAYS: u64 = 30 * 365;
/// The longest lifetime that macOS accepts is 825 days.
const DEMO_DAYS: u64 = 820;

/// An authority with its private key.
pub(in crate::cli) struct TlsCa {
    name: &'static str,
    key: KeyPair,
    /// The lifetime of the certificates that it issues.
    days: u64,
}

/// A certificate and its private key, as PEM.
pub(in crate::cli) struct Issued {
    pub(in crate::cli) cert: String,
    pub(in crate::cli) key: String,
}

impl TlsCa {
    /// Creates the authority of a new cluster.
    pub(super) fn new() -> Result<TlsCa, CallError> {
        Ok(TlsCa::with_key(new_key()?))
    }

    /// Creates an authority for throw-away certificates.
    pub(in crate::cli) fn for_demo() -> Result<TlsCa, CallError> {
        Ok(TlsCa { name: "CrabCache demo CA", key: new_key()?, days: DEMO_DAYS })
    }

    /// Loads the authority whose key is in `dir`, if there is one.
    pub(super) fn load(dir: &Path) -> Result<Option<TlsCa>, CallError> {
        let path = dir.join(TLS_CA_KEY);
        if !path.exists() {
            return Ok(None);
        }
        let invalid = |why: String| CallError::Other(format!("{}: {why}", path.display()));
        let pem = Text::read(&path).map_err(|error| invalid(error.to_string()))?;
        let key = KeyPair::from_pem(&pem.text).ok();
        Ok(Some(TlsCa::with_key(key.ok_or_else(|| invalid("not a valid private key".into()))?)))
    }

    /// The name is fixed, so the key is all that signing needs.
    fn with_key(key: KeyPair) -> TlsCa {
        TlsCa { name: "CrabCache TLS CA", key, days: DAYS }
    }

    /// The authority's private key, as PEM.
    pub(super) fn key(&self) -> String {
        self.key.serialize_pem()
    }

    /// The certificate that clients trust, as PEM.
    pub(in crate::cli) fn certificate(&self) -> Result<String, CallError> {
        Ok(self.own_params()?.self_signed(&self.key).map_err(failed)?.pem())
    }

    /// Issues a certificate for a server with these names or addresses.
    pub(in crate::cli) fn server(&self, hosts: &[&str]) -> Result<Issued, CallError> {
        self.issue("CrabCache server", hosts, ExtendedKeyUsagePurpose::ServerAuth)
    }

    /// Issues a certificate for a client with this common name.
    pub(in crate::cli) fn client(&self, name: &str) -> Result<Issued, CallError> {
        self.issue(name, &[], ExtendedKeyUsagePurpose::ClientAuth)
    }

    fn issue(
        &self,
        name: &str,
        hosts: &[&str],
        purpose: ExtendedKeyUsagePurpose,
    ) -> Result<Issued, CallError> {
        let (key, own, mut params) =
            (new_key()?, self.own_params()?, params(name, hosts, self.days)?);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![purpose];
        // Python's strict verification requires it.
        params.use_authority_key_identifier_extension = true;
        let cert = params.signed_by(&key, &Issuer::from_params(&own, &self.key));
        Ok(Issued { cert: cert.map_err(failed)?.pem(), key: key.serialize_pem() })
    }

    fn own_params(&self) -> Result<CertificateParams, CallError> {
        let mut params = params(self.name, &[], CA_DAYS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(params)
    }
}

fn new_key() -> Result<KeyPair, CallError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn params(name: &str, hosts: &[&str], days: u64) -> Result<CertificateParams, CallError> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(clock::now().0);
    let of_days = |days: u64| Duration::from_secs(days * 24 * 3600);
    // The clocks of clients may be behind.
    (params.not_before, params.not_after) = (now - of_days(1), now + of_days(days));
    Ok(params)
}

fn failed(error: rcgen::Error) -> CallError {
    CallError::Other(format!("cannot create a certificate: {error}"))
}
