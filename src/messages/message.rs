//! Encodes messages: pushes in RESP3, and arrays in RESP2, which differ in their first byte.

use crate::limits::MESSAGE_COPIED_BYTES_MAX;
use bytes::Bytes;
use crabcache_protocol::command::Value;
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;
use crabcache_protocol::resp::{Output, Version};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The channel by which clients with RESP2 receive invalidations.
const INVALIDATIONS: &[u8] = b"__redis__:invalidate";
/// The start of an invalidation in RESP3, without its first byte.
const INVALIDATE: &[u8] = b"2\r\n$10\r\ninvalidate\r\n";
/// What replaces its list of keys if all may have changed.
const ALL_KEYS: &[u8] = b"_\r\n";

/// Memory of a message beside its bytes.
const OVERHEAD_BYTES: usize = 2 * size_of::<Encoded>();

/// An encoded message. It is stored once, and its clones refer to that.
#[derive(Clone, Debug)]
pub struct Message(Arc<Encoded>);

#[derive(Debug)]
struct Encoded {
    /// Everything but a large value, without the first byte.
    head: Bytes,
    /// A large value at the end, which is followed by a line break.
    value: Option<Bytes>,
    form: Form,
    /// Where it is counted until its last receiver has it, and with how many bytes.
    counted: OnceLock<(Arc<AtomicU64>, u64)>,
}

impl Drop for Encoded {
    fn drop(&mut self) {
        if let Some((account, bytes)) = self.counted.get() {
            account.fetch_sub(*bytes, Ordering::Relaxed);
        }
    }
}

/// The head of a message in one version of the protocol, which keeps the message counted.
struct Head(Message, Version);

impl AsRef<[u8]> for Head {
    fn as_ref(&self) -> &[u8] {
        self.0.parts(self.1).head
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    /// The same in both versions of the protocol, but for the first byte.
    Push,
    /// A line of text.
    Line,
    /// An invalidation, with what replaces `head` in RESP2.
    Invalidation(Bytes),
    /// It exists in RESP3 only.
    Newer,
}

/// The parts of a message in one version of the protocol.
#[derive(Clone, Copy, Debug)]
pub struct Parts<'a> {
    /// The first byte.
    pub first: u8,
    /// What follows.
    pub head: &'a Bytes,
    /// A large value after that, which is followed by a line break.
    pub value: Option<&'a Bytes>,
}

impl Message {
    fn new(head: Vec<u8>, value: Option<Bytes>, form: Form) -> Message {
        Message(Arc::new(Encoded { head: head.into(), value, form, counted: OnceLock::new() }))
    }

    /// A message of these words and a value, which is not copied if it is large.
    pub fn with_value(words: &[&[u8]], value: Value<'_>) -> Message {
        let mut head = encode(words, words.len() + 1);
        match value {
            Value::Shared(bytes) if bytes.len() > SHARED_VALUE_BYTES_MIN => {
                line(&mut head, b'$', bytes.len());
                Message::new(head, Some(bytes.clone()), Form::Push)
            }
            Value::Shared(_) | Value::Slice(_) => {
                bulk(&mut head, value.bytes());
                Message::new(head, None, Form::Push)
            }
        }
    }

    /// Tells a client that these keys have changed, or perhaps all.
    pub fn invalidation(keys: Option<&[&[u8]]>) -> Message {
        match keys {
            Some(keys) => Message::invalidation_of(&[b"*", &encode(keys, keys.len())[..]].concat()),
            None => Message::invalidation_of(ALL_KEYS),
        }
    }

    /// The invalidation whose [`Message::invalidated_keys`] are these.
    pub fn invalidation_of(keys: &[u8]) -> Message {
        let mut older = encode(&[b"message", INVALIDATIONS], 3);
        older.extend_from_slice(if keys == ALL_KEYS { b"$-1\r\n" } else { keys });
        Message::new([INVALIDATE, keys].concat(), None, Form::Invalidation(older.into()))
    }

    /// The keys of an invalidation in RESP3, in which they travel to a client of another node.
    pub fn invalidated_keys(&self) -> Option<&[u8]> {
        self.0.head.strip_prefix(INVALIDATE)
    }

    /// Tells a client that nobody receives its invalidations, since this client has disconnected.
    pub fn broken_redirection(to: u64) -> Message {
        let mut head = encode(&[b"tracking-redir-broken"], 2);
        head.extend_from_slice(format!(":{to}\r\n").as_bytes());
        Message::new(head, None, Form::Newer)
    }

    /// A line of text without line breaks, which is a status reply.
    pub fn line(text: &[u8]) -> Message {
        Message::new([text, b"\r\n"].concat(), None, Form::Line)
    }

    /// Whether a client with this version of the protocol can receive it. With RESP2 only
    /// subscribers learn that keys have changed.
    pub fn reaches(&self, version: Version, is_subscriber: bool) -> bool {
        match self.0.form {
            Form::Push | Form::Line => true,
            Form::Invalidation(_) => version == Version::Resp3 || is_subscriber,
            Form::Newer => version == Version::Resp3,
        }
    }

    /// The first byte of a push in this version of the protocol.
    pub fn first_byte(version: Version) -> u8 {
        match version {
            Version::Resp2 => b'*',
            Version::Resp3 => b'>',
        }
    }

