//! XINFO.

use super::entries::{entry_bytes, write_entry, write_id};
use super::groups::no_group;
use super::{Outcome, get, look};
use crate::engine::execute::Target;
use crate::engine::repeats::{Repeats, TooManyRepeats};
use crate::engine::types::reply::reply_bytes;
use crate::limits::PRODUCERS_EXAMINED_MAX;
use crate::limits::commands::STREAM_INFO_BYTES;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::streams::full_count;
use values::stream::{Consumer, Entry, Group, Id, Idempotence, Stream};

pub(super) fn stream(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let (mut working, now) = (at.working(0)?, at.now.0);
    let stream = get(at)?.ok_or(errors::NO_SUCH_KEY)?;
    let full = full_count(args)?;
    let full = full.map(|count| if count == 0 { u64::MAX } else { count });
    if let Some(count) = full {
        check_consumer_names(stream, count, out)?;
        working.add(full_bytes(stream, count))?;
    }
    let idempotence = idempotence_fields(stream, now);
    out.map(if full.is_some() { 9 } else { 10 } + idempotence.iter().flatten().count());
    let counters = stream.counters();
    number("length", stream.len(), out);
    number("radix-tree-keys", stream.blocks_len() as u64, out);
    number("radix-tree-nodes", stream.blocks_len() as u64 + 1, out);
    out.bulk(b"last-generated-id");
    write_id(counters.last, out);
    out.bulk(b"max-deleted-entry-id");
    write_id(counters.deleted, out);
    number("entries-added", counters.added, out);
    out.bulk(b"recorded-first-entry-id");
    write_id(stream.first_id().unwrap_or(Id::MIN), out);
    match full {
        Some(count) => write_full(stream, count, out),
        None => {
            number("groups", stream.groups_len() as u64, out);
            out.bulk(b"first-entry");
            entry_or_null(stream, stream.range(Id::MIN, Id::MAX).next(), out);
            out.bulk(b"last-entry");
            entry_or_null(stream, stream.range_back(Id::MIN, Id::MAX).next(), out);
        }
    }
    // These come last, because some clients read the others by position.
    idempotence.into_iter().flatten().for_each(|(name, value)| number(name, value, out));
    Ok(())
}

