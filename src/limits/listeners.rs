//! Limits of listeners for clients, and of the Sentinel port.

/// Most memory for the subscriptions of one Sentinel listener. Further ones are refused.
pub const SENTINEL_SUBSCRIPTIONS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Longest time that SENTINEL waits for a primary to reply or be replaced. A failover takes
/// less than a second.
pub const SENTINEL_CONFIRM_MS_MAX: u64 = 1500;
/// Longest time until the Sentinel port notices that its node has a lease again.
pub const SENTINEL_LOOK_MS: u64 = 100;

/// Interval at which the role of a `replicated` listener is checked for its connections.
pub const ROLE_CHECK_MS: u64 = 100;
/// Time for which the connections of a former primary stay open, so that the writes under way get
/// their replies.
pub const DEMOTED_CLOSE_MS: u64 = 500;

/// Time between the last job that a leaving node delivers and the first connection that it closes.
pub const SHED_GRACE_MS: u64 = 250;
/// Longest wait for the connections of one stage of shedding to close.
pub const SHED_STAGE_MS_MAX: u64 = 500;
/// Time without input after which a connection is closed meanwhile. Its last replies are held back
/// for that long, which the system allows for up to 200 ms.
pub const SHED_IDLE_MS: u64 = 100;
/// Interval at which shedding looks for open connections.
pub const SHED_STEP_MS: u64 = 10;
/// Longest time until a node notices that it is being removed and stores nothing.
pub const SHED_LOOK_MS: u64 = 1000;
