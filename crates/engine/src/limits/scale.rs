//! Limits of load balancing and of large clusters.

/// Items from which a group's memory is estimated.
pub const LOAD_SAMPLE_ITEMS: usize = 64;
