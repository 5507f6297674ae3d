//! A file system of its own, to fill it. Knows no node.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// How often a [`Filler`] takes the space that has become free.
const REFILL_INTERVAL: Duration = Duration::from_millis(5);

/// A file system of its own, as long as this lives.
pub struct Mount(tempfile::TempDir);

impl Mount {
    /// In memory, with these options. `None` where that is not allowed.
    pub fn new(options: &str) -> Option<Mount> {
        let folder = tempfile::tempdir().expect("a folder");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(folder.path());
        let mounted = mount.output().is_ok_and(|out| out.status.success());
        crate::require("permission to mount a tmpfs", mounted).then(|| Mount(folder))
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Takes all free space, and keeps the file system full until the result is dropped. Filling
    /// it once is not enough, because a node deletes its spare files when space runs out.
    #[must_use]
    pub fn fill(&self) -> Filler {
        let take_space = |mut file: &File| {
            let error = io::copy(&mut io::repeat(1), &mut file).expect_err("a full disk");
            assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        };
        let file = tempfile::tempfile_in(self.path()).expect("a file");
        take_space(&file);
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(REFILL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                take_space(&file);
            }
            // Closing may not free the space, since a child of another test can hold the file too.
            file.set_len(0).expect("a file");
        });
        Filler { stop, thread: Some(thread) }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

/// Keeps a [`Mount`] full until it is dropped.
pub struct Filler {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Filler {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[cfg(test)]
mod tests {
    use super::Mount;
    use crate::eventually;
    use std::fs;

    #[test]
    fn a_filler_also_takes_the_space_that_is_freed_later() {
        let Some(mount) = Mount::new("size=4m") else { return };
        let file = mount.path().join("file");
        let fits = |bytes| {
            let written = fs::write(&file, vec![1; bytes]);
            fs::remove_file(&file).expect("a file");
            written.is_ok()
        };
        let spare = mount.path().join("spare");
        fs::write(&spare, vec![1; 1 << 20]).expect("space for the file");
        let filler = mount.fill();
        assert!(!fits(1));

        fs::remove_file(&spare).expect("a file");
        eventually("a full disk", || !fits(1));

        drop(filler);
        assert!(fits(3 << 20));
    }
}
