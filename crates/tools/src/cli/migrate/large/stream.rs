//! Copies a stream in pieces, with its consumer groups.
//!
//! The groups go first, by RESTORE of a stream without entries: no other command sets a consumer's
//! times, or makes a deleted entry pending. The entries follow, then the stream's counters.

use super::LargeCopy;
use super::staging::Staging;
use crate::cli::client::{ClientError, Reply};
use crate::cli::migrate::budget::Window;
use crate::cli::migrate::outcome::{KeyError, Outcome};
use crate::cli::migrate::producers;
use crate::limits::operators::{MIGRATE_PENDING_RESTORED_MAX, MIGRATE_PIECE_ELEMENTS_MAX};
use crabcache_wal::wal::backup::idempotence_of;
use rdb::{Consumer, Group, Idempotence, Pending, Stream, StreamId, Value};
use std::collections::BTreeMap;

pub(super) fn copy(
    copy: &mut LargeCopy<'_>,
    length: u64,
    staging: &mut Staging,
) -> Result<(), KeyError> {
    let (mut groups, mut unfinished) = (Vec::new(), Vec::new());
    let mut room = MIGRATE_PENDING_RESTORED_MAX;
    for description in copy.source.require(&[b"XINFO", b"GROUPS", copy.key])?.into_array()? {
        let (group, rest) = read_group(copy, &description, room)?;
        room = room.saturating_sub(group.pending.len());
        unfinished.extend(rest.map(|start| (group.name.clone(), start)));
        groups.push(group);
    }
    let name = staging.name.clone();
    let idempotence = read_idempotence(copy)?;
    let payload = copy.writer.target.dump(&without_entries(groups, idempotence.clone()))?;
    staging.write(&mut copy.writer.target, &[vec![b"RESTORE", &name, b"0", &payload]])?;
    if idempotence != Idempotence::default() {
        let info = copy.writer.target.server.call(&[b"XINFO", b"STREAM", &name])?;
        producers::compare(&mut copy.writer.target, &info, &idempotence);
    }
    copy_entries(copy, length, staging)?;
    for (group, start) in unfinished {
        claim_pending(copy, &group, start, staging)?;
    }
    let info = copy.source.require(&[b"XINFO", b"STREAM", copy.key])?;
    let last = field(&info, "last-generated-id")?.into_text()?;
    // Redis 6 has neither of these.
    let [added, deleted] = ["entries-added", "max-deleted-entry-id"]
        .map(|name| info.field(name).and_then(|value| value.into_text().ok()));
    let mut words = vec![b"XSETID".as_slice(), &name, last.as_bytes()];
    words.extend(added.iter().flat_map(|added| [b"ENTRIESADDED", added.as_bytes()]));
    words.extend(deleted.iter().flat_map(|deleted| [b"MAXDELETEDID", deleted.as_bytes()]));
    staging.write(&mut copy.writer.target, &[words]).map(drop)
}

/// The IDMP settings and IDs. Only DUMP returns the IDs, so the source needs memory for that.
fn read_idempotence(copy: &mut LargeCopy<'_>) -> Result<Idempotence, KeyError> {
    let info = copy.source.require(&[b"XINFO", b"STREAM", copy.key])?;
    let number = |name| info.field(name).and_then(Reply::into_unsigned);
    if number("iids-tracked") > Some(0) {
        if copy.size <= copy.budget.dump_bytes
            && let Reply::Bulk(payload) = copy.source.call(&[b"DUMP", copy.key])?
            && let Some(idempotence) = idempotence_of(&payload)
        {
            copy.meter.add(payload.len());
            return Ok(idempotence);
        }
        copy.writer.target.has_lost_producers = true;
    }
    let default = Idempotence::default();
    Ok(Idempotence {
        seconds: number("idmp-duration").unwrap_or(default.seconds),
        messages_max: number("idmp-maxsize").unwrap_or(default.messages_max),
        added: number("iids-added").unwrap_or(0),
        ..default
    })
}

/// A stream that has only these groups and producers.
pub(super) fn without_entries(groups: Vec<Group>, idempotence: Idempotence) -> Value {
    // Redis refuses a group that has read more entries than were ever added.
    let entries_added = groups.iter().filter_map(|group| group.entries_read).max().unwrap_or(0);
    Value::Stream(Stream { groups, entries_added, idempotence, ..Stream::default() })
}

fn copy_entries(
    copy: &mut LargeCopy<'_>,
    length: u64,
    staging: &mut Staging,
) -> Result<(), KeyError> {
    let (mut window, name) = (Window::new(copy.budget, copy.size, length), staging.name.clone());
    let (mut next, mut copied) = (Some(StreamId::default()), 0);
    // The length bounds the copy of a stream that keeps growing.
    while let Some(start) = next.filter(|_| copied < length) {
        let (start, count) = (id_text(start), window.elements().to_string());
        let words = [b"XRANGE", copy.key, start.as_bytes(), b"+", b"COUNT", count.as_bytes()];
        let mut entries = Vec::new();
        next = None;
        for entry in copy.source.require(&words)?.into_array()? {
            let [id, fields] = entry.into_tuple()?;
            let id = parse_id(id)?;
            entries.push((id_text(id), fields.into_bulks()?));
            next = successor(id);
        }
        let adds = entries.iter().map(|(id, fields)| {
            let head = [b"XADD".as_slice(), &name, id.as_bytes()];
            head.into_iter().chain(fields.iter().map(Vec::as_slice)).collect()
        });
        staging.write(&mut copy.writer.target, &adds.collect::<Vec<_>>())?;
        copy.count_piece(&mut window, entries.iter().map(|(_, fields)| fields.as_slice()));
        copied += entries.len() as u64;
    }
    Ok(())
}

