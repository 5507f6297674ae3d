//! A certificate authority for TLS between clients and nodes. It is separate from the cluster's,
//! which clients must never get, because the hash seed derives from it.

use super::node_file::{read_text, update};
use super::ports::{host, is_local};
use super::{CallResult, other};
use crate::cli::client::CallError;
use clap::Args;
use crabcache_common::clock;
use crabcache_common::security::PemFile;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;

/// The authority's private key, which `init` stores beside that of the cluster's authority.
pub(super) const TLS_CA_KEY: &str = "tls-ca.key";
/// The certificates with which clients verify the nodes: one, or two during a rotation.
pub(super) const TLS_CA_CERT: &str = "tls-ca.crt";
/// The [`Profile`], beside [`TLS_CA_KEY`]. Without this file, the defaults apply.
const PROFILE: &str = "tls.toml";
/// The certificate that a node presents to clients.
pub(in crate::cli) const SERVER_CERT: &str = "server.crt";
/// The private key of [`SERVER_CERT`].
pub(in crate::cli) const SERVER_KEY: &str = "server.key";

/// The common name of every cluster's authority.
const CA_NAME: &str = "CrabCache TLS CA";
/// By default, issued certificates are valid for as long as those between nodes.
const DAYS: u64 = 10 * 365;
/// The authority outlives the certificates of nodes that are added much later.
const CA_DAYS: u64 = 30 * 365;
/// The longest lifetime that macOS accepts is 825 days.
const DEMO_DAYS: u64 = 820;

/// What the certificates of all nodes have in common.
#[derive(Args, Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Profile {
    /// Lifetime of the certificates for clients, now and later; at first 3650. Safari and other
    /// programs that use Apple's verifier need 820 or less.
    #[arg(long = "tls-days", value_name = "DAYS")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=DAYS))]
    days: Option<u64>,
    /// Further names or addresses in every node's certificate, such as that of a load balancer,
    /// separated by commas.
    #[arg(long = "tls-names", value_name = "HOST", value_delimiter = ',', value_parser = host)]
    names: Vec<String>,
}

impl Profile {
    fn read(dir: &Path) -> Result<Profile, CallError> {
        let path = dir.join(PROFILE);
        if !path.exists() {
            return Ok(Profile::default());
        }
        let invalid = |reason: &str| other(format!("{}: {reason}", path.display()));
        let profile: Profile =
            toml::from_str(&read_text(&path)?).map_err(|error| invalid(error.message()))?;
        if profile.days.is_some_and(|days| !(1..=DAYS).contains(&days)) {
            return Err(invalid(&format!("days must be from 1 to {DAYS}")));
        }
        let names: Result<_, _> = profile.names.iter().map(|name| host(name)).collect();
        Ok(Profile { names: names.map_err(|reason| invalid(&reason))?, ..profile })
    }
}

/// An authority with its private key.
pub(in crate::cli) struct TlsCa {
    name: &'static str,
    key: KeyPair,
    /// The lifetime of the certificates that it issues.
    days: u64,
    /// The names that each node's certificate has besides its host.
    names: Vec<String>,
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
        Ok(TlsCa { name: "CrabCache demo CA", key: new_key()?, days: DEMO_DAYS, names: Vec::new() })
    }

    /// Loads the authority whose key is in `dir`, if there is one.
    pub(super) fn load(dir: &Path) -> Result<Option<TlsCa>, CallError> {
        TlsCa::from_key_file(dir, TLS_CA_KEY)
    }

    /// Like [`TlsCa::load`], for a key with another name.
    pub(super) fn from_key_file(dir: &Path, name: &str) -> Result<Option<TlsCa>, CallError> {
        let path = dir.join(name);
        if !path.exists() {
            return Ok(None);
        }
        let invalid = |_| other(format!("{}: not a valid private key", path.display()));
        let key = KeyPair::from_pem(&read_text(&path)?).map_err(invalid)?;
        Ok(Some(TlsCa::with_key(key).with(&Profile::read(dir)?)))
    }

    /// Applies the values that a profile has.
    pub(super) fn with(self, profile: &Profile) -> TlsCa {
        let names = if profile.names.is_empty() { self.names } else { profile.names.clone() };
        TlsCa { days: profile.days.unwrap_or(self.days), names, ..self }
    }

    /// Stores the profile for the certificates that are issued later.
    pub(super) fn save_profile(&self, dir: &Path) -> CallResult {
        let (days, names) = (self.days, toml::Value::from(self.names.clone()));
        update(&dir.join(PROFILE), &format!("days = {days}\nnames = {names}\n"))
    }

    /// The name is fixed, so the key is all that signing needs.
    fn with_key(key: KeyPair) -> TlsCa {
        TlsCa { name: CA_NAME, key, days: DAYS, names: Vec::new() }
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

    /// Issues a certificate for the node on this host.
    pub(super) fn node(&self, host: &str) -> Result<Issued, CallError> {
        let mut hosts = vec![host];
        hosts.extend(is_local(host).then_some("localhost"));
        hosts.extend(self.names.iter().map(String::as_str));
        self.server(&hosts)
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

/// The certificates in a file, as PEM without any other text.
pub(super) fn certificates_in(path: &Path) -> Result<String, CallError> {
    PemFile::read(path).and_then(|file| file.certificates_pem()).map_err(other)
}

/// Copies [`TLS_CA_CERT`] to a node with a generated certificate, which warns before it expires.
pub(super) fn copy_ca(from: &Path, node: &Path) -> CallResult {
    let path = from.join(TLS_CA_CERT);
    if path.exists() && has_generated_certificate(node)? {
        update(&node.join(TLS_CA_CERT), &certificates_in(&path)?)?;
    }
    Ok(())
}

/// Whether a directory has a [`SERVER_CERT`] that is not the operator's own. The issuer's name
/// decides, because its key may have been lost or replaced.
pub(super) fn has_generated_certificate(dir: &Path) -> Result<bool, CallError> {
    let path = dir.join(SERVER_CERT);
    if !path.exists() {
        return Ok(false);
    }
    let chain = PemFile::read(&path).and_then(|file| file.certificates()).map_err(other)?;
    Ok(chain.first().is_some_and(|leaf| memchr::memmem::find(leaf, CA_NAME.as_bytes()).is_some()))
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
