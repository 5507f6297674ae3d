//! Creates the file of a Unix socket, and removes it when the node ends.

use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// The file of a socket. Dropping this removes it, unless another file has taken its place.
pub(super) struct SocketFile {
    path: PathBuf,
    /// Keeps the system from giving the inode's number to another file.
    inode: File,
}

impl SocketFile {
    fn open(path: &Path) -> io::Result<SocketFile> {
        let flags = libc::O_PATH | libc::O_NOFOLLOW;
        let inode = File::options().read(true).custom_flags(flags).open(path)?;
        Ok(SocketFile { path: path.to_owned(), inode })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if let (Ok(ours), Ok(present)) = (self.inode.metadata(), fs::symlink_metadata(&self.path))
            && (ours.dev(), ours.ino()) == (present.dev(), present.ino())
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(%error, "cannot remove the Unix socket {}", self.path.display());
        }
    }
}

/// Listens at `path`, with these permission bits unless they are 0.
///
/// # Errors
/// The system's, or one that says what is in the way.
pub(super) fn listen(
    path: &Path,
    mode: u32,
    backlog: u32,
) -> io::Result<(UnixListener, SocketFile)> {
    let address = SockAddr::unix(path)?;
    remove_stale(path, &address)?;
    let socket = new_socket()?;
    socket.bind(&address).map_err(|error| match error.kind() {
        ErrorKind::NotFound => io::Error::other("its directory does not exist; create it"),
        ErrorKind::PermissionDenied => io::Error::other("its directory is not writable"),
        _ => error,
    })?;
    let file = SocketFile::open(path)?;
    // The system refuses connections until `listen`, so no client gets in under the umask.
    if mode != 0 {
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok((OwnedFd::from(socket).into(), file))
}

fn new_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Removes a socket on which no process listens, as a crash leaves it. Any other file is an error.
fn remove_stale(path: &Path, address: &SockAddr) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(found) if found.file_type().is_socket() => {}
        Ok(_) => return Err(io::Error::other("the path exists and is not a socket")),
    }
    match new_socket()?.connect(address) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        // `WouldBlock` means that the backlog of its listener is full.
        Err(error) if error.kind() != ErrorKind::WouldBlock => {
            Err(io::Error::other(format!("a socket exists there, and it may be in use: {error}")))
        }
        _ => Err(io::Error::other("another process is listening on it")),
    }
}
