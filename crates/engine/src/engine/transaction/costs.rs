//! Classifies commands by what they return, store and reserve beyond the size of their arguments.
//! A new command that can return or copy stored data needs an entry here.

use crate::limits::DOCUMENT_RESULT_BYTES;
use crabcache_protocol::command::types::json::{
    JsonCommand, JsonOp, SeveralJson, may_match_several,
};
use crabcache_protocol::command::types::streams::{AutoClaimOp, ReadOp};
use crabcache_protocol::command::types::{
    BitsOp, Combine, ConditionalOp, FieldOp, GeoOp, HashOp, ListsOp, RestoreOp, SerialisedOp,
    SetsOp, SeveralLists, SeveralOp, SeveralSets, SeveralSorted, SeveralStreams, SketchesOp,
    SortedOp, StreamCommand, StreamOp, Take, TypedOp, WaitOp, field_op,
};
use crabcache_protocol::command::{Args, Command, KeyOp, KeysOp, Names, SetOp, SpaceOp};
use std::collections::HashSet;
use values::stream::{Id, Stream};

/// In a reply, short elements take up to this many times their stored size.
const ENCODED_FACTOR: u64 = 4;
/// A count or factor that the arguments do not limit.
pub(super) const ANY: u64 = u64::MAX;
/// The words of XCLAIM before its IDs.
const CLAIM_HEAD_WORDS: usize = 5;

/// The stored data in a command's reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum Returned {
    Nothing,
    /// At most this many times the size of its keys. [`as_read`] gives the same reply.
    Read(u64),
    /// This many elements, or a string, which later commands will not return again.
    Taken(u64),
    /// This many elements, which later commands may return again.
    Elements(u64),
}

/// What a command stores beyond its arguments.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stored<'c> {
    Nothing,
    /// Its string grows to this length.
    Padding(u64),
    /// A second copy of this many bytes of its arguments.
    Duplicate(u64),
    /// This many bytes for each value that a path matches in its JSON document.
    PerMatch(&'c [u8], u64),
    /// The same for each key, path and value of JSON.MSET.
    Assignments(Args<'c>),
    /// The value of a payload, which may be compressed.
    Restored(RestoreOp<'c>),
    /// The first key's value under the second key, which takes no more memory.
    Renamed,
    /// A copy of the first key under the second key.
    Copy,
    /// A combination of the other keys under the first key.
    Combined(Combine),
    /// A dense HyperLogLog under the first key.
    Sketch,
    /// What [`as_read`] returns, as a sorted set under the first key.
    Members,
    /// What [`as_read`] returns, as a list under the second key. It has this many values for each
    /// element of the first key.
    Sorted {
        values: u64,
        reads_others: bool,
    },
}

/// The working memory of a command, as far as it depends on the stored data. The reply of a command
/// that only copies elements is limited as a reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum Temporary<'c> {
    Nothing,
    /// Lists and tables of the elements that it selects from its source. It may select few, which
    /// [`as_read`] shows.
    Selected,
    /// The same for all elements of a combination of the keys after the first.
    Combined(Combine),
    /// A copy of its documents, and an edit for each value that this path matches.
    Edited(Option<&'c [u8]>),
    /// The record of a collection that gets a key in another group.
    Record,
}

pub(super) fn temporary<'c>(command: &Command<'c>) -> Temporary<'c> {
    let several = match command {
        Command::Key(_, op) => return temporary_by_key(op),
        Command::Keys(KeysOp::Typed(_, op)) => op,
        Command::Keys(KeysOp::Rename { .. } | KeysOp::Copy { .. } | KeysOp::Transfer(_)) => {
            return Temporary::Record;
        }
        Command::Keys(_) | Command::Space(_) => return Temporary::Nothing,
    };
    match *several {
        SeveralOp::Sets(SeveralSets::Combine { how, is_stored: true })
        | SeveralOp::Sorted(SeveralSorted::Combine { how, is_stored: true, .. }) => {
            Temporary::Combined(how)
        }
        SeveralOp::Sets(SeveralSets::Combine { .. })
        | SeveralOp::Sorted(SeveralSorted::Combine { .. } | SeveralSorted::StoreRange(_))
        | SeveralOp::Geo(_)
        | SeveralOp::Sort(_) => Temporary::Selected,
        SeveralOp::Json(SeveralJson::Set(_)) => Temporary::Edited(None),
        _ => Temporary::Nothing,
    }
}

#[inline]
pub(super) fn temporary_by_key<'c>(op: &KeyOp<'c>) -> Temporary<'c> {
    match *op {
        KeyOp::Typed(TypedOp::Geo(GeoOp::Search(_)) | TypedOp::Serialised(SerialisedOp::Dump)) => {
            Temporary::Selected
        }
        KeyOp::Typed(TypedOp::Json(op)) => temporary_by_document(op),
        _ => Temporary::Nothing,
    }
}

