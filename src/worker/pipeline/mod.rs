//! The pipeline of a connection: decodes commands in batches, passes them to `dispatch`, and keeps
//! those that are queued, forwarded or have to wait.

pub(crate) mod batch;
pub(crate) mod blocked;
pub(crate) mod checked;
pub(crate) mod execute;
pub(crate) mod forwarded;
pub(crate) mod forwarded_script;
pub(crate) mod forwarded_wait;
pub(crate) mod long;
pub(crate) mod memcached;
pub(crate) mod monitored;
pub(crate) mod no_primary;
pub(crate) mod pause;
pub(crate) mod postponed;
pub(crate) mod prefetch;
pub(crate) mod request;
pub(crate) mod script;
pub(crate) mod script_hashes;
pub(crate) mod slow;
pub(crate) mod throttled;
pub(crate) mod tracked;
pub(crate) mod transaction;
mod wait_keys;
