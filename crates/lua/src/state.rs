//! What a runtime and the functions that its scripts call share during a run.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;

use mlua::{Error, Lua, Result};

use crate::budget::Budget;
use crate::functions::Registration;
use crate::libraries::Answer;
use crate::libraries::json::Settings;
use crate::libraries::math::Random;
use crate::limits::STEPS_UNCHECKED_MAX;

/// Shared by a runtime and its functions. What a script changes here is reset before each run.
pub(crate) struct State {
    interrupt: Box<dyn Fn() -> ControlFlow<&'static str>>,
    /// Why the run has to stop. It remains until the run ends, so that no `pcall` hides it.
    stopped: Cell<Option<&'static str>>,
    /// Where the script was then.
    place: RefCell<Option<String>>,
    steps: Cell<u32>,
    pub(crate) budget: Budget,
    /// In which version of RESP commands reply to the script.
    pub(crate) resp: Cell<u8>,
    pub(crate) random: Cell<Random>,
    pub(crate) json: Cell<Settings>,
    /// An empty buffer for the functions that return a string.
    pub(crate) output: Cell<Vec<u8>>,
    text_bytes_max: usize,
    /// What the host has added to the limits of this run.
    extra_bytes: Cell<usize>,
    /// The functions that the library being loaded registers.
    pub(crate) registration: RefCell<Option<Registration>>,
}

impl State {
    pub(crate) fn new(
        interrupt: impl Fn() -> ControlFlow<&'static str> + 'static,
        budget: Budget,
        text_bytes_max: usize,
    ) -> Self {
        Self {
            interrupt: Box::new(interrupt),
            stopped: Cell::new(None),
            place: RefCell::new(None),
            steps: Cell::new(0),
            budget,
            resp: Cell::new(2),
            random: Cell::default(),
            json: Cell::default(),
            output: Cell::default(),
            text_bytes_max,
            extra_bytes: Cell::new(0),
            registration: RefCell::new(None),
        }
    }

    /// As each run finds it.
    pub(crate) fn reset(&self, seed: u32) {
        self.stopped.set(None);
        self.place.take();
        self.resp.set(2);
        self.random.set(Random::new(seed));
        self.json.take();
        self.extra_bytes.set(0);
    }

    /// The most bytes of a reply, and that cjson, cmsgpack and struct write at once.
    pub(crate) fn text_bytes_max(&self) -> usize {
        self.text_bytes_max.saturating_add(self.extra_bytes.get())
    }

    /// Lets the run exceed its bounds by `extra_bytes`. Returns whether that is more than before.
    #[inline]
    pub(crate) fn extend(&self, extra_bytes: usize) -> bool {
        let more = extra_bytes.saturating_sub(self.extra_bytes.get());
        if more > 0 {
            self.extra_bytes.set(extra_bytes);
            self.budget.extend(more);
        }
        more > 0
    }

    /// Why the run was stopped, if it was, and where.
    pub(crate) fn stopped(&self) -> Option<(&'static str, Option<String>)> {
        self.stopped.get().map(|reason| (reason, self.place.borrow().clone()))
    }

    /// Whether the run has to stop.
    pub(crate) fn must_stop(&self) -> bool {
        self.reason_to_stop().is_some()
    }

    /// Fails when the run has to stop, and notes where the script is.
    pub(crate) fn interrupt(&self, lua: &Lua) -> Result<()> {
        let Some(reason) = self.reason_to_stop() else { return Ok(()) };
        if self.place.borrow().is_none() {
            self.place.replace(place(lua));
        }
        Err(Error::external(Stopped(reason)))
    }

    /// Fails when the run has to stop. If the script catches that, the next interrupt fails again.
    pub(crate) fn check(&self) -> Answer<()> {
        self.reason_to_stop().map_or(Ok(()), |reason| Err(reason.into()))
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
    #[inline]
    pub(crate) fn step(&self) -> Answer<()> {
        if self.count_step() { self.check() } else { Ok(()) }
    }

    /// Counts a step, and returns whether it is time for a check.
    #[inline]
    pub(crate) fn count_step(&self) -> bool {
        let steps = self.steps.get().wrapping_add(1);
        self.steps.set(steps);
        steps.is_multiple_of(STEPS_UNCHECKED_MAX)
    }
}

/// The source and line that a script executes, outside the prelude.
fn place(lua: &Lua) -> Option<String> {
    (0..)
        .map_while(|level| {
            lua.inspect_stack(level, |frame| {
                let source = frame.source().short_src.unwrap_or_default().into_owned();
                frame
                    .current_line()
                    .filter(|_| source != "prelude")
                    .map(|line| format!("{source}:{line}"))
            })
        })
        .flatten()
        .next()
}

/// The error that ends a run from outside.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Stopped(&'static str);
