//! Replaces a cluster's certificate authority in its directory and in those of the nodes
//! (`docs/internals/cluster.md`). The files are the only state, and each is
//! replaced in one step, so an interrupted rotation can continue. It changes only files.

use super::ca::NEXT_CERT;
use super::identity::certificates;
use super::name::{of_authority, origin};
use super::pem::invalid;
use super::token::digest;
use super::{
    Authority, CA_CERT, CA_KEY, ClusterId, Identity, NODE_CERT, NODE_KEY, PemFile, SecurityError,
    files,
};
use cluster::topology::NodeId;
use data_encoding::HEXLOWER;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

/// File with the successor's private key.
const NEXT_KEY: &str = "next.key";

/// How far a node's files are. A node can communicate with those that are one stage away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RotationStage {
    /// The node does not know the new authority.
    NotStarted,
    /// It trusts both authorities.
    TrustBoth,
    /// Its certificate is signed by the new authority.
    NewCertificate,
    /// It trusts only the new authority.
    NewAuthorityOnly,
}

/// The directories of an authority and of its nodes.
#[derive(Debug)]
pub struct Rotation {
    dir: PathBuf,
    cluster: ClusterId,
    origin: [u8; 32],
    nodes: BTreeMap<NodeId, PathBuf>,
    /// Two rotations at once could give the nodes different successors.
    _lock: File,
}

