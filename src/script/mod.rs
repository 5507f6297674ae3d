//! Scripts and functions: what a node knows of them, and how one is executed on locked shards. The
//! language is in the crate `scripts`. Knows no connection, and of commands only what they declare.

#[cfg(not(feature = "scripts"))]
mod absent;
#[cfg(feature = "scripts")]
mod admin;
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
mod scripting;
#[cfg(feature = "scripts")]
mod shared;
#[cfg(feature = "scripts")]
mod tokens;

#[cfg(not(feature = "scripts"))]
pub use absent::{Edit, Runner, Scripting};
#[cfg(feature = "scripts")]
pub use edit::Edit;
#[cfg(feature = "scripts")]
pub use runner::Runner;
#[cfg(feature = "scripts")]
pub use scripting::Scripting;

use crate::command::reply::ReplyWriter;
use crate::command::session::{RunOp, SessionOp};
use crate::command::spec::Spec;
use crate::command::{Args, Command};
use crate::engine::When;
use cluster::group_set::GroupSet;

/// EVAL, FCALL or one of their kin, as a client sent it.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// Which of them.
    pub op: RunOp,
    /// Its words.
    pub args: Args<'a>,
    /// When and how it uses keys.
    pub when: When,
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

/// What a run did.
#[derive(Clone, Debug, Default)]
pub struct RunReport {
    /// Groups whose keys it used.
    pub used: GroupSet,
    /// Whether it may have written something.
    pub wrote: bool,
}

/// Executes the commands of scripts that are not about data, for a client.
pub trait SessionCommands {
    /// Executes a command and writes its reply. Returns false if scripts may not use it.
    fn run(
        &mut self,
        spec: &'static Spec,
        op: SessionOp,
        args: Args<'_>,
        out: &mut dyn ReplyWriter,
    ) -> bool;

    /// The script is about to execute this command: others may see it or learn when keys change
    /// that it reads.
    fn note(&mut self, spec: &'static Spec, args: Args<'_>);

    /// The script is about to execute this command on data.
    fn begin(&mut self, spec: &'static Spec, command: &Command<'_>);

    /// That command has ended, with this error if it failed.
    fn end(&mut self, error: Option<&[u8]>);

    /// A command of the script was not executed and gets this error.
    fn refused(&mut self, spec: Option<&'static Spec>, error: &[u8]);

    /// Why no command may use this key, if so.
    fn refusal(&self, key: &[u8]) -> Option<String>;

    /// Whether the memory limit leaves no space for any data.
    fn is_full(&self) -> bool;
}
