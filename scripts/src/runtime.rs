//! Runs scripts and functions, one at a time. Each worker has a runtime of its own.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::ops::ControlFlow;
use std::rc::Rc;

use mlua::{Function, Lua, LuaString, Value};

use crate::environment::{Environment, describe};
use crate::functions::{Library, Registration};
use crate::host::{Host, Reply};
use crate::limits::{Bounds, GARBAGE_BYTES_MAX, LOADED_BYTES_MAX, LOADED_MAX};
use crate::script::{Script, Sha1};
use crate::stack::{self, Input};
use crate::state::{State, collect_garbage};
use crate::values::Fields;

/// Runs scripts and functions.
pub struct Runtime {
    environment: Environment,
    state: Rc<State>,
    fields: Fields,
    bounds: Bounds,
    scripts: HashMap<Sha1, Function>,
    libraries: HashMap<Sha1, Registration>,
    /// Code of all scripts and libraries that are loaded.
    loaded_bytes: usize,
    /// Memory in use after garbage was collected last.
    clean_bytes: usize,
}

impl Runtime {
    /// A runtime that asks `interrupt` often whether the running script has to stop, and with what
    /// text. It is called at every turn of a loop, so it should only look at a flag or a cheap
    /// clock.
    pub fn new(
        bounds: Bounds,
        interrupt: impl Fn() -> ControlFlow<&'static str> + 'static,
    ) -> Result<Self, String> {
        let state = Rc::new(State::new(interrupt, bounds.reply_bytes_max));
        let environment = Environment::new(&state).map_err(|error| error.to_string())?;
        collect_garbage(&environment.lua).map_err(|error| error.to_string())?;
        let fields = Fields::new(&environment.lua).map_err(|error| error.to_string())?;
        Ok(Self {
            clean_bytes: environment.lua.used_memory(),
            environment,
            state,
            fields,
            bounds,
            scripts: HashMap::new(),
            libraries: HashMap::new(),
            loaded_bytes: 0,
        })
    }

    /// Runs a script.
    pub fn eval(
        &mut self,
        host: &mut dyn Host,
        script: &Script,
        keys: &[&[u8]],
        args: &[&[u8]],
    ) -> Reply {
        self.begin(host.seed());
        let input = Input::Globals([keys, args]);
        let result = self.function(script).and_then(|function| self.run(host, &function, input));
        self.end(result, &script.sha1)
    }

    /// Calls a function of a library.
    pub fn call(
        &mut self,
        host: &mut dyn Host,
        library: &Library,
        name: &str,
        keys: &[&[u8]],
        args: &[&[u8]],
    ) -> Reply {
        if !self.libraries.contains_key(&library.sha1)
            && let Err(text) = self.load(host, library)
        {
            return Reply::error(text);
        }
        let registration = self.libraries.get(&library.sha1);
        let Some((_, function)) = registration.and_then(|functions| functions.get(name)) else {
            return Reply::error("ERR Function not found");
        };
        let function = function.clone();
        self.begin(host.seed());
        let result = self.run(host, &function, Input::Parameters([keys, args]));
        self.end(result, &name)
    }

    /// Compiles a library and learns its functions. The error is the text of a reply.
    pub fn load_library(&mut self, host: &mut dyn Host, source: &[u8]) -> Result<Library, String> {
        let mut library = Library::compile(source)?;
        self.load(host, &library)?;
        let functions = self.libraries.get(&library.sha1).into_iter().flat_map(BTreeMap::values);
        library.functions = functions.map(|(function, _)| function.clone()).collect();
        Ok(library)
    }

    /// Returns the memory of runs that ended, if it is much. Call it when nothing waits for this
    /// thread: it may take as long as the run did.
    pub fn collect_garbage(&mut self) {
        let lua = &self.environment.lua;
        if lua.used_memory() > self.clean_bytes + GARBAGE_BYTES_MAX && collect_garbage(lua).is_ok()
        {
            self.clean_bytes = lua.used_memory();
        }
    }

    /// Memory in use, in bytes.
    pub fn used_bytes(&self) -> usize {
        self.environment.lua.used_memory()
    }

    /// Runs the code of a library, which registers its functions.
    fn load(&mut self, host: &mut dyn Host, library: &Library) -> Result<(), String> {
        self.make_room(library.code.len());
        self.begin(host.seed());
        self.state.registration.replace(Some(Registration::new()));
        let result = self.clear_globals().and_then(|()| {
            let function = self.environment.load(&library.code, "=user_function")?;
            self.run(&mut Loading(host), &function, Input::None)
        });
        let registration = self.state.registration.take().unwrap_or_default();
        let failure = self.failure(&result).map(|(text, _)| text);
        if let Some(text) = failure {
            return Err(format!("ERR Error registering functions: {text}"));
        }
        if registration.is_empty() {
            return Err("ERR No functions registered".into());
        }
        self.libraries.insert(library.sha1, registration);
        Ok(())
    }

