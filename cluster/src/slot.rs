//! Where a key belongs: CRC16 with hash tags to one of 16384 slots, 16 slots to a group.
//! Knows nothing of who keeps a group; that is `topology`.

use crate::database::{Database, PINNED_DATABASES};
use serde::{Deserialize, Serialize};

/// Number of hash slots, as in the Redis Cluster specification ("Key distribution model").
pub const SLOTS: u16 = 16384;
/// Slots in a group.
pub const SLOTS_PER_GROUP: u16 = 16;
/// Number of slot groups, which make up database 0. A group is the unit of placement, replication
/// and migration.
pub const GROUPS: u16 = SLOTS / SLOTS_PER_GROUP;
/// Number of slot groups plus one for each pinned database.
pub const GROUPS_WITH_PINNED: u16 = GROUPS + PINNED_DATABASES as u16;

const _: () = assert!(SLOTS.is_power_of_two() && SLOTS_PER_GROUP.is_power_of_two());

/// One of [`SLOTS`] hash slots, or the single slot of a pinned database, which lies beyond them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u16);

/// One of [`GROUPS`] groups of consecutive slots, or the group of a pinned database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct Group(u16);

impl Slot {
    /// The slot of `key`: CRC16/XMODEM of the hash tag, or of the whole key without one.
    #[inline]
    pub fn of(key: &[u8]) -> Slot {
        Slot(crc16(hash_tag(key)) & (SLOTS - 1))
    }

    /// The slot with this number, or `None` at [`SLOTS`] and above.
    pub fn new(number: u16) -> Option<Slot> {
        (number < SLOTS).then_some(Slot(number))
    }

    /// The slot of all keys of a pinned database.
    #[inline]
    pub(crate) fn pinned(database: Database) -> Slot {
        Slot((GROUPS - 1 + u16::from(database.number())) * SLOTS_PER_GROUP)
    }

    /// Its number; below [`SLOTS`] for a hash slot.
    #[inline]
    pub fn number(self) -> u16 {
        self.0
    }

    /// The group it belongs to.
    #[inline]
    pub fn group(self) -> Group {
        Group(self.0 / SLOTS_PER_GROUP)
    }
}

impl Group {
    /// The slot group with this number, or `None` at [`GROUPS`] and above.
    pub fn new(number: u16) -> Option<Group> {
        (number < GROUPS).then_some(Group(number))
    }

    /// The group of any database with this number, or `None` at [`GROUPS_WITH_PINNED`] and above.
    pub fn from_number(number: u16) -> Option<Group> {
        (number < GROUPS_WITH_PINNED).then_some(Group(number))
    }

    /// The database that it belongs to.
    #[inline]
    pub fn database(self) -> Database {
        Database::of(self)
    }

    /// Whether it is a whole database, and so has no hash slots.
    #[inline]
    pub fn is_pinned(self) -> bool {
        self.0 >= GROUPS
    }

    /// Its number, below [`GROUPS_WITH_PINNED`].
    #[inline]
    pub fn number(self) -> u16 {
        self.0
    }

    /// All slot groups in order, without those of pinned databases.
    pub fn all() -> impl Iterator<Item = Group> {
        (0..GROUPS).map(Group)
    }

    /// The groups of all databases in order.
    pub fn with_pinned() -> impl Iterator<Item = Group> + Clone {
        (0..GROUPS_WITH_PINNED).map(Group)
    }
}

impl TryFrom<u16> for Group {
    type Error = &'static str;

    fn try_from(number: u16) -> Result<Group, &'static str> {
        Group::from_number(number).ok_or("no such group")
    }
}

impl From<Group> for u16 {
    fn from(group: Group) -> u16 {
        group.0
    }
}

/// The part of a key that is hashed: the bytes between the first `{` and the next `}` if there are
/// any, otherwise the whole key.
#[inline]
pub fn hash_tag(key: &[u8]) -> &[u8] {
    if !has_open_brace(key) {
        return key;
    }
    let Some(open) = key.iter().position(|&b| b == b'{') else {
        return key;
    };
    let rest = &key[open + 1..];
    match rest.iter().position(|&b| b == b'}') {
        Some(close) if close > 0 => &rest[..close],
        _ => key,
    }
}