fn temporary_by_document(op: JsonOp<'_>) -> Temporary<'_> {
    match (returned_by_document(op), op.path().0) {
        (Returned::Read(_), _) => Temporary::Selected,
        (_, path) if is_pattern(path) => Temporary::Edited(Some(path)),
        _ if added_per_match(op).is_some() => Temporary::Edited(None),
        _ => Temporary::Nothing,
    }
}

pub(super) fn returned(command: &Command<'_>) -> Returned {
    match command {
        Command::Key(_, op) => returned_by_key(op),
        Command::Keys(KeysOp::MGet(_)) => Returned::Read(1),
        Command::Keys(KeysOp::Typed(_, op)) => returned_by_several(op),
        Command::Space(SpaceOp::Keys { .. } | SpaceOp::Scan(_)) => Returned::Read(ANY),
        Command::Keys(_) | Command::Space(_) => Returned::Nothing,
    }
}

#[inline]
pub(super) fn returned_by_key(op: &KeyOp<'_>) -> Returned {
    match op {
        KeyOp::Get | KeyOp::GetEx(_) | KeyOp::GetRange { .. } => Returned::Read(1),
        KeyOp::GetDel | KeyOp::GetSet(_) | KeyOp::Set(SetOp { get: true, .. }) => {
            Returned::Taken(1)
        }
        KeyOp::Typed(op) => returned_by_typed(op),
        _ => Returned::Nothing,
    }
}

fn returned_by_typed(op: &TypedOp<'_>) -> Returned {
    use TypedOp::{Conditional, Geo, Hash, List, Serialised, Set, Sorted, Stream};
    match *op {
        Hash(HashOp::Get(_)) | List(ListsOp::Index(_)) => Returned::Read(1),
        Hash(HashOp::GetSeveral(fields) | HashOp::GetExpire(_, fields)) => {
            Returned::Read(fields.len() as u64)
        }
        Hash(HashOp::Random { count: Some(count @ ..0), .. })
        | Set(SetsOp::Random { count: Some(count @ ..0), .. })
        | Sorted(SortedOp::Random { count: Some(count @ ..0), .. }) => {
            Returned::Read(count.unsigned_abs())
        }
        Hash(HashOp::GetAll { .. } | HashOp::Random { .. } | HashOp::Scan(_))
        | Set(SetsOp::Members | SetsOp::Random { .. } | SetsOp::Scan(_))
        | Sorted(SortedOp::Range(_) | SortedOp::Random { .. } | SortedOp::Scan(_))
        | List(ListsOp::Range(..) | ListsOp::Find(_))
        | Geo(GeoOp::Search(_))
        | Serialised(SerialisedOp::Dump) => Returned::Read(ENCODED_FACTOR),
        Hash(HashOp::GetDelete(fields)) => Returned::Taken(fields.len() as u64),
        List(ListsOp::Pop { count, .. })
        | Set(SetsOp::Pop { count, .. })
        | Sorted(SortedOp::Pop { count, .. }) => Returned::Taken(count.unwrap_or(1)),
        Conditional(ConditionalOp::Set { get: true, .. }) => Returned::Taken(1),
        Stream(op) => returned_by_stream(op),
        TypedOp::Json(op) => returned_by_document(op),
        _ => Returned::Nothing,
    }
}

fn returned_by_document(op: JsonOp<'_>) -> Returned {
    use JsonCommand::{
        ArrayIndex, ArrayLen, ArrayPop, Get, Memory, ObjectKeys, ObjectLen, Resp, StringLen, Type,
    };
    let (path, rest) = op.path();
    match (op.command, may_match_several(path)) {
        (ArrayPop, _) => Returned::Taken(1),
        (Get, false) if rest.is_empty() => Returned::Read(1),
        (Resp | ObjectKeys, false) => Returned::Read(ENCODED_FACTOR),
        (Get | Resp | ObjectKeys, _)
        | (Type | Memory | StringLen | ArrayLen | ArrayIndex | ObjectLen, true) => {
            Returned::Read(ANY)
        }
        _ => Returned::Nothing,
    }
}

fn returned_by_stream(StreamOp { command, args }: StreamOp<'_>) -> Returned {
    use StreamCommand::{
        AutoClaim, Claim, Info, InfoConsumers, InfoGroups, Pending, Range, RangeBack,
    };
    match command {
        Range | RangeBack | InfoGroups | InfoConsumers => Returned::Read(ENCODED_FACTOR),
        // These repeat the name of a consumer for each of its entries.
        Pending | Info => Returned::Read(ANY),
        Claim => Returned::Elements(args.len().saturating_sub(CLAIM_HEAD_WORDS) as u64),
        AutoClaim => Returned::Taken(AutoClaimOp::parse(args).map_or(0, |op| op.count)),
        _ => Returned::Nothing,
    }
}

fn returned_by_several(op: &SeveralOp<'_>) -> Returned {
    match *op {
        SeveralOp::Sort(sort) if sort.is_stored => Returned::Nothing,
        SeveralOp::Sort(sort) if sort.gets().next().is_some() => Returned::Read(ANY),
        SeveralOp::Sort(_)
        | SeveralOp::Sets(SeveralSets::Combine { is_stored: false, .. })
        | SeveralOp::Sorted(SeveralSorted::Combine { is_stored: false, .. })
        | SeveralOp::Streams(SeveralStreams { by_group: false, .. }) => {
            Returned::Read(ENCODED_FACTOR)
        }
        SeveralOp::Streams(SeveralStreams { args, .. }) => returned_to_group(args),
        SeveralOp::Lists(SeveralLists::Move { .. })
        | SeveralOp::Wait(WaitOp { take: Take::Move(..), .. }) => Returned::Elements(1),
        SeveralOp::Lists(SeveralLists::Pop { count, .. })
        | SeveralOp::Sorted(SeveralSorted::Pop { count, .. })
        | SeveralOp::Wait(WaitOp {
            take: Take::Values(_, count) | Take::Members(_, count), ..
        }) => Returned::Taken(count),
        SeveralOp::Wait(_) => Returned::Taken(1),
        SeveralOp::Json(SeveralJson::Get(path)) => {
            Returned::Read(if may_match_several(path) { ANY } else { 1 })
        }
        _ => Returned::Nothing,
    }
}

/// What XREADGROUP returns. A stream that it names several times counts whole each time, as it does
/// for the limit on repeated values.
fn returned_to_group(args: Args<'_>) -> Returned {
    let Ok((op, _)) = ReadOp::parse(args, true) else { return Returned::Nothing };
    match op.keys.len() > 2 && op.keys.iter().collect::<HashSet<_>>().len() < op.keys.len() {
        true => Returned::Elements(ANY),
        false => Returned::Taken(if op.count == 0 { ANY } else { op.count }),
    }
}

/// The most entries that an XREADGROUP can return from the stream `name`. It is `None` for other
/// commands, and if the consumer group does not exist yet.
pub(super) fn deliverable(command: &Command<'_>, name: &[u8], stream: &Stream) -> Option<u64> {
    let Command::Keys(KeysOp::Typed(_, SeveralOp::Streams(read))) = command else { return None };
    let (op, claim) = ReadOp::parse(read.args, true).ok()?;
    let (group_name, consumer) = op.group?;
    let group = stream.group(group_name)?;
    let (_, id) = op.keys.iter().zip(op.ids.iter()).find(|(key, _)| *key == name)?;
    let most = if op.count == 0 { ANY } else { op.count };
    if id != b">" {
        return Some(group.pending_of(consumer, Id::MIN).take(most as usize).count() as u64);
    }
    let unread = group.last().next().map_or(0, |from| stream.count(from, Id::MAX, most));
    Some(claim.map_or(unread, |_| unread + group.pending_len() as u64).min(most))
}

pub(super) fn stored<'c>(command: &Command<'c>) -> Stored<'c> {
    match *command {
        Command::Key(_, KeyOp::Typed(TypedOp::Serialised(SerialisedOp::Restore(op)))) => {
            Stored::Restored(op)
        }
        Command::Key(_, KeyOp::Typed(TypedOp::Json(op))) => stored_by_document(op),
        Command::Key(_, ref op) => match (padded_len(op), duplicated_len(op)) {
            (0, 0) => Stored::Nothing,
            (0, bytes) => Stored::Duplicate(bytes),
            (len, _) => Stored::Padding(len),
        },
        Command::Keys(KeysOp::Rename { .. }) => Stored::Renamed,
        Command::Keys(KeysOp::Copy { .. } | KeysOp::Transfer(_)) => Stored::Copy,
        Command::Keys(KeysOp::Typed(_, op)) => match op {
            SeveralOp::Sets(SeveralSets::Combine { how, is_stored: true })
            | SeveralOp::Sorted(SeveralSorted::Combine { how, is_stored: true, .. }) => {
                Stored::Combined(how)
            }
            SeveralOp::Json(SeveralJson::Set(triples)) => Stored::Assignments(triples),
            SeveralOp::Bits(_) => Stored::Combined(Combine::Union),
            SeveralOp::Sketches(SketchesOp::Merge) => Stored::Sketch,
            SeveralOp::Sorted(SeveralSorted::StoreRange(_)) | SeveralOp::Geo(_) => Stored::Members,
            SeveralOp::Sort(sort) if sort.is_stored => Stored::Sorted {
                values: sort.gets().count().max(1) as u64,
                reads_others: sort.reads_others(),
            },
            _ => Stored::Nothing,
        },
        Command::Keys(_) | Command::Space(_) => Stored::Nothing,
    }
}

