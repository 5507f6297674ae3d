//! Makes the disk of a running node slow or hang, with a preloaded library.

use crate::compile_library;
use std::fs::File;
use std::os::unix::fs::FileExt;

/// The disk of one node. It works normally at first.
pub struct Disk {
    dir: tempfile::TempDir,
    delays: File,
}

impl Disk {
    /// Compiles the library.
    pub fn prepare() -> Disk {
        let dir = tempfile::tempdir().expect("a directory");
        compile_library(include_str!("disk.c"), &dir.path().join("disk.so"));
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

    /// Makes each sync wait until the disk has stored all earlier writes to any file, at this rate.
    /// 0 is no limit.
    pub fn limit_bandwidth(&self, bytes_per_ms: u32) {
        self.delays.write_all_at(&bytes_per_ms.to_ne_bytes(), 8).expect("a file");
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
