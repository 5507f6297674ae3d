//! LZF, the compression of long strings. Only reading: uncompressed strings are valid everywhere.

use crate::Error;

/// No instruction of a byte yields more bytes than this (three bytes that repeat 264).
const EXPANSION_MAX: usize = 88;

/// The `length` bytes that `packed` stands for.
pub(crate) fn decompress(packed: &[u8], length: usize) -> Result<Vec<u8>, Error> {
    const BAD: Error = Error::Data("a compressed string is corrupt");
    if length > packed.len().saturating_mul(EXPANSION_MAX) {
        return Err(BAD);
    }
    let mut out = Vec::with_capacity(length);
    let mut rest = packed;
    while let Some((&control, behind)) = rest.split_first() {
        rest = behind;
        if control < 32 {
            let literal = rest.get(..usize::from(control) + 1).ok_or(BAD)?;
            rest = &rest[literal.len()..];
            if out.len() + literal.len() > length {
                return Err(BAD);
            }
            out.extend_from_slice(literal);
            continue;
        }
        let mut next = || {
            let (&byte, behind) = rest.split_first().ok_or(BAD)?;
            rest = behind;
            Ok::<_, Error>(usize::from(byte))
        };
        let mut repeated = usize::from(control >> 5) + 2;
        if control >> 5 == 7 {
            repeated += next()?;
        }
        let back = (usize::from(control & 31) << 8 | next()?) + 1;
        let from = out.len().checked_sub(back).ok_or(BAD)?;
        if out.len() + repeated > length {
            return Err(BAD);
        }
        if back >= repeated {
            out.extend_from_within(from..from + repeated);
        } else {
            // The bytes overlap with their source: what was just written repeats.
            for at in from..from + repeated {
                out.push(out[at]);
            }
        }
    }
    if out.len() == length { Ok(out) } else { Err(BAD) }
}

#[cfg(test)]
mod tests {
    use super::decompress;

    #[test]
    fn literals_and_repetitions() {
        assert_eq!(decompress(b"\x02abc", 3).unwrap(), b"abc");
        // "ab", then 6 bytes from 2 back.
        assert_eq!(decompress(b"\x01ab\x80\x01", 8).unwrap(), b"abababab");
        // One byte repeated 9 + 255 times.
        assert_eq!(decompress(b"\x00a\xe0\xff\x00", 265).unwrap(), [b'a'; 265]);
    }

    #[test]
    fn damage_is_refused() {
        for (packed, length) in [
            (b"\x02ab".as_slice(), 3),
            (b"\x02abc", 2),
            (b"\x02abc", 4),
            (b"\x00a\x20\x05", 4),
            (b"\x00a\xe0", 10),
            (b"\x00a\x20", 4),
            (b"\x00a", usize::MAX),
        ] {
            assert!(decompress(packed, length).is_err(), "{packed:?} {length}");
        }
    }
}