impl Rotation {
    /// Checks the directories, and writes nothing. The authority's needs only [`CA_CERT`].
    ///
    /// # Errors
    /// When a file is missing or belongs to another cluster, or another rotation is running.
    pub fn open(dir: &Path, node_dirs: &[PathBuf]) -> Result<Rotation, SecurityError> {
        let path = dir.join(CA_CERT);
        if !files::is_written(&path) {
            let reason = "not found; if the CA's directory is lost, copy a node's ca.crt there";
            return Err(invalid(&path, reason));
        }
        let lock = File::open(dir).map_err(|error| files::failed(dir, &error))?;
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(invalid(dir, "another `crabcache cluster ca rotate` is running"));
        }
        let first = &PemFile::read(&path)?.certificates()?[0];
        let cluster = of_authority(first).map_err(|_| invalid(&path, "not a cluster's CA"))?;
        let (origin, mut nodes) = (origin(first), BTreeMap::new());
        for node_dir in node_dirs {
            let identity = load(node_dir)?;
            if (identity.cluster(), identity.origin) != (cluster, origin) {
                let reason = format!("belongs to another cluster than {}", path.display());
                return Err(invalid(node_dir, reason));
            }
            identity
                .check_signature()
                .map_err(|error| invalid(&node_dir.join(NODE_CERT), error))?;
            let node = identity.name().node;
            if let Some(other) = nodes.insert(node, node_dir.clone()) {
                let reason = format!("node {} is also in {}", node.number(), other.display());
                return Err(invalid(node_dir, reason));
            }
        }
        Ok(Rotation { dir: dir.to_owned(), cluster, origin, nodes, _lock: lock })
    }

    /// The cluster, whose ID does not change.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The directory of each node.
    pub fn nodes(&self) -> &BTreeMap<NodeId, PathBuf> {
        &self.nodes
    }

    /// For each node, the [`Identity::checksum`] of the files in its directory.
    ///
    /// # Errors
    /// Which file is wrong, and how.
    pub fn checksums(&self) -> Result<BTreeMap<NodeId, String>, SecurityError> {
        self.nodes.iter().map(|(node, dir)| Ok((*node, load(dir)?.checksum()))).collect()
    }

    /// The latest stage that was written to any directory.
    ///
    /// # Errors
    /// Which file is wrong, and how.
    pub fn stage(&self) -> Result<RotationStage, SecurityError> {
        let mut latest = RotationStage::NotStarted;
        if let Some(successor) = self.successor()? {
            for dir in self.nodes.values() {
                latest = latest.max(stage_of(dir, &successor)?);
            }
        }
        Ok(latest)
    }

    /// Brings all directories to a stage, and creates the new authority if necessary.
    ///
    /// # Errors
    /// Which file cannot be read or written.
    pub fn write(&self, stage: RotationStage) -> Result<(), SecurityError> {
        if stage == RotationStage::NotStarted {
            return Ok(());
        }
        let successor = self.successor()?.map_or_else(|| self.create_successor(), Ok)?;
        for (node, dir) in &self.nodes {
            let reached = stage_of(dir, &successor)?;
            let is_due = |step| reached < step && step <= stage;
            let trusted = PemFile::read(&dir.join(CA_CERT))?;
            if is_due(RotationStage::TrustBoth) {
                files::replace(dir, CA_CERT, &(trusted.certificates_pem()? + &successor.cert_pem))?;
            }
            if is_due(RotationStage::NewCertificate) {
                successor.renew_from(trusted.certificates()?, *node, dir)?;
            }
            if is_due(RotationStage::NewAuthorityOnly) {
                files::replace(dir, CA_CERT, &successor.cert_pem)?;
            }
        }
        Ok(())
    }

    /// Makes the successor the directory's authority, after the last stage. Returns where the old
    /// key is kept, unless it was lost.
    ///
    /// # Errors
    /// Which file cannot be read or renamed.
    pub fn finish(self) -> Result<Option<PathBuf>, SecurityError> {
        let dir = &self.dir;
        let next = PemFile::read(&dir.join(NEXT_CERT))?.certificates_pem()?;
        let name = format!("retired-{}", HEXLOWER.encode(&digest(&[next.as_bytes()])[..4]));
        let (old_cert, old_key) = (format!("{name}.crt"), format!("{name}.key"));
        if !dir.join(&old_cert).exists() {
            let pem = PemFile::read(&dir.join(CA_CERT))?.certificates_pem()?;
            files::create(dir, &[(old_cert.as_str(), pem.as_str())])?;
        }
        if dir.join(NEXT_KEY).exists() {
            if dir.join(CA_KEY).exists() {
                if dir.join(&old_key).exists() {
                    return Err(SecurityError::Exists(dir.join(old_key)));
                }
                files::rename(dir, CA_KEY, &old_key)?;
            }
            files::rename(dir, NEXT_KEY, CA_KEY)?;
        }
        files::rename(dir, NEXT_CERT, CA_CERT)?;
        Ok(Some(dir.join(old_key)).filter(|path| path.exists()))
    }

    fn successor(&self) -> Result<Option<Authority>, SecurityError> {
        let cert = self.dir.join(NEXT_CERT);
        if !files::is_written(&cert) {
            return Ok(None);
        }
        if origin(&PemFile::read(&cert)?.certificates()?[0]) != self.origin {
            return Err(invalid(&cert, "not a successor of this CA; move it away"));
        }
        // An interrupted `finish` may have renamed the key already.
        let key = if self.dir.join(NEXT_KEY).exists() { NEXT_KEY } else { CA_KEY };
        Authority::from_files(cert, self.dir.join(key)).map(Some)
    }

    fn create_successor(&self) -> Result<Authority, SecurityError> {
        let successor = Authority::successor(self.cluster, self.origin)?;
        files::put_aside(&self.dir, &[NEXT_KEY, NEXT_CERT])?;
        let key = successor.key.serialize_pem();
        files::create(&self.dir, &[(NEXT_KEY, &*key), (NEXT_CERT, &*successor.cert_pem)])?;
        Ok(successor)
    }
}

fn load(dir: &Path) -> Result<Identity, SecurityError> {
    Identity::load(&dir.join(CA_CERT), &dir.join(NODE_CERT), &dir.join(NODE_KEY))
}

fn stage_of(dir: &Path, successor: &Authority) -> Result<RotationStage, SecurityError> {
    let read = |name: &str| PemFile::read(&dir.join(name));
    let (trusted, new) = (read(CA_CERT)?.certificates()?, certificates(&successor.cert_pem)?);
    if !trusted.contains(&new[0]) {
        return Ok(RotationStage::NotStarted);
    }
    let (chain, key) = (read(NODE_CERT)?.certificates()?, read(NODE_KEY)?.private_key()?);
    Ok(match Identity::from_der(new, chain, key)?.check_signature() {
        Err(_) => RotationStage::TrustBoth,
        Ok(()) if trusted.len() > 1 => RotationStage::NewCertificate,
        Ok(()) => RotationStage::NewAuthorityOnly,
    })
}
