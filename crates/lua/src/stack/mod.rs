//! The hot path of a run on Luau's own stack: its start and end, `redis.call`, the libraries, and
//! the interrupt. All unsafe code of this crate is in this module. Under a memory limit, mlua's
//! safe functions make a protected call for every value; these run within a single one. Luau raises
//! errors as C++ exceptions, which unwind through these functions and drop what they own.

mod digits;
mod native;
mod push;
mod read;
mod value;

use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::ptr;

use mlua::{Function, Lua, RegistryKey, ffi, lua_State};
use smallvec::SmallVec;

use crate::budget::limit_allocator;
use crate::environment::Environment;
use crate::host::{Host, Reply};
use crate::state::State;

pub(crate) use native::{Call, Native, NewTable, Outcome, Pushed, Shared, library};
pub(crate) use value::{Table, Value};

const NO_ARGUMENTS: &str = "ERR Please specify at least one argument for this redis lib call";
const BAD_ARGUMENT: &str = "ERR Lua redis lib command arguments must be strings or integers";
/// Most values that are on the stack for one level of a reply.
const LEVEL_SLOTS: c_int = 4;
/// A command with so many words needs no allocation.
const WORDS_INLINE: usize = 16;

type Interrupt = unsafe extern "C-unwind" fn(*mut lua_State, c_int);

/// Keys and arguments of a run, and how it receives them.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    /// There are none: a library is loaded.
    None,
    /// In these tables, which are KEYS and ARGV of a script.
    Globals(&'a [RegistryKey; 2], [&'a [&'a [u8]]; 2]),
    /// As the parameters of a function.
    Parameters([&'a [&'a [u8]]; 2]),
}

/// What ended a run that failed.
pub(crate) struct Failure {
    /// The text, which begins with a code.
    pub(crate) text: String,
    /// The source and line.
    pub(crate) place: Option<String>,
}

/// What the functions that Luau calls need to know of the run on this thread.
struct Current<'a> {
    environment: &'a Environment,
    state: &'a State,
    host: RefCell<&'a mut dyn Host>,
    function: &'a RegistryKey,
    input: Input<'a>,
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

/// Where runs begin.
pub(crate) struct Entry {
    /// The main thread of the runtime.
    lua: *mut lua_State,
    /// [`start`].
    start: RegistryKey,
    /// Turns what ended a run into a table with its text and place.
    report: RegistryKey,
}

impl Entry {
    /// The entry of a runtime on which nothing runs.
    pub(crate) fn new(lua: &Lua, report: Function) -> mlua::Result<Entry> {
        let mut main = ptr::null_mut();
        // SAFETY: the closure leaves the stack alone, and `start` follows Luau's rules for it.
        let start = unsafe {
            lua.exec_raw::<()>((), |lua| main = ffi::lua_mainthread(lua))?;
            lua.create_c_function(start)?
        };
        let (start, report) =
            (lua.create_registry_value(start)?, lua.create_registry_value(report)?);
        Ok(Entry { lua: main, start, report })
    }
}

/// Runs a function of this runtime's registry within the run's limit on memory, and returns the
/// reply that its value stands for.
pub(crate) fn run(
    environment: &Environment,
    state: &State,
    host: &mut dyn Host,
    function: &RegistryKey,
    input: Input<'_>,
) -> Result<Reply, Failure> {
    let current = Current { environment, state, host: RefCell::new(host), function, input };
    let _restore = Restore(CURRENT.replace((&raw const current).cast()));
    let Entry { lua, start, report } = &environment.entry;
    limit_allocator(&environment.lua, state.budget.ceiling());
    // SAFETY: the thread lives as long as the environment, and runs nothing else: a runtime is
    // borrowed mutably for a run. Its stack has space for twenty values, and is left as it was.
    // Nothing raises an error outside of the protected call: tables are read without their
    // metamethods, and without a limit no allocation fails.
    unsafe {
        let top = ffi::lua_gettop(*lua);
        ffi::lua_rawgeti_(*lua, ffi::LUA_REGISTRYINDEX, report.id());
        ffi::lua_rawgeti_(*lua, ffi::LUA_REGISTRYINDEX, start.id());
        let status = ffi::lua_pcall(*lua, 0, 1, top + 1);
        limit_allocator(&environment.lua, 0);
        let stack = Stack(*lua);
        let result = match (status, input) {
            (ffi::LUA_OK, Input::None) => Ok(Reply::Null),
            (ffi::LUA_OK, _) => Ok(read::reply(&stack, state)),
            _ => Err(read::failure(&stack)),
        };
        ffi::lua_settop(*lua, top);
        result
    }
}

