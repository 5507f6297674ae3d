//! The cluster's certificate authority. It signs the certificates of nodes. Its name
//! contains the cluster's ID, and it cannot sign for any other cluster. Knows files and
//! certificates, but no connection.

use super::identity::certificates;
use super::name::{AUTHORITY, domain, of_authority, renewal_name, successor_name};
use super::token::digest;
use super::{ClusterId, Identity, NodeName, PemFile, SecurityError, files, tls, x509};
use crate::clock;
use cluster::topology::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::{Path, PathBuf};
use std::time::Duration;
use webpki::EndEntityCert;

/// File with the authority's certificate, needed by every node.
pub const CA_CERT: &str = "ca.crt";
/// File with the authority's private key, needed only to issue certificates.
pub const CA_KEY: &str = "ca.key";
/// File with a node's certificate.
pub const NODE_CERT: &str = "node.crt";
/// File with a node's private key.
pub const NODE_KEY: &str = "node.key";
/// File with the certificate of the authority's successor, which exists during a rotation.
pub(super) const NEXT_CERT: &str = "next.crt";

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Certificates are valid from a day before their creation, since clocks differ.
const BEFORE: Duration = DAY;
const CA_LIFE: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
const NODE_LIFE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// A cluster's certificate authority with its private key.
pub struct Authority {
    cluster: ClusterId,
    pub(super) key: KeyPair,
    pub(super) cert_pem: String,
    /// Its folder, if it is being replaced. A certificate that it signed now would be left behind.
    rotating: Option<PathBuf>,
}

impl Authority {
    /// Creates an authority for a new cluster.
    ///
    /// # Errors
    /// When the system has no chance to give.
    pub fn new() -> Result<Authority, SecurityError> {
        let mut id = [0; 16];
        let random = tls::provider().secure_random;
        random.fill(&mut id).map_err(|_| {
            SecurityError::Make("the system's random number generator failed".into())
        })?;
        let cluster = ClusterId(u128::from_le_bytes(id));
        // The placement of groups derives from the origin, so tests choose it to be repeatable.
        match clock::test_value::<String>("PLACEMENT_SEED") {
            Some(seed) => Authority::successor(cluster, digest(&[seed.as_bytes()])),
            None => Authority::self_signed(cluster, &authority_params(cluster)?),
        }
    }

    /// Creates another authority for an existing cluster, whose hash seed derives from `origin`.
    pub(super) fn successor(
        cluster: ClusterId,
        origin: [u8; 32],
    ) -> Result<Authority, SecurityError> {
        let mut params = authority_params(cluster)?;
        let name = successor_name(origin, cluster).try_into();
        params.subject_alt_names.push(SanType::DnsName(name.map_err(|error| make(&error))?));
        Authority::self_signed(cluster, &params)
    }

    fn self_signed(
        cluster: ClusterId,
        params: &CertificateParams,
    ) -> Result<Authority, SecurityError> {
        let key = new_key()?;
        let cert = params.self_signed(&key).map_err(|error| make(&error))?;
        Ok(Authority { cluster, cert_pem: cert.pem(), key, rotating: None })
    }

    /// Creates an authority in a folder, as [`CA_CERT`] and [`CA_KEY`], which only the owner can
    /// read.
    ///
    /// # Errors
    /// When there is one already, or it cannot be written.
    pub fn init(dir: &Path) -> Result<Authority, SecurityError> {
        let authority = Authority::new()?;
        let key = authority.key.serialize_pem();
        files::create(dir, &[(CA_KEY, &key), (CA_CERT, &authority.cert_pem)])?;
        Ok(authority)
    }

    /// Loads the authority in a folder, or creates one. [`Authority::init`] writes the certificate
    /// last, so a key without a certificate is left from an interrupted call and is renamed.
    ///
    /// # Errors
    /// As [`Authority::load`] and [`Authority::init`].
    pub fn load_or_init(dir: &Path) -> Result<Authority, SecurityError> {
        if files::is_written(&dir.join(CA_CERT)) {
            return Authority::load(dir);
        }
        files::put_aside(dir, &[CA_KEY, CA_CERT])?;
        Authority::init(dir)
    }

    /// Loads the authority in a folder.
    ///
    /// # Errors
    /// When there is none, or its files are not a certificate and its key.
    pub fn load(dir: &Path) -> Result<Authority, SecurityError> {
        let authority = Authority::from_files(dir.join(CA_CERT), dir.join(CA_KEY))?;
        let rotating = files::is_written(&dir.join(NEXT_CERT)).then(|| dir.to_owned());
        Ok(Authority { rotating, ..authority })
    }

