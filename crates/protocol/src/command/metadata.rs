//! What is stored beside a string, mostly for memcached clients. Items and records encode it as
//! `descriptor | [client flags] | [CAS]`, little-endian.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bits of the descriptor that belong to the item or record that embeds it.
pub const OWNER_MASK: u8 = 0x03;
/// The client flags have 0, 1, 2 or 4 bytes.
const WIDTH_MASK: u8 = 0x0c;
const WIDTH_SHIFT: u32 = 2;
const HAS_CAS: u8 = 0x10;
const STALE: u8 = 0x20;
const CLAIMED: u8 = 0x40;
/// The upper 16 bits of a random token, which distinguish it from one that a client has chosen.
const RANDOM_TOKEN: u64 = 0x7cab << 48;
/// Replaces [`RANDOM_TOKEN`] once the value has been changed in place. The rest is then the seed of
/// a hash of the value, so that a patch yields a new token without recording one.
const TOKEN_SEED: u64 = 0x7cac << 48;
const PREFIX_MASK: u64 = 0xffff << 48;

/// What is stored beside a string. The default takes no memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The client's flags, which usually say how the value is serialised.
    pub flags: u32,
    /// The stored CAS token or its seed; 0 if the token is computed from the value and the flags.
    pub cas: u64,
    /// Whether the value was invalidated, and may be served until it is replaced.
    pub is_stale: bool,
    /// Whether a client was told to fetch a new value.
    pub is_claimed: bool,
    /// Whether NX or a counting command wrote the string, so that it is no cache entry. This counts
    /// only in [`Metadata::STATE`], because all items of memcached clients are cache entries.
    pub is_state: bool,
}

impl Metadata {
    /// No metadata.
    pub const NONE: Metadata =
        Metadata { flags: 0, cas: 0, is_stale: false, is_claimed: false, is_state: false };
    /// The mark of a lock or counter. Items keep it in their flags, and records as an encoding
    /// without any field, which release 0.1.2 reads as no metadata.
    pub const STATE: Metadata = Metadata { is_state: true, ..Metadata::NONE };

    /// Itself, unless there is nothing to store.
    #[inline]
    pub fn stored(&self) -> Option<&Metadata> {
        (*self != Metadata::NONE).then_some(self)
    }

    /// What is left of it when the value gets another key.
    #[must_use]
    pub fn after_move(self) -> Metadata {
        if self == Metadata::STATE { self } else { Metadata { cas: 0, ..self.after_change() } }
    }

    /// What is left of it when the value changes.
    #[must_use]
    #[inline]
    pub fn after_change(self) -> Metadata {
        let cas = if self.is_random() { TOKEN_SEED | self.cas & !PREFIX_MASK } else { 0 };
        Metadata { flags: self.flags, cas, ..Metadata::NONE }
    }

    /// Whether its token is random, or is computed from a random seed.
    #[inline]
    pub fn is_random(&self) -> bool {
        matches!(self.cas & PREFIX_MASK, RANDOM_TOKEN | TOKEN_SEED)
    }

    /// The CAS token of a value with this metadata. It is never 0.
    pub fn token(&self, value: &[u8]) -> u64 {
        match self.cas {
            0 => token_of(value, self.flags.into()),
            seed if seed & PREFIX_MASK == TOKEN_SEED => prefixed_hash(value, seed),
            stored => stored,
        }
    }

    /// The same token as the meta protocol shows it: in 32 bits, unless a client has chosen it.
    /// Memcached counts tokens from 1, so clients such as meta-memcache get away with keeping 32
    /// bits. They take a longer token for none, and then store without comparing.
    pub fn shorten(&self, token: u64) -> u64 {
        let is_generated = self.cas == 0 || self.is_random();
        if is_generated { (token & u64::from(u32::MAX)).max(1) } else { token }
    }

    /// The first byte of its encoding.
    pub fn descriptor(&self) -> u8 {
        let width = match self.flags {
            0 => 0,
            1..=0xff => 1,
            0x100..=0xffff => 2,
            _ => 3,
        };
        let bit = |is_set, bit| if is_set { bit } else { 0 };
        width << WIDTH_SHIFT
            | bit(self.cas != 0, HAS_CAS)
            | bit(self.is_stale, STALE)
            | bit(self.is_claimed, CLAIMED)
    }

    /// Length of an encoding that begins with this descriptor.
    pub fn encoded_bytes(descriptor: u8) -> usize {
        1 + flags_bytes(descriptor) + if descriptor & HAS_CAS == 0 { 0 } else { 8 }
    }

