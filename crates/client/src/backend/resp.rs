//! Encodes commands and decodes RESP3 replies. No I/O.

use crate::limits::{REPLY_BYTES_MAX, REPLY_DEPTH_MAX};
use bytes::{Buf, Bytes, BytesMut};

/// A server's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Value {
    /// No value.
    Null,
    /// An integer, or a boolean as 0 or 1.
    Integer(i64),
    /// A string, a status such as `OK`, or a number with a fraction as text.
    Bytes(Bytes),
    /// An array or a set, or a map as its keys and values in turn.
    Array(Vec<Value>),
    /// An error inside an array.
    Error(String),
}

impl Value {
    /// The bytes of a string.
    pub fn as_bytes(&self) -> Option<&Bytes> {
        if let Value::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    /// A string, if it is UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        str::from_utf8(self.as_bytes()?).ok()
    }

    /// An integer, or a string that spells one.
    pub fn as_i64(&self) -> Option<i64> {
        if let Value::Integer(number) = self { Some(*number) } else { self.as_str()?.parse().ok() }
    }

    /// The elements of an array; none for other values.
    pub fn elements(&self) -> &[Value] {
        if let Value::Array(elements) = self { elements } else { &[] }
    }

    /// The value of a key in a map.
    pub fn field(&self, name: &str) -> Option<&Value> {
        self.elements().chunks(2).find(|pair| pair[0].as_str() == Some(name))?.get(1)
    }
}

pub(super) fn write_command(words: &[&[u8]], out: &mut Vec<u8>) {
    let length = |kind: u8, len: usize, out: &mut Vec<u8>| {
        out.push(kind);
        out.extend_from_slice(itoa::Buffer::new().format(len).as_bytes());
        out.extend_from_slice(b"\r\n");
    };
    length(b'*', words.len(), out);
    for word in words {
        length(b'$', word.len(), out);
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Frame {
    Reply(Value),
    Push(Value),
}

/// The input is not RESP, or exceeds a limit.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Invalid;

/// Decodes a stream. It keeps the arrays that have begun, so no element is read twice.
#[derive(Default)]
pub(super) struct Decoder {
    /// The elements so far, and how many there will be.
    open: Vec<(Vec<Value>, usize)>,
    is_push: bool,
    /// Memory of the current frame.
    bytes: usize,
}

impl Decoder {
    /// Takes the next frame from `input`; `None` if more is needed.
    pub(super) fn next(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, Invalid> {
        while let Some(mut value) = self.scalar(input)? {
            loop {
                let Some((mut elements, len)) = self.open.pop() else {
                    self.bytes = 0;
                    return Ok(Some(if self.is_push {
                        Frame::Push(value)
                    } else {
                        Frame::Reply(value)
                    }));
                };
                elements.push(value);
                if elements.len() < len {
                    self.open.push((elements, len));
                    break;
                }
                value = Value::Array(elements);
            }
        }
        Ok(None)
    }

    /// Takes the next value without elements, and opens the arrays before it.
    fn scalar(&mut self, input: &mut BytesMut) -> Result<Option<Value>, Invalid> {
        loop {
            let Some(&kind) = input.first() else { return Ok(None) };
            if !b"$=!*~>%+,(-:#_".contains(&kind)
                || self.bytes + input.len() > REPLY_BYTES_MAX
                || self.open.len() > REPLY_DEPTH_MAX
            {
                return Err(Invalid);
            }
            let Some(end) = input.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
            let line = input[1..end].strip_suffix(b"\r").ok_or(Invalid)?;
            let number =
                || str::from_utf8(line).ok().and_then(|it| it.parse::<i64>().ok()).ok_or(Invalid);
            let len = || {
                usize::try_from(number()?).ok().filter(|it| *it <= REPLY_BYTES_MAX).ok_or(Invalid)
            };
            if self.open.is_empty() {
                self.is_push = kind == b'>';
            }
            let (mut text, mut used, mut known) = (1..end - 1, end + 1, None);
            match kind {
                b'$' | b'*' if line == b"-1" => known = Some(Value::Null),
                b'_' => known = Some(Value::Null),
                b':' => known = Some(Value::Integer(number()?)),
                b'#' => known = Some(Value::Integer((line == b"t").into())),
                b'$' | b'=' | b'!' => {
                    let len = len()?;
                    // A verbatim string begins with its format, such as `txt:`.
                    text = used + if kind == b'=' { len.min(4) } else { 0 }..used + len;
                    used += len + 2;
                    if input.get(used - 2..used).is_some_and(|end| end != b"\r\n") {
                        return Err(Invalid);
                    }
                }
                b'*' | b'~' | b'>' | b'%' if len()? == 0 => known = Some(Value::Array(Vec::new())),
                b'*' | b'~' | b'>' | b'%' => {
                    self.open.push((Vec::new(), len()? << u8::from(kind == b'%')));
                    input.advance(used);
                    continue;
                }
                _ => {}
            }
            if input.len() < used {
                return Ok(None);
            }
            self.bytes += used + size_of::<Value>();
            let value = known.unwrap_or_else(|| match kind {
                b'-' | b'!' => Value::Error(String::from_utf8_lossy(&input[text]).into()),
                // A slice would keep the whole buffer alive.
                _ => Value::Bytes(Bytes::copy_from_slice(&input[text])),
            });
            input.advance(used);
            return Ok(Some(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BytesMut, Decoder, Frame, Invalid, Value};
    use proptest::proptest;

    fn decode(bytes: &[u8], step: usize) -> Result<Vec<Frame>, Invalid> {
        let (mut decoder, mut input, mut frames) =
            (Decoder::default(), BytesMut::new(), Vec::new());
        for piece in bytes.chunks(step) {
            input.extend_from_slice(piece);
            while let Some(frame) = decoder.next(&mut input)? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    #[test]
    fn all_types_are_decoded() {
        let bytes =
            b">2\r\n$2\r\n\r\n\r\n_\r\n%2\r\n=5\r\ntxt:a\r\n*0\r\n#t\r\n*1\r\n-E\r\n:-7\r\n";
        let (text, array) = (|it: &'static str| Value::Bytes(it.into()), Value::Array);
        let map = vec![
            text("a"),
            array(vec![]),
            Value::Integer(1),
            array(vec![Value::Error("E".into())]),
        ];
        let expected = [
            Frame::Push(array(vec![text("\r\n"), Value::Null])),
            Frame::Reply(array(map)),
            Frame::Reply(Value::Integer(-7)),
        ];
        assert_eq!(decode(bytes, 1).unwrap(), expected);
        assert_eq!(decode(b"*00\r\n", 1).unwrap(), [Frame::Reply(array(vec![]))]);
        for invalid in ["HTTP/1.1", "$1\r\nabc", "$99999999999\r\n", &"*1\r\n".repeat(100)] {
            assert_eq!(decode(invalid.as_bytes(), 7), Err(Invalid));
        }
    }

    proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

        #[test]
        fn the_result_does_not_depend_on_the_pieces(text in "([-$=*>%+:_]-?[0-3]?\r?\r?\n){0,9}") {
            assert_eq!(decode(text.as_bytes(), 1), decode(text.as_bytes(), 1000));
        }
    }
}
