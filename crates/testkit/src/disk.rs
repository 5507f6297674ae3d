//! Makes the disk of a running node slow or hang, with a preloaded library.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Command;

/// The disk of one node. It works normally at first.
pub struct Disk {
    dir: tempfile::TempDir,
    delays: File,
}

impl Disk {
    /// Compiles the library.
    pub fn prepare() -> Disk {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("disk.c"), include_str!("disk.c")).expect("a file");
        let mut compiler = Command::new("cc");
        compiler.current_dir(&dir).args(["-shared", "-fPIC", "-o", "disk.so", "disk.c"]);
        assert!(compiler.status().expect("a C compiler").success());
        let disk = Disk { delays: File::create(dir.path().join("delays")).expect("a file"), dir };
        disk.heal();
        disk
    }

    /// The variables with which the node must start.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let path = |name| self.dir.path().join(name).display().to_string();
        vec![("LD_PRELOAD", path("disk.so")), ("DISK_DELAY_FILE", path("delays"))]
    }

    /// Delays every sync and every write. `u32::MAX` blocks them.
    pub fn delay(&self, sync_ms: u32, write_ms: u32) {
        let bytes = [sync_ms.to_ne_bytes(), write_ms.to_ne_bytes()].concat();
        self.delays.write_all_at(&bytes, 0).expect("a file");
    }

    /// Blocks syncs and writes.
    pub fn hang(&self) {
        self.delay(u32::MAX, u32::MAX);
    }

    /// Ends all delays, including those in progress.
    pub fn heal(&self) {
        self.delay(0, 0);
    }
}
