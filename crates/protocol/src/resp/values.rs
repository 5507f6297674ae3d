//! Finds the end of encoded replies, to split, nest or rewrite them.

use crate::command::reply::ReplyWriter;
use memchr::memchr;

/// End of the value that begins at `at`, including nested values. `None` if it is incomplete or
/// invalid.
pub fn value_end(bytes: &[u8], mut at: usize) -> Option<usize> {
    let mut missing = 1u64;
    while missing > 0 {
        let (kind, number, end) = head(bytes, at)?;
        at = end;
        missing -= 1;
        match kind {
            b'$' | b'=' | b'!' => {
                if let Ok(len) = usize::try_from(number?) {
                    at = at.checked_add(len)?.checked_add(2).filter(|end| *end <= bytes.len())?;
                }
            }
            b'*' | b'~' | b'>' => missing += u64::try_from(number?).unwrap_or(0),
            b'%' => missing = missing.checked_add(u64::try_from(number?).ok()?.checked_mul(2)?)?,
            b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => {}
            _ => return None,
        }
    }
    Some(at)
}

/// For each of the consecutive whole values in `bytes`, its text if it is an error, otherwise
/// `None`. A nested error counts as part of the enclosing value.
pub fn outcomes(bytes: &[u8]) -> impl Iterator<Item = Option<&str>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let from = at;
        at = value_end(bytes, from).filter(|_| from < bytes.len())?;
        let text = bytes[from..at].strip_prefix(b"-").and_then(|text| text.strip_suffix(b"\r\n"));
        Some(text.map(|text| std::str::from_utf8(text).unwrap_or_default()))
    })
}

/// The number of an array or of an integer that begins at `at`, and where what follows begins.
pub fn number(bytes: &[u8], at: usize, kind: u8) -> Option<(i64, usize)> {
    let (found, number, end) = head(bytes, at)?;
    (found == kind).then_some(())?;
    Some((number?, end))
}

/// Writes encoded values to `out` once more. `None` if they are incomplete or invalid.
pub fn replay(bytes: &[u8], out: &mut dyn ReplyWriter) -> Option<()> {
    let mut at = 0;
    while at < bytes.len() {
        let (kind, number, end) = head(bytes, at)?;
        let line = std::str::from_utf8(bytes.get(at + 1..end - 2)?).ok()?;
        at = end;
        match kind {
            b'+' => out.simple(line),
            b'-' => out.error(line),
            b':' => out.integer(number?),
            b'_' => out.null(),
            b'#' => out.boolean(line == "t"),
            b',' => out.double(line.replace("inf", "infinity").parse().ok()?),
            b'*' | b'~' | b'%' | b'$' | b'=' if number? < 0 => out.null(),
            b'*' => out.array(number? as usize),
            b'~' => out.set(number? as usize),
            b'%' => out.map(number? as usize),
            b'$' | b'=' => {
                let text = bytes.get(at..at.checked_add(number? as usize)?)?;
                at += text.len() + 2;
                match kind {
                    b'$' => out.bulk(text),
                    _ => out.verbatim(&String::from_utf8_lossy(text.get(4..)?)),
                }
            }
            _ => return None,
        }
    }
    Some(())
}

/// The type byte of a value, its number if it has one, and where the next line begins.
#[inline]
fn head(bytes: &[u8], at: usize) -> Option<(u8, Option<i64>, usize)> {
    let (kind, text) = bytes.get(at..)?.split_first()?;
    let mut number = 0;
    // Most lines are a short length, which needs neither a search nor a check for overflow.
    for (digits, byte) in text.iter().enumerate().take(10) {
        match byte {
            b'0'..=b'9' => number = number * 10 + i64::from(byte - b'0'),
            b'\r' if digits > 0 && text.get(digits + 1) == Some(&b'\n') => {
                return Some((*kind, Some(number), at + digits + 3));
            }
            _ => break,
        }
    }
    any_head(bytes, at)
}

/// Like [`head`], for a line of any form.
fn any_head(bytes: &[u8], at: usize) -> Option<(u8, Option<i64>, usize)> {
    let rest = bytes.get(at..)?;
    let line = &rest[..memchr(b'\n', rest)?];
    let (kind, text) = line.strip_suffix(b"\r")?.split_first()?;
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    Some((*kind, number, at + line.len() + 1))
}

#[cfg(test)]
mod tests {
    use super::{number, outcomes, replay, value_end};
    use crate::command::reply::{Reply, ReplyBuilder};
    use crate::resp::{Encoder, Output, Version};

    #[test]
    fn values_are_written_again() {
        let pairs = vec![(Reply::bulk("a\r\n"), Reply::Double(1.5))];
        let values = vec![
            Reply::ok(),
            Reply::error("ERR x"),
            Reply::Integer(-3),
            Reply::Null,
            Reply::Boolean(true),
            Reply::Map(pairs),
            Reply::Set(vec![Reply::Verbatim("text".into())]),
        ];
        let all = Reply::Array(values);
        let mut output = Output::new();
        all.write(&mut Encoder::new(&mut output, Version::Resp3));
        let (encoded, mut out) = (output.as_one().unwrap(), ReplyBuilder::default());
        assert_eq!(replay(encoded, &mut out), Some(()));
        assert_eq!(out.finish(), [all]);
        assert_eq!(replay(&encoded[..encoded.len() - 4], &mut ReplyBuilder::default()), None);
    }

    #[test]
    fn a_value_ends_with_all_that_it_holds() {
        let all: [&[u8]; 9] = [
            b"+OK\r\n",
            b"-ERR x\r\n",
            b":12\r\n",
            b"$-1\r\n",
            b"$2\r\n\r\n\r\n",
            b"*2\r\n$1\r\na\r\n*1\r\n:1\r\n",
            b"%1\r\n+a\r\n~1\r\n_\r\n",
            b"*0\r\n",
            b"*-1\r\n",
        ];
        for value in all {
            let bytes = [value, b":0\r\n"].concat();
            assert_eq!(value_end(&bytes, 0), Some(value.len()));
            for cut in 0..value.len() {
                assert_eq!(value_end(&value[..cut], 0), None);
            }
        }
        assert_eq!(value_end(b"?\r\n", 0), None);
        assert_eq!(value_end(b"$9223372036854775807\r\n", 0), None);
        assert_eq!(number(b":-3\r\n", 0, b':'), Some((-3, 5)));
        assert_eq!(number(b"*2\r\n", 0, b':'), None);
    }

    #[test]
    fn errors_are_found_among_whole_values() {
        let bytes = b"+OK\r\n-OOM no\r\n$7\r\n-ERR x\n\r\n*1\r\n-ERR in\r\n-ERR\r\n";
        let found = [None, Some("OOM no"), None, None, Some("ERR")];
        assert_eq!(outcomes(bytes).collect::<Vec<_>>(), found);
        assert_eq!(outcomes(b"").count(), 0);
        assert_eq!(outcomes(b"$3\r\nab").count(), 0);
    }
}
