//! The text protocol: a line of words, and for storage commands a data block.

use super::listing::Request;
use super::outcome::Outcome;
use super::queue::{Form, Queue};
use super::{Allowed, Position, Step, VERSION, meta, stats, write_number};
use crate::command::error_codes::code_of;
use crate::command::memcached::{Options, Status, Verb, signed, unsigned};
use crate::limits::memcached::{KEY_BYTES_MAX, LINE_BYTES_MAX};
use crate::resp::Output;

pub(super) const UNKNOWN: &str = "ERROR\r\n";
pub(super) const MALFORMED: &str = "CLIENT_ERROR bad command line format\r\n";
pub(super) const NOT_NUMERIC: &str =
    "CLIENT_ERROR cannot increment or decrement non-numeric value\r\n";
const BAD_EXPIRY: &str = "CLIENT_ERROR invalid exptime argument\r\n";
const UNAUTHENTICATED: &str = "CLIENT_ERROR unauthenticated\r\n";
const DELETE_USAGE: &str =
    "CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]\r\n";

/// Which replies a command has.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Store,
    Delete,
    Touch,
    Count,
    Flush,
    Stats,
}

/// What `get`, `gets`, `gat` or `gats` does with each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Retrieval {
    with_cas: bool,
    expiry: Option<i64>,
}

/// The words of a line that are left.
#[derive(Clone, Copy)]
pub(super) struct Words<'a>(&'a [u8]);

impl<'a> Iterator for Words<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let start = self.0.iter().position(|byte| *byte != b' ')?;
        let rest = &self.0[start..];
        let (word, rest) = rest.split_at(memchr::memchr(b' ', rest).unwrap_or(rest.len()));
        self.0 = rest;
        Some(word)
    }
}

impl<'a> Words<'a> {
    /// Exactly `N` words, and whether `noreply` follows. As in memcached, any other one word may.
    #[inline]
    fn exactly<const N: usize>(mut self) -> Result<([&'a [u8]; N], bool), &'static str> {
        let mut words = [&[][..]; N];
        for word in &mut words {
            *word = self.next().ok_or(UNKNOWN)?;
        }
        let is_silent = self.next().is_some_and(|word| word == b"noreply");
        if self.next().is_some() { Err(UNKNOWN) } else { Ok((words, is_silent)) }
    }
}

/// A request whose line is complete.
#[derive(Clone, Copy)]
pub(super) struct Line<'a> {
    /// Its bytes, and those that follow.
    input: &'a [u8],
    /// Length of the line, with its end.
    len: usize,
    /// Its words after the name.
    pub(super) words: Words<'a>,
    pub(super) allowed: Allowed,
}

/// The data block of a storage command.
pub(super) enum Block<'a> {
    Whole(&'a [u8]),
    TooLarge,
    /// It does not end where its length says.
    Malformed,
}

impl<'a> Line<'a> {
    /// Ends a request that is only this line.
    pub(super) fn end(self) -> Step {
        Some((self.len, Position::Request))
    }

    /// Ends a request with a reply that needs no command.
    pub(super) fn answer(self, reply: &str, queue: &mut Queue) -> Step {
        queue.expect(Form::Fixed, reply.as_bytes());
        self.end()
    }

    /// Refuses a storage command whose data has no known end, and closes the connection. The data
    /// would otherwise run as commands.
    pub(super) fn abort(self, error: &str, queue: &mut Queue) -> Step {
        queue.expect(Form::Fixed, error.as_bytes());
        queue.abort();
        Some((self.len, Position::End))
    }

    /// Ends a request, whether its data block of `len` bytes has arrived or not.
    pub(super) fn end_with_block(self, len: u32) -> Step {
        let whole = self.len as u64 + u64::from(len) + 2;
        Some(match whole.checked_sub(self.input.len() as u64) {
            Some(left @ 1..) => (self.input.len(), Position::Refused(left)),
            _ => (whole as usize, Position::Request),
        })
    }

