//! Chooses the cryptography behind all TLS and QUIC connections.
//! `docs/internals/interfaces.md` has the reasons.

use rustls::CipherSuite;
use rustls::crypto::CryptoProvider;

/// AES-128 is the fastest cipher.
const PREFERRED: [CipherSuite; 3] = [
    CipherSuite::TLS13_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
];

/// The provider with its default cipher suites. Always pass it explicitly: the default of the
/// process depends on which other crates are linked.
pub fn crypto_provider() -> CryptoProvider {
    #[allow(deprecated, reason = "newer versions prefer aws-lc-rs, but we keep ring")]
    rustls::crypto::ring::default_provider()
}

/// The provider with the fastest cipher suites first.
pub(super) fn fastest_first() -> CryptoProvider {
    let mut provider = crypto_provider();
    provider.cipher_suites.sort_by_key(|suite| !PREFERRED.contains(&suite.suite()));
    provider
}
