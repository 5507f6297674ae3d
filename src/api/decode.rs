//! Decodes the parts of a request's head: paths, queries and header values. Pure; public for the
//! fuzz targets.

pub use super::batch::batch_commands;
pub use super::commands::pipeline_commands;
pub use crate::http::headers::{credentials, is_local_host};

use crate::limits::api::ETAGS_MAX;
use std::net::{IpAddr, SocketAddr};

/// Follows the digest in the entity tag of a compressed value.
pub(super) const GZIP_SUFFIX: &str = "-gzip";

/// Decodes percent escapes. `None` if a `%` is not followed by two hexadecimal digits.
pub fn percent(text: &[u8]) -> Option<Vec<u8>> {
    let is_escape = |at: usize| {
        text.get(at + 1..at + 3).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    let is_valid = memchr::memchr_iter(b'%', text).all(is_escape);
    is_valid.then(|| std::borrow::Cow::from(percent_encoding::percent_decode(text)).into_owned())
}

/// The names and values of a query, in which `+` stands for a space.
pub fn query(text: &str) -> Option<Vec<(String, Vec<u8>)>> {
    let decode = |part: &str| percent(part.replace('+', " ").as_bytes());
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Some((String::from_utf8(decode(name)?).ok()?, decode(value)?))
    };
    text.split('&').filter(|pair| !pair.is_empty()).map(pair).collect()
}

/// A TTL such as `90s` in milliseconds: a positive number of up to nine digits and `s`, `m`, `h`
/// or `d`, or of up to twelve digits and `ms`.
pub fn ttl_ms(text: &[u8]) -> Option<u64> {
    let (digits, unit) = text.split_at(text.iter().take_while(|it| it.is_ascii_digit()).count());
    let factor = match unit {
        b"ms" => 1,
        b"s" => 1000,
        b"m" => 60_000,
        b"h" => 3_600_000,
        b"d" => 86_400_000,
        _ => return None,
    };
    let number: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    let digits_max = if factor == 1 { 12 } else { 9 };
    (digits.len() <= digits_max && digits[0] != b'0').then(|| number * factor)
}

/// The value of `If-Match` or `If-None-Match`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tags {
    /// `*`.
    Any,
    /// The digests in the list. Tags that this API never issues are left out: they match nothing.
    Digests(Vec<[u8; 16]>),
}

/// Parses a list of entity tags. A weak tag counts as strong, since proxies weaken the tags of
/// responses that they compress.
pub fn tags(header: &[u8]) -> Option<Tags> {
    if header.trim_ascii() == b"*" {
        return Some(Tags::Any);
    }
    let mut digests = Vec::new();
    let elements = header.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
    for (index, tag) in elements.filter(|tag| !tag.is_empty()).enumerate() {
        let tag = tag.strip_prefix(b"W/").unwrap_or(tag);
        let tag = tag.strip_prefix(b"\"")?.strip_suffix(b"\"").filter(|_| index < ETAGS_MAX)?;
        let digest = <[u8; 16]>::try_from(tag.strip_suffix(GZIP_SUFFIX.as_bytes()).unwrap_or(tag));
        let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        digests.extend(digest.ok().filter(|digest| digest.iter().all(is_digit)));
    }
    Some(Tags::Digests(digests))
}

/// Sixteen hexadecimal digits.
pub(super) fn hex(number: u64) -> [u8; 16] {
    std::array::from_fn(|i| b"0123456789abcdef"[(number >> (60 - 4 * i) & 0xf) as usize])
}

/// Whether `Accept-Encoding` lists gzip with a weight above zero.
pub fn accepts_gzip(header: &[u8]) -> bool {
    str::from_utf8(header).unwrap_or_default().split(',').any(|entry| {
        let (name, weight) = entry.split_once(';').unwrap_or((entry, "q=1"));
        let weight = weight.split_once('=').and_then(|(_, it)| it.trim().parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

/// An entry of `X-Forwarded-For`, to which some proxies add a port.
pub fn address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    text.parse().ok().or_else(|| text.parse().ok().map(|with_port: SocketAddr| with_port.ip()))
}

#[cfg(test)]
mod tests {
    use super::{Tags, accepts_gzip, credentials, is_local_host, percent, query, tags, ttl_ms};

    #[test]
    fn escapes_must_be_complete() {
        assert_eq!(percent(b"a%2Fb+%ff%25"), Some(b"a/b+\xff%".to_vec()));
        assert_eq!([percent(b"100%"), percent(b"%f"), percent(b"%zz")], [None, None, None]);
        let pairs = vec![("a".into(), b"x y".to_vec()), ("b".into(), Vec::new())];
        assert_eq!(query("a=x+y&&b"), Some(pairs));
    }

    #[test]
    fn a_ttl_is_positive_and_has_a_unit() {
        assert_eq!([ttl_ms(b"250ms"), ttl_ms(b"5m")], [Some(250), Some(300_000)]);
        assert_eq!(ttl_ms(b"31536000000ms"), ttl_ms(b"365d"));
        assert_eq!([ttl_ms(b"1000000000000ms"), ttl_ms(b"1000000000s")], [None, None]);
        for wrong in ["", "5", "s", "0s", "-1s", "1.5s", "5 m", "18446744073709551615d"] {
            assert_eq!(ttl_ms(wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn header_values_are_parsed() {
        assert_eq!(credentials(b"Basic YW5hOnNlOmNyZXQ="), Some(("ana".into(), "se:cret".into())));
        assert_eq!(credentials(b"bearer a:b"), Some(("".into(), "a:b".into())));
        assert_eq!([credentials(b"Basic YW5h"), credentials(b"Digest x")], [None, None]);
        let digests = Tags::Digests(vec![*b"0123456789abcdef"]);
        assert_eq!(tags(br#""other", W/"0123456789abcdef-gzip""#), Some(digests));
        assert_eq!([tags(b"0123456789abcdef"), tags(b"\"")], [None, None]);
        assert_eq!(tags(b""), Some(Tags::Digests(Vec::new())));
        assert!(accepts_gzip(b"br, GZIP;q=0.5") && !accepts_gzip(b"gzip; q=0, br"));
        assert!(is_local_host(b"[::1]:8000") && !is_local_host(b"127.0.0.1.site.example:8000"));
    }
}
