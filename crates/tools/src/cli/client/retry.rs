//! `--retry-for`: repeats a command that runs unattended while its node is starting or unreachable.

use crate::limits::operators::RETRY_PAUSE_MS;
use backon::BlockingRetryable;
use clap::Args;
use crabcache_common::clock;
use crabcache_common::config::parse_duration;
use std::fmt::Display;
use std::time::Duration;

/// How long a command is repeated.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct RetryOptions {
    /// For this long, such as 10m, try again after a failed connection or a temporary error such as
    /// LOADING [default: fail at once].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(in crate::cli) retry_for: Option<Duration>,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a duration such as 30s or 10m")
}

impl RetryOptions {
    /// Calls `attempt` until it succeeds, fails for good, or the time is over. An attempt that has
    /// begun is not interrupted. Each new reason for a retry is printed.
    pub(in crate::cli) fn run<T, E: Display>(
        &self,
        is_temporary: impl Fn(&E) -> bool,
        attempt: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let (began_ms, mut printed) = (clock::boot_millis(), String::new());
        let passed = || Duration::from_millis(clock::boot_millis() - began_ms);
        let pauses = std::iter::repeat(Duration::from_millis(RETRY_PAUSE_MS))
            .take_while(|_| self.retry_for.is_some_and(|limit| passed() < limit));
        let report = |error: &E, _| {
            if std::mem::replace(&mut printed, error.to_string()) != printed {
                eprintln!("crabcache: retrying: {error}");
            }
        };
        attempt.retry(pauses).when(is_temporary).notify(report).call()
    }
}
