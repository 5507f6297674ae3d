//! Reads a bounded part of a value of any type from a locked shard, without counting an access.
//!
//! Commands would not do: the smallest reply of JSON.GET, LRANGE or XRANGE can be a whole value.

use super::key::{bloom_info, type_name};
use super::text::{head, readable};
use crate::limits::board::{
    ELEMENT_BYTES_MAX, ELEMENTS_BYTES_MAX, ELEMENTS_MAX, ENTRY_FIELDS_MAX, VALUE_BYTES_MAX,
};
use crabcache_common::clock;
use crabcache_engine::engine::{Key, Shard};
use crabcache_protocol::command::reply::with_double_text;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use values::stream::{Entry, Id, Stream};
use values::{Kind, Large, View, field, member};

/// Where a part begins: the offset of a byte or an element, or both halves of a stream's ID.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Place(u64, u64);

impl Place {
    /// Reads the cursor of an [`Excerpt`].
    pub(super) fn parse(cursor: &str) -> Option<Place> {
        let (first, second) = cursor.split_once('-').unwrap_or((cursor, "0"));
        Some(Place(first.parse().ok()?, second.parse().ok()?))
    }

    fn offset_within(self, len: usize) -> usize {
        self.0.min(len as u64) as usize
    }
}

/// A part of a value.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Excerpt {
    /// The reply of TYPE.
    #[serde(rename = "type")]
    pub(super) kind: String,
    /// Text for a string or a JSON document, and otherwise an array. Null if nothing is shown.
    value: Value,
    /// The bytes of a whole string or JSON document, or the number of elements of a collection.
    length: u64,
    /// Whether more parts follow.
    truncated: bool,
    /// Where the next part begins.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// The command that the user would need to see the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    requires: Option<String>,
}

impl Excerpt {
    /// Reads a part of a key's value, or only its type unless that is allowed.
    pub(super) fn read(
        shard: &mut Shard,
        key: &Key<'_>,
        from: Place,
        is_allowed: impl Fn(&str) -> bool,
    ) -> Excerpt {
        let now = clock::now();
        let item = shard.store().peek(key, now);
        let kind = type_name(item);
        let part = match item.filter(|_| is_allowed(kind)).map(|it| (it, it.value.elements())) {
            None => Excerpt::default(),
            Some((item, None)) => text(&item.value.bytes(), from),
            Some((_, Some(view))) => match view.kind() {
                Kind::Json => text(view.get(0).unwrap_or_default(), from),
                Kind::List | Kind::Set | Kind::Sorted | Kind::Hash => elements(view, from, now.0),
                Kind::Stream => {
                    let stream = view.as_large().and_then(Large::as_stream);
                    stream.map(|stream| entries(stream, from)).unwrap_or_default()
                }
                Kind::Bloom => filter_properties(shard, key),
            },
        };
        Excerpt { kind: kind.into(), ..part }
    }

    /// Removes everything but the type, because the user may not run this command.
    pub(super) fn withhold(&mut self, command: &str) {
        let kind = std::mem::take(&mut self.kind);
        *self = Excerpt { kind, requires: Some(command.into()), ..Excerpt::default() };
    }

    fn new(value: impl Into<Value>, length: u64, cursor: Option<String>) -> Excerpt {
        let truncated = cursor.is_some();
        Excerpt { value: value.into(), length, truncated, cursor, ..Excerpt::default() }
    }
}

fn text(whole: &[u8], from: Place) -> Excerpt {
    let start = from.offset_within(whole.len());
    let part = head(&whole[start..], VALUE_BYTES_MAX);
    let next = Some(start + part.len()).filter(|next| *next < whole.len());
    Excerpt::new(readable(part), whole.len() as u64, next.map(|next| next.to_string()))
}

/// The elements of one part.
#[derive(Default)]
struct Rows {
    rows: Vec<Value>,
    /// The bytes that were read for them.
    bytes: usize,
}

impl Rows {
    fn has_space(&self) -> bool {
        self.bytes < ELEMENTS_BYTES_MAX
    }

    /// The text of an element or of a part of one. A long one is cut as in SLOWLOG GET.
    fn cell(&mut self, bytes: &[u8]) -> String {
        let shown = head(bytes, ELEMENT_BYTES_MAX);
        self.bytes += shown.len();
        match bytes.len() - shown.len() {
            0 => readable(shown),
            rest => format!("{}… ({rest} more bytes)", readable(shown)),
        }
    }

    /// `None` for a field that has expired.
    fn element(&mut self, kind: Kind, element: &[u8], now_ms: u64) -> Option<Value> {
        Some(match kind {
            Kind::Hash => {
                let field = Some(field(element)).filter(|it| !it.is_expired(now_ms))?;
                json!([self.cell(field.name), self.cell(field.value)])
            }
            Kind::Sorted => {
                let (member, mut score) = (member(element), String::new());
                with_double_text(member.score, |text| score.push_str(text));
                json!([self.cell(member.name), score])
            }
            _ => self.cell(element).into(),
        })
    }

    /// The ID, the first fields, and the number of all fields.
    fn entry(&mut self, entry: &Entry<'_>) -> Value {
        let fields = entry.fields.iter().take(ENTRY_FIELDS_MAX);
        let fields = Vec::from_iter(fields.map(|it| [self.cell(it.0), self.cell(it.1)]));
        self.bytes += size_of_val(&fields[..]);
        json!([entry.id.to_string(), fields, entry.fields.len()])
    }
}

fn elements(view: View<'_>, from: Place, now_ms: u64) -> Excerpt {
    let (mut part, mut next) = (Rows::default(), from.offset_within(view.len()));
    let remaining = (next < view.len()).then(|| view.iter_from(next));
    for element in remaining.into_iter().flatten().take(ELEMENTS_MAX) {
        if !part.has_space() {
            break;
        }
        let row = part.element(view.kind(), element, now_ms);
        part.rows.extend(row);
        next += 1;
    }
    Excerpt::new(part.rows, view.len() as u64, (next < view.len()).then(|| next.to_string()))
}

fn entries(stream: &Stream, from: Place) -> Excerpt {
    let mut part = Rows::default();
    for entry in stream.range(Id::new(from.0, from.1), Id::MAX) {
        if part.rows.len() == ELEMENTS_MAX || !part.has_space() {
            return Excerpt::new(part.rows, stream.len(), Some(entry.id.to_string()));
        }
        let row = part.entry(&entry);
        part.rows.push(row);
    }
    Excerpt::new(part.rows, stream.len(), None)
}

/// The reply of BF.INFO as pairs. A Bloom filter cannot list its items.
fn filter_properties(shard: &mut Shard, key: &Key<'_>) -> Excerpt {
    let reply = bloom_info(shard, key);
    let reply = String::from_utf8_lossy(&reply);
    // After the head of the map, each name and number is a line that begins with its type.
    let lines = Vec::from_iter(reply.lines().skip(1).filter_map(|line| line.get(1..)));
    let pairs = lines.as_chunks().0.iter();
    let pairs = Vec::from_iter(pairs.map(|[name, it]| json!([name, it.parse::<u64>().ok()])));
    let length = pairs.len() as u64;
    Excerpt::new(pairs, length, None)
}
