//! Explains failed connections and logins, and names the options that help. Pure.

use super::options::OptionNames;
use crabcache_common::security::CertificateDefect;
use rustls::{AlertDescription, CertificateError, Error};
use std::io;

/// A failure whose text already says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(in crate::cli) struct Explained(String);

impl Explained {
    pub(super) fn error(text: String) -> io::Error {
        io::Error::other(Explained(text))
    }

    /// Whether `error` is such a failure.
    pub(in crate::cli) fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Explained>())
    }
}

impl OptionNames {
    /// Explains an error of the TLS library.
    pub(super) fn tls_failure(self, error: &Error, has_certificate: bool) -> String {
        let flag = self.flag;
        match error {
            Error::InvalidCertificate(error) => self.bad_certificate(error),
            Error::InvalidMessage(_) => {
                format!("the server does not speak TLS on this port: {}", self.tls_off)
            }
            Error::AlertReceived(
                alert @ (AlertDescription::CertificateRequired
                | AlertDescription::BadCertificate
                | AlertDescription::UnknownCA
                | AlertDescription::CertificateExpired
                | AlertDescription::CertificateRevoked
                | AlertDescription::CertificateUnknown
                | AlertDescription::UnsupportedCertificate
                | AlertDescription::DecryptError
                | AlertDescription::AccessDenied),
            ) if has_certificate => format!(
                "the server refused the client certificate ({alert:?}): {flag}cert must be valid \
                 for clients, unexpired, and signed by a CA that the server trusts (tls.ca)"
            ),
            Error::AlertReceived(AlertDescription::CertificateRequired) => {
                format!("the server requires a client certificate: {}", self.pass_certificate())
            }
            Error::AlertReceived(AlertDescription::HandshakeFailure) => {
                let event = "the server refused the TLS handshake, as it does if its key is of a \
                             type that is not supported here, such as P-521 or Ed448";
                // TLS 1.2 servers send the same alert for a missing certificate.
                self.closed(event, has_certificate)
            }
            error => format!("TLS failed: {error}"),
        }
    }

    fn bad_certificate(self, error: &CertificateError) -> String {
        let flag = self.flag;
        if let Some(defect) = CertificateDefect::of(error) {
            let advice = match self.takes_certificate {
                true => format!("trust exactly this certificate with {flag}server-cert FILE"),
                false => "replace it".to_owned(),
            };
            return format!("the server's certificate {defect}: {advice}");
        }
        match error {
            CertificateError::ApplicationVerificationFailure if self.takes_certificate => {
                format!("the server's certificate is not in the file of {flag}server-cert")
            }
            // The second one comes from another CA with the same name.
            CertificateError::UnknownIssuer
            | CertificateError::BadSignature
            | CertificateError::ApplicationVerificationFailure => format!(
                "the server's certificate is signed by an unknown CA: pass that CA's certificate \
                 with {flag}cacert FILE"
            ),
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                format!(
                    "wrong host name: {error}. Connect to a name that the certificate lists, or \
                     pass one with {flag}sni NAME"
                )
            }
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => format!(
                "the server's certificate is not valid now ({error}): renew it, or check this \
                 machine's clock"
            ),
            error => format!("the server's certificate is invalid ({error})"),
        }
    }

    /// Explains a handshake that ended without a TLS error.
    pub(super) fn no_handshake(self, event: &str) -> String {
        format!(
            "{event}. The server may be stalled, or a proxy may have no working node. If this port \
             does not speak TLS, {}",
            self.tls_off
        )
    }

    /// Explains a TLS connection that ended before its first reply.
    pub(super) fn closed(self, event: &str, has_certificate: bool) -> String {
        match has_certificate {
            true => format!("{event}: its log shows whether it refused the client certificate"),
            false => {
                format!("{event}. If it requires a client certificate, {}", self.pass_certificate())
            }
        }
    }

    /// Explains a plain connection that got no RESP at all.
    pub(super) fn maybe_tls(self) -> String {
        let event = "the server closed the connection without a reply";
        format!("{event}. If this is a TLS port, {}", self.tls_on)
    }

    fn pass_certificate(self) -> String {
        match self.takes_certificate {
            true => format!("pass {0}cert FILE and {0}key FILE", self.flag),
            false => "check the port, since this command cannot present one".to_owned(),
        }
    }

    /// An error reply, followed by what to do if it is about the login or its permissions.
    pub(in crate::cli) fn explain(self, reply: &str) -> String {
        match self.login_advice(reply) {
            Some(advice) => format!("{}. {advice}", reply.trim_end_matches('.')),
            None => reply.to_owned(),
        }
    }

    /// What to do about an error reply, if it is about the login or its permissions.
    pub(in crate::cli) fn login_advice(self, reply: &str) -> Option<String> {
        let OptionNames { flag, password_flag, password_variable, .. } = self;
        let password = format!("{password_flag} FILE or {password_variable}");
        Some(match reply.split(' ').next()? {
            "NOAUTH" => format!(
                "Pass the token or password with {password}, and a user with {flag}user NAME"
            ),
            "WRONGPASS" => {
                format!(
                    "Check the user ({flag}user NAME) and the password (the URL, {password}). \
                     Without them, the user is `default` and the password is empty"
                )
            }
            "NOPERM" => format!(
                "Grant the permission with ACL SETUSER, or log in as another user with {flag}user \
                 NAME"
            ),
            _ => return None,
        })
    }
}

/// A reply to AUTH without the arguments, which servers quote if they lack the command.
pub(in crate::cli) fn without_auth_arguments(reply: String) -> String {
    match reply.starts_with("ERR unknown command") {
        true => "ERR unknown command 'AUTH'".to_owned(),
        false => reply,
    }
}

#[cfg(test)]
mod tests {
    use super::{OptionNames, without_auth_arguments};
    use rustls::{AlertDescription, CertificateError, Error};

    #[test]
    fn advice_names_the_options_of_its_side() {
        let alert = Error::AlertReceived;
        for (error, has_certificate, advice) in [
            (CertificateError::UnknownIssuer.into(), false, "--from-cacert FILE"),
            (CertificateError::NotValidForName.into(), false, "--from-sni NAME"),
            (CertificateError::Expired.into(), false, "renew it"),
            (alert(AlertDescription::CertificateRequired), false, "--from-key FILE"),
            (alert(AlertDescription::HandshakeFailure), false, "--from-cert FILE"),
            (alert(AlertDescription::UnknownCA), true, "refused the client certificate"),
        ] {
            let text = OptionNames::SOURCE.tls_failure(&error, has_certificate);
            assert!(text.contains(advice), "{text}");
        }
        for text in [OptionNames::HTTP.closed("closed", false), OptionNames::DEMO.maybe_tls()] {
            assert!(!text.contains("--"), "{text}");
        }
        let text = OptionNames::USUAL.explain("NOAUTH Authentication required.");
        assert!(text.contains("required. Pass the token or password with --token-file"), "{text}");
        assert!(OptionNames::SOURCE.explain("NOPERM no").ends_with("--from-user NAME"));
        assert_eq!(OptionNames::USUAL.explain("ERR other."), "ERR other.");
    }

    #[test]
    fn quoted_password_is_removed() {
        let reply = "ERR unknown command 'AUTH', with args beginning with: 'secret'";
        assert_eq!(without_auth_arguments(reply.into()), "ERR unknown command 'AUTH'");
    }
}
