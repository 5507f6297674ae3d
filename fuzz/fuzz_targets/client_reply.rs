//! Any bytes as a stream of replies to the Rust client.

#![no_main]

#[expect(dead_code, reason = "only the decoder and the encoder are used")]
#[path = "../../crates/client/src/backend/resp.rs"]
mod resp;

/// The decoder's limits, with a depth that short inputs reach.
mod limits {
    pub(crate) const REPLY_BYTES_MAX: usize = 1 << 30;
    pub(crate) const REPLY_DEPTH_MAX: usize = 8;
}

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use resp::{Decoder, Frame, Value};

/// Returns the frames, and whether an error followed them.
fn decode(bytes: &[u8], read_size: usize) -> (Vec<Frame>, bool) {
    let (mut decoder, mut input, mut frames) = (Decoder::default(), BytesMut::new(), Vec::new());
    for piece in bytes.chunks(read_size) {
        input.extend_from_slice(piece);
        while let Some(frame) = decoder.next(&mut input).transpose() {
            let Ok(frame) = frame else { return (frames, true) };
            frames.push(frame);
        }
    }
    (frames, false)
}

/// Returns the number of values.
fn encode(value: &Value, out: &mut Vec<u8>) -> usize {
    let bulk = |kind, text: &[u8]| [format!("{kind}{}\r\n", text.len()).as_bytes(), text].concat();
    out.extend(match value {
        Value::Null => b"_".to_vec(),
        Value::Integer(number) => format!(":{number}").into_bytes(),
        Value::Bytes(bytes) => bulk('$', bytes),
        Value::Error(text) => bulk('!', text.as_bytes()),
        Value::Array(elements) => format!("*{}", elements.len()).into_bytes(),
    });
    out.extend(b"\r\n");
    1 + value.elements().iter().map(|element| encode(element, out)).sum::<usize>()
}

// The first byte chooses the size of reads.
fuzz_target!(|input: &[u8]| {
    let Some((size, bytes)) = input.split_first() else { return };
    let whole = decode(bytes, usize::MAX);
    assert_eq!(decode(bytes, usize::from(size % 32) + 1), whole);
    let mut values = 0;
    for Frame::Reply(value) | Frame::Push(value) in whole.0 {
        let mut encoded = Vec::new();
        values += encode(&value, &mut encoded);
        assert_eq!(decode(&encoded, usize::MAX), (vec![Frame::Reply(value)], false));
    }
    assert!(values <= bytes.iter().filter(|byte| **byte == b'\n').count());

    let mut command = Vec::new();
    resp::write_command(&[bytes], &mut command);
    let expected = Frame::Reply(Value::Array(vec![Value::Bytes(bytes.to_vec().into())]));
    assert_eq!(decode(&command, usize::MAX), (vec![expected], false));
});
