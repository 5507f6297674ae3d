//! Determines the cores and memory available to this process, including control groups. Reads
//! `/proc` and `/sys`, and returns `None` where they are missing.

use crate::limits;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Number of cores this process may use, at least 1, considering affinity and the control group's
/// quota.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The machine's memory, or the limit of this process's control groups if that is lower.
pub fn memory_bytes() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = cgroup_limit(Path::new("/sys/fs/cgroup"), &groups);
    let total = std::fs::read_to_string("/proc/meminfo").ok().and_then(|text| mem_total(&text));
    total.into_iter().chain(limit).min()
}

/// The default memory limit for data, out of `all` bytes: three quarters, unless that leaves too
/// little for the process itself. Data gets three eighths of a container below 128 MiB, and a tiny
/// one keeps enough for a few clients.
pub fn for_data(all: u64) -> u64 {
    let fixed = (all - all / 8 * 3).clamp(limits::MEMORY_REST_BYTES_MIN, limits::MEMORY_REST_BYTES);
    let rest = (all / 4).max(fixed);
    all.saturating_sub(rest).max(all / 4)
}

fn mem_total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// The lowest limit between a process's control group and the root. Inside a container the group is
/// often mounted as the root, so that its path does not exist; therefore the root counts too.
fn cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    groups.lines().filter_map(|line| hierarchy(root, line)).flat_map(limits_upward).min()
}

/// Files of a group with its limits. Beyond `memory.high`, systemd's `MemoryHigh`, the group slows
/// down until memory is given back, and a cache never does that by itself.
const LIMITS_V2: &[&str] = &["memory.max", "memory.high"];
const LIMITS_V1: &[&str] = &["memory.limit_in_bytes"];

/// The mount, the group and its limits, of one line of `/proc/self/cgroup`, if it is about memory:
/// `0::/path` (version 2) or `7:memory:/path` (version 1).
fn hierarchy(root: &Path, line: &str) -> Option<(PathBuf, String, &'static [&'static str])> {
    let mut fields = line.splitn(3, ':');
    let (_, controllers, path) = (fields.next()?, fields.next()?, fields.next()?);
    let path = path.trim_start_matches('/').to_owned();
    if controllers.is_empty() {
        return Some((root.to_owned(), path, LIMITS_V2));
    }
    let memory = controllers.split(',').any(|name| name == "memory");
    memory.then(|| (root.join("memory"), path, LIMITS_V1))
}

fn limits_upward((mount, path, files): (PathBuf, String, &'static [&'static str])) -> Vec<u64> {
    Path::new(&path)
        .ancestors()
        .flat_map(|group| files.iter().map(|file| mount.join(group).join(file)).collect::<Vec<_>>())
        .filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok())
        .collect()
}

/// The memory of a control group.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct GroupMemory {
    /// Memory in use, excluding the file cache that the kernel can reclaim.
    pub used_bytes: u64,
    /// Its limit: in version 2 the lower of `memory.max` and `memory.high`.
    pub max_bytes: u64,
    /// Share of the last ten seconds in which something waited for memory, in percent.
    pub stall_percent: f32,
}

/// The fullest of this process's control groups; `None` if none has a limit.
pub fn group_memory() -> Option<GroupMemory> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    fullest_group(Path::new("/sys/fs/cgroup"), &groups)
}

fn fullest_group(root: &Path, groups: &str) -> Option<GroupMemory> {
    let mounts = groups.lines().filter_map(|line| hierarchy(root, line));
    let of_mount = |(mount, path, files): (PathBuf, String, &'static [&'static str])| {
        let usage = if files == LIMITS_V1 { &USAGE_V1 } else { &USAGE_V2 };
        let ancestors = Path::new(&path).ancestors().map(|group| mount.join(group));
        ancestors.filter_map(|group| one_group(&group, files, usage)).collect::<Vec<_>>()
    };
    let limited: Vec<GroupMemory> = mounts.flat_map(of_mount).collect();
    let part = |group: &GroupMemory| group.used_bytes as f64 / group.max_bytes.max(1) as f64;
    let fullest = *limited.iter().max_by(|a, b| part(a).total_cmp(&part(b)))?;
    // The innermost group may thrash on its file cache without being the fullest.
    let stall_percent = fullest.stall_percent.max(limited.first()?.stall_percent);
    Some(GroupMemory { stall_percent, ..fullest })
}

