//! An event as it is reported, and the entry that is made from it.

use crate::limits::audit::{COMMAND_BYTES_MAX, WORD_BYTES_MAX};
use crabcache_common::clock::rfc3339;
use serde::{Serialize, Serializer};
use std::borrow::Cow;
use std::net::SocketAddr;

/// The outcome of what has succeeded.
pub const OK: &str = "ok";
/// Most entries and commands fit into this, so their buffers need not grow.
const USUAL_LINE_BYTES: usize = 256;

/// What kind of event an entry records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A successful login.
    Login,
    /// A failed login, or a command that the user may not run.
    Denial,
    /// An administrative command that only reads.
    Read,
    /// A flush, or an attempt to change the node, the cluster or the users. It is written at once
    /// and never dropped.
    Change,
    /// The number of events that were not recorded.
    Dropped,
}

/// How a request reached the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Via {
    /// As a command of a client.
    Resp,
    /// As a command in a transaction.
    Transaction,
    /// As a command that a script or function has called.
    Script,
    /// From another node, on behalf of one of its clients.
    Peer,
    /// As a TLS client certificate.
    Certificate,
    /// From the dashboard.
    Dashboard,
    /// Not a request: the node reports it.
    Node,
}

/// Something that happened. No text in it may contain a secret.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    /// What kind of event it is.
    pub kind: Kind,
    /// The name of the user, if it is known.
    pub user: Option<&'a str>,
    /// The client's address, if it is known.
    pub address: Option<SocketAddr>,
    /// How the request arrived.
    pub via: Via,
    /// The command; see [`command_text`].
    pub command: &'a str,
    /// The key or channel that was denied, or the database that was flushed.
    pub object: Option<&'a str>,
    /// [`OK`], or the error.
    pub outcome: &'a str,
    /// The ID of the request, if it came through the REST API.
    pub request_id: Option<&'a str>,
}

/// Where and when an event happened.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stamp {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Monotonic milliseconds.
    pub monotonic_ms: u64,
    /// The node's number; `None` without a cluster.
    pub node: Option<u64>,
    /// The revision of the cluster's state; `None` without a cluster.
    pub revision: Option<u64>,
}

/// A line of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Entry {
    /// Milliseconds since the Unix epoch; an RFC 3339 time in JSON.
    #[serde(rename = "at", serialize_with = "write_time")]
    pub at_ms: u64,
    /// The node's number; `None` without a cluster.
    pub node: Option<u64>,
    /// What kind of event it is.
    pub kind: Kind,
    /// The name of the user, if it is known.
    pub user: Option<String>,
    /// The client's address, if it is known.
    pub address: Option<SocketAddr>,
    /// How the request arrived.
    pub via: Via,
    /// The command, without secrets.
    pub command: String,
    /// The key or channel that was denied, or the database that was flushed. Do not show it to a
    /// user who may not read all keys and channels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// [`OK`], or the error.
    pub outcome: String,
    /// The revision of the cluster's state; `None` without a cluster.
    pub revision: Option<u64>,
    /// The number of events that it stands for.
    pub count: u64,
    /// The ID of the request, if it came through the REST API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
}

impl Entry {
    pub(super) fn new(event: &Event<'_>, stamp: Stamp) -> Entry {
        let word = |text: &str| shortened(text, WORD_BYTES_MAX).into_owned();
        Entry {
            at_ms: stamp.at_ms,
            node: stamp.node,
            kind: event.kind,
            user: event.user.map(word),
            address: event.address,
            via: event.via,
            command: shortened(event.command, COMMAND_BYTES_MAX).into_owned(),
            object: event.object.map(word),
            outcome: word(event.outcome),
            revision: stamp.revision,
            count: 1,
            request_id: event.request_id.map(word),
        }
    }

    /// The entry as JSON, on one line and without control characters.
    pub fn json(&self) -> String {
        let mut json = Vec::with_capacity(USUAL_LINE_BYTES);
        let _ = serde_json::to_writer(&mut json, self);
        let json = String::from_utf8(json).unwrap_or_default();
        // JSON allows the control characters from DEL on, but terminals interpret them.
        if json.bytes().fold(0, u8::max) < 0x7f { json } else { escape_controls(&json) }
    }
}

/// Joins the words of a command, which must be redacted already. Long ones are cut, and those that
/// could be misread are quoted.
pub fn command_text<'w>(words: impl Iterator<Item = &'w [u8]>) -> String {
    let mut text = String::with_capacity(USUAL_LINE_BYTES);
    for word in words {
        if text.len() > COMMAND_BYTES_MAX {
            break;
        }
        if !text.is_empty() {
            text.push(' ');
        }
        let start = String::from_utf8_lossy(&word[..word.len().min(WORD_BYTES_MAX + 1)]);
        let word = shortened(&start, WORD_BYTES_MAX);
        let is_plain = !word.is_empty() && word.bytes().all(|c| c.is_ascii_graphic() && c != b'"');
        text.push_str(&if is_plain { word } else { format!("{word:?}").into() });
    }
    text
}

#[cold]
fn escape_controls(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        match character.is_control() {
            true => escaped += &format!("\\u{:04x}", u32::from(character)),
            false => escaped.push(character),
        }
    }
    escaped
}

fn shortened(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return text.into();
    }
    let end = (0..=bytes_max).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
    format!("{}...", &text[..end]).into()
}

fn write_time<S: Serializer>(at_ms: &u64, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(&rfc3339(*at_ms))
}

#[cfg(test)]
mod tests {
    use super::{COMMAND_BYTES_MAX, command_text, rfc3339};
    use crabcache_common::clock::rfc3339_micros;

    #[test]
    fn times_are_in_utc() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(1_709_251_199_007), "2024-02-29T23:59:59.007Z");
        assert_eq!(rfc3339(1_767_225_599_999), "2025-12-31T23:59:59.999Z");
        assert_eq!(rfc3339_micros(1_709_251_199_000_070), "2024-02-29T23:59:59.000070Z");
    }

    #[test]
    fn commands_are_unambiguous_and_bounded() {
        let words: [&[u8]; 4] = [b"SET", b"a b", b"", b"\n\x1b"];
        assert_eq!(command_text(words.into_iter()), r#"SET "a b" "" "\n\u{1b}""#);
        let long = vec![b'x'; 100_000];
        let text = command_text(std::iter::repeat_n(&long[..], 100_000));
        assert!(text.len() < 2 * COMMAND_BYTES_MAX && text.ends_with("x..."));
    }
}
