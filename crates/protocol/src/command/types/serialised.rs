//! DUMP and RESTORE: whole values in Redis's serialised form.

use super::{TypedOp, on_key};
use crate::command::Time;
use crate::command::parse::{Call, Parsed, keyword, number};
use crate::command::reply::errors;

/// An operation on a whole value.
#[derive(Clone, Copy, Debug)]
pub enum SerialisedOp<'a> {
    /// DUMP.
    Dump,
    /// RESTORE.
    Restore(RestoreOp<'a>),
}

/// The arguments of RESTORE. IDLETIME and FREQ are checked and have no effect.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOp<'a> {
    /// What DUMP returned.
    pub payload: &'a [u8],
    /// When the key expires.
    pub deadline: Option<Time>,
    /// REPLACE.
    pub replace: bool,
}

pub(in crate::command) fn dump(call: Call<'_>) -> Parsed<'_> {
    on_key(call, TypedOp::Serialised(SerialisedOp::Dump))
}

pub(in crate::command) fn restore(call: Call<'_>) -> Parsed<'_> {
    let args = call.args;
    let (mut replace, mut is_absolute, mut idle, mut frequency) = (false, false, false, false);
    let mut i = 4;
    while i < args.len() {
        let (word, has_value) = (keyword(args.get(i)), i + 1 < args.len());
        match word.as_slice() {
            b"replace" => replace = true,
            b"absttl" => is_absolute = true,
            b"idletime" if has_value && !frequency => {
                idle = true;
                i += 1;
                if call.integer(i)? < 0 {
                    return Err("ERR Invalid IDLETIME value, must be >= 0".into());
                }
            }
            b"freq" if has_value && !idle => {
                frequency = true;
                i += 1;
                if !(0..=255).contains(&call.integer(i)?) {
                    return Err("ERR Invalid FREQ value, must be >= 0 and <= 255".into());
                }
            }
            _ => return Err(errors::SYNTAX.into()),
        }
        i += 1;
    }
    let ttl = number::integer(args.get(2)).ok_or(errors::NOT_AN_INTEGER)?;
    let ttl = u64::try_from(ttl).map_err(|_| "ERR Invalid TTL value, must be >= 0")?;
    let deadline = match ttl {
        0 => None,
        _ if is_absolute => Some(Time(ttl)),
        _ => Some(Time(call.now.0.saturating_add(ttl))),
    };
    let op = RestoreOp { payload: args.get(3), deadline, replace };
    on_key(call, TypedOp::Serialised(SerialisedOp::Restore(op)))
}