/// Reads a group with about `room` of its pending entries. Also returns where the others begin.
fn read_group(
    copy: &mut LargeCopy<'_>,
    description: &Reply,
    room: usize,
) -> Result<(Group, Option<StreamId>), KeyError> {
    let name = field(description, "name")?.into_bulk()?;
    let listed = copy.source.require(&[b"XINFO", b"CONSUMERS", copy.key, &name])?.into_array()?;
    let (mut consumers, now_ms) = (BTreeMap::new(), copy.writer.target.now_ms());
    for consumer in listed {
        let name = field(&consumer, "name")?.into_bulk()?;
        let idle = field(&consumer, "idle")?;
        // Before Redis 7.2 there is one time for both.
        let active_ms = consumer.field("inactive").unwrap_or(idle.clone()).into_unsigned();
        let active_ms = active_ms.map(|inactive| now_ms.saturating_sub(inactive));
        let seen_ms = now_ms.saturating_sub(idle.into_unsigned().unwrap_or(0));
        consumers.insert(name.clone(), Consumer { name, seen_ms, active_ms, pending: Vec::new() });
    }
    let (mut pending, mut next) = (Vec::new(), Some(StreamId::default()));
    while let Some(start) = next.filter(|_| pending.len() < room) {
        next = None;
        for (mut owner, entry) in read_pending(copy, &name, start)? {
            // An entry that XNACK released has no owner. As in a DUMP, the first consumer gets it.
            if !consumers.contains_key(&owner) && owner.is_empty() {
                owner = consumers.keys().next().cloned().unwrap_or_default();
            }
            let new = || Consumer { name: owner.clone(), ..Consumer::default() };
            consumers.entry(owner.clone()).or_insert_with(new).pending.push(entry.id);
            pending.push(entry);
            next = successor(entry.id);
        }
    }
    let last_id = parse_id(field(description, "last-delivered-id")?)?;
    let entries_read = description.field("entries-read").and_then(Reply::into_unsigned);
    let consumers = consumers.into_values().collect();
    Ok((Group { name, last_id, entries_read, pending, consumers }, next))
}

/// One page of a group's pending entries, each with its consumer.
fn read_pending(
    copy: &mut LargeCopy<'_>,
    group: &[u8],
    start: StreamId,
) -> Result<Vec<(Vec<u8>, Pending)>, KeyError> {
    let (start, count) = (id_text(start), MIGRATE_PIECE_ELEMENTS_MAX.to_string());
    let words = [b"XPENDING", copy.key, group, start.as_bytes(), b"+", count.as_bytes()];
    let (page, now_ms) = (copy.source.require(&words)?.into_array()?, copy.writer.target.now_ms());
    let entry = |entry: Reply| {
        let [id, consumer, idle, deliveries] = entry.into_tuple()?;
        let delivered_ms = idle.into_unsigned().map_or(0, |idle| now_ms.saturating_sub(idle));
        let deliveries = deliveries.into_unsigned().unwrap_or(0);
        Ok((consumer.into_bulk()?, Pending { id: parse_id(id)?, delivered_ms, deliveries }))
    };
    page.into_iter().map(entry).collect()
}

/// Adds the pending entries that were too many for the RESTORE.
fn claim_pending(
    copy: &mut LargeCopy<'_>,
    group: &[u8],
    start: StreamId,
    staging: &mut Staging,
) -> Result<(), KeyError> {
    let (mut next, name) = (Some(start), staging.name.clone());
    while let Some(start) = next {
        let page = read_pending(copy, group, start)?;
        next = page.last().and_then(|(_, entry)| successor(entry.id));
        let texts = page.iter().map(|(_, Pending { id, delivered_ms, deliveries })| {
            format!("0 {} TIME {delivered_ms} RETRYCOUNT {deliveries} FORCE JUSTID", id_text(*id))
        });
        let texts: Vec<_> = texts.collect();
        let claims = page.iter().zip(&texts).map(|((consumer, _), text)| {
            let head = [b"XCLAIM".as_slice(), &name, group, consumer];
            head.into_iter().chain(text.split(' ').map(str::as_bytes)).collect()
        });
        let claimed = staging.write(&mut copy.writer.target, &claims.collect::<Vec<_>>())?;
        if claimed.contains(&Reply::Array(Vec::new())) {
            let reason = "it has too many pending entries, some of them deleted; use restore --rdb";
            return Err(Outcome::Failed(reason.to_owned()).into());
        }
    }
    Ok(())
}

fn field(map: &Reply, name: &str) -> Result<Reply, ClientError> {
    map.field(name).ok_or(ClientError::Protocol)
}

pub(super) fn parse_id(reply: Reply) -> Result<StreamId, ClientError> {
    let text = reply.into_text()?;
    let parse =
        |(ms, seq): (&str, &str)| Some(StreamId { ms: ms.parse().ok()?, seq: seq.parse().ok()? });
    text.split_once('-').and_then(parse).ok_or(ClientError::Protocol)
}

pub(super) fn id_text(id: StreamId) -> String {
    format!("{}-{}", id.ms, id.seq)
}

/// The next possible ID. Exclusive ranges need Redis 6.2.
pub(super) fn successor(id: StreamId) -> Option<StreamId> {
    match id.seq.checked_add(1) {
        Some(seq) => Some(StreamId { seq, ..id }),
        None => Some(StreamId { ms: id.ms.checked_add(1)?, seq: 0 }),
    }
}
