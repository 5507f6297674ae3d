//! The throw-away certificates of `demo --tls`. They have a CA of their own, because clients must
//! never get the cluster's: the hash seed derives from it.

use crate::cli::client::CallError;
use crate::cli::cluster::node_file::{TlsSettings, failed};
use crate::clock;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The CA that signed the other two certificates. Its key is not stored.
pub(super) const CA_CERT: &str = "demo-ca.crt";
pub(super) const CLIENT_CERT: &str = "client.crt";
pub(super) const CLIENT_KEY: &str = "client.key";
const SERVER_CERT: &str = "server.crt";
const SERVER_KEY: &str = "server.key";

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The longest lifetime that macOS accepts is 825 days.
const LIFETIME: Duration = Duration::from_secs(820 * 24 * 3600);

/// Where the demo in `dir` has its certificates for clients.
pub(super) fn directory(dir: &Path) -> PathBuf {
    std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()).join("tls")
}

/// Section `tls` of the demo's nodes.
pub(super) fn settings(dir: &Path) -> TlsSettings {
    let file = |name| directory(dir).join(name).display().to_string();
    vec![
        ("cert", file(SERVER_CERT)),
        ("key", file(SERVER_KEY)),
        ("ca", file(CA_CERT)),
        ("clients", "optional".to_owned()),
    ]
}

/// Creates all files, unless an earlier demo has.
pub(super) fn create(dir: &Path) -> Result<(), CallError> {
    let dir = directory(dir);
    let names = [SERVER_KEY, SERVER_CERT, CLIENT_KEY, CLIENT_CERT, CA_CERT];
    if dir.join(CA_CERT).exists() {
        return Ok(());
    }
    let texts =
        generate().map_err(|e| CallError::Other(format!("cannot create a certificate: {e}")))?;
    fs::create_dir_all(&dir).map_err(|error| failed(&dir, &error))?;
    // The CA comes last and shows that the set is complete. The directory may be the user's, so
    // nothing is overwritten.
    for (name, text) in names.into_iter().zip(texts) {
        let path = dir.join(name);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
        written.map_err(|error| {
            let (failure, dir) = (failed(&path, &error), dir.display());
            CallError::Other(format!("{failure}. Move {dir} away, or choose another --dir"))
        })?;
    }
    Ok(())
}

/// Key and certificate of the server, those of the client, and the CA's certificate, as PEM.
fn generate() -> Result<[String; 5], rcgen::Error> {
    let ca_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut ca = params("CrabCache demo CA", &[])?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let issuer = Issuer::from_params(&ca, &ca_key);
    let issue = |name, hosts: &[&str], purpose| -> Result<(String, String), rcgen::Error> {
        let (key, mut params) =
            (KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?, params(name, hosts)?);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![purpose];
        // Python's strict verification requires it.
        params.use_authority_key_identifier_extension = true;
        Ok((key.serialize_pem(), params.signed_by(&key, &issuer)?.pem()))
    };
    let hosts = ["localhost", "127.0.0.1"];
    let server = issue("localhost", &hosts, ExtendedKeyUsagePurpose::ServerAuth)?;
    let client = issue("demo", &[], ExtendedKeyUsagePurpose::ClientAuth)?;
    Ok([server.0, server.1, client.0, client.1, ca.self_signed(&ca_key)?.pem()])
}

fn params(name: &str, hosts: &[&str]) -> Result<CertificateParams, rcgen::Error> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(clock::now().0);
    (params.not_before, params.not_after) = (now - DAY, now + LIFETIME);
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::{CA_CERT, SERVER_KEY, create, directory};
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn files_are_private_and_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        create(dir.path()).unwrap();
        let path = directory(dir.path()).join(SERVER_KEY);
        let key = fs::read(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        create(dir.path()).unwrap();
        fs::remove_file(directory(dir.path()).join(CA_CERT)).unwrap();
        assert!(create(dir.path()).unwrap_err().to_string().contains("choose another --dir"));
        assert_eq!(fs::read(&path).unwrap(), key);
    }
}
