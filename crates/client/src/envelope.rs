//! The stored format of values and leases. Numbers are little-endian.
//!
//! ```text
//! lease   C7 00 | 16 random bytes
//! value   C7 01 | codec u8 | version u16 | fresh until u64 | load time u32 | tag count u8
//!         | (tag u64, its version u64)… | length before LZ4 u32, or 0 | payload
//! ```
//!
//! A value with its own TTL begins with C7 02 instead. Clients that know only format 1 would serve
//! it after that TTL, and so must miss it.

use crate::limits::{COMPRESSED_BYTES_MIN, VALUE_BYTES_MAX};
use bytes::{Buf, BufMut, TryGetError};
use smallvec::SmallVec;
use std::borrow::Cow;

const LEASE: [u8; 2] = [0xc7, 0];
const VALUE: [u8; 2] = [0xc7, 1];
const VALUE_WITH_OWN_TTL: [u8; 2] = [0xc7, 2];
const TOKEN_BYTES: usize = 16;

/// The hash of each tag's name, with the version that it had before the value was loaded.
pub(crate) type Tags = SmallVec<(u64, u64), 2>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) codec: u8,
    /// The application's version of the type.
    pub(crate) version: u16,
    /// By the server's clock.
    pub(crate) fresh_until_ms: u64,
    /// Whether the value is neither refreshed before that time nor served after it.
    pub(crate) has_own_ttl: bool,
    pub(crate) load_ms: u32,
    pub(crate) tags: Tags,
}

pub(crate) fn lease(token: [u8; TOKEN_BYTES]) -> Vec<u8> {
    [&LEASE[..], &token].concat()
}

pub(crate) fn is_lease(bytes: &[u8]) -> bool {
    bytes.strip_prefix(&LEASE).is_some_and(|token| token.len() == TOKEN_BYTES)
}

/// The caller has checked the number of tags and the size of the payload.
pub(crate) fn encode(header: &Header, payload: &[u8], compresses: bool) -> Vec<u8> {
    let packed = (compresses && payload.len() >= COMPRESSED_BYTES_MIN)
        .then(|| lz4_flex::block::compress(payload))
        .filter(|packed| packed.len() <= payload.len() / 10 * 9);
    let body = packed.as_deref().unwrap_or(payload);
    let mut out = Vec::with_capacity(22 + 16 * header.tags.len() + body.len());
    out.put_slice(if header.has_own_ttl { &VALUE_WITH_OWN_TTL } else { &VALUE });
    out.put_u8(header.codec);
    out.put_u16_le(header.version);
    out.put_u64_le(header.fresh_until_ms);
    out.put_u32_le(header.load_ms);
    out.put_u8(header.tags.len() as u8);
    for (tag, version) in &header.tags {
        out.put_u64_le(*tag);
        out.put_u64_le(*version);
    }
    out.put_u32_le(if packed.is_some() { payload.len() as u32 } else { 0 });
    out.put_slice(body);
    out
}

/// The header and the payload; `None` for any other format.
pub(crate) fn decode(bytes: &[u8]) -> Option<(Header, Cow<'_, [u8]>)> {
    let (format @ (&VALUE | &VALUE_WITH_OWN_TTL), mut rest) = bytes.split_first_chunk::<2>()?
    else {
        return None;
    };
    let header = take_header(&mut rest, *format == VALUE_WITH_OWN_TTL).ok()?;
    let payload = match rest.try_get_u32_le().ok()? as usize {
        0 => rest.into(),
        len @ ..=VALUE_BYTES_MAX => {
            lz4_flex::block::decompress(rest, len).ok().filter(|it| it.len() == len)?.into()
        }
        _ => return None,
    };
    Some((header, payload))
}

fn take_header(bytes: &mut &[u8], has_own_ttl: bool) -> Result<Header, TryGetError> {
    let mut header = Header {
        codec: bytes.try_get_u8()?,
        version: bytes.try_get_u16_le()?,
        fresh_until_ms: bytes.try_get_u64_le()?,
        has_own_ttl,
        load_ms: bytes.try_get_u32_le()?,
        tags: Tags::new(),
    };
    for _ in 0..bytes.try_get_u8()? {
        header.tags.push((bytes.try_get_u64_le()?, bytes.try_get_u64_le()?));
    }
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::{Header, VALUE_BYTES_MAX, decode, encode};
    use proptest::collection::vec;
    use proptest::proptest;

    fn header() -> Header {
        Header {
            codec: 1,
            version: 2,
            fresh_until_ms: 3,
            has_own_ttl: false,
            load_ms: 4,
            tags: vec![(5, 6)].into(),
        }
    }

    #[test]
    fn format_1_keeps_its_bytes() {
        let start = b"\xc7\x01\x01\x02\0\x03\0\0\0\0\0\0\0\x04\0\0\0\x01";
        let start = [&start[..], b"\x05\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0"].concat();
        assert_eq!(encode(&header(), b"ab", true), [&start[..], b"\0\0\0\0ab"].concat());
        let packed = [&start[..], b"\x14\0\0\0\x1aa\x01\0\x50aaaaa"].concat();
        assert_eq!(decode(&packed), Some((header(), vec![b'a'; 20].into())));
    }

    #[test]
    fn format_2_keeps_its_bytes() {
        let header = Header { has_own_ttl: true, tags: Vec::new().into(), ..header() };
        let bytes = b"\xc7\x02\x01\x02\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\0ab";
        assert_eq!(encode(&header, b"ab", true), bytes);
        assert_eq!(decode(bytes), Some((header, b"ab".into())));
    }

    proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

        #[test]
        fn values_round_trip_and_damage_is_bounded(
            payload in vec(0..2u8, 0..3000), at in 0..80usize, byte: u8, len in 0..3000usize
        ) {
            let mut bytes = encode(&header(), &payload, true);
            assert_eq!(decode(&bytes), Some((header(), payload.into())));
            bytes.get_mut(at).into_iter().for_each(|it| *it = byte);
            bytes.truncate(len);
            assert!(decode(&bytes).is_none_or(|(_, payload)| payload.len() <= VALUE_BYTES_MAX));
        }
    }
}
