//! The bytes of an item in a segment: `flags | key_len varint | key | value_len varint | value |
//! [metadata] | [deadline]`, packed. Knows neither segments nor index.

use super::compressed;
use crate::limits::STATE_STRING_BYTES_MAX;
use crabcache_protocol::command::metadata::OWNER_MASK;
use crabcache_protocol::command::{Metadata, Time};
use values::Kind;

/// The item is dead: overwritten, deleted or moved. Set in place.
const DEAD: u8 = 0x80;
/// Type of the value: the number of a [`Kind`], or else a form of string, usually 0.
const KIND_MASK: u8 = 0x70;
const KIND_SHIFT: u32 = 4;
/// A string that is followed by zeros to grow into, and by a trailer with their number. It is
/// never [`BIG`], unlike a Bloom filter, which has the same number.
const PADDED: u8 = COMPRESSED | EDITED;
/// A compressed string. It shares the number, since a padded string is always [`EDITED`].
const COMPRESSED: u8 = 7 << KIND_SHIFT;
/// Size of that trailer.
pub(super) const TRAILER_BYTES: usize = 2;
/// A string that is unchanged since the store remembered its count.
const COUNTED: u8 = 6 << KIND_SHIFT;
/// A string with [`Metadata::STATE`]. It shares the number, since only longer strings are counted.
const STATE: u8 = COUNTED;
/// JSON documents share the numbers that are otherwise unused with and without [`BIG`]: a stream is
/// always big, and a counted string never is.
const SMALL_DOCUMENT: u8 = (Kind::Stream as u8) << KIND_SHIFT;
const LARGE_DOCUMENT: u8 = COUNTED | BIG;
/// The mark of [`COUNTED`] for a padded string, in its trailer.
const TRAILER_COUNTED: u16 = 1 << 15;
/// The value has memory of its own; its ID (4 bytes) is stored here.
const BIG: u8 = 0x08;
/// The value results from changing a part of another one; used by OBJECT ENCODING.
const EDITED: u8 = 0x04;
const DEADLINE_MASK: u8 = 0x03;
const DEADLINE_NONE: u8 = 0;
/// The deadline has five bytes: milliseconds after [`DEADLINE_EPOCH_MS`].
const DEADLINE_SHORT: u8 = 1;
/// The deadline has eight bytes: milliseconds since the Unix epoch.
const DEADLINE_LONG: u8 = 2;
/// [`Metadata`] follows the value, and its descriptor has the kind of the deadline.
const HAS_METADATA: u8 = 3;
const _: () = assert!(DEADLINE_MASK == OWNER_MASK);
/// 2020-01-01T00:00:00Z; five bytes are enough until 2054.
const DEADLINE_EPOCH_MS: u64 = 1_577_836_800_000;

/// An item as stored in a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Raw<'a> {
    flags: u8,
    /// Its name.
    pub(super) key: &'a [u8],
    /// The value, or the reference to a large one; see [`stub`].
    pub(super) value: &'a [u8],
    /// When the item expires.
    pub(super) deadline: Option<Time>,
    /// Size of the whole item.
    pub(super) len: usize,
}

impl<'a> Raw<'a> {
    /// Whether the item is dead.
    #[inline]
    pub(super) fn is_dead(&self) -> bool {
        self.flags & DEAD != 0
    }

    /// ID of the large string, if it is one.
    #[inline]
    pub(super) fn big(&self) -> Option<u32> {
        if self.flags & (BIG | KIND_MASK) == BIG { self.id() } else { None }
    }

    /// What has memory outside of the segment, if anything.
    #[inline]
    pub(super) fn outside(&self) -> Option<Outside> {
        if self.flags & BIG == 0 {
            return None;
        }
        let id = self.id()?;
        Some(if self.flags & KIND_MASK == 0 { Outside::String(id) } else { Outside::Large(id) })
    }

    fn id(&self) -> Option<u32> {
        Some(u32::from_le_bytes(*self.value.first_chunk()?))
    }

