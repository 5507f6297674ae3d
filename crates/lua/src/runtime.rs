//! Runs scripts and functions, one at a time. Each worker has its own runtimes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use mlua::RegistryKey;

use crate::budget::{Allowance, Budget, collect_garbage};
use crate::environment::{Environment, describe};
use crate::foreign::{self, ForeignServer};
use crate::functions::{Function, Library, Registration};
use crate::header;
use crate::host::{Host, Reply};
use crate::limits::{
    Bounds, GARBAGE_BYTES_MAX, GARBAGE_BYTES_MIN, LISTS_KEPT_MAX, LOADED_BYTES_MAX, LOADED_MAX,
};
use crate::loaded::LoadedLibraries;
use crate::script::{Script, Sha1};
use crate::stack::{self, Failure, Input};
use crate::state::State;

/// Runs scripts and functions.
pub struct Runtime {
    environment: Environment,
    state: Rc<State>,
    bounds: Bounds,
    /// The tables of KEYS and ARGV while they are among the globals. Scripts can keep nothing
    /// beyond a run, so the next one uses them again.
    lists: Option<[RegistryKey; 2]>,
    scripts: BTreeMap<Sha1, RegistryKey>,
    /// Code of all scripts that are loaded.
    loaded_bytes: usize,
    libraries: LoadedLibraries,
    /// Memory in use before anything was loaded.
    empty_bytes: usize,
    /// Memory in use after garbage was collected last.
    clean_bytes: usize,
    activity: Activity,
}

/// When a runtime has last run something.
#[derive(Clone, Copy, PartialEq)]
enum Activity {
    /// Before the last collection of garbage.
    Collected,
    /// Before the last [`Runtime::maintain`].
    Idle,
    /// Since then.
    Busy,
}

impl Runtime {
    /// A runtime that asks `interrupt` often whether the running script has to stop, and with what
    /// text. It is called at every turn of a loop, so it should only look at a flag or a cheap
    /// clock.
    pub fn new(
        bounds: Bounds,
        interrupt: impl Fn() -> ControlFlow<&'static str> + 'static,
    ) -> Result<Self, String> {
        Self::counted_in(Arc::default(), bounds, interrupt)
    }

