//! What a command did, as a deterministic change: `execute` produces effects and `apply` replays
//! them. Encodes and decodes a record's payload; its frame belongs to `cluster::record`.

mod short;

pub use short::{FieldNames, Splices};

use super::{Metadata, Time};
use crate::limits::VALUE_BYTES_MAX_RELAXED;
use cluster::standby::Upstream;
use values::{Kind, Packed, decode};

/// A deterministic change of one group, applied to exactly the state before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    /// The key now has this value and deadline.
    Set {
        /// Name of the key.
        key: &'a [u8],
        /// The whole value.
        value: &'a [u8],
        /// When the key expires.
        deadline: Option<Time>,
    },
    /// The key now has this value, deadline and metadata.
    SetWith {
        /// Name of the key.
        key: &'a [u8],
        /// The whole value.
        value: &'a [u8],
        /// When the key expires.
        deadline: Option<Time>,
        /// What is stored beside the value.
        metadata: Metadata,
    },
    /// The key now has this collection and deadline.
    Put {
        /// Its type.
        kind: Kind,
        /// Name of the key.
        key: &'a [u8],
        /// Its elements, packed.
        run: &'a [u8],
        /// When the key expires.
        deadline: Option<Time>,
    },
    /// Elements of the key's collection changed. Without such a collection, this is nothing.
    Change {
        /// Its type.
        kind: Kind,
        /// Name of the key.
        key: &'a [u8],
        /// The changes, encoded.
        edits: &'a [u8],
    },
    /// Bytes of the key's string changed; the deadline stays. Without a string, this is nothing.
    Patch {
        /// Name of the key.
        key: &'a [u8],
        /// The new bytes.
        patches: Patches<'a>,
    },
    /// The key now has the collection and deadline of another key of its group. If that has no
    /// collection, the key is deleted.
    Copy {
        /// Name of the key.
        key: &'a [u8],
        /// Name of the other key.
        from: &'a [u8],
        /// Whether the other key is deleted.
        is_move: bool,
    },
    /// The key was deleted or evicted.
    Delete {
        /// Name of the key.
        key: &'a [u8],
    },
    /// The key's deadline was set or removed.
    Deadline {
        /// Name of the key.
        key: &'a [u8],
        /// The new deadline.
        deadline: Option<Time>,
    },
    /// Every key of the group with a deadline at or before this time has expired.
    ExpireUpTo {
        /// The time reached.
        up_to: Time,
    },
    /// All keys of the group were deleted.
    Flush,
    /// The group has a new position in the log of the cluster that it follows. No key changes.
    Upstream {
        /// The position, encoded.
        state: &'a [u8],
    },
    /// The key now has the string, deadline and client flags of another key of its group. If that
    /// has no string, the key is deleted.
    CopyString {
        /// Name of the key.
        key: &'a [u8],
        /// Name of the other key.
        from: &'a [u8],
        /// Whether the other key is deleted.
        is_move: bool,
    },
    /// Ranges of the key's string were replaced. The deadline stays, and the metadata is removed.
    /// Without a string that has these ranges, this is nothing.
    Splice {
        /// Name of the key.
        key: &'a [u8],
        /// The ranges and their new bytes.
        splices: Splices<'a>,
    },
    /// The deadline of some fields of the key's hash was set or removed. Missing fields are
    /// ignored.
    FieldDeadline {
        /// Name of the key.
        key: &'a [u8],
        /// Names of the fields.
        names: FieldNames<'a>,
        /// The new deadline.
        deadline: Option<Time>,
    },
}

/// Bytes to be written into a string, in order: each time an offset, a length and the bytes. The
/// string grows as needed, and gaps are zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patches<'a>(&'a [u8]);

impl<'a> Patches<'a> {
    /// Encodes offsets with their bytes into an empty buffer.
    pub fn new<'b>(
        patches: impl IntoIterator<Item = (usize, &'b [u8])>,
        buffer: &'a mut Vec<u8>,
    ) -> Patches<'a> {
        for (offset, bytes) in patches {
            put_len(buffer, offset);
            put_bytes(buffer, bytes);
        }
        Patches(buffer)
    }

    /// The least length of the patched string.
    pub fn end(self) -> usize {
        self.iter().map(|(offset, bytes)| offset + bytes.len()).max().unwrap_or(0)
    }

    /// Writes them into a string of at least [`Patches::end`] bytes.
    pub fn write(self, string: &mut [u8]) {
        self.iter().for_each(|(at, bytes)| string[at..at + bytes.len()].copy_from_slice(bytes));
    }

    fn iter(mut self) -> impl Iterator<Item = (usize, &'a [u8])> {
        std::iter::from_fn(move || {
            Some((take_len(&mut self.0).ok()?, take_bytes(&mut self.0).ok()?))
        })
    }

    fn decode(bytes: &'a [u8]) -> Result<Patches<'a>, EffectError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            if take_len(&mut rest)? + take_bytes(&mut rest)?.len() > VALUE_BYTES_MAX_RELAXED {
                return Err(EffectError::Overlong);
            }
        }
        Ok(Patches(bytes))
    }
}

