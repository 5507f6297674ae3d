//! A command that the user gave, and what the command table knows about it.

use crabcache_protocol::command::secrets::redacted;
use crabcache_protocol::command::spec::{self, Spec};
use crabcache_protocol::command::{Arg, Args};
use crabcache_protocol::resp::split_line;

/// A command with its arguments.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) words: Vec<Vec<u8>>,
    /// The row of the subcommand, or else of the command.
    pub(super) spec: Option<&'static Spec>,
}

impl Request {
    pub(super) fn new(words: Vec<Vec<u8>>) -> Request {
        let command = words.first().and_then(|name| spec::lookup(name));
        let subcommand =
            command.zip(words.get(1)).and_then(|(it, name)| spec::subcommand(it, name));
        Request { spec: subcommand.or(command), words }
    }

    /// Splits a line with redis-cli's quoting. An empty line has no words. A CR within the line
    /// must be in quotes.
    pub(super) fn parse(line: &[u8]) -> Result<Request, &'static str> {
        // A file with such line ends would be one command, with all further lines as its arguments.
        let line = line.trim_ascii_start();
        let first_cr = memchr::memchr(b'\r', line.trim_ascii_end());
        if first_cr.is_some_and(|at| split_line(&line[..at]).is_ok()) {
            return Err(r"the lines end with CR: convert them with `tr '\r' '\n'`");
        }
        split_line(line).map(Request::new).or(Err("unbalanced quotes: the command was not sent"))
    }

    /// Splits `3 PING` into how often to run a command, and that command. One that only Ctrl-C ends
    /// is not repeated.
    pub(super) fn split_count(&self) -> (u64, Request) {
        if let [count, _, ..] = &self.words[..]
            && let Ok(count @ 1..) = String::from_utf8_lossy(count).parse::<u64>()
        {
            let request = Request::new(self.words[1..].to_vec());
            return (if request.streams() { 1 } else { count }, request);
        }
        (1, self.clone())
    }

    /// The name in the command table, such as `client|list`; empty for an unknown command.
    pub(super) fn name(&self) -> &'static str {
        self.spec.map_or("", |spec| spec.name)
    }

    /// Whether the word at `index` is this keyword.
    pub(super) fn has_word(&self, index: usize, keyword: &str) -> bool {
        self.words.get(index).is_some_and(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))
    }

    /// Whether the command contains a secret; `None` if the command or subcommand is unknown.
    pub(super) fn has_secret(&self) -> Option<bool> {
        let spec = self.spec.filter(|it| it.subcommands().is_empty() || self.words.len() == 1)?;
        let args: Vec<_> = self.words.iter().map(|word| Arg::Shared(word.clone().into())).collect();
        let args = Args::new(&[], &args);
        Some(!redacted(spec, args).eq(args.iter()))
    }

    /// Whether messages follow the reply until the connection ends.
    pub(super) fn streams(&self) -> bool {
        matches!(self.name(), "subscribe" | "psubscribe" | "ssubscribe" | "monitor")
    }

    /// Whether the command gets a reply for each channel, which RESP3 pushes.
    pub(super) fn changes_subscriptions(&self) -> bool {
        self.name().ends_with("subscribe")
    }

    /// Whether the command is about all keys of a database.
    pub(super) fn covers_keyspace(&self) -> bool {
        matches!(self.name(), "dbsize" | "keys" | "scan" | "randomkey" | "flushdb" | "flushall")
    }

    /// Whether the command can change the connection's user, database or routing.
    pub(super) fn changes_scope(&self) -> bool {
        matches!(self.name(), "auth" | "hello" | "select" | "client|routing" | "reset")
    }

    /// Whether a bulk string in reply is a report of several lines, which is shown without quotes.
    pub(super) fn returns_text(&self) -> bool {
        const REPORTS: &str = "info lolwut client|info client|list cluster|info cluster|nodes \
            latency|doctor latency|graph memory|doctor memory|malloc-stats";
        REPORTS.split(' ').any(|name| name == self.name()) || self.name().starts_with("crabcache|")
    }
}
