//! What surrounds each node: its settings, its network, its wall clock and its disk.

use jepsen::nodes::{Launcher, PORT_CONTROL, PORT_DATA};
use jepsen::relay::{Relay, alias};
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

#[derive(Debug)]
pub struct Machines {
    pub relay: Relay,
    dir: TempDir,
    seeds: u32,
    settings: Vec<String>,
}

impl Machines {
    pub fn new(seeds: u32, settings: Vec<String>) -> io::Result<Machines> {
        let (dir, mut compiler) = (tempfile::tempdir()?, Command::new("cc"));
        fs::write(dir.path().join("shift.c"), include_str!("clock_shift.c"))?;
        fs::write(dir.path().join("disk.c"), include_str!("../../../crates/testkit/src/disk.c"))?;
        compiler.current_dir(&dir).args(["-O", "-shared", "-fPIC", "-o", "faults.so"]);
        if !compiler.args(["shift.c", "disk.c"]).status()?.success() {
            return Err(io::Error::other("cannot compile the preloaded library"));
        }
        // Nodes inherit this, so a write beyond their file size limit fails instead of ending them.
        // SAFETY: ignoring a signal installs no handler.
        unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
        Ok(Machines { relay: Relay::start(), dir, seeds, settings })
    }

    /// Sets how far a node's wall clock is ahead, and returns the file that holds the value.
    pub fn shift_clock(&self, id: u64, seconds: i64) -> io::Result<PathBuf> {
        self.overwrite(&format!("clock-{id}"), &seconds.to_ne_bytes())
    }

    /// Sets how long each sync and write of a node takes, and returns the file with the values.
    pub fn delay_disk(&self, id: u64, sync_ms: u32, write_ms: u32) -> io::Result<PathBuf> {
        self.overwrite(&format!("disk-{id}"), &[sync_ms, write_ms].map(u32::to_ne_bytes).concat())
    }

    /// Does not truncate the file, since a node has mapped it.
    fn overwrite(&self, name: &str, bytes: &[u8]) -> io::Result<PathBuf> {
        let path = self.dir.path().join(name);
        let mut file = File::options().create(true).truncate(false).write(true).open(&path)?;
        file.write_all(bytes).map(|()| path)
    }
}

/// Makes all file writes of a node's process fail, or work again.
pub fn set_disk_full(pid: u32, is_full: bool) -> io::Result<()> {
    let unlimited = libc::RLIM_INFINITY;
    let limit = libc::rlimit { rlim_cur: if is_full { 0 } else { unlimited }, rlim_max: unlimited };
    // SAFETY: `limit` outlives the call, and the old limit is not requested.
    match unsafe { libc::prlimit(pid as i32, libc::RLIMIT_FSIZE, &limit, std::ptr::null_mut()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

impl Launcher for Machines {
    fn prepare(&self, id: u64, address: Ipv4Addr, command: &mut Command) -> io::Result<()> {
        self.relay.add(address, &[PORT_CONTROL, PORT_DATA])?;
        let node = |number| alias(Ipv4Addr::from_bits(address.to_bits() - id as u32 + number));
        let seeds: Vec<_> =
            (1..=self.seeds).map(|it| format!("{}:{PORT_CONTROL}", node(it))).collect();
        let own = [
            format!("cluster.advertise={}", alias(address)),
            format!("cluster.seeds={}", seeds.join(",")),
            format!("server.advertise={address}"),
            "server.workers=1".into(),
        ];
        command.args(own.iter().chain(&self.settings).map(|setting| format!("--set={setting}")));
        command.env("LD_PRELOAD", self.dir.path().join("faults.so"));
        command.env("DISK_DELAY_FILE", self.delay_disk(id, 0, 0)?);
        command.env("CLOCK_SHIFT_FILE", self.shift_clock(id, 0)?);
        Ok(())
    }
}
