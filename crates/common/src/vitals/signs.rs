//! Findings of a node about itself.

use super::finding::node_name;
use super::{Finding, History, Series};
use crate::limits::board::{
    BUILD_PAUSE_MS_MAX, CERTIFICATE_DAYS_MIN, DISK_SLOW_MS, MEMORY_GROUP_PERCENT_MAX,
    NEARLY_FULL_PERCENT, SLOW_P99_US, UNREPLICATED_MS_MAX, WRITE_AGE_MS_MAX,
};
use crate::metrics::NodeFacts;

/// What a node knows about itself at one time.
#[derive(Clone, Copy, Debug)]
pub struct Signs<'a> {
    /// Its number; `None` without a cluster.
    pub node: Option<u64>,
    /// The time, in seconds since the Unix epoch.
    pub now_seconds: u64,
    /// Its facts.
    pub facts: &'a NodeFacts,
    /// Its numbers over time.
    pub history: &'a History,
    /// Workers without a sign of life.
    pub stalled: usize,
    /// Connected clients.
    pub clients: u64,
    /// Open files, and the most allowed.
    pub files: (u64, u64),
    /// The disk with its data, if there is one.
    pub disk: Option<Disk>,
    /// The memory of its control group, if there is one.
    pub cgroup: Option<CgroupMemory>,
    /// Memory limit of the data, if it is lower than that of the settings for now.
    pub lowered_bytes: Option<u64>,
    /// How long the build of a search index has been waiting for memory.
    pub build_paused_ms: u64,
}

/// The disk with a node's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// Free space in bytes.
    pub free_bytes: u64,
    /// Size in bytes.
    pub total_bytes: u64,
    /// Estimated size of the next snapshot.
    pub snapshot_bytes: u64,
    /// Space for the next segments of the log; 0 without a log.
    pub log_bytes: u64,
    /// Seconds until it is full at the present rate; `None` if it does not fill up.
    pub full_in_seconds: Option<u64>,
}

/// The memory of a control group.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CgroupMemory {
    /// What it uses, without files that can be dropped.
    pub used_bytes: u64,
    /// Its limit; 0: none.
    pub max_bytes: u64,
    /// Share of the last ten seconds in which something waited for memory, in percent.
    pub stall_percent: f32,
}

