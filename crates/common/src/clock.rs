//! The only module that reads the time or draws random numbers.

pub mod ticks;
mod timer;

pub use timer::Timer;

use chrono::{DateTime, SecondsFormat, Utc};
use crabcache_protocol::command::Time;
use std::cell::Cell;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::str::FromStr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Origin of [`monotonic_nanos`], about the start of the process.
static START: LazyLock<u64> = LazyLock::new(boot_nanos);

thread_local! {
    static CHANCE: Cell<u64> = Cell::new(seed());
}

/// The wall clock in milliseconds since the Unix epoch, to which deadlines refer. It may go back
/// when the machine's clock is adjusted.
#[inline]
pub fn now() -> Time {
    Time(wall_nanos() / 1_000_000)
}

/// The wall clock in microseconds since the Unix epoch.
pub fn now_micros() -> u64 {
    wall_nanos() / 1000
}

/// Formats milliseconds since the Unix epoch in UTC, as in `2024-02-29T23:59:59.007Z`.
pub fn rfc3339(at_ms: u64) -> String {
    format_utc(at_ms.saturating_mul(1000), SecondsFormat::Millis)
}

/// Like [`rfc3339`], for microseconds.
pub fn rfc3339_micros(at_micros: u64) -> String {
    format_utc(at_micros, SecondsFormat::Micros)
}

fn format_utc(at_micros: u64, format: SecondsFormat) -> String {
    let time = i64::try_from(at_micros).ok().and_then(DateTime::from_timestamp_micros);
    time.unwrap_or(DateTime::<Utc>::MAX_UTC).to_rfc3339_opts(format, true)
}

/// Nanoseconds since about the start of the process. Never goes back, and advances while the
/// machine sleeps, so that a sleeping node's lease expires in time.
#[inline]
pub fn monotonic_nanos() -> u64 {
    boot_nanos().saturating_sub(*START)
}

/// The time for QUIC, which takes it in this form.
#[inline]
#[expect(clippy::disallowed_methods, reason = "this module reads the time")]
pub fn instant() -> std::time::Instant {
    std::time::Instant::now()
}

/// A number that changes at least every 10 ms. Several times faster than reading the time.
#[inline]
pub fn tick() -> u64 {
    read(libc::CLOCK_MONOTONIC_COARSE)
}

/// Milliseconds since the machine started, from the same clock. Nodes use it for leases.
pub fn boot_millis() -> u64 {
    boot_nanos() / 1_000_000
}

/// Converts a time of [`boot_millis`] to one of [`monotonic_nanos`].
pub fn nanos_at_boot_millis(millis: u64) -> u64 {
    millis.saturating_mul(1_000_000).saturating_sub(*START)
}

/// Converts a time of [`monotonic_nanos`] to one of [`boot_millis`].
#[inline]
pub fn boot_millis_at(nanos: u64) -> u64 {
    nanos.saturating_add(*START) / 1_000_000
}

/// A timeout in milliseconds, which tests of a debug build can replace through the variable
/// `CRABCACHE_TEST_<name>`. In a release build this is the constant `default`.
#[inline]
pub fn timeout_ms<T: FromStr>(name: &str, default: T) -> T {
    test_value(name).unwrap_or(default)
}

/// The value of the variable `CRABCACHE_TEST_<name>` in a debug build. Release builds ignore it.
#[inline]
pub fn test_value<T: FromStr>(name: &str) -> Option<T> {
    if !cfg!(debug_assertions) {
        return None;
    }
    std::env::var(format!("CRABCACHE_TEST_{name}")).ok()?.parse().ok()
}

/// CPU time of this thread in nanoseconds. Needs a system call.
pub fn thread_nanos() -> u64 {
    read(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// CPU time of another thread of this process in nanoseconds, if it exists. Needs a system call.
pub fn nanos_of_thread(thread: libc::pid_t) -> Option<u64> {
    // Linux encodes the thread in the number of its clock, as `pthread_getcpuclockid` does.
    try_read(!thread << 3 | 6)
}

/// Needs no system call, just like the clock that stops while the machine sleeps.
#[inline]
fn boot_nanos() -> u64 {
    read(libc::CLOCK_BOOTTIME)
}

#[inline]
fn read(clock: libc::clockid_t) -> u64 {
    try_read(clock).expect("all supported versions of Linux have this clock")
}

#[inline]
fn try_read(clock: libc::clockid_t) -> Option<u64> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer refers to a local value.
    let exists = unsafe { libc::clock_gettime(clock, &raw mut time) } == 0;
    let nanos = (time.tv_sec as u64).wrapping_mul(1_000_000_000).wrapping_add(time.tv_nsec as u64);
    exists.then_some(nanos)
}

/// Difference between the wall clock and the process's clock at the last comparison, in
/// nanoseconds. It converts monotonic time to the time of day without reading a second clock.
static OFFSET_NANOS: AtomicU64 = AtomicU64::new(0);

/// Compares the two clocks, so that [`at`] follows adjustments of the machine's clock. Call it a
/// few times per second; it returns the time of day.
pub fn compare() -> Time {
    let (nanos, now) = (monotonic_nanos(), wall_nanos());
    OFFSET_NANOS.store(now.saturating_sub(nanos).max(1), Ordering::Relaxed);
    Time(now / 1_000_000)
}

/// The time of day at a recent monotonic time.
#[inline]
pub fn at(nanos: u64) -> Time {
    let mut offset = OFFSET_NANOS.load(Ordering::Relaxed);
    if offset == 0 {
        compare();
        offset = OFFSET_NANOS.load(Ordering::Relaxed);
    }
    Time((offset + nanos) / 1_000_000)
}

#[expect(clippy::disallowed_methods, reason = "this is the room that reads the time")]
fn wall_nanos() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX / 2)
}

