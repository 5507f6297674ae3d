//! The functions of scripts that are written in Rust, and how they report a script's mistakes.
//!
//! Luau knows errors of any type, but an error of Rust reaches a script as an object that it cannot
//! read. So each function returns `true` and its results, or `false` and a text, and the prelude
//! (`prelude.luau`) raises the text where the script called the function.

pub(crate) mod json;
pub(crate) mod msgpack;
pub(crate) mod random;
pub(crate) mod structs;
pub(crate) mod text;

use std::rc::Rc;

use mlua::{FromLua, Function, IntoLuaMulti, Lua, LuaString, MultiValue, Value};

use crate::budget::limit_allocator;
use crate::state::State;

/// Why a function failed.
pub(crate) enum Failure {
    /// The script's mistake, which it may handle.
    Mistake(String),
    /// The run has to stop, or has no memory left.
    Lua(mlua::Error),
}

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Self {
        Self::Lua(error)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        Self::Mistake(text.into())
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Mistake(text)
    }
}

pub(crate) type Answer<T = MultiValue> = Result<T, Failure>;

/// Makes `work` a function for the prelude.
///
/// It runs without the allocator's limit, under which mlua would allocate two closures for every
/// value. Instead, `work` calls [`State::allocating_step`] for each value that it creates, and the
/// limit is checked again when it returns.
pub(crate) fn function(
    lua: &Lua,
    state: &Rc<State>,
    name: &'static str,
    work: impl Fn(&Lua, Args) -> Answer + 'static,
) -> mlua::Result<Function> {
    let state = Rc::clone(state);
    lua.create_function(move |lua, values: MultiValue| {
        limit_allocator(lua, 0);
        let answer = work(lua, Args { name, values })
            .and_then(|results| Ok(state.budget.check(lua).map(|()| results)?));
        limit_allocator(lua, state.budget.ceiling());
        match answer {
            Ok(mut results) => {
                results.push_front(Value::Boolean(true));
                Ok(results)
            }
            Err(Failure::Mistake(text)) => (false, text).into_lua_multi(lua),
            Err(Failure::Lua(error)) => Err(error),
        }
    })
}

/// The arguments of a function with that name.
pub(crate) struct Args {
    name: &'static str,
    values: MultiValue,
}

impl Args {
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    /// The arguments as they are.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Value> {
        self.values.iter()
    }

    /// The argument at `index`, from 0. Nil where there is none.
    pub(crate) fn value(&self, index: usize) -> &Value {
        self.values.get(index).unwrap_or(&Value::Nil)
    }

    /// A mistake about the argument at `index`.
    pub(crate) fn bad(&self, index: usize, what: &str) -> Failure {
        format!("bad argument #{} to '{}' ({what})", index + 1, self.name).into()
    }

    fn mismatch(&self, index: usize, expected: &str) -> Failure {
        let got = self.values.get(index).map_or("no value", Value::type_name);
        self.bad(index, &format!("{expected} expected, got {got}"))
    }

    /// A string, or a number as one.
    pub(crate) fn string(&self, lua: &Lua, index: usize) -> Answer<LuaString> {
        match self.value(index) {
            Value::String(text) => Ok(text.clone()),
            number @ (Value::Integer(_) | Value::Number(_)) => {
                Ok(LuaString::from_lua(number.clone(), lua)?)
            }
            _ => Err(self.mismatch(index, "string")),
        }
    }

    /// A number, or a string that reads as one.
    pub(crate) fn number(&self, lua: &Lua, index: usize) -> Answer<f64> {
        match self.value(index) {
            Value::Number(number) => Ok(*number),
            value => match lua.coerce_number(value.clone())? {
                Some(number) => Ok(number),
                None => Err(self.mismatch(index, "number")),
            },
        }
    }

    /// An integer; fractions are cut off.
    pub(crate) fn integer(&self, lua: &Lua, index: usize) -> Answer<i64> {
        Ok(self.number(lua, index)? as i64)
    }

    /// An integer, or `default` without an argument.
    pub(crate) fn integer_or(&self, lua: &Lua, index: usize, default: i64) -> Answer<i64> {
        if self.value(index).is_nil() { Ok(default) } else { self.integer(lua, index) }
    }
}
