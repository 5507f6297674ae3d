//! The hot path of a run on Luau's own stack: its start, `redis.call`, and the interrupt. All unsafe
//! code of this crate is here. Under a memory limit, mlua's safe functions make a protected call
//! for every value; these run within a single one. Luau raises errors as C++ exceptions, which
//! unwind through these functions and drop what they own.

use std::cell::{Cell, RefCell};
use std::ffi::{CStr, c_int};
use std::ptr;

use mlua::{Function, Lua, Value, ffi, lua_State};

use crate::environment::Environment;
use crate::host::{Host, Reply};
use crate::number;
use crate::state::State;

const NO_ARGUMENTS: &str = "ERR Please specify at least one argument for this redis lib call";
const BAD_ARGUMENT: &str = "ERR Lua redis lib command arguments must be strings or integers";
/// Most values that are on the stack for one level of a reply.
const LEVEL_SLOTS: c_int = 4;

type Interrupt = unsafe extern "C-unwind" fn(*mut lua_State, c_int);

/// Keys and arguments of a run, and how it receives them.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    /// There are none: a library is loaded.
    None,
    /// As KEYS and ARGV of a script.
    Globals([&'a [&'a [u8]]; 2]),
    /// As the parameters of a function.
    Parameters([&'a [&'a [u8]]; 2]),
}

/// What the functions that Luau calls need to know of the run on this thread.
struct Current<'a> {
    environment: &'a Environment,
    state: &'a State,
    host: RefCell<&'a mut dyn Host>,
}

thread_local! {
    /// Points to a [`Current`] while [`run`] has one, else null.
    static CURRENT: Cell<*const ()> = const { Cell::new(ptr::null()) };
}

/// Restores [`CURRENT`] when it is dropped.
struct Restore(*const ());

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

