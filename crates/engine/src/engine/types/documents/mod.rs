//! Commands on JSON documents. A document is a collection whose only element is its normalised
//! text. The crate `json` finds values in it and plans the edits.
//!
//! A path that begins with `$` gives a list with a result for each match, which is null for a value
//! of another type. A legacy path gives one result or an error.

mod get;
mod inspect;
mod modify;
mod set;

use super::{Done, Refusal};
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::limits::DOCUMENT_RESULT_BYTES;
use crate::limits::commands::REPEATED_UNCHECKED_BYTES;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::json::{JsonCommand, JsonOp, SeveralJson};
use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;
use json::{Budget, Document, Editor, Node, Number, Path, Splices, Type};
use values::{Edits, Kind, View};

const NO_KEY: &str = "ERR could not perform this operation on a key that doesn't exist";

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
    let found =
        Path::parse(path).and_then(|it| Document::new(text, &Budget::default()).select(&it));
    found.map_or(0, |found| found.len() as u64)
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
        Failure::Text(format!("ERR {error}"))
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
    stored + REPEATED_UNCHECKED_BYTES + out.repeated_bytes_max().min(VALUE_BYTES_MAX_RELAXED)
}

/// Checks that a reply may have a result for each node, with the text of its value if `has_text`.
fn check_reply(
    document: Document<'_>,
    nodes: &[Node],
    has_text: bool,
    out: &dyn ReplyWriter,
) -> Result<(), Failure> {
    let stored = document.text(document.root()).len();
    let texts = nodes.iter().filter(|_| has_text).map(|node| document.text(*node).len());
    // A value takes two bytes or more, so all further matches are repeats.
    let repeats = nodes.len().saturating_sub(stored / 2);
    match texts.sum::<usize>() + repeats * DOCUMENT_RESULT_BYTES <= reply_bytes_max(stored, out) {
        true => Ok(()),
        false => Err(errors::MANY_REPEATS.into()),
    }
}

/// Plans the changes that `edit` makes to a document, and also returns its result.
fn plan<'d, T>(
    document: Document<'d>,
    bytes_max: usize,
    edit: impl FnOnce(&mut Editor<'d>) -> Result<T, json::Error>,
) -> Result<(Splices, T), json::Error> {
    let mut editor = Editor::new(document, bytes_max);
    let result = edit(&mut editor)?;
    Ok((editor.finish()?, result))
}

/// Applies the changes that were planned for the key's document.
fn apply(at: &mut Target<'_>, splices: &Splices) -> Done {
    let mut edits = Edits::new();
    if !splices.is_empty() {
        edits.replace_text(splices.iter());
    }
    at.change(Kind::Json, &edits)
}
