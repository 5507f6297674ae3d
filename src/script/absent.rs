//! What takes the place of scripts in a build without them: all their commands are refused.

use super::{Call, Commands, Lateness, ScriptMemory};
use cluster::control::{Functions, FunctionsChange, Source};
use crabcache_engine::engine::{Engine, Requirements, Transaction, Unserved};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::{FunctionOp, RunOp, ScriptOp};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const ABSENT: &str = "ERR this build of CrabCache does not support scripts";

/// Nothing is known of scripts.
#[derive(Debug, Default)]
pub struct Scripting;

impl Scripting {
    /// Whether no worker runs a script.
    pub fn is_idle(&self) -> bool {
        true
    }

    /// Keeps nothing.
    ///
    /// # Errors
    /// None.
    pub fn keep_in(&self, _folder: &Path) -> Result<(), String> {
        Ok(())
    }

    /// Nothing is known.
    pub fn counts(&self) -> [usize; 3] {
        [0; 3]
    }

    /// There are no runtimes.
    pub fn runtime_bytes(&self) -> u64 {
        0
    }

    /// Scripts use no memory.
    pub fn memory(&self) -> ScriptMemory {
        ScriptMemory::default()
    }

    /// Nothing is compiled.
    pub fn count_in(&self, _engine: &Arc<Engine>) {}

    /// Has no effect.
    pub fn set_time_max(&self, _time: Duration) {}

    /// No script runs.
    pub fn set_stops_writers(&self, _stops: bool) {}

    /// No script runs.
    pub fn has_overdue_writer(&self) -> bool {
        false
    }

    /// Nothing is known.
    pub fn source(&self, _op: RunOp, _what: &[u8]) -> Option<Arc<[u8]>> {
        None
    }

    /// Refuses a subcommand of SCRIPT.
    pub fn script_command<W: ReplyWriter>(&self, _op: ScriptOp, _args: Args<'_>, out: &mut W) {
        out.error(ABSENT);
    }

    /// Refuses a subcommand of FUNCTION, except that there are no libraries.
    pub fn function_command<W: ReplyWriter>(&self, op: FunctionOp, _args: Args<'_>, out: &mut W) {
        if op == FunctionOp::List { out.array(0) } else { out.error(ABSENT) }
    }
}

/// No change is possible.
#[derive(Clone, Debug)]
pub struct Edit(());

impl Edit {
    /// There is no edit to repeat.
    #[must_use]
    pub fn repeatable(self) -> Edit {
        self
    }
}

/// Libraries of a cluster, which this node does not know.
impl Scripting {
    /// No subcommand makes a change.
    pub fn edit(&self, _op: FunctionOp, _args: Args<'_>) -> Option<Result<Edit, String>> {
        None
    }

    /// Changes nothing.
    ///
    /// # Errors
    /// Always.
    pub fn change(&self, _edit: &Edit) -> Result<Option<String>, String> {
        Err(ABSENT.into())
    }

    /// Plans nothing.
    ///
    /// # Errors
    /// Always.
    pub fn plan(
        &self,
        _functions: &Functions,
        _edit: &Edit,
    ) -> Result<(FunctionsChange, Option<String>), String> {
        Err(ABSENT.into())
    }

    /// Takes over nothing.
    ///
    /// # Errors
    /// None.
    pub fn follow(&self, _functions: &Functions) -> Result<bool, String> {
        Ok(false)
    }

    /// Writes nothing.
    ///
    /// # Errors
    /// None.
    pub fn save_libraries(&self, _folder: &std::path::Path) -> std::io::Result<()> {
        Ok(())
    }

    /// There are no libraries.
    pub fn loads(&self) -> Vec<(String, Source, Edit)> {
        Vec::new()
    }
}

/// Runs nothing.
pub struct Runner;

impl Runner {
    /// Runs nothing.
    pub fn new(_scripting: &Scripting, _late: impl Fn(Lateness) + 'static) -> Runner {
        Runner
    }

    /// There is nothing to free.
    pub fn maintain(&self, _scripting: &Scripting) {}

    /// Refuses a call.
    ///
    /// # Errors
    /// None.
    pub fn run<W: ReplyWriter>(
        &self,
        _scripting: &Scripting,
        _engine: &Engine,
        _call: Call<'_>,
        _commands: &mut impl Commands,
        out: &mut W,
    ) -> Result<bool, Unserved> {
        out.error(ABSENT);
        Ok(false)
    }

    /// Nothing runs that writes nothing.
    pub fn reads_only(&self, _scripting: &Scripting, _op: RunOp, _args: Args<'_>) -> bool {
        false
    }

    /// Nothing runs that uses any key.
    pub fn is_modest(&self, _scripting: &Scripting, _op: RunOp, _args: Args<'_>) -> bool {
        true
    }

    /// No script is known.
    pub(crate) fn pin(&self, _scripting: &Scripting, _hash: &[u8]) -> bool {
        false
    }

    /// No script is pinned.
    pub(crate) fn unpin_all(&self) {}

    /// Nothing is required.
    pub fn require<'c>(&self, _: &Scripting, _call: Call<'c>, _needs: &mut Requirements<'c>) {}

    /// Refuses a call of a transaction.
    pub fn run_within<W: ReplyWriter>(
        &self,
        _scripting: &Scripting,
        _transaction: &mut Transaction<'_>,
        _call: (Call<'_>, u64),
        _commands: &mut impl Commands,
        out: &mut W,
    ) -> Option<String> {
        out.error(ABSENT);
        None
    }
}

/// Returns a function that refuses every library.
pub(crate) fn library_check() -> impl FnMut(&[u8]) -> Result<(), String> {
    refuse_library
}

/// Without a Lua runtime, no library is known to load on any server.
pub(crate) fn refuse_library(_source: &[u8]) -> Result<(), String> {
    Err("this build has no scripts".to_owned())
}
