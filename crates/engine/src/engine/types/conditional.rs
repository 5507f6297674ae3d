//! Writes that depend on the present value of a string.

use super::{Done, Refusal};
use crate::engine::execute::{Held, Target};
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::{Compare, ConditionalOp};
use crabcache_protocol::command::{SetCondition, SetExpiry, Value};
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64;

/// Executes `op` and writes its reply.
pub(super) fn execute(
    at: &mut Target<'_>,
    op: &ConditionalOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    match *op {
        ConditionalOp::Set { value, how, other, get, expiry } => {
            set(at, (value, expiry.into()), (how, other), get, out)?;
        }
        ConditionalOp::Delete(None, _) => out.integer(at.remove().into()),
        ConditionalOp::Delete(Some(how), other) => {
            let text = "ERR Key should be of string type if conditions are specified";
            let old = string(at).or(Err(Refusal::Other(text)))?;
            let is_gone = old.is_some() && fits(old.as_deref(), how, other) && at.remove();
            out.integer(is_gone.into());
        }
        ConditionalOp::DeleteIfEqual(other) => {
            let is_gone = string(at)?.as_deref() == Some(other) && at.remove();
            out.integer(is_gone.into());
        }
        ConditionalOp::Digest => match string(at)? {
            Some(value) => out.bulk(&digest(&value)),
            None => out.null(),
        },
    }
    Ok(())
}

fn set(
    at: &mut Target<'_>,
    (value, expiry): (Value<'_>, SetExpiry),
    (how, other): (Compare, &[u8]),
    get: bool,
    out: &mut dyn ReplyWriter,
) -> Done {
    let old = string(at)?;
    let is_wanted = fits(old.as_deref(), how, other);
    let held = old.filter(|_| get).map(|old| Held::small(|buffer| buffer.extend_from_slice(&old)));
    if is_wanted {
        let deadline = match expiry {
            SetExpiry::Clear => None,
            SetExpiry::Keep => at.peek().and_then(|item| item.deadline),
            SetExpiry::At(deadline) => Some(deadline),
        };
        at.put_after_look(value, deadline, SetCondition::IfPresent)?;
    }
    match (get, held) {
        (true, Some(held)) => out.bulk(held.bytes()),
        (false, _) if is_wanted => out.simple("OK"),
        (true, None) | (false, _) => out.null(),
    }
    Ok(())
}

fn string<'a>(at: &'a Target<'_>) -> Result<Option<Cow<'a, [u8]>>, Refusal> {
    at.peek().map(|item| item.value.string().ok_or(Refusal::WrongType)).transpose()
}

/// The XXH3 hash of a value, in hexadecimal digits, as in Redis 8.4.
fn digest(value: &[u8]) -> [u8; 16] {
    let hash = xxh3_64(value);
    std::array::from_fn(|i| b"0123456789abcdef"[(hash >> (60 - 4 * i) & 0xf) as usize])
}

fn fits(old: Option<&[u8]>, how: Compare, other: &[u8]) -> bool {
    match how {
        Compare::Equal => old == Some(other),
        Compare::Different => old != Some(other),
        Compare::SameDigest => old.is_some_and(|old| digest(old).eq_ignore_ascii_case(other)),
        Compare::OtherDigest => !old.is_some_and(|old| digest(old).eq_ignore_ascii_case(other)),
    }
}
