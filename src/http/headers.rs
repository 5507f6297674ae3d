//! Parses `Authorization` and checks `Host` against DNS rebinding, for the dashboard and the REST
//! API.

use axum::http::{HeaderMap, header};
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};
use std::net::IpAddr;

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

/// The user name and password of `Basic`, or an empty name and the token of `Bearer`.
pub fn credentials(header: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, rest) = header.split_at(memchr::memchr(b' ', header)?);
    let rest = rest.trim_ascii();
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some((Vec::new(), rest.into()));
    }
    let mut name = scheme.eq_ignore_ascii_case(b"basic").then(|| decode_basic(rest))??;
    let password = name.split_off(memchr::memchr(b':', &name)? + 1);
    name.pop();
    Some((name, password))
}

/// Decodes Base64 with any amount of padding, and ignores final bits that do not fill a byte.
fn decode_basic(text: &[u8]) -> Option<Vec<u8>> {
    let digits = str::from_utf8(text).ok()?.trim_end_matches('=');
    let digits = match digits.len() % 4 {
        1 => digits.strip_suffix(|last: char| alphabet::STANDARD.as_str().contains(last))?,
        _ => digits,
    };
    BASE64.decode(digits).ok()
}

/// Whether `Host` is absent or local. Requests that need no login must pass this check.
pub(crate) fn has_local_host(headers: &HeaderMap) -> bool {
    headers.get(header::HOST).is_none_or(|host| is_local_host(host.as_bytes()))
}

/// Whether no website can point this `Host` at the node: it is an address, or a name outside the
/// public DNS.
pub fn is_local_host(host: &[u8]) -> bool {
    let Ok(host) = str::from_utf8(host) else { return false };
    let end = host.rfind(':').filter(|at| !host[*at..].contains(']')).unwrap_or(host.len());
    let name = host[..end].trim_start_matches('[').trim_end_matches(']');
    !name.contains('.')
        || name.parse::<IpAddr>().is_ok()
        || [".localhost", ".local", ".internal"].iter().any(|end| name.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::{credentials, is_local_host};

    #[test]
    fn strangers_cannot_name_a_node() {
        for host in ["127.0.0.1:9090", "[::1]:9090", "localhost:9090", "crab1:9090", "a.internal"] {
            assert!(is_local_host(host.as_bytes()), "{host}");
        }
        for host in ["evil.example:9090", "127.0.0.1.evil.example", "a.localhost.example"] {
            assert!(!is_local_host(host.as_bytes()), "{host}");
        }
    }

    #[test]
    fn credentials_come_in_two_forms() {
        assert_eq!(credentials(b"Bearer se:cret"), Some(("".into(), "se:cret".into())));
        assert_eq!(credentials(b"Basic YW5hOnNlOmNyZXQ="), Some(("ana".into(), "se:cret".into())));
        assert_eq!(credentials(b"basic OnM="), Some(("".into(), "s".into())));
        for wrong in ["", "Basic", "Basic YW5h", "Basic ???", "Digest YW5hOnM="] {
            assert_eq!(credentials(wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn unusual_encodings_are_accepted() {
        for header in ["Basic OnM", "Basic OnM===", "Basic OnN=", "BASIC  OnM=\t"] {
            assert_eq!(credentials(header.as_bytes()), Some(("".into(), "s".into())), "{header}");
        }
        assert_eq!(credentials(b"Basic YTpiA"), Some(("a".into(), "b".into())));
        assert_eq!(credentials(b"Bearer \xff"), Some(("".into(), vec![0xff])));
        assert_eq!([credentials(b"Basic YTpi?"), credentials(b"Basic YT=pi")], [None, None]);
    }
}
