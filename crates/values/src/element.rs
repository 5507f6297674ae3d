//! What the bytes of an element mean: a list's value and a set's member are the element itself; the
//! elements of hashes and sorted sets have parts.

use crate::Kind;
use crate::run::{Number, put_number, take_number};
use std::cmp::Ordering;

/// A field of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    /// Its name.
    pub name: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    /// When it expires: milliseconds since the Unix epoch.
    pub deadline: Option<u64>,
}

impl Field<'_> {
    /// Whether it has expired by `now`.
    pub fn is_expired(&self, now: u64) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}

/// A member of a sorted set.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Member<'a> {
    /// Its score, never NaN.
    pub score: f64,
    /// The member.
    pub name: &'a [u8],
}

const SCORE_BYTES: usize = 8;
const DEADLINE_BYTES: usize = 6;

/// A score as bytes that sort as the scores do; −0 equals 0.
pub fn score_bytes(score: f64) -> [u8; SCORE_BYTES] {
    let bits = (score + 0.0).to_bits();
    let flipped = if bits >> 63 == 0 { bits | 1 << 63 } else { !bits };
    flipped.to_be_bytes()
}

fn score(bytes: [u8; SCORE_BYTES]) -> f64 {
    let flipped = u64::from_be_bytes(bytes);
    f64::from_bits(if flipped >> 63 == 1 { flipped & !(1 << 63) } else { !flipped })
}

/// The parts of a sorted set's element.
#[inline]
pub fn member(element: &[u8]) -> Member<'_> {
    match element.split_first_chunk::<SCORE_BYTES>() {
        Some((bytes, name)) => Member { score: score(*bytes), name },
        None => Member { score: 0.0, name: &[] },
    }
}

/// Whether a sorted set's element comes before `bound`.
#[inline]
pub(crate) fn is_below(element: &[u8], bound: &[u8]) -> bool {
    compare(element, bound).is_lt()
}

/// Compares two elements of a sorted set by their bytes.
#[inline]
pub(crate) fn compare(element: &[u8], other: &[u8]) -> Ordering {
    match (element.first_chunk(), other.first_chunk()) {
        // Scores mostly differ.
        (Some(a), Some(b)) if a != b => u64::from_be_bytes(*a).cmp(&u64::from_be_bytes(*b)),
        _ => element.cmp(other),
    }
}

/// The parts of a hash's element.
#[inline]
pub fn field(element: &[u8]) -> Field<'_> {
    let mut rest = element;
    let head = take_number(&mut rest).unwrap_or(0);
    let mut deadline = None;
    if head & 1 != 0
        && let Some((bytes, behind)) = rest.split_first_chunk::<DEADLINE_BYTES>()
    {
        let mut le = [0; 8];
        le[..DEADLINE_BYTES].copy_from_slice(bytes);
        (deadline, rest) = (Some(u64::from_le_bytes(le)), behind);
    }
    let (name, value) = rest.split_at(rest.len().min((head >> 1) as usize));
    Field { name, value, deadline }
}

/// The latest deadline that a field can have.
pub(crate) const FIELD_DEADLINE_MAX: u64 = (1 << (8 * DEADLINE_BYTES)) - 1;

/// Appends a hash's element behind its length.
pub(crate) fn put_field(out: &mut Vec<u8>, field: &Field<'_>) {
    let head = (field.name.len() as u64) << 1 | u64::from(field.deadline.is_some());
    let before_name = Number::new(head).len() + field.deadline.map_or(0, |_| DEADLINE_BYTES);
    put_number(out, (before_name + field.name.len() + field.value.len()) as u64);
    put_number(out, head);
    if let Some(deadline) = field.deadline {
        let le = deadline.min(FIELD_DEADLINE_MAX).to_le_bytes();
        out.extend_from_slice(&le[..DEADLINE_BYTES]);
    }
    out.extend_from_slice(field.name);
    out.extend_from_slice(field.value);
}

/// Whether bytes from elsewhere are an element of this type.
pub(crate) fn is_valid(kind: Kind, element: &[u8]) -> bool {
    match kind {
        Kind::List | Kind::Set | Kind::Json | Kind::Bloom => true,
        Kind::Sorted => element.len() >= SCORE_BYTES && !member(element).score.is_nan(),
        Kind::Hash => {
            let mut rest = element;
            let Some(head) = take_number(&mut rest) else { return false };
            let deadline = if head & 1 != 0 { DEADLINE_BYTES as u64 } else { 0 };
            rest.len() as u64 >= (head >> 1).saturating_add(deadline)
        }
        Kind::Stream => false,
    }
}

/// The part of an element by which it is found: the member or the field's name.
#[inline]
pub(crate) fn name(kind: Kind, element: &[u8]) -> &[u8] {
    match kind {
        Kind::List | Kind::Set | Kind::Stream | Kind::Json | Kind::Bloom => element,
        Kind::Sorted => member(element).name,
        Kind::Hash => field(element).name,
    }
}
