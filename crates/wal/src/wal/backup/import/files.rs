//! Finds the files that a path stands for, and opens them, decompressing gzip.

use crate::limits::{IMPORT_MANIFEST_BYTES_MAX, RECOVERY_PROGRESS_BYTES};
use crate::wal::backup::BackupError;
use flate2::read::MultiGzDecoder;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

/// Enough of a file to recognise its format; a tar archive has its mark at byte 257.
const HEAD_BYTES: u64 = 262;

const UNPACK: &str = "is a compressed file or an archive: unpack it first";

/// Text and kind of the error for a gzip file that ends too early.
pub(super) const GZIP_TRUNCATED: &str = "the gzip file is truncated: copy or compress it again";
pub(super) const TRUNCATED_KIND: io::ErrorKind = io::ErrorKind::InvalidData;

/// The files to load.
pub(super) struct Files {
    /// In the order in which they are loaded.
    pub(super) paths: Vec<PathBuf>,
    /// Whether a manifest listed them.
    pub(super) has_manifest: bool,
    /// Files with data of the same append-only directory that are not among them.
    pub(super) unread: Vec<String>,
}

/// What a file starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Empty,
    Rdb,
    Other,
}

/// Resolves a file, an append-only directory or its manifest.
pub(super) fn find(path: &Path) -> Result<Files, BackupError> {
    if path.is_dir() {
        return listed_in(&manifest_of(path)?);
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if is_manifest(&name) {
        return listed_in(path);
    }
    let directory = path.parent().filter(|parent| *parent != Path::new(""));
    let directory = directory.unwrap_or(Path::new("."));
    let mut unread = Vec::new();
    if let Some(prefix) = aof_prefix(&name) {
        let has_data = |name: &str| fs::metadata(directory.join(name)).is_ok_and(|m| m.len() > 0);
        unread = names_in(directory)?;
        unread.retain(|other| *other != name && aof_prefix(other) == Some(prefix));
        unread.retain(|other| has_data(other));
    }
    Ok(Files { paths: vec![path.to_owned()], has_manifest: false, unread })
}

fn without_gz(name: &str) -> &str {
    name.strip_suffix(".gz").unwrap_or(name)
}

fn is_manifest(name: &str) -> bool {
    without_gz(name).ends_with(".manifest")
}

/// `appendonly.aof` for `appendonly.aof.2.base.rdb` and the other parts of an append-only file.
fn aof_prefix(name: &str) -> Option<&str> {
    let endings = [".base.rdb", ".base.aof", ".incr.aof"];
    let numbered = endings.iter().find_map(|ending| without_gz(name).strip_suffix(ending))?;
    numbered.rsplit_once('.').map(|(prefix, _sequence)| prefix)
}

fn names_in(directory: &Path) -> Result<Vec<String>, BackupError> {
    let entries = fs::read_dir(directory).map_err(BackupError::io(directory))?;
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    let mut names: Vec<_> = entries.flatten().map(name).collect();
    names.sort();
    Ok(names)
}

fn manifest_of(directory: &Path) -> Result<PathBuf, BackupError> {
    let mut names = names_in(directory)?;
    // Redis writes a new manifest as `temp-…`, and macOS adds `._…` to archives.
    names.retain(|name| is_manifest(name) && !name.starts_with("temp-") && !name.starts_with("._"));
    let reason = match names.as_slice() {
        [name] => return Ok(directory.join(name)),
        [] => "has no manifest: name an RDB file, an append-only file or an appendonlydir".into(),
        _ => format!("has several manifests: name one of {}", names.join(", ")),
    };
    Err(BackupError::Place(directory.to_owned(), reason))
}

fn listed_in(manifest: &Path) -> Result<Files, BackupError> {
    let invalid = |reason: String| BackupError::Place(manifest.to_owned(), reason);
    let (mut bytes, mut unobserved) = (Vec::new(), |_| {});
    let mut progress = Progress::new(&mut unobserved);
    let (_, file) = open(manifest, &mut progress)?;
    let read = file.take(IMPORT_MANIFEST_BYTES_MAX).read_to_end(&mut bytes);
    if read.map_err(BackupError::io(manifest))? as u64 == IMPORT_MANIFEST_BYTES_MAX {
        return Err(invalid("is too large for a manifest".to_owned()));
    }
    let names = rdb::parse_manifest(&String::from_utf8_lossy(&bytes));
    let names = names.map_err(|error| invalid(error.to_string()))?;
    let locate = |name: String| {
        let candidates = [name.clone(), format!("{name}.gz")].map(|n| manifest.with_file_name(n));
        let found = candidates.into_iter().find(|path| path.exists());
        found.ok_or_else(|| invalid(format!("lists {name:?}, which is missing")))
    };
    let paths = names.into_iter().map(locate).collect::<Result<_, _>>()?;
    Ok(Files { paths, has_manifest: true, unread: Vec::new() })
}

/// Opens a file, and recognises gzip by its content.
pub(super) fn open<'a>(
    path: &Path,
    progress: &'a mut Progress<'_>,
) -> Result<(Format, Box<dyn Read + 'a>), BackupError> {
    let file = File::open(path).map_err(BackupError::io(path))?;
    let (mut head, mut file) =
        peek(Box::new(Counted { file, progress })).map_err(BackupError::io(path))?;
    let is_gzipped = head.starts_with(b"\x1f\x8b");
    if is_gzipped {
        (head, file) =
            peek(Box::new(Gunzip(MultiGzDecoder::new(file)))).map_err(BackupError::io(path))?;
    }
    let starts = |marks: &[&[u8]]| marks.iter().any(|mark| head.starts_with(mark));
    let reason = if head.is_empty() {
        return Ok((Format::Empty, file));
    } else if starts(&[b"REDIS", b"VALKEY"]) {
        return Ok((Format::Rdb, file));
    } else if is_gzipped && starts(&[b"CRABBAK", b"CRABSNP"]) {
        "is a gzipped CrabCache backup or snapshot: unpack it first, or pipe `gunzip -c FILE` into \
         this command with - as the file"
    } else if starts(&[b"CRABSNP"]) {
        "is a snapshot of a data directory: name it as a regular file to `import`"
    } else if starts(&[b"CRABBAK"]) {
        "is a CrabCache backup: name it as a regular file to `import` or `restore --from`"
    } else if starts(&[b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh", b"PK\x03", b"\x04\x22\x4d\x18"])
        || !starts(&[b"*", b"#"]) && head.get(257..) == Some(b"ustar")
    {
        UNPACK
    } else {
        return Ok((Format::Other, file));
    };
    Err(BackupError::Place(path.to_owned(), reason.to_owned()))
}

/// The error for a path that was given as a backup, with what it is instead.
pub(super) fn not_a_backup(path: &Path) -> BackupError {
    const ADVICE: &str = "`restore --rdb` and `import` read the files of Redis and Valkey";
    let reason = if path.is_dir() {
        format!("not a CrabCache backup, but a directory: name one file. {ADVICE}")
    } else if !path.is_file() {
        "not a regular file: use - to read a backup from standard input".to_owned()
    } else {
        match open(path, &mut Progress::new(&mut |_| {})).map(|(format, _)| format) {
            Ok(Format::Empty) => "not a CrabCache backup: the file is empty".to_owned(),
            Ok(Format::Rdb) => format!("not a CrabCache backup, but an RDB file. {ADVICE}"),
            Ok(Format::Other) => format!("not a CrabCache backup. {ADVICE}"),
            Err(error) => return error,
        }
    };
    BackupError::Place(path.to_owned(), reason)
}

/// Distinguishes the end of a truncated gzip file from the end of the data in it.
struct Gunzip<R>(MultiGzDecoder<R>);

impl<R: Read> Read for Gunzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::new(TRUNCATED_KIND, GZIP_TRUNCATED),
            _ => error,
        })
    }
}

