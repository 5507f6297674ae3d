//! Certificates for TLS clients and servers, and clients that use them.

use crate::{PATIENCE, resp};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
};
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;

fn provider() -> rustls::crypto::CryptoProvider {
    #[allow(deprecated, reason = "the server uses ring too")]
    rustls::crypto::ring::default_provider()
}

/// An authority with a directory of files: `ca.crt`, and `NAME.crt` and `NAME.key` for `server`,
/// `app` and whatever else is issued.
pub struct Pki {
    dir: tempfile::TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Pki {
    /// Creates the authority and the files.
    #[allow(clippy::new_without_default, reason = "it writes files")]
    pub fn new() -> Pki {
        let _ = provider().install_default();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Test CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("a certificate");
        let pki = Pki { dir: tempfile::tempdir().expect("a directory"), issuer };
        pki.write("ca.crt", pki.issuer.pem());
        pki.issue("server", 2090);
        pki.issue("app", 2090);
        pki
    }

    /// Issues a certificate for loopback with this common name, valid until the year begins.
    pub fn issue(&self, name: &str, year: i32) {
        let names = ["localhost", "127.0.0.1"].map(String::from);
        let mut params = CertificateParams::new(names).expect("valid names");
        params.distinguished_name.push(DnType::CommonName, name);
        let uri = format!("spiffe://test/{name}").try_into().expect("a URI");
        params.subject_alt_names.push(SanType::URI(uri));
        params.use_authority_key_identifier_extension = true;
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        self.write(&format!("{name}.key"), key.serialize_pem());
        self.write(&format!("{name}.crt"), certificate.pem());
    }

    /// The path of a file.
    pub fn path(&self, file: &str) -> String {
        self.dir.path().join(file).display().to_string()
    }

    /// The content of a file.
    pub fn read(&self, file: &str) -> Vec<u8> {
        fs::read(self.path(file)).expect("a file")
    }

    /// Replaces a file.
    pub fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(file), content).expect("a writable file");
    }

    /// The settings that name the files.
    pub fn settings(&self) -> Vec<String> {
        let files = [("cert", "server.crt"), ("key", "server.key"), ("ca", "ca.crt")];
        files.iter().map(|(key, file)| format!("tls.{key}={}", self.path(file))).collect()
    }

    /// A configuration that trusts this authority, and presents the named certificate of `owner`.
    pub fn config(
        &self,
        version: &'static SupportedProtocolVersion,
        identity: Option<(&Pki, &str)>,
    ) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone()).expect("an authority");
        let builder = ClientConfig::builder_with_provider(Arc::new(provider()));
        let builder = builder.with_protocol_versions(&[version]).expect("a supported version");
        let builder = builder.with_root_certificates(roots);
        let Some((owner, name)) = identity else { return Arc::new(builder.with_no_client_auth()) };
        let certificate = CertificateDer::from_pem_slice(&owner.read(&format!("{name}.crt")));
        let key = PrivateKeyDer::from_pem_slice(&owner.read(&format!("{name}.key")));
        let (certificate, key) = (certificate.expect("a certificate"), key.expect("a key"));
        Arc::new(builder.with_client_auth_cert(vec![certificate], key).expect("a pair"))
    }

    /// A TLS 1.3 client of a local port, with the named certificate if any.
    pub fn connect(&self, port: u16, name: Option<&str>) -> TlsClient {
        TlsClient::new(port, self.config(&rustls::version::TLS13, name.map(|name| (self, name))))
    }

    /// The certificates in the form of redis-rs.
    pub fn for_redis_rs(&self, name: Option<&str>) -> redis::TlsCertificates {
        let client_tls = name.map(|name| redis::ClientTlsConfig {
            client_cert: self.read(&format!("{name}.crt")),
            client_key: self.read(&format!("{name}.key")),
        });
        redis::TlsCertificates { client_tls, root_cert: Some(self.read("ca.crt")) }
    }
}

/// A TLS connection, whose handshake happens at its first use.
pub struct TlsClient(pub StreamOwned<ClientConnection, TcpStream>);

impl TlsClient {
    /// Connects to a local port.
    pub fn new(port: u16, config: Arc<ClientConfig>) -> TlsClient {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the node listens");
        socket.set_read_timeout(Some(PATIENCE)).expect("a socket");
        socket.set_write_timeout(Some(PATIENCE)).expect("a socket");
        socket.set_nodelay(true).expect("a socket");
        let name = "localhost".try_into().expect("a name");
        TlsClient(StreamOwned::new(ClientConnection::new(config, name).expect("TLS"), socket))
    }

    /// Sends bytes as they are.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.write_all(bytes.as_ref()).and_then(|()| self.0.flush()).expect("the node reads");
    }

    /// Expects exactly these bytes next.
    #[track_caller]
    pub fn expect(&mut self, bytes: impl AsRef<[u8]>) {
        let mut got = vec![0; bytes.as_ref().len()];
        for (got, want) in got.chunks_mut(4096).zip(bytes.as_ref().chunks(4096)) {
            self.0.read_exact(got).expect("a reply");
            assert!(got == want, "{} instead of {}", got.escape_ascii(), want.escape_ascii());
        }
    }

    /// Sends a command and expects exactly this reply.
    #[track_caller]
    pub fn check(&mut self, words: &[&str], reply: &str) {
        self.send(resp(words));
        self.expect(reply);
    }

    /// Sends bytes, and returns everything up to the node's closing alert.
    pub fn exchange(&mut self, request: &str) -> io::Result<String> {
        self.0.write_all(request.as_bytes())?;
        let mut text = String::new();
        self.0.read_to_string(&mut text).map(|_| text)
    }

    /// The certificate that the node has presented.
    pub fn server_certificate(&self) -> CertificateDer<'static> {
        self.0.conn.peer_certificates().expect("a handshake")[0].clone()
    }
}