    pub(super) fn from_files(
        cert_path: PathBuf,
        key_path: PathBuf,
    ) -> Result<Authority, SecurityError> {
        let in_file = |path: PathBuf, reason: String| SecurityError::File { path, reason };
        let cert_pem = PemFile::read(&cert_path)?.certificates_pem()?;
        let key = KeyPair::try_from(PemFile::read(&key_path)?.private_key()?.secret_der())
            .map_err(|_| in_file(key_path.clone(), "not a valid private key".into()))?;
        let (cluster, public) =
            read_authority(&cert_pem).map_err(|error| in_file(cert_path, error.to_string()))?;
        if public != key.subject_public_key_info() {
            return Err(in_file(key_path, SecurityError::OtherKey.to_string()));
        }
        Ok(Authority { cluster, key, cert_pem, rotating: None })
    }

    /// The cluster of this authority.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Creates a certificate and a key for a node of the cluster, in memory.
    ///
    /// # Errors
    /// When they cannot be made.
    pub fn identity(&self, node: NodeId) -> Result<Identity, SecurityError> {
        self.identity_named(NodeName { node, cluster: self.cluster })
    }

    /// Like [`Authority::identity`], but with any name, so that tests can use an authority that
    /// signs for another cluster.
    ///
    /// # Errors
    /// When they cannot be made.
    pub fn identity_named(&self, name: NodeName) -> Result<Identity, SecurityError> {
        let (cert, key) = self.sign(name)?;
        Identity::from_pem(&self.cert_pem, &cert, &key)
    }

    /// Creates a certificate and a key for a node in a folder, together with the authority's
    /// certificate: [`NODE_CERT`], [`NODE_KEY`] and [`CA_CERT`], which only the owner can read.
    ///
    /// # Errors
    /// When one of the files is there already, or cannot be written.
    pub fn issue(&self, node: NodeId, out: &Path) -> Result<NodeName, SecurityError> {
        let name = NodeName { node, cluster: self.cluster };
        let (cert, key) = self.sign(name)?;
        // The certificate is written last and shows that all files are complete.
        let made = [(NODE_KEY, &*key), (CA_CERT, &*self.cert_pem), (NODE_CERT, &*cert)];
        files::create(out, &made)?;
        Ok(name)
    }

    /// Like [`Authority::issue`], but keeps an existing certificate, and renames the files of an
    /// interrupted call. Returns whether a certificate was created.
    ///
    /// # Errors
    /// As [`Authority::issue`].
    pub fn issue_missing(&self, node: NodeId, out: &Path) -> Result<bool, SecurityError> {
        if files::is_written(&out.join(NODE_CERT)) {
            return Ok(false);
        }
        // The authority's own folder does not belong to a node and stays unchanged.
        if !out.join(CA_KEY).exists() {
            files::put_aside(out, &[NODE_KEY, CA_CERT, NODE_CERT])?;
        }
        self.issue(node, out).map(|_| true)
    }

    /// Replaces a node's certificate in a folder by one that is valid for longer. Key and
    /// fingerprint stay, so a running node can reload it.
    ///
    /// # Errors
    /// When the folder does not have the certificate and key of this node, or cannot be written.
    pub fn renew(&self, node: NodeId, out: &Path) -> Result<NodeName, SecurityError> {
        self.renew_from(certificates(&self.cert_pem)?, node, out)
    }

    /// Like [`Authority::renew`], for a certificate that one of `issuers` has signed.
    pub(super) fn renew_from(
        &self,
        issuers: Vec<CertificateDer<'static>>,
        node: NodeId,
        out: &Path,
    ) -> Result<NodeName, SecurityError> {
        let (cert_path, key_path) = (out.join(NODE_CERT), out.join(NODE_KEY));
        let key = PemFile::read(&key_path)?.private_key()?;
        let chain = PemFile::read(&cert_path)?.certificates()?;
        let wrong = |error: SecurityError| SecurityError::File {
            path: cert_path.clone(),
            reason: error.to_string(),
        };
        let old = Identity::from_der(issuers, chain, key.clone_key()).map_err(wrong)?;
        let (found, name) = (old.name(), NodeName { node, cluster: self.cluster });
        if found.cluster != self.cluster {
            return Err(wrong(SecurityError::OtherCluster { found, expected: self.cluster }));
        } else if found != name {
            return Err(wrong(SecurityError::OtherNode { found, expected: name }));
        }
        old.check_signature().map_err(wrong)?;
        let mut params = node_params(name)?;
        let renews = renewal_name(old.fingerprint(), self.cluster).try_into();
        params.subject_alt_names.push(SanType::DnsName(renews.map_err(|error| make(&error))?));
        let key = KeyPair::try_from(key.secret_der()).map_err(|error| make(&error))?;
        files::replace(out, NODE_CERT, &self.certify(&params, &key)?)?;
        Ok(name)
    }

