//! DUMP and RESTORE: between what a key holds and the values of `rdb`.

mod build;
mod streams;

use super::{Done, Refusal, bloom};
use crate::engine::execute::Target;
use crate::engine::working::was_refused;
use crate::engine::{Full, ItemValue, Store, Working};
use crate::limits::commands::DUMPED_PART_BYTES;
use crate::limits::{RESTORE_MEMORY_MAX, RESTORE_MEMORY_MIN};
use build::{Built, build};
use bytes::Bytes;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::{RestoreOp, SerialisedOp};
use crabcache_protocol::command::{Time, Value};
use rdb::{Dumper, Error, Shape};
use values::stream::Id;
use values::{Field, Kind, Large, View};

const BUSY: &str = "BUSYKEY Target key name already exists.";
const BAD_CHECKSUM: &str = "ERR DUMP payload version or checksum are wrong";
const BAD_DATA: &str = "ERR Bad data format";
const NO_MEMORY: &str = "OOM not enough free memory to restore the value; raise memory.max_memory";
const TOO_LARGE: &str = "ERR the value is larger than 4 GiB, the limit of RESTORE";

pub(super) fn execute(
    at: &mut Target<'_>,
    op: &SerialisedOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    match op {
        SerialisedOp::Dump => dump(at, out),
        SerialisedOp::Restore(op) => restore(at, op, out),
    }
}

fn dump(at: &mut Target<'_>, out: &mut dyn ReplyWriter) -> Done {
    let (mut working, now) = (at.working(0)?, at.now);
    let payload = match at.get().map(|item| item.value) {
        None => None,
        Some(ItemValue::Elements(view)) => payload_of(view, now, &mut working)?,
        Some(string) => {
            let mut dumper = begin(Shape::String, string.string_len(), &mut working)?;
            dumper.string(&string.bytes());
            Some(dumper.finish())
        }
    };
    match payload {
        Some(payload) => out.bulk_shared(&Bytes::from(payload)),
        None => out.null(),
    }
    Ok(())
}

fn begin(shape: Shape, bytes: usize, working: &mut Working) -> Result<Dumper, Full> {
    working.add(bytes).map(|()| Dumper::new(shape, bytes))
}

/// The payload of a collection; `None` for a hash whose fields have all expired.
fn payload_of(view: View<'_>, now: Time, working: &mut Working) -> Result<Option<Vec<u8>>, Full> {
    let (len, bytes) = (view.len(), || view.iter().map(Dumper::string_bytes).sum());
    let mut dumper;
    match view.kind() {
        kind @ (Kind::List | Kind::Set) => {
            let shape = if kind == Kind::List { Shape::List(len) } else { Shape::Set(len) };
            dumper = begin(shape, bytes(), working)?;
            view.iter().for_each(|element| dumper.string(element));
        }
        Kind::Sorted => {
            dumper = begin(Shape::Sorted(len), bytes(), working)?;
            view.members_from(0).for_each(|member| dumper.scored(member.name, member.score));
        }
        Kind::Hash => {
            let live = || view.fields().filter(|field| is_live(field.deadline, now));
            let (mut len, mut bytes, mut earliest) = (0, 0, None);
            for Field { name, value, deadline } in live() {
                len += 1;
                bytes += Dumper::string_bytes(name) + Dumper::string_bytes(value);
                earliest = deadline.into_iter().chain(earliest).min();
            }
            if len == 0 {
                return Ok(None);
            }
            bytes += earliest.map_or(0, |_| len * (1 + size_of::<u64>()));
            dumper = begin(Shape::Hash(len, earliest), bytes, working)?;
            live().for_each(|field| dumper.field(field.name, field.value, field.deadline));
        }
        Kind::Json | Kind::Bloom | Kind::Stream => {
            return Ok(Some(rdb::dump(&copy_of(view, now, working)?)));
        }
    }
    Ok(Some(dumper.finish()))
}