/// Why bytes are not an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EffectError {
    /// They end before the effect is complete.
    Truncated,
    /// A kind of effect that this version does not know.
    UnknownKind(u8),
    /// Elements or changes of a collection that no encoder writes.
    Collection,
    /// A length or metadata in more bytes than necessary, or a patch beyond the longest value.
    Overlong,
}

const SET: u8 = 1;
const SET_UNTIL: u8 = 2;
const DELETE: u8 = 3;
const DEADLINE: u8 = 4;
const PERSIST: u8 = 5;
const EXPIRE_UP_TO: u8 = 6;
const FLUSH: u8 = 7;
const PUT: u8 = 8;
const CHANGE: u8 = 9;
const PATCH: u8 = 10;
const MOVE: u8 = 11;
const COPY: u8 = 12;
/// The metadata precedes the key, so that the kind alone says what follows the value.
const SET_WITH: u8 = 13;
const SET_WITH_UNTIL: u8 = 14;
const UPSTREAM: u8 = 15;
const MOVE_STRING: u8 = 16;
const COPY_STRING: u8 = 17;
const SPLICE: u8 = 18;
const FIELD_DEADLINE: u8 = 19;
const FIELD_PERSIST: u8 = 20;
/// Added to the type of a collection whose key has a deadline.
const UNTIL: u8 = 0x10;

