//! Prefetches the memory that the commands of a batch will need.

use crate::dispatch::Plan;
use crabcache_engine::engine::{self, Engine, Prefetcher};
use crabcache_protocol::command::KeyOp;
use crabcache_protocol::command::types::{HashOp, SetsOp, SortedOp, TypedOp};
use crabcache_protocol::limits::BATCH_COMMANDS_MAX;
use smallvec::SmallVec;

/// Smallest batch for which prefetching is worthwhile.
const BATCH_MIN: usize = 3;

/// Prefetches at once for all plans that have a single key.
pub(crate) fn batch(engine: &Engine, plans: &[Plan<'_>]) {
    let mut prefetcher = Prefetcher::new(engine);
    start(engine, plans, &mut prefetcher);
    prefetcher.finish();
}

/// Like [`batch`], for a caller that advances the prefetcher as it executes the plans.
#[inline(always)]
pub(crate) fn start(engine: &Engine, plans: &[Plan<'_>], prefetcher: &mut Prefetcher<'_>) {
    if plans.len() >= BATCH_MIN {
        keys(engine, plans, prefetcher);
    }
}

fn keys(engine: &Engine, plans: &[Plan<'_>], prefetcher: &mut Prefetcher<'_>) {
    let mut typed = 0;
    for plan in plans {
        let Plan::Key { key, op, .. } = plan else { continue };
        let written = match op {
            KeyOp::Set(set) => key.bytes.len() + set.value.bytes().len(),
            _ => 0,
        };
        typed += usize::from(matches!(op, KeyOp::Typed(_)));
        prefetcher.add(key, written);
    }
    prefetcher.start();
    if typed >= BATCH_MIN {
        elements(engine, plans);
    }
}

/// Prefetches the fields and members that consecutive commands on one collection search for.
#[inline(never)]
fn elements(engine: &Engine, plans: &[Plan<'_>]) {
    let hash = |plan: &Plan<'_>| match plan {
        Plan::Key { key, .. } => Some(key.hash),
        _ => None,
    };
    for run in plans.chunk_by(|a, b| hash(a) == hash(b)).filter(|run| run.len() >= BATCH_MIN) {
        let Plan::Key { shard, key, .. } = &run[0] else { continue };
        let mut names = SmallVec::<&[u8], BATCH_COMMANDS_MAX>::new();
        names.extend(run.iter().filter_map(first_element));
        if names.len() >= BATCH_MIN
            && let Some(shard) = engine.peek(*shard)
        {
            shard.prefetch_elements(key, &names);
        }
    }
}

/// The first field or member that a common command searches for.
fn first_element<'a>(plan: &Plan<'a>) -> Option<&'a [u8]> {
    let Plan::Key { op: KeyOp::Typed(op), .. } = plan else { return None };
    match *op {
        TypedOp::Hash(HashOp::Get(name) | HashOp::Exists(name) | HashOp::IncrBy(name, _))
        | TypedOp::Set(SetsOp::IsMember(name))
        | TypedOp::Sorted(SortedOp::Score(name) | SortedOp::IncrBy(_, name)) => Some(name),
        TypedOp::Hash(HashOp::Set { pairs: names, .. } | HashOp::Delete(names))
        | TypedOp::Set(SetsOp::Add(names) | SetsOp::Remove(names))
        | TypedOp::Sorted(SortedOp::Remove(names)) => names.iter().next(),
        TypedOp::Sorted(SortedOp::Add { pairs, .. }) => pairs.iter().nth(1),
        _ => None,
    }
}

/// Prefetches the first key of each script among the plans.
pub(crate) fn scripts(engine: &Engine, plans: &[Plan<'_>]) {
    if plans.len() < BATCH_MIN {
        return;
    }
    let mut prefetcher = Prefetcher::new(engine);
    for plan in plans.iter().filter(|plan| plan.is_script()) {
        if let Plan::Session { args, .. } = plan
            && args.len() > 3
        {
            prefetcher.add(&engine.key(args.get(3)), 0);
        }
    }
    prefetcher.start();
    prefetcher.finish();
}

/// Prefetches the cache lines of a value that will be used soon.
#[inline]
pub(crate) fn value<T>(value: &T) {
    let at = (&raw const *value).cast::<u8>();
    for offset in (0..size_of::<T>()).step_by(64) {
        engine::prefetch(at.wrapping_add(offset));
    }
}
