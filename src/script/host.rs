//! Connects a running script to its node: passes on the commands that it calls, and its log lines.

use super::replies::Collector;
use super::{Commands, ScriptRun};
use crate::limits::{SCRIPT_BYTES_MAX, SCRIPT_COMMAND_BYTES_KEPT_MAX, SCRIPT_LOG_BYTES_MAX};
use crabcache_common::clock;
use crabcache_engine::engine::Charge;
use crabcache_protocol::command::{Arg, Args};
use crabcache_protocol::limits::VALUE_BYTES_MAX_RELAXED;
use scripts::{Host, Reply};

const TOO_LONG: &str = "OOM the command is too large to be called from a script";

/// A Lua value may be in memory this many times, while it is passed to a command or returned.
const VALUE_COPIES: u64 = 3;

/// The host of one run.
pub(super) struct RunHost<'t, 'e, C> {
    pub(super) run: ScriptRun<'t, 'e>,
    pub(super) commands: &'t mut C,
    pub(super) scratch: &'t mut Scratch,
}

/// Memory that all runs of a worker reuse.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    collector: Collector,
    /// The words of a command, one behind the other, and where they are.
    bytes: Vec<u8>,
    words: Vec<Arg>,
    /// The last error of a command in this run; empty without one.
    last_error: Vec<u8>,
    /// Counts the memory of the run.
    charge: Option<Charge>,
}

impl Scratch {
    /// As each run finds it.
    pub(super) fn reset(&mut self) -> &mut Scratch {
        self.collector.resp3 = false;
        self.last_error.clear();
        self
    }

    /// Whether a script's error is the one that its last failed command got.
    pub(super) fn repeats(&self, error: &[u8]) -> bool {
        !self.last_error.is_empty() && error.starts_with(&self.last_error)
    }
}

impl<C> Drop for RunHost<'_, '_, C> {
    fn drop(&mut self) {
        self.scratch.charge = None;
    }
}

impl<C: Commands> Host for RunHost<'_, '_, C> {
    fn call(&mut self, args: &[&[u8]]) -> Reply {
        // A script can pass the same long string many times.
        let len = args.iter().map(|arg| arg.len()).sum();
        if len > SCRIPT_BYTES_MAX
            && (len > self.run.bytes_max().min(VALUE_BYTES_MAX_RELAXED)
                || args.iter().any(|arg| arg.len() > SCRIPT_BYTES_MAX))
        {
            return Reply::error(TOO_LONG);
        }
        let (mut bytes, mut words) =
            (std::mem::take(&mut self.scratch.bytes), std::mem::take(&mut self.scratch.words));
        bytes.clear();
        words.clear();
        bytes.reserve(len);
        for arg in args {
            let start = bytes.len() as u32;
            bytes.extend_from_slice(arg);
            words.push(Arg::Span { start, end: bytes.len() as u32 });
        }
        self.commands.call(Args::new(&bytes, &words), &mut self.run, &mut self.scratch.collector);
        if bytes.capacity() + words.capacity() * size_of::<Arg>() <= SCRIPT_COMMAND_BYTES_KEPT_MAX {
            (self.scratch.bytes, self.scratch.words) = (bytes, words);
        }
        let reply = self.scratch.collector.take();
        if let Reply::Error(text) = &reply {
            self.scratch.last_error.clone_from(text);
        }
        reply
    }

    fn extra_bytes(&mut self) -> usize {
        self.run.bytes_max() - SCRIPT_BYTES_MAX
    }

    fn reserve(&mut self, bytes: usize) -> Option<usize> {
        let bytes = self.run.arg_bytes.max(bytes as u64);
        let (transaction, charge) = (&mut *self.run.transaction, &mut self.scratch.charge);
        // Most values are never copied, so the script continues without space for that.
        let mut amounts = (1..=VALUE_COPIES).rev().map(|copies| copies * bytes);
        let space = amounts.find_map(|bytes| transaction.reserve(charge, bytes).ok())?;
        let left = usize::try_from(space.saturating_sub(bytes)).unwrap_or(usize::MAX);
        // A reply becomes Lua values, which are smaller.
        self.scratch.collector.space_bytes = Some(left / 3 * 2);
        Some(left)
    }

    fn permits(&mut self, args: &[&[u8]]) -> Option<bool> {
        if args.iter().map(|arg| arg.len()).sum::<usize>() > SCRIPT_BYTES_MAX {
            return None;
        }
        let words: Vec<_> = args.iter().map(|arg| Arg::Shared(arg.to_vec().into())).collect();
        self.commands.permits(Args::new(&[], &words))
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        let text = log_line(text);
        match level {
            0 | 1 => tracing::debug!("script: {text}"),
            2 => tracing::info!("script: {text}"),
            _ => tracing::warn!("script: {text}"),
        }
    }

    fn now_ms(&self) -> u64 {
        clock::now().0
    }

    fn seed(&mut self) -> u32 {
        clock::random_u64() as u32
    }

    fn set_resp(&mut self, version: u8) {
        self.scratch.collector.resp3 = version == 3;
    }
}

/// A script's text as one log line of limited length, so that it cannot forge the node's lines.
pub(super) fn log_line(text: &[u8]) -> String {
    let (shown, cut) = text.split_at(text.len().min(SCRIPT_LOG_BYTES_MAX));
    let mut line = String::with_capacity(shown.len());
    for c in String::from_utf8_lossy(shown).chars() {
        match c.is_control() || matches!(c, '\u{2028}' | '\u{2029}') {
            true => line.extend(c.escape_default()),
            false => line.push(c),
        }
    }
    if !cut.is_empty() {
        line += &format!("... ({} more bytes)", cut.len());
    }
    line
}

#[cfg(test)]
mod tests {
    use super::{SCRIPT_LOG_BYTES_MAX, log_line};

    #[test]
    fn log_lines_are_escaped_and_truncated() {
        assert_eq!(log_line("a\r\nERROR \x1b[0m é".as_bytes()), "a\\r\\nERROR \\u{1b}[0m é");
        let line = log_line(&vec![b'x'; SCRIPT_LOG_BYTES_MAX + 5]);
        assert_eq!(&line[SCRIPT_LOG_BYTES_MAX - 1..], "x... (5 more bytes)");
    }
}
