//! Spares a connection WAIT's `UNCERTAIN` for a failover that happened before it wrote.
//!
//! A connection records only the time of its first unconfirmed write. If that time stayed as it
//! is, a later write to a group that has failed over would count as one before the failover.

use super::Shared;
use super::clients::Client;
use crabcache_common::clock;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The connections whose unconfirmed writes no failover has touched, each with the time of the
/// first of these writes.
#[derive(Debug)]
pub struct Survivors(Vec<(Arc<Client>, u64)>);

impl Survivors {
    /// Call this after a failover was recorded, and before the new primaries serve any command.
    pub fn find(shared: &Shared) -> Survivors {
        let survivor = |client: Arc<Client>| {
            let since = client.wrote_nanos.load(Ordering::Relaxed);
            let is_lost = shared.copies()?.took(&client.written_groups()?, since);
            (since != 0 && !is_lost).then_some((client, since))
        };
        Survivors(shared.clients.all().into_iter().filter_map(survivor).collect())
    }

    /// Makes only later failovers count for their writes.
    pub fn clear(self) {
        let (now, order) = (clock::monotonic_nanos() + 1, Ordering::Relaxed);
        for (client, since) in self.0 {
            // This fails if a WAIT has confirmed the writes meanwhile.
            let _ = client.wrote_nanos.compare_exchange(since, now, order, order);
        }
    }
}