    /// Whether the value is a string in the segment: the usual case.
    #[inline]
    pub(super) fn is_plain(&self) -> bool {
        self.flags & (BIG | KIND_MASK) == 0
    }

    /// Whether the value is a compressed string.
    #[inline]
    pub(super) fn is_compressed(&self) -> bool {
        is_compressed(self.flags)
    }

    /// The size that the item would have if its value were not compressed.
    pub(super) fn plain_len(&self) -> usize {
        let stored = self.value.len();
        let plain = if self.is_compressed() { compressed::plain_len(self.value) } else { stored };
        self.len - varint_len(stored) - stored + varint_len(plain) + plain
    }

    /// The value without the spare bytes of a string.
    #[inline]
    pub(super) fn unpadded(&self) -> &'a [u8] {
        &self.value[..self.capacity() - usize::from(self.trailer().unwrap_or(0) & !TRAILER_COUNTED)]
    }

    /// The length up to which a string can grow in place.
    #[inline]
    pub(super) fn capacity(&self) -> usize {
        self.value.len() - self.trailer().map_or(0, |_| TRAILER_BYTES)
    }

    /// Whether the string is unchanged since [`mark_counted`].
    pub(super) fn is_counted(&self) -> bool {
        self.flags & (BIG | KIND_MASK) == COUNTED && !self.is_state()
            || self.trailer().is_some_and(|trailer| trailer & TRAILER_COUNTED != 0)
    }

    /// Whether the string has [`Metadata::STATE`].
    #[inline]
    pub(super) fn is_state(&self) -> bool {
        self.flags & (BIG | KIND_MASK) == STATE && self.value.len() <= STATE_STRING_BYTES_MAX
    }

    #[inline]
    fn trailer(&self) -> Option<u16> {
        let last = self
            .value
            .last_chunk()
            .filter(|_| self.flags & (BIG | KIND_MASK | EDITED) == PADDED)?;
        Some(u16::from_le_bytes(*last))
    }

    /// Type of the collection; `None` for a string.
    #[inline]
    pub(super) fn kind(&self) -> Option<Kind> {
        match self.flags & (BIG | KIND_MASK) {
            COUNTED | COMPRESSED => None,
            SMALL_DOCUMENT | LARGE_DOCUMENT => Some(Kind::Json),
            flags => Kind::from_number(flags >> KIND_SHIFT),
        }
    }

    /// Whether the value results from changing a part of another one.
    pub(super) fn is_edited(&self) -> bool {
        self.flags & EDITED != 0
    }

    /// Whether a draft without a deadline can replace the item in place; see [`overwrite`].
    pub(super) fn has_place_for(&self, draft: &Draft<'_>) -> bool {
        let of_strings = draft.kind.is_none() && draft.deadline.is_none() && !draft.big;
        debug_assert!(draft.metadata.is_none());
        let plain = self.flags & !EDITED == DEADLINE_NONE && of_strings;
        plain && self.value.len() == draft.value.len()
    }

    /// Memory used by the large value outside of the segment.
    #[inline]
    pub(super) fn big_bytes(&self) -> u64 {
        if self.flags & BIG == 0 { 0 } else { big_bytes(self.value) }
    }
}

/// A value with memory outside of the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outside {
    /// A large string, by its ID.
    String(u32),
    /// A large collection, by its ID.
    Large(u32),
}

/// The reference to a large value: its ID and the memory it uses.
pub(super) fn stub(id: u32, bytes: u64) -> [u8; 8] {
    // No value is larger than this, and the number only serves to divide memory between regions.
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    let mut stub = [0; 8];
    stub[..4].copy_from_slice(&id.to_le_bytes());
    stub[4..].copy_from_slice(&bytes.to_le_bytes());
    stub
}

fn big_bytes(stub: &[u8]) -> u64 {
    stub.last_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes).into())
}

