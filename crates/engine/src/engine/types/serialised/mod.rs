//! DUMP and RESTORE: between what a key holds and the values of `rdb`.

mod build;
mod streams;

use super::{Done, Refusal, bloom};
use crate::engine::Store;
use crate::engine::execute::Target;
use crate::limits::{RESTORE_MEMORY_MAX, RESTORE_MEMORY_MIN};
use build::{Built, build};
use bytes::Bytes;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::{RestoreOp, SerialisedOp};
use crabcache_protocol::command::{Time, Value};
use rdb::Error;
use values::{Field, Kind, Large, View};

const BUSY: &str = "BUSYKEY Target key name already exists.";
const BAD_CHECKSUM: &str = "ERR DUMP payload version or checksum are wrong";
const BAD_DATA: &str = "ERR Bad data format";
const NO_MEMORY: &str = "ERR not enough free memory to restore the value; raise memory.max_memory";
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
    let now = at.now;
    let Some(item) = at.get() else {
        out.null();
        return Ok(());
    };
    let value = match item.value.elements() {
        None => rdb::Value::String(item.value.bytes().to_vec()),
        Some(view) => value_of(view, now),
    };
    match &value {
        // All of its fields have expired.
        rdb::Value::Hash(fields) if fields.is_empty() => out.null(),
        _ => out.bulk_shared(&Bytes::from(rdb::dump(&value))),
    }
    Ok(())
}

fn value_of(view: View<'_>, now: Time) -> rdb::Value {
    let elements = || view.iter().map(<[u8]>::to_vec).collect();
    match view.kind() {
        Kind::List => rdb::Value::List(elements()),
        Kind::Set => rdb::Value::Set(elements()),
        Kind::Sorted => {
            let members = view.members_from(0);
            rdb::Value::Sorted(members.map(|one| (one.name.to_vec(), one.score)).collect())
        }
        Kind::Hash => {
            let live = view.fields().filter(|field| is_live(field.deadline, now));
            let field = |field: Field<'_>| rdb::Field {
                name: field.name.to_vec(),
                value: field.value.to_vec(),
                deadline_ms: field.deadline,
            };
            rdb::Value::Hash(live.map(field).collect())
        }
        Kind::Json => rdb::Value::Json(view.get(0).unwrap_or_default().to_vec()),
        Kind::Bloom => rdb::Value::Bloom(bloom::to_rdb(view.get(0).unwrap_or_default())),
        Kind::Stream => {
            let stream = view.as_large().and_then(Large::as_stream);
            rdb::Value::Stream(stream.map(|it| streams::value_of(it, now)).unwrap_or_default())
        }
    }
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
    build(payload, memory_max, store.elements_seed(), now)
}

fn restore(at: &mut Target<'_>, op: &RestoreOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    if !op.replace && at.peek().is_some() {
        return Err(Refusal::Other(BUSY));
    }
    // While the payload is read, its value is not counted among the data.
    let memory_max = at.store.memory_max().clamp(RESTORE_MEMORY_MIN, RESTORE_MEMORY_MAX);
    let built = build(op.payload, memory_max, at.store.elements_seed(), at.now);
    let built = built.map_err(|error| match error {
        Error::Version(_) | Error::Checksum => Refusal::Other(BAD_CHECKSUM),
        Error::TooLarge if memory_max < RESTORE_MEMORY_MAX => Refusal::Other(NO_MEMORY),
        Error::TooLarge => Refusal::Other(TOO_LARGE),
        Error::Data(_) | Error::Module(_) | Error::Type(_) | Error::Io(_) => {
            Refusal::Other(BAD_DATA)
        }
    })?;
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
