//! Commands on JSON documents. A document is a collection whose only element is its normalised
//! text. The crate `json` finds values in it and plans the edits.
//!
//! A path that begins with `$` gives a list with a result for each match, which is null for a value
//! of another type. A legacy path gives one result or an error.
//!
//! Each command has a [`Budget`] that reserves working memory: for what `json` allocates, and for
//! the reply. The store reserves the copy that a change may need.

mod get;
mod inspect;
mod modify;
mod set;

use super::{Done, Refusal};
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::engine::{Full, Working};
use crate::limits::DOCUMENT_RESULT_BYTES;
use crate::limits::commands::REPEATED_UNCHECKED_BYTES;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::json::{JsonCommand, JsonOp, SeveralJson};
use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;
use json::{Budget, Document, Matches, Number, Path, Splices, Type};
use values::{Edits, Kind, View};

const NO_KEY: &str = "ERR could not perform this operation on a key that doesn't exist";

/// Repeated matches and whitespace may add this much to a reply, so that no path makes a small
/// document need more than the allowance for requests, …
const ADDED_REPLY_BYTES: usize = 4 << 20;
/// … and this many times the size of the documents.
const ADDED_REPLY_TIMES: usize = 16;
/// The memory for each path or key of a command, in the tables of those that it has seen.
const NAME_BYTES: usize = 128;

pub(super) fn execute(at: &mut Target<'_>, op: JsonOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    use JsonCommand::{
        ArrayIndex, ArrayLen, Clear, Delete, Get, Memory, Merge, ObjectKeys, ObjectLen, Resp, Set,
        StringLen,
    };
    let done = match op.command {
        Get => get::get(at, op, out),
        Set | Merge => set::set(at, op, out),
        Delete | Clear => modify::remove(at, op, out),
        JsonCommand::Type
        | Resp
        | Memory
        | StringLen
        | ArrayLen
        | ArrayIndex
        | ObjectLen
        | ObjectKeys => inspect::inspect(at, op, out),
        _ => modify::modify(at, op, out),
    };
    done.or_else(|failure| failure.report(out))
}

pub(super) fn execute_several(
    locked: &mut Locked<'_, '_>,
    op: SeveralJson<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    let done = match op {
        SeveralJson::Get(path) => get::get_several(locked, path, out),
        SeveralJson::Set(triples) => set::set_several(locked, triples, out),
    };
    done.or_else(|failure| failure.report(out))
}

/// The number of values that a path matches in a stored value; 0 if the command would fail.
pub(in crate::engine) fn document_matches(view: View<'_>, path: &[u8]) -> u64 {
    let Some(text) = view.get(0).filter(|_| view.kind() == Kind::Json) else { return 0 };
    let (Ok(path), budget) = (Path::parse(path), Budget::default()) else { return 0 };
    Document::new(text, &budget).select(&path).map_or(0, |matches| matches.len() as u64)
}

/// A budget whose memory is reserved until it is dropped.
pub(super) fn budget(mut working: Working) -> Budget {
    Budget::reserving(move |bytes, later| {
        (later == 0 || working.check(bytes + later).is_ok()) && working.add(bytes).is_ok()
    })
}

fn new_budget(at: &Target<'_>) -> Result<Budget, Full> {
    at.working(0).map(budget)
}

/// Why a command on a document failed. Nothing was changed or written.
enum Failure {
    Refused(Refusal),
    /// An error with its code.
    Text(String),
}

impl Failure {
    fn report(self, out: &mut dyn ReplyWriter) -> Done {
        match self {
            Failure::Refused(refusal) => return Err(refusal),
            Failure::Text(text) => out.error(&text),
        }
        Ok(())
    }

    /// The error for a path without a match, or without one of the `wanted` type.
    fn missing(path: &[u8], wanted: Option<Type>) -> Failure {
        let more = match wanted {
            None => "",
            Some(Type::Array) => " or not an array",
            Some(Type::Object) => " or not an object",
            Some(Type::String) => " or not a string",
            Some(Type::Boolean) => " or not a bool",
            Some(_) => " or does not contains a number",
        };
        Failure::Text(format!("ERR Path '{}' does not exist{more}", String::from_utf8_lossy(path)))
    }

    fn wrong_type(wanted: Type, found: Type) -> Failure {
        let (wanted, found) = (wanted.name(), found.name());
        Failure::Text(format!(
            "WRONGTYPE wrong type of path value - expected {wanted} but found {found}"
        ))
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::Refused(refusal)
    }
}

impl From<&'static str> for Failure {
    fn from(text: &'static str) -> Failure {
        Failure::Refused(Refusal::Other(text))
    }
}

impl From<json::Error> for Failure {
    fn from(error: json::Error) -> Failure {
        match error {
            json::Error::OutOfMemory => Full.into(),
            json::Error::TooLong => errors::MANY_REPEATS.into(),
            other => Failure::Text(format!("ERR {other}")),
        }
    }
}

impl From<Full> for Failure {
    fn from(full: Full) -> Failure {
        Failure::Refused(full.into())
    }
}

/// A legacy path in the form with `$`, in which most errors name it.
fn with_dollar(legacy: &[u8]) -> Vec<u8> {
    match legacy {
        b"." => b"$".to_vec(),
        [b'.', ..] => [b"$", legacy].concat(),
        _ => [b"$.", legacy].concat(),
    }
}

fn integer(text: &[u8]) -> Result<i64, Failure> {
    Ok(number::integer(text).ok_or(errors::NOT_AN_INTEGER)?)
}

fn write_len(len: usize, out: &mut dyn ReplyWriter) {
    out.integer(len as i64);
}

fn write_number(number: Number, out: &mut dyn ReplyWriter) {
    match number {
        Number::Integer(integer) => out.integer(integer),
        Number::Float(float) => out.double(float),
    }
}

/// The most text in a reply about documents of `stored` bytes. Paths can repeat any part of them.
fn reply_bytes_max(stored: usize, out: &dyn ReplyWriter) -> usize {
    let added = (ADDED_REPLY_BYTES + ADDED_REPLY_TIMES * stored).min(VALUE_BYTES_MAX_RELAXED);
    stored + REPEATED_UNCHECKED_BYTES + out.repeated_bytes_max().min(added)
}

/// Checks that a reply may have a result for each match, with the text of its value if `has_text`.
fn check_reply(
    document: Document<'_>,
    matches: &Matches<'_>,
    has_text: bool,
    out: &dyn ReplyWriter,
) -> Result<(), Failure> {
    let stored = document.text(document.root()).len();
    let texts = if has_text { matches.text_bytes() } else { 0 };
    // A value takes two bytes or more, so all further matches are repeats.
    let repeats = matches.len().saturating_sub(stored / 2);
    match texts + repeats * DOCUMENT_RESULT_BYTES <= reply_bytes_max(stored, out) {
        true => Ok(()),
        false => Err(errors::MANY_REPEATS.into()),
    }
}

/// Reserves a reply of many values. Its buffer is copied whenever it grows.
fn reserve_list(budget: &Budget, bytes: usize) -> Result<(), json::Error> {
    budget.reserve(2 * bytes)
}

/// Applies the changes that were planned for the key's document.
fn apply(at: &mut Target<'_>, splices: &Splices, budget: &Budget) -> Result<(), Failure> {
    let mut edits = Edits::new();
    if !splices.is_empty() {
        edits.replace_text(splices.iter(), |bytes| budget.reserve(bytes))?;
    }
    Ok(at.change(Kind::Json, &edits)?)
}