/// An item to be written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Draft<'a> {
    /// Its name.
    pub(super) key: &'a [u8],
    /// The value, or the reference to a large one.
    pub(super) value: &'a [u8],
    /// Type of a collection; `None` for a string.
    pub(super) kind: Option<Kind>,
    /// Whether `value` refers to a large value.
    pub(super) big: bool,
    /// Whether the value results from changing a part of another one.
    pub(super) edited: bool,
    /// When the item expires.
    pub(super) deadline: Option<Time>,
    /// What is stored beside a string.
    pub(super) metadata: Option<&'a Metadata>,
}

impl Draft<'_> {
    /// Whether it is a short string with [`Metadata::STATE`].
    #[inline]
    pub(super) fn is_state(&self) -> bool {
        self.metadata == Some(&Metadata::STATE)
            && !self.big
            && self.value.len() <= STATE_STRING_BYTES_MAX
    }

    /// Memory used by the large value outside of the segment.
    #[inline]
    pub(super) fn big_bytes(&self) -> u64 {
        if self.big { big_bytes(self.value) } else { 0 }
    }

    /// Size of the item when written.
    #[inline]
    pub(super) fn len(&self) -> usize {
        1 + varint_len(self.key.len())
            + self.key.len()
            + varint_len(self.value.len())
            + self.value.len()
            + deadline_len(deadline_kind(self.deadline))
            + self.metadata.filter(|_| !self.is_state()).map_or(0, metadata_len)
    }

    #[inline]
    fn flags(&self, kind: u8) -> u8 {
        let of = self.kind.map_or(0, |kind| match kind {
            Kind::Json if self.big => LARGE_DOCUMENT,
            Kind::Json => SMALL_DOCUMENT,
            _ => (kind as u8) << KIND_SHIFT,
        });
        kind | of | if self.big { BIG } else { 0 } | if self.edited { EDITED } else { 0 }
    }

    /// Writes the item to the start of `out`, which must have at least [`Draft::len`] bytes.
    #[inline]
    pub(super) fn write(&self, out: &mut [u8]) {
        let kind = deadline_kind(self.deadline);
        out[0] = self.flags(kind);
        let mut at = 1;
        at = put(out, at, self.key);
        at = put(out, at, self.value);
        match self.metadata {
            None => {}
            Some(_) if self.is_state() => out[0] |= STATE,
            Some(metadata) => at = put_metadata(out, at, metadata, kind),
        }
        if let Some(deadline) = self.deadline {
            put_deadline(&mut out[at..], kind, deadline);
        }
    }
}

/// Parses the item at the start of `bytes`, which must have been written by this process.
#[inline(always)]
pub(super) fn parse(bytes: &[u8]) -> Raw<'_> {
    let flags = bytes[0];
    let (key_len, at) = varint(bytes, 1);
    let key = &bytes[at..at + key_len];
    let (value_len, at) = varint(bytes, at + key_len);
    let value = &bytes[at..at + value_len];
    let at = at + value_len;
    let kind = flags & DEADLINE_MASK;
    if kind == DEADLINE_NONE {
        return Raw { flags, key, value, deadline: None, len: at };
    }
    let (kind, at) = match kind {
        HAS_METADATA => (bytes[at] & DEADLINE_MASK, at + Metadata::encoded_bytes(bytes[at])),
        _ => (kind, at),
    };
    let deadline = (kind != DEADLINE_NONE).then(|| take_deadline(&bytes[at..], kind));
    Raw { flags, key, value, deadline, len: at + deadline_len(kind) }
}

/// The metadata of the item at the start of `bytes`.
#[inline]
pub(super) fn metadata(bytes: &[u8]) -> Metadata {
    if bytes[0] & KIND_MASK == STATE && parse(bytes).is_state() {
        return Metadata::STATE;
    }
    metadata_position(bytes).and_then(|at| Metadata::read(&bytes[at..])).unwrap_or_default()
}

