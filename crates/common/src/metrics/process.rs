//! Reads this process's memory, CPU time and open files from the kernel. Returns zero where a
//! number is unavailable. The only file of this module that makes system calls.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;

/// Resources used by the process.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Process {
    /// Resident memory in bytes.
    pub resident_bytes: u64,
    /// Mapped memory in bytes.
    pub virtual_bytes: u64,
    /// CPU seconds in user mode.
    pub cpu_user_seconds: f64,
    /// CPU seconds in the kernel.
    pub cpu_system_seconds: f64,
    /// Threads.
    pub threads: u64,
    /// Open files and sockets.
    pub open_files: u64,
    /// Most open files allowed.
    pub open_files_max: u64,
}

impl Process {
    /// Reads the current numbers.
    pub fn now() -> Process {
        Process {
            threads: count_dir("/proc/self/task"),
            open_files: open_files(),
            open_files_max: open_files_max(),
            ..Process::usage()
        }
    }

    /// Reads only memory and CPU time, which takes less time.
    pub fn usage() -> Process {
        let [virtual_bytes, resident_bytes, _] = memory_bytes();
        let (cpu_user_seconds, cpu_system_seconds) = cpu_seconds(libc::RUSAGE_SELF);
        Process {
            resident_bytes,
            virtual_bytes,
            cpu_user_seconds,
            cpu_system_seconds,
            ..Process::default()
        }
    }

    /// Resident bytes that are not backed by a file. Takes less time than [`Process::now`].
    pub fn anonymous_bytes() -> u64 {
        let [_, resident, shared] = memory_bytes();
        resident.saturating_sub(shared)
    }

    /// CPU seconds of all threads so far. Takes less time than [`Process::now`].
    pub fn cpu_seconds() -> f64 {
        let (user, system) = cpu_seconds(libc::RUSAGE_SELF);
        user + system
    }
}

/// The virtual, the resident, and the resident file-backed bytes of this process.
fn memory_bytes() -> [u64; 3] {
    // The file stays open, so that a node that has no descriptors left still knows its memory.
    static STATM: OnceLock<Option<File>> = OnceLock::new();
    let file = STATM.get_or_init(|| File::open("/proc/self/statm").ok());
    let statm = file.as_ref().map(read_line).unwrap_or_default();
    let mut pages = statm.split_ascii_whitespace().map(|n| n.parse::<u64>().unwrap_or(0));
    std::array::from_fn(|_| pages.next().unwrap_or(0) * page_bytes())
}

/// User and system CPU seconds of one thread of this process.
pub fn thread_cpu_seconds(thread: libc::pid_t) -> (f64, f64) {
    /// The unit of times in `/proc`, which is part of the kernel's interface.
    const TICKS_PER_SECOND: f64 = 100.0;
    /// Fields between the thread's name and its user time.
    const FIELDS_BEFORE: usize = 11;
    // SAFETY: the call has no arguments and cannot fail.
    if thread == unsafe { libc::gettid() } {
        // Rounded like the file, so that the times never decrease whichever thread asks.
        let in_ticks = |seconds: f64| (seconds * TICKS_PER_SECOND).floor() / TICKS_PER_SECOND;
        let (user, system) = cpu_seconds(libc::RUSAGE_THREAD);
        return (in_ticks(user), in_ticks(system));
    }
    let stat = File::open(format!("/proc/self/task/{thread}/stat"));
    let stat = stat.as_ref().map(read_line).unwrap_or_default();
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields).split_ascii_whitespace();
    let mut ticks = fields.skip(FIELDS_BEFORE).map(|ticks| ticks.parse::<f64>().unwrap_or(0.0));
    let mut seconds = || ticks.next().unwrap_or(0.0) / TICKS_PER_SECOND;
    (seconds(), seconds())
}

/// Memory of the machine in bytes, regardless of limits on the process.
pub fn system_memory_bytes() -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find_map(|l| l.strip_prefix("MemTotal:"));
    let kib = line.and_then(|l| l.trim().strip_suffix("kB")).and_then(|n| n.trim().parse().ok());
    kib.unwrap_or(0u64) * 1024
}

/// Name of the system, as printed by `uname -srm`.
pub fn system_name() -> String {
    let read = |file: &str| fs::read_to_string(file).unwrap_or_default().trim().to_owned();
    let kind = read("/proc/sys/kernel/ostype");
    let release = read("/proc/sys/kernel/osrelease");
    format!("{kind} {release} {}", std::env::consts::ARCH)
}

/// A file of one short line, with a single read.
fn read_line(file: &File) -> String {
    let mut line = [0; 1024];
    let len = file.read_at(&mut line, 0).unwrap_or(0);
    String::from_utf8_lossy(&line[..len]).into_owned()
}

/// Since Linux 6.2 the size of the directory is the number, so its entries need not be listed.
fn open_files() -> u64 {
    let size = fs::metadata("/proc/self/fd").map_or(0, |directory| directory.len());
    if size > 0 { size } else { count_dir("/proc/self/fd") }
}

fn count_dir(path: &str) -> u64 {
    fs::read_dir(path).map_or(0, |list| list.count() as u64)
}

fn page_bytes() -> u64 {
    // SAFETY: sysconf takes a number and accesses no memory of ours.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// User and system CPU seconds of all threads, or of the calling one.
fn cpu_seconds(scope: libc::c_int) -> (f64, f64) {
    // SAFETY: a rusage is plain integers, for which all zeros is a value.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `usage` is a rusage that outlives the call, which writes nothing else.
    if unsafe { libc::getrusage(scope, &mut usage) } != 0 {
        return (0.0, 0.0);
    }
    let seconds = |t: libc::timeval| t.tv_sec as f64 + t.tv_usec as f64 / 1e6;
    (seconds(usage.ru_utime), seconds(usage.ru_stime))
}

fn open_files_max() -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a rlimit that outlives the call, which writes nothing else.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) } != 0 {
        return 0;
    }
    limit.rlim_cur
}

#[cfg(test)]
mod tests {
    use super::{Process, system_memory_bytes, system_name};

    #[test]
    fn the_kernel_answers() {
        let process = Process::now();
        assert!(process.resident_bytes > 100_000);
        assert!(process.virtual_bytes >= process.resident_bytes);
        assert!(process.cpu_user_seconds + process.cpu_system_seconds > 0.0);
        assert!(process.threads >= 1);
        assert!(process.open_files >= 3 && process.open_files <= process.open_files_max);
        assert!(system_memory_bytes() > process.resident_bytes);
        assert!(system_name().starts_with("Linux "));
    }
}
