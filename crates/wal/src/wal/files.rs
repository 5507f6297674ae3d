//! File system calls behind a trait, so that tests can make each of them fail. Does not interpret
//! the files.

mod aligned;
mod faulty;
mod stuck;
mod system;
mod watched;

pub use aligned::AlignedBytes;
pub use faulty::{Call, Fault, FaultyFiles, Outcome};
pub use stuck::StuckFiles;
pub use system::SystemFiles;
pub(super) use watched::CallCounter;

use std::io;
use std::path::Path;

/// A file system.
pub trait Files: Send + Sync {
    /// Creates or empties a file, with space for `bytes` that read as zeros. Bypasses the page
    /// cache where the file system supports it.
    ///
    /// # Errors
    /// As the system says; the file may then be there.
    fn create(&self, path: &Path, bytes: u64) -> io::Result<Box<dyn LogFile>>;

    /// Opens a file created by [`Files::create`] to overwrite it. Its content stays.
    ///
    /// # Errors
    /// As the system says.
    fn reopen(&self, path: &Path) -> io::Result<Box<dyn LogFile>>;

    /// Opens a file for reading.
    ///
    /// # Errors
    /// As the system says.
    fn open_read(&self, path: &Path) -> io::Result<Box<dyn ReadFile>>;

    /// Renames a file within its folder, replacing a file with the new name.
    ///
    /// # Errors
    /// As the system says.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Deletes a file.
    ///
    /// # Errors
    /// As the system says.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Lists the files in a folder.
    ///
    /// # Errors
    /// As the system says.
    fn list(&self, folder: &Path) -> io::Result<Vec<Listed>>;

    /// Truncates a file to `bytes`, durably.
    ///
    /// # Errors
    /// As the system says.
    fn truncate(&self, path: &Path, bytes: u64) -> io::Result<()>;

    /// Makes created, renamed and deleted files in a folder durable.
    ///
    /// # Errors
    /// As the system says.
    fn sync_dir(&self, folder: &Path) -> io::Result<()>;

    /// Creates a folder and its parents if necessary, durably.
    ///
    /// # Errors
    /// As the system says.
    fn make_dir(&self, folder: &Path) -> io::Result<()>;
}

/// A file open for writing. One thread may write it while another one syncs it.
pub trait LogFile: Send + Sync {
    /// Lets further writes go to the page cache, so that they do not wait for the disk.
    ///
    /// # Errors
    /// As the system says.
    fn use_cache(&self) -> io::Result<()>;

    /// Writes all of `bytes`. Without [`LogFile::use_cache`], their length, their address (see
    /// [`AlignedBytes`]) and `offset` must be multiples of [`crate::limits::WAL_BLOCK_BYTES`].
    ///
    /// # Errors
    /// As the system says; some of them may then be written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Returns when everything written is on disk. After an error, the file's content is unknown,
    /// and it must not be written again.
    ///
    /// # Errors
    /// As the system says.
    fn sync(&self) -> io::Result<()>;

    /// Size of the file.
    ///
    /// # Errors
    /// As the system says.
    fn bytes(&self) -> io::Result<u64>;
}

/// A file open for reading.
pub trait ReadFile: Send + Sync {
    /// Reads from `offset` into `bytes` and returns the number of bytes read; 0 at the end.
    ///
    /// # Errors
    /// As the system says.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Size of the file.
    ///
    /// # Errors
    /// As the system says.
    fn bytes(&self) -> io::Result<u64>;
}

/// A file in a folder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// Name of the file.
    pub name: String,
    /// Size of the file.
    pub bytes: u64,
}

/// Whether a call has failed because the disk is full or a quota is used up.
pub fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Reads a whole file.
///
/// # Errors
/// As the system says, or when the file got shorter meanwhile.
pub fn read_all(files: &dyn Files, path: &Path) -> io::Result<Vec<u8>> {
    let file = files.open_read(path)?;
    let bytes = usize::try_from(file.bytes()?).map_err(io::Error::other)?;
    let mut out = vec![0; bytes];
    let mut filled = 0;
    while filled < bytes {
        match file.read_at(&mut out[filled..], filled as u64)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => filled += read,
        }
    }
    Ok(out)
}
