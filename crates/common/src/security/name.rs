//! The name in a node's certificate: its number and its cluster, as a DNS name. Does not verify
//! signatures; `tls` does.

use super::token::digest;
use super::{SecurityError, x509};
use cluster::node::ClusterId;
use cluster::topology::NodeId;
use data_encoding::HEXLOWER;
use rustls::pki_types::CertificateDer;
use std::fmt;
use webpki::EndEntityCert;

/// Suffix of all names. It is not a domain on the internet and is never resolved.
const DOMAIN: &str = "crabcache";
/// Prefix of an authority's common name.
pub(super) const AUTHORITY: &str = "CrabCache cluster ";
/// Prefix of a node's name.
const NODE: &str = "node-";
/// Replaces a node's name if any node of the cluster will do.
const ANY: &str = "any";

/// Prefix of the further name by which a renewed certificate refers to the node's first one.
const RENEWS: &str = "renews-";
/// Prefix of the further name by which an authority refers to the cluster's first one.
const SUCCEEDS: &str = "succeeds-";

/// Name of a cluster's node in its certificate: `node-<16 hex>.<32 hex>.crabcache`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeName {
    /// The node.
    pub node: NodeId,
    /// The cluster.
    pub cluster: ClusterId,
}

/// Name of the cluster, which its authority's certificate contains.
pub(super) fn domain(cluster: ClusterId) -> String {
    format!("{cluster}.{DOMAIN}")
}

/// The server name to request if any node of the cluster will do.
pub fn any_node(cluster: ClusterId) -> String {
    format!("{ANY}.{}", domain(cluster))
}

/// The name that lets a renewed certificate keep a fingerprint. The cluster has registered that, so
/// connections with the old and the new certificate are both accepted, without a gap.
pub(super) fn renewal_name(fingerprint: [u8; 32], cluster: ClusterId) -> String {
    digest_name(RENEWS, fingerprint, cluster)
}

/// The fingerprint that a certificate keeps, if it is a renewed one.
pub(super) fn renewed_fingerprint(der: &CertificateDer<'_>) -> Option<[u8; 32]> {
    named_digest(RENEWS, der)
}

/// The name that lets a new authority keep the cluster's [`origin`].
pub(super) fn successor_name(origin: [u8; 32], cluster: ClusterId) -> String {
    digest_name(SUCCEEDS, origin, cluster)
}

/// SHA-256 of the certificate of the cluster's first authority, given that or a successor. It is
/// secret, because the hash seed derives from it.
pub(super) fn origin(authority: &CertificateDer<'_>) -> [u8; 32] {
    named_digest(SUCCEEDS, authority).unwrap_or_else(|| digest(&[authority]))
}

fn digest_name(prefix: &str, digest: [u8; 32], cluster: ClusterId) -> String {
    // A label has at most 63 characters.
    let (high, low) = digest.split_at(16);
    format!("{prefix}{}.{}.{}", HEXLOWER.encode(high), HEXLOWER.encode(low), domain(cluster))
}

fn named_digest(prefix: &str, der: &CertificateDer<'_>) -> Option<[u8; 32]> {
    names(der).ok()?.iter().find_map(|name| {
        let mut labels = name.strip_prefix(prefix)?.split('.');
        let (high, low) = (hex(labels.next()?, 32)?, hex(labels.next()?, 32)?);
        [high.to_be_bytes(), low.to_be_bytes()].concat().try_into().ok()
    })
}

fn of_domain(text: &str) -> Option<ClusterId> {
    let digits = text.strip_suffix(DOMAIN)?.strip_suffix('.')?;
    hex(digits, 32).map(ClusterId)
}

/// The cluster of an authority's certificate.
pub(super) fn of_authority(ca: &CertificateDer<'_>) -> Result<ClusterId, SecurityError> {
    // Helm's `genCA` can set nothing but the common name.
    let by_subject = || hex(x509::common_name(ca)?.strip_prefix(AUTHORITY)?, 32).map(ClusterId);
    names(ca)?
        .iter()
        .find_map(|name| of_domain(name))
        .or_else(by_subject)
        .ok_or(SecurityError::Nameless)
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{NODE}{:016x}.{}", self.node.number(), domain(self.cluster))
    }
}

impl NodeName {
    /// Parses a name.
    pub fn parse(text: &str) -> Option<NodeName> {
        let (node, cluster) = text.strip_prefix(NODE)?.split_once('.')?;
        let number = u64::try_from(hex(node, 16)?).ok()?;
        Some(NodeName { node: NodeId::new(number)?, cluster: of_domain(cluster)? })
    }

    /// The name in a certificate, whose signature is not verified here.
    ///
    /// # Errors
    /// When it is no certificate, or has not exactly one name of this kind.
    pub(super) fn of_certificate(der: &CertificateDer<'_>) -> Result<NodeName, SecurityError> {
        let found: Vec<NodeName> = names(der)?.iter().filter_map(|n| NodeName::parse(n)).collect();
        match found[..] {
            [name] => Ok(name),
            _ => Err(SecurityError::Nameless),
        }
    }
}

fn names(der: &CertificateDer<'_>) -> Result<Vec<String>, SecurityError> {
    let cert = EndEntityCert::try_from(der).map_err(|_| SecurityError::NoCertificate)?;
    Ok(cert.valid_dns_names().map(str::to_owned).collect())
}

/// Parses exactly this number of hexadecimal digits in lower case.
fn hex(text: &str, digits: usize) -> Option<u128> {
    let fits = text.len() == digits
        && text.bytes().all(|c| c.is_ascii_digit() || (b'a'..=b'f').contains(&c));
    fits.then(|| u128::from_str_radix(text, 16).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, NodeName, any_node, domain, of_domain};
    use cluster::topology::NodeId;

    #[test]
    fn a_name_is_read_as_it_is_written() {
        let name = NodeName { node: NodeId::new(0xabc).unwrap(), cluster: ClusterId(0xfeed) };
        let text = format!("node-0000000000000abc.{}feed.crabcache", "0".repeat(28));
        assert_eq!(name.to_string(), text);
        assert_eq!(NodeName::parse(&text), Some(name));
        assert_eq!(of_domain(&domain(name.cluster)), Some(name.cluster));
    }

    #[test]
    fn what_is_no_name() {
        let cluster = domain(ClusterId(7));
        for wrong in [
            String::new(),
            "localhost".into(),
            any_node(ClusterId(7)),
            format!("node-0000000000000000.{cluster}"),
            format!("node-abc.{cluster}"),
            format!("node-0000000000000ABC.{cluster}"),
            format!("node-+000000000000abc.{cluster}"),
            format!("node-0000000000000abc.{cluster}.evil"),
            "node-0000000000000abc.7.crabcache".into(),
        ] {
            assert_eq!(NodeName::parse(&wrong), None, "{wrong}");
        }
    }
}
