//! Reads how much memory a process holds.

/// A line of `/proc/PID/status`, in bytes.
pub(crate) fn status_bytes(process: u32, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/status")).expect("a process");
    let line = text.lines().find(|line| line.starts_with(name)).expect(name);
    let kib: u64 = line.split_whitespace().nth(1).and_then(|n| n.parse().ok()).expect("KiB");
    kib * 1024
}

/// The memory that a process has taken since this was created, without that of its program file.
pub struct Growth {
    process: u32,
    idle: u64,
    peak: u64,
}

impl Growth {
    /// Begins with the present memory of a process.
    pub fn of(process: u32) -> Growth {
        let idle = status_bytes(process, "RssAnon:");
        Growth { process, idle, peak: 0 }
    }

    /// Counts all memory of a process, and forgets its earlier peaks.
    pub fn from_zero(process: u32) -> Growth {
        std::fs::write(format!("/proc/{process}/clear_refs"), "5").expect("a process");
        Growth { process, idle: 0, peak: 0 }
    }

    /// The present growth.
    pub fn bytes(&self) -> u64 {
        status_bytes(self.process, "RssAnon:").saturating_sub(self.idle)
    }

    /// The highest growth so far. The kernel records peaks between two calls too.
    pub fn peak_bytes(&mut self) -> u64 {
        let [highest, files] = ["VmHWM:", "RssFile:"].map(|name| status_bytes(self.process, name));
        self.peak = self.peak.max(self.bytes()).max(highest.saturating_sub(files + self.idle));
        self.peak
    }
}
