//! Any bytes as the start of a connection from a proxy: the result does not depend on how they
//! arrive, and a header's address survives being written in version 1.

#![no_main]

use crabcache::guard::proxy::{Header, parse};
use crabcache::limits::connections::PROXY_HEADER_BYTES_MAX;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let whole = parse(bytes);
    let decided = (0..=bytes.len()).find(|len| parse(&bytes[..*len]) != Ok(None));
    let Some(decided) = decided else {
        return assert!(bytes.len() < PROXY_HEADER_BYTES_MAX, "waits for too many bytes");
    };
    assert_eq!(parse(&bytes[..decided]), whole, "later bytes changed the result");
    let Ok(Some(Header { len, source })) = whole else { return };
    assert_eq!(len, decided, "the header includes bytes of the client");
    assert!(len <= PROXY_HEADER_BYTES_MAX);
    if let Some(source) = source {
        let (ip, port) = (source.ip(), source.port());
        let protocol = if ip.is_ipv4() { "TCP4" } else { "TCP6" };
        let line = format!("PROXY {protocol} {ip} {ip} {port} {port}\r\n");
        let expected = Header { len: line.len(), source: Some(source) };
        assert_eq!(parse(line.as_bytes()), Ok(Some(expected)));
    }
});