/// Drops the metadata that a change of the value outdates, in the item at the start of `bytes`.
#[inline]
pub(super) fn outdate_metadata(bytes: &mut [u8]) {
    if let Some(at) = metadata_position(bytes) {
        Metadata::change_in_place(&mut bytes[at..]);
    }
}

#[inline]
fn metadata_position(bytes: &[u8]) -> Option<usize> {
    (bytes[0] & DEADLINE_MASK == HAS_METADATA).then(|| {
        let (key_len, at) = varint(bytes, 1);
        let (value_len, at) = varint(bytes, at + key_len);
        at + value_len
    })
}

#[cold]
fn metadata_len(metadata: &Metadata) -> usize {
    Metadata::encoded_bytes(metadata.descriptor())
}

/// Writes metadata at `at` of an item with this kind of deadline, and returns where it ends.
#[cold]
fn put_metadata(item: &mut [u8], at: usize, metadata: &Metadata, kind: u8) -> usize {
    let len = metadata.write(&mut item[at..]);
    item[0] |= HAS_METADATA;
    item[at] |= kind;
    at + len
}

/// The key of the item at the start of `bytes`.
#[inline]
pub(super) fn key(bytes: &[u8]) -> &[u8] {
    let (key_len, at) = varint(bytes, 1);
    &bytes[at..at + key_len]
}

/// Whether the item at the start of `bytes` has this key.
#[inline]
pub(super) fn has_key(bytes: &[u8], key: &[u8]) -> bool {
    let (key_len, at) = varint(bytes, 1);
    key_len == key.len() && bytes[at..at + key_len] == *key
}

/// Marks the item at the start of `bytes` as dead.
#[inline]
pub(super) fn kill(bytes: &mut [u8]) {
    bytes[0] |= DEAD;
}

/// Whether an item with this first byte has a compressed string.
#[inline]
pub(super) fn is_compressed(flags: u8) -> bool {
    flags & (BIG | KIND_MASK | EDITED) == COMPRESSED
}

/// Declares the value of the plain, unedited string at the start of `bytes` compressed.
pub(super) fn mark_compressed(bytes: &mut [u8]) {
    debug_assert_eq!(bytes[0] & !DEADLINE_MASK, 0);
    bytes[0] |= COMPRESSED;
}

/// Marks the string at the start of `bytes` as edited, extends it to at least `len` bytes within
/// its capacity, and returns it.
pub(super) fn edit(bytes: &mut [u8], len: usize) -> &mut [u8] {
    let raw = parse(bytes);
    let len = len.max(raw.unpadded().len());
    // The mark of a remembered count or of state is cleared, in the trailer or the flags.
    match raw.trailer() {
        Some(_) => set_padded_len(bytes, len),
        None => bytes[0] &= !KIND_MASK,
    }
    bytes[0] |= EDITED;
    &mut value_mut(bytes)[..len]
}

/// Declares that only `len` bytes of the item at the start of `bytes` are its string. The others
/// must be zeros, except for the last [`TRAILER_BYTES`].
pub(super) fn set_padded_len(bytes: &mut [u8], len: usize) {
    bytes[0] |= PADDED;
    let value = value_mut(bytes);
    let capacity = value.len() - TRAILER_BYTES;
    value[capacity..].copy_from_slice(&((capacity - len) as u16).to_le_bytes());
}

/// Marks the small string at the start of `bytes` until it changes; [`overwrite`] refuses it. It
/// must be longer than [`STATE_STRING_BYTES_MAX`].
pub(super) fn mark_counted(bytes: &mut [u8]) {
    match (parse(bytes).trailer(), value_mut(bytes).last_chunk_mut()) {
        (Some(trailer), Some(last)) => *last = (trailer | TRAILER_COUNTED).to_le_bytes(),
        _ => bytes[0] |= COUNTED,
    }
}

/// Replaces the deadline of the item at the start of `bytes` if its size is unchanged, and returns
/// whether it is.
pub(super) fn overwrite_deadline(bytes: &mut [u8], deadline: Time) -> bool {
    let (raw, kind) = (parse(bytes), deadline_kind(Some(deadline)));
    let (fits, end) = (deadline_kind(raw.deadline) == kind, raw.len);
    if fits {
        put_deadline(&mut bytes[end - deadline_len(kind)..], kind, deadline);
    }
    fits
}

