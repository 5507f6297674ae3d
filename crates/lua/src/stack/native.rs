//! Functions of scripts that are written in Rust and work directly on Luau's stack.
//!
//! Luau grows the stack as values are pushed. If there is no memory for that or for the value, it
//! raises an error, which unwinds through the function.

use std::cell::Cell;
use std::ffi::{CStr, c_int};

use mlua::{Function, Lua, Table, ffi, lua_State};

use super::value::Value;
use super::{Current, Stack, check_memory, with_current};
use crate::libraries::json::Settings;
use crate::libraries::{Answer, Failure};
use crate::limits::OUTPUT_BYTES_KEPT_MAX;
use crate::state::State;

/// A function of scripts: its name and its code.
pub(crate) struct Native(pub(crate) &'static CStr, pub(crate) fn(&Call<'_>) -> Answer<Outcome>);

/// How a [`Native`] ends.
pub(crate) enum Outcome {
    /// It returns the values that it has pushed.
    Return,
    /// Luau's function of the same name takes over the call.
    Builtin,
    /// The same, after the argument at this index has been replaced.
    BuiltinWith(usize, Pushed),
}

/// Stands for a value that has been pushed. Only such values can be removed from the stack, so the
/// arguments stay where they are.
pub(crate) struct Pushed(());

impl From<Pushed> for Outcome {
    fn from(_: Pushed) -> Self {
        Self::Return
    }
}

/// What the functions of a library share.
pub(crate) enum Shared<'a> {
    Nothing,
    /// Luau's library, for [`Outcome::Builtin`].
    Builtins(&'a Table),
    /// Settings of `cjson` that are not those of the run.
    JsonSettings,
}

/// A table with these functions.
pub(crate) fn library(
    lua: &Lua,
    functions: &'static [Native],
    shared: Shared<'_>,
) -> mlua::Result<Table> {
    let shared = match shared {
        Shared::Nothing => mlua::Nil,
        Shared::Builtins(table) => mlua::Value::Table(table.clone()),
        // SAFETY: the userdata has the size of the settings, and Luau aligns it to eight bytes.
        Shared::JsonSettings => unsafe {
            const { assert!(align_of::<Cell<Settings>>() <= 8) };
            lua.exec_raw((), |lua| {
                let block = ffi::lua_newuserdata(lua, size_of::<Cell<Settings>>());
                block.cast::<Cell<Settings>>().write(Cell::default());
            })?
        },
    };
    let library = lua.create_table()?;
    for native in functions {
        let name = native.0.to_string_lossy();
        let upvalue = match &shared {
            mlua::Value::Table(builtins) => builtins.raw_get(&*name)?,
            other => other.clone(),
        };
        // SAFETY: the closure gets the two upvalues that `enter` expects.
        let function: Function = unsafe {
            lua.exec_raw(upvalue, |lua| {
                ffi::lua_pushlightuserdata(lua, std::ptr::from_ref(native).cast_mut().cast());
                ffi::lua_pushcclosured(lua, enter, native.0.as_ptr(), 2);
            })?
        };
        library.raw_set(&*name, function)?;
    }
    Ok(library)
}

/// The upvalue with what is [`Shared`].
const SHARED: c_int = ffi::lua_upvalueindex(1);
/// The upvalue that points to the [`Native`].
const NATIVE: c_int = ffi::lua_upvalueindex(2);

/// Calls a [`Native`].
///
/// # Safety
/// Only Luau may call it, as a closure that [`library`] has made.
unsafe extern "C-unwind" fn enter(lua: *mut lua_State) -> c_int {
    // SAFETY: the upvalue points to a static value.
    let (native, count) =
        unsafe { (&*ffi::lua_tolightuserdata(lua, NATIVE).cast::<Native>(), ffi::lua_gettop(lua)) };
    let answer = with_current(|Current { environment, state, .. }| {
        let (stack, count) = (Stack(lua), count as usize);
        (native.1)(&Call { stack, lua: &environment.lua, state, name: native.0, count })
    });
    // SAFETY: nothing borrows the arguments any more, and a `Pushed` is on top of them. A builtin
    // has no upvalues and finds its arguments as if it had been called itself.
    unsafe {
        match answer.unwrap_or(Ok(Outcome::Return)) {
            Ok(Outcome::Return) => return ffi::lua_gettop(lua) - count,
            Ok(Outcome::Builtin) => {}
            Ok(Outcome::BuiltinWith(index, _)) => {
                assert!(index < count as usize, "only arguments can be replaced");
                ffi::lua_replace(lua, index as c_int + 1);
            }
            Err(failure) => raise(&Stack(lua), failure),
        }
        ffi::lua_tocfunction(lua, SHARED).map_or(0, |builtin| builtin(lua))
    }
}

