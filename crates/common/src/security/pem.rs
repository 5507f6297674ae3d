//! Reads certificates and private keys from PEM files, for nodes and for the command line. Errors
//! name the file and the line, and never quote a key.
//!
//! The TLS library's reader skips a section without an error unless it starts in the first column,
//! which would drop a certificate from a chain that was indented or joined with `cat`.

use super::{SecurityError, x509};
use crate::config::text;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// The first byte of every DER file: the tag of a sequence.
const DER_START: u8 = 0x30;

const BINARY: &str = "this is a binary file, but PEM is needed: convert DER with `openssl x509 \
    -inform DER` or `openssl pkey -inform DER`, and PKCS#12 with `openssl pkcs12 -nodes`";
const ENCRYPTED: &str = "the private key is encrypted; remove the passphrase with `openssl pkey`";
const UNSUPPORTED_KEY: &str = "unsupported private key; use ECDSA with the named curve P-256 or \
    P-384, Ed25519, or RSA with 2048 to 4096 bits. An ECDSA key file must include the public key";

/// The content of a PEM file.
pub struct PemFile {
    path: PathBuf,
    text: Zeroizing<String>,
}

/// What lies between a BEGIN marker and its END marker.
struct Section<'a> {
    /// The line of the BEGIN marker, counted from 1.
    line: usize,
    label: &'a str,
    body: Vec<&'a str>,
}

impl PemFile {
    /// Reads a file, in any encoding that [`text::read`] accepts.
    pub fn read(path: &Path) -> Result<PemFile, SecurityError> {
        let bytes = std::fs::read(path).map_err(|error| invalid(path, error))?;
        PemFile::decode(path, &Zeroizing::new(bytes))
    }

    fn decode(path: &Path, bytes: &[u8]) -> Result<PemFile, SecurityError> {
        let has_section = || bytes.windows(BEGIN.len()).any(|it| it == BEGIN.as_bytes());
        let text = Zeroizing::new(match text::to_string(bytes) {
            Ok(decoded) => decoded,
            // The text around the sections may have any encoding.
            Err(_) if has_section() => String::from_utf8_lossy(bytes).into_owned(),
            Err(_) if bytes.first() == Some(&DER_START) => return Err(invalid(path, BINARY)),
            Err(error) => return Err(invalid(path, error)),
        });
        Ok(PemFile { path: path.to_owned(), text })
    }

