//! Adjusts the number of active workers to the load.

use crate::limits::LOAD_REST_ROUNDS;
use crate::server::Server;
use crate::worker::{DemandMeter, Elastic, Shared};
use crabcache_common::clock;
use crabcache_common::config::Config;

/// What tells how busy the workers are, if their number is to follow that. Also tells the
/// server which thread is the first worker.
pub(super) fn meter(
    config: &Config,
    server: &Server,
    mut numbers: Vec<(usize, libc::pid_t)>,
) -> Option<DemandMeter> {
    numbers.sort_unstable();
    if let Some((_, thread)) = numbers.first() {
        server.set_first_worker(*thread);
    }
    let numbers = numbers.into_iter().map(|(_, number)| number).collect();
    config.server.elastic.then(|| DemandMeter::new(numbers))
}

/// Lets more or fewer workers serve, as the load asks for; all, where the kernel does not tell.
pub(super) fn weigh(shared: &Shared, meter: &mut DemandMeter, elastic: &mut Elastic) {
    let (active, workers) = (shared.load.active(), shared.load.workers());
    // The kernel takes more time to answer than a node at rest needs for everything else.
    let rounds = shared.lanes().map_or(0, |lanes| lanes.rounds(0));
    let batches = shared.metrics.worker(0).batches.get() + rounds / LOAD_REST_ROUNDS;
    if active == 1 && meter.is_at_rest(batches) {
        return;
    }
    let demand = meter.look(clock::monotonic_nanos(), active);
    let next = match demand {
        Some(demand) => elastic.decide(demand, active, workers),
        None if meter.is_blind() => workers,
        None => active,
    };
    if next != active && shared.follow_load(next) {
        tracing::debug!(active = next, ?demand, "the number of active workers changed");
    }
}
