//! The meta commands of the text protocol: `mg`, `ms`, `md` and `ma`, each with a key and flags.

use super::outcome::Outcome;
use super::queue::{Form, Queue};
use super::text::{self, Line, MALFORMED, NOT_NUMERIC, UNKNOWN, Words};
use super::{Step, write_number};
use crate::command::memcached::{Options, Status, Verb};
use crate::limits::memcached::{KEY_BYTES_MAX, OPAQUE_BYTES_MAX};
use crate::resp::Output;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::borrow::Cow;

const BAD_TOKEN: &str = "CLIENT_ERROR bad token in command line format\r\n";

/// What shapes the reply to a command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kind {
    /// The second letter of its name.
    command: u8,
    is_quiet: bool,
    with_value: bool,
}

/// A parsed command.
struct Request<'a> {
    verb: Verb,
    key: Cow<'a, [u8]>,
    options: Options,
    kind: Kind,
}

/// `mg`, `md` or `ma`, by the second letter.
pub(super) fn request(
    command: u8,
    mut words: Words<'_>,
    queue: &mut Queue,
) -> Result<(), &'static str> {
    let key = words.next().ok_or(UNKNOWN)?;
    let request = parse(command, key, words)?;
    queue.on_meta_item(request.verb, &request.options, &request.key, b"");
    write_template(command, key, words, &mut queue.echo);
    queue.expect(Form::Meta(request.kind), b"");
    Ok(())
}

/// `ms key bytes flags…`, and a data block.
pub(super) fn store(line: Line<'_>, queue: &mut Queue) -> Step {
    let mut words = line.words;
    let Some(key) = words.next() else { return line.answer(UNKNOWN, queue) };
    let Some(len) = words.next().and_then(text::block_len) else {
        return line.abort(MALFORMED, queue);
    };
    match parse(b's', key, words) {
        Ok(Request { verb, key: name, options, kind }) => {
            let block = line.block(len)?;
            if let text::Block::Whole(_) = block {
                write_template(b's', key, words, &mut queue.echo);
            }
            text::store_block((verb, &options, &name), (line, len, block), Form::Meta(kind), queue)
        }
        // The key has a space, and this may be the real length.
        Err(error) if words.any(|word| text::block_len(word).is_some()) => line.abort(error, queue),
        Err(error) => {
            queue.expect(Form::Fixed, error.as_bytes());
            line.end_with_block(len)
        }
    }
}

fn parse<'a>(command: u8, key: &'a [u8], flags: Words<'_>) -> Result<Request<'a>, &'static str> {
    if key.len() > KEY_BYTES_MAX {
        return Err(MALFORMED);
    }
    // `md` and `ma` have one error for all flags.
    let or_general = |error| match command {
        b'g' | b's' => error,
        _ => "CLIENT_ERROR invalid or duplicate flag\r\n",
    };
    let mut options = Options { delta: (command == b'a').into(), ..Options::default() };
    let (mut key, mut mode, mut seen) = (Cow::Borrowed(key), None, 0u128);
    for flag in flags {
        let bit = 1 << (flag[0] & 0x7f);
        if seen & bit != 0 {
            return Err(or_general("CLIENT_ERROR duplicate flag\r\n"));
        }
        seen |= bit;
        match flag[0] {
            b'F' => options.set(flag).ok_or(or_general(MALFORMED))?,
            b'T' | b'N' | b'R' | b'C' | b'E' | b'D' | b'J' | b'I' | b'c' | b'v' => {
                options.set(flag).ok_or(or_general(BAD_TOKEN))?;
            }
            b'b' => {
                let error = or_general("CLIENT_ERROR error decoding key\r\n");
                key = STANDARD.decode(&key).map_err(|_| error)?.into();
            }
            b'M' => mode = Some(&flag[1..]),
            b'O' if flag.len() > OPAQUE_BYTES_MAX => {
                return Err("CLIENT_ERROR opaque token too long\r\n");
            }
            // `P` and `L` are meant for proxies.
            b'O' | b'k' | b'q' | b'f' | b's' | b't' | b'h' | b'l' | b'u' | b'P' | b'L' => {}
            _ => return Err(or_general("CLIENT_ERROR invalid flag\r\n")),
        }
    }
    let verb = match (command, mode) {
        (b'g', _) if options.create.is_some() => Verb::GetOrCreate,
        (b'g', _) if options.expiry.or(options.recache).is_some() => Verb::GetAndTouch,
        (b'g', _) => Verb::Get,
        (b's', None | Some(b"S")) => Verb::Set,
        (b's', Some(b"E")) => Verb::Add,
        (b's', Some(b"R")) => Verb::Replace,
        (b's', Some(b"A")) => Verb::Append,
        (b's', Some(b"P")) => Verb::Prepend,
        (b's', _) => return Err("CLIENT_ERROR invalid mode for ms M token\r\n"),
        (b'a', None | Some(b"I" | b"+")) => Verb::Increment,
        (b'a', Some(b"D" | b"-")) => Verb::Decrement,
        (b'a', _) => return Err("CLIENT_ERROR invalid mode for ma M token\r\n"),
        _ => Verb::Delete,
    };
    options.claims = command == b'g';
    let with_value = options.wants_value && matches!(command, b'g' | b'a');
    let kind = Kind { command, is_quiet: seen & 1 << b'q' != 0, with_value };
    Ok(Request { verb, key, options, kind })
}