/// The value of the item at the start of `bytes`.
#[inline]
pub(super) fn value_mut(bytes: &mut [u8]) -> &mut [u8] {
    let (key_len, at) = varint(bytes, 1);
    let (value_len, at) = varint(bytes, at + key_len);
    &mut bytes[at..at + value_len]
}

/// Replaces value and deadline of the item at the start of `bytes` if their sizes are unchanged,
/// and returns whether they are.
#[inline]
pub(super) fn overwrite(bytes: &mut [u8], draft: &Draft<'_>) -> bool {
    let mark = match draft.metadata {
        None => 0,
        Some(_) if draft.is_state() => STATE,
        Some(metadata) => return overwrite_with_metadata(bytes, draft, metadata),
    };
    let kind = deadline_kind(draft.deadline);
    let flags = draft.flags(kind) | mark;
    if (bytes[0] ^ flags) & !EDITED != 0 {
        return false;
    }
    let (key_len, at) = varint(bytes, 1);
    let (value_len, at) = varint(bytes, at + key_len);
    if value_len != draft.value.len() {
        return false;
    }
    bytes[0] = flags;
    bytes[at..at + value_len].copy_from_slice(draft.value);
    if let Some(deadline) = draft.deadline {
        put_deadline(&mut bytes[at + value_len..], kind, deadline);
    }
    true
}

#[cold]
fn overwrite_with_metadata(bytes: &mut [u8], draft: &Draft<'_>, metadata: &Metadata) -> bool {
    let descriptor = metadata.descriptor() | deadline_kind(draft.deadline);
    let fits = (bytes[0] ^ draft.flags(HAS_METADATA)) & !EDITED == 0
        && metadata_position(bytes).is_some_and(|at| bytes[at] == descriptor)
        && parse(bytes).value.len() == draft.value.len();
    if fits {
        draft.write(bytes);
    }
    fits
}

#[inline]
fn deadline_kind(deadline: Option<Time>) -> u8 {
    match deadline {
        None => DEADLINE_NONE,
        Some(Time(t)) if t.wrapping_sub(DEADLINE_EPOCH_MS) < 1 << 40 => DEADLINE_SHORT,
        Some(_) => DEADLINE_LONG,
    }
}

#[inline]
fn deadline_len(kind: u8) -> usize {
    match kind {
        DEADLINE_NONE => 0,
        DEADLINE_SHORT => 5,
        _ => 8,
    }
}

fn put_deadline(out: &mut [u8], kind: u8, deadline: Time) {
    if kind == DEADLINE_SHORT {
        out[..5].copy_from_slice(&(deadline.0 - DEADLINE_EPOCH_MS).to_le_bytes()[..5]);
    } else {
        out[..8].copy_from_slice(&deadline.0.to_le_bytes());
    }
}

fn take_deadline(bytes: &[u8], kind: u8) -> Time {
    let mut le = [0u8; 8];
    if kind == DEADLINE_SHORT {
        le[..5].copy_from_slice(&bytes[..5]);
        Time(u64::from_le_bytes(le) + DEADLINE_EPOCH_MS)
    } else {
        le.copy_from_slice(&bytes[..8]);
        Time(u64::from_le_bytes(le))
    }
}

#[inline]
fn varint_len(n: usize) -> usize {
    match n {
        0..=0x7f => 1,
        0x80..=0x3fff => 2,
        _ => 3,
    }
}

#[inline]
fn varint(bytes: &[u8], at: usize) -> (usize, usize) {
    let first = usize::from(bytes[at]);
    if first < 0x80 {
        return (first, at + 1);
    }
    let second = usize::from(bytes[at + 1]);
    let low = first & 0x7f | (second & 0x7f) << 7;
    if second < 0x80 {
        return (low, at + 2);
    }
    (low | usize::from(bytes[at + 2]) << 14, at + 3)
}