    /// The function of a script, loaded if it is not.
    fn function(&mut self, script: &Script) -> mlua::Result<Function> {
        if let Some(function) = self.scripts.get(&script.sha1) {
            return Ok(function.clone());
        }
        self.make_room(script.code.len());
        // Loaded code keeps the globals that it finds, and these differ from run to run.
        self.clear_globals()?;
        let function = self.environment.load(&script.code, "=user_script")?;
        self.scripts.insert(script.sha1, function.clone());
        Ok(function)
    }

    /// Forgets what is loaded when there is no room for more.
    fn make_room(&mut self, bytes: usize) {
        let count = self.scripts.len() + self.libraries.len();
        self.loaded_bytes += bytes;
        if count >= LOADED_MAX || self.loaded_bytes > LOADED_BYTES_MAX {
            self.scripts.clear();
            self.libraries.clear();
            self.loaded_bytes = bytes;
        }
    }

    /// Prepares a run. Its limit on memory comes into force with [`run`](Self::run).
    fn begin(&self, seed: u32) {
        self.state.reset(seed);
        let used = self.environment.lua.used_memory();
        self.state.bound_memory(used, used + self.bounds.run_bytes_max);
    }

    /// Removes KEYS and ARGV of the last run.
    fn clear_globals(&self) -> mlua::Result<()> {
        let globals = &self.environment.globals;
        globals.set_readonly(false);
        let result =
            ["KEYS", "ARGV"].into_iter().try_for_each(|name| globals.raw_set(name, Value::Nil));
        globals.set_readonly(true);
        globals.set_safeenv(true);
        result
    }

    /// Runs a function. Returns whether it ended well, and its value or error.
    fn run(
        &self,
        host: &mut dyn Host,
        function: &Function,
        input: Input<'_>,
    ) -> mlua::Result<(bool, Value)> {
        limit_memory(&self.environment.lua, self.state.memory_limit());
        let result = stack::run(&self.environment, &self.state, host, function, input);
        limit_memory(&self.environment.lua, 0);
        result
    }

    /// The reply of a run that ended.
    fn end(&mut self, result: mlua::Result<(bool, Value)>, name: &dyn Display) -> Reply {
        let mut failure = self.failure(&result);
        let mut reply = Reply::Null;
        if failure.is_none()
            && let Ok((_, value)) = &result
        {
            match self.fields.reply(&self.state, value, self.bounds.reply_bytes_max) {
                Ok(value) => reply = value,
                Err(error) => failure = self.failure(&Err(error)),
            }
        }
        match failure {
            None => reply,
            Some((text, Some(place))) => {
                Reply::error(format!("{text} script: {name}, on @{place}."))
            }
            Some((text, None)) => Reply::error(format!("{text} script: {name}")),
        }
    }

    /// What ended a run, with its code, and where; `None` if it ended well.
    fn failure(&self, result: &mlua::Result<(bool, Value)>) -> Option<(String, Option<String>)> {
        if let Some((reason, place)) = self.state.stopped() {
            return Some((format!("ERR {reason}"), place));
        }
        match result {
            Ok((true, _)) => None,
            Ok((false, Value::Table(report))) => {
                let text: Option<LuaString> = report.raw_get("text").ok();
                let text = text.map_or("ERR".into(), |text| text.to_string_lossy());
                let source: Option<String> = report.raw_get("source").ok();
                let line: Option<i64> = report.raw_get("line").ok();
                let place = source.zip(line).map(|(source, line)| format!("{source}:{line}"));
                Some((text, place))
            }
            // There was no memory left to describe the error.
            Ok((false, Value::Error(error))) => Some((format!("ERR {}", describe(error)), None)),
            Err(error) => Some((format!("ERR {}", describe(error)), None)),
            Ok((false, _)) => Some(("ERR not enough memory".into(), None)),
        }
    }
}

/// Allows the runtime to use this many bytes; 0: any number.
fn limit_memory(lua: &Lua, bytes: usize) {
    // It fails only in runtimes that do not own their memory.
    let _ = lua.set_memory_limit(bytes);
}

/// The host while a library is loaded: it executes no commands.
struct Loading<'a>(&'a mut dyn Host);

impl Host for Loading<'_> {
    fn call(&mut self, _args: &[&[u8]]) -> Reply {
        Reply::error("ERR Script attempted to access nonexistent global variable 'call'")
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        self.0.log(level, text);
    }

    fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }

    fn set_resp(&mut self, _version: u8) {}
}
