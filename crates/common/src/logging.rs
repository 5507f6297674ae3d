//! Logging macros for the crates below the server, used like those of `tracing`.
//!
//! Operators filter log lines by target, such as `crabcache::wal::log`. These macros use that form
//! whichever crate contains the module.

#[doc(hidden)]
pub use tracing;

pub use crate::{log_debug as debug, log_error as error, log_info as info, log_warn as warn};

const PREFIX: &[u8] = b"crabcache";

/// Returns a module path without the name of its crate.
const fn below_crate(module: &str) -> &[u8] {
    let mut rest = module.as_bytes();
    while let [first, tail @ ..] = rest
        && *first != b':'
    {
        rest = tail;
    }
    rest
}

/// Returns the length of a module's log target.
pub const fn target_len(module: &str) -> usize {
    PREFIX.len() + below_crate(module).len()
}

/// Returns a module's log target. `LEN` must be its [`target_len`].
pub const fn target<const LEN: usize>(module: &str) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    let (prefix, rest) = bytes.split_at_mut(PREFIX.len());
    prefix.copy_from_slice(PREFIX);
    rest.copy_from_slice(below_crate(module));
    bytes
}

/// The log target of the calling module.
#[macro_export]
macro_rules! log_target {
    () => {{
        const BYTES: [u8; $crate::logging::target_len(module_path!())] =
            $crate::logging::target(module_path!());
        const TARGET: &str = match str::from_utf8(&BYTES) {
            Ok(target) => target,
            Err(_) => module_path!(),
        };
        TARGET
    }};
}

/// Logs an event at the level `debug`.
#[macro_export]
macro_rules! log_debug {
    ($($event:tt)+) => {
        $crate::logging::tracing::event!(
            target: $crate::log_target!(), $crate::logging::tracing::Level::DEBUG, $($event)+
        )
    };
}

/// Logs an event at the level `info`.
#[macro_export]
macro_rules! log_info {
    ($($event:tt)+) => {
        $crate::logging::tracing::event!(
            target: $crate::log_target!(), $crate::logging::tracing::Level::INFO, $($event)+
        )
    };
}

/// Logs an event at the level `warn`.
#[macro_export]
macro_rules! log_warn {
    ($($event:tt)+) => {
        $crate::logging::tracing::event!(
            target: $crate::log_target!(), $crate::logging::tracing::Level::WARN, $($event)+
        )
    };
}

/// Logs an event at the level `error`.
#[macro_export]
macro_rules! log_error {
    ($($event:tt)+) => {
        $crate::logging::tracing::event!(
            target: $crate::log_target!(), $crate::logging::tracing::Level::ERROR, $($event)+
        )
    };
}

#[cfg(test)]
mod tests {
    #[test]
    fn target_does_not_name_the_crate() {
        assert_eq!(log_target!(), "crabcache::logging::tests");
    }
}
