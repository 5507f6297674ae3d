//! Values as their elements, without the encodings that a server keeps them in.

/// What a key holds.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A string; bitmaps and HyperLogLogs are strings, too.
    String(Vec<u8>),
    /// A list, from head to tail.
    List(Vec<Vec<u8>>),
    /// A set, in any order. Members differ.
    Set(Vec<Vec<u8>>),
    /// A sorted set: members with their scores, in any order. Members differ; no score is NaN.
    Sorted(Vec<(Vec<u8>, f64)>),
    /// A hash, in any order. Names differ.
    Hash(Vec<Field>),
    /// A stream. It is the only value that may be empty.
    Stream(Stream),
    /// The text of a JSON document, which is not checked here.
    Json(Vec<u8>),
    /// A Bloom filter.
    Bloom(crate::Bloom),
}

impl Value {
    /// The type, as the command TYPE names it.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) => "string",
            Value::List(_) => "list",
            Value::Set(_) => "set",
            Value::Sorted(_) => "zset",
            Value::Hash(_) => "hash",
            Value::Stream(_) => "stream",
            Value::Json(_) => crate::JSON_TYPE,
            Value::Bloom(_) => crate::BLOOM_TYPE,
        }
    }

    /// Brings the elements of sets, sorted sets and hashes, and the groups and consumers of
    /// streams, into one order, so that equal values compare as equal wherever they come from.
    pub fn sort(&mut self) {
        match self {
            Value::String(_) | Value::List(_) | Value::Json(_) | Value::Bloom(_) => {}
            Value::Set(members) => members.sort_unstable(),
            Value::Sorted(members) => members.sort_unstable_by(|a, b| a.0.cmp(&b.0)),
            Value::Hash(fields) => fields.sort_unstable_by(|a, b| a.name.cmp(&b.name)),
            Value::Stream(stream) => {
                stream.groups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                for group in &mut stream.groups {
                    group.consumers.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                }
            }
        }
    }
}

/// One field of a hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its name.
    pub name: Vec<u8>,
    /// Its value.
    pub value: Vec<u8>,
    /// When it expires, in milliseconds since the Unix epoch; below 2^48. It may have passed.
    pub deadline_ms: Option<u64>,
}

/// The id of a stream's entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// Milliseconds since the Unix epoch.
    pub ms: u64,
    /// Number within the millisecond.
    pub seq: u64,
}

/// A stream with its consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stream {
    /// The entries, in the order of their ids.
    pub entries: Vec<Entry>,
    /// The last id that was given out; not below that of any entry.
    pub last_id: StreamId,
    /// The id of the first entry, 0-0 without entries.
    pub first_id: StreamId,
    /// The highest id that was deleted, 0-0 if none was.
    pub max_deleted_id: StreamId,
    /// How many entries were ever added; not below the number of entries.
    pub entries_added: u64,
    /// The consumer groups. Names differ.
    pub groups: Vec<Group>,
    /// What it remembers of idempotent producers.
    pub idempotence: Idempotence,
}

/// A stream's state for XADD with IDMP, which only Redis from 8.6 on stores. The default is that of
/// a stream that has never had any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Idempotence {
    /// How long a message is remembered: 1 to 86,400 seconds.
    pub seconds: u64,
    /// Most messages of one producer: 1 to 10,000.
    pub messages_max: u64,
    /// The producers that have messages.
    pub producers: Vec<Producer>,
    /// How many messages were ever remembered.
    pub added: u64,
    /// How many duplicates were suppressed.
    pub duplicates: u64,
}

impl Idempotence {
    /// Whether the duration and the most messages are those of a new stream.
    pub fn has_default_settings(&self) -> bool {
        let default = Idempotence::default();
        (self.seconds, self.messages_max) == (default.seconds, default.messages_max)
    }

    /// Whether a copy of the stream is incomplete without this state. Settings count only once a
    /// producer has used them, because Redis writes its server-wide ones into every stream.
    pub fn is_needed(&self, now_ms: u64) -> bool {
        let mut messages = self.producers.iter().flat_map(|producer| &producer.messages);
        let is_used = self.added > 0 || !self.producers.is_empty();
        let duration_ms = self.seconds.saturating_mul(1000);
        is_used && !self.has_default_settings()
            || messages.any(|(_, id)| id.ms.saturating_add(duration_ms) > now_ms)
    }
}

impl Default for Idempotence {
    fn default() -> Idempotence {
        let producers = Vec::new();
        Idempotence { seconds: 100, messages_max: 100, producers, added: 0, duplicates: 0 }
    }
}

/// An idempotent producer of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producer {
    /// Its producer ID.
    pub name: Vec<u8>,
    /// The idempotent ID and the entry of each message, from the oldest on.
    pub messages: Vec<(Vec<u8>, StreamId)>,
}

/// One entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its id.
    pub id: StreamId,
    /// Names and values; names may repeat.
    pub fields: Vec<(Vec<u8>, Vec<u8>)>,
}

/// A consumer group of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// The last id that was delivered.
    pub last_id: StreamId,
    /// How many entries of the stream were delivered, if that is known.
    pub entries_read: Option<u64>,
    /// Entries that were delivered and not acknowledged, in the order of their ids. Each belongs to
    /// exactly one consumer. The stream may have lost them since.
    pub pending: Vec<Pending>,
    /// The consumers. Names differ.
    pub consumers: Vec<Consumer>,
}

/// A delivered entry that nobody has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The entry.
    pub id: StreamId,
    /// When it was last delivered, in milliseconds since the Unix epoch.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
}

/// A consumer of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// Its name.
    pub name: Vec<u8>,
    /// When it last tried to read, in milliseconds since the Unix epoch.
    pub seen_ms: u64,
    /// When it last received an entry, in milliseconds since the Unix epoch, if it ever did.
    pub active_ms: Option<u64>,
    /// Its entries of [`Group::pending`], in the order of their ids.
    pub pending: Vec<StreamId>,
}
