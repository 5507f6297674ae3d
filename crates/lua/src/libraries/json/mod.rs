//! `cjson`, with the settings and error texts of lua-cjson 2.1.

mod decode;
mod encode;

use std::cell::Cell;
use std::rc::Rc;

use mlua::{IntoLuaMulti, Lua, Table, Value};

use super::{Answer, Args, function};
use crate::state::State;

/// How deep JSON may be nested, whatever a script sets.
const NESTING_MAX: u32 = 1000;

/// The field of a metatable that marks its table as an array, even if that is empty.
const ARRAY_MARK: &str = "__is_cjson_array";

/// What a script can set. Each run begins with the defaults.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    /// Whether sparse arrays become objects instead of errors.
    sparse_convert: bool,
    /// An array is sparse when its last index is more than so many times its length. 0: never.
    sparse_ratio: i64,
    /// Up to this index no array is sparse.
    sparse_safe: i64,
    encode_depth_max: i64,
    decode_depth_max: i64,
    /// Significant digits of numbers.
    precision: usize,
    encode_invalid: Invalid,
    /// Whether infinity, NaN and hexadecimal numbers are read.
    decode_invalid: bool,
    keep_buffer: bool,
    /// Whether decoded arrays get a metatable that makes `encode` write them as arrays.
    mark_arrays: bool,
}

/// What becomes of numbers that JSON does not know.
#[derive(Clone, Copy, PartialEq)]
enum Invalid {
    Refuse,
    Write,
    Null,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: i64::from(NESTING_MAX),
            decode_depth_max: i64::from(NESTING_MAX),
            precision: 14,
            encode_invalid: Invalid::Refuse,
            decode_invalid: true,
            keep_buffer: true,
            mark_arrays: false,
        }
    }
}

type Shared = Rc<Cell<Settings>>;

/// The functions of the library, with settings of their own.
pub(crate) fn library(lua: &Lua, state: &Rc<State>, settings: &Shared) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let (shared, own) = (Rc::clone(state), Rc::clone(settings));
    let encode = function(lua, state, "encode", move |lua, args| {
        one_argument(&args)?;
        let text = encode::encode(&shared, own.get(), args.value(0))?;
        Ok(lua.create_string(text)?.into_lua_multi(lua)?)
    })?;
    library.raw_set("encode", encode)?;
    let (shared, own) = (Rc::clone(state), Rc::clone(settings));
    let decode = function(lua, state, "decode", move |lua, args| {
        one_argument(&args)?;
        let text = args.string(lua, 0)?;
        let value = decode::decode(lua, &shared, own.get(), &text.as_bytes())?;
        Ok(value.into_lua_multi(lua)?)
    })?;
    library.raw_set("decode", decode)?;
    for (name, set) in SETTERS {
        let own = Rc::clone(settings);
        let setter = function(lua, state, name, move |lua, args| {
            let mut settings = own.get();
            let values = set(lua, &args, &mut settings)?;
            own.set(settings);
            Ok(values.into_iter().collect())
        })?;
        library.raw_set(name, setter)?;
    }
    Ok(library)
}

fn one_argument(args: &Args) -> Answer<()> {
    if args.len() == 1 { Ok(()) } else { Err(args.bad(0, "expected 1 argument")) }
}

/// Sets what the arguments say, if any, and returns what is set then.
type Set = fn(&Lua, &Args, &mut Settings) -> Answer<Vec<Value>>;

const SETTERS: [(&str, Set); 8] = [
    ("encode_sparse_array", |lua, args, settings| {
        set_bool(args, &mut settings.sparse_convert)?;
        set_integer(lua, args, 1, 0..=i64::from(i32::MAX), &mut settings.sparse_ratio)?;
        set_integer(lua, args, 2, 0..=i64::from(i32::MAX), &mut settings.sparse_safe)?;
        Ok(vec![
            Value::Boolean(settings.sparse_convert),
            Value::Number(settings.sparse_ratio as f64),
            Value::Number(settings.sparse_safe as f64),
        ])
    }),
    ("encode_max_depth", |lua, args, settings| {
        set_integer(lua, args, 0, 1..=i64::from(i32::MAX), &mut settings.encode_depth_max)?;
        Ok(vec![Value::Number(settings.encode_depth_max as f64)])
    }),
    ("decode_max_depth", |lua, args, settings| {
        set_integer(lua, args, 0, 1..=i64::from(i32::MAX), &mut settings.decode_depth_max)?;
        Ok(vec![Value::Number(settings.decode_depth_max as f64)])
    }),
    ("encode_number_precision", |lua, args, settings| {
        let mut precision = settings.precision as i64;
        set_integer(lua, args, 0, 1..=14, &mut precision)?;
        settings.precision = precision as usize;
        Ok(vec![Value::Number(precision as f64)])
    }),
    ("encode_invalid_numbers", |lua, args, settings| {
        let null = matches!(args.value(0), Value::String(text) if *text == "null");
        if null {
            settings.encode_invalid = Invalid::Null;
        } else if !args.value(0).is_nil() {
            let mut write = false;
            set_bool(args, &mut write)?;
            settings.encode_invalid = if write { Invalid::Write } else { Invalid::Refuse };
        }
        Ok(vec![match settings.encode_invalid {
            Invalid::Null => Value::String(lua.create_string("null")?),
            other => Value::Boolean(other == Invalid::Write),
        }])
    }),
    ("decode_invalid_numbers", |_, args, settings| {
        set_bool(args, &mut settings.decode_invalid)?;
        Ok(vec![Value::Boolean(settings.decode_invalid)])
    }),
    ("decode_array_with_array_mt", |_, args, settings| {
        set_bool(args, &mut settings.mark_arrays)?;
        Ok(vec![Value::Boolean(settings.mark_arrays)])
    }),
    ("encode_keep_buffer", |_, args, settings| {
        set_bool(args, &mut settings.keep_buffer)?;
        Ok(vec![Value::Boolean(settings.keep_buffer)])
    }),
];

fn set_bool(args: &Args, setting: &mut bool) -> Answer<()> {
    match args.value(0) {
        Value::Nil => {}
        Value::Boolean(value) => *setting = *value,
        Value::String(text) if *text == "on" => *setting = true,
        Value::String(text) if *text == "off" => *setting = false,
        _ => return Err(args.bad(0, "boolean expected")),
    }
    Ok(())
}

fn set_integer(
    lua: &Lua,
    args: &Args,
    index: usize,
    range: std::ops::RangeInclusive<i64>,
    setting: &mut i64,
) -> Answer<()> {
    let value = args.integer_or(lua, index, *setting)?;
    if !range.contains(&value) {
        let (low, high) = range.into_inner();
        return Err(args.bad(index, &format!("expected integer between {low} and {high}")));
    }
    *setting = value;
    Ok(())
}
