//! Writes replies as JSON, one piece at a time. JSON can be six times as long as the reply, so a
//! long response never exists in memory as a whole.

use super::reply::Head;
use crate::limits::api::{JSON_PIECE_BYTES, JSON_STRING_STEP_BYTES};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

/// Produces JSON in short steps. A clone produces the same remainder.
pub(super) trait Source: Clone + Send + 'static {
    /// Writes the next part, which has at most one string. Returns whether more follows.
    fn step(&mut self, out: &mut Output) -> bool;
}

/// The piece that is being written.
#[derive(Clone, Default)]
pub(super) struct Output {
    piece: Vec<u8>,
    unfinished: Option<LongString>,
}

#[derive(Clone)]
struct LongString {
    rest: Bytes,
    encoding: Encoding,
    /// The JSON that its step has written after it.
    suffix: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Base64,
}

impl Encoding {
    /// Appends the content of a string, without quotes.
    fn write(self, bytes: &[u8], out: &mut Vec<u8>) {
        if self == Encoding::Base64 {
            return out.extend_from_slice(STANDARD.encode(bytes).as_bytes());
        }
        let start = out.len();
        // Writing to memory cannot fail.
        let _ = serde_json::to_writer(&mut *out, str::from_utf8(bytes).unwrap_or_default());
        out.pop();
        out.remove(start);
    }
}

impl Output {
    /// Appends text that is already JSON.
    pub(super) fn raw(&mut self, json: impl AsRef<[u8]>) {
        let out = self.unfinished.as_mut().map_or(&mut self.piece, |long| &mut long.suffix);
        out.extend_from_slice(json.as_ref());
    }

    /// Appends bytes as a string, or as `{"base64": "…"}` if they are not UTF-8.
    pub(super) fn bytes(&mut self, bytes: Bytes) {
        if str::from_utf8(&bytes).is_ok() {
            return self.string(bytes, Encoding::Utf8);
        }
        self.raw(r#"{"base64":"#);
        self.string(bytes, Encoding::Base64);
        self.raw("}");
    }

    fn string(&mut self, rest: Bytes, encoding: Encoding) {
        debug_assert!(self.unfinished.is_none(), "a step has at most one string");
        self.raw("\"");
        match rest.len() <= JSON_STRING_STEP_BYTES {
            true => encoding.write(&rest, &mut self.piece),
            false => self.unfinished = Some(LongString { rest, encoding, suffix: Vec::new() }),
        }
        self.raw("\"");
    }

    /// Writes the next part of a long string, and returns whether there was one.
    fn continue_string(&mut self) -> bool {
        let Some(LongString { rest, encoding, suffix }) = &mut self.unfinished else {
            return false;
        };
        let mut len = rest.len().min(JSON_STRING_STEP_BYTES);
        // A character must not be split before one of its continuation bytes.
        while *encoding == Encoding::Utf8 && rest.get(len).is_some_and(|byte| byte >> 6 == 0b10) {
            len -= 1;
        }
        encoding.write(&rest.split_to(len), &mut self.piece);
        if rest.is_empty() {
            self.piece.append(suffix);
            self.unfinished = None;
        }
        true
    }
}

/// The JSON of a source, in pieces of about [`JSON_PIECE_BYTES`].
#[derive(Clone)]
pub(super) struct Pieces<S> {
    /// `None` after its last step.
    source: Option<S>,
    out: Output,
}

impl<S: Source> Pieces<S> {
    pub(super) fn new(source: S) -> Pieces<S> {
        Pieces { source: Some(source), out: Output::default() }
    }
}

impl<S: Source> Iterator for Pieces<S> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        while self.out.piece.len() < JSON_PIECE_BYTES {
            if !self.out.continue_string() {
                let Some(source) = &mut self.source else { break };
                if !source.step(&mut self.out) {
                    self.source = None;
                }
            }
        }
        Some(std::mem::take(&mut self.out.piece).into()).filter(|piece: &Bytes| !piece.is_empty())
    }
}

/// An array with the JSON of each source.
#[derive(Clone)]
pub(super) struct Array<I: Iterator> {
    rest: I,
    /// `None` before the first step.
    current: Option<I::Item>,
}

impl<I: Iterator> Array<I> {
    pub(super) fn new(elements: I) -> Array<I> {
        Array { rest: elements, current: None }
    }
}

