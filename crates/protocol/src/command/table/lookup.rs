//! Represents a command's name as two words without its case, so that hashing and comparing take a
//! few instructions.

/// Longest name that is compared whole.
const EXACT_BYTES_MAX: usize = 16;
/// Longest name. Longer ones match no command.
const NAME_BYTES_MAX: usize = 24;

/// A name of 1 to 24 bytes with bit 5 of each byte set, so that letters compare without their case.
/// Other bytes may become equal to each other, but never to a letter: the comparison is exact if
/// one side consists of at most 16 letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::command) struct Words {
    len: u8,
    head: u64,
    tail: u64,
}

impl Words {
    const EMPTY: Words = Words { len: 0, head: 0, tail: 0 };
    /// Matches no name, since no name has this length.
    const NONE: Words = Words { len: u8::MAX, head: 0, tail: 0 };

    #[inline]
    pub(in crate::command) const fn of(name: &[u8]) -> Words {
        const CASE: u64 = 0x2020_2020_2020_2020;
        let len = name.len();
        let (head, tail) = match len {
            8..=NAME_BYTES_MAX => match (name.first_chunk::<8>(), name.last_chunk::<8>()) {
                (Some(h), Some(t)) => (u64::from_le_bytes(*h), u64::from_le_bytes(*t)),
                _ => return Words::NONE,
            },
            4..=7 => match (name.first_chunk::<4>(), name.last_chunk::<4>()) {
                (Some(h), Some(t)) => {
                    (u32::from_le_bytes(*h) as u64, u32::from_le_bytes(*t) as u64)
                }
                _ => return Words::NONE,
            },
            1..=3 => (name[0] as u64, (name[len / 2] as u64) << 8 | name[len - 1] as u64),
            _ => return Words::NONE,
        };
        Words { len: len as u8, head: head | CASE, tail: tail | CASE }
    }

    /// Index of the first slot to probe, where `slots` is a power of two.
    #[inline]
    pub(in crate::command) const fn home(&self, slots: usize) -> usize {
        let mixed = (self.head ^ self.tail.rotate_left(29)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed >> 40) as usize % slots
    }
}

/// Whether [`Words`] compare this name exactly.
pub(super) const fn is_plain(name: &[u8]) -> bool {
    let mut i = 0;
    while i < name.len() {
        if !name[i].is_ascii_lowercase() {
            return false;
        }
        i += 1;
    }
    !name.is_empty() && name.len() <= EXACT_BYTES_MAX
}

/// An entry of the hash table of names.
#[derive(Clone, Copy, Debug)]
pub(in crate::command) struct Slot {
    pub(in crate::command) words: Words,
    pub(in crate::command) row: u16,
    /// Whether equal words mean equal names.
    pub(in crate::command) is_exact: bool,
}

impl Slot {
    pub(super) const FREE: Slot = Slot { words: Words::EMPTY, row: 0, is_exact: false };

    #[inline]
    pub(in crate::command) const fn is_free(&self) -> bool {
        self.words.len == 0
    }
}