impl Signs<'_> {
    /// The findings of the node about itself.
    pub fn findings(&self) -> Vec<Finding> {
        let all = [
            self.loading(),
            self.stalled(),
            self.log_failing(),
            self.snapshot_failed(),
            self.certificate_invalid(),
            self.certificate_expires(),
            self.password_ignored(),
            self.writes_stalled(),
            self.disk_slow(),
            self.disk_full(),
            self.memory_pressure(),
            self.index_build_paused(),
            self.slow(),
            self.facts.standby.as_ref().and_then(|it| super::standby::finding(self.node, it)),
            self.nearly_full(
                "clients_nearly_full",
                "clients",
                self.clients,
                self.facts.max_clients,
            ),
            self.nearly_full("files_nearly_full", "open files", self.files.0, self.files.1),
        ];
        all.into_iter().flatten().collect()
    }

    fn finding(&self, code: &'static str, what: &str) -> Finding {
        Finding::new(code, self.node, format!("{} {what}", node_name(self.node)))
    }

    fn loading(&self) -> Option<Finding> {
        let load = self.facts.log.load;
        let percent = (load.bytes * 100).checked_div(load.bytes_total).unwrap_or(0).min(100);
        let found =
            || self.finding("loading", "is loading its data").detail(format!("{percent} % read"));
        self.facts.loading.then(found)
    }

    fn stalled(&self) -> Option<Finding> {
        let found = || {
            self.finding("stalled", "is stalled")
                .detail(format!("{} workers are not responding", self.stalled))
        };
        (self.stalled > 0).then(found)
    }

    fn log_failing(&self) -> Option<Finding> {
        let reason = self.facts.log.health.reason()?;
        Some(self.finding("log_failing", "cannot write its WAL").detail(reason))
    }

    fn snapshot_failed(&self) -> Option<Finding> {
        let reason = self.facts.saves.last_error.as_deref()?;
        Some(self.finding("snapshot_failed", "could not write a snapshot").detail(reason))
    }

    fn certificate_invalid(&self) -> Option<Finding> {
        let reason = self.facts.access.certificate_error.as_deref()?;
        Some(self.finding("certificate_invalid", "cannot reload a certificate").detail(reason))
    }

    fn certificate_expires(&self) -> Option<Finding> {
        const DAY: u64 = 24 * 3600;
        let access = &self.facts.access;
        let certificates = [
            ("tls.cert", access.client_expiry),
            ("the CA that signed tls.cert", access.issuer_expiry),
            ("cluster.cert", access.node_expiry),
            ("a CA in tls.ca or cluster.ca", access.ca_expiry),
        ];
        let describe = |(name, expiry): (&str, Option<u64>)| {
            let left = expiry?.saturating_sub(self.now_seconds);
            (left < CERTIFICATE_DAYS_MIN * DAY).then(|| match left {
                0 => format!("{name} has expired"),
                _ if left < 2 * DAY => format!("{name} expires in {}", span(left)),
                _ => format!("{name} expires in {} days", left / DAY),
            })
        };
        let due: Vec<String> = certificates.into_iter().filter_map(describe).collect();
        let found = || self.finding("certificate_expires", "needs a new certificate");
        (!due.is_empty()).then(|| found().detail(due.join(", ")))
    }

    fn password_ignored(&self) -> Option<Finding> {
        let found = || {
            self.finding("password_ignored", "ignores server.requirepass")
                .detail("the user default has another password or none")
        };
        self.facts.access.ignores_password.then(found)
    }

    fn writes_stalled(&self) -> Option<Finding> {
        let ages = self.facts.write_ages;
        let steps = [
            ("logged", ages.unlogged_ms, WRITE_AGE_MS_MAX),
            ("replicated", ages.unreplicated_ms, UNREPLICATED_MS_MAX),
            ("committed", ages.uncommitted_ms, WRITE_AGE_MS_MAX),
        ];
        let late = steps.into_iter().filter(|(_, ms, limit)| ms > limit);
        let late: Vec<String> =
            late.map(|(step, ms, _)| format!("not {step} for {}", span(ms / 1000))).collect();
        let found = || self.finding("writes_stalled", "has stalled writes").detail(late.join(", "));
        (!late.is_empty()).then(found)
    }

    fn disk_slow(&self) -> Option<Finding> {
        let ms = self.history.sustained(Series::Sync, 60).filter(|ms| *ms > DISK_SLOW_MS)?;
        let what = format!("WAL fsync latency has been {ms:.0} ms or more for a minute");
        Some(self.finding("disk_slow", "has a slow disk").detail(what))
    }

    fn slow(&self) -> Option<Finding> {
        let us = self.history.sustained(Series::P99, 300).filter(|us| *us > SLOW_P99_US)?;
        let what = format!("p99 execution time of reads and writes is {:.1} ms", us / 1000.0);
        Some(self.finding("slow", "has high latency").detail(what))
    }

    fn disk_full(&self) -> Option<Finding> {
        let disk = self.disk?;
        let needed_bytes = disk.snapshot_bytes + disk.log_bytes;
        let (free, needed) = (mib(disk.free_bytes), mib(needed_bytes));
        let mut what = match disk.log_bytes {
            0 => format!("{free} MiB free; a snapshot needs {needed} MiB"),
            _ => format!("{free} MiB free; a snapshot and two WAL segments need {needed} MiB"),
        };
        if let Some(seconds) = disk.full_in_seconds {
            what = format!("{what}; full in {}", span(seconds));
        }
        let found = || self.finding("disk_full", "is low on disk space").detail(what);
        (disk.free_bytes < needed_bytes).then(found)
    }

    fn memory_pressure(&self) -> Option<Finding> {
        let why = |cgroup: CgroupMemory| match cgroup.percent() {
            percent if percent >= MEMORY_GROUP_PERCENT_MAX => {
                format!(
                    "memory usage is {percent} % of the cgroup limit of {} MiB",
                    mib(cgroup.max_bytes)
                )
            }
            _ => format!("stalled on memory {:.0} % of the time", cgroup.stall_percent),
        };
        let why = self.cgroup.filter(|cgroup| cgroup.is_high()).map(why);
        let title = match why {
            Some(_) => "is at risk of an OOM kill",
            None => "is low on memory",
        };
        let less = self.lowered_bytes.map(|bytes| {
            let max = mib(self.facts.max_memory_bytes);
            format!(
                "the memory limit for data is temporarily {} MiB instead of {max} MiB",
                mib(bytes)
            )
        });
        let what: Vec<String> = why.into_iter().chain(less).collect();
        (!what.is_empty()).then(|| self.finding("memory_pressure", title).detail(what.join("; ")))
    }

    fn index_build_paused(&self) -> Option<Finding> {
        let found = || {
            self.finding("index_build_paused", "has no memory to build a search index")
                .detail("queries that need the index get LOADING")
        };
        (self.build_paused_ms > BUILD_PAUSE_MS_MAX).then(found)
    }

    fn nearly_full(&self, code: &'static str, what: &str, used: u64, most: u64) -> Option<Finding> {
        let found = || {
            self.finding(code, &format!("is near its limit of {what}"))
                .detail(format!("{used} of {most}"))
        };
        is_nearly_full(used, most).then(found)
    }
}

