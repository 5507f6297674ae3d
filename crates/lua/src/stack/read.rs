//! Turns the value of a script into a reply, and the report of its error into a failure. Raises no
//! error while the runtime has no limit on memory, so it needs no protected call.

use super::{Failure, Stack, Table, Value};
use crate::host::Reply;
use crate::limits::{DEPTH_MAX, ERROR_BYTES_MAX};
use crate::state::State;

const TOO_DEEP: &str = "ERR reached lua stack limit";

/// The reply that the value on top stands for. It is incomplete if the run was stopped meanwhile.
pub(super) fn reply(stack: &Stack, state: &State) -> Reply {
    let bytes_max = state.text_bytes_max();
    let mut reader = Reader { state, bytes_left: Some(bytes_max) };
    let reply = stack.look(|value| reader.reply(value, 0));
    match reader.bytes_left {
        Some(_) => reply,
        None => Reply::error(format!("ERR the script's reply exceeds {bytes_max} bytes")),
    }
}

/// The failure of which the report is on top.
pub(super) fn failure(stack: &Stack) -> Failure {
    let text = |bytes: &[u8]| {
        String::from_utf8_lossy(&bytes[..bytes.len().min(ERROR_BYTES_MAX)]).into_owned()
    };
    stack.look(|report| {
        let Value::Table(report) = report else {
            // There was no memory left to describe the error.
            return Failure { text: "ERR not enough memory".into(), place: None };
        };
        let place = report.string(c"source", text).zip(report.field(c"line", number));
        Failure {
            text: report.string(c"text", text).unwrap_or_else(|| "ERR".into()),
            place: place.map(|(source, line)| format!("{source}:{line}")),
        }
    })
}

struct Reader<'a> {
    state: &'a State,
    /// `None` when the reply is too long, or the run was stopped.
    bytes_left: Option<usize>,
}

impl Reader<'_> {
    fn reply(&mut self, value: Value<'_>, depth: usize) -> Reply {
        self.count(size_of::<Reply>());
        if self.bytes_left.is_none() || self.state.step().is_err() {
            self.bytes_left = None;
            return Reply::Null;
        }
        match value {
            Value::String(text) => Reply::Bulk(self.text(text)),
            Value::Number(number) => Reply::Integer(integer(number)),
            Value::Boolean(value) if self.state.resp.get() == 3 => Reply::Boolean(value),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Table(table) if depth >= DEPTH_MAX || !table.reserve() => Reply::error(TOO_DEEP),
            Value::Table(table) => {
                self.special(table, depth).unwrap_or_else(|| self.array(table, depth))
            }
            _ => Reply::Null,
        }
    }

    fn count(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.and_then(|left| left.checked_sub(bytes));
    }

    fn text(&mut self, text: &[u8]) -> Vec<u8> {
        self.count(text.len());
        if self.bytes_left.is_some() { text.to_vec() } else { Vec::new() }
    }

    /// Text that has to be one line.
    fn line(&mut self, text: &[u8]) -> Vec<u8> {
        let mut line = self.text(text);
        line.iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')).for_each(|byte| *byte = b' ');
        line
    }

    /// The reply of a table whose fields say what it is.
    fn special(&mut self, table: Table<'_>, depth: usize) -> Option<Reply> {
        table
            .string(c"err", |text| Reply::Error(self.line(text)))
            .or_else(|| table.string(c"ok", |text| Reply::Simple(self.line(text))))
            .or_else(|| table.field(c"double", number).map(Reply::Double))
            .or_else(|| table.string(c"big_number", |text| Reply::BigNumber(self.line(text))))
            .or_else(|| table.table(c"verbatim_string", |fields| self.verbatim(fields)).flatten())
            .or_else(|| table.table(c"map", |map| self.map(map, depth)))
            .or_else(|| table.table(c"set", |set| self.set(set, depth)))
    }

    fn verbatim(&mut self, fields: Table<'_>) -> Option<Reply> {
        let mut format = *b"txt";
        fields.string(c"format", |given| {
            format.iter_mut().zip(given).for_each(|(letter, byte)| *letter = *byte);
        })?;
        fields.string(c"string", |text| Reply::Verbatim { format, text: self.text(text) })
    }

    fn map(&mut self, table: Table<'_>, depth: usize) -> Reply {
        let mut pairs = Vec::new();
        let _ = table.pairs(|key, value| {
            pairs.push((self.reply(key, depth + 1), self.reply(value, depth + 1)));
            self.bytes_left.map(drop).ok_or(())
        });
        Reply::Map(pairs)
    }

    fn set(&mut self, table: Table<'_>, depth: usize) -> Reply {
        let mut values = Vec::new();
        let _ = table.keys(|key| {
            values.push(self.reply(key, depth + 1));
            self.bytes_left.map(drop).ok_or(())
        });
        Reply::Set(values)
    }

    /// The values of a table up to the first nil.
    fn array(&mut self, table: Table<'_>, depth: usize) -> Reply {
        let mut reply = |value: Value<'_>| {
            let is_end = matches!(value, Value::Nil) || self.bytes_left.is_none();
            (!is_end).then(|| self.reply(value, depth + 1))
        };
        Reply::Array((1..).map_while(|index| table.element(index, &mut reply)).collect())
    }
}

fn number(value: Value<'_>) -> Option<f64> {
    match value {
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// A number without its fraction. What no integer can hold is the lowest, as in C on most machines.
fn integer(number: f64) -> i64 {
    const END: f64 = (1u64 << 63) as f64;
    if (-END..END).contains(&number) { number as i64 } else { i64::MIN }
}
