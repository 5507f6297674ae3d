//! A cgroup that counts and limits the memory of a node, as a container does.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A memory cgroup of version 1 or 2, which is removed when this is dropped.
pub struct Cgroup(PathBuf);

impl Cgroup {
    /// Creates one below this process's own, or else below the root. `None` where that is not
    /// allowed.
    pub fn new(test: &str) -> Option<Cgroup> {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let own = own.lines().find_map(|line| line.split_once(":memory:"));
        let own = own.map_or("", |(_, path)| path.trim_start_matches('/'));
        let name = format!("crabcache-test-{}-{test}", std::process::id());
        let parents = [Path::new("/sys/fs/cgroup/memory").join(own), "/sys/fs/cgroup".into()];
        let cgroup = parents
            .into_iter()
            .map(|parent| Cgroup(parent.join(&name)))
            .find(|cgroup| fs::create_dir(&cgroup.0).is_ok() && cgroup.usage().is_some());
        crate::require_some("permission to create a memory cgroup", cgroup)
    }

    /// A command that joins the cgroup and then runs its arguments. A cgroup is not charged for
    /// memory that a process touched before it joined.
    pub fn command(&self) -> Command {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(self.0.join("cgroup.procs"));
        shell
    }

    fn usage(&self) -> Option<u64> {
        let read = |file: &str| fs::read_to_string(self.0.join(file)).ok()?.trim().parse().ok();
        read("memory.usage_in_bytes").or_else(|| read("memory.current"))
    }

    /// The bytes that it is charged for.
    pub fn charged_bytes(&self) -> u64 {
        self.usage().expect("a number")
    }

    /// The same without the file cache that the kernel can drop.
    pub fn used_bytes(&self) -> u64 {
        let stat = fs::read_to_string(self.0.join("memory.stat")).expect("statistics");
        let inactive = stat.lines().find_map(|it| it.strip_prefix("inactive_file ")?.parse().ok());
        self.charged_bytes().saturating_sub(inactive.expect("a number"))
    }

    /// Limits its memory, and keeps it from swapping.
    pub fn set_limit(&self, bytes: u64) {
        let write = |file, number: u64| fs::write(self.0.join(file), number.to_string());
        // The files for swap are missing if the kernel does not account for it.
        let _ = write("memory.swappiness", 0).or_else(|_| write("memory.swap.max", 0));
        write("memory.limit_in_bytes", bytes)
            .or_else(|_| write("memory.max", bytes))
            .expect("a limit");
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