/// Searches eight bytes at a time, since most keys have no tag.
#[inline]
fn has_open_brace(key: &[u8]) -> bool {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let has_brace = |bytes: &[u8; 8]| {
        // A brace becomes zero, the only byte whose top bit the subtraction sets without a borrow.
        let word = u64::from_ne_bytes(*bytes) ^ (ONES * u64::from(b'{'));
        word.wrapping_sub(ONES) & !word & (ONES << 7) != 0
    };
    match key.last_chunk() {
        Some(last) => has_brace(last) || key[..key.len() - 1].as_chunks().0.iter().any(has_brace),
        None => key.contains(&b'{'),
    }
}

/// CRC16/XMODEM (polynomial 0x1021, start 0), eight bytes a step by eight tables ("slicing by 8").
#[inline]
pub fn crc16(bytes: &[u8]) -> u16 {
    let mut crc = 0u16;
    let (chunks, rest) = bytes.as_chunks::<8>();
    for c in chunks {
        let hi = c[0] ^ (crc >> 8) as u8;
        let lo = c[1] ^ crc as u8;
        crc = TABLES[7][hi as usize]
            ^ TABLES[6][lo as usize]
            ^ TABLES[5][c[2] as usize]
            ^ TABLES[4][c[3] as usize]
            ^ TABLES[3][c[4] as usize]
            ^ TABLES[2][c[5] as usize]
            ^ TABLES[1][c[6] as usize]
            ^ TABLES[0][c[7] as usize];
    }
    for &b in rest {
        crc = (crc << 8) ^ TABLES[0][((crc >> 8) as u8 ^ b) as usize];
    }
    crc
}

/// `TABLES[k][b]` is the CRC of byte `b` followed by `k` zero bytes.
static TABLES: [[u16; 256]; 8] = tables();

const fn tables() -> [[u16; 256]; 8] {
    let mut t = [[0u16; 256]; 8];
    let mut b = 0;
    while b < 256 {
        let mut crc = (b as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            bit += 1;
        }
        t[0][b] = crc;
        b += 1;
    }
    let mut k = 1;
    while k < 8 {
        let mut b = 0;
        while b < 256 {
            let prev = t[k - 1][b];
            t[k][b] = (prev << 8) ^ t[0][(prev >> 8) as usize];
            b += 1;
        }
        k += 1;
    }
    t
}

#[cfg(test)]
mod tests {
    use super::{Slot, crc16, has_open_brace, hash_tag};

    #[test]
    fn the_specifications_check_value() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
    }

    #[test]
    fn slots_that_redis_gives() {
        for (key, slot) in [("foo", 12182), ("", 0), ("bar", 5061), ("{user1000}.following", 3443)]
        {
            assert_eq!(Slot::of(key.as_bytes()).number(), slot, "{key}");
        }
    }

    #[test]
    fn hash_tags() {
        assert_eq!(hash_tag(b"{user1000}.a"), b"user1000");
        assert_eq!(hash_tag(b"foo{}{bar}"), b"foo{}{bar}");
        assert_eq!(hash_tag(b"foo{{bar}}zap"), b"{bar");
        assert_eq!(hash_tag(b"foo{bar"), b"foo{bar");
    }

    #[test]
    fn a_brace_is_found_at_any_position_among_any_bytes() {
        for (len, filler) in (0..34).flat_map(|len| (0..=255).map(move |filler| (len, filler))) {
            assert_eq!(has_open_brace(&vec![filler; len]), filler == b'{' && len > 0);
            for at in 0..len {
                let mut key = vec![filler; len];
                key[at] = b'{';
                assert!(has_open_brace(&key), "{key:?}");
            }
        }
    }

    #[test]
    fn eight_at_a_time_equals_one_at_a_time() {
        let data: Vec<u8> = (0..200u16).map(|i| (i * 37 % 251) as u8).collect();
        for len in 0..data.len() {
            let mut crc = 0u16;
            for &b in &data[..len] {
                crc ^= u16::from(b) << 8;
                for _ in 0..8 {
                    crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
                }
            }
            assert_eq!(crc16(&data[..len]), crc);
        }
    }
}
