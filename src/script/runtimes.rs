//! The Lua runtimes of a worker: one for scripts and one for functions, as in Redis. Scripts cannot
//! affect the variables of libraries, and SCRIPT FLUSH can discard their runtime as a whole.

use super::Scripting;
use crate::limits::{SCRIPT_BYTES_MAX, SCRIPT_REPLY_BYTES_MAX};
use scripts::{Bounds, Runtime};
use std::ops::ControlFlow;

/// The runtimes of a worker. Each is created when it is first needed.
#[derive(Default)]
pub(super) struct Runtimes {
    scripts: Option<Runtime>,
    functions: Option<Runtime>,
    /// The node's number of SCRIPT FLUSH commands at the last maintenance.
    flushes: u64,
}

impl Runtimes {
    /// The runtime for functions or for scripts, if it exists.
    #[inline]
    pub(super) fn get(&mut self, is_function: bool) -> Option<&mut Runtime> {
        if is_function { self.functions.as_mut() } else { self.scripts.as_mut() }
    }

    /// Creates the runtime for functions or for scripts. The error is the text of a reply.
    pub(super) fn create(
        &mut self,
        scripting: &Scripting,
        is_function: bool,
        interrupt: impl Fn() -> ControlFlow<&'static str> + 'static,
    ) -> Result<(), String> {
        let (runtime, total) = match is_function {
            true => (&mut self.functions, &scripting.function_runtime_bytes),
            false => (&mut self.scripts, &scripting.script_runtime_bytes),
        };
        let bounds =
            Bounds { run_bytes_max: SCRIPT_BYTES_MAX, reply_bytes_max: SCRIPT_REPLY_BYTES_MAX };
        let new = Runtime::counted_in(total.clone(), bounds, interrupt);
        *runtime = Some(new.map_err(|reason| format!("ERR cannot run the script: {reason}"))?);
        Ok(())
    }

    /// Frees the memory of flushed scripts and deleted libraries, and the garbage of idle runtimes.
    pub(super) fn maintain(&mut self, scripting: &Scripting) {
        let flushes = scripting.flushes();
        if std::mem::replace(&mut self.flushes, flushes) != flushes {
            self.scripts = None;
        }
        self.scripts.iter_mut().chain(&mut self.functions).for_each(Runtime::maintain);
    }
}
