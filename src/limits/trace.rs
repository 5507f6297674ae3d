//! Bounds of tracing.

/// Most spans that wait to be exported. Further ones are dropped.
pub const QUEUE_SPANS_MAX: usize = 4096;
/// Most spans in one export.
pub const EXPORT_SPANS_MAX: usize = 512;
/// How long a span waits for others before it is exported.
pub const EXPORT_DELAY_MS: u64 = 200;
/// Longest time for one export.
pub const EXPORT_MS_MAX: u64 = 5000;
/// Most retries of an export that the collector has refused for now.
pub(crate) const RETRIES_MAX: u32 = 4;
/// The pause before the first retry, unless the collector names one. It doubles each time.
pub(crate) const RETRY_MS: u64 = 500;
/// Longest pause before a retry, whatever the collector names.
pub(crate) const RETRY_MS_MAX: u64 = 30_000;
/// How long a node that stops waits for its last spans to be exported.
pub const SHUTDOWN_MS_MAX: u64 = 1000;
/// Least time between two warnings about lost spans.
pub const WARNING_MS_MIN: u64 = 60_000;