/// Raises a failure as a string that begins with the caller's source and line.
#[cold]
fn raise(stack: &Stack, failure: Failure) -> ! {
    // SAFETY: a function of C may raise errors. Both values are strings.
    unsafe {
        ffi::lua_settop(stack.0, 0);
        ffi::luaL_where(stack.0, 1);
        stack.push_string(failure.0.as_bytes());
        drop(failure);
        ffi::lua_concat(stack.0, 2);
        ffi::lua_error(stack.0)
    }
}

/// A running call of a [`Native`]. Arguments are counted from 0.
pub(crate) struct Call<'a> {
    stack: Stack,
    lua: &'a Lua,
    pub(crate) state: &'a State,
    name: &'static CStr,
    count: usize,
}

/// Arguments.
impl Call<'_> {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// The argument at `index`; nil where there is none.
    #[inline]
    pub(crate) fn value(&self, index: usize) -> Value<'_> {
        if index >= self.count {
            return Value::Nil;
        }
        // SAFETY: arguments stay on the stack until the call ends.
        unsafe { self.stack.value(index as c_int + 1) }
    }

    /// A mistake in the argument at `index`.
    #[cold]
    pub(crate) fn bad(&self, index: usize, what: &str) -> Failure {
        let name = self.name.to_string_lossy();
        format!("bad argument #{} to '{name}' ({what})", index + 1).into()
    }

    #[cold]
    fn mismatch(&self, index: usize, expected: &str) -> Failure {
        let got = if index < self.count { self.value(index).type_name() } else { "no value" };
        self.bad(index, &format!("{expected} expected, got {got}"))
    }

    /// A string, or a number as one.
    #[inline]
    pub(crate) fn string(&self, index: usize) -> Answer<&[u8]> {
        if index < self.count {
            let mut len = 0;
            // SAFETY: the slot exists. The string stays in it until the call ends.
            unsafe {
                let start = ffi::lua_tolstring(self.stack.0, index as c_int + 1, &raw mut len);
                if !start.is_null() {
                    return Ok(std::slice::from_raw_parts(start.cast(), len));
                }
            }
        }
        Err(self.mismatch(index, "string"))
    }

    /// A number, or a string that reads as one.
    #[inline]
    pub(crate) fn number(&self, index: usize) -> Answer<f64> {
        if index < self.count {
            let mut is_number = 0;
            // SAFETY: the slot exists, and is not changed.
            let number =
                unsafe { ffi::lua_tonumberx(self.stack.0, index as c_int + 1, &raw mut is_number) };
            if is_number != 0 {
                return Ok(number);
            }
        }
        Err(self.mismatch(index, "number"))
    }

    /// An integer; fractions are cut off.
    #[inline]
    pub(crate) fn integer(&self, index: usize) -> Answer<i64> {
        Ok(self.number(index)? as i64)
    }

    /// An integer, or `default` for nil.
    #[inline]
    pub(crate) fn integer_or(&self, index: usize, default: i64) -> Answer<i64> {
        if matches!(self.value(index), Value::Nil) { Ok(default) } else { self.integer(index) }
    }

    /// The settings of this `cjson`.
    pub(crate) fn json_settings(&self) -> &Cell<Settings> {
        // SAFETY: a userdata in this upvalue holds settings, and the running closure keeps it.
        let own =
            unsafe { ffi::lua_touserdata(self.stack.0, SHARED).cast::<Cell<Settings>>().as_ref() };
        own.unwrap_or(&self.state.json)
    }
}

