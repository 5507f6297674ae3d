//! Home-made certificates that OpenSSL accepts and the TLS library does not: why they are refused,
//! and how to check a signature of one that is trusted explicitly.

use super::x509::public_key;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::{CertificateError, DigitallySignedStruct};
use webpki::RawPublicKeyEntity;

/// Why a certificate cannot be verified against any CA. The text follows "the certificate".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateDefect {
    /// The default of `openssl req -x509`.
    #[error("is marked as a CA (CA:TRUE)")]
    IsAuthority,
    /// What OpenSSL 3.0 writes if it is given no extensions.
    #[error("has X.509 version 1 instead of 3")]
    OldVersion,
    /// It has at most a common name.
    #[error("has no subjectAltName")]
    NoNames,
    /// The provider lacks the algorithm of its issuer's signature.
    #[error("is signed with an unsupported algorithm, such as SHA-1, or ECDSA with SHA-512")]
    Signature,
}

impl CertificateDefect {
    /// The defect that has caused an error, if any.
    pub fn of(error: &CertificateError) -> Option<CertificateDefect> {
        match error {
            CertificateError::Other(other) => match other.0.downcast_ref()? {
                webpki::Error::CaUsedAsEndEntity => Some(CertificateDefect::IsAuthority),
                webpki::Error::UnsupportedCertVersion => Some(CertificateDefect::OldVersion),
                _ => None,
            },
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                Some(CertificateDefect::NoNames)
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Some(CertificateDefect::Signature)
            }
            _ => None,
        }
    }
}

/// Whether a TLS 1.2 handshake was signed with the key of a certificate of any X.509 version.
pub fn is_signed_by(
    certificate: &[u8],
    message: &[u8],
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let Some(key) = public_key(certificate) else { return false };
    let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
    let schemes = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut candidates = schemes.flat_map(|(_, algorithms)| *algorithms);
    candidates.any(|it| key.verify_signature(*it, message, signed.signature()).is_ok())
}