impl<'a> Effect<'a> {
    /// The effect that stores a string.
    #[inline]
    pub fn of_string(
        key: &'a [u8],
        value: &'a [u8],
        deadline: Option<Time>,
        metadata: Option<&Metadata>,
    ) -> Effect<'a> {
        match metadata {
            None => Effect::Set { key, value, deadline },
            Some(&metadata) => Effect::SetWith { key, value, deadline, metadata },
        }
    }

    /// Appends the effect's bytes: kind, then fields. Lengths are LEB128, times 8 bytes
    /// little-endian.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.encoded_bytes());
        match *self {
            Effect::Set { key, value, deadline } => {
                out.push(if deadline.is_some() { SET_UNTIL } else { SET });
                put_bytes(out, key);
                put_bytes(out, value);
                if let Some(Time(t)) = deadline {
                    out.extend_from_slice(&t.to_le_bytes());
                }
            }
            Effect::SetWith { key, value, deadline, ref metadata } => {
                put_metadata(out, metadata, deadline);
                put_bytes(out, key);
                put_bytes(out, value);
                out.extend(deadline.iter().flat_map(|time| time.0.to_le_bytes()));
            }
            Effect::Put { kind, key, run, deadline } => {
                out.push(PUT);
                out.push(kind as u8 | if deadline.is_some() { UNTIL } else { 0 });
                put_bytes(out, key);
                put_bytes(out, run);
                out.extend(deadline.iter().flat_map(|time| time.0.to_le_bytes()));
            }
            Effect::Change { kind, key, edits } => {
                out.extend([CHANGE, kind as u8]);
                put_bytes(out, key);
                put_bytes(out, edits);
            }
            Effect::Patch { key, patches } => put_pair(out, PATCH, key, patches.0),
            Effect::Copy { key, from, is_move } => {
                put_pair(out, if is_move { MOVE } else { COPY }, key, from);
            }
            Effect::Delete { key } => {
                out.push(DELETE);
                put_bytes(out, key);
            }
            Effect::Deadline { key, deadline } => {
                out.push(if deadline.is_some() { DEADLINE } else { PERSIST });
                put_bytes(out, key);
                if let Some(Time(t)) = deadline {
                    out.extend_from_slice(&t.to_le_bytes());
                }
            }
            Effect::ExpireUpTo { up_to } => {
                out.push(EXPIRE_UP_TO);
                out.extend_from_slice(&up_to.0.to_le_bytes());
            }
            Effect::Flush => out.push(FLUSH),
            Effect::Upstream { state } => {
                out.push(UPSTREAM);
                put_bytes(out, state);
            }
            Effect::CopyString { key, from, is_move } => {
                put_pair(out, if is_move { MOVE_STRING } else { COPY_STRING }, key, from);
            }
            Effect::Splice { key, splices } => put_pair(out, SPLICE, key, splices.0),
            Effect::FieldDeadline { key, names, deadline } => {
                let kind = if deadline.is_some() { FIELD_DEADLINE } else { FIELD_PERSIST };
                put_pair(out, kind, key, names.0);
                out.extend(deadline.iter().flat_map(|time| time.0.to_le_bytes()));
            }
        }
    }

    /// Number of bytes that [`Effect::encode`] appends.
    #[inline]
    pub fn encoded_bytes(&self) -> usize {
        match *self {
            Effect::Set { key, value, deadline } => {
                1 + sized(key) + sized(value) + if deadline.is_some() { 8 } else { 0 }
            }
            Effect::SetWith { key, value, deadline, ref metadata } => {
                let head = 1 + Metadata::encoded_bytes(metadata.descriptor());
                head + sized(key) + sized(value) + if deadline.is_some() { 8 } else { 0 }
            }
            Effect::Put { key, run, deadline, .. } => {
                2 + sized(key) + sized(run) + if deadline.is_some() { 8 } else { 0 }
            }
            Effect::Change { key, edits, .. } => 2 + sized(key) + sized(edits),
            Effect::Patch { key, patches } => 1 + sized(key) + sized(patches.0),
            Effect::Copy { key, from, .. } | Effect::CopyString { key, from, .. } => {
                1 + sized(key) + sized(from)
            }
            Effect::Splice { key, splices } => 1 + sized(key) + sized(splices.0),
            Effect::FieldDeadline { key, names, deadline } => {
                1 + sized(key) + sized(names.0) + if deadline.is_some() { 8 } else { 0 }
            }
            Effect::Delete { key } => 1 + sized(key),
            Effect::Deadline { key, deadline } => {
                1 + sized(key) + if deadline.is_some() { 8 } else { 0 }
            }
            Effect::ExpireUpTo { .. } => 9,
            Effect::Flush => 1,
            Effect::Upstream { state } => 1 + sized(state),
        }
    }

    /// Like [`Effect::encode`], but leaves out the bytes of the value, which are stored elsewhere.
    /// Returns the position in `out` where they belong.
    pub fn encode_around(&self, out: &mut Vec<u8>) -> usize {
        let (Effect::Set { key, value, deadline }
        | Effect::SetWith { key, value, deadline, .. }
        | Effect::Put { key, run: value, deadline, .. }) = *self
        else {
            self.encode(out);
            return out.len();
        };
        match self {
            Effect::SetWith { metadata, .. } => put_metadata(out, metadata, deadline),
            Effect::Put { kind, .. } => {
                out.extend([PUT, *kind as u8 | if deadline.is_some() { UNTIL } else { 0 }]);
            }
            _ => out.push(if deadline.is_some() { SET_UNTIL } else { SET }),
        }
        put_bytes(out, key);
        put_len(out, value.len());
        let at = out.len();
        if let Some(Time(t)) = deadline {
            out.extend_from_slice(&t.to_le_bytes());
        }
        at
    }

    /// Number of bytes after the string in an effect that begins with these bytes, for callers that
    /// store the value elsewhere.
    pub fn bytes_behind_value(head: &[u8]) -> usize {
        match head {
            [SET_UNTIL | SET_WITH_UNTIL, ..] => size_of::<u64>(),
            [PUT, kind, ..] if kind & UNTIL != 0 => size_of::<u64>(),
            _ => 0,
        }
    }

    /// The key that changed, or `None` if the effect is about the whole group.
    pub fn key(&self) -> Option<&'a [u8]> {
        match *self {
            Effect::Set { key, .. }
            | Effect::SetWith { key, .. }
            | Effect::Put { key, .. }
            | Effect::Change { key, .. }
            | Effect::Patch { key, .. }
            | Effect::Copy { key, .. }
            | Effect::CopyString { key, .. }
            | Effect::Splice { key, .. }
            | Effect::FieldDeadline { key, .. }
            | Effect::Delete { key }
            | Effect::Deadline { key, .. } => Some(key),
            Effect::ExpireUpTo { .. } | Effect::Flush | Effect::Upstream { .. } => None,
        }
    }

    /// The other key whose value the key receives, and whether that key is deleted.
    #[inline]
    pub fn source(&self) -> Option<(&'a [u8], bool)> {
        match *self {
            Effect::Copy { from, is_move, .. } | Effect::CopyString { from, is_move, .. } => {
                Some((from, is_move))
            }
            _ => None,
        }
    }

    /// Whether this is one of the short effects, which stand for a Set or Change without repeating
    /// the stored bytes. Snapshots, backups and copies of groups never contain them.
    #[inline]
    pub fn is_short(&self) -> bool {
        matches!(
            self,
            Effect::CopyString { .. } | Effect::Splice { .. } | Effect::FieldDeadline { .. }
        )
    }

    /// Reads one effect from the front of `bytes` and advances `bytes` past it.
    ///
    /// # Errors
    /// When the bytes end too early or start with an unknown kind.
    pub fn decode(bytes: &mut &'a [u8]) -> Result<Effect<'a>, EffectError> {
        let (&kind, rest) = bytes.split_first().ok_or(EffectError::Truncated)?;
        *bytes = rest;
        Ok(match kind {
            SET => {
                let (key, value) = (take_bytes(bytes)?, take_bytes(bytes)?);
                Effect::Set { key, value, deadline: None }
            }
            SET_UNTIL => {
                let (key, value) = (take_bytes(bytes)?, take_bytes(bytes)?);
                Effect::Set { key, value, deadline: Some(take_time(bytes)?) }
            }
            SET_WITH | SET_WITH_UNTIL => {
                let metadata = take_metadata(bytes)?;
                let (key, value) = (take_bytes(bytes)?, take_bytes(bytes)?);
                let deadline = if kind == SET_WITH { None } else { Some(take_time(bytes)?) };
                Effect::SetWith { key, value, deadline, metadata }
            }
            DELETE => Effect::Delete { key: take_bytes(bytes)? },
            DEADLINE => {
                let key = take_bytes(bytes)?;
                Effect::Deadline { key, deadline: Some(take_time(bytes)?) }
            }
            PERSIST => Effect::Deadline { key: take_bytes(bytes)?, deadline: None },
            EXPIRE_UP_TO => Effect::ExpireUpTo { up_to: take_time(bytes)? },
            FLUSH => Effect::Flush,
            UPSTREAM => take_upstream(bytes)?,
            PUT => take_put(bytes)?,
            CHANGE => take_change(bytes)?,
            PATCH => {
                let key = take_bytes(bytes)?;
                Effect::Patch { key, patches: Patches::decode(take_bytes(bytes)?)? }
            }
            MOVE | COPY => {
                let (key, from) = take_different_keys(bytes)?;
                Effect::Copy { key, from, is_move: kind == MOVE }
            }
            MOVE_STRING | COPY_STRING => {
                let (key, from) = take_different_keys(bytes)?;
                Effect::CopyString { key, from, is_move: kind == MOVE_STRING }
            }
            SPLICE => {
                let key = take_bytes(bytes)?;
                Effect::Splice { key, splices: Splices::decode(take_bytes(bytes)?)? }
            }
            FIELD_DEADLINE | FIELD_PERSIST => {
                let (key, names) = (take_bytes(bytes)?, FieldNames::decode(take_bytes(bytes)?)?);
                let deadline = if kind == FIELD_PERSIST { None } else { Some(take_time(bytes)?) };
                Effect::FieldDeadline { key, names, deadline }
            }
            other => return Err(EffectError::UnknownKind(other)),
        })
    }
}

