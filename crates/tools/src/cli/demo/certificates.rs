//! The throw-away certificates of `demo --tls`.

use crate::cli::client::CallError;
use crate::cli::cluster::node_file::{NewNode, failed};
use crate::cli::cluster::tls_ca::{SERVER_CERT, SERVER_KEY, TlsCa};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The CA that signed the other two certificates. Its key is not stored.
pub(super) const CA_CERT: &str = "demo-ca.crt";
pub(super) const CLIENT_CERT: &str = "client.crt";
pub(super) const CLIENT_KEY: &str = "client.key";

/// Where the demo in `dir` has its certificates for clients.
pub(super) fn directory(dir: &Path) -> PathBuf {
    std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()).join("tls")
}

/// Lets a node of the demo in `dir` use these certificates.
pub(super) fn configure(node: &mut NewNode, dir: &Path) {
    for (name, file) in [("tls.cert", SERVER_CERT), ("tls.key", SERVER_KEY), ("tls.ca", CA_CERT)] {
        node.set(name, directory(dir).join(file).display());
    }
    node.set("tls.clients", "optional");
}

/// Creates all files, unless an earlier demo has.
pub(super) fn create(dir: &Path) -> Result<(), CallError> {
    let dir = directory(dir);
    let names = [SERVER_KEY, SERVER_CERT, CLIENT_KEY, CLIENT_CERT, CA_CERT];
    if dir.join(CA_CERT).exists() {
        return Ok(());
    }
    let ca = TlsCa::for_demo()?;
    let (server, client) = (ca.server(&["localhost", "127.0.0.1"])?, ca.client("demo")?);
    let texts = [server.key, server.cert, client.key, client.cert, ca.certificate()?];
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
