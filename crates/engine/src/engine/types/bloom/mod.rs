//! Commands on Bloom filters. Like a JSON document, a filter is a collection with one element,
//! which changes by replaced ranges. Replicas and recovery therefore never hash an item.

mod draft;
mod filter;

pub(in crate::engine) use filter::{Layer, from_rdb, to_rdb};

use super::{Done, Refusal};
use crate::engine::execute::Target;
use crate::limits::{BLOOM_PROBES_MAX, BLOOM_UNCHECKED_BYTES};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::bloom::{BloomOp, FilterOptions, PROPERTIES};
use draft::{Bounds, Change, Draft};
use filter::{ItemHash, Layers};
use smallvec::SmallVec;
use values::{Kind, View};

const NOT_FOUND: Refusal = Refusal::Other("ERR not found");
const EXISTS: Refusal = Refusal::Other("ERR item exists");
const DAMAGED: Refusal = Refusal::Other("ERR the Bloom filter is damaged");
const TOO_MANY_ITEMS: Refusal =
    Refusal::Other("ERR too many items for this Bloom filter in one command; send smaller batches");

/// The memory for the result of an item and for its reply, in buffers that are copied as they grow.
const RESULT_BYTES: usize = 12;

pub(super) fn execute(at: &mut Target<'_>, op: BloomOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    let _reply = match op {
        BloomOp::Add { items, is_array: true, .. } | BloomOp::Exists { items, is_array: true } => {
            at.reserve(items.len() * RESULT_BYTES)?
        }
        _ => None,
    };
    match op {
        BloomOp::Reserve(_) if !at.look(Kind::Bloom)?.is_empty() => return Err(EXISTS),
        BloomOp::Reserve(options) => {
            edit(at, Some(options), 0, |_| Ok(()))?;
            out.simple("OK");
        }
        BloomOp::Add { items, options, creates, is_array } => {
            let Added { are_new, error } =
                edit(at, creates.then_some(options), items.len(), |draft| add(draft, items))?;
            if is_array {
                out.array(are_new.len() + usize::from(error.is_some()));
            }
            are_new.into_iter().for_each(|is_new| out.boolean(is_new));
            error.into_iter().for_each(|text| out.error(text));
        }
        BloomOp::Exists { items, is_array } => {
            // As in RedisBloom, a key of another type contains nothing.
            let (bytes, layers) = open(at.read(Kind::Bloom).unwrap_or(View::empty(Kind::Bloom)))?;
            check_work(items.len(), &layers, 0)?;
            if is_array {
                out.array(items.len());
            }
            for item in items.iter() {
                out.boolean(filter::contains(&layers, ItemHash::of(item), |at| bytes[at]));
            }
        }
        BloomOp::Count => out.integer(count(&open(at.read(Kind::Bloom)?)?.1) as i64),
        BloomOp::Info(property) => info(&open(at.read(Kind::Bloom)?)?.1, property, out)?,
    }
    Ok(())
}

/// The last layer of a stored value, if that is a filter.
pub(in crate::engine) fn last_layer(view: View<'_>) -> Option<Layer> {
    if view.kind() == Kind::Bloom { open(view).ok()?.1.pop() } else { None }
}

/// The bytes and layers of a filter. Both are empty if the key is missing.
fn open(view: View<'_>) -> Result<(&[u8], Layers), Refusal> {
    let bytes = view.get(0).unwrap_or_default();
    Ok((bytes, filter::layers(bytes).ok_or(DAMAGED)?))
}

/// Refuses a command that could hold the shard's lock for too long. `new_hashes` is an upper bound
/// for the hash functions of the layers that it may add.
fn check_work(items: usize, layers: &[Layer], new_hashes: u64) -> Done {
    let hashes = layers.iter().map(|layer| layer.hashes).sum::<u64>() + new_hashes;
    if hashes.saturating_mul(items as u64) > BLOOM_PROBES_MAX {
        Err(TOO_MANY_ITEMS)
    } else {
        Ok(())
    }
}

/// Stores the result of `change`, which adds up to `items` items. A missing filter is created if
/// there are options for it.
fn edit<T>(
    at: &mut Target<'_>,
    options: Option<FilterOptions>,
    items: usize,
    change: impl FnOnce(&mut Draft<'_>) -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let mut bounds = Bounds {
        value_bytes: at.store.value_bytes_max(),
        memory_bytes: usize::MAX,
        total_bytes: usize::MAX,
    };
    let (mut stored, layers) = open(at.look(Kind::Bloom)?)?;
    let last = match (layers.last(), options) {
        (Some(last), _) => *last,
        (None, None) => return Err(NOT_FOUND),
        (None, Some(options)) => {
            Layer::first(options, bounds.value_bytes).map_err(Refusal::Other)?
        }
    };
    let largest = last.after(items, bounds.value_bytes);
    check_work(items, &layers, (largest.index + 1 - layers.len()) as u64 * largest.hashes)?;
    if largest.end() > stored.len().max(BLOOM_UNCHECKED_BYTES) {
        // Only hashing the items shows whether the filter grows, so this is no refusal yet.
        if !at.store.is_repayable(largest.end() as u64) {
            bounds.memory_bytes = (at.store.memory_max() as usize).max(BLOOM_UNCHECKED_BYTES);
        }
        bounds.total_bytes = at.store.buffer_bytes_max();
        stored = at.look(Kind::Bloom)?.get(0).unwrap_or_default();
    }
    let mut draft = Draft::new((stored, layers), items, bounds, at.working(0)?)?;
    if stored.is_empty() {
        draft.push(last)?;
    }
    let result = change(&mut draft)?;
    match draft.finish()? {
        Change::Whole(filter) => {
            let deadline = at.peek().and_then(|item| item.deadline);
            at.store.put_collection(at.key, filter, deadline, at.now)?;
        }
        Change::Part(_working, edits) => at.change(Kind::Bloom, &edits)?,
    }
    Ok(result)
}

/// The results for the items of a command, up to the first one for which the filter cannot grow.
struct Added {
    are_new: SmallVec<bool, 16>,
    error: Option<&'static str>,
}

/// Adds items until the filter is full. Only a lack of memory fails the whole command.
fn add(draft: &mut Draft<'_>, items: Args<'_>) -> Result<Added, Refusal> {
    let mut are_new = SmallVec::new();
    for item in items.iter() {
        match draft.add(item) {
            Err(Refusal::Other(text)) => return Ok(Added { are_new, error: Some(text) }),
            is_new => are_new.push(is_new?),
        }
    }
    Ok(Added { are_new, error: None })
}

fn count(layers: &[Layer]) -> u64 {
    layers.iter().map(|layer| layer.items).sum()
}

fn info(layers: &[Layer], only: Option<usize>, out: &mut dyn ReplyWriter) -> Done {
    let last = layers.last().ok_or(NOT_FOUND)?;
    let values: [Option<u64>; PROPERTIES.len()] = [
        Some(layers.iter().map(|layer| layer.capacity).sum()),
        Some(last.end() as u64),
        Some(layers.len() as u64),
        Some(count(layers)),
        Some(last.expansion).filter(|expansion| *expansion > 0),
    ];
    let selected = only.map_or(0..values.len(), |index| index..index + 1);
    let has_names = only.is_none() || out.is_resp3();
    match has_names {
        true => out.map(selected.len()),
        false => out.array(1),
    }
    for index in selected {
        if has_names {
            out.simple(PROPERTIES[index].1);
        }
        match values[index] {
            Some(value) => out.integer(value as i64),
            None => out.null(),
        }
    }
    Ok(())
}
