//! Bounds of the dashboard and of the numbers behind it.

/// Interval at which a node notes its numbers.
pub const PULSE_MS: u64 = 2000;
/// Noted numbers in a point of a line on the dashboard.
pub const PULSES_PER_POINT: usize = 5;
/// Points of ten minutes.
pub const POINTS_MAX: usize = 60;
/// Points in one of a day.
pub const POINTS_PER_DAY_POINT: usize = 30;
/// Points of a day.
pub const DAY_POINTS_MAX: usize = 288;

const _: () = assert!(PULSE_MS * (PULSES_PER_POINT * POINTS_MAX) as u64 == 600_000);
const _: () = assert!(POINTS_PER_DAY_POINT * DAY_POINTS_MAX * 10 == 86_400);

// From when on something is a finding.

/// A certificate that expires within this many days. The alert rules use the same number.
pub const CERTIFICATE_DAYS_MIN: u64 = 14;
/// A client with most of the commands, if the 99th percentile is this many times its median.
pub const NOISY_P99_FACTOR: f32 = 5.0;
/// Points that this median needs.
pub const NOISY_POINTS_MIN: usize = 6;
/// Commands that this client must have sent in the last [`PULSE_MS`].
pub const NOISY_COMMANDS_MIN: u64 = 1000;
/// A pinned database whose commands have mostly arrived at another node for this long.
pub const MISPLACED_MS: u64 = 300_000;
/// The rates of these commands are averaged over this part of that time.
pub const MISPLACED_WINDOWS: u64 = 5;
/// That node must receive more than this part of the commands, …
pub const MISPLACED_BEGIN_SHARE: f32 = 0.6;
/// … and at least this many per second.
pub const MISPLACED_BEGIN_OPS: f32 = 100.0;
/// Once it is reported, this part is enough, so that the finding does not flap.
pub const MISPLACED_END_SHARE: f32 = 0.5;
/// The same for the rate.
pub const MISPLACED_END_OPS: f32 = 50.0;
/// Replicas that are further behind, in milliseconds.
pub const COPIES_BEHIND_MS_MAX: u64 = 5000;
/// Syncs of the log that take longer, for a minute.
pub const DISK_SLOW_MS: f32 = 500.0;
/// Reads and writes whose 99th percentile is longer, for five minutes.
pub const SLOW_P99_US: f32 = 5000.0;
/// Such latency no longer counts once it has been absent from this many points.
pub const RECOVERY_POINTS: usize = 4;
/// An incident is reported once it has lasted this long. An ordinary failover is shorter.
pub const INCIDENT_MS_MIN: u64 = 5500;
/// It must also show in this many samples, so that two isolated errors are not an outage.
pub const INCIDENT_SAMPLES_MIN: u64 = 3;
/// Failed commands at most this far apart belong to one incident, since clients back off.
pub const FAILURE_GAP_MS_MAX: u64 = 21_000;
/// An incident ends when nothing has happened for its longest gap plus this time.
pub const INCIDENT_QUIET_MS: u64 = 5000;
/// How long an `OOM` reply is reported.
pub const OUT_OF_MEMORY_MS: u64 = 45_000;
/// The period for which the dashboard counts failed commands.
pub const RECENT_FAILURES_MS: u64 = 60_000;
/// The build of a search index that has found no memory for this long. Eviction takes less.
pub const BUILD_PAUSE_MS_MAX: u64 = 2000;
/// Writes that are not logged or committed after this time.
pub const WRITE_AGE_MS_MAX: u64 = 6000;
/// Writes that are not replicated after this time. A shorter lag is only a warning.
pub const UNREPLICATED_MS_MAX: u64 = 15_000;
/// A node that is up, but whose report was missing in this many consecutive polls.
pub const MISSED_REPORTS_MIN: u64 = 2;
/// Broken data links that a finding names.
pub const NAMED_LINKS_MAX: usize = 4;
/// Time for a starting node to reach the others, before problems of its cluster become events.
pub const STARTUP_MS_MAX: u64 = 10_000;
/// Clients, files and data that cannot be evicted beyond this part of their limit.
pub const NEARLY_FULL_PERCENT: u64 = 85;
/// Memory of the control group beyond this part of its limit.
pub const MEMORY_GROUP_PERCENT_MAX: u64 = 95;
/// Time in which something waits for memory.
pub const MEMORY_STALL_PERCENT_MAX: f32 = 10.0;

// An outage is reported within ten seconds, and for less than a minute after it has ended.
const _: () = assert!(INCIDENT_MS_MIN.next_multiple_of(PULSE_MS) + PULSE_MS < 10_000);
const _: () = assert!(FAILURE_GAP_MS_MAX + INCIDENT_QUIET_MS + 2 * PULSE_MS < 60_000);
const _: () = assert!(OUT_OF_MEMORY_MS + 2 * PULSE_MS < 60_000);

// What the data may take while memory is short.

/// Below this part of its limit, the control group has memory for more data.
pub const MEMORY_GROUP_PERCENT_WELL: u64 = 90;
/// The limit of the data is lowered by this part of the one in the settings at a time.
pub const DATA_LIMIT_STEP_PART: u64 = 50;
/// It stays above this part.
pub const DATA_LIMIT_LEAST_PART: u64 = 2;
/// It is raised again by this part at a time: after three minutes at most it is as before.
pub const DATA_LIMIT_BACK_PART: u64 = 200;

const _: () = assert!(MEMORY_GROUP_PERCENT_WELL < MEMORY_GROUP_PERCENT_MAX);

/// A standby that is this far behind is reported.
pub const STANDBY_LAG_MS_MAX: u64 = 10_000;
