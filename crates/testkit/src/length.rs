//! The length and the seed of tests.

use crate::process::test_name;
use crate::variable;
use std::cell::Cell;

/// The share of the full length that runs unless `CRABCACHE_TEST_PERCENT` is set.
const DEFAULT_PERCENT: u64 = 10;

/// How many seeds, cases or steps a test runs if it runs `full` of them in the gate:
/// `CRABCACHE_TEST_PERCENT` percent of that number, a tenth by default, and at least one.
///
/// # Panics
/// If the variable is not a whole number, or the result does not fit into `T`.
pub fn scaled<T: TryFrom<u64> + TryInto<u64>>(full: T) -> T {
    let percent = number("CRABCACHE_TEST_PERCENT").unwrap_or(DEFAULT_PERCENT);
    let product = full.try_into().ok().and_then(|full| full.checked_mul(percent));
    let count = product.and_then(|product| T::try_from(product.div_ceil(100).max(1)).ok());
    count.expect("CRABCACHE_TEST_PERCENT is too large")
}

/// The first of these cases, as many as [`scaled`] allows.
pub fn shortened<T>(cases: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut cases = Vec::from_iter(cases);
    cases.truncate(scaled(cases.len()));
    cases
}

/// The seed of random commands and of the placement in clusters: `CRABCACHE_SEED`, or 1.
pub fn seed() -> u64 {
    number("CRABCACHE_SEED").unwrap_or(1)
}

/// The variable with which a debug build creates a CA whose cluster has a repeatable placement. Its
/// value depends on [`seed`], on the test's name, and on how many clusters the test has prepared.
pub(crate) fn next_placement() -> (&'static str, String) {
    thread_local! {
        static CLUSTERS: Cell<u32> = const { Cell::new(0) };
    }
    let number = CLUSTERS.replace(CLUSTERS.get() + 1);
    eprintln!("the placement of this cluster follows from CRABCACHE_SEED={}", seed());
    ("CRABCACHE_TEST_PLACEMENT_SEED", format!("{} {} {number}", seed(), test_name()))
}

/// The number in an environment variable, such as `SEEDS`, if it is set.
///
/// # Panics
/// If the variable is not a whole number.
pub fn number(name: &str) -> Option<u64> {
    let text = variable(name)?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a whole number, not {text:?}")))
}