fn with_current<T>(act: impl FnOnce(&Current<'_>) -> T) -> Option<T> {
    // SAFETY: `run` keeps its value alive while the pointer is set, and `act` cannot keep it.
    unsafe { CURRENT.get().cast::<Current<'_>>().as_ref() }.map(act)
}

/// Uses the host of the running script; `None` outside of a run.
pub(crate) fn with_host<T>(act: impl FnOnce(&mut dyn Host) -> T) -> Option<T> {
    with_current(|current| act(&mut **current.host.borrow_mut()))
}

/// Runs a function. Returns whether it ended well, and its value or the report of its error.
pub(crate) fn run(
    environment: &Environment,
    state: &State,
    host: &mut dyn Host,
    function: &Function,
    input: Input<'_>,
) -> mlua::Result<(bool, Value)> {
    const GLOBALS: c_int = 1;
    const REPORT: c_int = 2;
    const FUNCTION: c_int = 3;
    let current = Current { environment, state, host: RefCell::new(host) };
    let _restore = Restore(CURRENT.replace((&raw const current).cast()));
    let Environment { lua, globals, report, .. } = environment;
    // SAFETY: a protected call with these three values on its stack, which has space for twenty.
    unsafe {
        lua.exec_raw((globals, report, function), |lua| {
            for (i, name) in [c"KEYS", c"ARGV"].into_iter().enumerate() {
                match input {
                    Input::Globals(lists) => Stack(lua).push_strings(lists[i]),
                    Input::None | Input::Parameters(_) => ffi::lua_pushnil(lua),
                }
                // If this fails, no script runs before the table is frozen by another run.
                ffi::lua_setreadonly(lua, GLOBALS, 0);
                ffi::lua_rawsetfield(lua, GLOBALS, name.as_ptr());
                ffi::lua_setreadonly(lua, GLOBALS, 1);
            }
            if let Input::Parameters(lists) = input {
                lists.into_iter().for_each(|list| Stack(lua).push_strings(list));
            }
            let status = ffi::lua_pcall(lua, ffi::lua_gettop(lua) - FUNCTION, 1, REPORT);
            ffi::lua_replace(lua, REPORT);
            ffi::lua_pushboolean(lua, (status == ffi::LUA_OK).into());
            ffi::lua_replace(lua, GLOBALS);
        })
    }
}

/// The interrupt that mlua has installed.
pub(crate) struct FullInterrupt(Option<Interrupt>);

impl FullInterrupt {
    /// Replaces it by one that calls it only when it has something to do.
    pub(crate) fn filter(lua: &Lua) -> mlua::Result<FullInterrupt> {
        let mut full = None;
        // SAFETY: the callbacks belong to the state, and nothing runs on it.
        unsafe {
            lua.exec_raw::<()>((), |lua| {
                full = (*ffi::lua_callbacks(lua)).interrupt.replace(interrupt)
            })?;
        }
        Ok(FullInterrupt(full))
    }
}

/// Called at every turn of a loop and at every call, and with a phase by the garbage collector.
///
/// # Safety
/// Only Luau may call it.
unsafe extern "C-unwind" fn interrupt(lua: *mut lua_State, phase: c_int) {
    let due = |Current { environment, state, .. }: &Current<'_>| {
        environment.interrupt.0.filter(|_| phase < 0 && state.needs_interrupt(&environment.lua))
    };
    if let Some(full) = with_current(due).flatten() {
        // SAFETY: it was installed for this state, and receives Luau's own arguments.
        unsafe { full(lua, phase) }
    }
}

/// `redis.call`, which raises errors, or `redis.pcall`, which returns them.
pub(crate) fn command_function<const RAISES: bool>(lua: &Lua) -> mlua::Result<Function> {
    // SAFETY: the function follows Luau's rules for the stack.
    unsafe { lua.create_c_function(call::<RAISES>) }
}

/// Executes the command on the stack.
///
/// # Safety
/// Only Luau may call it.
unsafe extern "C-unwind" fn call<const RAISES: bool>(lua: *mut lua_State) -> c_int {
    let mut stack = Stack(lua);
    let failed = with_current(|current| {
        let words = stack.words();
        let reply = words.map_or_else(Reply::error, |words| current.host.borrow_mut().call(&words));
        stack.push_reply(&reply, current.state.resp.get() == 3);
        matches!(reply, Reply::Error(_))
    });
    if RAISES && failed == Some(true) {
        // SAFETY: the error is on top of the stack.
        unsafe { ffi::lua_error(lua) }
    }
    failed.is_some().into()
}

/// The stack of a function that Luau has called within a protected call. Each `push` method adds
/// exactly one value, and needs at most [`LEVEL_SLOTS`] free slots.
struct Stack(*mut lua_State);

impl Stack {
    /// All values as the words of a command. The error is the text of a reply.
    fn words(&mut self) -> Result<Vec<&[u8]>, &'static str> {
        // SAFETY: only existing slots are read. Strings do not move, and live as long as they are
        // on the stack, which is borrowed.
        unsafe {
            let count = ffi::lua_gettop(self.0);
            let mut words = Vec::with_capacity(count as usize);
            for slot in 1..=count {
                match ffi::lua_type(self.0, slot) {
                    ffi::LUA_TSTRING => {}
                    ffi::LUA_TNUMBER => {
                        self.push_digits(ffi::lua_tonumber(self.0, slot));
                        ffi::lua_replace(self.0, slot);
                    }
                    _ => return Err(BAD_ARGUMENT),
                }
                let mut len = 0;
                let start = ffi::lua_tolstring(self.0, slot, &raw mut len);
                words.push(std::slice::from_raw_parts(start.cast(), len));
            }
            if words.is_empty() { Err(NO_ARGUMENTS) } else { Ok(words) }
        }
    }

    /// Pushes the value of a reply. Scripts that did not ask for RESP3 get types that RESP2 has.
    fn push_reply(&self, reply: &Reply, resp3: bool) {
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

    fn push_number(&self, number: f64) {
        // SAFETY: there is a free slot.
        unsafe { ffi::lua_pushnumber(self.0, number) }
    }

    fn push_boolean(&self, value: bool) {
        // SAFETY: there is a free slot.
        unsafe { ffi::lua_pushboolean(self.0, value.into()) }
    }

    fn push_string(&self, text: &[u8]) {
        // SAFETY: there is a free slot, and Luau copies the bytes.
        unsafe { ffi::lua_pushlstring_(self.0, text.as_ptr().cast(), text.len()) }
    }

    fn push_digits(&self, number: f64) {
        let mut text = Vec::new();
        number::argument(number, &mut text);
        self.push_string(&text);
    }

    fn push_strings(&self, strings: &[&[u8]]) {
        self.push_array(strings.len(), |i| self.push_string(strings[i]));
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
    fn push_field(&self, name: &CStr, push: impl FnOnce()) {
        // SAFETY: the new table is below the value.
        unsafe {
            ffi::lua_createtable(self.0, 0, 1);
            push();
            ffi::lua_rawsetfield(self.0, -2, name.as_ptr());
        }
    }
}
