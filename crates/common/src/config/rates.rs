//! Part of section `guard`: rate limits.

use std::time::Duration;

/// The rate limit of addresses, and what happens to commands over any rate limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rates {
    /// Most commands per second from one address; 0: no limit.
    pub rate_per_address: usize,
    /// Longest delay of a command before it is refused.
    pub wait: Duration,
}

impl Default for Rates {
    fn default() -> Rates {
        Rates { rate_per_address: 0, wait: Duration::from_secs(1) }
    }
}