/// Appends the kind of an effect, its key and one more field.
fn put_pair(out: &mut Vec<u8>, kind: u8, key: &[u8], field: &[u8]) {
    out.push(kind);
    put_bytes(out, key);
    put_bytes(out, field);
}

fn take_different_keys<'a>(bytes: &mut &'a [u8]) -> Result<(&'a [u8], &'a [u8]), EffectError> {
    let (key, from) = (take_bytes(bytes)?, take_bytes(bytes)?);
    if key == from { Err(EffectError::Collection) } else { Ok((key, from)) }
}

/// Appends the kind of an effect with metadata, and that.
#[inline(never)]
fn put_metadata(out: &mut Vec<u8>, metadata: &Metadata, deadline: Option<Time>) {
    out.push(if deadline.is_some() { SET_WITH_UNTIL } else { SET_WITH });
    let at = out.len();
    out.resize(at + Metadata::encoded_bytes(metadata.descriptor()), 0);
    metadata.write(&mut out[at..]);
}

fn take_metadata(bytes: &mut &[u8]) -> Result<Metadata, EffectError> {
    let metadata = Metadata::read(bytes).ok_or(EffectError::Truncated)?;
    if bytes[0] != metadata.descriptor() {
        return Err(EffectError::Overlong);
    }
    *bytes = &bytes[Metadata::encoded_bytes(bytes[0])..];
    Ok(if metadata == Metadata::NONE { Metadata::STATE } else { metadata })
}

