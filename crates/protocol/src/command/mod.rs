//! The vocabulary of commands: requests, replies and effects. Engine and codecs meet only here;
//! this room knows neither memory nor sockets.

mod decimal;
pub mod effect;
pub mod error_codes;
pub mod introspect;
mod long_double;
pub mod memcached;
pub mod metadata;
pub mod migrate;
pub mod parse;
pub mod reply;
pub mod secrets;
pub mod session;
pub mod spec;
mod table;
pub mod types;

pub use long_double::LongDouble;
pub use metadata::Metadata;

use crate::limits;
use bytes::Bytes;
use memcached::MemcachedOp;
use types::{SeveralOp, TypedOp};

/// Milliseconds since the Unix epoch. All deadlines are absolute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

/// The arguments of one command as they stand in a read buffer, its name first.
///
/// Bulk strings above `limits::SHARED_VALUE_BYTES_MIN` may arrive in a buffer of their own.
#[derive(Clone, Copy, Debug)]
pub struct Args<'a> {
    buffer: &'a [u8],
    list: &'a [Arg],
}

/// One argument: a span of the read buffer or a buffer of its own.
#[derive(Clone, Debug)]
pub enum Arg {
    /// Bytes `start..end` of the read buffer.
    Span {
        /// First byte.
        start: u32,
        /// One past the last byte.
        end: u32,
    },
    /// A large bulk string, filled straight from the socket.
    Shared(Bytes),
}

impl<'a> Args<'a> {
    /// The arguments in `list`, whose spans refer to `buffer`.
    #[inline]
    pub fn new(buffer: &'a [u8], list: &'a [Arg]) -> Args<'a> {
        Args { buffer, list }
    }

    /// Number of arguments, including the command's name.
    #[inline]
    pub fn len(self) -> usize {
        self.list.len()
    }

    /// Whether there are no arguments, not even a name.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.list.is_empty()
    }

    /// Argument `i`, or an empty slice if there are fewer.
    #[inline]
    pub fn get(self, i: usize) -> &'a [u8] {
        match self.list.get(i) {
            Some(Arg::Span { start, end }) => {
                self.buffer.get(*start as usize..*end as usize).unwrap_or_default()
            }
            Some(Arg::Shared(bytes)) => bytes,
            None => &[],
        }
    }

    /// Argument `i` as a value to store.
    #[inline]
    pub fn value(self, i: usize) -> Value<'a> {
        match self.list.get(i) {
            Some(Arg::Shared(bytes)) => Value::Shared(bytes),
            _ => Value::Slice(self.get(i)),
        }
    }

    /// The arguments from `i` on.
    #[inline]
    pub fn from(self, i: usize) -> Args<'a> {
        Args { buffer: self.buffer, list: self.list.get(i..).unwrap_or_default() }
    }

    /// The first `count` arguments.
    #[inline]
    pub fn take(self, count: usize) -> Args<'a> {
        Args { buffer: self.buffer, list: &self.list[..count.min(self.list.len())] }
    }

    /// Iterates over all arguments in order.
    pub fn iter(self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone {
        (0..self.len()).map(move |i| self.get(i))
    }
}

/// A value to be stored in an item.
#[derive(Clone, Copy, Debug)]
pub enum Value<'a> {
    /// Bytes of the read buffer, which are copied when stored.
    Slice(&'a [u8]),
    /// A separate buffer, which is kept by reference if it is large and was allocated by the
    /// engine.
    Shared(&'a Bytes),
}

impl<'a> Value<'a> {
    /// The value's bytes.
    #[inline]
    pub fn bytes(self) -> &'a [u8] {
        match self {
            Value::Slice(s) => s,
            Value::Shared(b) => b,
        }
    }
}

