//! XGROUP, XACK and XPENDING.

use super::entries::write_id;
use super::{Failure, Outcome, change_if_any, get, look, unique};
use crate::engine::execute::Target;
use crate::engine::repeats::Repeats;
use crate::engine::types::reply::reply_bytes;
use crate::engine::types::selection::{self, Extent};
use crate::engine::{Full, Working};
use crate::limits::commands::REPLY_NUMBER_BYTES;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::quoted;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::streams::{GroupOp, PendingOp, ids};
use values::stream::{Consumer, Counters, Delivery, Group, Id, Stream};
use values::{Edits, Kind};

const NO_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE \
     you may want to use the MKSTREAM option to create an empty stream automatically.";

/// The error for a missing group of XGROUP and XINFO.
pub(super) fn no_group(at: &Target<'_>, group: &[u8]) -> Failure {
    let (key, group) = (String::from_utf8_lossy(at.key.bytes), quoted(group));
    Failure::Text(format!("NOGROUP No such consumer group '{group}' for key name '{key}'").into())
}

/// The error for a missing key or group of XPENDING, XCLAIM and XAUTOCLAIM.
pub(super) fn no_key_or_group(at: &Target<'_>, group: &[u8]) -> Failure {
    let (key, group) = (String::from_utf8_lossy(at.key.bytes), quoted(group));
    Failure::Text(format!("NOGROUP No such key '{key}' or consumer group '{group}'").into())
}

pub(super) fn create(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let op = GroupOp::parse(args, true)?;
    let stream = look(at)?;
    if stream.is_none() && !op.creates {
        return Err(NO_KEY.into());
    }
    let op = op.with_id(args, true)?;
    if stream.is_some_and(|stream| stream.group(op.name).is_some()) {
        return Err("BUSYGROUP Consumer Group name already exists".into());
    }
    set_group(at, &op, stream.map(|stream| *stream.counters()).unwrap_or_default(), out)
}

fn set_group(
    at: &mut Target<'_>,
    op: &GroupOp<'_>,
    counters: Counters,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let mut edits = Edits::new();
    let read = op.read.map(|read| read.min(counters.added));
    edits.group(op.name, op.last.unwrap_or(counters.last), read);
    match look(at)?.is_some_and(|stream| stream.group(op.name).is_some()) {
        true => at.change_anyway(Kind::Stream, &edits)?,
        false => at.change(Kind::Stream, &edits)?,
    }
    out.simple("OK");
    Ok(())
}

pub(super) fn set(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let op = GroupOp::parse(args, false)?;
    let (stream, _) = existing(at, op.name)?;
    let counters = *stream.counters();
    set_group(at, &op.with_id(args, false)?, counters, out)
}

/// The stream and the group, which must be there.
fn existing<'t>(at: &'t Target<'_>, group: &[u8]) -> Result<(&'t Stream, &'t Group), Failure> {
    let stream = look(at)?.ok_or(NO_KEY)?;
    Ok((stream, stream.group(group).ok_or_else(|| no_group(at, group))?))
}

pub(super) fn destroy(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let name = args.get(3);
    let is_there = look(at)?.ok_or(NO_KEY)?.group(name).is_some();
    if is_there {
        let mut edits = Edits::new();
        edits.drop_group(name);
        at.change_anyway(Kind::Stream, &edits)?;
    }
    out.integer(is_there.into());
    Ok(())
}

pub(super) fn create_consumer(
    at: &mut Target<'_>,
    args: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let (group, name) = (args.get(3), args.get(4));
    let is_new = existing(at, group)?.1.consumer(name).is_none();
    if is_new {
        let mut edits = Edits::new();
        edits.consumer(group, name, at.now.0, None);
        at.change(Kind::Stream, &edits)?;
    }
    out.integer(is_new.into());
    Ok(())
}

pub(super) fn drop_consumer(
    at: &mut Target<'_>,
    args: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let (group, name) = (args.get(3), args.get(4));
    let pending = existing(at, group)?.1.consumer(name).map(|consumer| consumer.pending);
    if pending.is_some() {
        let mut edits = Edits::new();
        edits.drop_consumer(group, name);
        at.change_anyway(Kind::Stream, &edits)?;
    }
    out.integer(pending.unwrap_or(0) as i64);
    Ok(())
}