#[cold]
fn take_upstream<'a>(bytes: &mut &'a [u8]) -> Result<Effect<'a>, EffectError> {
    let state = take_bytes(bytes)?;
    Upstream::decode(state).map(|_| Effect::Upstream { state }).ok_or(EffectError::Truncated)
}

fn take_kind(bytes: &mut &[u8]) -> Result<(Kind, bool), EffectError> {
    let (&number, rest) = bytes.split_first().ok_or(EffectError::Truncated)?;
    *bytes = rest;
    let kind = Kind::from_number(number & !UNTIL).ok_or(EffectError::Collection)?;
    Ok((kind, number & UNTIL != 0))
}

fn take_put<'a>(bytes: &mut &'a [u8]) -> Result<Effect<'a>, EffectError> {
    let (kind, is_until) = take_kind(bytes)?;
    let (key, run) = (take_bytes(bytes)?, take_bytes(bytes)?);
    if !Packed::is_valid(kind, run) {
        return Err(EffectError::Collection);
    }
    let deadline = if is_until { Some(take_time(bytes)?) } else { None };
    Ok(Effect::Put { kind, key, run, deadline })
}

fn take_change<'a>(bytes: &mut &'a [u8]) -> Result<Effect<'a>, EffectError> {
    let (kind, is_until) = take_kind(bytes)?;
    let (key, edits) = (take_bytes(bytes)?, take_bytes(bytes)?);
    let mut rest = edits;
    loop {
        match decode(kind, &mut rest) {
            Ok(Some(_)) => {}
            Ok(None) if !is_until => return Ok(Effect::Change { kind, key, edits }),
            Ok(None) | Err(_) => return Err(EffectError::Collection),
        }
    }
}

#[inline]
fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.extend_from_slice(bytes);
}

