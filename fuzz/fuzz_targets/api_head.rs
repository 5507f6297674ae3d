//! Any bytes as a path, query or header value of the REST API: what is accepted survives being
//! encoded again.

#![no_main]

use crabcache::api::decode::{self, Tags};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let escaped: String = bytes.iter().map(|byte| format!("%{byte:02x}")).collect();
    assert_eq!(decode::percent(escaped.as_bytes()).as_deref(), Some(bytes));
    assert_eq!(decode::query(&format!("a={escaped}")), Some(vec![("a".into(), bytes.into())]));
    assert!(decode::percent(bytes).is_none_or(|decoded| decoded.len() <= bytes.len()));
    let text = String::from_utf8_lossy(bytes);
    assert!(decode::query(&text).is_none_or(|pairs| pairs.len() <= text.len()));
    assert!(decode::ttl_ms(bytes).is_none_or(|ms| (1..i64::MAX as u64 / 2).contains(&ms)));
    if let Some((name, password)) = decode::credentials(bytes) {
        assert!(!name.contains(&b':') && name.len() + password.len() < bytes.len());
    }
    if let Some(Tags::Digests(digests)) = decode::tags(bytes) {
        for digest in digests {
            let tag = [&b"\""[..], &digest, b"\""].concat();
            assert_eq!(decode::tags(&tag), Some(Tags::Digests(vec![digest])));
        }
    }
    if let Some(address) = decode::address(bytes) {
        assert_eq!(decode::address(address.to_string().as_bytes()), Some(address));
    }
    assert!(!decode::accepts_gzip(bytes) || text.to_lowercase().contains("gzip"));
    if !bytes.contains(&b':') {
        assert!(!decode::is_local_host(&[bytes, b".example:8000"].concat()));
    }
});
