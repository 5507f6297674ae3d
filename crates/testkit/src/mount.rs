//! A file system of its own, to fill it. Knows no node.

use std::path::Path;
use std::process::Command;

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
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}
