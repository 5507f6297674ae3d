//! Turns the value of a script into a reply, and the report of its error into a failure. Raises no
//! error while the runtime has no limit on memory, so it needs no protected call.

use std::ffi::{CStr, c_int};

use mlua::ffi;

use super::{Failure, LEVEL_SLOTS, Stack};
use crate::host::Reply;
use crate::limits::{DEPTH_MAX, ERROR_BYTES_MAX};
use crate::state::State;

const TOO_DEEP: &str = "ERR reached lua stack limit";

/// A value on a stack, which stays there while this exists.
#[derive(Clone, Copy)]
enum Value<'s> {
    Nil,
    Boolean(bool),
    Number(f64),
    Integer(i64),
    String(&'s [u8]),
    Table(Table<'s>),
    Other,
}

/// A table on a stack.
#[derive(Clone, Copy)]
struct Table<'s> {
    stack: &'s Stack,
    /// Its position from the bottom.
    slot: c_int,
}

impl Stack {
    /// Shows the value on top.
    fn look<T>(&self, at: impl FnOnce(Value<'_>) -> T) -> T {
        self.look_at(-1, at)
    }

    /// Shows a value, counted from the top. It cannot outlive `at`, which removes none.
    fn look_at<T>(&self, slot: c_int, at: impl FnOnce(Value<'_>) -> T) -> T {
        let lua = self.0;
        // SAFETY: the slot exists and is read as its type. Strings do not move.
        at(unsafe {
            match ffi::lua_type(lua, slot) {
                ffi::LUA_TNIL => Value::Nil,
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(lua, slot) != 0),
                ffi::LUA_TNUMBER => Value::Number(ffi::lua_tonumber(lua, slot)),
                ffi::LUA_TINTEGER => {
                    Value::Integer(ffi::lua_tointeger64(lua, slot, std::ptr::null_mut()))
                }
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let start = ffi::lua_tolstring(lua, slot, &raw mut len);
                    Value::String(std::slice::from_raw_parts(start.cast(), len))
                }
                ffi::LUA_TTABLE => {
                    Value::Table(Table { stack: self, slot: ffi::lua_absindex(lua, slot) })
                }
                _ => Value::Other,
            }
        })
    }

    /// Shows the value on top and removes it.
    fn take<T>(&self, at: impl FnOnce(Value<'_>) -> T) -> T {
        let seen = self.look(at);
        // SAFETY: the value is on top again.
        unsafe { ffi::lua_pop(self.0, 1) };
        seen
    }

    /// Makes space for what is read from a table; false if there is none.
    fn reserve(&self) -> bool {
        // SAFETY: this reports a failure instead of raising it.
        unsafe { ffi::lua_checkstack(self.0, LEVEL_SLOTS) != 0 }
    }
}

/// These need the space of [`Stack::reserve`].
impl Table<'_> {
    fn field<T>(self, name: &CStr, at: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: the slot holds a table, and there is a free one.
        unsafe { ffi::lua_rawgetfield(self.stack.0, self.slot, name.as_ptr()) };
        self.stack.take(at)
    }

    /// Shows a field if it is a string.
    fn string<T>(self, name: &CStr, at: impl FnOnce(&[u8]) -> T) -> Option<T> {
        self.field(
            name,
            |value| if let Value::String(text) = value { Some(at(text)) } else { None },
        )
    }

    /// Shows a field if it is a table.
    fn table<T>(self, name: &CStr, at: impl FnOnce(Table<'_>) -> T) -> Option<T> {
        self.field(
            name,
            |value| if let Value::Table(table) = value { Some(at(table)) } else { None },
        )
    }

    fn element<T>(self, index: c_int, at: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: the slot holds a table, and there is a free one.
        unsafe { ffi::lua_rawgeti_(self.stack.0, self.slot, index) };
        self.stack.take(at)
    }

    /// Shows keys with their values until `visit` returns false.
    fn pairs(self, mut visit: impl FnMut(Value<'_>, Value<'_>) -> bool) {
        let (stack, mut next) = (self.stack, 0);
        loop {
            // SAFETY: the slot holds a table, and there are two free ones.
            next = unsafe { ffi::lua_rawiter(stack.0, self.slot, next) };
            if next < 0 {
                return;
            }
            let goes_on = stack.look_at(-2, |key| stack.look(|value| visit(key, value)));
            // SAFETY: key and value are on top again.
            unsafe { ffi::lua_pop(stack.0, 2) };
            if !goes_on {
                return;
            }
        }
    }
}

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
            Value::Integer(number) => Reply::Integer(number),
            Value::Number(number) => Reply::Integer(integer(number)),
            Value::Boolean(value) if self.state.resp.get() == 3 => Reply::Boolean(value),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Table(table) if depth >= DEPTH_MAX || !table.stack.reserve() => {
                Reply::error(TOO_DEEP)
            }
            Value::Table(table) => {
                self.special(table, depth).unwrap_or_else(|| self.array(table, depth))
            }
            Value::Boolean(false) | Value::Nil | Value::Other => Reply::Null,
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
        table.pairs(|key, value| {
            pairs.push((self.reply(key, depth + 1), self.reply(value, depth + 1)));
            self.bytes_left.is_some()
        });
        Reply::Map(pairs)
    }

    fn set(&mut self, table: Table<'_>, depth: usize) -> Reply {
        let mut values = Vec::new();
        table.pairs(|key, _| {
            values.push(self.reply(key, depth + 1));
            self.bytes_left.is_some()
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
        Value::Integer(number) => Some(number as f64),
        _ => None,
    }
}

/// A number without its fraction. What no integer can hold is the lowest, as in C on most machines.
fn integer(number: f64) -> i64 {
    const END: f64 = (1u64 << 63) as f64;
    if (-END..END).contains(&number) { number as i64 } else { i64::MIN }
}
