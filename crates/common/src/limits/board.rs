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

/// A client with most of the commands, if the 99th percentile is this many times its median.
pub const NOISY_P99_FACTOR: f32 = 5.0;
/// Points that this median needs.
pub const NOISY_POINTS_MIN: usize = 6;
/// Commands that this client must have sent in the last [`PULSE_MS`].
pub const NOISY_COMMANDS_MIN: u64 = 1000;
/// Replicas that are further behind, in milliseconds.
pub const COPIES_BEHIND_MS_MAX: u64 = 5000;
/// Syncs of the log that take longer, for a minute.
pub const DISK_SLOW_MS: f32 = 500.0;
/// Reads and writes whose 99th percentile is longer, for five minutes.
pub const SLOW_P99_US: f32 = 5000.0;
/// Clients and files beyond this part of their limit.
pub const NEARLY_FULL_PERCENT: u64 = 85;
/// Memory of the control group beyond this part of its limit.
pub const MEMORY_GROUP_PERCENT_MAX: u64 = 95;
/// Time in which something waits for memory.
pub const MEMORY_STALL_PERCENT_MAX: f32 = 10.0;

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