/// `None` for a stream that does not use IDMP, because go-redis before 9.18 rejects these fields.
fn idempotence_fields(stream: &Stream, now: u64) -> Option<[(&'static str, u64); 6]> {
    let idempotence = stream.idempotence();
    let (producers, messages) =
        stream.producers().map_or((0, 0), |all| all.count(now, PRODUCERS_EXAMINED_MAX));
    (idempotence != Idempotence::default() || producers > 0).then_some([
        ("idmp-duration", idempotence.retention.seconds),
        ("idmp-maxsize", idempotence.retention.messages),
        ("pids-tracked", producers),
        ("iids-tracked", messages),
        ("iids-added", idempotence.added),
        ("iids-duplicates", idempotence.duplicates),
    ])
}

fn number(name: &str, value: u64, out: &mut dyn ReplyWriter) {
    out.bulk(name.as_bytes());
    out.integer(value as i64);
}

fn entry_or_null(stream: &Stream, entry: Option<Entry<'_>>, out: &mut dyn ReplyWriter) {
    match entry {
        Some(entry) => write_entry(stream, &entry, out),
        None => out.null(),
    }
}

/// Checks the reply of FULL, which has a consumer's name with each of its pending entries.
fn check_consumer_names(
    stream: &Stream,
    count: u64,
    out: &dyn ReplyWriter,
) -> Result<(), TooManyRepeats> {
    let max = usize::try_from(count).unwrap_or(usize::MAX);
    let len = stream.groups().map(|(_, group)| group.pending_len().min(max)).sum();
    let pending = stream.groups().flat_map(|(_, group)| group.pending_from(Id::MIN).take(max));
    Repeats::of_reply(out, len).check(pending.map(|(_, consumer)| consumer.name()))
}

/// The size of what [`write_full`] writes.
fn full_bytes(stream: &Stream, count: u64) -> usize {
    let max = usize::try_from(count).unwrap_or(usize::MAX);
    let entries = stream.range(Id::MIN, Id::MAX).take(max).map(|entry| entry_bytes(&entry));
    let groups = stream.groups().map(|(name, group)| {
        let pending = group.pending_from(Id::MIN).take(max).map(|(_, consumer)| consumer);
        let names = pending.chain(group.consumers()).map(Consumer::name);
        let of_consumers = group.consumers().map(|consumer| (consumer.pending as usize).min(max));
        reply_bytes(names.chain([name]), STREAM_INFO_BYTES / 2)
            + of_consumers.map(|len| len + 1).sum::<usize>() * STREAM_INFO_BYTES / 2
    });
    entries.chain(groups).sum()
}

/// The first entries, and all groups, each with its first pending entries.
fn write_full(stream: &Stream, count: u64, out: &mut dyn ReplyWriter) {
    let max = usize::try_from(count).unwrap_or(usize::MAX);
    out.bulk(b"entries");
    out.array(stream.len().min(count) as usize);
    stream.range(Id::MIN, Id::MAX).take(max).for_each(|entry| write_entry(stream, &entry, out));
    out.bulk(b"groups");
    out.array(stream.groups_len());
    for (name, group) in stream.groups() {
        out.map(7);
        out.bulk(b"name");
        out.bulk(name);
        write_progress(stream, group, out);
        number("pel-count", group.pending_len() as u64, out);
        out.bulk(b"pending");
        out.array(group.pending_len().min(max));
        for (delivery, consumer) in group.pending_from(Id::MIN).take(max) {
            out.array(4);
            write_id(delivery.id, out);
            out.bulk(consumer.name());
            out.integer(delivery.time as i64);
            out.integer(delivery.count as i64);
        }
        write_consumers(group, max, out);
    }
}

fn write_consumers(group: &Group, max: usize, out: &mut dyn ReplyWriter) {
    out.bulk(b"consumers");
    out.array(group.consumers_len());
    for consumer in group.consumers() {
        out.map(5);
        out.bulk(b"name");
        out.bulk(consumer.name());
        number("seen-time", consumer.seen, out);
        out.bulk(b"active-time");
        out.integer(consumer.active.map_or(-1, |active| active as i64));
        number("pel-count", consumer.pending, out);
        out.bulk(b"pending");
        out.array(usize::try_from(consumer.pending).unwrap_or(usize::MAX).min(max));
        for delivery in group.pending_of(consumer.name(), Id::MIN).take(max) {
            out.array(3);
            write_id(delivery.id, out);
            out.integer(delivery.time as i64);
            out.integer(delivery.count as i64);
        }
    }
}

/// How far a group has read.
fn write_progress(stream: &Stream, group: &Group, out: &mut dyn ReplyWriter) {
    out.bulk(b"last-delivered-id");
    write_id(group.last(), out);
    let read = group.read().map(|read| read as i64);
    for (name, value) in [("entries-read", read), ("lag", stream.lag(group))] {
        out.bulk(name.as_bytes());
        match value {
            Some(value) => out.integer(value),
            None => out.null(),
        }
    }
}

pub(super) fn groups(at: &mut Target<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let mut working = at.working(0)?;
    let stream = get(at)?.ok_or(errors::NO_SUCH_KEY)?;
    working.add(reply_bytes(stream.groups().map(|(name, _)| name), STREAM_INFO_BYTES))?;
    out.array(stream.groups_len());
    for (name, group) in stream.groups() {
        out.map(6);
        out.bulk(b"name");
        out.bulk(name);
        number("consumers", group.consumers_len() as u64, out);
        number("pending", group.pending_len() as u64, out);
        write_progress(stream, group, out);
    }
    Ok(())
}

pub(super) fn consumers(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let (name, now) = (args.get(3), at.now.0);
    get(at)?.ok_or(errors::NO_SUCH_KEY)?;
    let group = look(at)?.and_then(|stream| stream.group(name));
    let group = group.ok_or_else(|| no_group(at, name))?;
    let names = group.consumers().map(Consumer::name);
    let _working = at.reserve(reply_bytes(names, STREAM_INFO_BYTES / 2))?;
    out.array(group.consumers_len());
    for consumer in group.consumers() {
        out.map(4);
        out.bulk(b"name");
        out.bulk(consumer.name());
        number("pending", consumer.pending, out);
        number("idle", now.saturating_sub(consumer.seen), out);
        out.bulk(b"inactive");
        out.integer(consumer.active.map_or(-1, |active| now.saturating_sub(active) as i64));
    }
    Ok(())
}
