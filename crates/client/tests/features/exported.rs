//! What a recorder of the `metrics` crate receives.

use crabcache_client::{Cache, Client, hours, millis};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

#[derive(Default)]
struct Samples(Mutex<Vec<f64>>);

impl metrics::HistogramFn for Samples {
    fn record(&self, value: f64) {
        self.0.lock().push(value);
    }
}

#[derive(Default)]
struct Recorder {
    counters: Mutex<BTreeMap<String, Arc<AtomicU64>>>,
    histograms: Mutex<BTreeMap<String, Arc<Samples>>>,
}

fn series(key: &Key) -> String {
    key.labels().fold(key.name().into(), |text, it| format!("{text} {}={}", it.key(), it.value()))
}

impl metrics::Recorder for Recorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        self.counters.lock().entry(series(key)).or_default().clone().into()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.histograms.lock().entry(series(key)).or_default().clone().into()
    }
}

#[tokio::test]
async fn statistics_and_latencies_are_exported() {
    let recorder = Recorder::default();
    let build = || Client::in_memory().cache("c").ttl(hours(999)).near_cache(9).build();
    let cache: Cache<u8, u8> = metrics::with_local_recorder(&recorder, build);
    for _ in 0..5 {
        let load = async || {
            tokio::time::sleep(millis(5)).await;
            std::io::Result::Ok(1)
        };
        cache.get_or_set(&1, load).await.unwrap();
    }
    cache.set(&1, 2).await;
    cache.remove(&1).await.unwrap();
    let counts = ["misses", "remote_hits", "near_hits", "sets", "removals", "errors"].map(|name| {
        recorder.counters.lock()[&format!("crabcache_client_{name}_total cache=c")].load(SeqCst)
    });
    assert_eq!(counts, [1, 1, 3, 2, 1, 0]);
    let samples = ["get", "set", "remove", "load"].map(|operation| {
        let name = "crabcache_client_operation_duration_seconds cache=c operation=";
        recorder.histograms.lock()[&format!("{name}{operation}")].0.lock().clone()
    });
    assert!(samples[3][0] >= 0.005);
    assert_eq!(samples.map(|it| it.len()), [2, 2, 1, 1]);
}