    fn sign(&self, name: NodeName) -> Result<(String, String), SecurityError> {
        let key = new_key()?;
        Ok((self.certify(&node_params(name)?, &key)?, key.serialize_pem()))
    }

    fn certify(&self, params: &CertificateParams, key: &KeyPair) -> Result<String, SecurityError> {
        if let Some(dir) = &self.rotating {
            let reason = "this CA is being replaced: finish `crabcache cluster ca rotate` first";
            return Err(SecurityError::File { path: dir.clone(), reason: reason.into() });
        }
        let mut own = authority_params(self.cluster)?;
        // Issuer and subject are compared as bytes, and Helm uses another string type.
        if let Ok(der) = CertificateDer::from_pem_slice(self.cert_pem.as_bytes())
            && let Some(Ok(name)) = x509::printable_common_name(&der).map(TryInto::try_into)
        {
            own.distinguished_name.push(DnType::CommonName, DnValue::PrintableString(name));
        }
        let cert = params.signed_by(key, &Issuer::from_params(&own, &self.key));
        Ok(cert.map_err(|error| make(&error))?.pem())
    }
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Authority({})", self.cluster)
    }
}

/// Creates an authority in `dir/ca` and a folder `dir/node-<number>` for each node, with the files
/// for `cluster.ca`, `cluster.cert` and `cluster.key`, for demos. Returns the nodes' folders in
/// order.
///
/// # Errors
/// When something is there already, or cannot be written.
pub fn ephemeral_ca(dir: &Path, nodes: &[NodeId]) -> Result<Vec<PathBuf>, SecurityError> {
    let authority = Authority::init(&dir.join("ca"))?;
    let folder = |node: &NodeId| {
        let out = dir.join(format!("node-{}", node.number()));
        authority.issue(*node, &out).map(|_| out)
    };
    nodes.iter().map(folder).collect()
}

/// On the curve P-256: a handshake on P-384 takes ten times the processor time.
fn new_key() -> Result<KeyPair, SecurityError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| make(&error))
}

fn make(error: &rcgen::Error) -> SecurityError {
    SecurityError::Make(error.to_string())
}

/// Parameters of the authority's certificate. Except for dates they depend only on the cluster;
/// signing needs no more than the subject.
fn authority_params(cluster: ClusterId) -> Result<CertificateParams, SecurityError> {
    let mut params = CertificateParams::new(vec![domain(cluster)]).map_err(|error| make(&error))?;
    params.distinguished_name = called(&format!("{AUTHORITY}{cluster}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(domain(cluster))],
        excluded_subtrees: Vec::new(),
    });
    valid_for(&mut params, CA_LIFE);
    Ok(params)
}

fn node_params(name: NodeName) -> Result<CertificateParams, SecurityError> {
    let mut params =
        CertificateParams::new(vec![name.to_string()]).map_err(|error| make(&error))?;
    params.distinguished_name = called(&format!("CrabCache node {}", name.node.number()));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    valid_for(&mut params, NODE_LIFE);
    Ok(params)
}

fn called(name: &str) -> DistinguishedName {
    let mut called = DistinguishedName::new();
    called.push(DnType::CommonName, name);
    called
}

fn valid_for(params: &mut CertificateParams, life: Duration) {
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(clock::now().0);
    params.not_before = now - BEFORE;
    params.not_after = now + life;
}

/// The cluster of an authority's certificate, and its public key.
fn read_authority(pem: &str) -> Result<(ClusterId, Vec<u8>), SecurityError> {
    let der =
        CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| SecurityError::NoCertificate)?;
    let cluster = of_authority(&der)?;
    let cert = EndEntityCert::try_from(&der).map_err(|_| SecurityError::NoCertificate)?;
    Ok((cluster, cert.subject_public_key_info().to_vec()))
}

#[cfg(test)]
mod tests {
    use super::{
        Authority, CA_CERT, CA_KEY, Identity, KeyPair, NODE_CERT, NODE_KEY, NodeName,
        PKCS_ECDSA_P256_SHA256,
    };
    use cluster::topology::NodeId;
    use std::fs;

