//! Builds the global table of scripts from Luau's functions, those written in Rust, and
//! `prelude.luau`.

use std::rc::Rc;

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{
    Error, Function, Lua, LuaOptions, LuaString, MultiValue, RegistryKey, StdLib, Table, Value,
    Variadic, VmState,
};

use crate::compiler::compile;
use crate::foreign::{self, ForeignServer};
use crate::functions::register;
use crate::libraries::{bits, json, math, msgpack, structs, text};
use crate::limits::{QUICK_SORT_BYTES_MAX, SORTED_VALUE_BYTES};
use crate::script::Sha1;
use crate::stack::{
    self, Entry, FullInterrupt, Native, Outcome, Shared, command_function, library, with_host,
};
use crate::state::State;

/// How many bytes of a text that `loadstring` compiled name it in errors.
const CHUNK_NAME_BYTES_MAX: usize = 60;

/// What a runtime needs to run scripts.
pub(crate) struct Environment {
    pub(crate) lua: Lua,
    /// The global table. It is frozen, except while KEYS and ARGV are set.
    globals: Table,
    pub(crate) entry: Entry,
    pub(crate) interrupt: FullInterrupt,
}

impl Environment {
    pub(crate) fn new(state: &Rc<State>) -> mlua::Result<Self> {
        let libraries = StdLib::COROUTINE | StdLib::TABLE | StdLib::STRING;
        let lua = Lua::new_with(libraries | StdLib::MATH | StdLib::DEBUG, LuaOptions::default())?;
        lua.globals().set_safeenv(true);
        let native = native(&lua, state)?;
        let prelude = Compiler::new().set_debug_level(0).compile(include_str!("prelude.luau"))?;
        let prelude = lua.load(&prelude).set_name("=prelude").set_mode(ChunkMode::Binary);
        let (globals, report): (Table, Function) = prelude.call(native)?;
        // What scripts import is looked up here when they are loaded.
        lua.set_globals(globals.clone())?;
        globals.set_readonly(true);
        globals.set_safeenv(true);
        let state = Rc::clone(state);
        lua.set_interrupt(move |lua| state.interrupt(lua).map(|()| VmState::Continue));
        let (entry, interrupt) = (Entry::new(&lua, report)?, FullInterrupt::filter(&lua)?);
        Ok(Self { lua, globals, entry, interrupt })
    }

    /// Sets KEYS and ARGV, or removes them.
    pub(crate) fn set_lists(&self, lists: Option<&[RegistryKey; 2]>) -> mlua::Result<()> {
        self.globals.set_readonly(false);
        let set = |(i, name)| self.globals.raw_set(name, lists.map(|lists| &lists[i]));
        let result = ["KEYS", "ARGV"].into_iter().enumerate().try_for_each(set);
        self.globals.set_readonly(true);
        self.globals.set_safeenv(true);
        result
    }

    /// The function of a compiled script.
    pub(crate) fn load(&self, code: &[u8], name: &str) -> mlua::Result<RegistryKey> {
        let chunk = self.lua.load(code).set_name(name).set_mode(ChunkMode::Binary);
        self.lua.create_registry_value(chunk.into_function()?)
    }

    /// The function of a library from [`foreign::compile`], with that server's globals.
    pub(crate) fn load_foreign(
        &self,
        code: &[u8],
        server: ForeignServer,
    ) -> mlua::Result<RegistryKey> {
        let chunk = self.lua.load(code).set_name("=user_function").set_mode(ChunkMode::Binary);
        let chunk = chunk.set_environment(foreign::globals(&self.lua, server)?);
        self.lua.create_registry_value(chunk.into_function()?)
    }
}

/// Functions that only the prelude calls.
static HELPERS: [Native; 2] = [
    Native(c"sha1hex", |call| {
        Ok(call.push_string(Sha1::of(call.string(0)?).to_string().as_bytes()).into())
    }),
    Native(c"is_quick_to_sort", |call| {
        let stack::Value::Table(table) = call.value(0) else { return Ok(Outcome::Return) };
        let size = |value: stack::Value<'_>| match value {
            stack::Value::String(text) => SORTED_VALUE_BYTES + text.len(),
            _ => SORTED_VALUE_BYTES,
        };
        let mut sizes = (1..).take(table.len()).map(|index| table.element(index, size));
        let left = sizes.try_fold(QUICK_SORT_BYTES_MAX, usize::checked_sub);
        Ok(call.push_boolean(left.is_some()).into())
    }),
];