    /// Its data block; `None` if more is needed.
    #[inline]
    pub(super) fn block(self, len: u32) -> Option<Block<'a>> {
        if len as usize > self.allowed.value_bytes_max {
            return Some(Block::TooLarge);
        }
        let block = self.input.get(self.len..self.len + len as usize + 2)?;
        Some(block.strip_suffix(b"\r\n").map_or(Block::Malformed, Block::Whole))
    }
}

/// Translates the request at the start of `input`.
#[inline]
pub(super) fn request(input: &[u8], allowed: Allowed, queue: &mut Queue) -> Step {
    let Some(end) = memchr::memchr(b'\n', &input[..input.len().min(LINE_BYTES_MAX)]) else {
        return without_line_end(input, allowed, queue);
    };
    let text = input[..end].strip_suffix(b"\r").unwrap_or(&input[..end]);
    if let Some(key) = text.strip_prefix(b"get ")
        && (1..=KEY_BYTES_MAX).contains(&key.len())
        && memchr::memchr(b' ', key).is_none()
        && allowed.is_authenticated
    {
        queue.get(key);
        queue.expect(Form::Value { with_cas: false }, key);
        queue.expect(Form::End, b"END\r\n");
        return Some((end + 1, Position::Request));
    }
    let mut words = Words(text);
    let name = words.next().unwrap_or_default();
    let line = Line { input, len: end + 1, words, allowed };
    let done = match name {
        b"set" => return store(Verb::Set, false, line, queue),
        b"add" => return store(Verb::Add, false, line, queue),
        b"replace" => return store(Verb::Replace, false, line, queue),
        b"append" => return store(Verb::Append, false, line, queue),
        b"prepend" => return store(Verb::Prepend, false, line, queue),
        b"cas" => return store(Verb::Set, true, line, queue),
        b"ms" => return meta::store(line, queue),
        b"quit" => {
            queue.quit();
            return Some((line.len, Position::End));
        }
        // Someone may have been tricked into sending it, with commands in its body.
        _ if is_foreign(name, text) => {
            queue.abort();
            return Some((line.len, Position::End));
        }
        _ if !allowed.is_authenticated => Err(UNAUTHENTICATED),
        b"get" | b"gets" | b"gat" | b"gats" => match retrieval(name, words) {
            Ok((_, keys)) if text.len() > KEY_BYTES_MAX && { keys }.any(is_too_long) => {
                Err(MALFORMED)
            }
            Ok((how, keys)) => return Some((text.len() - keys.0.len(), Position::Keys(how))),
            Err(error) => Err(error),
        },
        b"mg" | b"md" | b"ma" => meta::request(name[1], words, queue),
        b"mn" => return line.answer("MN\r\n", queue),
        b"version" => return line.answer(&format!("VERSION {VERSION}\r\n"), queue),
        b"lru_crawler" | b"stats" => return list_or_other(name, line, queue),
        _ => other(name, words, queue),
    };
    match done {
        Ok(()) => line.end(),
        Err(error) => line.answer(error, queue),
    }
}

/// A command of which one subcommand lists keys.
#[cold]
fn list_or_other(name: &[u8], line: Line<'_>, queue: &mut Queue) -> Step {
    let mut words = line.words;
    let request = match (name, words.next()) {
        (b"lru_crawler", Some(b"metadump")) => Request::metadump(words),
        (b"stats", Some(b"cachedump")) => Request::cachedump(words),
        _ => match other(name, line.words, queue) {
            Ok(()) => return line.end(),
            Err(error) => Err(error),
        },
    };
    match request {
        Ok(Some(request)) => Some((line.len - 1, Position::Listing(request))),
        Ok(None) => line.answer("END\r\n", queue),
        Err(error) => line.answer(error, queue),
    }
}

/// Whether a line belongs to HTTP or TLS.
fn is_foreign(name: &[u8], line: &[u8]) -> bool {
    let is_method = name.first().is_some_and(u8::is_ascii_uppercase);
    is_method && Words(line).last().is_some_and(|word| word.starts_with(b"HTTP/"))
        || line.starts_with(b"\x16\x03")
}

