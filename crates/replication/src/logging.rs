//! Logging macros with the target `crabcache::replication`, by which operators filter log lines.

macro_rules! log {
    ($level:ident, $($event:tt)+) => {
        tracing::event!(target: "crabcache::replication", tracing::Level::$level, $($event)+)
    };
}

pub(crate) use log;