/// What a command stores beyond its arguments, which cover one match of its path.
pub(super) fn stored_by_document(op: JsonOp<'_>) -> Stored<'_> {
    match (op.path().0, added_per_match(op)) {
        (path, Some(bytes)) if is_pattern(path) => Stored::PerMatch(path, bytes as u64),
        _ => Stored::Nothing,
    }
}

/// The most text that a command adds for each match; `None` if it adds none.
fn added_per_match(op: JsonOp<'_>) -> Option<usize> {
    use JsonCommand::{Add, ArrayAppend, ArrayInsert, Merge, Multiply, Power, Set, StringAppend};
    match op.command {
        Set | Merge | StringAppend | ArrayAppend | ArrayInsert => {
            Some(op.path().1.iter().map(|value| value.len() + 1).sum())
        }
        Add | Multiply | Power => Some(DOCUMENT_RESULT_BYTES),
        _ => None,
    }
}

/// Whether a path is valid and can match several values.
pub(super) fn is_pattern(path: &[u8]) -> bool {
    may_match_several(path) && json::Path::parse(path).is_ok_and(|path| !path.is_static())
}

/// A command that changes nothing, and returns what this one returns or stores. Only for
/// [`Returned::Read`], [`Stored::Members`], [`Stored::Sorted`] and [`Temporary::Combined`].
pub(super) fn as_read<'c>(command: &Command<'c>) -> Command<'c> {
    let typed = |name, op| Command::Key(name, KeyOp::Typed(op));
    match *command {
        Command::Key(name, KeyOp::GetEx(_)) => Command::Key(name, KeyOp::Get),
        Command::Key(name, KeyOp::Typed(TypedOp::Hash(HashOp::GetExpire(_, fields)))) => {
            typed(name, TypedOp::Hash(HashOp::GetSeveral(fields)))
        }
        Command::Keys(keys @ KeysOp::Typed(names, op)) => {
            let source = keys.keys().nth(1).unwrap_or_default();
            match op {
                SeveralOp::Sorted(SeveralSorted::StoreRange(range)) => {
                    typed(source, TypedOp::Sorted(SortedOp::Range(range)))
                }
                SeveralOp::Geo(search) => typed(source, TypedOp::Geo(GeoOp::Search(search))),
                SeveralOp::Sort(mut sort) => {
                    sort.is_stored = false;
                    Command::Keys(KeysOp::Typed(names, SeveralOp::Sort(sort)))
                }
                SeveralOp::Sets(SeveralSets::Combine { how, is_stored: true }) => {
                    let op = SeveralOp::Sets(SeveralSets::Combine { how, is_stored: false });
                    let sources = Names { first: None, words: names.words.from(1) };
                    Command::Keys(KeysOp::Typed(sources, op))
                }
                SeveralOp::Sorted(mut op @ SeveralSorted::Combine { is_stored: true, .. }) => {
                    if let SeveralSorted::Combine { is_stored, .. } = &mut op {
                        *is_stored = false;
                    }
                    let sources = Names { first: None, ..names };
                    Command::Keys(KeysOp::Typed(sources, SeveralOp::Sorted(op)))
                }
                _ => *command,
            }
        }
        _ => *command,
    }
}

