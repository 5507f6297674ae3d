//! Waits for a change and shows its progress. It queries whichever node answers and changes nothing
//! itself, so it can be interrupted at any time.

use super::Waiting;
use super::document::Status;
use crate::cli::client::{CallError, Target};
use crate::limits::operators::{
    ADMIN_LINE_MS, ADMIN_POLL_MS, ADMIN_PROGRESS_MS, ADMIN_SILENT_MS_MAX,
};
use crabcache_common::clock;
use indicatif::{ProgressBar, ProgressStyle};
use std::io::Write;
use std::thread;
use std::time::Duration;

/// The progress of a change.
pub(super) enum Progress {
    /// The change is complete.
    Done,
    /// The change is not complete; the text describes its progress.
    At(String),
}

/// Follows a cluster through whichever node answers.
pub(super) struct Watch<'a> {
    target: &'a Target,
    /// Addresses of other nodes, once known.
    others: Vec<String>,
    /// The command that continues waiting after a timeout.
    pub(super) again: String,
    until_ms: u64,
    line: Line,
}

/// A progress line: rewritten in place on a terminal, otherwise printed now and then.
pub(in crate::cli) struct Line {
    quiet: bool,
    /// Exists while a line is shown, and removes the line from a terminal when it is dropped.
    bar: Option<ProgressBar>,
    /// When the line was last printed, if standard error is not a terminal.
    printed_ms: u64,
}

/// Milliseconds of the monotonic clock.
fn now_ms() -> u64 {
    clock::monotonic_nanos() / 1_000_000
}

/// Sleeps for `ms` milliseconds.
pub(in crate::cli) fn pause(ms: u64) {
    let until = now_ms() + ms;
    while now_ms() < until {
        thread::park_timeout(Duration::from_millis(until.saturating_sub(now_ms()).max(1)));
    }
}

impl<'a> Watch<'a> {
    /// Starts to wait, for as long as `waiting` allows.
    pub(super) fn new(target: &'a Target, waiting: &Waiting) -> Watch<'a> {
        let until_ms = now_ms().saturating_add(waiting.timeout.saturating_mul(1000));
        let again = "the same command".to_owned();
        Watch { target, others: Vec::new(), again, until_ms, line: Line::new(target.json) }
    }

    /// Queries the cluster until `look` returns [`Progress::Done`].
    pub(super) fn until(
        &mut self,
        mut look: impl FnMut(&Status) -> Progress,
    ) -> Result<Status, CallError> {
        self.until_asked(|_, status| Ok(look(status)))
    }

    /// Like [`Watch::until`], but `look` may send queries of its own.
    pub(super) fn until_asked(
        &mut self,
        mut look: impl FnMut(&Watch<'_>, &Status) -> Result<Progress, CallError>,
    ) -> Result<Status, CallError> {
        loop {
            let status = self.status()?;
            match look(self, &status)? {
                Progress::Done => {
                    self.line.end();
                    return Ok(status);
                }
                Progress::At(text) if now_ms() >= self.until_ms => {
                    self.line.end();
                    return Err(CallError::Other(format!(
                        "timed out: {text}. The operation continues in the background; run {} \
                         again to wait for it",
                        self.again
                    )));
                }
                Progress::At(text) => self.line.show(&text),
            }
            pause(ADMIN_PROGRESS_MS);
        }
    }

    /// The cluster's status, from whichever node answers.
    pub(super) fn status(&mut self) -> Result<Status, CallError> {
        let silent_from = now_ms();
        loop {
            let mut failed = None;
            let first = self.target.clone();
            let others = self.others.iter().map(|address| self.target.at(address));
            for target in std::iter::once(first).chain(others) {
                match Status::of(&target) {
                    Ok(status) if status.cluster.is_some() => {
                        let all = status.nodes.iter().filter(|node| node.up);
                        let all = all.filter_map(|node| node.address_for(self.target.is_tls()));
                        self.others = all.map(str::to_owned).collect();
                        return Ok(status);
                    }
                    Ok(_) => {}
                    Err(error) => failed = failed.or(Some(error)),
                }
            }
            if now_ms() - silent_from >= ADMIN_SILENT_MS_MAX {
                self.line.end();
                let nobody = || CallError::Other("no node belongs to a cluster".into());
                return Err(failed.unwrap_or_else(nobody));
            }
            pause(ADMIN_POLL_MS);
        }
    }

    /// Sends a request to whichever node answers. A refusal is final.
    pub(super) fn ask(&self, words: &[&str]) -> Result<String, CallError> {
        let mut asked = self.target.ask(words);
        for address in &self.others {
            if !matches!(asked, Err(CallError::Unreachable(..))) {
                break;
            }
            asked = self.target.at(address).ask(words);
        }
        asked
    }
}

impl Line {
    pub(in crate::cli) fn new(quiet: bool) -> Line {
        Line { quiet, bar: None, printed_ms: 0 }
    }

    pub(in crate::cli) fn show(&mut self, text: &str) {
        if self.quiet {
            return;
        }
        let is_due = self.bar.is_none() || self.printed_ms + ADMIN_LINE_MS <= now_ms();
        let bar = self.bar.get_or_insert_with(|| {
            let style = ProgressStyle::with_template("{msg}").expect("the template is valid");
            ProgressBar::no_length().with_style(style)
        });
        if !bar.is_hidden() {
            bar.set_message(text.to_owned());
        } else if is_due && bar.message() != text {
            let _ = writeln!(std::io::stderr(), "{text}");
            bar.set_message(text.to_owned());
            self.printed_ms = now_ms();
        }
    }

    pub(in crate::cli) fn end(&mut self) {
        self.bar = None;
    }
}
