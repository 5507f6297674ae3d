//! XTRIM, and the trimming of XADD.

use super::{Failure, Outcome, look};
use crate::engine::Working;
use crate::engine::execute::Target;
use crate::limits::commands::TRIMMED_ENTRY_BYTES;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::streams::{References, TrimOp};
use values::stream::{Id, Keep, Stream};
use values::{Edits, Kind};

/// Most blocks that an approximate trimming removes, unless LIMIT says otherwise.
const TRIM_BLOCKS_MAX: u64 = 100;

pub(super) fn trim(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let (op, references) = TrimOp::parse(args)?;
    let _working = reserve(at, &op, references)?;
    out.integer(trim_to(at, &op, references)? as i64);
    Ok(())
}

/// Reserves what [`trim_to`] needs for entries that it removes singly, because of pending ones.
pub(super) fn reserve(
    at: &Target<'_>,
    op: &TrimOp,
    references: References,
) -> Result<Option<Working>, Failure> {
    if matches!(references, References::Keep) {
        return Ok(None);
    }
    let Some(stream) = look(at)? else { return Ok(None) };
    let most = limit(at, op).filter(|limit| *limit > 0).unwrap_or(u64::MAX);
    let excess = stream.excess(op.keep, None).min(most) as usize;
    let mut pending = stream.groups().map(|(_, group)| group.pending_len());
    let entries = match references {
        References::Acknowledged => usize::from(pending.any(|len| len > 0)) * excess,
        References::Delete | References::Keep => pending.map(|len| len.min(excess)).sum(),
    };
    Ok(at.reserve(entries * TRIMMED_ENTRY_BYTES)?)
}

/// The most entries that an approximate trimming removes; 0 for any number.
fn limit(at: &Target<'_>, op: &TrimOp) -> Option<u64> {
    let limit = op.limit.unwrap_or(TRIM_BLOCKS_MAX * at.store.stream_block_entries as u64);
    op.is_approximate.then_some(limit)
}

/// Trims the stream, if there is one, and returns how many entries were removed.
pub(super) fn trim_to(
    at: &mut Target<'_>,
    op: &TrimOp,
    references: References,
) -> Result<u64, Failure> {
    let limit = limit(at, op);
    let Some(stream) = look(at)? else { return Ok(0) };
    // DELREF and ACKED look at single entries, so `~` only limits their number.
    let most = limit.filter(|limit| *limit > 0).unwrap_or(u64::MAX);
    let mut edits = Edits::new();
    let removed = match references {
        References::Keep => remove_oldest(stream, stream.excess(op.keep, limit), &mut edits),
        References::Delete => {
            let count = stream.excess(op.keep, None).min(most);
            acknowledge_oldest(stream, count, &mut edits);
            remove_oldest(stream, count, &mut edits)
        }
        References::Acknowledged => remove_acknowledged(stream, op.keep, most, &mut edits),
    };
    if removed > 0 {
        at.named(&["xtrim"], |at| at.change_anyway(Kind::Stream, &edits))?;
    }
    Ok(removed)
}

fn remove_oldest(stream: &Stream, count: u64, edits: &mut Edits) -> u64 {
    if count > 0 {
        edits.trim(stream.len() - count);
    }
    count
}

/// Removes the oldest entries from the pending entries of all groups.
fn acknowledge_oldest(stream: &Stream, count: u64, edits: &mut Edits) {
    let mut oldest = stream.range(Id::MIN, Id::MAX).take(count as usize).map(|entry| entry.id);
    let Some(first) = oldest.next() else { return };
    let last = oldest.last().unwrap_or(first);
    for (name, group) in stream.groups() {
        let pending = group.pending_from(first).map(|(delivery, _)| delivery.id);
        let trimmed = pending.take_while(|id| *id <= last).filter(|id| stream.get(*id).is_some());
        let ids: Vec<Id> = trimmed.collect();
        if !ids.is_empty() {
            edits.acknowledge(name, &ids);
        }
    }
}

/// Removes at most `most` of the oldest entries that all groups have read and acknowledged, until
/// only those to `keep` are left. Returns their number.
fn remove_acknowledged(stream: &Stream, keep: Keep, most: u64, edits: &mut Edits) -> u64 {
    let groups: Vec<_> = stream.groups().map(|(_, group)| group).collect();
    let read_by_all = groups.iter().map(|group| group.last()).min().unwrap_or(Id::MAX);
    let (excess, end) = match keep {
        Keep::Newest(count) => (stream.len().saturating_sub(count), None),
        Keep::From(id) => (u64::MAX, Some(id)),
    };
    let candidates = stream.range(Id::MIN, read_by_all).map(|entry| entry.id);
    let candidates = candidates.take_while(|id| end.is_none_or(|end| *id < end)).zip(0..);
    let acknowledged =
        candidates.filter(|(id, _)| groups.iter().all(|group| group.pending(*id).is_none()));
    // Entries before the first one that stays are trimmed at once; the others leave gaps.
    let (mut oldest, mut others) = (0, Vec::new());
    for (id, place) in acknowledged.take(usize::try_from(excess.min(most)).unwrap_or(usize::MAX)) {
        if place == oldest { oldest += 1 } else { others.push(id) }
    }
    remove_oldest(stream, oldest, edits);
    if !others.is_empty() {
        edits.delete_entries(&others);
        // Trimmed entries do not count as deleted.
        edits.counters(stream.counters());
    }
    oldest + others.len() as u64
}
