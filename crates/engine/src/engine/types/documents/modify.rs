//! The commands that change or remove the values at a path.

use super::{
    Failure, NO_KEY, apply, check_reply, integer, plan, with_dollar, write_len, write_number,
};
use crate::engine::execute::Target;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::json::{JsonCommand, JsonOp};
use json::{Arithmetic, Budget, Document, Editor, Node, Number, Path, Type, Value};
use values::Kind;

/// JSON.DEL and JSON.CLEAR.
pub(super) fn remove(
    at: &mut Target<'_>,
    op: JsonOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let (path, is_delete) = (Path::parse(op.path().0)?, op.command == JsonCommand::Delete);
    let (bytes_max, budget) = (at.store.value_bytes_max(), Budget::default());
    let count = match at.look(Kind::Json)?.get(0) {
        None if is_delete => 0,
        None => return Err(NO_KEY.into()),
        Some(_) if is_delete && path.is_root() => usize::from(at.remove()),
        Some(text) => {
            let document = Document::new(text, &budget);
            let nodes = document.select(&path)?;
            let (splices, count) = plan(document, bytes_max, |editor| match is_delete {
                true => editor.delete(&nodes),
                false => editor.clear(&nodes),
            })?;
            apply(at, &splices).map(|()| count)?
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

/// The result for one value.
enum Outcome {
    Len(usize),
    Boolean(bool),
    Number(Number),
    /// The text of an element, unless the array was empty.
    Popped(Option<Vec<u8>>),
}

impl Action {
    /// Parses the arguments after the path.
    fn parse(command: JsonCommand, args: Args<'_>, bytes_max: usize) -> Result<Action, Failure> {
        let value = |text: &[u8]| Value::parse(text, bytes_max);
        let values = |args: Args<'_>| args.iter().map(value).collect::<Result<Vec<_>, _>>();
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
                let (string, budget) = (value(args.get(0))?, Budget::default());
                let document = Document::new(string.text(), &budget);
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

    /// Changes a value, unless it has another type.
    fn perform(
        &self,
        editor: &mut Editor<'_>,
        document: Document<'_>,
        node: Node,
    ) -> Result<Option<Outcome>, json::Error> {
        let found = document.type_of(node);
        if self.wanted() != if found == Type::Integer { Type::Number } else { found } {
            return Ok(None);
        }
        Ok(Some(match *self {
            Action::Toggle => Outcome::Boolean(editor.toggle(node)?),
            Action::Calculate(how, by) => Outcome::Number(editor.calculate(node, how, by)?),
            Action::Append(ref string) => Outcome::Len(editor.append(node, string)?),
            Action::Insert(index, ref values) => Outcome::Len(editor.insert(node, index, values)?),
            Action::Pop(index) => {
                Outcome::Popped(editor.pop(node, index)?.map(|it| document.text(it).to_vec()))
            }
            Action::Trim(start, stop) => Outcome::Len(editor.trim(node, start, stop)?),
        }))
    }
}

/// The commands that have an [`Action`].
pub(super) fn modify(
    at: &mut Target<'_>,
    op: JsonOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let ((path, rest), bytes_max, budget) =
        (op.path(), at.store.value_bytes_max(), Budget::default());
    let action = Action::parse(op.command, rest, bytes_max)?;
    let document = Document::new(at.look(Kind::Json)?.get(0).ok_or(NO_KEY)?, &budget);
    let nodes = document.select(&Path::parse(path)?)?;
    check_reply(document, &nodes, matches!(action, Action::Pop(_)), out)?;
    let (splices, outcomes) = plan(document, bytes_max, |editor| {
        let each = nodes.iter().map(|node| action.perform(editor, document, *node));
        each.collect::<Result<Vec<_>, _>>()
    })?;
    // Numbers are returned as JSON text in RESP2, and always as a list in RESP3.
    let is_number = matches!(action, Action::Calculate(..));
    if !Path::is_legacy(path) || is_number && out.is_resp3() {
        apply(at, &splices)?;
        match is_number && !out.is_resp3() {
            true => out.bulk(&numbers_as_json(&outcomes)),
            false => write_list(&outcomes, out),
        }
        return Ok(());
    }
    let Some(last) = outcomes.into_iter().flatten().next_back() else {
        let is_as_given = op.command == JsonCommand::ArrayAppend;
        let named = if is_as_given { path.to_vec() } else { with_dollar(path) };
        return Err(Failure::missing(&named, Some(action.wanted())));
    };
    apply(at, &splices)?;
    match last {
        Outcome::Boolean(value) => out.bulk(value.to_string().as_bytes()),
        Outcome::Number(number) => {
            let mut text = Vec::new();
            number.write(&mut text);
            out.bulk(&text);
        }
        other => write_outcome(Some(&other), out),
    }
    Ok(())
}

fn numbers_as_json(outcomes: &[Option<Outcome>]) -> Vec<u8> {
    let mut text = vec![b'['];
    for outcome in outcomes {
        match outcome {
            Some(Outcome::Number(number)) => number.write(&mut text),
            _ => text.extend_from_slice(b"null"),
        }
        text.push(b',');
    }
    text.pop_if(|last| *last == b',');
    text.push(b']');
    text
}

fn write_list(outcomes: &[Option<Outcome>], out: &mut dyn ReplyWriter) {
    out.array(outcomes.len());
    outcomes.iter().for_each(|outcome| write_outcome(outcome.as_ref(), out));
}

fn write_outcome(outcome: Option<&Outcome>, out: &mut dyn ReplyWriter) {
    match outcome {
        Some(Outcome::Len(len)) => write_len(*len, out),
        Some(Outcome::Boolean(value)) => out.integer((*value).into()),
        Some(Outcome::Number(number)) => write_number(*number, out),
        Some(Outcome::Popped(Some(text))) => out.bulk(text),
        Some(Outcome::Popped(None)) | None => out.null(),
    }
}
