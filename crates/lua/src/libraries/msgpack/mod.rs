//! `cmsgpack`, with the choices of encodings and the error texts of lua-cmsgpack 0.4.

mod pack;
mod unpack;

use std::rc::Rc;

use mlua::{Lua, MultiValue, Table, Value};

use super::{Answer, Args, function};
use crate::limits::VALUES_MAX;
use crate::state::State;

const TOO_MANY_RESULTS: &str =
    "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)";

/// The functions of the library.
pub(crate) fn library(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let shared = Rc::clone(state);
    let pack = function(lua, state, "pack", move |lua, args| {
        if args.len() == 0 {
            return Err("bad argument #0 to 'pack' (MessagePack pack needs input.)".into());
        }
        let text = pack::pack(&shared, args.values())?;
        Ok(MultiValue::from_iter([Value::String(lua.create_string(text)?)]))
    })?;
    library.raw_set("pack", pack)?;
    let variants: [(&str, Variant); 3] = [
        ("unpack", |_, _| Ok((None, 0))),
        ("unpack_one", |lua, args| Ok((Some(1), args.integer_or(lua, 1, 0)?))),
        ("unpack_limit", |lua, args| {
            Ok((Some(args.integer(lua, 1)?), args.integer_or(lua, 2, 0)?))
        }),
    ];
    for (name, read) in variants {
        let shared = Rc::clone(state);
        let unpack = function(lua, state, name, move |lua, args| {
            let text = args.string(lua, 0)?;
            let (limit, offset) = read(lua, &args)?;
            unpack(lua, &shared, &text.as_bytes(), limit, offset)
        })?;
        library.raw_set(name, unpack)?;
    }
    Ok(library)
}

/// Reads how many values a function returns at most, and from where.
type Variant = fn(&Lua, &Args) -> Answer<(Option<i64>, i64)>;

/// The values in `text` from `offset` on. With a limit, where the next value begins comes first,
/// or -1 at the end.
fn unpack(lua: &Lua, state: &State, text: &[u8], limit: Option<i64>, offset: i64) -> Answer {
    let length = text.len();
    if limit.is_some_and(|limit| limit < 0) || offset < 0 {
        let text =
            format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
        return Err(text.into());
    }
    let Some(mut rest) = text.get(offset as usize..) else {
        let text = format!("Start offset {offset} greater than input length {length}.");
        return Err(text.into());
    };
    let mut values = MultiValue::new();
    while !rest.is_empty() && limit.is_none_or(|limit| (values.len() as i64) < limit) {
        if values.len() >= VALUES_MAX {
            return Err(TOO_MANY_RESULTS.into());
        }
        let value = unpack::value(lua, state, &mut rest, 0)?;
        values.push_back(value);
    }
    if limit.is_some() {
        let next = if rest.is_empty() { -1 } else { (length - rest.len()) as i64 };
        values.push_front(Value::Integer(next));
    }
    Ok(values)
}
