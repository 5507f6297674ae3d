//! Builds the global table of scripts from Luau's functions, those written in Rust, and
//! `prelude.luau`.

use std::rc::Rc;

use mlua::chunk::{ChunkMode, Compiler};
use mlua::{
    Error, Function, Lua, LuaOptions, LuaString, MultiValue, RegistryKey, StdLib, Table, Value,
    Variadic, VmState,
};

use crate::compiler::compile;
use crate::functions::register;
use crate::libraries::{function, json, msgpack, random, structs, text};
use crate::limits::VALUES_MAX;
use crate::script::Sha1;
use crate::stack::{Entry, FullInterrupt, command_function, with_host};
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
        let libraries = StdLib::COROUTINE | StdLib::TABLE | StdLib::STRING | StdLib::BIT;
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
}

/// The functions that the prelude calls.
fn native(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    native.raw_set("null", Value::NULL)?;
    native.raw_set("values_max", VALUES_MAX)?;
    native.raw_set("shared_json", json::library(lua, state, &state.json)?)?;
    let shared = Rc::clone(state);
    let new_json =
        lua.create_function(move |lua, ()| json::library(lua, &shared, &Rc::default()))?;
    native.raw_set("json", new_json)?;
    native.raw_set("msgpack", msgpack::library(lua, state)?)?;
    native.raw_set("struct", structs::library(lua, state)?)?;
    native.raw_set("random", random::library(lua, state)?)?;
    text::add(lua, state, &native)?;
    add_host(lua, state, &native)?;
    let sha1hex = function(lua, state, "sha1hex", |lua, args| {
        let text = args.string(lua, 0)?;
        let name = Sha1::of(&text.as_bytes()).to_string();
        Ok(MultiValue::from_iter([Value::String(lua.create_string(name)?)]))
    })?;
    native.raw_set("sha1hex", sha1hex)?;
    let shared = Rc::clone(state);
    let register =
        function(lua, state, "register_function", move |lua, args| register(lua, &shared, &args))?;
    native.raw_set("register_function", register)?;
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