#[inline]
fn put(out: &mut [u8], mut at: usize, bytes: &[u8]) -> usize {
    let n = bytes.len();
    match varint_len(n) {
        1 => out[at] = n as u8,
        2 => {
            out[at] = n as u8 | 0x80;
            out[at + 1] = (n >> 7) as u8;
        }
        _ => {
            out[at] = n as u8 | 0x80;
            out[at + 1] = (n >> 7) as u8 | 0x80;
            out[at + 2] = (n >> 14) as u8;
        }
    }
    at += varint_len(n);
    out[at..at + n].copy_from_slice(bytes);
    at + n
}

/// Longest key or value that fits the three-byte lengths used here.
const FIELD_BYTES_MAX: usize = (1 << 21) - 1;
const _: () = assert!(crabcache_protocol::limits::KEY_BYTES_MAX <= FIELD_BYTES_MAX);
const _: () = assert!(crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN <= FIELD_BYTES_MAX);
const _: () =
    assert!(crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN < 1 << 15, "fits the trailer");
const _: () = assert!((Kind::Stream as u8) < COUNTED >> KIND_SHIFT);

#[cfg(test)]
mod tests {
    use super::{DEADLINE_EPOCH_MS, Draft, has_key, kill, overwrite, parse};
    use crabcache_protocol::command::{Metadata, Time};

    #[test]
    fn what_is_written_is_read() {
        let long = vec![b'x'; 20_000];
        let times = [None, Some(Time(DEADLINE_EPOCH_MS + 5)), Some(Time(3)), Some(Time(u64::MAX))];
        let flags = Metadata { flags: 1, ..Metadata::NONE };
        let full = Metadata { flags: u32::MAX, cas: 9, is_stale: true, is_claimed: true, ..flags };
        let all = [None, Some(&flags), Some(&full)];
        for key in [&b""[..], b"k", &long[..127], &long[..128], &long[..16384]] {
            for value in [&b""[..], b"v", &long[..300], &long] {
                for (deadline, metadata) in times.iter().flat_map(|it| all.map(|one| (*it, one))) {
                    let (kind, big, edited) = (None, false, false);
                    let draft = Draft { key, value, kind, big, edited, deadline, metadata };
                    let mut bytes = vec![0u8; draft.len() + 3];
                    draft.write(&mut bytes);
                    let raw = parse(&bytes);
                    assert_eq!((raw.key, raw.value), (key, value));
                    assert_eq!((raw.deadline, raw.len), (deadline, draft.len()));
                    assert!(has_key(&bytes, key) && !has_key(&bytes, b"other"));
                    assert!(!raw.is_dead() && raw.big().is_none());
                    for other in all {
                        let changed = Draft { metadata: other, ..draft };
                        assert_eq!(overwrite(&mut bytes, &changed), other == metadata);
                    }
                    assert_eq!(super::metadata(&bytes).stored(), metadata);
                    kill(&mut bytes);
                    assert!(parse(&bytes).is_dead());
                }
            }
        }
    }

    #[test]
    fn overwriting_needs_the_same_sizes() {
        let (kind, big, edited, deadline) = (None, false, false, None);
        let draft = Draft { key: b"k", value: b"abc", kind, big, edited, deadline, metadata: None };
        let mut bytes = vec![0u8; draft.len()];
        draft.write(&mut bytes);
        assert!(!overwrite(&mut bytes, &Draft { value: b"ab", ..draft }));
        assert!(!overwrite(&mut bytes, &Draft { deadline: Some(Time(1)), ..draft }));
        for edited in [false, true, false] {
            assert!(overwrite(&mut bytes, &Draft { value: b"xyz", edited, ..draft }));
            let raw = parse(&bytes);
            assert_eq!((raw.value, raw.is_edited()), (&b"xyz"[..], edited));
        }
    }
}
