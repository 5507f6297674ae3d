//! Prefetches the keys of the records that a replica is about to apply.

use crate::command::effect::Effect;
use crate::engine::{Engine, Prefetcher};
use cluster::record::Record;
use std::collections::VecDeque;

/// Number of records whose keys are prefetched together.
const RECORDS_MAX: usize = 32;
/// Decoding a longer payload twice can cost more than its cache misses.
const PAYLOAD_BYTES_MAX: usize = 2048;

/// Yields the same records, each after the key of its first effect was prefetched.
pub(super) fn prefetched<'a>(
    engine: &Engine,
    mut records: impl Iterator<Item = Record<'a>>,
) -> impl Iterator<Item = Record<'a>> {
    let mut batch = VecDeque::with_capacity(RECORDS_MAX);
    let mut prefetcher = Prefetcher::new(engine);
    std::iter::from_fn(move || {
        if batch.is_empty() {
            batch.extend(records.by_ref().take(RECORDS_MAX));
            prefetcher = Prefetcher::new(engine);
            for Record { header, payload } in &batch {
                if let Some(name) = first_key(payload) {
                    prefetcher.add_in_group(header.group, name, payload.len());
                }
            }
            prefetcher.start();
        }
        prefetcher.advance();
        batch.pop_front()
    })
}

fn first_key(mut payload: &[u8]) -> Option<&[u8]> {
    if payload.len() > PAYLOAD_BYTES_MAX {
        return None;
    }
    Effect::decode(&mut payload).ok()?.key()
}
