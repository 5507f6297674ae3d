//! Reads the fields of a certificate that the TLS library does not expose: the validity period and
//! the names of the subject. Verifies nothing.

use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use webpki::EndEntityCert;
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{ASN1Time, X509Certificate, parse_x509_certificate};

/// When a certificate is valid, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) not_before: u64,
    pub(super) not_after: u64,
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

/// Whether the bytes are a complete certificate.
pub(super) fn is_whole(der: &[u8]) -> bool {
    parse(der).is_some()
}

/// The validity period, with times before 1970 as 0; `None` if the bytes are not a certificate.
pub(super) fn validity(der: &[u8]) -> Option<Validity> {
    let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    let times = parse(der)?.tbs_certificate.validity;
    Some(Validity { not_before: seconds(times.not_before), not_after: seconds(times.not_after) })
}

/// The public key of a certificate of any X.509 version.
pub fn public_key(der: &[u8]) -> Option<SubjectPublicKeyInfoDer<'_>> {
    Some(parse(der)?.tbs_certificate.subject_pki.raw.into())
}

/// When the first of these certificates expires.
pub(super) fn first_expiry(certificates: &[CertificateDer<'_>]) -> Option<u64> {
    certificates.iter().filter_map(|der| validity(der)).map(|it| it.not_after).min()
}

/// The common name of the subject, if it has exactly one.
pub(super) fn common_name(der: &[u8]) -> Option<String> {
    let [(_, name)] = common_names(der)?[..] else { return None };
    name.map(str::to_owned)
}

/// The subject's only common name, if it is encoded as a PrintableString.
pub(super) fn printable_common_name(der: &[u8]) -> Option<&str> {
    let [(Tag::PrintableString, name)] = common_names(der)?[..] else { return None };
    name
}

/// The last of the subject's common names, which is the most specific one (RFC 2818, 3.1).
pub(super) fn last_common_name(der: &[u8]) -> Option<&str> {
    common_names(der)?.last()?.1
}

/// The encoding of each common name, and its text if that encoding is a subset of UTF-8.
fn common_names(der: &[u8]) -> Option<Vec<(Tag, Option<&str>)>> {
    let subject = parse(der)?.tbs_certificate.subject;
    Some(subject.iter_common_name().map(|it| (it.attr_value().tag(), it.as_str().ok())).collect())
}

/// The URIs among the subject's alternative names.
pub(super) fn uris(der: &CertificateDer<'_>) -> Vec<String> {
    let certificate = EndEntityCert::try_from(der);
    certificate.map(|it| it.valid_uri_names().map(str::to_owned).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{Validity, common_name, last_common_name, uris, validity};
    use rcgen::{CertificateParams, DnType, KeyPair, SanType, date_time_ymd};

    #[test]
    fn fields_are_read_from_whole_certificates_only() {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::OrganizationName, "Example");
        params.distinguished_name.push(DnType::CommonName, "app");
        params.subject_alt_names = vec![SanType::URI("spiffe://example/app".try_into().unwrap())];
        // Times from 2050 on have another encoding.
        params.not_before = date_time_ymd(2024, 2, 29);
        params.not_after = date_time_ymd(2100, 3, 1);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let der = certificate.der();
        let expected = Validity { not_before: 1_709_164_800, not_after: 4_107_542_400 };
        assert_eq!(validity(der), Some(expected));
        assert_eq!(common_name(der).as_deref(), Some("app"));
        assert_eq!(uris(der), ["spiffe://example/app"]);
        for len in 0..der.len() {
            assert_eq!((validity(&der[..len]), common_name(&der[..len])), (None, None));
        }
    }

    #[test]
    fn the_last_of_two_common_names_counts() {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "Users");
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "Ada Lovelace");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(last_common_name(certificate.der()), Some("Ada Lovelace"));
        assert_eq!(common_name(certificate.der()), None);
    }
}