/// Calls the function of the current run with its input.
///
/// # Safety
/// Only Luau may call it.
unsafe extern "C-unwind" fn start(lua: *mut lua_State) -> c_int {
    let stack = Stack(lua);
    let called = with_current(|Current { function, input, .. }| {
        // SAFETY: a function of C has twenty free slots.
        unsafe { ffi::lua_rawgeti_(lua, ffi::LUA_REGISTRYINDEX, function.id()) };
        match input {
            Input::None => {}
            Input::Globals(tables, lists) => {
                tables.iter().zip(lists).for_each(|(table, list)| stack.refill(table.id(), list));
            }
            Input::Parameters(lists) => lists.iter().for_each(|list| stack.push_strings(list)),
        }
        // SAFETY: the stack holds the function and its parameters.
        unsafe { ffi::lua_call(lua, ffi::lua_gettop(lua) - 1, 1) }
    });
    called.is_some().into()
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
    if phase >= 0 {
        return;
    }
    with_current(|Current { environment, state, .. }| {
        if state.must_stop() {
            if let Some(full) = environment.interrupt.0 {
                // SAFETY: it was installed for this state, and receives Luau's own arguments.
                unsafe { full(lua, phase) }
            }
        } else if state.budget.is_due(&environment.lua) {
            // SAFETY: Luau has called the interrupt on this thread.
            unsafe { check_memory(lua, &environment.lua, state) }
        }
    });
}

/// Checks the memory limit at a safepoint. Scripts may catch the error, so it is not raised through
/// mlua's interrupt, which overwrites the local variables of the running function.
///
/// # Safety
/// Only the interrupt or a function of C may call it, with the thread that is running.
#[cold]
unsafe fn check_memory(thread: *mut lua_State, lua: &Lua, state: &State) {
    limit_allocator(lua, 0);
    let is_exceeded = state.budget.check(lua).is_err()
        || with_host(|host| state.budget.reserve(host)) == Some(false);
    limit_allocator(lua, state.budget.ceiling());
    if is_exceeded {
        // SAFETY: the caller may raise errors, and this makes space for the message.
        unsafe {
            ffi::lua_rawcheckstack(thread, 1);
            ffi::lua_pushstring_(thread, c"not enough memory".as_ptr());
            ffi::lua_error(thread)
        }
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
        let mut words = SmallVec::new();
        let reply = match stack.words(&mut words) {
            Ok(()) => current.host.borrow_mut().call(&words),
            Err(text) => Reply::error(text),
        };
        drop(words);
        if current.state.extend(current.host.borrow_mut().extra_bytes()) {
            limit_allocator(&current.environment.lua, current.state.budget.ceiling());
        }
        stack.push_reply(&reply, current.state.resp.get() == 3);
        matches!(reply, Reply::Error(_))
    });
    if RAISES && failed == Some(true) {
        // SAFETY: the error is on top of the stack.
        unsafe { ffi::lua_error(lua) }
    }
    failed.is_some().into()
}

/// The stack of a thread of Luau.
struct Stack(*mut lua_State);

impl Stack {
    /// Collects all values as the words of a command. The error is the text of a reply.
    fn words<'s>(
        &'s mut self,
        words: &mut SmallVec<&'s [u8], WORDS_INLINE>,
    ) -> Result<(), &'static str> {
        // SAFETY: only existing slots are read. Strings do not move, and live as long as they are
        // on the stack, which is borrowed.
        unsafe {
            for slot in 1..=ffi::lua_gettop(self.0) {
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
            if words.is_empty() { Err(NO_ARGUMENTS) } else { Ok(()) }
        }
    }
}
