//! Names and headers of log files. Pure: accesses no file.
//!
//! ```text
//! 0   magic "CRABWAL1" | version u32 | salt u32 | number u64 | created u64 | crc u32 | zeros
//! 4096   frames, one behind the other                                numbers little-endian
//! ```
//! `crc` is the CRC-32 (IEEE) of all before it. Frames that count carry the salt. A snapshot begins
//! the same way, with the magic "CRABSNP1", a backup with "CRABBAK1".

use crate::limits::WAL_BLOCK_BYTES;
use cluster::record::Salt;

/// Folder of the log within the data folder.
pub const FOLDER: &str = "wal";
/// Offset of the first frame.
pub const HEADER_BYTES: usize = WAL_BLOCK_BYTES;
/// The first format version that may contain the groups of pinned databases.
pub(super) const VERSION_DATABASES: u32 = 4;
/// The first format version in which a backup has an appendix.
pub(super) const VERSION_APPENDIX: u32 = 6;

/// Number of header bytes without padding.
pub const USED_BYTES: usize = CRC_AT + 4;

const CRC_AT: usize = 32;
const DIGITS: usize = 20;

/// Kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A segment of the log.
    Segment,
    /// A snapshot.
    Snapshot,
    /// A backup, which has the format of a snapshot.
    Backup,
}

/// Content of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Salt of all frames in the file, chosen again each time the file is reused.
    pub salt: Salt,
    /// Number of the file among those of its kind. In a backup, the history of the cluster that
    /// wrote it, or 1.
    pub number: u64,
    /// Creation time in milliseconds since the Unix epoch.
    pub created_ms: u64,
}

/// Why a block is not a valid header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// There are too few bytes.
    #[error("the file is shorter than a header")]
    Short,
    /// The file is not of this kind.
    #[error("not a WAL file")]
    Magic,
    /// The header is valid, but has another version.
    #[error("unsupported format version {0}")]
    Version(u32),
    /// The checksum is wrong.
    #[error("the header is damaged")]
    Checksum,
}

impl FileKind {
    fn magic(self) -> [u8; 8] {
        match self {
            FileKind::Segment => *b"CRABWAL1",
            FileKind::Snapshot => *b"CRABSNP1",
            FileKind::Backup => *b"CRABBAK1",
        }
    }

    /// The format version that is written.
    pub fn version(self) -> u32 {
        match self {
            FileKind::Segment | FileKind::Snapshot => 11,
            FileKind::Backup => 12,
        }
    }

    /// Whether files of this kind can have this format version. All kinds share one sequence of
    /// versions, which `docs/internals/formats.md` lists, so each kind skips some.
    fn reads(self, version: u32) -> bool {
        match self {
            FileKind::Segment => matches!(version, 1..=5 | 7..=11),
            FileKind::Snapshot => matches!(version, 1..=5 | 7 | 9..=11),
            FileKind::Backup => matches!(version, 1..=6 | 9..=12),
        }
    }

    /// Extension of the file names.
    pub fn ending(self) -> &'static str {
        match self {
            FileKind::Segment => "wal",
            FileKind::Snapshot => "snap",
            FileKind::Backup => "backup",
        }
    }

    /// Name of the file with this number.
    pub fn name(self, number: u64) -> String {
        format!("{number:0DIGITS$}.{}", self.ending())
    }

    /// Number of the file with this name.
    pub fn number(self, name: &str) -> Option<u64> {
        number_before(name.strip_suffix(self.ending())?, ".")
    }
}

impl Header {
    /// Writes a segment's header to the first [`HEADER_BYTES`] of `block`.
    pub fn encode(&self, block: &mut [u8]) {
        self.encode_as(FileKind::Segment, block);
    }

    /// Writes the header to the first [`HEADER_BYTES`] of `block`.
    pub fn encode_as(&self, kind: FileKind, block: &mut [u8]) {
        block[..HEADER_BYTES].fill(0);
        block[0..8].copy_from_slice(&kind.magic());
        block[8..12].copy_from_slice(&kind.version().to_le_bytes());
        block[12..16].copy_from_slice(&self.salt.number().to_le_bytes());
        block[16..24].copy_from_slice(&self.number.to_le_bytes());
        block[24..32].copy_from_slice(&self.created_ms.to_le_bytes());
        let crc = crc32fast::hash(&block[..CRC_AT]);
        block[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_le_bytes());
    }

    /// Reads a segment's header from the start of `bytes`.
    ///
    /// # Errors
    /// When it is none that this version reads.
    pub fn decode(bytes: &[u8]) -> Result<Header, HeaderError> {
        Header::decode_as(FileKind::Segment, bytes)
    }

    /// Reads the header from the start of `bytes`.
    ///
    /// # Errors
    /// When it is none of this kind that this version reads.
    pub fn decode_as(kind: FileKind, bytes: &[u8]) -> Result<Header, HeaderError> {
        let block = bytes.get(..HEADER_BYTES).ok_or(HeaderError::Short)?;
        let (used, padding) = block.split_at(USED_BYTES);
        // Zeros must follow the checksum, so that no flipped bit in a header goes unnoticed.
        if used[..8] == kind.magic() && padding.iter().any(|&byte| byte != 0) {
            return Err(HeaderError::Checksum);
        }
        Header::decode_used(kind, used)
    }

