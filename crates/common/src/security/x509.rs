//! Reads the fields of a certificate that the TLS library does not expose: the validity period and
//! the names of the subject. Verifies nothing.

use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use webpki::EndEntityCert;

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const PRINTABLE_STRING: u8 = 0x13;
/// UTF8String, PrintableString and IA5String.
const TEXTS: [u8; 3] = [0x0c, PRINTABLE_STRING, 0x16];
/// The object ID 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// When a certificate is valid, in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    pub(super) not_before: u64,
    pub(super) not_after: u64,
}

/// The DER values in a range of bytes, as tag and content. Ends at the first invalid one.
struct Values<'a>(&'a [u8]);

impl<'a> Iterator for Values<'a> {
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        let (len, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 3))?;
                (digits.iter().fold(0, |len, digit| (len << 8) | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(len)?;
        self.0 = rest;
        Some((tag, content))
    }
}

impl<'a> Values<'a> {
    /// The values within the next one, which must have this tag.
    fn enter(&mut self, expected: u8) -> Option<Values<'a>> {
        self.next().filter(|(tag, _)| *tag == expected).map(|(_, content)| Values(content))
    }
}

/// The signed fields of a certificate, from its validity on (RFC 5280, 4.1).
fn fields_from_validity(der: &[u8]) -> Option<Values<'_>> {
    let mut fields = Values(der).enter(SEQUENCE)?.enter(SEQUENCE)?;
    if fields.0.first() == Some(&VERSION) {
        fields.next()?;
    }
    // The serial number, the signature algorithm and the issuer.
    fields.nth(2)?;
    Some(fields)
}

/// Whether the bytes have the outline of a certificate, and as many bytes as it declares.
pub(super) fn is_whole(der: &[u8]) -> bool {
    fields_from_validity(der).is_some()
}

/// The validity period; `None` if the bytes are not a certificate.
pub(super) fn validity(der: &[u8]) -> Option<Validity> {
    let mut times = fields_from_validity(der)?.enter(SEQUENCE)?;
    Some(Validity { not_before: seconds(times.next()?)?, not_after: seconds(times.next()?)? })
}

/// The public key of a certificate of any X.509 version.
pub fn public_key(der: &[u8]) -> Option<SubjectPublicKeyInfoDer<'_>> {
    let mut fields = fields_from_validity(der)?;
    // The validity and the subject.
    fields.nth(1)?;
    let start = fields.0;
    fields.enter(SEQUENCE)?;
    Some(start[..start.len() - fields.0.len()].into())
}

/// When the first of these certificates expires.
pub(super) fn first_expiry(certificates: &[CertificateDer<'_>]) -> Option<u64> {
    certificates.iter().filter_map(|der| validity(der)).map(|it| it.not_after).min()
}

/// Converts a time to seconds since the Unix epoch; earlier times become 0.
fn seconds((tag, text): (u8, &[u8])) -> Option<u64> {
    let digits = text.strip_suffix(b"Z").filter(|it| it.iter().all(u8::is_ascii_digit))?;
    let pair = |pair: &[u8]| pair.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    let pairs: Vec<i64> = digits.chunks(2).map(pair).collect();
    let (year, rest) = match (tag, digits.len()) {
        (UTC_TIME, 12) => (pairs[0] + if pairs[0] < 50 { 2000 } else { 1900 }, &pairs[1..]),
        (GENERALIZED_TIME, 14) => (pairs[0] * 100 + pairs[1], &pairs[2..]),
        _ => return None,
    };
    let &[month @ 1..=12, day, hour, minute, second] = rest else { return None };
    // With years that begin in March, the leap day is the last one.
    let (year, month) = if month <= 2 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    let seconds = (((days - 719_469) * 24 + hour) * 60 + minute) * 60 + second;
    Some(u64::try_from(seconds).unwrap_or(0))
}

/// The common name of the subject, if it has exactly one.
pub(super) fn common_name(der: &[u8]) -> Option<String> {
    tagged_common_name(der).map(|(_, name)| name.to_owned())
}

/// The subject's common name, if it is encoded as a PrintableString.
pub(super) fn printable_common_name(der: &[u8]) -> Option<&str> {
    tagged_common_name(der).filter(|(tag, _)| *tag == PRINTABLE_STRING).map(|(_, name)| name)
}

/// The last of the subject's common names, which is the most specific one (RFC 2818, 3.1).
pub(super) fn last_common_name(der: &[u8]) -> Option<&str> {
    text(common_names(der)?.last()?).map(|(_, name)| name)
}

/// The subject's only common name, with its tag.
fn tagged_common_name(der: &[u8]) -> Option<(u8, &str)> {
    let mut names = common_names(der)?;
    text(names.next()?).filter(|_| names.next().is_none())
}

fn common_names(der: &[u8]) -> Option<impl Iterator<Item = (u8, &[u8])>> {
    let mut fields = fields_from_validity(der)?;
    fields.next()?;
    let sets = fields.enter(SEQUENCE)?.filter(|(tag, _)| *tag == SET);
    Some(sets.flat_map(|(_, set)| Values(set)).filter_map(|(_, attribute)| {
        let mut parts = Values(attribute);
        (parts.next()? == (OBJECT_ID, COMMON_NAME)).then(|| parts.next())?
    }))
}

fn text((tag, bytes): (u8, &[u8])) -> Option<(u8, &str)> {
    str::from_utf8(bytes).ok().filter(|_| TEXTS.contains(&tag)).map(|text| (tag, text))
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
