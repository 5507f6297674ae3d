//! Requests that were translated but not answered: their commands, and how to write their replies.

use super::{binary, listing, meta, text};
use crate::command::memcached::{Options, PREFIX, SHORT_TOKEN, Verb};
use crate::limits::BATCH_COMMANDS_MAX;
use crate::limits::memcached::QUEUE_BYTES;
use crate::resp::write_command;

/// How a reply is written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// There is no command, and the echo is the reply.
    Fixed,
    /// The same at the end of a text `get`.
    End,
    /// The command's reply is dropped.
    Silent,
    /// One key of a text `get`, which is the echo.
    Value { with_cas: bool },
    /// Another text command.
    Text(text::Kind),
    /// A meta command. The echo has the flags to return.
    Meta(meta::Kind),
    /// A binary request. The echo is the key to return.
    Binary(binary::Header),
    /// `stats items`.
    ItemCount,
    /// One of the commands with which keys are listed.
    Listing(listing::Part),
}

/// A reply that a client waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    pub(super) form: Form,
    /// Where its echo ends.
    end: usize,
}

/// Requests that were translated but not answered. It is filled only while it is empty.
#[derive(Debug, Default)]
pub struct Queue {
    /// The commands as RESP.
    commands: Vec<u8>,
    /// Bytes of those that were executed or forwarded.
    started: usize,
    expected: Vec<Expected>,
    /// Number of replies that were written.
    answered: usize,
    /// For each reply, bytes that it repeats from its request.
    pub(super) echo: Vec<u8>,
    /// Space to assemble the first argument of a command.
    name: Vec<u8>,
    /// Requests that have broken the protocol, so that the connection closes.
    violations: u64,
}

impl Queue {
    /// The commands that have not been started, as RESP.
    pub fn commands(&self) -> &[u8] {
        &self.commands[self.started..]
    }

    /// Removes so many bytes from [`Queue::commands`].
    pub fn advance(&mut self, bytes: usize) {
        self.started += bytes;
    }

    /// Whether all requests were answered.
    pub fn is_empty(&self) -> bool {
        self.expected.is_empty()
    }

    /// Whether an unanswered request gets no reply, not even an error.
    pub fn has_silent_request(&self) -> bool {
        self.expected[self.answered..].iter().any(|it| matches!(it.form, Form::Silent))
    }

    /// Size of the requests.
    pub fn held_bytes(&self) -> usize {
        self.commands.len() + self.echo.len() + self.expected.len() * size_of::<Expected>()
    }

    /// Number of requests that have broken the protocol since the last call.
    pub fn take_violations(&mut self) -> u64 {
        std::mem::take(&mut self.violations)
    }

    /// Whether it has about one batch. The end of a text `get` is a reply without a command.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.expected.len() >= 2 * BATCH_COMMANDS_MAX || self.commands.len() >= QUEUE_BYTES
    }

    /// Adds a reply, whose echo is what was appended to the echo since the last one, and `echo`.
    #[inline]
    pub(super) fn expect(&mut self, form: Form, echo: &[u8]) {
        self.echo.extend_from_slice(echo);
        self.expected.push(Expected { form, end: self.echo.len() });
    }

    /// Adds a Redis command.
    #[inline]
    pub(super) fn command(&mut self, words: &[&[u8]]) {
        write_command(words.iter().copied(), &mut self.commands);
    }

    /// Adds a command on an item. `value` is ignored unless the verb takes one.
    pub(super) fn on_item(&mut self, verb: Verb, options: &Options, key: &[u8], value: &[u8]) {
        self.on_item_with((verb, b"", options), key, value);
    }

    /// Like [`Queue::on_item`], for a meta command, which returns short tokens.
    pub(super) fn on_meta_item(&mut self, verb: Verb, options: &Options, key: &[u8], value: &[u8]) {
        let first = if options.wants_cas { SHORT_TOKEN } else { b"" };
        self.on_item_with((verb, first, &Options { wants_cas: false, ..*options }), key, value);
    }

    #[inline]
    fn on_item_with(
        &mut self,
        (verb, first, options): (Verb, &[u8], &Options),
        key: &[u8],
        value: &[u8],
    ) {
        self.name.clear();
        self.name.extend_from_slice(PREFIX);
        self.name.extend_from_slice(verb.name());
        self.name.extend_from_slice(first);
        options.write(&mut self.name);
        let words = [&self.name[..], key, value];
        let count = 2 + usize::from(verb.takes_value());
        write_command(words[..count].iter().copied(), &mut self.commands);
    }

    /// Like [`Queue::on_item`], for the most frequent command.
    #[inline]
    pub(super) fn get(&mut self, key: &[u8]) {
        self.commands.extend_from_slice(b"*2\r\n$8\r\nmc get v\r\n$");
        self.commands.extend_from_slice(itoa::Buffer::new().format(key.len() as u16).as_bytes());
        self.commands.extend_from_slice(b"\r\n");
        self.commands.extend_from_slice(key);
        self.commands.extend_from_slice(b"\r\n");
    }

    /// Follows a value that was too large. As in memcached, a failed `set` leaves no outdated item.
    pub(super) fn drop_outdated(&mut self, verb: Verb, options: &Options, key: &[u8]) {
        if verb == Verb::Set && options.compare.is_none() {
            // An expired item needs no right to delete.
            self.on_item(verb, &Options { expiry: Some(-1), ..Options::default() }, key, b"");
            self.expect(Form::Silent, b"");
        }
    }

    /// Closes the connection after the earlier replies.
    pub(super) fn quit(&mut self) {
        self.command(&[b"QUIT"]);
        self.expect(Form::Silent, b"");
    }

    /// Closes the connection because the start of its next request is unknown.
    pub(super) fn abort(&mut self) {
        self.violations += 1;
        self.quit();
    }

    /// The next reply, with its echo.
    #[inline]
    pub(super) fn first(&self) -> Option<(Expected, &[u8])> {
        let expected = *self.expected.get(self.answered)?;
        let start = self.answered.checked_sub(1).map_or(0, |last| self.expected[last].end);
        Some((expected, &self.echo[start..expected.end]))
    }

    #[inline]
    pub(super) fn remove_first(&mut self) {
        self.answered += 1;
        if self.answered == self.expected.len() {
            (self.started, self.answered) = (0, 0);
            self.expected.clear();
            for buffer in [&mut self.commands, &mut self.echo] {
                buffer.clear();
                buffer.shrink_to(2 * QUEUE_BYTES);
            }
        }
    }
}