pub(super) fn acknowledge(
    at: &mut Target<'_>,
    args: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Outcome {
    let name = args.get(2);
    let Some(group) = look(at)?.and_then(|stream| stream.group(name)) else {
        out.integer(0);
        return Ok(());
    };
    let ids = unique(ids(args.from(3))?, |id| group.pending(id).is_some());
    change_if_any(at, &ids, |edits| edits.acknowledge(name, &ids))?;
    out.integer(ids.len() as i64);
    Ok(())
}

pub(super) fn pending(at: &mut Target<'_>, args: Args<'_>, out: &mut dyn ReplyWriter) -> Outcome {
    let (op, name, now) = (PendingOp::parse(args)?, args.get(2), at.now.0);
    // Counts an access; the stream is then read again, because an error needs the key.
    get(at)?;
    let group = look(at)?.and_then(|stream| stream.group(name));
    let group = group.ok_or_else(|| no_key_or_group(at, name))?;
    let mut working = at.working(0)?;
    match op {
        None => {
            let names = group.consumers().filter(|it| it.pending > 0).map(Consumer::name);
            working.add(reply_bytes(names, REPLY_NUMBER_BYTES))?;
            summary(group, out);
        }
        Some(op) => {
            let found = pending_in(group, &op, now, &mut working)?;
            let names = found.iter().map(|(_, consumer)| consumer.name());
            Repeats::of_reply(out, found.len()).check(names.clone())?;
            working.add(pending_bytes(Extent::of(names)))?;
            out.array(found.len());
            for (delivery, consumer) in found {
                out.array(4);
                write_id(delivery.id, out);
                out.bulk(consumer.name());
                out.integer(now.saturating_sub(delivery.time) as i64);
                out.integer(delivery.count as i64);
            }
        }
    }
    Ok(())
}

fn summary(group: &Group, out: &mut dyn ReplyWriter) {
    out.array(4);
    out.integer(group.pending_len() as i64);
    let first = group.pending_from(Id::MIN).next().map(|(delivery, _)| delivery.id);
    let (Some(first), Some(last)) = (first, group.last_pending()) else {
        out.null();
        out.null();
        return out.null_array();
    };
    write_id(first, out);
    write_id(last, out);
    let consumers: Vec<_> = group.consumers().filter(|consumer| consumer.pending > 0).collect();
    out.array(consumers.len());
    for consumer in consumers {
        out.array(2);
        out.bulk(consumer.name());
        out.bulk(itoa::Buffer::new().format(consumer.pending).as_bytes());
    }
}

fn pending_in<'g>(
    group: &'g Group,
    op: &PendingOp<'_>,
    now: u64,
    working: &mut Working,
) -> Result<Vec<(Delivery, &'g Consumer)>, Full> {
    let is_wanted = |one: &Delivery| now.saturating_sub(one.time) >= op.idle_min;
    let count = usize::try_from(op.count).unwrap_or(usize::MAX);
    let bound = || Extent { len: group.pending_len(), bytes: usize::MAX / 2 };
    let size = (bound, |(_, consumer): &(Delivery, &Consumer)| consumer.name().len());
    match op.consumer.map(|name| group.consumer(name)) {
        Some(None) => Ok(Vec::new()),
        Some(Some(consumer)) => {
            let pending = || {
                let pending = group.pending_of(consumer.name(), op.from);
                let pending = pending.take_while(|one| one.id <= op.to).filter(is_wanted);
                pending.take(count).map(|one| (one, consumer))
            };
            selection::collect(pending, size, &pending_bytes, working)
        }
        None => {
            let pending = || {
                let pending = group.pending_from(op.from).take_while(|(one, _)| one.id <= op.to);
                pending.filter(|(one, _)| is_wanted(one)).take(count)
            };
            selection::collect(pending, size, &pending_bytes, working)
        }
    }
}

/// The reply of XPENDING for entries whose consumers have these names.
fn pending_bytes(names: Extent) -> usize {
    names.reply_bytes(2 * REPLY_NUMBER_BYTES)
}
