//! Builds Prometheus metric families from plain numbers. Does not know what they measure.

use crabcache_common::metrics::Distribution;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

/// Upper bounds of the latency buckets, in nanoseconds and in seconds.
const LATENCY_BOUNDS: [(u64, f64); 25] = [
    (100, 1e-7),
    (250, 2.5e-7),
    (500, 5e-7),
    (1_000, 1e-6),
    (2_500, 2.5e-6),
    (5_000, 5e-6),
    (10_000, 1e-5),
    (25_000, 2.5e-5),
    (50_000, 5e-5),
    (100_000, 1e-4),
    (250_000, 2.5e-4),
    (500_000, 5e-4),
    (1_000_000, 1e-3),
    (2_500_000, 2.5e-3),
    (5_000_000, 5e-3),
    (10_000_000, 1e-2),
    (25_000_000, 2.5e-2),
    (50_000_000, 5e-2),
    (100_000_000, 0.1),
    (250_000_000, 0.25),
    (500_000_000, 0.5),
    (1_000_000_000, 1.0),
    (2_500_000_000, 2.5),
    (5_000_000_000, 5.0),
    (10_000_000_000, 10.0),
];

/// Label names and values of a metric.
pub(super) type Labels<'a> = &'a [(&'a str, &'a str)];

/// Metric families under construction.
#[derive(Default)]
pub(super) struct Families(Vec<MetricFamily>);

impl Families {
    /// Returns all families.
    pub(super) fn into_vec(self) -> Vec<MetricFamily> {
        self.0
    }

    /// Adds a number, to the family with this name if there is one.
    pub(super) fn add(
        &mut self,
        name: &str,
        help: &str,
        is_counter: bool,
        labels: Labels<'_>,
        value: f64,
    ) {
        let kind = if is_counter { MetricType::COUNTER } else { MetricType::GAUGE };
        let mut family = match self.0.iter().position(|family| family.name() == name) {
            Some(at) => Family(&mut self.0[at]),
            None => self.begin(name, help, kind),
        };
        if is_counter { family.count(labels, value) } else { family.gauge(labels, value) }
    }

    /// Begins a family.
    pub(super) fn begin(&mut self, name: &str, help: &str, kind: MetricType) -> Family<'_> {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        let at = self.0.len();
        self.0.push(family);
        Family(&mut self.0[at])
    }
}

/// One family.
pub(super) struct Family<'a>(&'a mut MetricFamily);

impl Family<'_> {
    /// Adds a counter value.
    pub(super) fn count(&mut self, labels: Labels<'_>, value: f64) {
        let mut counter = Counter::default();
        counter.set_value(value);
        self.metric(labels).set_counter(counter);
    }

    fn gauge(&mut self, labels: Labels<'_>, value: f64) {
        let mut gauge = Gauge::default();
        gauge.set_value(value);
        self.metric(labels).set_gauge(gauge);
    }

    /// Adds a latency histogram, in seconds.
    pub(super) fn latency(&mut self, labels: Labels<'_>, latency: &Distribution) {
        let bucket = |(nanos, seconds): &(u64, f64)| {
            let mut bucket = Bucket::default();
            bucket.set_cumulative_count(latency.count_to(*nanos));
            bucket.set_upper_bound(*seconds);
            bucket
        };
        let mut histogram = Histogram::default();
        histogram.set_bucket(LATENCY_BOUNDS.iter().map(bucket).collect());
        histogram.set_sample_count(latency.count());
        histogram.set_sample_sum(latency.sum() as f64 / 1e9);
        self.metric(labels).set_histogram(histogram);
    }

    fn metric(&mut self, labels: Labels<'_>) -> &mut Metric {
        let pair = |(name, value): &(&str, &str)| {
            let mut pair = LabelPair::default();
            pair.set_name((*name).to_owned());
            pair.set_value((*value).to_owned());
            pair
        };
        let metrics = self.0.mut_metric();
        let at = metrics.len();
        metrics.push(Metric::from_label(labels.iter().map(pair).collect()));
        &mut metrics[at]
    }
}