    /// The message in this version of the protocol.
    pub fn parts(&self, version: Version) -> Parts<'_> {
        let Encoded { head, value, form, .. } = &*self.0;
        let first = Message::first_byte(version);
        let (first, head) = match form {
            Form::Push | Form::Newer => (first, head),
            Form::Line => (b'+', head),
            Form::Invalidation(older) => {
                (first, if version == Version::Resp2 { older } else { head })
            }
        };
        Parts { first, head, value: value.as_ref() }
    }

    /// Its length in RESP3, by which limits apply.
    pub fn bytes(&self) -> usize {
        self.parts(Version::Resp3).bytes()
    }

    /// Adds its memory, but at most `bytes_max`, to an account for as long as it exists. Only the
    /// first call counts.
    pub fn count_in(&self, account: &Arc<AtomicU64>, bytes_max: u64) {
        self.0.counted.get_or_init(|| {
            let older = if let Form::Invalidation(older) = &self.0.form { older.len() } else { 0 };
            let bytes = bytes_max.min((self.bytes() + older + OVERHEAD_BYTES) as u64);
            account.fetch_add(bytes, Ordering::Relaxed);
            (account.clone(), bytes)
        });
    }

    /// Appends it to an output, by reference unless it is short.
    pub fn write(&self, version: Version, out: &mut Output) {
        let Parts { first, head, value } = self.parts(version);
        out.raw(&[first]);
        match head.len() <= MESSAGE_COPIED_BYTES_MAX {
            true => out.raw(head),
            false => out.splice(Bytes::from_owner(Head(self.clone(), version))),
        }
        if let Some(value) = value {
            out.splice(value.clone());
            out.raw(b"\r\n");
        }
    }
}

impl Parts<'_> {
    /// The number of bytes.
    pub fn bytes(self) -> usize {
        1 + self.head.len() + self.value.map_or(0, |value| value.len() + 2)
    }
}

/// Encodes an aggregate of `count` values that begins with these words, without its first byte.
fn encode(words: &[&[u8]], count: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum::<usize>() + 32);
    out.extend_from_slice(itoa::Buffer::new().format(count).as_bytes());
    out.extend_from_slice(b"\r\n");
    words.iter().for_each(|word| bulk(&mut out, word));
    out
}

fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    line(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn line(out: &mut Vec<u8>, kind: u8, number: usize) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::Message;
    use bytes::Bytes;
    use crabcache_protocol::command::Value;
    use crabcache_protocol::resp::{Output, Version};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    fn text(message: &Message, version: Version) -> String {
        let parts = message.parts(version);
        format!("{}{}", char::from(parts.first), String::from_utf8_lossy(parts.head))
    }

    #[test]
    fn large_values_are_shared() {
        let short = Message::with_value(&[b"message", b"a"], Value::Slice(b"hi"));
        let rest = "3\r\n$7\r\nmessage\r\n$1\r\na\r\n$2\r\nhi\r\n";
        assert_eq!(text(&short, Version::Resp2), format!("*{rest}"));
        assert_eq!(text(&short, Version::Resp3), format!(">{rest}"));
        assert_eq!(short.parts(Version::Resp2).bytes(), 1 + rest.len());
        let large = Bytes::from(vec![7; 20_000]);
        let long = Message::with_value(&[b"message", b"a"], Value::Shared(&large));
        let parts = long.parts(Version::Resp3);
        assert!(parts.head.ends_with(b"$20000\r\n"));
        assert_eq!(parts.value.map(|value| value.as_ptr()), Some(large.as_ptr()));
        assert_eq!(parts.bytes(), 1 + parts.head.len() + 20_002);
    }

    #[test]
    fn a_message_counts_once_until_its_last_output_has_sent_it() {
        let (account, mut out) = (Arc::new(AtomicU64::new(0)), Output::new());
        let message = Message::with_value(&[b"message", b"a"], Value::Slice(&[7; 8000]));
        for _ in 0..3 {
            message.count_in(&account, u64::MAX);
            message.write(Version::Resp2, &mut out);
        }
        assert_eq!((out.len(), out.copied_bytes()), (3 * message.bytes(), 3));
        drop(message);
        assert!((8000..8500).contains(&account.load(Ordering::Relaxed)));
        out.clear();
        assert_eq!(account.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn invalidations_are_messages_of_a_channel_in_the_older_protocol() {
        let one = Message::invalidation(Some(&[b"k"]));
        let resp3 = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";
        let resp2 = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n*1\r\n$1\r\nk\r\n";
        assert_eq!(
            (text(&one, Version::Resp2).as_str(), text(&one, Version::Resp3).as_str()),
            (resp2, resp3)
        );
        let all = Message::invalidation(None);
        for message in [&one, &all] {
            let copy = Message::invalidation_of(message.invalidated_keys().unwrap());
            for version in [Version::Resp2, Version::Resp3] {
                assert_eq!(text(&copy, version), text(message, version));
            }
        }
        assert!(text(&all, Version::Resp2).ends_with("invalidate\r\n$-1\r\n"));
        assert!(text(&all, Version::Resp3).ends_with("invalidate\r\n_\r\n"));
    }
}