    /// Reads the header from its first [`USED_BYTES`], whatever follows them.
    ///
    /// # Errors
    /// When it is none of this kind that this version reads.
    pub fn decode_used(kind: FileKind, bytes: &[u8]) -> Result<Header, HeaderError> {
        let block = bytes.get(..USED_BYTES).ok_or(HeaderError::Short)?;
        if block[..8] != kind.magic() {
            return Err(HeaderError::Magic);
        }
        let u32_at = |at: usize| u32::from_le_bytes(array(block, at));
        let u64_at = |at: usize| u64::from_le_bytes(array(block, at));
        if crc32fast::hash(&block[..CRC_AT]) != u32_at(CRC_AT) {
            return Err(HeaderError::Checksum);
        }
        if !kind.reads(u32_at(8)) {
            return Err(HeaderError::Version(u32_at(8)));
        }
        let salt = Salt::new(u32_at(12)).ok_or(HeaderError::Checksum)?;
        Ok(Header { salt, number: u64_at(16), created_ms: u64_at(24) })
    }
}

/// The format version in a header that [`Header::decode_as`] has accepted.
pub fn version_of(header: &[u8]) -> u32 {
    u32::from_le_bytes(array(header, 8))
}

fn array<const N: usize>(block: &[u8], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&block[at..at + N]);
    out
}

/// Name of a segment in its folder.
pub fn file_name(number: u64) -> String {
    FileKind::Segment.name(number)
}

/// Name of a spare file that will become this segment.
pub fn spare_name(number: u64) -> String {
    format!("{number:020}.spare")
}

/// Number of the segment with this name.
pub fn number_of(name: &str) -> Option<u64> {
    FileKind::Segment.number(name)
}

/// Whether a file of this name waits to become a segment; what it holds counts for nothing.
pub fn is_spare(name: &str) -> bool {
    number_before(name, ".spare").is_some()
}

/// The number at the beginning of a name with this extension.
pub(super) fn number_before(name: &str, end: &str) -> Option<u64> {
    let digits = name.strip_suffix(end)?;
    let whole = digits.len() == DIGITS && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| whole)
}

#[cfg(test)]
mod tests {
    use super::{
        FileKind, HEADER_BYTES, Header, HeaderError, file_name, is_spare, number_of, spare_name,
    };
    use cluster::record::Salt;

    fn header() -> Header {
        Header { salt: Salt::new(7).expect("a salt"), number: 42, created_ms: 1_700_000_000_123 }
    }

    #[test]
    fn names() {
        assert_eq!(file_name(42), "00000000000000000042.wal");
        for number in [0, 42, u64::MAX] {
            assert_eq!(number_of(&file_name(number)), Some(number));
            assert!(is_spare(&spare_name(number)) && !is_spare(&file_name(number)));
        }
        let high = "99999999999999999999.wal";
        for name in ["42.wal", "00000000000000000042", "0000000000000000004x.wal", high, ".wal"] {
            assert_eq!(number_of(name), None, "{name}");
        }
        assert_eq!(number_of("+0000000000000000042.wal"), None);
    }

    #[test]
    fn what_is_written_is_read_and_every_flipped_bit_is_noticed() {
        let mut block = vec![0xff; HEADER_BYTES + 10];
        header().encode(&mut block);
        assert_eq!(Header::decode(&block), Ok(header()));
        assert_eq!(block[HEADER_BYTES], 0xff);
        for at in 0..HEADER_BYTES {
            for bit in 0..8 {
                block[at] ^= 1 << bit;
                let expected = if at < 8 { HeaderError::Magic } else { HeaderError::Checksum };
                assert_eq!(Header::decode(&block), Err(expected), "bit {bit} of byte {at}");
                block[at] ^= 1 << bit;
            }
        }
        assert_eq!(Header::decode(&block[..HEADER_BYTES - 1]), Err(HeaderError::Short));
    }

    #[test]
    fn a_snapshot_is_no_segment() {
        let mut block = vec![0; HEADER_BYTES];
        header().encode_as(FileKind::Snapshot, &mut block);
        assert_eq!(block[..8], *b"CRABSNP1");
        assert_eq!(Header::decode_as(FileKind::Snapshot, &block), Ok(header()));
        assert_eq!(Header::decode(&block), Err(HeaderError::Magic));
    }

    #[test]
    fn another_version_is_told_from_damage() {
        let mut block = vec![0; HEADER_BYTES];
        header().encode(&mut block);
        let newer = FileKind::Segment.version() + 1;
        block[8] = newer as u8;
        let crc = crc32fast::hash(&block[..32]);
        block[32..36].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Header::decode(&block), Err(HeaderError::Version(newer)));
    }
}
