//! Latency histograms. Without the feature `metrics` they do nothing, and read no clock.

/// The histograms of one cache.
pub(crate) struct Latencies {
    /// Reads that the near cache has not served.
    pub(crate) get: Histogram,
    pub(crate) set: Histogram,
    pub(crate) remove: Histogram,
    pub(crate) load: Histogram,
}

impl Latencies {
    pub(crate) fn new(cache: &str) -> Latencies {
        let [get, set, remove, load] =
            ["get", "set", "remove", "load"].map(|operation| Histogram::new(cache, operation));
        Latencies { get, set, remove, load }
    }
}

#[cfg(feature = "metrics")]
pub(crate) struct Histogram(metrics::Histogram);

/// Records the time until it is dropped, so that calls which their caller gives up count too.
#[cfg(feature = "metrics")]
pub(crate) struct Timer<'a>(&'a metrics::Histogram, tokio::time::Instant);

#[cfg(feature = "metrics")]
impl Histogram {
    fn new(cache: &str, operation: &'static str) -> Histogram {
        const NAME: &str = "crabcache_client_operation_duration_seconds";
        metrics::describe_histogram!(NAME, "Duration of a cache's requests and loads.");
        Histogram(metrics::histogram!(NAME, "cache" => cache.to_owned(), "operation" => operation))
    }

    pub(crate) fn start(&self) -> Timer<'_> {
        Timer(&self.0, tokio::time::Instant::now())
    }
}

#[cfg(feature = "metrics")]
impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.0.record(self.1.elapsed());
    }
}

#[cfg(not(feature = "metrics"))]
pub(crate) struct Histogram;

#[cfg(not(feature = "metrics"))]
pub(crate) struct Timer;

#[cfg(not(feature = "metrics"))]
impl Histogram {
    fn new(_cache: &str, _operation: &str) -> Histogram {
        Histogram
    }

    #[inline]
    pub(crate) fn start(&self) -> Timer {
        Timer
    }
}
