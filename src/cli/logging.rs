//! Writes log lines and panics to standard error, as text or JSON, and ends the process after a
//! panic.

use crabcache_common::clock;
use crabcache_common::config::{Format, Level, Log};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Debug;
use std::io::IsTerminal;
use tracing::Event;
use tracing::field::Field;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt, registry};

/// Starts logging to standard error. Call it at most once per process.
pub(super) fn start(log: &Log) {
    let lines = fmt::layer()
        .with_writer(std::io::stderr)
        // Its terminal or pipe may be gone: to complain there would be a panic.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal());
    let lines = match log.format {
        Format::Text => lines.map_event_format(TextFormat).boxed(),
        Format::Json => lines.json().flatten_event(true).boxed(),
    };
    let started = registry().with(lines.with_filter(filter(log.level))).try_init();
    if started.is_ok() {
        std::panic::set_hook(Box::new(|panic| {
            let backtrace = Backtrace::capture();
            match backtrace.status() {
                BacktraceStatus::Captured => tracing::error!(%backtrace, "{panic}"),
                _ => tracing::error!("{panic}"),
            }
            // No cache is better than a wrong one.
            std::process::abort();
        }));
    }
}

/// The usual text format, with a shortcut to the same line for audit entries. A client waits for
/// each of them, and they have no control characters, which the usual format is slow to search for.
struct TextFormat(fmt::format::Format);

impl FormatEvent<Registry, DefaultFields> for TextFormat {
    fn format_event(
        &self,
        context: &FmtContext<'_, Registry, DefaultFields>,
        mut line: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        if event.metadata().target() != "audit" || line.has_ansi_escapes() {
            return self.0.format_event(context, line, event);
        }
        line.write_str(&clock::rfc3339_micros(clock::now_micros()))?;
        let mut result = line.write_str("  INFO audit: ");
        event.record(&mut |_: &Field, entry: &dyn Debug| result = writeln!(line, "{entry:?}"));
        result
    }
}

/// What is logged at a level. Raft logs each of its steps from `debug` on: only its warnings are
/// of use. It also logs several errors for each message to a node that cannot be reached, and for
/// each attempt to write to a disk that fails; the control plane reports both once, which is enough
/// below `debug`.
fn filter(level: Level) -> Targets {
    let (own, quiet) = match level {
        Level::Error => (LevelFilter::ERROR, true),
        Level::Warn => (LevelFilter::WARN, true),
        Level::Info => (LevelFilter::INFO, true),
        Level::Debug => (LevelFilter::DEBUG, false),
        Level::Trace => (LevelFilter::TRACE, false),
    };
    let targets =
        Targets::new().with_default(own).with_target("openraft", own.min(LevelFilter::WARN));
    // The audit log has a setting of its own.
    let targets = targets.with_target("audit", LevelFilter::INFO);
    if !quiet {
        return targets;
    }
    targets
        .with_target("openraft::replication", LevelFilter::OFF)
        .with_target("openraft::raft::raft_inner", LevelFilter::OFF)
        .with_target("openraft::storage::callback", LevelFilter::OFF)
        // Its errors are failed changes of membership, which the control plane reports and retries.
        .with_target("openraft::raft::impl_raft_blocking_write", LevelFilter::OFF)
        // Its only warnings are about late replies, which every election has.
        .with_target("openraft::core::raft_core", LevelFilter::ERROR)
        .with_target("openraft::engine::handler::replication_handler", LevelFilter::ERROR)
}

#[cfg(test)]
mod tests {
    use super::{Layer, SubscriberExt, filter, fmt, registry};
    use crabcache_common::config::Level;

    #[test]
    fn raft_tells_of_who_cannot_be_reached_only_where_that_is_wanted() {
        for (level, tells) in [(Level::Info, false), (Level::Debug, true)] {
            let subscriber = registry().with(fmt::layer().with_filter(filter(level)));
            tracing::subscriber::with_default(subscriber, || {
                let tells_of_one = tracing::enabled!(
                    target: "openraft::replication", tracing::Level::ERROR
                );
                assert_eq!(tells_of_one, tells, "{level:?}");
                let repeats_failed_changes = tracing::enabled!(
                    target: "openraft::raft::impl_raft_blocking_write", tracing::Level::ERROR
                );
                assert_eq!(repeats_failed_changes, tells, "{level:?}");
                assert!(tracing::enabled!(target: "openraft::core", tracing::Level::WARN));
                assert!(!tracing::enabled!(target: "openraft::core", tracing::Level::INFO));
                assert!(tracing::enabled!(target: "crabcache", tracing::Level::INFO));
            });
        }
    }
}
