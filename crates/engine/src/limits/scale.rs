//! Limits of load balancing and of large clusters.

/// Items from which a group's memory is estimated.
pub const LOAD_SAMPLE_ITEMS: usize = 64;
/// Most reads of one key that count per report of a replica. The frequency sketch saturates there.
pub const REPORTED_READS_MAX: u8 = 15;
