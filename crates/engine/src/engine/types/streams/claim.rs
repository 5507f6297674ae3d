//! XCLAIM and XAUTOCLAIM: pending entries change their consumer.

use super::entries::{entry_bytes, write_found, write_id};
use super::groups::no_key_or_group;
use super::{Outcome, look, report_consumer};
use crate::engine::execute::Target;
use crate::engine::repeats::Repeats;
use crate::engine::{Full, Working};
use crate::limits::commands::{DELIVERY_BYTES, REPLY_NUMBER_BYTES, SELECTION_UNCHECKED_ELEMENTS};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::streams::{AutoClaimOp, ClaimOp};
use std::collections::BTreeMap;
use values::stream::{Delivery, Entry, Group, Id, Stream};
use values::{Edits, Kind};

/// How many pending entries XAUTOCLAIM looks at for each that it may return.
const ATTEMPTS_FACTOR: u64 = 10;

/// The memory for an entry in the list of a reply, and for its ID in that reply.
const LISTED_BYTES: usize = 2 * size_of::<Entry<'_>>() + REPLY_NUMBER_BYTES;

/// What a command does to pending entries.
#[derive(Default)]
struct Claims {
    /// The entries of the reply, in order.
    claimed: Vec<Id>,
    /// The new state of each pending entry; `None` for those whose entry was deleted.
    changed: BTreeMap<Id, Option<Delivery>>,
}

impl Claims {
    /// Whether the reply has an entry more than once.
    fn has_repeats(&self) -> bool {
        self.claimed.len() > self.changed.values().flatten().count()
    }

    /// Reserves the memory of the reply, and of the list of its entries.
    fn reserve_reply(
        &self,
        stream: &Stream,
        just_id: bool,
        working: &mut Working,
    ) -> Result<(), Full> {
        let entries = self.claimed.iter().filter(|_| !just_id).filter_map(|id| stream.get(*id));
        let bytes: usize = entries.map(|entry| entry_bytes(&entry)).sum();
        working.add(self.claimed.len() * LISTED_BYTES + bytes)
    }

    /// Records all changes. The consumer is created if it is not there.
    fn record(
        &self,
        edits: &mut Edits,
        group: &Group,
        (group_name, consumer): (&[u8], &[u8]),
        now: u64,
    ) {
        let active = match self.claimed.is_empty() {
            true => group.consumer(consumer).and_then(|consumer| consumer.active),
            false => Some(now),
        };
        edits.consumer(group_name, consumer, now, active);
        let deleted: Vec<Id> =
            self.changed.iter().filter(|(_, new)| new.is_none()).map(|(id, _)| *id).collect();
        if !deleted.is_empty() {
            edits.acknowledge(group_name, &deleted);
        }
        if !self.claimed.is_empty() {
            edits.deliver(group_name, consumer, self.changed.values().flatten().copied());
        }
    }
}

pub(super) fn claim(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let (names, now) = ((args.get(2), args.get(3)), at.now.0);
    let stream = look(at)?;
    let found = stream.and_then(|stream| Some((stream, stream.group(names.0)?)));
    let (stream, group) = found.ok_or_else(|| no_key_or_group(at, names.0))?;
    let op = ClaimOp::parse(args, now)?;
    let mut working = at.working(0)?;
    let (claims, mut edits) = (claims(stream, group, &op, now, &mut working)?, Edits::new());
    if !op.just_id && claims.has_repeats() {
        let entries = claims.claimed.iter().filter_map(|id| stream.get(*id));
        let words = entries.flat_map(|entry| entry.fields.iter()).flat_map(<[_; 2]>::from);
        Repeats::of_reply(out, op.ids.len()).check(words)?;
    }
    claims.reserve_reply(stream, op.just_id, &mut working)?;
    if op.last > group.last() {
        edits.group(names.0, op.last, group.read());
    }
    claims.record(&mut edits, group, names, now);
    report_consumer(at, group.consumer(names.1).is_none());
    at.change_anyway(Kind::Stream, &edits)?;
    write_found(look(at)?, &claims.claimed, op.just_id, out);
    Ok(())
}

