//! Counts the requests of the REST API.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Requests by endpoint and HTTP status. Both come from fixed sets, which bounds the map.
#[derive(Debug, Default)]
pub struct RequestCounts(Mutex<BTreeMap<(&'static str, u16), u64>>);

impl RequestCounts {
    /// Adds to a count. Adding 0 makes it visible before its first request.
    pub fn add(&self, endpoint: &'static str, status: u16, count: u64) {
        *self.0.lock().entry((endpoint, status)).or_default() += count;
    }

    /// All counts.
    pub fn all(&self) -> BTreeMap<(&'static str, u16), u64> {
        self.0.lock().clone()
    }
}
