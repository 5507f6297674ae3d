//! Commands and replies as they travel, with every distinction of RESP2 and RESP3 kept.

use std::fmt::{self, Display, Formatter};
use std::io::{self, BufRead, Write};

/// Longer words and lists are abbreviated in reports.
const SHOWN_MAX: usize = 48;

#[derive(Clone)]
pub(crate) struct Command {
    pub(crate) words: Vec<Vec<u8>>,
    /// Whether the generator made a mistake in it on purpose.
    pub(crate) is_damaged: bool,
}

impl Command {
    pub(crate) fn new(words: &[&[u8]]) -> Command {
        Command { words: words.iter().map(|word| word.to_vec()).collect(), is_damaged: false }
    }

    pub(crate) fn name(&self) -> &str {
        str::from_utf8(&self.words[0]).unwrap_or_default()
    }

    pub(crate) fn has(&self, word: &str) -> bool {
        self.words.iter().any(|other| other == word.as_bytes())
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        write!(out, "*{}\r\n", self.words.len()).expect("a vector takes any bytes");
        for word in &self.words {
            write!(out, "${}\r\n", word.len()).expect("a vector takes any bytes");
            out.extend_from_slice(word);
            out.extend_from_slice(b"\r\n");
        }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reply {
    Integer(i64),
    Bulk(Vec<u8>),
    Error(String),
    /// An array, set or map with its type byte. A map has keys and values in turn.
    List(u8, Vec<Reply>),
    /// Any other reply as its line: a status, a double, a boolean or one of the nulls.
    Line(String),
    /// The server closed the connection or did not reply.
    Lost,
}

impl Reply {
    pub(crate) fn read(from: &mut impl BufRead) -> io::Result<Reply> {
        let mut line = Vec::new();
        from.read_until(b'\n', &mut line)?;
        let line = line.strip_suffix(b"\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        let text = String::from_utf8_lossy(line);
        let number = text.get(1..).and_then(|digits| digits.parse::<i64>().ok());
        Ok(match (line.first(), number) {
            (Some(b':'), Some(number)) => Reply::Integer(number),
            (Some(b'-'), _) => Reply::Error(text[1..].to_owned()),
            (Some(b'$'), Some(length @ 0..)) => {
                let mut bytes = vec![0; length as usize + 2];
                from.read_exact(&mut bytes)?;
                bytes.truncate(length as usize);
                Reply::Bulk(bytes)
            }
            (Some(kind @ (b'*' | b'~' | b'%')), Some(count @ 0..)) => {
                let count = if *kind == b'%' { count * 2 } else { count };
                let items = (0..count).map(|_| Reply::read(from));
                Reply::List(*kind, items.collect::<io::Result<_>>()?)
            }
            _ => Reply::Line(text.into_owned()),
        })
    }

    /// The elements of a list; none for other replies.
    pub(crate) fn items(&self) -> &[Reply] {
        if let Reply::List(_, items) = self { items } else { &[] }
    }

    pub(crate) fn items_mut(&mut self) -> &mut [Reply] {
        if let Reply::List(_, items) = self { items } else { &mut [] }
    }

    /// The text of an error.
    pub(crate) fn error(&self) -> Option<&str> {
        if let Reply::Error(text) = self { Some(text) } else { None }
    }

    pub(crate) fn is_status(&self, status: &str) -> bool {
        matches!(self, Reply::Line(line) if line.strip_prefix('+') == Some(status))
    }
}

/// Writes a word as `redis-cli` reads it.
fn write_word(f: &mut Formatter<'_>, word: &[u8]) -> fmt::Result {
    let is_plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"'\\".contains(byte);
    if word.len() > SHOWN_MAX {
        write!(f, "\"{}…\"({} bytes)", word[..8].escape_ascii(), word.len())
    } else if !word.is_empty() && word.iter().all(is_plain) {
        write!(f, "{}", word.escape_ascii())
    } else {
        write!(f, "\"{}\"", word.escape_ascii())
    }
}

impl Display for Command {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for word in self.words.iter().take(SHOWN_MAX) {
            write_word(f, word)?;
            f.write_str(" ")?;
        }
        if self.words.len() > SHOWN_MAX {
            write!(f, "… ({} words)", self.words.len())?;
        }
        Ok(())
    }
}

impl Display for Reply {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Integer(number) => write!(f, ":{number}"),
            Reply::Bulk(bytes) => write_word(f, bytes),
            Reply::Error(text) => write!(f, "-{text:.200}"),
            Reply::Line(line) => f.write_str(line),
            Reply::Lost => f.write_str("(connection lost)"),
            Reply::List(kind, items) => {
                let shown: Vec<_> = items.iter().take(SHOWN_MAX).map(Reply::to_string).collect();
                let more = if items.len() > SHOWN_MAX { " …" } else { "" };
                write!(f, "{}[{}{more}]", char::from(*kind), shown.join(" "))
            }
        }
    }
}