fn claims(
    stream: &Stream,
    group: &Group,
    op: &ClaimOp,
    now: u64,
    working: &mut Working,
) -> Result<Claims, Full> {
    let mut claims = Claims::default();
    for id in &op.ids {
        let known = claims.changed.get(id).copied();
        let old = known.unwrap_or_else(|| group.pending(*id).map(|(delivery, _)| delivery));
        if old.is_some() || op.force {
            working.add(DELIVERY_BYTES)?;
        }
        if stream.get(*id).is_none() {
            if old.is_some() {
                claims.changed.insert(*id, None);
            }
            continue;
        }
        let is_idle = |old: &Delivery| now.saturating_sub(old.time) >= op.idle_min;
        let new = Delivery { id: *id, time: op.time.unwrap_or(now), count: 1 };
        let count = match old {
            Some(old) if is_idle(&old) => old.count,
            None if op.force => new.count,
            Some(_) | None => continue,
        };
        let count = op.count.unwrap_or(count.saturating_add(u64::from(!op.just_id)));
        claims.changed.insert(*id, Some(Delivery { count, ..new }));
        claims.claimed.push(*id);
    }
    Ok(claims)
}

/// All that [`auto_claim`] reserves.
#[cold]
fn auto_claim_bytes(stream: &Stream, group: &Group, op: &AutoClaimOp, now: u64) -> usize {
    let pending =
        group.pending_from(op.from).take(op.count.saturating_mul(ATTEMPTS_FACTOR) as usize);
    let bytes = pending.filter_map(|(old, _)| match stream.get(old.id) {
        None => Some(0),
        Some(_) if now.saturating_sub(old.time) < op.idle_min => None,
        Some(entry) => Some(LISTED_BYTES + if op.just_id { 0 } else { entry_bytes(&entry) }),
    });
    bytes.take(op.count as usize).map(|bytes| DELIVERY_BYTES + bytes).sum()
}

pub(super) fn auto_claim(
    at: &mut Target<'_>,
    args: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let op = AutoClaimOp::parse(args)?;
    let (names, now) = ((args.get(2), args.get(3)), at.now.0);
    let stream = look(at)?;
    let found = stream.and_then(|stream| Some((stream, stream.group(names.0)?)));
    let (stream, group) = found.ok_or_else(|| no_key_or_group(at, names.0))?;
    let mut working = at.working(0)?;
    let (mut claims, mut deleted, mut looked) = (Claims::default(), Vec::new(), 0);
    let mut pending = group.pending_from(op.from).map(|(delivery, _)| delivery);
    let mut is_checked = false;
    while looked < op.count.saturating_mul(ATTEMPTS_FACTOR)
        && ((claims.claimed.len() + deleted.len()) as u64) < op.count
        && let Some(old) = pending.next()
    {
        if claims.changed.len() == SELECTION_UNCHECKED_ELEMENTS && !is_checked {
            let reserved = claims.changed.len() * DELIVERY_BYTES;
            working.check(auto_claim_bytes(stream, group, &op, now).saturating_sub(reserved))?;
            is_checked = true;
        }
        looked += 1;
        if stream.get(old.id).is_none() {
            working.add(DELIVERY_BYTES)?;
            deleted.push(old.id);
            claims.changed.insert(old.id, None);
        } else if now.saturating_sub(old.time) >= op.idle_min {
            working.add(DELIVERY_BYTES)?;
            let count = old.count.saturating_add(u64::from(!op.just_id));
            claims.changed.insert(old.id, Some(Delivery { time: now, count, ..old }));
            claims.claimed.push(old.id);
        }
    }
    let next = pending.next().map_or(Id::MIN, |delivery| delivery.id);
    drop(pending);
    claims.reserve_reply(stream, op.just_id, &mut working)?;
    let mut edits = Edits::new();
    claims.record(&mut edits, group, names, now);
    report_consumer(at, group.consumer(names.1).is_none());
    at.change_anyway(Kind::Stream, &edits)?;
    out.array(3);
    write_id(next, out);
    write_found(look(at)?, &claims.claimed, op.just_id, out);
    out.array(deleted.len());
    deleted.iter().for_each(|id| write_id(*id, out));
    Ok(())
}