/// The first bytes, and a reader that still starts with them.
fn peek<'a>(mut file: Box<dyn Read + 'a>) -> io::Result<(Vec<u8>, Box<dyn Read + 'a>)> {
    let mut head = Vec::new();
    file.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(file))))
}

/// Reports the bytes read from all files, from time to time.
pub(super) struct Progress<'a> {
    bytes: u64,
    reported_bytes: u64,
    crc: crc32fast::Hasher,
    report: &'a mut dyn FnMut(u64),
}

impl<'a> Progress<'a> {
    pub(super) fn new(report: &'a mut dyn FnMut(u64)) -> Progress<'a> {
        Progress { bytes: 0, reported_bytes: 0, crc: crc32fast::Hasher::new(), report }
    }

    /// The number of bytes read and their CRC, which identify the source.
    pub(super) fn checksum(&self) -> [u64; 2] {
        [self.bytes, self.crc.clone().finalize().into()]
    }
}

struct Counted<'a, 'p> {
    file: File,
    progress: &'a mut Progress<'p>,
}

impl Read for Counted<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (read, progress) = (self.file.read(buffer)?, &mut *self.progress);
        progress.bytes += read as u64;
        progress.crc.update(&buffer[..read]);
        if progress.bytes - progress.reported_bytes >= RECOVERY_PROGRESS_BYTES {
            progress.reported_bytes = progress.bytes;
            (progress.report)(progress.bytes);
        }
        Ok(read)
    }
}