/// Copies a stream, document or filter, and reserves memory for its payload as well. That is copied
/// once more as it grows.
fn copy_of(view: View<'_>, now: Time, working: &mut Working) -> Result<rdb::Value, Full> {
    if let Some(stream) = view.as_large().and_then(Large::as_stream) {
        let entry_bytes = |entry: values::stream::Entry<'_>| {
            let fields = entry.fields.iter().map(|(name, value)| name.len() + value.len());
            fields.map(|len| len + DUMPED_PART_BYTES).sum::<usize>() + DUMPED_PART_BYTES / 2
        };
        let entries = stream.range(Id::MIN, Id::MAX).map(entry_bytes);
        let pending = stream.groups().map(|(_, group)| group.pending_len() * DUMPED_PART_BYTES);
        working.add(entries.chain(pending).sum::<usize>() + 3 * stream.bytes())?;
        return Ok(rdb::Value::Stream(streams::value_of(stream, now)));
    }
    let bytes = view.get(0).unwrap_or_default();
    working.add(3 * bytes.len())?;
    Ok(match view.kind() {
        Kind::Json => rdb::Value::Json(bytes.to_vec()),
        Kind::Bloom => rdb::Value::Bloom(bloom::to_rdb(bytes)),
        _ => rdb::Value::Stream(rdb::Stream::default()),
    })
}

fn is_live(deadline: Option<u64>, now: Time) -> bool {
    deadline.is_none_or(|deadline| deadline > now.0)
}

/// The memory that the value of a payload would take; `u64::MAX` if there is not enough to build
/// it.
pub(in crate::engine) fn restored_bytes(store: &mut Store, payload: &[u8], now: Time) -> u64 {
    match preview(store, payload, now) {
        Ok(Built::String(string)) => string.len() as u64,
        Ok(Built::Collection(new)) => {
            let packed = || new.view().iter().map(<[u8]>::len).sum();
            new.view().as_large().map_or_else(packed, Large::bytes) as u64
        }
        Err(Error::TooLarge) => u64::MAX,
        Err(_) => 0,
    }
}

/// The last layer of the Bloom filter that a RESTORE would store, if it stores one.
pub(in crate::engine) fn restored_layer(
    store: &mut Store,
    op: &RestoreOp<'_>,
    now: Time,
) -> Result<Option<bloom::Layer>, Error> {
    Ok(match preview(store, op.payload, now)? {
        Built::Collection(new) if op.deadline.is_none_or(|deadline| deadline > now) => {
            bloom::last_layer(new.view())
        }
        Built::Collection(_) | Built::String(_) => None,
    })
}

/// Builds the value of a payload for a forecast.
fn preview(store: &mut Store, payload: &[u8], now: Time) -> Result<Built, Error> {
    let memory_max = store.memory_max().clamp(RESTORE_MEMORY_MIN, RESTORE_MEMORY_MAX);
    let mut working = store.working(0, now).map_err(|Full| Error::TooLarge)?;
    working.forbid_eviction();
    build(payload, memory_max, store.elements_seed(), now, &mut working)
}

fn restore(at: &mut Target<'_>, op: &RestoreOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    if !op.replace && at.peek().is_some() {
        return Err(Refusal::Other(BUSY));
    }
    let mut working = at.working(0)?;
    let memory_max = at.store.memory_max().clamp(RESTORE_MEMORY_MIN, RESTORE_MEMORY_MAX);
    let built = build(op.payload, memory_max, at.store.elements_seed(), at.now, &mut working);
    let built = built.map_err(|error| match error {
        Error::Version(_) | Error::Checksum => Refusal::Other(BAD_CHECKSUM),
        Error::TooLarge if was_refused() => Refusal::Full,
        Error::TooLarge if memory_max < RESTORE_MEMORY_MAX => Refusal::Other(NO_MEMORY),
        Error::TooLarge => Refusal::Other(TOO_LARGE),
        Error::Data(_) | Error::Module(_) | Error::Type(_) | Error::Io(_) => {
            Refusal::Other(BAD_DATA)
        }
    })?;
    // From here on the store counts the value. It copies a string.
    let copied = if let Built::String(string) = &built { string.len() } else { 0 };
    working.release(usize::MAX);
    working.add(copied)?;
    let has_expired = op.deadline.is_some_and(|deadline| deadline <= at.now);
    match built {
        Built::String(string) => {
            let string = Bytes::from(string);
            at.put(Value::Shared(&string), op.deadline)?;
        }
        Built::Collection(new) if new.is_empty() || has_expired => {
            at.remove();
        }
        Built::Collection(new) => {
            let (kind, bytes_max) = (new.view().kind(), at.store.value_bytes_max());
            if kind.is_buffer() && new.view().iter().any(|bytes| bytes.len() > bytes_max) {
                return Err(Refusal::Other(errors::TOO_LONG));
            }
            at.store.put_collection(at.key, new, op.deadline, at.now)?;
        }
    }
    out.simple("OK");
    Ok(())
}
