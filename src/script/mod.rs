//! Scripts and functions: what a node knows of them, and how one is executed on locked shards. The
//! language is in the crate `scripts`. Knows no connection, and of commands only what they declare.

#[cfg(not(feature = "scripts"))]
mod absent;
#[cfg(feature = "scripts")]
mod admin;
#[cfg(feature = "scripts")]
mod callbacks;
#[cfg(feature = "scripts")]
mod compiling;
#[cfg(feature = "scripts")]
mod edit;
#[cfg(feature = "scripts")]
mod host;
#[cfg(feature = "scripts")]
mod libraries;
#[cfg(feature = "scripts")]
mod payload;
#[cfg(feature = "scripts")]
mod reach;
#[cfg(feature = "scripts")]
mod recent;
#[cfg(feature = "scripts")]
mod replies;
#[cfg(feature = "scripts")]
mod runner;
#[cfg(feature = "scripts")]
mod running;
#[cfg(feature = "scripts")]
mod runtimes;
#[cfg(feature = "scripts")]
mod scripting;
#[cfg(feature = "scripts")]
mod shared;

#[cfg(not(feature = "scripts"))]
pub use absent::{Edit, Runner, Scripting};
#[cfg(not(feature = "scripts"))]
pub(crate) use absent::{
    library_check, refuse_library as check_for_redis, refuse_library as check_for_valkey,
};
#[cfg(feature = "scripts")]
pub use edit::Edit;
#[cfg(feature = "scripts")]
pub(crate) use libraries::{check_for_redis, check_for_valkey, library_check};
#[cfg(feature = "scripts")]
pub use runner::Runner;
#[cfg(feature = "scripts")]
pub use scripting::Scripting;

use crate::limits::SCRIPT_BYTES_MAX;
use cluster::database::Database;
use crabcache_engine::engine::{Transaction, When};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::session::RunOp;
use crabcache_protocol::command::spec::{Flag, lookup};
use std::sync::atomic::{AtomicBool, Ordering};

/// EVAL, FCALL or one of their kin, as a client sent it.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// Which of them.
    pub op: RunOp,
    /// Its words.
    pub args: Args<'a>,
    /// When and how it uses keys.
    pub when: When,
    /// The database of its keys.
    pub database: Database,
}

/// The memory of a node's scripts and functions, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptMemory {
    /// The workers' runtimes for scripts.
    pub script_runtimes: u64,
    /// The workers' runtimes for functions, with the variables of libraries.
    pub function_runtimes: u64,
    /// The source and bytecode of cached scripts.
    pub scripts: u64,
    /// The source of libraries.
    pub libraries: u64,
}

/// What others have to know of a run that takes long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lateness {
    /// Its worker's clients should be served elsewhere.
    Long,
    /// It has exceeded its time, so that clients get BUSY.
    Busy,
    /// It has ended.
    Over,
}

/// A running script, as seen by the commands that it calls.
pub struct ScriptRun<'t, 'e> {
    /// The shards that it holds.
    pub transaction: &'t mut Transaction<'e>,
    /// Whether it may not write.
    pub is_read_only: bool,
    /// Whether it has the flag `allow-oom`.
    pub allows_oom: bool,
    /// Size of its arguments, which it may store.
    pub arg_bytes: u64,
    /// Its arguments besides the keys.
    args: &'t [&'t [u8]],
    /// Its source, or that of its library.
    source: &'t [u8],
    /// Whether a command has needed a shard that is not locked.
    pub needs_other_shards: bool,
    /// Whether it has written. SCRIPT KILL reads this from another thread.
    wrote: &'t AtomicBool,
}

impl ScriptRun<'_, '_> {
    /// Records that the script is about to write. It is not refused for lack of memory after that.
    #[inline]
    pub fn note_write(&mut self) {
        self.wrote.store(true, Ordering::Relaxed);
        self.transaction.admit();
    }

    /// The most memory for its Lua values, and for one reply. Once it or its transaction has
    /// written, it gets what the node can spare.
    #[inline]
    pub fn bytes_max(&mut self) -> usize {
        match self.transaction.is_admitted() {
            true => SCRIPT_BYTES_MAX.max(self.transaction.working_bytes() as usize),
            false => SCRIPT_BYTES_MAX,
        }
    }

    /// Whether neither the script nor an argument names a command that adds data, as with a script
    /// that releases a lock. It may then run on a node that refuses all others.
    #[cold]
    pub fn only_removes(&self) -> bool {
        let adds = |word: &[u8]| {
            !word.is_empty() && lookup(word).is_some_and(|spec| spec.flags.contains(Flag::DenyOom))
        };
        let words = self.source.split(|byte| !byte.is_ascii_alphabetic());
        !words.chain(self.args.iter().copied()).any(adds)
    }

    /// Whether the script has written.
    #[inline]
    pub fn has_written(&self) -> bool {
        self.wrote.load(Ordering::Relaxed)
    }
}

/// Receives the reply to a command that a script has called.
pub trait CallReply: ReplyWriter {
    /// The text of the reply, if it is an error.
    fn failure(&self) -> Option<&[u8]>;

    /// Lets the next reply take this many bytes, if that is more than usual.
    fn allow(&mut self, bytes: usize);
}

/// Checks and executes the commands that a script calls.
pub trait Commands {
    /// Executes a command and writes its reply.
    fn call(&mut self, args: Args<'_>, run: &mut ScriptRun<'_, '_>, out: &mut impl CallReply);

    /// Whether the memory limit leaves no space for any data.
    fn is_full(&self) -> bool;

    /// Whether the caller may run a command; `None` if there is no such command, or it has the
    /// wrong number of arguments.
    fn permits(&self, args: Args<'_>) -> Option<bool> {
        let _ = args;
        Some(true)
    }
}