    /// The decoded content.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// The certificates in the file's order; at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
        let mut found = Vec::new();
        for section in self.sections()? {
            let convert = |command| {
                let reason = format!("{} is not supported: convert it with", section.label);
                self.invalid_at(section.line, format!("{reason} `openssl {command}`"))
            };
            match section.label {
                "CERTIFICATE" => {
                    let der = section.decode().filter(|der: &CertificateDer| x509::is_whole(der));
                    let damaged = || self.invalid_at(section.line, "the certificate is damaged");
                    found.push(der.ok_or_else(damaged)?);
                }
                "PKCS7" => return Err(convert("pkcs7 -print_certs")),
                "TRUSTED CERTIFICATE" => return Err(convert("x509")),
                _ => {}
            }
        }
        let none = "no certificate in PEM format (BEGIN CERTIFICATE) found";
        if found.is_empty() { Err(invalid(&self.path, none)) } else { Ok(found) }
    }

    /// The certificates as PEM that any program can read, without the rest of the file.
    pub fn certificates_pem(&self) -> Result<String, SecurityError> {
        self.certificates()?;
        let sections = self.sections()?;
        Ok(sections.iter().filter(|it| it.label == "CERTIFICATE").map(Section::pem).collect())
    }

    /// The first private key: PKCS#8, PKCS#1 or SEC1.
    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, SecurityError> {
        let sections = self.sections()?;
        let Some(key) = sections.iter().find(|it| it.label.ends_with("PRIVATE KEY")) else {
            let none = "no private key in PEM format (BEGIN PRIVATE KEY) found";
            return Err(invalid(&self.path, none));
        };
        let has_cipher = key.body.iter().any(|line| line.contains("Proc-Type:"));
        let reason = match key.label {
            label if has_cipher || label.starts_with("ENCRYPTED") => ENCRYPTED,
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => match key.decode() {
                Some(der) => return Ok(der),
                None => "the private key is damaged",
            },
            _ => "the private key is not in the format PKCS#8, PKCS#1 or SEC1",
        };
        Err(self.invalid_at(key.line, reason))
    }

    /// The chain in this file with the key in `key`, which must belong to the first certificate.
    pub fn with_key(
        &self,
        key: &PemFile,
        provider: &CryptoProvider,
    ) -> Result<CertifiedKey, SecurityError> {
        let chain = self.certificates()?;
        let signer = provider.key_provider.load_private_key(key.private_key()?);
        let signer = signer.map_err(|_| invalid(&key.path, UNSUPPORTED_KEY))?;
        // The library's own comparison refuses version 1 certificates, which most peers accept.
        match chain.iter().position(|der| x509::public_key(der) == signer.public_key()) {
            Some(0) => Ok(CertifiedKey::new(chain, signer)),
            Some(at) => {
                let reason =
                    "the chain is in the wrong order: the private key belongs to certificate";
                Err(invalid(&self.path, format!("{reason} {}, which must be first", at + 1)))
            }
            None => {
                let reason = "the private key does not match the first certificate in";
                Err(invalid(&key.path, format!("{reason} {}", self.path.display())))
            }
        }
    }

    /// All sections. Other text is ignored, and so is a section whose lines are commented out.
    fn sections(&self) -> Result<Vec<Section<'_>>, SecurityError> {
        let (mut all, mut open) = (Vec::new(), None::<Section<'_>>);
        let lines = self.text.lines().flat_map(|line| line.split('\r'));
        for (line, mut rest) in (1..).zip(lines) {
            loop {
                rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
                let Some(mut section) = open.take() else {
                    if rest.starts_with(END) {
                        return Err(self.invalid_at(line, "an END line without its BEGIN line"));
                    }
                    let begin = rest.strip_prefix(BEGIN).and_then(|it| it.split_once(DASHES));
                    let Some((label, after)) = begin else { break };
                    (open, rest) = (Some(Section { line, label, body: Vec::new() }), after);
                    continue;
                };
                let (body, marker) = rest.split_at(rest.find(DASHES).unwrap_or(rest.len()));
                section.body.push(body);
                if marker.is_empty() {
                    open = Some(section);
                    break;
                }
                let end = marker.strip_prefix(&format!("{END}{}{DASHES}", section.label));
                rest = end.ok_or_else(|| self.incomplete(&section))?;
                all.push(section);
            }
        }
        open.map_or(Ok(all), |section| Err(self.incomplete(&section)))
    }

    fn incomplete(&self, section: &Section<'_>) -> SecurityError {
        self.invalid_at(section.line, "a PEM section is incomplete: it has no matching END line")
    }

    fn invalid_at(&self, line: usize, reason: impl Display) -> SecurityError {
        invalid(&self.path, format!("line {line}: {reason}"))
    }
}

impl Section<'_> {
    /// The section without indentation and empty lines.
    fn pem(&self) -> String {
        let label = self.label;
        let (begin, end) = (format!("{BEGIN}{label}{DASHES}"), format!("{END}{label}{DASHES}\n"));
        let body = self.body.iter().flat_map(|line| line.split_whitespace());
        let lines: Vec<&str> = [&*begin].into_iter().chain(body).chain([&*end]).collect();
        lines.join("\n")
    }

    /// Decodes the body. The library's error is dropped, because it could quote a key.
    fn decode<T: PemObject>(&self) -> Option<T> {
        T::from_pem_slice(Zeroizing::new(self.pem()).as_bytes()).ok()
    }
}

