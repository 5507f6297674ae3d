//! The commands that describe the values at a path: their types, lengths, names and sizes.

use super::{
    Failure, NO_KEY, check_reply, integer, new_budget, reserve_list, with_dollar, write_len,
    write_number,
};
use crate::engine::execute::Target;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::json::JsonCommand::{
    self, ArrayIndex, ArrayLen, Memory, ObjectKeys, ObjectLen, Resp, StringLen,
};
use crabcache_protocol::command::types::json::JsonOp;
use json::{Document, Matches, Node, Path, Type, Value};
use values::Kind;

/// About the most that a type or a length takes in a reply.
const RESULT_BYTES: usize = 16;
/// About the most by which a name or a value in a reply is longer than its text.
const VALUE_HEAD_BYTES: usize = 6;
/// The reply about this much text is too short to be worth measuring.
const UNMEASURED_BYTES: usize = 16 * 1024;

pub(super) fn inspect(
    at: &mut Target<'_>,
    op: JsonOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let (command, (path, rest), budget) = (op.command, op.path(), new_budget(at)?);
    let is_legacy = Path::is_legacy(path);
    let Some(document) = Document::stored(at.read(Kind::Json)?, &budget) else {
        return no_key(command, path, out);
    };
    let parsed = Path::parse(path)?;
    let mut matches = document.select(&parsed)?;
    let wanted = match command {
        StringLen => Some(Type::String),
        ArrayLen | ArrayIndex => Some(Type::Array),
        ObjectLen | ObjectKeys => Some(Type::Object),
        _ => None,
    };
    let is_wanted = |node: Node| wanted.is_none_or(|wanted| document.type_of(node) == wanted);
    if is_legacy {
        matches.keep_first();
        check_legacy(command, path, wanted, matches.first().map(|node| document.type_of(node)))?;
    }
    check_reply(document, &matches, matches!(command, Resp | ObjectKeys), out)?;
    if command == Resp {
        // A reply cannot fail halfway, so its work is checked first.
        matches.try_for_each(|node| document.descend(node, |_| Ok(())))?;
    }
    let mut indices = Vec::new();
    if command == ArrayIndex {
        let value = Value::parse_within(rest.get(0), usize::MAX, &budget)?;
        let bound = |i| if i < rest.len() { integer(rest.get(i)) } else { Ok(0) };
        let (value, range) = (Document::new(value.text(), &budget), (bound(1)?, bound(2)?));
        budget.reserve(matches.len() * size_of::<i64>())?;
        indices.reserve_exact(matches.len());
        matches.try_for_each(|node| {
            if is_wanted(node) {
                indices.push(document.index_of(node, value, range)?.map_or(-1, |it| it as i64));
            }
            Ok::<_, json::Error>(())
        })?;
    }
    reserve_list(&budget, reply_bytes(command, document, &matches))?;
    wrap_type(command, out);
    match is_legacy {
        true if matches.is_empty() => out.null(),
        true => {}
        false => out.array(matches.len()),
    }
    let mut indices = indices.into_iter();
    matches.for_each(|node| match command {
        _ if !is_wanted(node) => out.null(),
        ArrayIndex => out.integer(indices.next().unwrap_or(-1)),
        _ => describe(command, document, node, out),
    });
    Ok(())
}

/// About the most that the reply takes.
fn reply_bytes(command: JsonCommand, document: Document<'_>, matches: &Matches<'_>) -> usize {
    let mut bytes = matches.len() * RESULT_BYTES;
    if matches!(command, Resp | ObjectKeys) && matches.text_bytes() > UNMEASURED_BYTES {
        matches.for_each(|node| {
            let text = document.text(node);
            if command == Resp {
                let values = text.iter().filter(|it| matches!(it, b',' | b':' | b'[' | b'{'));
                bytes += text.len() + values.count() * VALUE_HEAD_BYTES;
            } else if document.type_of(node) == Type::Object {
                let names = document.children(node).map(|member| document.quoted_name(member));
                bytes += names.map(|name| name.len() + VALUE_HEAD_BYTES).sum::<usize>();
            }
        });
    }
    bytes
}

/// In RESP3, the reply of JSON.TYPE is within one more array.
fn wrap_type(command: JsonCommand, out: &mut dyn ReplyWriter) {
    if command == JsonCommand::Type && out.is_resp3() {
        out.array(1);
    }
}

/// The commands differ in this as they do in RedisJSON.
fn no_key(command: JsonCommand, path: &[u8], out: &mut dyn ReplyWriter) -> Result<(), Failure> {
    match (command, Path::is_legacy(path)) {
        (ArrayIndex, _) => return Err(Failure::missing(path, None)),
        (ObjectLen, false) => return Err(Failure::missing(path, Some(Type::Object))),
        (StringLen | ArrayLen | ObjectKeys, false) => return Err(NO_KEY.into()),
        (Memory, true) => out.integer(0),
        (Memory, false) => out.array(0),
        _ => {
            wrap_type(command, out);
            out.null();
        }
    }
    Ok(())
}

/// Checks the type of a legacy path's first match. Where no match is no error, the reply is null.
fn check_legacy(
    command: JsonCommand,
    path: &[u8],
    wanted: Option<Type>,
    found: Option<Type>,
) -> Result<(), Failure> {
    match (command, wanted, found) {
        (JsonCommand::Type | ObjectLen | ObjectKeys, _, None) | (_, None, Some(_)) => Ok(()),
        (ArrayLen, _, None) => Err(Failure::missing(path, None)),
        (_, _, None) => Err(Failure::missing(&with_dollar(path), None)),
        _ if wanted == found => Ok(()),
        (ArrayLen, ..) => Err(Failure::missing(path, wanted)),
        (ObjectKeys, ..) => Err(Failure::missing(&with_dollar(path), wanted)),
        (_, Some(wanted), Some(found)) => Err(Failure::wrong_type(wanted, found)),
    }
}

fn describe(command: JsonCommand, document: Document<'_>, node: Node, out: &mut dyn ReplyWriter) {
    let children = document.children(node);
    match command {
        JsonCommand::Type => out.bulk(document.type_of(node).name().as_bytes()),
        Resp => write_tree(document, node, out),
        Memory => write_len(document.text(node).len(), out),
        StringLen => write_len(document.string_len(node), out),
        ObjectKeys => {
            out.array(children.clone().count());
            children.for_each(|member| out.bulk(&document.name(member)));
        }
        _ => write_len(children.count(), out),
    }
}

/// Writes a value as nested replies. An array or object begins with its opening bracket.
fn write_tree(document: Document<'_>, node: Node, out: &mut dyn ReplyWriter) {
    match (document.type_of(node), document.number(node)) {
        (_, Some(number)) => write_number(number, out),
        (Type::String, _) => out.bulk(&document.string(node)),
        (Type::Boolean, _) => out.simple(&String::from_utf8_lossy(document.text(node))),
        (kind @ (Type::Array | Type::Object), _) => {
            let (children, has_names) = (document.children(node), kind == Type::Object);
            out.array(1 + children.clone().count() * (1 + usize::from(has_names)));
            out.simple(if has_names { "{" } else { "[" });
            for child in children {
                if has_names {
                    out.bulk(&document.name(child));
                }
                write_tree(document, child, out);
            }
        }
        (Type::Null | Type::Integer | Type::Number, None) => out.null(),
    }
}
