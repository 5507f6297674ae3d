//! Whether the bytes of a control store are as they were written. redb compares its checksums only
//! after a crash, and meets other damage with assertions; here every file is inspected as if after
//! a crash, in a copy. Pure: knows the header of redb's format (its `design.md`), and no file.

use super::DiskError;
use redb::backends::InMemoryBackend;
use redb::{Database, StorageBackend};
use std::ops::Range;

/// The header, with the two commit slots.
pub(super) type Header = [u8; 320];

/// The magic bytes at the start of a finished file.
const MAGIC: [u8; 9] = [b'r', b'e', b'd', b'b', 0x1A, 0x0A, 0xA9, 0x0D, 0x0A];
/// Where the flags are.
const FLAGS: usize = MAGIC.len();
/// A flag: the second commit slot counts, not the first.
const SECOND_SLOT: u8 = 1;
/// A flag: the file was not closed.
const UNCLEAN: u8 = 2;
/// A flag: the commit was on disk before it began to count.
const TWO_PHASES: u8 = 4;
const SLOTS: [Range<usize>; 2] = [64..192, 192..320];
/// Where a commit slot has the number of its commit.
const COMMIT: Range<usize> = 104..112;

/// Whether a file was begun and never written: redb puts the magic number last.
pub(super) fn is_unfinished(bytes: &[u8]) -> bool {
    let zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    zero(&bytes[..bytes.len().min(MAGIC.len())])
        && zero(bytes.get(size_of::<Header>()..).unwrap_or_default())
}

/// Compares every checksum in the bytes of a file. Returns the header by which redb does the same
/// when it opens the file itself, and so comes to the same result.
///
/// After a crash the last commit may be on disk in part; it was acknowledged to nobody then, and
/// the one before it counts.
///
/// # Errors
/// When something is not as it was written.
pub(super) fn inspect(mut bytes: Vec<u8>) -> Result<Header, DiskError> {
    let header: &Header =
        bytes.first_chunk().ok_or_else(|| DiskError::Damaged("the file is truncated".into()))?;
    let (header, flags) = (*header, header[FLAGS]);
    let (counts, other) = if flags & SECOND_SLOT == 0 { (0, 1) } else { (1, 0) };
    if flags & UNCLEAN != 0 && flags & TWO_PHASES == 0 {
        return verify(&mut bytes, header);
    }
    // All of the commit that counts is on disk: if it cannot be read, no other may replace it.
    let known = verify(&mut bytes, only(header, counts))?;
    if commit(&header, counts) >= commit(&header, other) {
        return Ok(known);
    }
    // A later one was about to count when the node died, or the flag that says which one is wrong.
    Ok(verify(&mut bytes, only(header, other)).unwrap_or(known))
}

/// The number of the commit in a slot.
fn commit(header: &Header, slot: usize) -> u64 {
    let number = header[SLOTS[slot].clone()][COMMIT].iter().rev();
    number.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The header with nothing but the commit in this slot.
fn only(mut header: Header, slot: usize) -> Header {
    header.copy_within(SLOTS[slot].clone(), SLOTS[1 - slot].start);
    header
}

/// Opens a copy of the file with this header in redb, forcing a full check.
fn verify(bytes: &mut [u8], mut header: Header) -> Result<Header, DiskError> {
    header[FLAGS] = (header[FLAGS] | UNCLEAN) & !TWO_PHASES;
    bytes[..header.len()].copy_from_slice(&header);
    let copy = InMemoryBackend::new();
    let copied = copy.set_len(bytes.len() as u64).and_then(|()| copy.write(0, bytes));
    copied.map_err(|error| DiskError::Io(error.into()))?;
    let opened = Database::builder().create_with_backend(copy);
    // No disk was asked: whatever is wrong is in the bytes.
    opened.map(|_| header).map_err(|error| DiskError::Damaged(error.to_string()))
}