/// Where a version of control groups reports the usage of a group and its descendants.
struct Usage {
    /// The file with the total.
    file: &'static str,
    /// The counters of `memory.stat` for the file cache.
    inactive: &'static str,
    active: &'static str,
    /// Those for the part of it that is not on disk yet.
    unwritten: [&'static str; 2],
}

const USAGE_V2: Usage = Usage {
    file: "memory.current",
    inactive: "inactive_file",
    active: "active_file",
    unwritten: ["file_dirty", "file_writeback"],
};

/// The counters without `total_` leave out descendants.
const USAGE_V1: Usage = Usage {
    file: "memory.usage_in_bytes",
    inactive: "total_inactive_file",
    active: "total_active_file",
    unwritten: ["total_dirty", "total_writeback"],
};

fn one_group(group: &Path, limits: &[&str], usage: &Usage) -> Option<GroupMemory> {
    let text = |file: &str| std::fs::read_to_string(group.join(file)).ok();
    let number = |file: &str| text(file)?.trim().parse::<u64>().ok();
    let max_bytes = limits.iter().filter_map(|file| number(file)).min()?;
    let stat = text("memory.stat").unwrap_or_default();
    let counter = |name: &str| -> u64 {
        let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
        stat.lines().find_map(value).unwrap_or(0)
    };
    // Newly written pages are usually inactive, and count as reclaimable so that writing a snapshot
    // is no memory pressure. Only unwritten pages beyond those are known to be active.
    let (inactive, unwritten) = (counter(usage.inactive), usage.unwritten.map(counter));
    let clean = (inactive + counter(usage.active)).saturating_sub(unwritten.iter().sum());
    let stalls = text("memory.pressure").unwrap_or_default();
    let stall = stalls.lines().find_map(|line| line.strip_prefix("some avg10=")?.split(' ').next());
    Some(GroupMemory {
        max_bytes,
        used_bytes: number(usage.file)?.saturating_sub(clean.max(inactive)),
        stall_percent: stall.and_then(|percent| percent.parse().ok()).unwrap_or(0.0),
    })
}

/// Free bytes for this process on the disk with this folder, and its size; `None` if they are
/// unknown, as on ramfs. Quotas may allow less.
pub fn disk_bytes(folder: &Path) -> Option<(u64, u64)> {
    let path = std::ffi::CString::new(folder.as_os_str().as_bytes()).ok()?;
    // SAFETY: a statvfs is plain integers, for which all zeros is a value.
    let mut disk: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the path ends with a zero byte, and the call only writes to `disk`.
    let failed = unsafe { libc::statvfs(path.as_ptr(), &raw mut disk) } != 0;
    let is_known = !failed && disk.f_blocks > 0;
    is_known.then(|| (disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize))
}

/// Host name of this machine or container; `localhost` if unknown.
pub fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if name.is_empty() { "localhost".into() } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::{
        GroupMemory, cgroup_limit, cores, disk_bytes, for_data, fullest_group, mem_total,
        memory_bytes,
    };
    use std::fs;

