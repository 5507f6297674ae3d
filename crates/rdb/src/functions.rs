//! Payloads of FUNCTION DUMP and RESTORE: `mark u8, source` of each library, then version and
//! CRC-64.

use crate::dump::checked_body;
use crate::input::Input;
use crate::write::put_string;
use crate::{Crc64, Error};

/// What stands before each library.
const LIBRARY: u8 = 245;

/// Most libraries in a payload, each of which takes memory even if it is empty.
const LIBRARIES_MAX: usize = 65_536;

/// Redis 7.0, the first that has functions.
const VERSION: u16 = 10;

/// Writes the sources of libraries.
pub fn dump_functions<'s>(sources: impl IntoIterator<Item = &'s [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for source in sources {
        out.push(LIBRARY);
        put_string(&mut out, source);
    }
    out.extend_from_slice(&VERSION.to_le_bytes());
    let sum = Crc64::of(&out);
    out.extend_from_slice(&sum.to_le_bytes());
    out
}

/// Reads the sources of libraries, which may take `memory_max` bytes together.
pub fn load_functions(payload: &[u8], memory_max: u64) -> Result<Vec<Vec<u8>>, Error> {
    let (mut rest, _version) = checked_body(payload)?;
    let mut sources = Vec::new();
    let mut memory_left = memory_max;
    while let Some((&LIBRARY, after)) = rest.split_first() {
        if sources.len() == LIBRARIES_MAX {
            return Err(Error::TooLarge);
        }
        rest = after;
        let source = Input::new(&mut rest, memory_left).string()?;
        memory_left = memory_left.saturating_sub(source.len() as u64);
        sources.push(source);
    }
    match rest.first() {
        None => Ok(sources),
        Some(mark) => Err(Error::Type(*mark)),
    }
}

#[cfg(test)]
mod tests {
    use super::{dump_functions, load_functions};
    use crate::Error;

    #[test]
    fn libraries_are_read_as_they_were_written() {
        let long = "x".repeat(20_000);
        let sources = [&b"#!lua name=a\n"[..], long.as_bytes()];
        let payload = dump_functions(sources);
        assert_eq!(load_functions(&payload, 1 << 20).unwrap(), sources);
        assert!(matches!(load_functions(&payload, 1000), Err(Error::TooLarge)));
        let mut damaged = payload.clone();
        damaged[3] ^= 1;
        assert!(matches!(load_functions(&damaged, 1 << 20), Err(Error::Checksum)));
        assert!(matches!(load_functions(b"xx", 1 << 20), Err(Error::Checksum)));
        assert!(load_functions(&dump_functions([]), 0).unwrap().is_empty());
        let many = dump_functions(vec![&b""[..]; 100_000]);
        assert!(matches!(load_functions(&many, 1 << 20), Err(Error::TooLarge)));
    }

    #[test]
    fn payloads_of_redis_are_read() {
        // FUNCTION DUMP of Redis 7.0.15, which compresses long sources.
        let payload = b"\xf5\xc3@`@\x9c\x1f#!lua name=lib\nredis.register_fu\x0fnction('first', \
            \xe0\x00\x11\x12keys, args) return @\x12\x04 end)\xe0\x11F\x04other\xe0\x1dF\x01d)\n\
            \x00\xe5\x11K\x93\xb2\xdd\xbd\x10";
        let function = |name| {
            format!("\nredis.register_function('{name}', function(keys, args) return keys end)")
        };
        let source = format!("#!lua name=lib{}{}", function("first"), function("other"));
        assert_eq!(load_functions(payload, 1 << 20).unwrap(), [source.as_bytes()]);
    }
}
