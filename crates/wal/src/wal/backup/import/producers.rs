//! Finds the idempotent producers in the payload of a stream, and whether a node can keep them.

use crabcache_engine::limits::RESTORE_MEMORY_MAX;
use crabcache_protocol::limits::PRODUCER_ID_BYTES_MAX;
use rdb::{Idempotence, Part};

/// The producers and settings in the payload of a stream, unless there are none to lose.
pub fn idempotence_of(payload: &[u8]) -> Option<Idempotence> {
    if !rdb::may_have_producers(payload) {
        return None;
    }
    let mut found = None;
    rdb::load_parts(payload, RESTORE_MEMORY_MAX, &mut |part| {
        if let Part::StreamEnd(stream) = part {
            found = Some(stream.idempotence);
        }
        Ok(())
    })
    .ok()?;
    found.filter(|it| !it.producers.is_empty() || !it.has_default_settings())
}

/// Whether a producer's ID is too long for a node, which drops that producer.
pub fn has_long_producer_id(state: &Idempotence) -> bool {
    state.producers.iter().any(|producer| producer.name.len() > PRODUCER_ID_BYTES_MAX)
}

/// Whether a node that loads this payload drops a producer that is still needed.
pub fn loses_producers(payload: &[u8], now_ms: u64) -> bool {
    idempotence_of(payload).is_some_and(|it| has_long_producer_id(&it) && it.is_needed(now_ms))
}