    #[test]
    fn the_fullest_group_counts_without_idle_files() {
        let dir = tempfile::tempdir().expect("a folder");
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().expect("a folder")).expect("made");
            fs::write(path, text).expect("written");
        };
        assert_eq!(fullest_group(dir.path(), "0::/a\n"), None);
        write("memory.max", "max\n");
        for (file, text) in [
            ("memory.max", "1000\n"),
            ("memory.current", "900\n"),
            ("memory.stat", "anon 5\ninactive_file 100\n"),
            ("memory.pressure", "some avg10=12.50 avg60=1.00 total=5\nfull avg10=0.00\n"),
        ] {
            write(&format!("a/{file}"), text);
        }
        let found = GroupMemory { used_bytes: 800, max_bytes: 1000, stall_percent: 12.5 };
        assert_eq!(fullest_group(dir.path(), "0::/a\n"), Some(found));
        let (free, total) = disk_bytes(dir.path()).expect("a disk");
        assert!(free > 0 && free <= total);
    }

    #[test]
    fn a_file_system_without_a_size_is_not_full() {
        assert_eq!(disk_bytes("/proc".as_ref()), None);
    }

    /// The fullest group of a process in `groups`, given these files below the mount.
    fn fullest(groups: &str, files: &[(&str, &str)]) -> Option<(u64, u64, f32)> {
        let dir = tempfile::tempdir().expect("a directory");
        for (path, text) in files {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().expect("a directory")).expect("directories");
            fs::write(path, text).expect("a file");
        }
        let group = fullest_group(dir.path(), groups)?;
        Some((group.used_bytes, group.max_bytes, group.stall_percent))
    }

    #[test]
    fn version_1_subtracts_the_file_cache_of_child_groups() {
        let stat =
            "inactive_file 0\nactive_file 0\ntotal_inactive_file 800\ntotal_active_file 90\n";
        let files = [
            ("memory/a/memory.limit_in_bytes", "1000\n"),
            ("memory/a/memory.usage_in_bytes", "990\n"),
            ("memory/a/memory.stat", stat),
            ("memory/a/b/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/a/b/memory.usage_in_bytes", "990\n"),
        ];
        assert_eq!(fullest("4:memory:/a/b\n0::/\n", &files), Some((100, 1000, 0.0)));
    }

    #[test]
    fn only_reclaimable_file_cache_is_subtracted() {
        for (stat, used) in [
            ("anon 100\ninactive_file 0\nactive_file 900\n", 100),
            ("anon 100\nfile_dirty 800\ninactive_file 900\nactive_file 0\n", 100),
            ("anon 100\nfile_dirty 500\nfile_writeback 100\nactive_file 900\n", 700),
            ("anon 100\nfile 900\nshmem 900\ninactive_file 0\nactive_file 0\n", 1000),
        ] {
            let files = [("memory.max", "1000"), ("memory.current", "1000"), ("memory.stat", stat)];
            assert_eq!(fullest("0::/\n", &files), Some((used, 1000, 0.0)), "{stat}");
        }
    }

    #[test]
    fn memory_high_is_a_limit() {
        for (max, high) in [("max", "500"), ("2000", "500"), ("500", "2000")] {
            let files = [
                ("memory.max", max),
                ("memory.high", high),
                ("memory.current", "520"),
                ("memory.pressure", "some avg10=80.00 avg60=1.00\n"),
            ];
            assert_eq!(fullest("0::/\n", &files), Some((520, 500, 80.0)));
        }
    }

    #[test]
    fn stalls_of_the_innermost_group_count_when_another_is_fuller() {
        let files = [
            ("memory.max", "1000"),
            ("memory.current", "700"),
            ("a/memory.max", "500"),
            ("a/memory.current", "500"),
            ("a/memory.stat", "active_file 400\n"),
            ("a/memory.pressure", "some avg10=40.00 avg60=1.00\n"),
        ];
        assert_eq!(fullest("0::/a\n", &files), Some((700, 1000, 40.0)));
    }

    #[test]
    fn this_machine_has_something() {
        assert!(cores() >= 1);
        assert!(memory_bytes().is_none_or(|bytes| bytes > 1 << 20));
    }

    #[test]
    fn a_small_container_keeps_room_for_the_process() {
        let data = |mib: u64| for_data(mib << 20) >> 20;
        assert_eq!([1024, 320, 256, 128, 64, 32, 16].map(data), [768, 240, 176, 48, 24, 8, 4]);
    }

    #[test]
    fn total_memory() {
        assert_eq!(mem_total("MemTotal:       4028440 kB\nMemFree: 1 kB\n"), Some(4_125_122_560));
        assert_eq!(mem_total("MemFree: 1 kB\n"), None);
    }

    #[test]
    fn the_least_limit_on_the_way_up_counts() {
        let dir = tempfile::tempdir().expect("a directory");
        let deep = dir.path().join("a/b");
        fs::create_dir_all(&deep).expect("directories");
        fs::write(deep.join("memory.max"), "max\n").expect("a file");
        fs::write(dir.path().join("a/memory.max"), "1000\n").expect("a file");
        fs::write(dir.path().join("memory.max"), "2000\n").expect("a file");
        assert_eq!(cgroup_limit(dir.path(), "0::/a/b\n"), Some(1000));
        assert_eq!(cgroup_limit(dir.path(), "0::/not/here\n"), Some(2000));
        assert_eq!(cgroup_limit(dir.path(), "1:cpu:/a\n"), None);
        fs::write(deep.join("memory.high"), "500\n").expect("a file");
        assert_eq!(cgroup_limit(dir.path(), "0::/a/b\n"), Some(500));
    }

    #[test]
    fn version_1_has_a_mount_of_its_own() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir_all(dir.path().join("memory/x")).expect("directories");
        fs::write(dir.path().join("memory/x/memory.limit_in_bytes"), "3000").expect("a file");
        assert_eq!(cgroup_limit(dir.path(), "7:cpu:/x\n8:memory,blkio:/x\n"), Some(3000));
    }
}
