//! Writes events in the `text/event-stream` format. No message or name can end a line early.

use crate::limits::streams::CHUNK_BYTES;
use crate::messages::streams::{Entry, Event, Position};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io::Write;

/// How a stream shows its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// The message itself, for a stream of one channel.
    Plain,
    /// JSON with the channel and the message.
    Json,
}

/// The next pieces of a response.
#[derive(Debug, Default)]
pub(super) struct Output {
    pieces: VecDeque<Bytes>,
    /// The text after `pieces`.
    text: Vec<u8>,
}

impl Output {
    /// Whether it should be sent before more is added.
    pub(super) fn is_full(&self) -> bool {
        !self.pieces.is_empty() || self.text.len() >= CHUNK_BYTES
    }

    /// Takes the next piece. An empty output holds no buffer.
    pub(super) fn take(&mut self) -> Option<Bytes> {
        let text =
            || Some(std::mem::take(&mut self.text).into()).filter(|it: &Bytes| !it.is_empty());
        self.pieces.pop_front().or_else(text)
    }

    /// Begins a stream. The ID lets a client resume even if it has received no event.
    pub(super) fn begin(&mut self, retry_ms: u64, id: impl Iterator<Item = Position>) {
        let _ = writeln!(self.text, "retry: {retry_ms}");
        self.id(id);
        self.text.push(b'\n');
    }

    pub(super) fn keep_alive(&mut self) {
        self.text.extend(b": keep-alive\n\n");
    }

    pub(super) fn event(
        &mut self,
        format: Format,
        event: &Event,
        id: impl Iterator<Item = Position>,
    ) {
        self.id(id);
        match (&event.entry, format) {
            (Entry::Gap(reason), _) => {
                self.text.extend(b"event: gap\n");
                self.json(&json!({"channel": value(&event.channel), "reason": reason.name()}));
            }
            (Entry::Message(payload), Format::Json) => {
                self.json(&json!({"channel": value(&event.channel), "data": value(payload)}));
            }
            (Entry::Message(payload), Format::Plain) => self.plain(payload),
        }
        self.text.push(b'\n');
    }

    fn id(&mut self, positions: impl Iterator<Item = Position>) {
        for (index, position) in positions.enumerate() {
            let _ = write!(self.text, "{}{position}", if index == 0 { "id: " } else { "," });
        }
        self.text.push(b'\n');
    }

    fn json(&mut self, value: &Value) {
        let _ = writeln!(self.text, "data: {value}");
    }

    fn plain(&mut self, payload: &Bytes) {
        // Clients would turn a carriage return into a line feed, and C strings end at NUL.
        if memchr::memchr2(b'\r', 0, payload).is_some() || str::from_utf8(payload).is_err() {
            let _ = writeln!(self.text, "event: base64\ndata: {}", STANDARD.encode(payload));
            return;
        }
        for line in payload.split(|byte| *byte == b'\n') {
            self.text.extend(b"data: ");
            if line.len() < CHUNK_BYTES {
                self.text.extend(line);
            } else {
                // All streams share a long line.
                let before = std::mem::take(&mut self.text).into();
                self.pieces.extend([before, payload.slice_ref(line)]);
            }
            self.text.push(b'\n');
        }
    }
}

/// Bytes as a JSON string, or as `{"base64": …}` if they are not UTF-8.
fn value(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| json!({"base64": STANDARD.encode(bytes)}), Value::from)
}

#[cfg(test)]
mod tests {
    use super::{Format, Output, value};
    use crate::messages::streams::{Entry, Event, GapReason, Position};
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    /// The name and data of the only event that a browser finds in the output.
    fn received(format: Format, channel: &[u8], entry: Entry) -> (String, String) {
        let (mut output, event) =
            (Output::default(), Event { channel: channel.to_vec().into(), entry });
        output.event(format, &event, [Position { epoch: 10, number: 1 }; 2].into_iter());
        let text =
            String::from_utf8(std::iter::from_fn(|| output.take()).flatten().collect()).unwrap();
        let lines = text.strip_prefix("id: a-1,a-1\n").unwrap().strip_suffix("\n\n").unwrap();
        assert!(!lines.contains(['\r', '\0']));
        let (mut name, mut data) = ("message", Vec::new());
        for line in lines.split('\n') {
            match line.split_once(": ").unwrap() {
                ("event", text) => name = text,
                ("data", text) => data.push(text),
                other => panic!("{other:?}"),
            }
        }
        (name.into(), data.join("\n"))
    }

    fn awkward() -> impl Strategy<Value = Vec<u8>> {
        let words: &[&[u8]] = &[
            b"\n",
            b"\r",
            b"\0",
            b"\xff",
            b" ",
            b":",
            b"id: 1",
            b"\"",
            "é".as_bytes(),
            &[b'x'; 9000],
        ];
        prop::collection::vec(prop::sample::select(words.to_vec()), 0..6).prop_map(|it| it.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(testkit::scaled(256)))]

        #[test]
        fn any_message_and_name_arrive_unchanged(channel in awkward(), payload in awkward()) {
            let message = Entry::Message(payload.clone().into());
            let (name, data) = received(Format::Plain, &channel, message.clone());
            let data = if name == "base64" { STANDARD.decode(data).unwrap() } else { data.into() };
            prop_assert_eq!(data, payload.clone());

            let (name, data) = received(Format::Json, &channel, message);
            let expected = json!({"channel": value(&channel), "data": value(&payload)});
            prop_assert_eq!((name, data.parse::<Value>().unwrap()), ("message".into(), expected));

            let (name, data) = received(Format::Plain, &channel, Entry::Gap(GapReason::Lost));
            let expected = json!({"channel": value(&channel), "reason": "lost"});
            prop_assert_eq!((name, data.parse::<Value>().unwrap()), ("gap".into(), expected));
        }
    }
}
