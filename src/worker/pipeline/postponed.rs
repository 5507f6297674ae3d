//! Commands that outlive the buffer they were received in, because they are executed later or their
//! reply is not complete. Executes nothing.

use super::batch::Commands;
use super::blocked::Blocked;
use crabcache_engine::engine::Rest;
use crabcache_protocol::command::{Arg, Args};

/// A copy of a command.
pub(crate) struct Postponed {
    bytes: Vec<u8>,
    args: Vec<Arg>,
    /// What is left of its reply, if that has begun.
    pub(crate) rest: Option<Rest>,
    /// Its wait, if it found nothing to take.
    pub(crate) blocked: Option<Blocked>,
}

impl Postponed {
    /// Copies the first of these commands. `rest` is what is left of its reply.
    pub(crate) fn new(commands: Commands<'_>, rest: Option<Rest>) -> Option<Postponed> {
        let (bytes, args, at) = commands.first()?;
        let moved = |arg: &Arg| match arg {
            Arg::Span { start, end } => {
                Arg::Span { start: start - at as u32, end: end - at as u32 }
            }
            Arg::Shared(bytes) => Arg::Shared(bytes.clone()),
        };
        let args = args.iter().map(moved).collect();
        Some(Postponed { bytes: bytes.to_vec(), args, rest, blocked: None })
    }

    /// Copies the first of these commands if a value of it is stored separately, so that its bytes
    /// cannot be decoded again.
    pub(crate) fn with_value(commands: Commands<'_>) -> Option<Postponed> {
        if commands.has_separate_value() { Postponed::new(commands, None) } else { None }
    }

    /// The same with its wait.
    pub(crate) fn with_wait(self, blocked: Blocked) -> Postponed {
        Postponed { blocked: Some(blocked), ..self }
    }

    /// Replaces an argument.
    pub(crate) fn replace(&mut self, at: usize, new: Arg) {
        if let Some(arg) = self.args.get_mut(at) {
            *arg = new;
        }
    }

    /// Its arguments.
    pub(crate) fn args(&self) -> Args<'_> {
        Args::new(&self.bytes, &self.args)
    }

    /// Its bytes and arguments, to execute it.
    pub(crate) fn into_parts(self) -> (Vec<u8>, Vec<Arg>) {
        (self.bytes, self.args)
    }

    /// Memory that it takes, without large values.
    pub(crate) fn held_bytes(&self) -> usize {
        let rest = self.rest.as_ref().map_or(0, Rest::held_bytes);
        self.bytes.len() + self.args.len() * size_of::<Arg>() + rest
    }
}