    /// Like [`Runtime::new`]. The runtime keeps its memory use added to `total` while it exists,
    /// also during runs.
    pub fn counted_in(
        total: Arc<AtomicUsize>,
        bounds: Bounds,
        interrupt: impl Fn() -> ControlFlow<&'static str> + 'static,
    ) -> Result<Self, String> {
        let state = Rc::new(State::new(interrupt, Budget::new(total), bounds.reply_bytes_max));
        let environment = Environment::new(&state).map_err(|error| error.to_string())?;
        collect_garbage(&environment.lua).map_err(|error| error.to_string())?;
        let used = environment.lua.used_memory();
        state.budget.gauge.set(used);
        Ok(Self {
            empty_bytes: used,
            clean_bytes: used,
            activity: Activity::Collected,
            environment,
            state,
            lists: None,
            bounds,
            scripts: BTreeMap::new(),
            libraries: LoadedLibraries::default(),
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
        self.activity = Activity::Busy;
        let result = self.prepare(script).map_err(failure).and_then(|()| {
            let (Some(function), Some(lists)) = (self.scripts.get(&script.sha1), &self.lists)
            else {
                unreachable!("they were prepared")
            };
            // Scripts keep nothing beyond a run, so each may use the whole limit.
            let overdraft = self.bounds.run_bytes_max;
            let allowance = Allowance { limit: self.used_bytes() + overdraft, overdraft };
            self.run(host, function, Input::Globals(lists, [keys, args]), allowance)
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
        if !self.libraries.contains(library)
            && let Err(text) = self.load(host, library)
        {
            return Reply::error(text);
        }
        if let Err(error) = self.remove_lists() {
            return reply(Err(failure(error)), &name);
        }
        let allowance = self.function_allowance(0);
        let Some(function) = self.libraries.function(library, name) else {
            return Reply::error("ERR Function not found");
        };
        reply(self.run(host, function, Input::Parameters([keys, args]), allowance), &name)
    }

    /// Compiles a library and learns its functions. The error is the text of a reply.
    pub fn load_library(&mut self, host: &mut dyn Host, source: &[u8]) -> Result<Library, String> {
        let mut library = Library::compile(source)?;
        library.functions = self.load(host, &library)?;
        Ok(library)
    }

    /// Checks that another server can run the top level of a library, whose syntax must be that of
    /// Lua 5.1. Nothing stays loaded. The error is the reason.
    pub fn check_foreign_library(
        &mut self,
        host: &mut dyn Host,
        source: &[u8],
        server: ForeignServer,
    ) -> Result<(), String> {
        let code = foreign::compile(header::library(source)?.1)?;
        let allowance = self.function_allowance(code.len());
        let load = |runtime: &mut Self| runtime.environment.load_foreign(&code, server);
        self.register(host, load, allowance).map(drop)
    }

    /// Returns the memory of runs that ended, if it is much. Call it when nothing waits for this
    /// thread: it may take as long as the run did.
    pub fn collect_garbage(&mut self) {
        // Collecting takes time in proportion to what remains.
        let garbage_max = self.clean_bytes.clamp(GARBAGE_BYTES_MIN, GARBAGE_BYTES_MAX);
        if self.used_bytes() > self.clean_bytes + garbage_max {
            self.collect();
        }
    }

    /// Frees the variables of libraries that no longer exist, and all garbage if nothing has run
    /// since the last call. Call it regularly.
    pub fn maintain(&mut self) {
        if self.libraries.remove_deleted() || self.activity == Activity::Idle {
            self.collect();
        } else if self.activity == Activity::Busy {
            self.activity = Activity::Idle;
        }
    }

    fn collect(&mut self) {
        if self.remove_lists().is_ok() && collect_garbage(&self.environment.lua).is_ok() {
            self.clean_bytes = self.used_bytes();
            self.activity = Activity::Collected;
            self.state.budget.gauge.set(self.clean_bytes);
        }
    }

    /// Memory in use, in bytes.
    pub fn used_bytes(&self) -> usize {
        self.environment.lua.used_memory()
    }

    /// Runs the code of a library, and returns the functions that it registers.
    fn load(&mut self, host: &mut dyn Host, library: &Library) -> Result<Vec<Function>, String> {
        self.libraries.remove_deleted();
        let allowance = self.function_allowance(library.code.len());
        let load = |runtime: &mut Self| runtime.load_code(&library.code, "=user_function");
        let registration = self.register(host, load, allowance)?;
        Ok(self.libraries.insert(library, registration))
    }

    /// Runs the top level of the library whose function `load` returns.
    fn register(
        &mut self,
        host: &mut dyn Host,
        load: impl FnOnce(&mut Self) -> mlua::Result<RegistryKey>,
        allowance: Allowance,
    ) -> Result<Registration, String> {
        self.state.registration.replace(Some(Registration::default()));
        let result = load(self)
            .map_err(failure)
            .and_then(|code| self.run(&mut Loading(host), &code, Input::None, allowance));
        let registration = self.state.registration.take().unwrap_or_default();
        if let Err(Failure { text, .. }) = result {
            return Err(format!("ERR Error registering functions: {text}"));
        }
        if registration.functions.is_empty() {
            return Err("ERR No functions registered".into());
        }
        Ok(registration)
    }

    /// Prepares a run of a library's code, of which `new_code_bytes` are not loaded yet. Variables
    /// of libraries outlive a run, so the limit applies to the runtime as a whole.
    fn function_allowance(&mut self, new_code_bytes: usize) -> Allowance {
        let run_bytes = self.bounds.run_bytes_max;
        if self.used_bytes() > run_bytes / 2 {
            self.libraries.remove_deleted();
        }
        let limit = self.empty_bytes + self.libraries.code_bytes() + new_code_bytes + run_bytes;
        if self.used_bytes() > limit {
            self.collect();
        }
        self.activity = Activity::Busy;
        match self.used_bytes() {
            used if used <= limit => Allowance { limit, overdraft: run_bytes },
            // A function has stored its overdraft. Nothing may grow now, but functions still run,
            // so that they can read or clear their variables.
            used => Allowance { limit: used.min(limit + run_bytes), overdraft: 0 },
        }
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

    /// Forgets the loaded scripts when there is no room for more.
    fn make_room(&mut self, bytes: usize) {
        self.loaded_bytes += bytes;
        if self.scripts.len() >= LOADED_MAX || self.loaded_bytes > LOADED_BYTES_MAX {
            self.scripts.clear();
            self.loaded_bytes = bytes;
        }
    }

    /// Runs a function within the bounds of a run.
    fn run(
        &self,
        host: &mut dyn Host,
        function: &RegistryKey,
        input: Input<'_>,
        allowance: Allowance,
    ) -> Result<Reply, Failure> {
        self.state.reset(host.seed());
        self.state.budget.begin(self.used_bytes(), allowance, host);
        self.state.extend(host.extra_bytes());
        let result = stack::run(&self.environment, &self.state, host, function, input);
        self.state.budget.gauge.set(self.used_bytes());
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
