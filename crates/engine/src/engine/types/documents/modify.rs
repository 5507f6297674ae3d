//! The commands that change or remove the values at a path.

use super::{
    Failure, NO_KEY, apply, check_reply, integer, new_budget, reserve_list, with_dollar, write_len,
    write_number,
};
use crate::engine::execute::Target;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::json::{JsonCommand, JsonOp};
use json::{Arithmetic, Budget, Document, Editor, Node, Number, Path, Type, Value};
use values::Kind;

/// About the most by which a result in a reply is longer than its text.
const RESULT_HEAD_BYTES: usize = 6;

/// JSON.DEL and JSON.CLEAR.
pub(super) fn remove(
    at: &mut Target<'_>,
    op: JsonOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let (path, is_delete) = (Path::parse(op.path().0)?, op.command == JsonCommand::Delete);
    let (bytes_max, budget) = (at.store.value_bytes_max(), new_budget(at)?);
    let count = match Document::stored(at.look(Kind::Json)?, &budget) {
        None if is_delete => 0,
        None => return Err(NO_KEY.into()),
        Some(_) if is_delete && path.is_root() => usize::from(at.remove()),
        Some(document) => {
            let matches = document.select(&path)?;
            let (splices, count) = Editor::plan(document, bytes_max, |editor| match is_delete {
                true => editor.delete(&matches),
                false => editor.clear(&matches),
            })?;
            apply(at, &splices, &budget).map(|()| count)?
        }
    };
    write_len(count, out);
    Ok(())
}

/// What a command does to each value of its type.
enum Action {
    Toggle,
    Calculate(Arithmetic, Number),
    Append(Value),
    Insert(Option<i64>, Vec<Value>),
    Pop(i64),
    Trim(i64, i64),
}

/// The results of a command are kept as text until the document has changed, which takes far less
/// memory than a table. Each is a number or a removed element, and ends with a line break. It is
/// empty for a value of another type, and this for an array without elements.
const NO_ELEMENT: &[u8] = b"-";

impl Action {
    /// Parses the arguments after the path.
    fn parse(
        command: JsonCommand,
        args: Args<'_>,
        bytes_max: usize,
        budget: &Budget,
    ) -> Result<Action, Failure> {
        let value = |text: &[u8]| Value::parse_within(text, bytes_max, budget);
        let values = |args: Args<'_>| {
            budget.reserve(args.len() * size_of::<Value>())?;
            let mut values = Vec::with_capacity(args.len());
            args.iter().try_for_each(|text| value(text).map(|it| values.push(it))).map(|()| values)
        };
        let calculate = |how| {
            let by = Number::of(value(args.get(0))?.text()).ok_or("ERR bad input number")?;
            Ok::<_, Failure>(Action::Calculate(how, by))
        };
        Ok(match command {
            JsonCommand::Toggle => Action::Toggle,
            JsonCommand::Add => calculate(Arithmetic::Add)?,
            JsonCommand::Multiply => calculate(Arithmetic::Multiply)?,
            JsonCommand::Power => calculate(Arithmetic::Power)?,
            JsonCommand::StringAppend => {
                let string = value(args.get(0))?;
                let document = Document::within(string.text(), budget);
                match document.type_of(document.root()) {
                    Type::String => Action::Append(string),
                    other => return Err(Failure::wrong_type(Type::String, other)),
                }
            }
            JsonCommand::ArrayAppend => Action::Insert(None, values(args)?),
            JsonCommand::ArrayInsert => {
                Action::Insert(Some(integer(args.get(0))?), values(args.from(1))?)
            }
            JsonCommand::ArrayPop => Action::Pop(args.iter().next().map_or(Ok(-1), integer)?),
            JsonCommand::ArrayTrim => Action::Trim(integer(args.get(0))?, integer(args.get(1))?),
            other => unreachable!("{other:?} has no action"),
        })
    }

    fn wanted(&self) -> Type {
        match self {
            Action::Toggle => Type::Boolean,
            Action::Calculate(..) => Type::Number,
            Action::Append(_) => Type::String,
            Action::Insert(..) | Action::Pop(_) | Action::Trim(..) => Type::Array,
        }
    }

    /// Changes a value and reports its result. Returns `false` if it has another type.
    fn perform(
        &self,
        editor: &mut Editor<'_>,
        document: Document<'_>,
        node: Node,
    ) -> Result<bool, json::Error> {
        let found = document.type_of(node);
        if self.wanted() != if found == Type::Integer { Type::Number } else { found } {
            return Ok(false);
        }
        let len = |len: usize| Number::Integer(len as i64);
        let result = match *self {
            Action::Toggle => Number::Integer(editor.toggle(node)?.into()),
            Action::Calculate(how, by) => editor.calculate(node, how, by)?,
            Action::Append(ref string) => len(editor.append(node, string)?),
            Action::Insert(index, ref values) => len(editor.insert(node, index, values)?),
            Action::Trim(start, stop) => len(editor.trim(node, start, stop)?),
            Action::Pop(index) => {
                let element = editor.pop(node, index)?;
                editor.report(element.map_or(NO_ELEMENT, |it| document.text(it)))?;
                return Ok(true);
            }
        };
        result.with_text(|text| editor.report(text)).map(|()| true)
    }

    fn write_result(&self, result: &[u8], out: &mut dyn ReplyWriter) {
        match (self, result) {
            (_, b"" | NO_ELEMENT) => out.null(),
            (Action::Pop(_), element) => out.bulk(element),
            _ => write_number(Number::of(result).expect("the action has reported a number"), out),
        }
    }
}