/// An error about the file at `path`.
pub(super) fn invalid(path: &Path, reason: impl Display) -> SecurityError {
    SecurityError::File { path: path.to_owned(), reason: reason.to_string() }
}

#[cfg(test)]
mod tests {
    use super::PemFile;
    use crate::security::crypto_provider;
    use rcgen::{CertifiedKey, generate_simple_self_signed};

    /// A certificate and its key.
    fn pair() -> (String, String) {
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed([]).expect("a pair");
        (cert.pem(), signing_key.serialize_pem())
    }

    /// The length of the chain in a file that also has the key, or the error.
    fn load(bytes: impl AsRef<[u8]>) -> Result<usize, String> {
        let file = PemFile::decode("a.pem".as_ref(), bytes.as_ref());
        let loaded = file.and_then(|file| file.with_key(&file, &crypto_provider()));
        loaded.map(|loaded| loaded.cert.len()).map_err(|error| error.to_string())
    }

    fn prefixed(prefix: &str, text: &str) -> String {
        text.lines().flat_map(|line| [prefix, line, "\n"]).collect()
    }

    #[test]
    fn no_certificate_is_lost_to_the_layout() {
        let ((leaf, key), (issuer, _)) = (pair(), pair());
        let all = format!("{key}{leaf}{issuer}");
        for text in [
            all.replace('\n', "\r\n"),
            all.replace('\n', "\r"),
            all.replace('\n', " "),
            [&key, &leaf, &issuer].map(|part| part.trim_end()).concat(),
            format!("\u{feff}{leaf}\u{feff}{issuer}\u{feff}{key}"),
            format!("{key}{leaf}{}", prefixed("    ", &issuer)),
            format!("Bag Attributes\n    localKeyID: 01\n{leaf}# issuer\n{issuer}{key}"),
            format!("{all}{}", prefixed("# ", &issuer)),
        ] {
            assert_eq!(load(&text), Ok(2), "{text}");
        }
        assert_eq!(load([b"friendlyName: K\xf6ln\n", all.as_bytes()].concat()), Ok(2));
        let wide = format!("\u{feff}{all}");
        assert_eq!(load(wide.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()), Ok(2));
    }

    #[test]
    fn errors_have_the_line_and_the_reason() {
        let ((leaf, key), (issuer, _)) = (pair(), pair());
        let second = leaf.lines().count() + 1;
        let without = |line| issuer.replace(&format!("{line}\n"), "");
        let relabeled = |label| issuer.replace("CERTIFICATE", label);
        let with_cipher = key.replacen("-\n", "-\nProc-Type: 4,ENCRYPTED\n\n", 1);
        for (part, reason) in [
            (without(issuer.lines().nth(3).unwrap()), "the certificate is damaged"),
            (issuer.replace('\n', "\\n"), "the certificate is damaged"),
            (without(issuer.lines().last().unwrap()), "a PEM section is incomplete"),
            ("-----END CERTIFICATE-----".into(), "an END line without"),
            (relabeled("PKCS7"), "PKCS7 is not supported"),
            (relabeled("TRUSTED CERTIFICATE"), "TRUSTED CERTIFICATE is not supported"),
            (relabeled("ENCRYPTED PRIVATE KEY"), "the private key is encrypted"),
            (with_cipher, "the private key is encrypted"),
            (relabeled("OPENSSH PRIVATE KEY"), "the private key is not in the format"),
            (key.replacen("-\n", "-\n?", 1), "the private key is damaged"),
        ] {
            let error = load(format!("{leaf}{part}\n{key}")).unwrap_err();
            assert!(error.starts_with(&format!("a.pem: line {second}: {reason}")), "{error}");
        }
        let error = load(format!("{issuer}{leaf}{key}")).unwrap_err();
        assert!(error.ends_with("belongs to certificate 2, which must be first"), "{error}");
        assert!(load(b"\x30\x82\x01\x00").unwrap_err().contains("convert DER"));
    }
}
