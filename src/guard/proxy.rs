//! Parses the header of the PROXY protocol, versions 1 and 2, with which a load balancer reports
//! its client's address. Pure.

use crate::limits::connections::PROXY_HEADER_BYTES_MAX;
use std::net::{IpAddr, SocketAddr};

const V1_SIGNATURE: &[u8] = b"PROXY ";
/// Longest line of version 1, with its CR LF.
const V1_BYTES_MAX: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The signature, the version and command, the address family, and the length of the rest.
const V2_FIXED_BYTES: usize = 16;

/// A complete header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Its length in bytes. What follows is from the client.
    pub len: usize,
    /// The client's address; `None` if the proxy speaks for itself or its client has no IP address.
    pub source: Option<SocketAddr>,
}

/// Why bytes are not a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// They begin with neither signature.
    #[error("the listener has the option proxy, but the connection has no PROXY header")]
    Missing,
    /// This part of the header is wrong.
    #[error("invalid {0} in the PROXY header")]
    Invalid(&'static str),
    /// The header exceeds the limit of its version.
    #[error("the PROXY header is too long")]
    TooLong,
}

/// Parses the first bytes of a connection; `None` if more are needed.
///
/// # Errors
/// When no further bytes could make them a valid header.
pub fn parse(bytes: &[u8]) -> Result<Option<Header>, ProxyError> {
    if bytes.starts_with(V1_SIGNATURE) {
        parse_v1(bytes)
    } else if bytes.starts_with(V2_SIGNATURE) {
        parse_v2(bytes)
    } else if V1_SIGNATURE.starts_with(bytes) || V2_SIGNATURE.starts_with(bytes) {
        Ok(None)
    } else {
        Err(ProxyError::Missing)
    }
}

fn parse_v1(bytes: &[u8]) -> Result<Option<Header>, ProxyError> {
    let Some(end) = memchr::memchr(b'\n', &bytes[..bytes.len().min(V1_BYTES_MAX)]) else {
        return if bytes.len() < V1_BYTES_MAX { Ok(None) } else { Err(ProxyError::TooLong) };
    };
    let line = bytes[V1_SIGNATURE.len()..end].strip_suffix(b"\r");
    let line = line.and_then(|line| str::from_utf8(line).ok());
    let words: Vec<&str> = line.ok_or(ProxyError::Invalid("line"))?.split(' ').collect();
    let source = match words[..] {
        ["UNKNOWN", ..] => None,
        [protocol @ ("TCP4" | "TCP6"), source, target, source_port, target_port] => {
            v1_address(protocol, target, target_port)?;
            Some(v1_address(protocol, source, source_port)?)
        }
        _ => return Err(ProxyError::Invalid("line")),
    };
    Ok(Some(Header { len: end + 1, source }))
}

fn v1_address(protocol: &str, address: &str, port: &str) -> Result<SocketAddr, ProxyError> {
    let address = address.parse().ok().filter(|it: &IpAddr| it.is_ipv4() == (protocol == "TCP4"));
    // Neither a sign nor leading zeros are allowed.
    let port = port.parse().ok().filter(|number: &u16| number.to_string() == port);
    let address = address.ok_or(ProxyError::Invalid("address"))?.to_canonical();
    Ok(SocketAddr::new(address, port.ok_or(ProxyError::Invalid("port"))?))
}

fn parse_v2(bytes: &[u8]) -> Result<Option<Header>, ProxyError> {
    let Some(&[.., command, family, high, low]) = bytes.first_chunk::<V2_FIXED_BYTES>() else {
        return Ok(None);
    };
    let is_local = match command {
        0x20 => true,
        0x21 => false,
        _ => return Err(ProxyError::Invalid("version or command")),
    };
    let len = V2_FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if len > PROXY_HEADER_BYTES_MAX {
        return Err(ProxyError::TooLong);
    }
    let Some(addresses) = bytes.get(V2_FIXED_BYTES..len) else { return Ok(None) };
    let source = match family {
        _ if is_local => None,
        // TCP over IPv4 and IPv6.
        0x11 => Some(v2_address::<4>(addresses)?),
        0x21 => Some(v2_address::<16>(addresses)?),
        // Unspecified, or a Unix socket.
        0x00 | 0x31 => None,
        _ => return Err(ProxyError::Invalid("address family")),
    };
    Ok(Some(Header { len, source }))
}

/// Reads the source from two addresses of `N` bytes and two ports. Extensions may follow.
fn v2_address<const N: usize>(bytes: &[u8]) -> Result<SocketAddr, ProxyError>
where
    IpAddr: From<[u8; N]>,
{
    match (bytes.first_chunk::<N>(), bytes.get(2 * N..)) {
        (Some(address), Some(&[high, low, _, _, ..])) => {
            let address = IpAddr::from(*address).to_canonical();
            Ok(SocketAddr::new(address, u16::from_be_bytes([high, low])))
        }
        _ => Err(ProxyError::Invalid("length")),
    }
}

#[cfg(test)]
mod tests {
    use super::{Header, ProxyError, V2_SIGNATURE, parse};

    fn v2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        [V2_SIGNATURE, &[command, family], &(body.len() as u16).to_be_bytes(), body].concat()
    }

    #[test]
    fn headers_are_parsed_once_they_are_complete() {
        let six = [&[0xfd][..], &[0; 14], &[9], &[0; 16], &[0, 80, 0, 1], b"extension"].concat();
        for (header, source) in [
            (b"PROXY TCP4 10.2.0.9 10.0.0.1 4711 7001\r\n".to_vec(), Some("10.2.0.9:4711")),
            (b"PROXY TCP6 ::ffff:10.2.0.9 ::1 1 2\r\n".to_vec(), Some("10.2.0.9:1")),
            (b"PROXY UNKNOWN anything\r\n".to_vec(), None),
            (v2(0x21, 0x11, &[10, 2, 0, 9, 10, 0, 0, 1, 1, 0, 0, 1]), Some("10.2.0.9:256")),
            (v2(0x21, 0x21, &six), Some("[fd00::9]:80")),
            (v2(0x20, 0x11, &[]), None),
        ] {
            assert!((0..header.len()).all(|len| parse(&header[..len]) == Ok(None)));
            let expected = Header { len: header.len(), source: source.map(|s| s.parse().unwrap()) };
            assert_eq!(parse(&[&header[..], b"PING\r\n"].concat()), Ok(Some(expected)));
        }
    }

    #[test]
    fn invalid_headers_are_refused() {
        use ProxyError::{Invalid, Missing, TooLong};
        for (header, error) in [
            (b"PING\r\n".to_vec(), Missing),
            (b"PROXY \n".to_vec(), Invalid("line")),
            (b"PROXY TCP4 10.2.0.9 10.0.0.1 4711\r\n".to_vec(), Invalid("line")),
            (b"PROXY TCP4 ::1 10.0.0.1 1 2\r\n".to_vec(), Invalid("address")),
            (b"PROXY TCP4 10.2.0.9 10.0.0.1 +1 2\r\n".to_vec(), Invalid("port")),
            ([&b"PROXY "[..], &[b'x'; 101]].concat(), TooLong),
            (v2(0x11, 0x11, &[0; 12]), Invalid("version or command")),
            (v2(0x21, 0x12, &[0; 12]), Invalid("address family")),
            (v2(0x21, 0x11, &[0; 11]), Invalid("length")),
            (v2(0x21, 0x11, &[0; 5000])[..16].to_vec(), TooLong),
        ] {
            assert_eq!(parse(&header), Err(error), "{}", header.escape_ascii());
        }
    }
}