/// The length up to which an operation pads a string, whatever the size of its arguments.
#[inline]
pub fn padded_len(op: &KeyOp<'_>) -> u64 {
    match *op {
        KeyOp::SetRange { offset, value } if !value.is_empty() => offset,
        KeyOp::Typed(TypedOp::Bits(BitsOp::Set(bit, _))) => bit / 8,
        KeyOp::Typed(TypedOp::Bits(BitsOp::Fields(words))) => last_written_bit(words) / 8,
        _ => 0,
    }
}

/// The highest offset at which the subcommands of BITFIELD write.
fn last_written_bit(words: Args<'_>) -> u64 {
    let (mut at, mut last) = (0, 0);
    while at < words.len()
        && let Ok((op, count)) = field_op(words.from(at))
    {
        if let FieldOp::Set(field, _) | FieldOp::IncrBy(field, _) = op {
            last = field.offset.max(last);
        }
        at += count;
    }
    last
}

/// The size of the arguments that an operation may store twice: a large sorted set has each member
/// by score and by name.
#[inline]
pub fn duplicated_len(op: &KeyOp<'_>) -> u64 {
    match *op {
        KeyOp::Typed(
            TypedOp::Sorted(SortedOp::Add { pairs: args, .. })
            | TypedOp::Geo(GeoOp::Add { places: args, .. }),
        ) => args.iter().map(|arg| arg.len() as u64).sum(),
        KeyOp::Typed(TypedOp::Sorted(SortedOp::IncrBy(_, member))) => member.len() as u64,
        _ => 0,
    }
}