#[inline]
fn put_len(out: &mut Vec<u8>, mut n: usize) {
    while n >= 0x80 {
        out.push(n as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

/// Number of bytes that [`put_bytes`] appends.
#[inline]
fn sized(bytes: &[u8]) -> usize {
    let bits = usize::BITS - (bytes.len() | 1).leading_zeros();
    bits.div_ceil(7) as usize + bytes.len()
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], EffectError> {
    let len = take_len(bytes)?;
    let (taken, rest) = bytes.split_at_checked(len).ok_or(EffectError::Truncated)?;
    *bytes = rest;
    Ok(taken)
}

#[inline]
fn take_len(bytes: &mut &[u8]) -> Result<usize, EffectError> {
    let mut len = 0usize;
    for shift in (0..63).step_by(7) {
        let (&b, rest) = bytes.split_first().ok_or(EffectError::Truncated)?;
        *bytes = rest;
        len |= usize::from(b & 0x7f) << shift;
        if b < 0x80 {
            if b == 0 && shift > 0 {
                return Err(EffectError::Overlong);
            }
            return Ok(len);
        }
    }
    Err(EffectError::Overlong)
}

fn take_time(bytes: &mut &[u8]) -> Result<Time, EffectError> {
    let (head, rest) = bytes.split_first_chunk::<8>().ok_or(EffectError::Truncated)?;
    *bytes = rest;
    Ok(Time(u64::from_le_bytes(*head)))
}

#[cfg(test)]
mod tests {
    use super::{Effect, EffectError, Kind, Metadata, Patches, Time, VALUE_BYTES_MAX_RELAXED};
    use super::{FieldNames, Splices};

    #[test]
    fn what_could_not_be_applied_is_refused() {
        let mut buffer = Vec::new();
        let patches = Patches::new([(VALUE_BYTES_MAX_RELAXED, &b"x"[..])], &mut buffer);
        for effect in [
            Effect::Patch { key: b"k", patches },
            Effect::Patch { key: b"k", patches: Patches(&[3, 2, b'x']) },
            Effect::Copy { key: b"a", from: b"a", is_move: true },
            Effect::Upstream { state: &[0, 7] },
            Effect::CopyString { key: b"a", from: b"a", is_move: false },
            Effect::Splice { key: b"k", splices: Splices(&[3, 1, 2, b'x']) },
            Effect::FieldDeadline { key: b"k", names: FieldNames(&[2, b'f']), deadline: None },
        ] {
            let mut bytes = Vec::new();
            effect.encode(&mut bytes);
            assert!(Effect::decode(&mut &bytes[..]).is_err(), "{effect:?}");
        }
    }

    #[test]
    fn what_is_written_is_read() {
        let (long, names) = (vec![7u8; 300], FieldNames(&[1, b'f', 0]));
        let metadata = Metadata { flags: 300, cas: 7, is_stale: true, ..Metadata::NONE };
        let effects = [
            Effect::SetWith { key: b"k", value: &long, deadline: None, metadata },
            Effect::SetWith { key: b"k", value: b"", deadline: Some(Time(9)), metadata },
            Effect::SetWith { key: b"k", value: b"1", deadline: None, metadata: Metadata::STATE },
            Effect::Set { key: b"k", value: &long, deadline: None },
            Effect::Set { key: b"", value: b"v", deadline: Some(Time(9)) },
            Effect::Put { kind: Kind::Set, key: b"k", run: &[1, 1, b'm'], deadline: Some(Time(8)) },
            Effect::Change { kind: Kind::Set, key: b"k", edits: &[1, 1, b'n'] },
            Effect::Patch { key: b"k", patches: Patches(&[3, 1, b'x', 9, 0]) },
            Effect::Copy { key: b"{a}1", from: b"{a}2", is_move: true },
            Effect::Copy { key: b"{a}1", from: b"{a}2", is_move: false },
            Effect::Delete { key: &long },
            Effect::Deadline { key: b"k", deadline: Some(Time(u64::MAX)) },
            Effect::Deadline { key: b"k", deadline: None },
            Effect::ExpireUpTo { up_to: Time(77) },
            Effect::Flush,
            Effect::Upstream { state: &[0, 7, 1, 2] },
            Effect::CopyString { key: b"{a}1", from: b"{a}2", is_move: true },
            Effect::CopyString { key: b"{a}1", from: b"{a}2", is_move: false },
            Effect::Splice { key: b"k", splices: Splices(&[3, 2, 1, b'x', 9, 1, 0]) },
            Effect::FieldDeadline { key: b"k", names, deadline: Some(Time(9)) },
            Effect::FieldDeadline { key: b"k", names, deadline: None },
        ];
        let mut bytes = Vec::new();
        effects.iter().for_each(|e| e.encode(&mut bytes));
        assert_eq!(bytes.len(), effects.iter().map(Effect::encoded_bytes).sum::<usize>());
        for e in &effects {
            let (mut whole, mut around) = (Vec::new(), Vec::new());
            e.encode(&mut whole);
            let at = e.encode_around(&mut around);
            if let Effect::Set { value, .. } | Effect::SetWith { value, .. } = e {
                assert_eq!(around.len() - at, Effect::bytes_behind_value(&around));
                around.splice(at..at, value.iter().copied());
            } else if let Effect::Put { run, .. } = e {
                around.splice(at..at, run.iter().copied());
            }
            assert_eq!(around, whole);
        }
        let mut rest = bytes.as_slice();
        for e in &effects {
            assert_eq!(Effect::decode(&mut rest).as_ref(), Ok(e));
        }
        assert!(rest.is_empty());
        for cut in 0..bytes.len() {
            let mut rest = &bytes[..cut];
            while Effect::decode(&mut rest).is_ok() {}
        }
        for overlong in [&[3, 0x80, 0][..], &[3, 0x81, 0x80, 0, b'k'], &[3; 1]] {
            assert!(Effect::decode(&mut &overlong[..]).is_err(), "{overlong:?}");
        }
        let overlong = Effect::decode(&mut &[3, 0x81, 0, b'k'][..]);
        assert_eq!(overlong, Err(EffectError::Overlong));
        assert_eq!(Effect::decode(&mut &[99u8][..]), Err(EffectError::UnknownKind(99)));
    }
}