/// Whether an amount is near its limit. A limit of 0 means none.
pub(super) fn is_nearly_full(used: u64, limit: u64) -> bool {
    limit > 0 && used.saturating_mul(100) > limit.saturating_mul(NEARLY_FULL_PERCENT)
}

fn mib(bytes: u64) -> u64 {
    bytes >> 20
}

fn span(seconds: u64) -> String {
    match seconds {
        0..=119 => format!("{seconds} s"),
        120..=7199 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::{CgroupMemory, Disk, Signs};
    use crate::metrics::{LogHealth, NodeFacts};
    use crate::vitals::{History, Pulse, Series};

    fn lines(facts: &NodeFacts, history: &History, change: impl Fn(&mut Signs<'_>)) -> Vec<String> {
        let (node, files) = (Some(3), (10, 1000));
        let mut signs = Signs {
            node,
            now_seconds: 0,
            facts,
            history,
            stalled: 0,
            clients: 1,
            files,
            disk: None,
            cgroup: None,
            lowered_bytes: None,
            build_paused_ms: 0,
        };
        change(&mut signs);
        signs.findings().iter().map(|one| format!("{}: {}", one.code, one.line())).collect()
    }

    fn facts() -> NodeFacts {
        NodeFacts { max_clients: 100, ..NodeFacts::default() }
    }

    fn minutes(series: Series, value: f64) -> History {
        let (mut history, mut pulse) = (History::default(), Pulse::default());
        pulse.set(series, value);
        (0..200).for_each(|_| history.push(pulse));
        history
    }

    #[test]
    fn a_node_that_is_well_says_nothing() {
        assert!(lines(&facts(), &History::default(), |_| ()).is_empty());
        let (used_bytes, max_bytes) = (90, 100);
        let cgroup = Some(CgroupMemory { used_bytes, max_bytes, stall_percent: 5.0 });
        let disk = Some(Disk { free_bytes: 9, snapshot_bytes: 8, ..Disk::default() });
        let few = |signs: &mut Signs<'_>| (signs.cgroup, signs.disk) = (cgroup, disk);
        assert!(lines(&facts(), &minutes(Series::P99, 80.0), few).is_empty());
    }

    #[test]
    fn each_sign_has_its_finding() {
        let mut facts = facts();
        facts.log.health = LogHealth::Failing("No space left on device".into());
        (facts.write_ages.unlogged_ms, facts.write_ages.uncommitted_ms) = (12_000, 900);
        let disk = Some(Disk {
            free_bytes: 5 << 20,
            snapshot_bytes: 16 << 20,
            log_bytes: 64 << 20,
            full_in_seconds: Some(7_300),
            ..Disk::default()
        });
        let cgroup = Some(CgroupMemory { used_bytes: 96, max_bytes: 100, stall_percent: 0.0 });
        let told = lines(&facts, &History::default(), |signs| {
            (signs.stalled, signs.clients) = (1, 86);
            (signs.disk, signs.cgroup) = (disk, cgroup);
        });
        assert_eq!(
            told,
            [
                "stalled: node 3 is stalled: 1 workers are not responding",
                "log_failing: node 3 cannot write its WAL: No space left on device",
                "writes_stalled: node 3 has stalled writes: not logged for 12 s",
                "disk_full: node 3 is low on disk space: 5 MiB free; a snapshot and two WAL \
                 segments need 80 MiB; full in 2 h",
                "memory_pressure: node 3 is at risk of an OOM kill: memory usage is 96 % of the \
                 cgroup limit of 0 MiB",
                "clients_nearly_full: node 3 is near its limit of clients: 86 of 100",
            ]
        );
    }

    #[test]
    fn a_node_with_less_data_reports_it() {
        let facts = NodeFacts { max_memory_bytes: 128 << 20, ..facts() };
        let told = lines(&facts, &History::default(), |signs| signs.lowered_bytes = Some(96 << 20));
        let line = "memory_pressure: node 3 is low on memory: the memory limit for data is \
            temporarily 96 MiB instead of 128 MiB";
        assert_eq!(told, [line]);
    }

    #[test]
    fn slowness_counts_once_it_lasts() {
        let history = minutes(Series::Sync, 700.0);
        assert_eq!(lines(&facts(), &history, |_| ()).len(), 1);
        let mut history = minutes(Series::Sync, 3.0);
        let mut pulse = Pulse::default();
        pulse.set(Series::Sync, 900.0);
        history.push(pulse);
        assert!(lines(&facts(), &history, |_| ()).is_empty());
    }
}
