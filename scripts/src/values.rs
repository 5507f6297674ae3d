//! Turns the value of a script into a reply.

use mlua::{Lua, LuaString, Table, Value};

use crate::host::Reply;
use crate::limits::DEPTH_MAX;
use crate::state::State;

/// The names of the fields that give tables a meaning.
pub(crate) struct Fields {
    err: LuaString,
    ok: LuaString,
    double: LuaString,
    big_number: LuaString,
    verbatim_string: LuaString,
    format: LuaString,
    string: LuaString,
    map: LuaString,
    set: LuaString,
}

impl Fields {
    pub(crate) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self {
            err: lua.create_string("err")?,
            ok: lua.create_string("ok")?,
            double: lua.create_string("double")?,
            big_number: lua.create_string("big_number")?,
            verbatim_string: lua.create_string("verbatim_string")?,
            format: lua.create_string("format")?,
            string: lua.create_string("string")?,
            map: lua.create_string("map")?,
            set: lua.create_string("set")?,
        })
    }

    /// The reply that a script's value stands for, of at most `bytes_max` bytes.
    pub(crate) fn reply(
        &self,
        state: &State,
        value: &Value,
        bytes_max: usize,
    ) -> mlua::Result<Reply> {
        let mut reader = Reader { fields: self, state, bytes_left: Some(bytes_max) };
        let reply = reader.reply(value, 0)?;
        Ok(match reader.bytes_left {
            Some(_) => reply,
            None => Reply::error(format!("ERR the script's reply has over {bytes_max} bytes")),
        })
    }
}

struct Reader<'a> {
    fields: &'a Fields,
    state: &'a State,
    /// `None` when the reply is too long.
    bytes_left: Option<usize>,
}

impl Reader<'_> {
    fn reply(&mut self, value: &Value, depth: usize) -> mlua::Result<Reply> {
        self.state.step()?;
        self.count(size_of::<Reply>());
        if self.bytes_left.is_none() {
            return Ok(Reply::Null);
        }
        Ok(match value {
            Value::String(text) => Reply::Bulk(self.text(text)),
            Value::Integer(number) => Reply::Integer(*number),
            Value::Number(number) => Reply::Integer(integer(*number)),
            Value::Boolean(value) if self.state.resp.get() == 3 => Reply::Boolean(*value),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Table(_) if depth >= DEPTH_MAX => Reply::error("ERR reached lua stack limit"),
            Value::Table(table) => match self.special(table, depth)? {
                Some(reply) => reply,
                None => self.array(table, depth)?,
            },
            _ => Reply::Null,
        })
    }

    fn count(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.and_then(|left| left.checked_sub(bytes));
    }

    fn text(&mut self, text: &LuaString) -> Vec<u8> {
        let text = text.as_bytes();
        self.count(text.len());
        if self.bytes_left.is_some() { text.to_vec() } else { Vec::new() }
    }

    /// Text that has to be one line.
    fn line(&mut self, text: &LuaString) -> Vec<u8> {
        let mut line = self.text(text);
        line.iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')).for_each(|byte| *byte = b' ');
        line
    }

    /// The reply of a table whose fields say what it is.
    fn special(&mut self, table: &Table, depth: usize) -> mlua::Result<Option<Reply>> {
        let fields = self.fields;
        if let Value::String(text) = table.raw_get(&fields.err)? {
            return Ok(Some(Reply::Error(self.line(&text))));
        }
        if let Value::String(text) = table.raw_get(&fields.ok)? {
            return Ok(Some(Reply::Simple(self.line(&text))));
        }
        match table.raw_get(&fields.double)? {
            Value::Number(number) => return Ok(Some(Reply::Double(number))),
            Value::Integer(number) => return Ok(Some(Reply::Double(number as f64))),
            _ => {}
        }
        if let Value::String(text) = table.raw_get(&fields.big_number)? {
            return Ok(Some(Reply::BigNumber(self.line(&text))));
        }
        if let Value::Table(verbatim) = table.raw_get(&fields.verbatim_string)?
            && let Value::String(format) = verbatim.raw_get(&fields.format)?
            && let Value::String(text) = verbatim.raw_get(&fields.string)?
        {
            let mut letters = *b"txt";
            let format = format.as_bytes();
            letters.iter_mut().zip(format.iter()).for_each(|(letter, byte)| *letter = *byte);
            return Ok(Some(Reply::Verbatim { format: letters, text: self.text(&text) }));
        }
        if let Value::Table(map) = table.raw_get(&fields.map)? {
            let mut pairs = Vec::new();
            for pair in map.pairs::<Value, Value>() {
                let (key, value) = pair?;
                pairs.push((self.reply(&key, depth + 1)?, self.reply(&value, depth + 1)?));
            }
            return Ok(Some(Reply::Map(pairs)));
        }
        if let Value::Table(set) = table.raw_get(&fields.set)? {
            let mut values = Vec::new();
            for pair in set.pairs::<Value, Value>() {
                values.push(self.reply(&pair?.0, depth + 1)?);
            }
            return Ok(Some(Reply::Set(values)));
        }
        Ok(None)
    }

    /// The values of a table up to the first nil.
    fn array(&mut self, table: &Table, depth: usize) -> mlua::Result<Reply> {
        let mut values = Vec::new();
        for index in 1.. {
            match table.raw_get(index)? {
                Value::Nil => break,
                value => values.push(self.reply(&value, depth + 1)?),
            }
            if self.bytes_left.is_none() {
                break;
            }
        }
        Ok(Reply::Array(values))
    }
}

/// A number without its fraction. What no integer can hold is the lowest, as in C on most machines.
fn integer(number: f64) -> i64 {
    const END: f64 = (1u64 << 63) as f64;
    if (-END..END).contains(&number) { number as i64 } else { i64::MIN }
}