/// Appends the flags that the reply returns, each after a space. A letter alone stands for a number
/// that is not known yet.
fn write_template(command: u8, key: &[u8], flags: Words<'_>, out: &mut Vec<u8>) {
    for flag in flags {
        match (flag[0], command) {
            (b'O', _) => {
                out.push(b' ');
                out.extend_from_slice(flag);
            }
            (b'k', _) => {
                out.extend_from_slice(b" k");
                out.extend_from_slice(key);
                if { flags }.any(|flag| flag[0] == b'b') {
                    out.extend_from_slice(b" b");
                }
            }
            (b'c', b'g' | b's' | b'a')
            | (b't', b'g' | b'a')
            | (b'f' | b's' | b'h' | b'l', b'g') => {
                out.extend_from_slice(&[b' ', flag[0]]);
            }
            _ => {}
        }
    }
}

/// Writes the reply to a command, unless it is an error.
pub(super) fn reply(kind: Kind, template: &[u8], outcome: Outcome<'_>, out: &mut Output) {
    let (status, details, value) = outcome.parts();
    let (is_get, is_done) = (kind.command == b'g', status == Status::Done);
    match status {
        Status::NotNumeric => return out.raw(NOT_NUMERIC.as_bytes()),
        Status::NotFound if is_get && kind.is_quiet => return,
        Status::Done if !is_get && kind.is_quiet => return,
        Status::Done if kind.with_value => {
            out.raw(b"VA ");
            write_number(value.len(), out);
        }
        Status::Done => out.raw(b"HD"),
        Status::NotFound => out.raw(if is_get { b"EN" } else { b"NF" }),
        Status::Exists => out.raw(b"EX"),
        Status::NotStored => out.raw(b"NS"),
    }
    for flag in template.split(|byte| *byte == b' ').skip(1) {
        let number: Option<i128> = match flag {
            b"c" => Some(details.cas.into()),
            b"t" => Some(details.ttl.into()),
            b"f" => Some(details.flags.into()),
            b"s" => Some(details.len.into()),
            // Items have no time of last access, so each is reported as just fetched.
            b"h" => Some(1),
            b"l" => Some(0),
            _ => None,
        };
        if number.is_none() || is_done || kind.command == b's' {
            out.raw(b" ");
            out.raw(flag);
            number.into_iter().for_each(|number| write_number(number, out));
        }
    }
    let marks = [(details.was_claimed, b" Z"), (details.is_stale, b" X"), (details.has_won, b" W")];
    marks.iter().filter(|(is_set, _)| *is_set && is_get).for_each(|(_, mark)| out.raw(*mark));
    out.raw(b"\r\n");
    if is_done && kind.with_value {
        outcome.write_value(out);
        out.raw(b"\r\n");
    }
}
