//! DUMP and RESTORE: between what a key holds and the values of `rdb`.

mod streams;

use super::{Done, Refusal};
use crate::command::reply::ReplyWriter;
use crate::command::types::{RestoreOp, SerialisedOp};
use crate::command::{Time, Value};
use crate::engine::execute::Target;
use crate::limits::{RESTORE_MEMORY_MAX, RESTORE_MEMORY_MIN};
use bytes::Bytes;
use rdb::Error;
use values::{Collection, Edits, Field, Kind, Large, View, decode};

const BUSY: &str = "BUSYKEY Target key name already exists.";
const BAD_CHECKSUM: &str = "ERR DUMP payload version or checksum are wrong";
const BAD_DATA: &str = "ERR Bad data format";
const TOO_LARGE: &str = "ERR the value takes too much memory while it is read";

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
        Kind::Stream => {
            let stream = view.as_large().and_then(Large::as_stream);
            rdb::Value::Stream(stream.map(streams::value_of).unwrap_or_default())
        }
    }
}

fn is_live(deadline: Option<u64>, now: Time) -> bool {
    deadline.is_none_or(|deadline| deadline > now.0)
}

fn restore(at: &mut Target<'_>, op: &RestoreOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    if !op.replace && at.peek().is_some() {
        return Err(Refusal::Other(BUSY));
    }
    // While the payload is read, its value is not counted among the data.
    let memory_max = at.store.memory_max().clamp(RESTORE_MEMORY_MIN, RESTORE_MEMORY_MAX);
    let value = rdb::load_within(op.payload, memory_max).map_err(|error| match error {
        Error::Version(_) | Error::Checksum => Refusal::Other(BAD_CHECKSUM),
        Error::TooLarge => Refusal::Other(TOO_LARGE),
        Error::Data(_) | Error::Module(_) | Error::Type(_) | Error::Io(_) => {
            Refusal::Other(BAD_DATA)
        }
    })?;
    if let rdb::Value::String(string) = value {
        let string = Bytes::from(string);
        at.store.borrow_for(string.len() as u64);
        at.put(Value::Shared(&string), op.deadline)?;
    } else {
        let new = collection_of(&value, at.store.elements_seed(), at.now)?;
        if new.is_empty() || op.deadline.is_some_and(|deadline| deadline <= at.now) {
            at.remove();
        } else {
            at.store.put_collection(at.key, new, op.deadline, at.now)?;
        }
    }
    out.simple("OK");
    Ok(())
}

/// A collection of the same elements, without fields that have expired.
fn collection_of(value: &rdb::Value, seed: u64, now: Time) -> Result<Collection, Refusal> {
    let mut edits = Edits::new();
    let kind = match value {
        rdb::Value::List(elements) => {
            edits.splice(0, 0, elements.iter().map(Vec::as_slice));
            Kind::List
        }
        rdb::Value::Set(members) => {
            members.iter().for_each(|member| edits.add(member));
            Kind::Set
        }
        rdb::Value::Sorted(members) => {
            members.iter().for_each(|(member, score)| edits.score(member, *score));
            Kind::Sorted
        }
        rdb::Value::Hash(fields) => {
            for rdb::Field { name, value, deadline_ms: deadline } in fields {
                if is_live(*deadline, now) {
                    edits.field(&Field { name, value, deadline: *deadline });
                }
            }
            Kind::Hash
        }
        rdb::Value::Stream(stream) => {
            streams::put(stream, &mut edits);
            Kind::Stream
        }
        rdb::Value::String(_) => return Err(Refusal::WrongType),
    };
    let (mut new, mut rest) = (Collection::new(kind, seed), edits.bytes());
    while let Ok(Some(edit)) = decode(kind, &mut rest) {
        new.apply(&edit, seed);
    }
    Ok(new)
}