/// What the prelude builds the globals from.
fn native(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let native = library(lua, &HELPERS, Shared::Nothing)?;
    native.raw_set("null", Value::NULL)?;
    for (name, functions) in [
        ("bit", &bits::FUNCTIONS[..]),
        ("json", &json::FUNCTIONS),
        ("math", &math::FUNCTIONS),
        ("msgpack", &msgpack::FUNCTIONS),
        ("struct", &structs::FUNCTIONS),
    ] {
        native.raw_set(name, library(lua, functions, Shared::Nothing)?)?;
    }
    let builtins = lua.globals().raw_get("string")?;
    native.raw_set("string", library(lua, &text::FUNCTIONS, Shared::Builtins(&builtins))?)?;
    let new_json = |lua: &Lua, ()| library(lua, &json::FUNCTIONS, Shared::JsonSettings);
    native.raw_set("new_json", lua.create_function(new_json)?)?;
    add_host(lua, state, &native)?;
    let shared = Rc::clone(state);
    // It returns what is wrong, if anything.
    let register = move |lua: &Lua, args: Variadic<Value>| {
        Ok(register(lua, &shared, &args).err().map(|failure| failure.0))
    };
    native.raw_set("register_function", lua.create_function(register)?)?;
    let shared = Rc::clone(state);
    let is_loading = move |_: &Lua, ()| Ok(shared.registration.borrow().is_some());
    native.raw_set("is_loading", lua.create_function(is_loading)?)?;
    native.raw_set("load", lua.create_function(load)?)?;
    native.raw_set("message", lua.create_function(|_, error: Value| Ok(message(&error)))?)?;
    Ok(native)
}

/// Adds the functions that reach the host of a run.
fn add_host(lua: &Lua, state: &Rc<State>, native: &Table) -> mlua::Result<()> {
    native.raw_set("call", command_function::<true>(lua)?)?;
    native.raw_set("pcall", command_function::<false>(lua)?)?;
    let log = |_: &Lua, (level, text): (f64, LuaString)| {
        with_host(|host| host.log(level as u8, &text.as_bytes()));
        Ok(())
    };
    native.raw_set("log", lua.create_function(log)?)?;
    let permits = |_: &Lua, words: Variadic<LuaString>| {
        let words: Vec<_> = words.iter().map(LuaString::as_bytes).collect();
        let args: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
        Ok(with_host(|host| host.permits(&args)).flatten())
    };
    native.raw_set("permits", lua.create_function(permits)?)?;
    let state = Rc::clone(state);
    let set_resp = move |_: &Lua, version: u8| {
        state.resp.set(version);
        with_host(|host| host.set_resp(version));
        Ok(())
    };
    native.raw_set("set_resp", lua.create_function(set_resp)?)?;
    native
        .raw_set("now_ms", lua.create_function(|_, ()| Ok(with_host(|host| host.now_ms() as f64)))?)
}

/// What an error of Rust says, without where it passed.
fn message(error: &Value) -> String {
    let Value::Error(error) = error else { return "userdata".into() };
    describe(error)
}

/// What an error says, without where it passed.
pub(crate) fn describe(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } | Error::WithContext { cause, .. } => describe(cause),
        Error::MemoryError(_) => "not enough memory".into(),
        Error::RuntimeError(text) => text.clone(),
        other => other.to_string(),
    }
}

/// `loadstring`: a function, or nil and what is wrong with the text.
fn load(lua: &Lua, (text, name): (Value, Value)) -> mlua::Result<MultiValue> {
    let failed = |text: String| -> mlua::Result<MultiValue> {
        Ok(MultiValue::from_iter([Value::Nil, Value::String(lua.create_string(text)?)]))
    };
    let (Some(text), Some(name)) = (lua.coerce_string(text)?, lua.coerce_string(name)?) else {
        return failed("bad argument #1 to 'loadstring' (string expected)".into());
    };
    let name = name.as_bytes();
    // Four more bytes complete the last character and show whether the name is cut off.
    let name = String::from_utf8_lossy(&name[..name.len().min(CHUNK_NAME_BYTES_MAX + 4)]);
    let first = name.lines().next().unwrap_or_default();
    let end = first.floor_char_boundary(CHUNK_NAME_BYTES_MAX);
    let shown = match first[..end].strip_prefix(['=', '@']) {
        Some(name) => name.to_owned(),
        None if end < name.len() => format!("[string \"{}...\"]", &first[..end]),
        None => format!("[string \"{first}\"]"),
    };
    match compile(&text.as_bytes(), &shown) {
        Ok(code) => {
            let chunk = lua.load(&code).set_name(format!("={shown}")).set_mode(ChunkMode::Binary);
            Ok(MultiValue::from_iter([Value::Function(chunk.into_function()?)]))
        }
        Err(text) => failed(text),
    }
}
