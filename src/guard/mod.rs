//! Protects a node from its clients: address lists, connection and rate limits, and the PROXY
//! protocol. Decides and counts, but knows no socket.

mod addresses;
mod bucket;
mod log_limiter;
pub mod proxy;
mod throttle;

pub use addresses::{AddressPermit, AddressRefusal, AddressRules, Addresses, address_group};
pub use bucket::{Bucket, Buckets, Subject};
pub(crate) use log_limiter::LogLimiter;
pub use throttle::{Shortage, Throttle, Verdict};

use crabcache_common::{clock, config};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The settings of section `guard` in force, and the state that they need.
#[derive(Debug, Default)]
pub struct Guard {
    /// Who may connect, and how often.
    pub addresses: Arc<Addresses>,
    /// The token buckets of users and addresses.
    pub buckets: Buckets,
    failed_handshakes: AtomicU64,
    log_limiter: Mutex<LogLimiter>,
}

impl Guard {
    /// Creates a guard with these settings.
    pub fn new(settings: &config::Guard) -> Guard {
        let guard = Guard::default();
        guard.configure(settings);
        guard
    }

    /// Applies changed settings.
    pub fn configure(&self, settings: &config::Guard) {
        self.addresses.configure(settings);
    }

    /// Counts and logs a connection that is closed because of its address.
    pub fn report_refusal(&self, refusal: &AddressRefusal) {
        self.addresses.count(refusal);
        if let Some(more) = self.may_log() {
            tracing::warn!(more, "refused a connection: {refusal}");
        }
    }

    /// Counts and logs a connection whose PROXY header or TLS handshake has failed.
    pub fn report_handshake(&self, peer: std::net::SocketAddr, reason: &str) {
        self.failed_handshakes.fetch_add(1, Ordering::Relaxed);
        if let Some(more) = self.may_log() {
            tracing::warn!(%peer, more, "closing a connection: {reason}");
        }
    }

    /// Number of connections whose PROXY header or TLS handshake has failed.
    pub fn failed_handshakes(&self) -> u64 {
        self.failed_handshakes.load(Ordering::Relaxed)
    }

    fn may_log(&self) -> Option<u64> {
        self.log_limiter.lock().pass(clock::monotonic_nanos())
    }
}
