//! Runs scripts and functions, one at a time. Each worker has a runtime of its own.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::ControlFlow;
use std::rc::Rc;

use mlua::RegistryKey;

use crate::environment::{Environment, describe};
use crate::functions::{Library, Registration};
use crate::host::{Host, Reply};
use crate::limits::{
    Bounds, GARBAGE_BYTES_MAX, GARBAGE_BYTES_MIN, LISTS_KEPT_MAX, LOADED_BYTES_MAX, LOADED_MAX,
};
use crate::script::{Script, Sha1};
use crate::stack::{self, Failure, Input};
use crate::state::{State, collect_garbage};

/// Runs scripts and functions.
pub struct Runtime {
    environment: Environment,
    state: Rc<State>,
    bounds: Bounds,
    /// The tables of KEYS and ARGV while they are among the globals. Scripts can keep nothing
    /// beyond a run, so the next one uses them again.
    lists: Option<[RegistryKey; 2]>,
    scripts: BTreeMap<Sha1, RegistryKey>,
    libraries: BTreeMap<Sha1, Registration>,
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
        Ok(Self {
            clean_bytes: environment.lua.used_memory(),
            environment,
            state,
            lists: None,
            bounds,
            scripts: BTreeMap::new(),
            libraries: BTreeMap::new(),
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
        let result = self.prepare(script).map_err(failure).and_then(|()| {
            let (Some(function), Some(lists)) = (self.scripts.get(&script.sha1), &self.lists)
            else {
                unreachable!("they were prepared")
            };
            self.run(host, function, Input::Globals(lists, [keys, args]))
        });
        if keys.len() + args.len() > LISTS_KEPT_MAX {
            // If that fails, they are kept.
            let _ = self.remove_lists();
        }
        reply(result, &script.sha1)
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
        if let Err(error) = self.remove_lists() {
            return reply(Err(failure(error)), &name);
        }
        let registration = self.libraries.get(&library.sha1);
        let Some((_, function)) = registration.and_then(|functions| functions.get(name)) else {
            return Reply::error("ERR Function not found");
        };
        reply(self.run(host, function, Input::Parameters([keys, args])), &name)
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
        // Collecting takes time in proportion to what remains.
        let garbage_max = self.clean_bytes.clamp(GARBAGE_BYTES_MIN, GARBAGE_BYTES_MAX);
        if self.used_bytes() > self.clean_bytes + garbage_max
            && self.remove_lists().is_ok()
            && collect_garbage(&self.environment.lua).is_ok()
        {
            self.clean_bytes = self.used_bytes();
        }
    }

    /// Memory in use, in bytes.
    pub fn used_bytes(&self) -> usize {
        self.environment.lua.used_memory()
    }

    /// Runs the code of a library, which registers its functions.
    fn load(&mut self, host: &mut dyn Host, library: &Library) -> Result<(), String> {
        self.make_room(library.code.len());
        self.state.registration.replace(Some(Registration::new()));
        let function = self.load_code(&library.code, "=user_function").map_err(failure);
        let result = function.and_then(|code| self.run(&mut Loading(host), &code, Input::None));
        let registration = self.state.registration.take().unwrap_or_default();
        if let Err(Failure { text, .. }) = result {
            return Err(format!("ERR Error registering functions: {text}"));
        }
        if registration.is_empty() {
            return Err("ERR No functions registered".into());
        }
        self.libraries.insert(library.sha1, registration);
        Ok(())
    }

    /// Loads a script and makes KEYS and ARGV, unless they are there.
    fn prepare(&mut self, script: &Script) -> mlua::Result<()> {
        if !self.scripts.contains_key(&script.sha1) {
            self.make_room(script.code.len());
            let function = self.load_code(&script.code, "=user_script")?;
            self.scripts.insert(script.sha1, function);
        }
        if self.lists.is_none() {
            let lua = &self.environment.lua;
            let table = || lua.create_registry_value(lua.create_table()?);
            let lists = [table()?, table()?];
            self.environment.set_lists(Some(&lists))?;
            self.lists = Some(lists);
        }
        Ok(())
    }

    fn load_code(&mut self, code: &[u8], name: &str) -> mlua::Result<RegistryKey> {
        // Loaded code keeps the globals that it finds, and these two are replaced.
        self.remove_lists()?;
        self.environment.load(code, name)
    }

    /// Removes KEYS and ARGV, with what the last run has left in them.
    fn remove_lists(&mut self) -> mlua::Result<()> {
        if self.lists.is_some() {
            self.environment.set_lists(None)?;
            self.lists = None;
        }
        Ok(())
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

    /// Runs a function within the bounds of a run.
    fn run(
        &self,
        host: &mut dyn Host,
        function: &RegistryKey,
        input: Input<'_>,
    ) -> Result<Reply, Failure> {
        self.state.reset(host.seed());
        let used = self.used_bytes();
        self.state.bound_memory(used, used + self.bounds.run_bytes_max);
        let result = stack::run(&self.environment, &self.state, host, function, input);
        match self.state.stopped() {
            Some((reason, place)) => Err(Failure { text: format!("ERR {reason}"), place }),
            None => result,
        }
    }
}

fn failure(error: mlua::Error) -> Failure {
    Failure { text: format!("ERR {}", describe(&error)), place: None }
}

/// The reply of a run of the script or function with this name.
fn reply(result: Result<Reply, Failure>, name: &dyn Display) -> Reply {
    result.unwrap_or_else(|Failure { text, place }| match place {
        Some(place) => Reply::error(format!("{text} script: {name}, on @{place}.")),
        None => Reply::error(format!("{text} script: {name}")),
    })
}

/// The host while a library is loaded: it executes no commands.
struct Loading<'a>(&'a mut dyn Host);

impl Host for Loading<'_> {
    fn seed(&mut self) -> u32 {
        self.0.seed()
    }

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
