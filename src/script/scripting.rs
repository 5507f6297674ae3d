//! What a node knows of scripts and functions. All workers share it.

use super::ScriptMemory;
use super::compiling::CompilerMemory;
use super::libraries::Libraries;
use super::running::Running;
use crabcache_common::limits::SCRIPT_MS_MAX_DEFAULT;
use crabcache_engine::engine::Engine;
use crabcache_protocol::command::session::RunOp;
use parking_lot::Mutex;
use scripts::{Origin, Script, Scripts, Sha1};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

/// What a node knows of scripts and functions. All workers share it.
#[derive(Debug)]
pub struct Scripting {
    pub(super) known: Mutex<Scripts>,
    /// Changes whenever a script may have been forgotten.
    version: AtomicU64,
    /// Number of SCRIPT FLUSH commands.
    flushes: AtomicU64,
    /// Memory of all workers' runtimes for scripts, and of those for functions.
    pub(super) script_runtime_bytes: Arc<AtomicUsize>,
    pub(super) function_runtime_bytes: Arc<AtomicUsize>,
    pub(super) libraries: Libraries,
    pub(super) running: Running,
    pub(super) compiler_memory: CompilerMemory,
}

impl Default for Scripting {
    fn default() -> Scripting {
        Scripting {
            known: Mutex::default(),
            version: AtomicU64::new(0),
            flushes: AtomicU64::new(0),
            script_runtime_bytes: Arc::default(),
            function_runtime_bytes: Arc::default(),
            libraries: Libraries::default(),
            running: Running::new(Duration::from_millis(SCRIPT_MS_MAX_DEFAULT)),
            compiler_memory: CompilerMemory::default(),
        }
    }
}

impl Scripting {
    /// Keeps libraries in this folder from now on, and loads those that are there.
    ///
    /// # Errors
    /// Why they cannot be read.
    pub fn keep_in(&self, folder: &Path) -> Result<(), String> {
        self.libraries.keep_in(folder)
    }

    /// Reserves the compiler's memory in this engine from now on.
    pub fn count_in(&self, engine: &Arc<Engine>) {
        self.compiler_memory.count_in(engine);
    }

    /// Changes how long a script may run before it counts as busy.
    pub fn set_time_max(&self, time: Duration) {
        self.running.set_time_max(time);
    }

    /// Sets whether the time limit also stops scripts that have written.
    pub fn set_stops_writers(&self, stops: bool) {
        self.running.set_stops_writers(stops);
    }

    /// Whether a script continues beyond the time limit because it has written.
    pub fn has_overdue_writer(&self) -> bool {
        self.running.has_overdue_writer()
    }

    /// Whether no worker runs a script.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.running.is_idle()
    }

    /// Compiles a script unless it is known, and keeps it.
    pub(super) fn script(&self, source: &[u8], origin: Origin) -> Result<Arc<Script>, String> {
        let sha1 = Sha1::of(source);
        if origin == Origin::Executed
            && let Some(script) = self.known.lock().get(&sha1)
        {
            return Ok(script);
        }
        let _reserved = self.compiler_memory.for_source(source)?;
        let script = Arc::new(Script::compile(source)?);
        self.known.lock().insert(script.clone(), origin);
        self.version.fetch_add(1, Ordering::Release);
        Ok(script)
    }

    /// Forgets all scripts.
    pub(super) fn flush(&self) {
        self.known.lock().clear();
        self.version.fetch_add(1, Ordering::Release);
        self.flushes.fetch_add(1, Ordering::Relaxed);
    }

    /// How often all scripts were forgotten.
    pub(super) fn flushes(&self) -> u64 {
        self.flushes.load(Ordering::Relaxed)
    }

    /// Bytes that the Lua runtimes of all workers hold, including running scripts and garbage.
    /// Takes no lock. A running script reports its growth in steps of 1 MiB.
    #[inline]
    pub fn runtime_bytes(&self) -> u64 {
        let scripts = self.script_runtime_bytes.load(Ordering::Relaxed);
        (scripts + self.function_runtime_bytes.load(Ordering::Relaxed)) as u64
    }

    /// The memory of scripts and functions, by kind.
    pub fn memory(&self) -> ScriptMemory {
        let libraries = self.libraries.all();
        ScriptMemory {
            script_runtimes: self.script_runtime_bytes.load(Ordering::Relaxed) as u64,
            function_runtimes: self.function_runtime_bytes.load(Ordering::Relaxed) as u64,
            scripts: self.known.lock().bytes() as u64,
            libraries: libraries.values().map(|library| library.source.len() as u64).sum(),
        }
    }

    /// A number that changes whenever a script may have been forgotten.
    #[inline]
    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The source by which another node can run the same: of a script that is named by its hash,
    /// if it is known. That of an EVAL is known from now on.
    pub fn source(&self, op: RunOp, what: &[u8]) -> Option<Arc<[u8]>> {
        match op {
            RunOp::Eval | RunOp::EvalRo => {
                // A mistake is reported when it runs.
                let _ = self.script(what, Origin::Executed);
                None
            }
            RunOp::EvalSha | RunOp::EvalShaRo => Some(self.named(what)?.source.clone()),
            RunOp::Fcall | RunOp::FcallRo => None,
        }
    }

    /// Number of scripts that are known, of libraries, and of their functions.
    pub fn counts(&self) -> [usize; 3] {
        let libraries = self.libraries.all();
        let functions = libraries.values().map(|library| library.functions.len()).sum();
        [self.known.lock().len(), libraries.len(), functions]
    }

    /// The script with this name.
    pub(super) fn named(&self, sha1: &[u8]) -> Option<Arc<Script>> {
        self.known.lock().get(&Sha1::parse(sha1)?)
    }
}