/// A command that the engine executes.
#[derive(Clone, Copy, Debug)]
pub enum Command<'a> {
    /// A command on one key: the hot path.
    Key(&'a [u8], KeyOp<'a>),
    /// A command on several keys, atomic on a node.
    Keys(KeysOp<'a>),
    /// A command on all keys.
    Space(SpaceOp<'a>),
}

/// An operation on one key.
#[derive(Clone, Copy, Debug)]
pub enum KeyOp<'a> {
    /// GET.
    Get,
    /// GETEX.
    GetEx(ExpiryChange),
    /// GETDEL.
    GetDel,
    /// GETSET.
    GetSet(Value<'a>),
    /// SET, SETEX, PSETEX.
    Set(SetOp<'a>),
    /// SETNX: an integer reply.
    SetNx(Value<'a>),
    /// APPEND.
    Append(Value<'a>),
    /// STRLEN.
    StrLen,
    /// GETRANGE, SUBSTR: bounds as given, negative counts from the end.
    GetRange {
        /// First index.
        start: i64,
        /// Last index, included.
        end: i64,
    },
    /// SETRANGE.
    SetRange {
        /// Byte offset to write at; the parser ensures that it is not negative.
        offset: u64,
        /// The bytes to write.
        value: &'a [u8],
    },
    /// INCR, DECR, INCRBY, DECRBY.
    IncrBy(i64),
    /// INCRBYFLOAT.
    IncrByFloat(LongDouble),
    /// DEL or UNLINK of one key.
    Delete,
    /// EXISTS of one key.
    Exists,
    /// TOUCH of one key.
    Touch,
    /// TYPE.
    Type,
    /// EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT. A deadline in the past deletes.
    Expire {
        /// Milliseconds since the Unix epoch; may be negative.
        at: i64,
        /// Under which conditions to set the deadline.
        condition: ExpireCondition,
    },
    /// TTL, PTTL, EXPIRETIME, PEXPIRETIME.
    Ttl {
        /// Return the deadline itself instead of the remaining time.
        absolute: bool,
        /// Use milliseconds instead of seconds.
        millis: bool,
    },
    /// PERSIST.
    Persist,
    /// OBJECT ENCODING.
    ObjectEncoding,
    /// OBJECT FREQ.
    ObjectFreq,
    /// OBJECT IDLETIME.
    ObjectIdleTime,
    /// OBJECT REFCOUNT.
    ObjectRefCount,
    /// MEMORY USAGE.
    MemoryUsage,
    /// A command on a collection.
    Typed(TypedOp<'a>),
    /// A command of a memcached client.
    Memcached(MemcachedOp<'a>),
}

impl<'a> KeyOp<'a> {
    /// Whether the operation may store a value for which space must be made beforehand.
    #[inline]
    pub fn may_need_room(&self) -> bool {
        self.grows() || self.needs_room_with(0)
    }

    /// Whether the size of the stored value depends on the existing one.
    #[inline]
    pub fn grows(&self) -> bool {
        matches!(self.stores(), Stores::Part)
    }

    /// Whether space must be made beforehand if the existing value has `len` bytes.
    #[inline]
    pub fn needs_room_with(&self, len: u64) -> bool {
        match self.stores() {
            Stores::Nothing => false,
            Stores::Value(value) => value.bytes().len() >= limits::SHARED_VALUE_BYTES_MIN,
            Stores::Part => self.grown_bytes(len) >= limits::SHARED_VALUE_BYTES_MIN as u64,
        }
    }

    /// The data that the operation stores.
    #[inline]
    pub fn stores(&self) -> Stores<'a> {
        match self {
            KeyOp::Set(op) => Stores::Value(op.value),
            KeyOp::GetSet(value) | KeyOp::SetNx(value) => Stores::Value(*value),
            KeyOp::Append(_) | KeyOp::SetRange { .. } => Stores::Part,
            KeyOp::Memcached(op) => op.stores(),
            KeyOp::Get
            | KeyOp::GetEx(_)
            | KeyOp::GetDel
            | KeyOp::StrLen
            | KeyOp::GetRange { .. }
            | KeyOp::IncrBy(_)
            | KeyOp::IncrByFloat(_)
            | KeyOp::Delete
            | KeyOp::Exists
            | KeyOp::Touch
            | KeyOp::Type
            | KeyOp::Expire { .. }
            | KeyOp::Ttl { .. }
            | KeyOp::Persist
            | KeyOp::ObjectEncoding
            | KeyOp::ObjectFreq
            | KeyOp::ObjectIdleTime
            | KeyOp::ObjectRefCount
            | KeyOp::MemoryUsage
            | KeyOp::Typed(_) => Stores::Nothing,
        }
    }

    /// Size of the value after APPEND or SETRANGE on an existing value of `len` bytes; `len` for
    /// other operations.
    pub fn grown_bytes(&self, len: u64) -> u64 {
        if let KeyOp::Append(more) | KeyOp::Memcached(MemcachedOp { value: more, .. }) = self
            && self.grows()
        {
            len.saturating_add(more.bytes().len() as u64)
        } else if let KeyOp::SetRange { offset, value } = self
            && !value.is_empty()
        {
            len.max(offset.saturating_add(value.len() as u64))
        } else {
            len
        }
    }
}

/// The data that an operation on one key stores.
#[derive(Clone, Copy, Debug)]
pub enum Stores<'a> {
    /// Nothing, or a number.
    Nothing,
    /// A whole value.
    Value(Value<'a>),
    /// A part of a value; the stored size depends on the existing value.
    Part,
}

/// SET with all its options.
#[derive(Clone, Copy, Debug)]
pub struct SetOp<'a> {
    /// The new value.
    pub value: Value<'a>,
    /// NX or XX.
    pub condition: SetCondition,
    /// GET: return the old value.
    pub get: bool,
    /// What happens to the deadline.
    pub expiry: SetExpiry,
}

/// The condition for a SET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetCondition {
    /// Always.
    Always,
    /// NX: only if the key does not exist.
    IfAbsent,
    /// XX: only if the key exists.
    IfPresent,
}

/// The deadline after a SET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetExpiry {
    /// Remove the deadline.
    Clear,
    /// KEEPTTL: keep the deadline.
    Keep,
    /// EX, PX, EXAT, PXAT: a new deadline. If it has passed, the key is deleted.
    At(Time),
}

/// The deadline after a GETEX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryChange {
    /// No option given.
    Keep,
    /// PERSIST.
    Clear,
    /// EX, PX, EXAT, PXAT: a new deadline. If it has passed, the key is deleted.
    At(Time),
    /// The given time is invalid: return this error if the key exists. For GETEX only, Redis looks
    /// up the key first.
    Refused(&'static str),
}

/// The options NX, XX, GT and LT of EXPIRE. XX may be combined with GT or LT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpireCondition {
    /// Only if the key has no deadline.
    pub nx: bool,
    /// Only if the key has a deadline.
    pub xx: bool,
    /// Only if the new deadline is later. No deadline counts as infinitely late.
    pub gt: bool,
    /// Only if the new deadline is earlier. No deadline counts as infinitely late.
    pub lt: bool,
}

/// An operation on several keys. It is atomic on a node, because all shards involved are locked.
#[derive(Clone, Copy, Debug)]
pub enum KeysOp<'a> {
    /// MGET: the arguments are keys.
    MGet(Args<'a>),
    /// MSET: key, value, key, value …
    MSet(Args<'a>),
    /// MSETNX.
    MSetNx(Args<'a>),
    /// MSETEX: an integer reply.
    MSetEx {
        /// Key, value, key, value …
        pairs: Args<'a>,
        /// Condition that all keys have to meet.
        condition: SetCondition,
        /// What happens to their deadlines.
        expiry: SetExpiry,
    },
    /// DEL or UNLINK of several keys.
    Delete(Args<'a>),
    /// EXISTS of several keys; repeated keys count each time.
    Exists(Args<'a>),
    /// TOUCH of several keys.
    Touch(Args<'a>),
    /// RENAME, RENAMENX.
    Rename {
        /// The old name.
        from: &'a [u8],
        /// The new name.
        to: &'a [u8],
        /// RENAMENX: only if the new name is free; returns an integer.
        if_absent: bool,
    },
    /// COPY.
    Copy {
        /// Source key.
        from: &'a [u8],
        /// Destination key.
        to: &'a [u8],
        /// REPLACE.
        replace: bool,
    },
    /// MOVE, or COPY with DB.
    Transfer(TransferOp<'a>),
    /// LCS.
    Lcs(LcsOp<'a>),
    /// A command on several collections.
    Typed(Names<'a>, SeveralOp<'a>),
}

/// The keys of a command: one, and those among these words.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    /// The first key, such as a destination, if it stands apart.
    pub first: Option<&'a [u8]>,
    /// The others.
    pub words: Args<'a>,
}

impl<'a> KeysOp<'a> {
    /// The names of its keys in order, repeated ones included.
    pub fn keys(&self) -> Keys<'a> {
        match *self {
            KeysOp::MGet(keys)
            | KeysOp::Delete(keys)
            | KeysOp::Exists(keys)
            | KeysOp::Touch(keys) => Keys::Words { words: keys, step: 1 },
            KeysOp::MSet(pairs) | KeysOp::MSetNx(pairs) | KeysOp::MSetEx { pairs, .. } => {
                Keys::Words { words: pairs, step: 2 }
            }
            KeysOp::Rename { from, to, .. } | KeysOp::Copy { from, to, .. } => {
                Keys::Two([from, to].into_iter())
            }
            KeysOp::Transfer(op) => Keys::Two([op.from, op.to].into_iter()),
            KeysOp::Lcs(op) => Keys::Two([op.a, op.b].into_iter()),
            KeysOp::Typed(_, SeveralOp::Json(types::json::SeveralJson::Set(triples))) => {
                Keys::Words { words: triples, step: 3 }
            }
            KeysOp::Typed(names, _) => Keys::Behind(names),
        }
    }
}

/// The keys of a command on several.
#[derive(Clone, Debug)]
pub enum Keys<'a> {
    /// Every `step`-th of these words.
    Words {
        /// Those that are left.
        words: Args<'a>,
        /// Words from one key to the next.
        step: usize,
    },
    /// One and another.
    Two(std::array::IntoIter<&'a [u8], 2>),
    /// One, if there is one, and those behind it.
    Behind(Names<'a>),
}

impl<'a> Iterator for Keys<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        match self {
            Keys::Words { words, .. } if words.is_empty() => None,
            Keys::Words { words, step } => {
                let key = words.get(0);
                *words = words.from(*step);
                Some(key)
            }
            Keys::Two(two) => two.next(),
            Keys::Behind(Names { first, words }) => first.take().or_else(|| {
                let key = (!words.is_empty()).then(|| words.get(0));
                *words = words.from(1);
                key
            }),
        }
    }
}

/// MOVE, or COPY with DB.
#[derive(Clone, Copy, Debug)]
pub struct TransferOp<'a> {
    /// Source key.
    pub from: &'a [u8],
    /// Destination key.
    pub to: &'a [u8],
    /// Database of the destination.
    pub database: cluster::database::Database,
    /// REPLACE.
    pub replace: bool,
    /// Whether the source is removed.
    pub is_move: bool,
}

/// LCS with all its options.
#[derive(Clone, Copy, Debug)]
pub struct LcsOp<'a> {
    /// First key.
    pub a: &'a [u8],
    /// Second key.
    pub b: &'a [u8],
    /// LEN.
    pub len: bool,
    /// IDX.
    pub idx: bool,
    /// MINMATCHLEN.
    pub min_match_len: u64,
    /// WITHMATCHLEN.
    pub with_match_len: bool,
}

/// An operation on all keys.
#[derive(Clone, Copy, Debug)]
pub enum SpaceOp<'a> {
    /// DBSIZE.
    DbSize,
    /// KEYS.
    Keys {
        /// Glob pattern.
        pattern: &'a [u8],
    },
    /// SCAN.
    Scan(ScanOp<'a>),
    /// RANDOMKEY, with the random number that selects the key.
    RandomKey {
        /// A random number.
        chance: u64,
    },
    /// FLUSHDB.
    Flush,
    /// FLUSHALL.
    FlushAll {
        /// Whether it also empties database 0, and not only the pinned ones.
        with_spread: bool,
    },
}

/// SCAN with its options.
#[derive(Clone, Copy, Debug)]
pub struct ScanOp<'a> {
    /// Cursor of the previous reply; 0 at the start.
    pub cursor: u64,
    /// MATCH.
    pub pattern: Option<&'a [u8]>,
    /// COUNT, at least 1.
    pub count: u64,
    /// TYPE, spelled as the command TYPE does.
    pub type_name: Option<&'a [u8]>,
}
