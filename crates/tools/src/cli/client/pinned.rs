//! Decides which server certificates the command line accepts: those that it was given, for
//! `--server-cert` and `healthcheck`, and those that a CA has signed.

use crabcache_common::security::{CertificateDefect, crypto_provider, is_signed_by, public_key};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use std::sync::Arc;

/// A server must prove that it has the key of its certificate, also of the pinned one.
#[derive(Debug)]
pub(super) struct PinnedVerifier {
    pinned: Vec<CertificateDer<'static>>,
    /// Verifies any other certificate; `None` if no CA is trusted.
    others: Option<Authorities>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// The trusted CAs.
#[derive(Debug)]
pub(super) struct Authorities {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) verifier: Arc<WebPkiServerVerifier>,
}

impl PinnedVerifier {
    pub(super) fn new(
        pinned: Vec<CertificateDer<'static>>,
        others: Option<Authorities>,
    ) -> PinnedVerifier {
        let algorithms = crypto_provider().signature_verification_algorithms;
        PinnedVerifier { pinned, others, algorithms }
    }
}

/// The library's own checks of signatures need a version 3 certificate, so those of a pinned one
/// are checked with its bare key.
impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.contains(cert) {
            return Ok(ServerCertVerified::assertion());
        }
        let others =
            self.others.as_ref().ok_or(CertificateError::ApplicationVerificationFailure)?;
        match others.verifier.verify_server_cert(cert, intermediates, name, ocsp, now) {
            // `openssl req -x509` marks a self-signed certificate as a CA. The library has checked
            // the dates before it objects to that.
            Err(Error::InvalidCertificate(error))
                if CertificateDefect::of(&error) == Some(CertificateDefect::IsAuthority)
                    && others.certificates.contains(cert) =>
            {
                verify_server_name(&cert.try_into()?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.pinned.contains(cert) {
            return match is_signed_by(cert, message, signed, &self.algorithms) {
                true => Ok(HandshakeSignatureValid::assertion()),
                false => Err(CertificateError::BadSignature.into()),
            };
        }
        crypto::verify_tls12_signature(message, cert, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.pinned.contains(cert) {
            let key = public_key(cert).ok_or(CertificateError::BadEncoding)?;
            return crypto::verify_tls13_signature_with_raw_key(
                message,
                &key,
                signed,
                &self.algorithms,
            );
        }
        crypto::verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
