//! JSON documents. The engine parses the paths and values, since their results are not borrowed.

use super::{SeveralOp, TypedOp, on_key, on_several};
use crate::command::parse::{Action, Call, Parsed};
use crate::command::{Args, Command, KeyOp, Names};

/// A command on one document.
#[derive(Clone, Copy, Debug)]
pub struct JsonOp<'a> {
    /// Which command it is.
    pub command: JsonCommand,
    /// Its arguments after the key.
    pub args: Args<'a>,
}

/// The commands on one document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonCommand {
    /// JSON.GET.
    Get,
    /// JSON.TYPE.
    Type,
    /// JSON.RESP.
    Resp,
    /// JSON.DEBUG MEMORY.
    Memory,
    /// JSON.STRLEN.
    StringLen,
    /// JSON.ARRLEN.
    ArrayLen,
    /// JSON.ARRINDEX.
    ArrayIndex,
    /// JSON.OBJLEN.
    ObjectLen,
    /// JSON.OBJKEYS.
    ObjectKeys,
    /// JSON.SET.
    Set,
    /// JSON.MERGE.
    Merge,
    /// JSON.DEL and JSON.FORGET.
    Delete,
    /// JSON.CLEAR.
    Clear,
    /// JSON.TOGGLE.
    Toggle,
    /// JSON.NUMINCRBY.
    Add,
    /// JSON.NUMMULTBY.
    Multiply,
    /// JSON.NUMPOWBY.
    Power,
    /// JSON.STRAPPEND.
    StringAppend,
    /// JSON.ARRAPPEND.
    ArrayAppend,
    /// JSON.ARRINSERT.
    ArrayInsert,
    /// JSON.ARRPOP.
    ArrayPop,
    /// JSON.ARRTRIM.
    ArrayTrim,
}

/// A command on several documents.
#[derive(Clone, Copy, Debug)]
pub enum SeveralJson<'a> {
    /// JSON.MGET of this path.
    Get(&'a [u8]),
    /// JSON.MSET: key, path, value, key, path, value …
    Set(Args<'a>),
}

impl<'a> JsonOp<'a> {
    /// The path, which is the root if none is given, and the arguments after it. JSON.GET may have
    /// options before its paths.
    pub fn path(self) -> (&'a [u8], Args<'a>) {
        match self.args.len() > usize::from(self.command == JsonCommand::StringAppend) {
            true => (self.args.get(0), self.args.from(1)),
            false => (b".", self.args),
        }
    }
}

/// Whether a path may match more than one value, judged without parsing it.
pub fn may_match_several(path: &[u8]) -> bool {
    path.iter().any(|byte| b"*,:?".contains(byte)) || path.windows(2).any(|two| two == b"..")
}

/// Parses all commands whose first argument is their only key.
pub(in crate::command) fn on_document(call: Call<'_>) -> Parsed<'_> {
    const ANY: usize = usize::MAX;
    let (command, args_max) = match call.spec.name {
        "json.get" => (JsonCommand::Get, ANY),
        "json.set" => (JsonCommand::Set, ANY),
        "json.type" => (JsonCommand::Type, 1),
        "json.resp" => (JsonCommand::Resp, 1),
        "json.strlen" => (JsonCommand::StringLen, 1),
        "json.arrlen" => (JsonCommand::ArrayLen, 1),
        "json.arrindex" => (JsonCommand::ArrayIndex, 4),
        "json.objlen" => (JsonCommand::ObjectLen, 1),
        "json.objkeys" => (JsonCommand::ObjectKeys, 1),
        "json.merge" => (JsonCommand::Merge, ANY),
        "json.del" | "json.forget" => (JsonCommand::Delete, 1),
        "json.clear" => (JsonCommand::Clear, 1),
        "json.toggle" => (JsonCommand::Toggle, 1),
        "json.numincrby" => (JsonCommand::Add, 2),
        "json.nummultby" => (JsonCommand::Multiply, 2),
        "json.numpowby" => (JsonCommand::Power, 2),
        "json.strappend" => (JsonCommand::StringAppend, 2),
        "json.arrappend" => (JsonCommand::ArrayAppend, ANY),
        "json.arrinsert" => (JsonCommand::ArrayInsert, ANY),
        "json.arrpop" => (JsonCommand::ArrayPop, 2),
        "json.arrtrim" => (JsonCommand::ArrayTrim, 3),
        name => unreachable!("{name} is not a command on one document"),
    };
    match call.args.from(2) {
        args if args.len() > args_max => Err(call.wrong_number()),
        args => on_key(call, TypedOp::Json(JsonOp { command, args })),
    }
}

pub(in crate::command) fn debug_memory(call: Call<'_>) -> Parsed<'_> {
    if call.args.len() > 4 {
        return Err(call.wrong_number());
    }
    let op = JsonOp { command: JsonCommand::Memory, args: call.args.from(3) };
    Ok(Action::Data(Command::Key(call.args.get(2), KeyOp::Typed(TypedOp::Json(op)))))
}

pub(in crate::command) fn mget(call: Call<'_>) -> Parsed<'_> {
    let last = call.args.len() - 1;
    let names = Names { first: None, words: call.args.take(last).from(1) };
    on_several(names, SeveralOp::Json(SeveralJson::Get(call.args.get(last))))
}

pub(in crate::command) fn mset(call: Call<'_>) -> Parsed<'_> {
    let words = call.args.from(1);
    if !words.len().is_multiple_of(3) {
        return Err(call.wrong_number());
    }
    on_several(Names { first: None, words }, SeveralOp::Json(SeveralJson::Set(words)))
}