/// The commands that have an [`Action`].
pub(super) fn modify(
    at: &mut Target<'_>,
    op: JsonOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let ((path, rest), bytes_max, budget) =
        (op.path(), at.store.value_bytes_max(), new_budget(at)?);
    let action = Action::parse(op.command, rest, bytes_max, &budget)?;
    let document = Document::stored(at.look(Kind::Json)?, &budget).ok_or(NO_KEY)?;
    let parsed = Path::parse(path)?;
    let matches = document.select(&parsed)?;
    check_reply(document, &matches, matches!(action, Action::Pop(_)), out)?;
    // Numbers are returned as JSON text in RESP2, and always as a list in RESP3.
    let is_number = matches!(action, Action::Calculate(..));
    let is_list = !Path::is_legacy(path) || is_number && out.is_resp3();
    let is_json = is_list && is_number && !out.is_resp3();
    let [start, missing, end] = if is_json { ["[", "null", ","] } else { ["", "", "\n"] };
    let (mut splices, ()) = Editor::plan(document, bytes_max, |editor| {
        editor.report(start.as_bytes())?;
        editor.each(&matches, |editor, node| {
            if !action.perform(editor, document, node)? {
                editor.report(missing.as_bytes())?;
            }
            editor.report(end.as_bytes())
        })
    })?;
    let (mut results, count) = (splices.take_results(), matches.len());
    if is_json {
        results.pop_if(|last| *last == b',');
        results.push(b']');
        budget.reserve(results.len())?;
        apply(at, &splices, &budget)?;
        out.bulk(&results);
        return Ok(());
    }
    let mut each = results.split(|byte| *byte == b'\n');
    if is_list {
        reserve_list(&budget, results.len() + count * RESULT_HEAD_BYTES)?;
        apply(at, &splices, &budget)?;
        out.array(count);
        each.take(count).for_each(|result| action.write_result(result, out));
        return Ok(());
    }
    let Some(last) = each.rfind(|result| !result.is_empty()) else {
        let is_as_given = op.command == JsonCommand::ArrayAppend;
        let named = if is_as_given { path.to_vec() } else { with_dollar(path) };
        return Err(Failure::missing(&named, Some(action.wanted())));
    };
    budget.reserve(last.len())?;
    apply(at, &splices, &budget)?;
    match action {
        Action::Toggle => out.bulk(if last == b"1" { b"true" } else { b"false" }),
        Action::Calculate(..) => out.bulk(last),
        _ => action.write_result(last, out),
    }
    Ok(())
}
