//! Finds the CA that has signed the certificate for clients, to warn before that CA expires. The
//! node does not need the CA, so no setting names it and a missing or invalid file is no error.

use super::pem::PemFile;
use super::x509;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor as verify;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use std::path::Path;
use std::time::Duration;

/// The names that `cluster init` and Kubernetes Secrets give to the CA beside a certificate.
const NAMES: [&str; 2] = ["tls-ca.crt", "ca.crt"];

/// The certificates beside `cert` that may have signed it.
pub(super) fn candidates(cert: &Path) -> Vec<CertificateDer<'static>> {
    let read = |name| PemFile::read(&cert.with_file_name(name)).ok()?.certificates().ok();
    NAMES.into_iter().filter_map(read).flatten().collect()
}

/// When the last of the candidates expires that verify a chain at the time `at`. Both are in
/// seconds since the Unix epoch. Names cannot decide this, because a CA's successor has the same.
pub(super) fn expiry(
    chain: &[CertificateDer<'_>],
    candidates: &[CertificateDer<'static>],
    provider: &CryptoProvider,
    at: u64,
) -> Option<u64> {
    let (leaf, intermediates) = chain.split_first()?;
    let leaf = ParsedCertificate::try_from(leaf).ok()?;
    let at = UnixTime::since_unix_epoch(Duration::from_secs(at));
    let algorithms = provider.signature_verification_algorithms.all;
    let expiry_if_issuer = |candidate: &CertificateDer<'static>| {
        let mut roots = RootCertStore::empty();
        roots.add(candidate.clone()).ok()?;
        verify(&leaf, &roots, intermediates, at, algorithms).ok()?;
        Some(x509::validity(candidate)?.not_after)
    };
    candidates.iter().filter_map(expiry_if_issuer).max()
}