    /// Writes the encoding to the start of `out`, and returns its length.
    pub fn write(&self, out: &mut [u8]) -> usize {
        out[0] = self.descriptor();
        let (width, len) = (flags_bytes(out[0]), Metadata::encoded_bytes(out[0]));
        out[1..=width].copy_from_slice(&self.flags.to_le_bytes()[..width]);
        out[1 + width..len].copy_from_slice(&self.cas.to_le_bytes()[..len - 1 - width]);
        len
    }

    /// Reads the encoding at the start of `bytes`; `None` if it is incomplete.
    pub fn read(bytes: &[u8]) -> Option<Metadata> {
        let descriptor = *bytes.first()?;
        let fields = bytes.get(1..Metadata::encoded_bytes(descriptor))?;
        let (flags, cas) = fields.split_at(flags_bytes(descriptor));
        Some(Metadata {
            flags: flags.iter().rfold(0, |number, byte| number << 8 | u32::from(*byte)),
            cas: cas.first_chunk().map_or(0, |cas| u64::from_le_bytes(*cas)),
            is_stale: descriptor & STALE != 0,
            is_claimed: descriptor & CLAIMED != 0,
            is_state: false,
        })
    }

    /// Applies [`Metadata::after_change`] to the encoding at the start of `bytes`, in its size.
    pub fn change_in_place(bytes: &mut [u8]) {
        let descriptor = bytes[0];
        let cas = Metadata::read(bytes).map_or(0, |old| old.after_change().cas);
        bytes[0] &= !(STALE | CLAIMED);
        let field = &mut bytes[1 + flags_bytes(descriptor)..Metadata::encoded_bytes(descriptor)];
        field.copy_from_slice(&cas.to_le_bytes()[..field.len()]);
    }
}

/// A token from 1 to 2^63 - 1, since some clients parse tokens as signed numbers.
fn token_of(bytes: &[u8], seed: u64) -> u64 {
    (xxh3_64_with_seed(bytes, seed) >> 1).max(1)
}

/// A token to store, made from two numbers of which at least one differs each time.
pub fn random_token(chance: u64, seed: u64) -> u64 {
    prefixed_hash(&chance.to_le_bytes(), seed)
}

fn prefixed_hash(bytes: &[u8], seed: u64) -> u64 {
    RANDOM_TOKEN | xxh3_64_with_seed(bytes, seed) >> 16
}

fn flags_bytes(descriptor: u8) -> usize {
    [0, 1, 2, 4][usize::from((descriptor & WIDTH_MASK) >> WIDTH_SHIFT)]
}

#[cfg(test)]
mod tests {
    use super::{Metadata, random_token};

    #[test]
    fn encoding_round_trips() {
        for (flags, len) in [(0, 1), (255, 2), (256, 3), (65_536, 5), (u32::MAX, 5)] {
            for (cas, more) in [(0, 0), (u64::MAX - 1, 8), (random_token(1, 2), 8)] {
                let (is_stale, is_claimed) = (cas == 0, true);
                let metadata = Metadata { flags, cas, is_stale, is_claimed, ..Metadata::NONE };
                let mut bytes = [0xff; 16];
                assert_eq!(metadata.write(&mut bytes), len + more);
                assert_eq!(Metadata::read(&bytes[..len + more]), Some(metadata));
                assert_eq!(Metadata::read(&bytes[..len + more - 1]), None);
                Metadata::change_in_place(&mut bytes);
                assert_eq!(Metadata::read(&bytes), Some(metadata.after_change()));
                assert_eq!(Metadata::encoded_bytes(bytes[0]), len + more);
            }
        }
    }

    #[test]
    fn a_changed_value_gets_a_token_of_its_own() {
        let [a, b] = [1, 2].map(|it| Metadata { cas: random_token(it, 7), ..Metadata::NONE });
        let changed = a.after_change();
        // Recovery may apply a patch twice.
        assert_eq!(changed.after_change(), changed);
        let token = changed.token(b"xy");
        assert!(u32::try_from(changed.shorten(token)).is_ok());
        for other in [a.token(b"x"), changed.token(b"xyz"), b.after_change().token(b"xy")] {
            assert_ne!(token, other);
        }
    }

    #[test]
    fn only_generated_tokens_are_shortened() {
        let short = |cas| {
            let metadata = Metadata { cas, ..Metadata::NONE };
            metadata.shorten(metadata.token(b"value"))
        };
        for cas in (0..100).map(|chance| random_token(chance, 7)).chain([0, super::RANDOM_TOKEN]) {
            assert!(i64::try_from(cas).is_ok());
            assert!((1..=u64::from(u32::MAX)).contains(&short(cas)), "{cas}");
        }
        for chosen in [1, 1 << 32, 1_790_000_000_000_000_000, u64::MAX] {
            assert_eq!(short(chosen), chosen);
        }
    }
}
