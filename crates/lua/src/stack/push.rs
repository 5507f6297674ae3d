//! Turns replies and arguments into values of a script. Only for use within a protected call: each
//! `push` method adds exactly one value, or raises an error.

use std::ffi::{CStr, c_int};

use mlua::ffi;

use super::{LEVEL_SLOTS, Stack};
use crate::host::Reply;
use crate::number;

impl Stack {
    /// Pushes the value of a reply. Scripts that did not ask for RESP3 get types that RESP2 has.
    pub(super) fn push_reply(&self, reply: &Reply, resp3: bool) {
        // SAFETY: this makes space, or raises an error.
        unsafe { ffi::luaL_checkstack(self.0, LEVEL_SLOTS, c"reply".as_ptr()) };
        let push = |reply: &Reply| self.push_reply(reply, resp3);
        match reply {
            Reply::Integer(number) => self.push_number(*number as f64),
            // SAFETY: there is a free slot.
            Reply::Null if resp3 => unsafe { ffi::lua_pushnil(self.0) },
            Reply::Null => self.push_boolean(false),
            Reply::Simple(text) => self.push_field(c"ok", || self.push_string(text)),
            Reply::Error(text) => self.push_field(c"err", || self.push_string(text)),
            Reply::Map(pairs) if resp3 => self.push_field(c"map", || {
                self.push_map(pairs, |(key, _)| push(key), |(_, value)| push(value));
            }),
            Reply::Map(pairs) => self.push_array(2 * pairs.len(), |i| {
                push(if i % 2 == 0 { &pairs[i / 2].0 } else { &pairs[i / 2].1 });
            }),
            Reply::Set(values) if resp3 => {
                self.push_field(c"set", || {
                    self.push_map(values, push, |_| self.push_boolean(true))
                });
            }
            Reply::Array(values) | Reply::Set(values) => {
                self.push_array(values.len(), |i| push(&values[i]))
            }
            Reply::Double(number) if resp3 => {
                self.push_field(c"double", || self.push_number(*number))
            }
            Reply::Double(number) => self.push_digits(*number),
            Reply::Boolean(value) if resp3 => self.push_boolean(*value),
            Reply::Boolean(value) => self.push_number(u8::from(*value).into()),
            Reply::BigNumber(text) if resp3 => {
                self.push_field(c"big_number", || self.push_string(text))
            }
            Reply::Verbatim { format, text } if resp3 => {
                self.push_field(c"verbatim_string", || {
                    let fields = [(b"format", &format[..]), (b"string", text)];
                    self.push_map(
                        &fields,
                        |one| self.push_string(one.0),
                        |one| self.push_string(one.1),
                    );
                })
            }
            Reply::Bulk(text) | Reply::BigNumber(text) | Reply::Verbatim { text, .. } => {
                self.push_string(text)
            }
        }
    }

    pub(super) fn push_number(&self, number: f64) {
        // SAFETY: there is a free slot.
        unsafe { ffi::lua_pushnumber(self.0, number) }
    }

    pub(super) fn push_boolean(&self, value: bool) {
        // SAFETY: there is a free slot.
        unsafe { ffi::lua_pushboolean(self.0, value.into()) }
    }

    pub(super) fn push_string(&self, text: &[u8]) {
        // SAFETY: there is a free slot, and Luau copies the bytes.
        unsafe { ffi::lua_pushlstring_(self.0, text.as_ptr().cast(), text.len()) }
    }

    pub(super) fn push_digits(&self, number: f64) {
        self.push_string(&number::argument(number));
    }

    pub(super) fn push_strings(&self, strings: &[&[u8]]) {
        self.push_array(strings.len(), |i| self.push_string(strings[i]));
    }

    /// Makes the table with this number in the registry a list of these strings and nothing else.
    pub(super) fn refill(&self, table: c_int, strings: &[&[u8]]) {
        // SAFETY: the value is a table, which is below each string. Scripts cannot freeze it.
        unsafe {
            ffi::lua_rawgeti_(self.0, ffi::LUA_REGISTRYINDEX, table);
            ffi::lua_cleartable(self.0, -1);
            ffi::lua_pushnil(self.0);
            ffi::lua_setmetatable(self.0, -2);
            for (index, text) in (1..).zip(strings) {
                self.push_string(text);
                ffi::lua_rawseti_(self.0, -2, index);
            }
            ffi::lua_pop(self.0, 1);
        }
    }

    fn push_array(&self, len: usize, push: impl Fn(usize)) {
        // Luau raises an error for tables that are far shorter than this.
        let len = c_int::try_from(len).unwrap_or(c_int::MAX);
        // SAFETY: the new table is below each value.
        unsafe {
            ffi::lua_createtable(self.0, len, 0);
            for i in 0..len {
                push(i as usize);
                ffi::lua_rawseti_(self.0, -2, i + 1);
            }
        }
    }

    fn push_map<T>(&self, entries: &[T], push_key: impl Fn(&T), push_value: impl Fn(&T)) {
        // SAFETY: the new table is below each key and value.
        unsafe {
            ffi::lua_createtable(self.0, 0, 0);
            for entry in entries {
                push_key(entry);
                push_value(entry);
                ffi::lua_rawset(self.0, -3);
            }
        }
    }

    /// Pushes a table with one field.
    pub(super) fn push_field(&self, name: &CStr, push: impl FnOnce()) {
        // SAFETY: the new table is below the value.
        unsafe {
            ffi::lua_createtable(self.0, 0, 1);
            push();
            ffi::lua_rawsetfield(self.0, -2, name.as_ptr());
        }
    }
}
