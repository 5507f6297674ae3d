//! What a runtime and the functions that its scripts call share during a run.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::rc::Rc;

use mlua::{Error, Lua, Result};

use crate::functions::Registration;
use crate::libraries::json::Settings;
use crate::libraries::random::Random;
use crate::limits::{GARBAGE_BYTES_MAX, STEPS_UNCHECKED_MAX};

/// Shared by a runtime and its functions. What a script changes here is reset before each run.
pub(crate) struct State {
    interrupt: Box<dyn Fn() -> ControlFlow<&'static str>>,
    /// Why the run has to stop. It remains until the run ends, so that no `pcall` hides it.
    stopped: Cell<Option<&'static str>>,
    /// Where the script was then.
    place: RefCell<Option<String>>,
    steps: Cell<u32>,
    memory: Cell<Memory>,
    /// In which version of RESP commands reply to the script.
    pub(crate) resp: Cell<u8>,
    pub(crate) random: Cell<Random>,
    pub(crate) json: Rc<Cell<Settings>>,
    /// The most bytes of a reply, and that cjson, cmsgpack and struct write at once.
    pub(crate) text_bytes_max: usize,
    /// The functions that the library being loaded registers.
    pub(crate) registration: RefCell<Option<Registration>>,
}

impl State {
    pub(crate) fn new(
        interrupt: impl Fn() -> ControlFlow<&'static str> + 'static,
        text_bytes_max: usize,
    ) -> Self {
        Self {
            interrupt: Box::new(interrupt),
            stopped: Cell::new(None),
            place: RefCell::new(None),
            steps: Cell::new(0),
            memory: Cell::new(Memory::UNBOUNDED),
            resp: Cell::new(2),
            random: Cell::default(),
            json: Rc::default(),
            text_bytes_max,
            registration: RefCell::new(None),
        }
    }

    /// Tells how much memory the run may use.
    pub(crate) fn bound_memory(&self, used: usize, limit: usize) {
        self.memory.set(Memory { limit, full: usize::MAX }.after_collection(used));
    }

    /// How much memory the run may use.
    pub(crate) fn memory_limit(&self) -> usize {
        self.memory.get().limit
    }

    /// As each run finds it.
    pub(crate) fn reset(&self, seed: u32) {
        self.stopped.set(None);
        self.place.take();
        self.resp.set(2);
        self.random.set(Random::new(seed));
        self.json.take();
    }

    /// Why the run was stopped, if it was, and where.
    pub(crate) fn stopped(&self) -> Option<(&'static str, Option<String>)> {
        self.stopped.get().map(|reason| (reason, self.place.borrow().clone()))
    }

    /// Whether [`interrupt`](Self::interrupt) has something to do.
    pub(crate) fn needs_interrupt(&self, lua: &Lua) -> bool {
        lua.used_memory() > self.memory.get().full || self.reason_to_stop().is_some()
    }

    /// Collects garbage if there is much, and fails when the run has to stop.
    pub(crate) fn interrupt(&self, lua: &Lua) -> Result<()> {
        if lua.used_memory() > self.memory.get().full {
            collect_garbage(lua)?;
            self.memory.set(self.memory.get().after_collection(lua.used_memory()));
        }
        let result = self.check();
        if result.is_err() && self.place.borrow().is_none() {
            self.place.replace(place(lua));
        }
        result
    }

    /// Fails when the run has to stop.
    pub(crate) fn check(&self) -> Result<()> {
        self.reason_to_stop().map_or(Ok(()), |reason| Err(Error::external(Stopped(reason))))
    }

    fn reason_to_stop(&self) -> Option<&'static str> {
        if self.stopped.get().is_none()
            && let ControlFlow::Break(reason) = (self.interrupt)()
        {
            self.stopped.set(Some(reason));
        }
        self.stopped.get()
    }

    /// [`check`](Self::check) now and then, for each element that a function of ours works on.
    pub(crate) fn step(&self) -> Result<()> {
        let steps = self.steps.get().wrapping_add(1);
        self.steps.set(steps);
        if steps.is_multiple_of(STEPS_UNCHECKED_MAX) { self.check() } else { Ok(()) }
    }
}

/// When the garbage of a run is collected. Luau alone does it when the memory has doubled, so a run
/// that uses a third of its limit could fail for garbage.
#[derive(Clone, Copy)]
struct Memory {
    limit: usize,
    full: usize,
}

impl Memory {
    const UNBOUNDED: Self = Self { limit: usize::MAX, full: usize::MAX };

    /// Collects again when half of what is free now is used. A run that has nearly reached its
    /// limit is not slowed down by collecting what it does not have.
    fn after_collection(self, used: usize) -> Self {
        let free = self.limit.saturating_sub(used);
        let full = if free < GARBAGE_BYTES_MAX { usize::MAX } else { used + free / 2 };
        Self { full, ..self }
    }
}

/// Collects all garbage, and none until the next call: Luau alone would begin again and again, with
/// everything that scripts can use.
pub(crate) fn collect_garbage(lua: &Lua) -> Result<()> {
    lua.expire_registry_values();
    lua.gc_collect()?;
    lua.gc_stop();
    Ok(())
}

/// The source and line that a script executes.
fn place(lua: &Lua) -> Option<String> {
    (0..)
        .map_while(|level| {
            lua.inspect_stack(level, |frame| {
                let source = frame.source().short_src.unwrap_or_default().into_owned();
                frame.current_line().map(|line| format!("{source}:{line}"))
            })
        })
        .flatten()
        .next()
}

/// The error that ends a run from outside.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Stopped(&'static str);
