//! Reads values on Luau's stack without copying them. Metamethods are not called.

use std::ffi::{CStr, c_int};

use mlua::ffi;

use super::{LEVEL_SLOTS, Stack};

/// A value on a stack, which stays there while this exists.
#[derive(Clone, Copy)]
pub(crate) enum Value<'s> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'s [u8]),
    Table(Table<'s>),
    /// `cjson.null`, the only light userdata that scripts can get.
    Null,
    Function,
    Thread,
    Other,
}

impl Value<'_> {
    /// The value as an index of an array, if it is a positive integer.
    #[inline]
    pub(crate) fn as_index(self) -> Option<i64> {
        match self {
            Self::Number(number) if number >= 1.0 && (number as i64) as f64 == number => {
                Some(number as i64)
            }
            _ => None,
        }
    }

    /// What Lua's `type` returns.
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Table(_) => "table",
            Self::Function => "function",
            Self::Thread => "thread",
            Self::Null | Self::Other => "userdata",
        }
    }
}

/// A table on a stack.
#[derive(Clone, Copy)]
pub(crate) struct Table<'s> {
    stack: &'s Stack,
    /// Its position from the bottom.
    slot: c_int,
}

impl Stack {
    /// The value in a slot.
    ///
    /// # Safety
    /// The slot exists, and keeps its value while the result is used.
    #[inline(always)]
    pub(super) unsafe fn value(&self, slot: c_int) -> Value<'_> {
        let lua = self.0;
        // SAFETY: the slot is read as its type. Strings do not move.
        unsafe {
            match ffi::lua_type(lua, slot) {
                ffi::LUA_TNIL => Value::Nil,
                ffi::LUA_TBOOLEAN => Value::Boolean(ffi::lua_toboolean(lua, slot) != 0),
                ffi::LUA_TNUMBER => Value::Number(ffi::lua_tonumber(lua, slot)),
                ffi::LUA_TSTRING => {
                    let mut len = 0;
                    let start = ffi::lua_tolstring(lua, slot, &raw mut len);
                    Value::String(std::slice::from_raw_parts(start.cast(), len))
                }
                ffi::LUA_TTABLE => {
                    Value::Table(Table { stack: self, slot: ffi::lua_absindex(lua, slot) })
                }
                ffi::LUA_TLIGHTUSERDATA => Value::Null,
                ffi::LUA_TFUNCTION => Value::Function,
                ffi::LUA_TTHREAD => Value::Thread,
                _ => Value::Other,
            }
        }
    }

    /// Shows the value on top.
    #[inline]
    pub(super) fn look<T>(&self, at: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: the value cannot outlive `at`, which removes none.
        at(unsafe { self.value(-1) })
    }

    /// Shows the value on top and removes it.
    #[inline]
    fn take<T>(&self, at: impl FnOnce(Value<'_>) -> T) -> T {
        let seen = self.look(at);
        // SAFETY: the value is on top again.
        unsafe { ffi::lua_pop(self.0, 1) };
        seen
    }
}

/// Outside a protected call, these need the space of [`Table::reserve`].
impl Table<'_> {
    /// Makes space for what is read from the table; false if there is none.
    pub(super) fn reserve(self) -> bool {
        // SAFETY: this reports a failure instead of raising it.
        unsafe { ffi::lua_checkstack(self.stack.0, LEVEL_SLOTS) != 0 }
    }

    pub(crate) fn len(self) -> usize {
        // SAFETY: the slot holds a table.
        unsafe { ffi::lua_objlen(self.stack.0, self.slot) }
    }

    pub(super) fn field<T>(self, name: &CStr, at: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: the slot holds a table, and there is a free one.
        unsafe { ffi::lua_rawgetfield(self.stack.0, self.slot, name.as_ptr()) };
        self.stack.take(at)
    }

    /// Shows a field if it is a string.
    pub(super) fn string<T>(self, name: &CStr, at: impl FnOnce(&[u8]) -> T) -> Option<T> {
        self.field(
            name,
            |value| if let Value::String(text) = value { Some(at(text)) } else { None },
        )
    }

    /// Shows a field if it is a table.
    pub(super) fn table<T>(self, name: &CStr, at: impl FnOnce(Table<'_>) -> T) -> Option<T> {
        self.field(
            name,
            |value| if let Value::Table(table) = value { Some(at(table)) } else { None },
        )
    }

    /// Whether the table has a metatable in which this field is neither nil nor false.
    pub(crate) fn is_marked(self, name: &CStr) -> bool {
        let is_true = |value: Value<'_>| !matches!(value, Value::Nil | Value::Boolean(false));
        // SAFETY: the slot holds a table, and there is a free one.
        let has_metatable = unsafe { ffi::lua_getmetatable(self.stack.0, self.slot) != 0 };
        has_metatable
            && self.stack.take(|meta| matches!(meta, Value::Table(t) if t.field(name, is_true)))
    }

    #[inline]
    pub(crate) fn element<T>(self, index: c_int, at: impl FnOnce(Value<'_>) -> T) -> T {
        // SAFETY: the slot holds a table, and there is a free one.
        unsafe { ffi::lua_rawgeti_(self.stack.0, self.slot, index) };
        self.stack.take(at)
    }

    /// Shows the keys until `visit` fails.
    #[inline]
    pub(crate) fn keys<E>(
        self,
        mut visit: impl FnMut(Value<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        // SAFETY: the key is below the value during the visit.
        self.entries(|| visit(unsafe { self.stack.value(-2) }))
    }

    /// Shows the keys with their values until `visit` fails.
    #[inline]
    pub(crate) fn pairs<E>(
        self,
        mut visit: impl FnMut(Value<'_>, Value<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        // SAFETY: key and value are on top during the visit.
        self.entries(|| unsafe { visit(self.stack.value(-2), self.stack.value(-1)) })
    }

    /// Calls `visit` with each key and its value on top of the stack.
    #[inline]
    fn entries<E>(self, mut visit: impl FnMut() -> Result<(), E>) -> Result<(), E> {
        let (lua, mut next) = (self.stack.0, 0);
        loop {
            // SAFETY: the slot holds a table, and there are two free ones.
            next = unsafe { ffi::lua_rawiter(lua, self.slot, next) };
            if next < 0 {
                return Ok(());
            }
            let visited = visit();
            // SAFETY: key and value are on top again.
            unsafe { ffi::lua_pop(lua, 2) };
            visited?;
        }
    }
}
