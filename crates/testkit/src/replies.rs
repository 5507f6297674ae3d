//! The tests' parser of RESP2 and RESP3 replies. Shares no code with the server's encoder.

use std::io::Read;

/// A reply as it is on the wire. The `char` is its type marker.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// A reply of one line, with its marker: `+OK`, `:1`, `$-1`, `*-1`.
    Line(String),
    /// A bulk or verbatim string.
    String(char, Vec<u8>),
    /// A map has its keys and values in turn.
    Aggregate(char, Vec<Frame>),
}

/// A reply as a value.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the variants are the types of RESP3")]
pub enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Double(f64),
    Boolean(bool),
    Null,
    Verbatim(String),
    Bulk(Vec<u8>),
    Array(Vec<Reply>),
    Set(Vec<Reply>),
    Map(Vec<(Reply, Reply)>),
}

impl Reply {
    /// The reply `+OK`.
    pub fn ok() -> Reply {
        Reply::Simple("OK".into())
    }

    /// A bulk string.
    pub fn bulk(bytes: impl AsRef<[u8]>) -> Reply {
        Reply::Bulk(bytes.as_ref().to_vec())
    }

    /// The content of a reply that must be a bulk string.
    pub fn bytes(self) -> Vec<u8> {
        match self {
            Reply::Bulk(bytes) => bytes,
            other => panic!("not a string: {other:?}"),
        }
    }

    /// The elements of a reply that must be an array.
    pub fn array(self) -> Vec<Reply> {
        match self {
            Reply::Array(replies) => replies,
            other => panic!("not an array: {other:?}"),
        }
    }
}

/// Reads one reply and not a byte more.
pub fn read_frame(stream: &mut impl Read) -> Frame {
    let line = read_line(stream);
    let kind = line.chars().next().expect("a type marker");
    match (kind, line[1..].parse::<usize>()) {
        ('$' | '=', Ok(len)) => {
            let mut bytes = vec![0; len + 2];
            stream.read_exact(&mut bytes).expect("a string");
            assert_eq!(bytes.split_off(len), b"\r\n");
            Frame::String(kind, bytes)
        }
        ('*' | '~' | '>' | '%', Ok(len)) => {
            let count = if kind == '%' { 2 * len } else { len };
            Frame::Aggregate(kind, (0..count).map(|_| read_frame(stream)).collect())
        }
        _ => Frame::Line(line),
    }
}

fn read_line(stream: &mut impl Read) -> String {
    let mut line = Vec::new();
    while !line.ends_with(b"\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("a reply");
        line.extend(byte);
    }
    String::from_utf8_lossy(&line[..line.len() - 2]).into_owned()
}

/// Reads one reply as a value. All nulls become `Null`, and a push message becomes an array.
pub fn read_reply(stream: &mut impl Read) -> Reply {
    read_frame(stream).into()
}

impl From<Frame> for Reply {
    fn from(frame: Frame) -> Reply {
        match frame {
            Frame::Line(line) => match line.split_at(1) {
                ("+", text) => Reply::Simple(text.into()),
                ("-", text) => Reply::Error(text.into()),
                (":", number) => Reply::Integer(number.parse().expect("an integer")),
                (",", number) => Reply::Double(number.parse().expect("a double")),
                ("#", flag) => Reply::Boolean(flag == "t"),
                ("_", "") | ("$" | "*", "-1") => Reply::Null,
                _ => panic!("invalid reply: {line}"),
            },
            Frame::String('=', bytes) => {
                let text = String::from_utf8(bytes).expect("text");
                Reply::Verbatim(text.strip_prefix("txt:").expect("a format").into())
            }
            Frame::String(_, bytes) => Reply::Bulk(bytes),
            Frame::Aggregate(kind, frames) => {
                let mut values = frames.into_iter().map(Reply::from);
                match kind {
                    '%' => Reply::Map(
                        std::iter::from_fn(|| values.next().zip(values.next())).collect(),
                    ),
                    '~' => Reply::Set(values.collect()),
                    _ => Reply::Array(values.collect()),
                }
            }
        }
    }
}