impl<I: Iterator<Item: Source> + Clone + Send + 'static> Source for Array<I> {
    fn step(&mut self, out: &mut Output) -> bool {
        if self.current.as_mut().is_some_and(|element| element.step(out)) {
            return true;
        }
        let previous = std::mem::replace(&mut self.current, self.rest.next());
        out.raw(match (previous, &self.current) {
            (None, None) => "[]",
            (None, Some(_)) => "[",
            (Some(_), Some(_)) => ",",
            (Some(_), None) => "]",
        });
        self.current.is_some()
    }
}

/// A complete RESP2 reply as `{"result": …}` or `{"error": "…"}`. It does not recurse, since
/// scripts choose the nesting.
#[derive(Clone)]
pub(super) struct CommandResult {
    reply: Bytes,
    at: usize,
    /// The number of elements that each open array lacks.
    missing: Vec<usize>,
    as_base64: bool,
}

impl CommandResult {
    /// With `as_base64`, all strings but the status `OK` are encoded, as Upstash's clients expect.
    pub(super) fn new(reply: Bytes, as_base64: bool) -> CommandResult {
        CommandResult { reply, at: 0, missing: Vec::new(), as_base64 }
    }

    fn string(&self, part: &[u8], out: &mut Output) {
        let bytes = self.reply.slice_ref(part);
        if self.as_base64 { out.string(bytes, Encoding::Base64) } else { out.bytes(bytes) }
    }
}

impl Source for CommandResult {
    fn step(&mut self, out: &mut Output) -> bool {
        let Some(head) = Head::at(&self.reply, self.at) else { return false };
        let is_result = !self.reply.starts_with(b"-");
        if self.at == 0 && is_result {
            out.raw(r#"{"result":"#);
        }
        self.at = head.end;
        match (head.kind, head.length()) {
            (b'*', Some(0)) => out.raw("[]"),
            (b'*', Some(len)) => {
                out.raw("[");
                self.missing.push(len);
                return true;
            }
            (b'$', Some(len)) => {
                self.string(self.reply.get(self.at..self.at + len).unwrap_or_default(), out);
                self.at += len + 2;
            }
            (b'+', _) if head.text == b"OK" => out.raw(r#""OK""#),
            (b'+', _) => self.string(head.text, out),
            (b':', _) => out.raw(head.text),
            (b'-', _) => {
                out.raw(r#"{"error":"#);
                out.bytes(String::from_utf8_lossy(head.text).into_owned().into());
                out.raw("}");
            }
            _ => out.raw("null"),
        }
        while self.missing.pop_if(|count| *count == 1).is_some() {
            out.raw("]");
        }
        if let Some(count) = self.missing.last_mut() {
            *count -= 1;
            out.raw(",");
        } else if is_result {
            out.raw("}");
        }
        !self.missing.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{Array, CommandResult, Engine, Pieces, STANDARD};
    use crate::limits::api::JSON_PIECE_BYTES_MAX;
    use serde_json::{Value, json};

    fn rendered(replies: &[&[u8]], as_base64: bool) -> Value {
        let result = |reply: &&[u8]| CommandResult::new(reply.to_vec().into(), as_base64);
        let results: Vec<_> = replies.iter().map(result).collect();
        let pieces: Vec<_> = Pieces::new(Array::new(results.into_iter())).collect();
        assert!(pieces.iter().all(|piece| piece.len() <= JSON_PIECE_BYTES_MAX));
        serde_json::from_slice(&pieces.concat()).unwrap()
    }

    #[test]
    fn replies_become_json() {
        let reply = b"*5\r\n*2\r\n+OK\r\n*1\r\n:1\r\n*0\r\n$-1\r\n$1\r\n\xff\r\n*1\r\n-ERR x\r\n";
        for (as_base64, binary) in [(false, json!({ "base64": "/w==" })), (true, json!("/w=="))] {
            let result = json!([["OK", [1]], [], null, binary, [{ "error": "ERR x" }]]);
            let expected = json!([{ "result": result }, { "error": "ERR y" }]);
            assert_eq!(rendered(&[reply, b"-ERR y\r\n"], as_base64), expected);
        }
        assert_eq!(rendered(&[], false), json!([]));
    }

    #[test]
    fn long_strings_are_split_between_characters() {
        for text in ["\0".repeat(100_000), "é\"🦀".repeat(30_001), String::new()] {
            let reply = format!("${}\r\n{text}\r\n", text.len());
            for (as_base64, expected) in [(true, STANDARD.encode(&text)), (false, text)] {
                let expected = json!([{ "result": expected }, { "result": expected }]);
                assert!(rendered(&[reply.as_bytes(); 2], as_base64) == expected);
            }
        }
    }
}
