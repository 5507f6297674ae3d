//! Which seeds a test runs.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use testkit::{number, scaled};

/// The seeds that the environment asks for, or else this many in a run at full length.
pub(crate) fn seeds(count: u64) -> Range<u64> {
    let first = number("CRABCACHE_SEED").unwrap_or(0);
    let default = if is_traced() { 1 } else { scaled(count).max(2) };
    first..first + number("CRABCACHE_SEEDS").unwrap_or(default)
}

/// Whether a single seed is repeated, which prints what happens.
pub(crate) fn is_traced() -> bool {
    number("CRABCACHE_SEED").is_some() && number("CRABCACHE_SEEDS").is_none()
}

/// Runs all seeds, and then names those that have failed.
pub(crate) fn run_seeds(seeds: impl Iterator<Item = u64>, mut run: impl FnMut(u64)) {
    let fails = |seed: &u64| catch_unwind(AssertUnwindSafe(|| run(*seed))).is_err();
    let failed: Vec<_> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "CRABCACHE_SEED repeats each of {failed:?}");
}
