//! Prefetches the keys of the records that a replica is about to apply.

use cluster::record::Record;
use crabcache_engine::engine::{Engine, Prefetcher};
use crabcache_protocol::command::effect::Effect;

/// Number of records whose keys are prefetched together.
const RECORDS_MAX: usize = 32;
/// Decoding a longer payload twice can cost more than its cache misses.
const PAYLOAD_BYTES_MAX: usize = 2048;

/// Yields the same records, each after the key of its first effect was prefetched.
pub(super) fn prefetched<'a, 'r>(
    engine: &Engine,
    records: &'a [Record<'r>],
) -> impl Iterator<Item = &'a Record<'r>> {
    let mut prefetcher = Prefetcher::new(engine);
    records.iter().enumerate().map(move |(index, record)| {
        // A single record has nothing to overlap with.
        if index % RECORDS_MAX == 0 && index + 1 < records.len() {
            prefetcher = Prefetcher::new(engine);
            for Record { header, payload } in records[index..].iter().take(RECORDS_MAX) {
                if let Some(name) = first_key(payload) {
                    prefetcher.add_in_group(header.group, name, payload.len());
                }
            }
            prefetcher.start();
        }
        prefetcher.advance();
        record
    })
}

fn first_key(mut payload: &[u8]) -> Option<&[u8]> {
    if payload.len() > PAYLOAD_BYTES_MAX {
        return None;
    }
    Effect::decode(&mut payload).ok()?.key()
}