/// Waits for the end of a line. Only that of a `get` may be long, since it is read key by key.
#[cold]
fn without_line_end(input: &[u8], allowed: Allowed, queue: &mut Queue) -> Step {
    if !input.starts_with(b"\x16\x03") {
        let mut words = Words(input.get(..LINE_BYTES_MAX)?);
        if let Some(name @ (b"get" | b"gets" | b"gat" | b"gats")) = words.next()
            && let Ok((how, keys @ Words([_, ..]))) = retrieval(name, words)
            && allowed.is_authenticated
        {
            return Some((LINE_BYTES_MAX - keys.0.len(), Position::Keys(how)));
        }
        queue.expect(Form::Fixed, b"CLIENT_ERROR line is too long\r\n");
    }
    queue.abort();
    Some((0, Position::End))
}

/// What a retrieval command does, and its keys.
fn retrieval<'a>(
    name: &[u8],
    mut words: Words<'a>,
) -> Result<(Retrieval, Words<'a>), &'static str> {
    let keys = words;
    let (first, with_cas) = (words.next().ok_or(UNKNOWN)?, name.ends_with(b"s"));
    if name.starts_with(b"get") {
        return Ok((Retrieval { with_cas, expiry: None }, keys));
    }
    Ok((Retrieval { with_cas, expiry: Some(signed(first).ok_or(BAD_EXPIRY)?) }, words))
}

fn is_too_long(key: &[u8]) -> bool {
    key.len() > KEY_BYTES_MAX
}

/// Translates the next key of a retrieval command, or the end of its line.
#[inline]
pub(super) fn key(input: &[u8], how: Retrieval, queue: &mut Queue) -> Step {
    let start = input.iter().position(|byte| *byte != b' ').unwrap_or(input.len());
    let rest = &input[start..];
    let Some(len) = memchr::memchr2(b' ', b'\n', rest) else {
        if rest.len() <= KEY_BYTES_MAX + 1 {
            return (start > 0).then_some((start, Position::Keys(how)));
        }
        queue.expect(Form::End, MALFORMED.as_bytes());
        return Some((start, Position::RefusedLine));
    };
    let (word, is_last) = (&rest[..len], rest[len] == b'\n');
    let key = word.strip_suffix(b"\r").filter(|_| is_last).unwrap_or(word);
    if is_too_long(key) {
        queue.expect(Form::End, MALFORMED.as_bytes());
        return Some((start, Position::RefusedLine));
    }
    if !key.is_empty() {
        let Retrieval { with_cas, expiry } = how;
        if with_cas || expiry.is_some() {
            let options =
                Options { expiry, wants_cas: with_cas, wants_value: true, ..Options::default() };
            let verb = if expiry.is_some() { Verb::GetAndTouch } else { Verb::Get };
            queue.on_item(verb, &options, key, b"");
        } else {
            queue.get(key);
        }
        queue.expect(Form::Value { with_cas }, key);
    }
    if is_last {
        queue.expect(Form::End, b"END\r\n");
    }
    Some((start + len + 1, if is_last { Position::Request } else { Position::Keys(how) }))
}

/// The length of a data block.
pub(super) fn block_len(word: &[u8]) -> Option<u32> {
    unsigned(word).and_then(|len| i32::try_from(len).ok()).map(i32::unsigned_abs)
}

/// `NAME key flags exptime bytes [cas] [noreply]`, and a data block.
fn store(verb: Verb, compares: bool, line: Line<'_>, queue: &mut Queue) -> Step {
    let words = match compares {
        true => line.words.exactly().map(|([a, b, c, d, cas], it)| ([a, b, c, d], Some(cas), it)),
        false => line.words.exactly().map(|(words, is_silent)| (words, None, is_silent)),
    };
    let ([key, flags, expiry, len], cas, is_silent) = match words {
        Ok(words) => words,
        Err(error) if line.words.count() == 0 => return line.answer(error, queue),
        Err(error) => return line.abort(error, queue),
    };
    // A key with a space shifts the other words, so that the wrong one is taken for the length.
    let is_shifted = !is_silent && line.words.count() > 4 + usize::from(compares);
    let Some(len) = block_len(len).filter(|_| !is_shifted) else {
        return line.abort(MALFORMED, queue);
    };
    let options = || {
        let flags = unsigned(flags)?.try_into().ok()?;
        let expiry = Some(signed(expiry)?).filter(|expiry| *expiry != 0);
        let compare = if let Some(cas) = cas { Some(unsigned(cas)?) } else { None };
        (!is_too_long(key)).then_some(Options { flags, expiry, compare, ..Options::default() })
    };
    let form = if is_silent { Form::Silent } else { Form::Text(Kind::Store) };
    match options() {
        None => queue.expect(Form::Fixed, MALFORMED.as_bytes()),
        Some(options) => match line.block(len)? {
            Block::Whole(login) if !line.allowed.is_authenticated && verb == Verb::Set => {
                match login.iter().position(|byte| *byte == b' ') {
                    Some(at) => queue.command(&[b"AUTH", &login[..at], &login[at + 1..]]),
                    None => queue.command(&[b"AUTH", login]),
                }
                queue.expect(form, b"");
            }
            Block::TooLarge if is_silent => queue.drop_outdated(verb, &options, key),
            block => return store_block((verb, &options, key), (line, len, block), form, queue),
        },
    }
    line.end_with_block(len)
}

/// Adds a storage command with this form, or the error of its block.
pub(super) fn store_block(
    (verb, options, key): (Verb, &Options, &[u8]),
    (line, len, block): (Line<'_>, u32, Block<'_>),
    form: Form,
    queue: &mut Queue,
) -> Step {
    match block {
        Block::Whole(value) => {
            match form {
                Form::Meta(_) => queue.on_meta_item(verb, options, key, value),
                _ => queue.on_item(verb, options, key, value),
            }
            queue.expect(form, b"");
        }
        Block::TooLarge => {
            queue.drop_outdated(verb, options, key);
            queue.expect(Form::Fixed, b"SERVER_ERROR object too large for cache\r\n");
        }
        Block::Malformed => return line.abort("CLIENT_ERROR bad data chunk\r\n", queue),
    }
    line.end_with_block(len)
}

/// The commands that are one line with few words.
fn other(name: &[u8], words: Words<'_>, queue: &mut Queue) -> Result<(), &'static str> {
    let mut options = Options::default();
    let (verb, key, kind, is_silent) = match name {
        b"delete" => {
            let (key, is_silent) = match words.take(4).collect::<Vec<_>>()[..] {
                [key] | [key, b"0"] => (key, false),
                [key, b"noreply"] | [key, b"0", b"noreply"] => (key, true),
                [_, _] | [_, _, _] => return Err(DELETE_USAGE),
                _ => return Err(UNKNOWN),
            };
            (Verb::Delete, key, Kind::Delete, is_silent)
        }
        b"touch" => {
            let ([key, expiry], is_silent) = words.exactly()?;
            options.expiry = Some(signed(expiry).ok_or(BAD_EXPIRY)?);
            (Verb::Touch, key, Kind::Touch, is_silent)
        }
        b"incr" | b"decr" => {
            let ([key, delta], is_silent) = words.exactly()?;
            options.delta =
                unsigned(delta).ok_or("CLIENT_ERROR invalid numeric delta argument\r\n")?;
            let verb = if name == b"incr" { Verb::Increment } else { Verb::Decrement };
            (verb, key, Kind::Count, is_silent)
        }
        _ => return on_server(name, &words.take(3).collect::<Vec<_>>(), queue),
    };
    if is_too_long(key) {
        return Err(MALFORMED);
    }
    queue.on_item(verb, &options, key, b"");
    queue.expect(if is_silent { Form::Silent } else { Form::Text(kind) }, b"");
    Ok(())
}

fn on_server(name: &[u8], words: &[&[u8]], queue: &mut Queue) -> Result<(), &'static str> {
    let (words, is_silent) = match words {
        [words @ .., b"noreply"] => (words, true),
        _ => (words, false),
    };
    match (name, words, is_silent) {
        (b"flush_all", [] | [_], _) => {
            if words.first().map_or(Some(0), |delay| signed(delay)).ok_or(BAD_EXPIRY)? > 0 {
                return Err("CLIENT_ERROR flush_all with a delay is not supported\r\n");
            }
            queue.command(&[b"FLUSHDB"]);
            queue.expect(if is_silent { Form::Silent } else { Form::Text(Kind::Flush) }, b"");
        }
        (b"verbosity", [] | [_], true) => {}
        (b"verbosity", [_], false) => queue.expect(Form::Fixed, b"OK\r\n"),
        (b"stats", [], false) => {
            queue.command(stats::COMMAND);
            queue.expect(Form::Text(Kind::Stats), b"");
        }
        // Tools learn from it which slab classes to list.
        (b"stats", [b"items"], false) => {
            queue.command(&[b"DBSIZE"]);
            queue.expect(Form::ItemCount, b"");
        }
        (b"stats", _, false) => queue.expect(Form::Fixed, b"END\r\n"),
        _ => return Err(UNKNOWN),
    }
    Ok(())
}

/// Writes one item of a retrieval command, if it was found.
#[inline]
pub(super) fn write_value(key: &[u8], with_cas: bool, outcome: Outcome<'_>, out: &mut Output) {
    let Outcome::Item(details, _) = outcome else { return };
    out.raw(b"VALUE ");
    out.raw(key);
    out.raw(b" ");
    write_number(details.flags, out);
    out.raw(b" ");
    write_number(details.len, out);
    if with_cas {
        out.raw(b" ");
        write_number(details.cas, out);
    }
    out.raw(b"\r\n");
    outcome.write_value(out);
    out.raw(b"\r\n");
}

/// Writes the reply to another command, unless it is an error.
pub(super) fn reply(kind: Kind, outcome: Outcome<'_>, out: &mut Output) {
    let (status, _, value) = outcome.parts();
    let line = match (status, kind) {
        (Status::Done, Kind::Store) => "STORED\r\n",
        (Status::Done, Kind::Delete) => "DELETED\r\n",
        (Status::Done, Kind::Touch) => "TOUCHED\r\n",
        (Status::Done, Kind::Flush) => "OK\r\n",
        (Status::Done, Kind::Count) => {
            out.raw(value);
            "\r\n"
        }
        (Status::Done, Kind::Stats) => {
            stats::each(value, |name, text| out.raw(format!("STAT {name} {text}\r\n").as_bytes()));
            "END\r\n"
        }
        (Status::NotFound, _) => "NOT_FOUND\r\n",
        (Status::Exists, _) => "EXISTS\r\n",
        (Status::NotStored, _) => "NOT_STORED\r\n",
        (Status::NotNumeric, _) => NOT_NUMERIC,
    };
    out.raw(line.as_bytes());
}

/// Writes the reply to `stats items`, from that of DBSIZE.
#[cold]
pub(super) fn write_item_count(count: Result<Option<i64>, &[u8]>, out: &mut Output) {
    match count {
        Ok(Some(count @ 1..)) => {
            out.raw(format!("STAT items:1:number {count}\r\nEND\r\n").as_bytes());
        }
        Ok(_) => out.raw(b"END\r\n"),
        Err(error) => write_error(error, out),
    }
}

/// Writes a Redis error, in memcached's words where clients know them.
#[cold]
pub(super) fn write_error(error: &[u8], out: &mut Output) {
    let start = match code_of(error) {
        b"OOM" => return out.raw(b"SERVER_ERROR out of memory storing object\r\n"),
        b"NOAUTH" => return out.raw(UNAUTHENTICATED.as_bytes()),
        b"WRONGPASS" => return out.raw(b"CLIENT_ERROR authentication failure\r\n"),
        b"NOPERM" => b"CLIENT_ERROR ",
        _ => b"SERVER_ERROR ",
    };
    out.raw(start);
    out.raw(error.strip_prefix(b"ERR ").unwrap_or(error));
    out.raw(b"\r\n");
}