/// Makes short waits of this thread end on time instead of up to 50 µs late.
pub fn wake_in_time() {
    // SAFETY: this involves no memory. If the system refuses, waits are longer.
    unsafe { libc::prctl(libc::PR_SET_TIMERSLACK, 1000) };
}

/// Nice value of threads that give way to others: they get a third of the CPU time.
const GIVE_WAY_NICE: i32 = 5;

/// Gives this thread a lower priority than those that clients wait for: it does not interrupt them,
/// and gets a third of their time when both are busy. For threads whose work can be delayed by a
/// few milliseconds. If the system refuses, all threads are equal.
pub fn give_way() {
    // SAFETY: the structure consists of integers, and the priority must be 0. A literal would not
    // compile with musl, where it has further fields.
    let parameters: libc::sched_param = unsafe { std::mem::zeroed() };
    // SAFETY: the structure outlives the call, which only reads it. 0 means this thread in both
    // calls. This avoids the C library, because musl's version does not support threads here.
    unsafe {
        libc::syscall(libc::SYS_sched_setscheduler, 0, libc::SCHED_BATCH, &raw const parameters);
        libc::setpriority(libc::PRIO_PROCESS, 0, GIVE_WAY_NICE);
    }
}

/// A random number from a generator of this thread, seeded by the system. Suitable for hash seeds,
/// sampling and jitter, but not for secrets.
#[inline]
pub fn random_u64() -> u64 {
    CHANCE.with(|state| {
        let next = state.get().wrapping_add(GAMMA);
        state.set(next);
        mix(next)
    })
}

/// A source of such numbers for a loop, which does not look for the thread's state each time.
#[inline]
pub fn random_source() -> impl FnMut() -> u64 {
    let mut state = random_u64();
    move || {
        state = state.wrapping_add(GAMMA);
        mix(state)
    }
}

/// The step of SplitMix64.
const GAMMA: u64 = 0x9E37_79B9_7F4A_7C15;

/// The finaliser of SplitMix64 (Steele, Lea, Flood: "Fast splittable pseudorandom number
/// generators").
#[inline]
fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// The standard library seeds its hash maps from the system; hashing nothing returns such a seed.
fn seed() -> u64 {
    RandomState::new().build_hasher().finish()
}

#[cfg(test)]
mod tests {
    use super::{at, boot_millis, compare, monotonic_nanos, nanos_at_boot_millis, now, random_u64};

    #[test]
    fn the_time_of_day_follows_from_the_other_clock() {
        compare();
        let (before, between, after) = (now(), at(monotonic_nanos()), now());
        assert!(before.0 <= between.0 + 1 && between.0 <= after.0 + 1);
    }

    #[test]
    fn time_is_plausible_and_never_steps_back() {
        assert!(now().0 > 1_700_000_000_000);
        let readings: Vec<u64> = (0..1000).map(|_| monotonic_nanos()).collect();
        assert!(readings.is_sorted());
    }

    #[test]
    fn both_ways_to_measure_a_lease_are_one_clock() {
        let (before, millis, after) = (monotonic_nanos(), boot_millis(), monotonic_nanos());
        let between = nanos_at_boot_millis(millis);
        assert!(between <= after && before < between + 1_000_000, "{before} {between} {after}");
        assert_eq!(nanos_at_boot_millis(u64::MAX), u64::MAX - *super::START);
    }

    #[test]
    fn the_cpu_time_of_a_thread_is_found_by_its_id() {
        // SAFETY: this only asks for an ID.
        let thread = unsafe { libc::gettid() };
        let (before, by_id) = (super::thread_nanos(), super::nanos_of_thread(thread));
        assert!((before..=super::thread_nanos()).contains(&by_id.expect("the thread exists")));
    }

    #[test]
    fn chance_differs_between_draws_and_threads() {
        let here: Vec<u64> = (0..100).map(|_| random_u64()).collect();
        let draw = || (0..100).map(|_| random_u64()).collect::<Vec<_>>();
        let there = std::thread::spawn(draw).join().expect("the thread ends");
        let mut all = [here, there].concat();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 200);
    }
}
