//! Commands for a worker, and views of its RESP2 replies.

use super::problem::Problem;
use bytes::Bytes;
use crabcache_protocol::resp::{value_end, write_command};
use memchr::memchr;

/// Encoded commands that are sent together.
#[derive(Debug, Default)]
pub(super) struct Commands {
    pub(super) bytes: Vec<u8>,
    pub(super) count: usize,
}

impl Commands {
    /// One command.
    pub(super) fn of(words: &[&[u8]]) -> Commands {
        let mut commands = Commands::default();
        commands.push(words);
        commands
    }

    /// Adds a command, which must not be empty.
    pub(super) fn push(&mut self, words: &[&[u8]]) {
        self.push_words(words.iter().copied());
    }

    pub(super) fn push_words<'a>(
        &mut self,
        words: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    ) {
        write_command(words, &mut self.bytes);
        self.count += 1;
    }
}

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Null,
    Integer(i64),
    /// A simple or bulk string.
    String(Bytes),
    /// The text of an error, beginning with its code.
    Error(String),
    Array(Replies),
}

/// Consecutive complete replies, which are decoded one at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Replies(pub(super) Bytes);

/// The first line of a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head<'a> {
    pub(super) kind: u8,
    pub(super) text: &'a [u8],
    /// Where the next line begins.
    pub(super) end: usize,
}

impl Head<'_> {
    /// The line that begins at `at`; `None` if it is incomplete.
    pub(super) fn at(bytes: &[u8], at: usize) -> Option<Head<'_>> {
        let rest = bytes.get(at..)?;
        let len = memchr(b'\n', rest)?;
        Some(Head { kind: rest[0], text: rest.get(1..len.checked_sub(1)?)?, end: at + len + 1 })
    }

    /// The length of a bulk string or array; `None` if it is null.
    pub(super) fn length(self) -> Option<usize> {
        str::from_utf8(self.text).ok()?.parse().ok()
    }
}

impl Iterator for Replies {
    type Item = Reply;

    fn next(&mut self) -> Option<Reply> {
        let value = self.0.split_to(value_end(&self.0, 0)?);
        let head = Head::at(&value, 0)?;
        Some(match head.kind {
            b'+' => Reply::String(value.slice_ref(head.text)),
            b'-' => Reply::Error(String::from_utf8_lossy(head.text).into_owned()),
            b':' => Reply::Integer(str::from_utf8(head.text).ok()?.parse().ok()?),
            b'$' if head.length().is_some() => {
                Reply::String(value.slice(head.end..value.len() - 2))
            }
            b'*' if head.length().is_some() => Reply::Array(Replies(value.slice(head.end..))),
            _ => Reply::Null,
        })
    }
}

impl Replies {
    /// The next reply, unless it is an error.
    pub(super) fn next_ok(&mut self) -> Result<Reply, Problem> {
        match self.next() {
            Some(Reply::Error(text)) => Err(Problem::of_reply(&text)),
            Some(reply) => Ok(reply),
            None => Err(Problem::uncertain("a reply is missing")),
        }
    }

    /// Splits off the next `count` replies.
    pub(super) fn split(&mut self, count: usize) -> Replies {
        let end = (0..count).try_fold(0, |at, _| value_end(&self.0, at));
        Replies(self.0.split_to(end.unwrap_or(self.0.len())))
    }
}

/// Finds the end of replies as they arrive, without examining a value twice.
#[derive(Debug)]
pub(super) struct Scanner {
    /// Where the next value begins, which may be beyond the bytes that have arrived.
    pub(super) at: usize,
    missing: usize,
}

impl Scanner {
    pub(super) fn new(replies: usize) -> Scanner {
        Scanner { at: 0, missing: replies }
    }

    /// Whether all replies are in `bytes`, which may only grow between calls.
    pub(super) fn is_complete(&mut self, bytes: &[u8]) -> bool {
        while self.missing > 0 {
            let Some(head) = Head::at(bytes, self.at) else { return false };
            (self.at, self.missing) = (head.end, self.missing - 1);
            match (head.kind, head.length()) {
                (b'$', Some(len)) => self.at = self.at.saturating_add(len).saturating_add(2),
                (b'*', Some(len)) => self.missing = self.missing.saturating_add(len),
                _ => {}
            }
        }
        self.at <= bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::{Replies, Reply, Scanner};

    #[test]
    fn replies_are_found_however_they_arrive() {
        let bytes: &[u8] = b"+OK\r\n*2\r\n$-1\r\n*0\r\n:-7\r\n-ERR x\r\n$3\r\n\r\n$\r\n";
        let mut scanner = Scanner::new(5);
        for len in 0..=bytes.len() {
            assert_eq!(scanner.is_complete(&bytes[..len]), len == bytes.len(), "{len}");
        }
        let expected = [
            Reply::String("OK".into()),
            Reply::Array(Replies("$-1\r\n*0\r\n".into())),
            Reply::Integer(-7),
            Reply::Error("ERR x".into()),
            Reply::String("\r\n$".into()),
        ];
        assert_eq!(Replies(bytes.into()).collect::<Vec<_>>(), expected);
    }
}
