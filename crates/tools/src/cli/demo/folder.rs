//! Creates, locks and removes the directory of a demo.

use crate::cli::client::CallError;
use crate::cli::cluster::node_file::failed;
use std::fs::{self, File, TryLockError};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

/// File that marks a folder as a demo's.
pub(super) const MARK: &str = "demo";
/// Content of the mark if the folder is to be kept.
const KEPT: &str = "a folder of crabcache demo, kept\n";

/// The demo's folder, removed on drop unless it is to be kept.
pub(super) struct Folder {
    pub(super) dir: PathBuf,
    keep: bool,
    /// Demos in different network namespaces can have the same ports, and thus the same folder.
    lock: File,
}

impl Folder {
    /// Creates and locks the folder. Without `keep`, it first removes what an earlier demo left.
    pub(super) fn take(dir: &Path, keep: bool) -> Result<Folder, CallError> {
        // SAFETY: the call takes nothing and cannot fail.
        let me = unsafe { libc::geteuid() };
        if let Ok(found) = fs::symlink_metadata(dir) {
            if !found.is_dir() || found.uid() != me {
                return Err(refusal(dir, "is owned by another user"));
            }
            if !keep && dir.join(MARK).exists() {
                let _lock = lock(dir)?;
                fs::remove_dir_all(dir).map_err(|error| failed(dir, &error))?;
            } else if !keep {
                return Err(refusal(dir, "exists and was not created by a demo"));
            }
        }
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        made.map_err(|error| failed(dir, &error))?;
        let folder = Folder { lock: lock(dir)?, dir: dir.into(), keep };
        if !was_kept(dir) {
            let text = if keep { KEPT } else { "a folder of crabcache demo\n" };
            let mark = dir.join(MARK);
            fs::write(&mark, text).map_err(|error| failed(&mark, &error))?;
        }
        Ok(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !self.keep && fs::remove_dir_all(&self.dir).is_err() {
            eprintln!("crabcache: could not remove {}", self.dir.display());
        }
        // Closing is not enough while a process that is being started has a copy of the file.
        let _ = self.lock.unlock();
    }
}

pub(super) fn was_kept(dir: &Path) -> bool {
    fs::read_to_string(dir.join(MARK)).is_ok_and(|text| text == KEPT)
}

fn lock(dir: &Path) -> Result<File, CallError> {
    let file = File::open(dir).map_err(|error| failed(dir, &error))?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(refusal(dir, "is in use by another demo")),
        // Network file systems may be unable to lock a directory.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

fn refusal(dir: &Path, reason: &str) -> CallError {
    CallError::Other(format!("{} {reason}: choose another directory with --dir", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::{Folder, MARK, was_kept};
    use std::fs;

    #[test]
    fn what_somebody_keeps_stays_and_the_rest_goes() {
        let all = tempfile::tempdir().expect("a folder");
        let dir = all.path().join("demo");
        // As two demos do one after the other, in a folder with something of an earlier one.
        for (wanted, stays) in [(false, false), (true, true), (false, true)] {
            let folder = Folder::take(&dir, wanted || was_kept(&dir)).expect("prepared");
            if wanted {
                fs::write(dir.join("data"), "of the user").expect("written");
            }
            drop(folder);
            assert_eq!(dir.exists(), stays);
        }
        assert_eq!(fs::read_to_string(dir.join("data")).expect("kept"), "of the user");
        // The leftovers of a killed demo are not worth keeping.
        let killed = all.path().join("killed");
        fs::create_dir(&killed).expect("made");
        [MARK, "data"].iter().for_each(|name| fs::write(killed.join(name), "").expect("written"));
        let _folder = Folder::take(&killed, was_kept(&killed)).expect("prepared");
        assert!(!killed.join("data").exists());
    }

    #[test]
    fn the_folder_of_a_running_demo_is_left_alone() {
        let all = tempfile::tempdir().expect("a folder");
        let running = Folder::take(&all.path().join("demo"), false).expect("prepared");
        fs::write(running.dir.join("data"), "").expect("written");
        for keep in [false, true] {
            let error = Folder::take(&running.dir, keep).err().expect("a refusal").to_string();
            assert!(error.contains("is in use by another demo"), "{error}");
            assert!(running.dir.join("data").exists() && !was_kept(&running.dir));
        }
    }
}
