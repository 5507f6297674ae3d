//! Libraries of functions: what FUNCTION LOAD compiles, and how their functions are registered.

use std::collections::BTreeMap;
use std::sync::Arc;

use mlua::{Lua, RegistryKey, Table, Value};

use crate::compiler::compile;
use crate::dialect;
use crate::header::{self, Flags};
use crate::libraries::Answer;
use crate::limits::{FUNCTION_OVERHEAD_BYTES, REGISTRATION_BYTES_MAX};
use crate::state::State;

/// A function that clients call by its name.
#[derive(Clone, Debug, PartialEq)]
pub struct Function {
    /// Its name.
    pub name: String,
    /// What it is for.
    pub description: Option<Vec<u8>>,
    /// What it declares.
    pub flags: Flags,
}

impl Function {
    /// What it counts against the limits of libraries.
    fn bytes(&self) -> usize {
        self.name.len() + self.description.as_ref().map_or(0, Vec::len) + FUNCTION_OVERHEAD_BYTES
    }
}

/// A library. Every [`Runtime`](crate::Runtime) can call its functions, and keeps its own copy of
/// the library's variables as long as this value exists.
#[derive(Debug)]
pub struct Library {
    /// Its name.
    pub name: String,
    /// Its text, with the header.
    pub source: Arc<[u8]>,
    /// Its functions, by name.
    pub functions: Vec<Function>,
    /// Tells this library from others with the same source. Runtimes hold weak references to it.
    pub(crate) identity: Arc<()>,
    pub(crate) code: Vec<u8>,
}

impl Library {
    /// Compiles a library, whose functions are not known yet. The error is the text of a reply.
    pub(crate) fn compile(source: &[u8]) -> Result<Self, String> {
        let (name, text) = header::library(source)?;
        let code = compile(text, "user_function")
            .map_err(|error| format!("ERR Error compiling function: {error}"))?;
        let identity = Arc::new(());
        Ok(Self { name, source: source.into(), functions: Vec::new(), identity, code })
    }

    /// A library that is only stored, because its code fails. It has a name, but no functions.
    ///
    /// # Errors
    /// The text of a reply, if not even its first line is valid.
    pub fn unloaded(source: &[u8]) -> Result<Self, String> {
        let (name, _) = header::library(source)?;
        let (functions, identity, code) = (Vec::new(), Arc::new(()), Vec::new());
        Ok(Self { name, source: source.into(), functions, identity, code })
    }

    /// Whether its code has run. Such a library has registered at least one function.
    pub fn is_loaded(&self) -> bool {
        !self.functions.is_empty()
    }

    /// The first place of each kind that has another meaning in Lua 5.1 than in later versions and
    /// in Luau, with its line and what to do.
    pub fn pitfalls(&self) -> Vec<(usize, &'static str)> {
        let text = header::library(&self.source).map(|(_, text)| text);
        text.map(dialect::pitfalls).unwrap_or_default()
    }

    /// The length of its source, or of its functions' names and descriptions if the source computes
    /// longer ones.
    pub fn bytes(&self) -> usize {
        self.source.len().max(self.functions.iter().map(Function::bytes).sum())
    }
}

/// The functions that a library has registered.
#[derive(Default)]
pub(crate) struct Registration {
    /// Each function with its code, by name.
    pub(crate) functions: BTreeMap<String, (Function, RegistryKey)>,
    bytes: usize,
}

/// `redis.register_function`, with a name and a function or with a table of both and more.
pub(crate) fn register(lua: &Lua, state: &State, args: &[Value]) -> Answer<()> {
    let mut registration = state.registration.borrow_mut();
    let Some(registration) = registration.as_mut() else {
        let text = "redis.register_function can only be called on FUNCTION LOAD command";
        return Err(text.into());
    };
    let (function, code) = match args {
        [Value::Table(table)] => named(lua, table)?,
        [_] => {
            let text = "calling redis.register_function with a single argument is only \
                        applicable to Lua table (representing named arguments).";
            return Err(text.into());
        }
        [name, code] => {
            let name = text(lua, name)
                .ok_or("first argument to redis.register_function must be a string")?;
            let Value::Function(code) = code else {
                return Err("second argument to redis.register_function must be a function".into());
            };
            (checked(&name, None, Flags::default())?, code.clone())
        }
        _ => return Err("wrong number of arguments to redis.register_function".into()),
    };
    if registration.functions.contains_key(&function.name) {
        return Err("Function already exists in the library".into());
    }
    if registration.bytes + function.bytes() > REGISTRATION_BYTES_MAX {
        return Err("too many functions, or their names and descriptions are too long".into());
    }
    registration.bytes += function.bytes();
    let code = lua.create_registry_value(code)?;
    registration.functions.insert(function.name.clone(), (function, code));
    Ok(())
}

/// A function from named arguments.
fn named(lua: &Lua, table: &Table) -> Answer<(Function, mlua::Function)> {
    let (mut name, mut description, mut code) = (None, None, None);
    let mut flags = Flags::default();
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let key = text(lua, &key)
            .ok_or("named argument key given to redis.register_function is not a string")?;
        match key.to_ascii_lowercase().as_slice() {
            b"function_name" => {
                let refusal =
                    "function_name argument given to redis.register_function must be a string";
                name = Some(text(lua, &value).ok_or(refusal)?);
            }
            b"description" => {
                let refusal =
                    "description argument given to redis.register_function must be a string";
                description = Some(text(lua, &value).ok_or(refusal)?);
            }
            b"callback" => match value {
                Value::Function(function) => code = Some(function),
                _ => {
                    let text = "callback argument given to redis.register_function must be a \
                                function";
                    return Err(text.into());
                }
            },
            b"flags" => flags = read_flags(lua, &value)?,
            _ => return Err("unknown argument given to redis.register_function".into()),
        }
    }
    let name = name.ok_or("redis.register_function must get a function name argument")?;
    let code = code.ok_or("redis.register_function must get a callback argument")?;
    Ok((checked(&name, description, flags)?, code))
}

fn read_flags(lua: &Lua, value: &Value) -> Answer<Flags> {
    let Value::Table(names) = value else {
        let text = "flags argument to redis.register_function must be a table representing \
                    function flags";
        return Err(text.into());
    };
    let mut flags = Flags::default();
    for name in names.sequence_values::<Value>() {
        let name = text(lua, &name?).ok_or("unknown flag given")?;
        let flag = Flags::named(&name.to_ascii_lowercase()).ok_or("unknown flag given")?;
        flags = flags.with(flag);
    }
    Ok(flags)
}

fn checked(name: &[u8], description: Option<Vec<u8>>, flags: Flags) -> Answer<Function> {
    let name = header::checked_name(name).ok_or(header::NAME_RULE)?;
    Ok(Function { name, description, flags })
}

/// A string, or a number as one. Text that is too long to register is cut off beyond the limit.
fn text(lua: &Lua, value: &Value) -> Option<Vec<u8>> {
    let text = match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(_) | Value::Number(_) => lua.coerce_string(value.clone()).ok().flatten(),
        _ => None,
    };
    text.map(|text| text.as_bytes().iter().take(REGISTRATION_BYTES_MAX + 1).copied().collect())
}