/// Results.
impl Call<'_> {
    pub(crate) fn push_nil(&self) -> Pushed {
        // SAFETY: Luau makes space for the value.
        unsafe { ffi::lua_pushnil(self.stack.0) };
        Pushed(())
    }

    /// Pushes `cjson.null`.
    pub(crate) fn push_null(&self) -> Pushed {
        // SAFETY: Luau makes space for the value.
        unsafe { ffi::lua_pushlightuserdata(self.stack.0, std::ptr::null_mut()) };
        Pushed(())
    }

    pub(crate) fn push_boolean(&self, value: bool) -> Pushed {
        self.stack.push_boolean(value);
        Pushed(())
    }

    pub(crate) fn push_number(&self, number: f64) -> Pushed {
        self.stack.push_number(number);
        Pushed(())
    }

    pub(crate) fn push_string(&self, text: &[u8]) -> Pushed {
        self.stack.push_string(text);
        Pushed(())
    }

    /// Pushes the string that `write` appends to an empty buffer.
    pub(crate) fn push_written(
        &self,
        write: impl FnOnce(&mut Vec<u8>) -> Answer<()>,
    ) -> Answer<Pushed> {
        let mut out = self.state.output.take();
        write(&mut out)?;
        let pushed = self.push_string(&out);
        if out.capacity() <= OUTPUT_BYTES_KEPT_MAX {
            out.clear();
            self.state.output.set(out);
        }
        self.check_memory();
        Ok(pushed)
    }

    /// Pushes a table that `fill` has filled.
    #[inline]
    pub(crate) fn push_table(
        &self,
        fill: impl FnOnce(&NewTable<'_>) -> Answer<()>,
    ) -> Answer<Pushed> {
        // SAFETY: Luau makes space for the table.
        let slot = unsafe {
            ffi::lua_createtable(self.stack.0, 0, 0);
            ffi::lua_gettop(self.stack.0)
        };
        fill(&NewTable { stack: &self.stack, slot })?;
        Ok(Pushed(()))
    }

    /// Makes the last value that was pushed the first result.
    pub(crate) fn move_to_front(&self, _: &Pushed) {
        // SAFETY: there is a value above the arguments.
        unsafe { ffi::lua_insert(self.stack.0, self.count as c_int + 1) }
    }

    /// Whether the last value that was pushed can be the key of a table.
    pub(crate) fn is_key(&self, _: &Pushed) -> bool {
        self.stack.look(|value| match value {
            Value::Number(number) => !number.is_nan(),
            other => !matches!(other, Value::Nil),
        })
    }

    /// Raises an error if the run exceeds its memory limit.
    #[inline]
    pub(crate) fn check_memory(&self) {
        if self.state.budget.is_due(self.lua) {
            // SAFETY: the function runs on this thread, and its values are on the stack.
            unsafe { check_memory(self.stack.0, self.lua, self.state) }
        }
    }

    /// A [`State::step`] that creates a value, and so also checks the memory limit now and then.
    #[inline]
    pub(crate) fn allocating_step(&self) -> Answer<()> {
        if self.state.count_step() {
            self.check_memory();
            return self.state.check();
        }
        Ok(())
    }
}

/// A table that is being filled. Its methods take the values that were pushed last.
pub(crate) struct NewTable<'a> {
    stack: &'a Stack,
    slot: c_int,
}

impl NewTable<'_> {
    pub(crate) fn set_element(&self, index: c_int, _value: Pushed) {
        // SAFETY: the slot holds the table, and the value is on top.
        unsafe { ffi::lua_rawseti_(self.stack.0, self.slot, index) }
    }

    pub(crate) fn set(&self, _key: Pushed, _value: Pushed) {
        // SAFETY: the slot holds the table, and key and value are on top.
        unsafe { ffi::lua_rawset(self.stack.0, self.slot) }
    }

    /// Gives the table a read-only metatable in which this field is true.
    pub(crate) fn mark(&self, field: &CStr) {
        let lua = self.stack.0;
        // SAFETY: the slot holds the table, and the metatable is removed again.
        unsafe {
            self.stack.push_field(field, || self.stack.push_boolean(true));
            ffi::lua_setreadonly(lua, -1, 1);
            ffi::lua_setmetatable(lua, self.slot);
        }
    }
}