    #[test]
    fn keys_are_on_the_curve_p256() {
        let authority = Authority::new().unwrap();
        let (_, node) = authority
            .sign(NodeName { node: NodeId::new(1).unwrap(), cluster: authority.cluster() })
            .unwrap();
        for key in [authority.key, KeyPair::from_pem(&node).unwrap()] {
            assert_eq!(key.algorithm(), &PKCS_ECDSA_P256_SHA256);
        }
    }

    #[test]
    fn reformatted_files_can_issue_and_renew() {
        for line_end in ["\r\n    ", " "] {
            let reformat = |path: std::path::PathBuf| {
                let text = fs::read_to_string(&path).unwrap();
                fs::write(path, text.replace('\n', line_end)).unwrap();
            };
            let (dir, node) = (tempfile::tempdir().unwrap(), NodeId::new(1).unwrap());
            let [ca, out] = ["ca", "node"].map(|name| dir.path().join(name));
            let original = Authority::init(&ca).unwrap().cert_pem;
            reformat(ca.join(CA_CERT));
            reformat(ca.join(CA_KEY));
            let authority = Authority::load(&ca).unwrap();
            authority.issue(node, &out).unwrap();
            assert_eq!(fs::read_to_string(out.join(CA_CERT)).unwrap(), original);
            reformat(out.join(NODE_CERT));
            reformat(out.join(NODE_KEY));
            authority.renew(node, &out).unwrap();
        }
    }

    #[test]
    fn only_a_renewed_certificate_is_reloaded() {
        let dir = tempfile::tempdir().unwrap();
        let (authority, node) = (Authority::new().unwrap(), NodeId::new(1).unwrap());
        let [out, other] = ["a", "b"].map(|name| dir.path().join(name));
        authority.issue(node, &out).unwrap();
        authority.issue(node, &other).unwrap();
        let [ca, cert, key] = [CA_CERT, NODE_CERT, NODE_KEY].map(|name| out.join(name));
        let identity = Identity::load(&ca, &cert, &key).unwrap();
        let fingerprint = identity.fingerprint();
        for _ in 0..2 {
            assert_eq!(identity.reload(&ca, &cert, &key), Ok(false));
            authority.renew(node, &out).unwrap();
            assert_eq!(identity.reload(&ca, &cert, &key), Ok(true));
            assert_eq!(identity.fingerprint(), fingerprint);
        }
        let error = identity.reload(&ca, &other.join(NODE_CERT), &other.join(NODE_KEY));
        assert!(error.unwrap_err().to_string().contains("not a renewal"));
        assert!(authority.renew(NodeId::new(2).unwrap(), &out).is_err());

        let second = Authority::new().unwrap().cert_pem;
        fs::write(&ca, format!("{second}{}", authority.cert_pem)).unwrap();
        assert!(identity.reload(&ca, &cert, &key).unwrap_err().to_string().contains("first"));
        fs::write(&ca, format!("{}{second}", authority.cert_pem)).unwrap();
        assert_eq!(identity.reload(&ca, &cert, &key), Ok(true));
    }

    #[test]
    fn what_was_cut_short_is_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, out) = (dir.path().join("ca"), dir.path().join("node-1"));
        let first = Authority::load_or_init(&ca).unwrap().cluster();
        assert_eq!(Authority::load_or_init(&ca).unwrap().cluster(), first);
        let key = fs::read(ca.join(CA_KEY)).unwrap();
        fs::remove_file(ca.join(CA_CERT)).unwrap();
        let authority = Authority::load_or_init(&ca).unwrap();
        assert_ne!(authority.cluster(), first);
        assert_eq!(fs::read(ca.join("ca.key.unfinished")).unwrap(), key);

        let node = NodeId::new(1).unwrap();
        // As far as the files were written, in their order.
        for missing in [&[NODE_KEY, CA_CERT, NODE_CERT][..], &[CA_CERT, NODE_CERT], &[NODE_CERT]] {
            for name in missing {
                let _ = fs::remove_file(out.join(name));
            }
            assert_eq!(authority.issue_missing(node, &out), Ok(true), "{missing:?}");
            let file = |name: &str| out.join(name);
            let identity = Identity::load(&file(CA_CERT), &file(NODE_CERT), &file(NODE_KEY));
            assert_eq!(identity.unwrap().cluster(), authority.cluster());
            assert_eq!(authority.issue_missing(node, &out), Ok(false));
        }
        // An empty file is one that was not written.
        fs::write(out.join(NODE_CERT), "").unwrap();
        assert_eq!(authority.issue_missing(node, &out), Ok(true));
        assert!(authority.issue_missing(node, &ca).is_err());
        assert!(ca.join(CA_CERT).exists(), "the authority's own folder stays as it is");
    }
}
