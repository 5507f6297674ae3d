//! Parses arguments into typed commands, with Redis's errors. Does not know how commands are
//! executed; the command table names the function for each command.

pub mod number;

pub(super) mod keys;
pub(super) mod space;
pub(super) mod strings;
pub(super) mod ttl;

#[cfg(test)]
mod tests;

use super::session::SessionOp;
use super::spec::{self, Executor, Spec};
use super::{Args, Command, KeyOp, SetCondition, SetExpiry, SetOp, Time, memcached};
use std::borrow::Cow;

/// A parsed request.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The row of the command, or of its subcommand.
    pub spec: &'static Spec,
    /// The action, and who executes it.
    pub action: Action<'a>,
}

/// An action, by who executes it.
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    /// Executed by the engine.
    Data(Command<'a>),
    /// Executed by the session, which parses the arguments itself. Their number fits the command's
    /// arity.
    Session(SessionOp),
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The row of the command, if it exists.
    pub spec: Option<&'static Spec>,
    /// The error to return, beginning with its code. It may contain any characters, including line
    /// breaks.
    pub text: Cow<'static, str>,
}

/// Parses one request. `now` turns relative deadlines into absolute ones; `chance` is the random
/// number for commands that choose at random.
///
/// # Errors
/// When there is no such command or its arguments are not what it takes; the text is Redis's.
#[inline(always)]
pub fn parse<'a>(args: Args<'a>, now: Time, chance: u64) -> Result<Request<'a>, Refusal> {
    if let (&[a, b, c], 2 | 3) = (args.get(0), args.len()) {
        match ([a | 0x20, b | 0x20, c | 0x20], args.len()) {
            ([b'g', b'e', b't'], 2) => return Ok(get(args)),
            ([b's', b'e', b't'], 3) => return Ok(set(args)),
            _ => {}
        }
    }
    parse_any(args, now, chance)
}

#[inline]
fn get(args: Args<'_>) -> Request<'_> {
    const GET: spec::CommandId = spec::id_of("get");
    let action = Action::Data(Command::Key(args.get(1), KeyOp::Get));
    Request { spec: spec::by_id(GET), action }
}

#[inline]
fn set(args: Args<'_>) -> Request<'_> {
    const SET: spec::CommandId = spec::id_of("set");
    let op = SetOp {
        value: args.value(2),
        condition: SetCondition::Always,
        get: false,
        expiry: SetExpiry::Clear,
    };
    Request {
        spec: spec::by_id(SET),
        action: Action::Data(Command::Key(args.get(1), KeyOp::Set(op))),
    }
}

fn parse_any<'a>(args: Args<'a>, now: Time, chance: u64) -> Result<Request<'a>, Refusal> {
    let Some(command) = spec::lookup(args.get(0)) else {
        let unknown = || Refusal { spec: None, text: unknown_command(args).into() };
        return memcached::parse(args, chance).ok_or_else(unknown);
    };
    let spec = find(command, args)?;
    let refuse = |text| Refusal { spec: Some(spec), text };
    let call = Call { spec, args, now, chance };
    if !spec.takes(args.len()) {
        return Err(refuse(call.wrong_number()));
    }
    let action = match spec.executor {
        Executor::Engine(parser) => parser(call).map_err(refuse)?,
        Executor::Session(op) => Action::Session(op),
        Executor::Subcommands => return Err(refuse(call.wrong_number())),
    };
    Ok(Request { spec, action })
}

/// The row of a command, or of its subcommand.
fn find(command: &'static Spec, args: Args<'_>) -> Result<&'static Spec, Refusal> {
    if command.subcommands().is_empty() || args.len() < 2 {
        return Ok(command);
    }
    spec::subcommand(command, args.get(1)).ok_or_else(|| Refusal {
        spec: None,
        text: unknown_subcommand(command, args.get(1)).into(),
    })
}

/// The arguments of a request, and what is needed to interpret them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call<'a> {
    pub(super) spec: &'static Spec,
    pub(super) args: Args<'a>,
    pub(super) now: Time,
    pub(super) chance: u64,
}

/// The result of a parser: an action, or the error to return.
pub(super) type Parsed<'a> = Result<Action<'a>, Cow<'static, str>>;

/// Parses the arguments of a command, whose number fits its arity.
pub(super) type Parser = for<'a> fn(Call<'a>) -> Parsed<'a>;

impl<'a> Call<'a> {
    /// An operation on the first argument.
    fn on_key(self, op: KeyOp<'a>) -> Parsed<'a> {
        Ok(Action::Data(Command::Key(self.args.get(1), op)))
    }

    /// Argument `i` as an integer.
    pub(in crate::command) fn integer(self, i: usize) -> Result<i64, Cow<'static, str>> {
        number::integer(self.args.get(i)).ok_or(super::reply::errors::NOT_AN_INTEGER.into())
    }

    /// The error for a wrong number of arguments.
    pub(in crate::command) fn wrong_number(self) -> Cow<'static, str> {
        wrong_number(self.spec).into()
    }

    /// The error for a deadline that is not positive or exceeds the 64-bit range.
    pub(in crate::command) fn invalid_expire(self) -> Cow<'static, str> {
        format!("ERR invalid expire time in '{}' command", self.spec.name).into()
    }
}

/// The error for a wrong number of arguments; also used by the session.
pub fn wrong_number(spec: &Spec) -> String {
    format!("ERR wrong number of arguments for '{}' command", spec.name)
}

/// The error for an unknown subcommand or wrong arguments, where the session checks them itself.
/// Takes all arguments, including names.
pub fn wrong_subcommand(args: Args<'_>) -> String {
    let command = preview(args.get(0), PREVIEW_BYTES_MAX).to_ascii_uppercase();
    let name = preview(args.get(1), PREVIEW_BYTES_MAX);
    format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP.")
}

/// Most bytes of a name, or of all arguments, that an error quotes.
const PREVIEW_BYTES_MAX: usize = 128;

/// The error for a command that does not exist.
pub fn unknown_command(args: Args<'_>) -> String {
    let name = preview(args.get(0), PREVIEW_BYTES_MAX);
    if ["sync", "psync", "replconf"].iter().any(|known| name.eq_ignore_ascii_case(known)) {
        return format!(
            "ERR unknown command '{name}': CrabCache does not serve Redis's replication protocol. \
             Use `crabcache export --rdb FILE` for an RDB file, or `crabcache backup`"
        );
    }
    let mut text = format!("ERR unknown command '{name}', with args beginning with: ");
    let mut shown = 0;
    for arg in args.from(1).iter() {
        if shown >= PREVIEW_BYTES_MAX {
            break;
        }
        let arg = c_string(arg);
        let arg = &arg[..arg.len().min(PREVIEW_BYTES_MAX - shown)];
        shown += arg.len() + "'' ".len();
        text.push('\'');
        text.push_str(&String::from_utf8_lossy(arg));
        text.push_str("' ");
    }
    text
}

/// The error for an unknown subcommand.
fn unknown_subcommand(command: &Spec, name: &[u8]) -> String {
    let name = preview(name, PREVIEW_BYTES_MAX);
    format!("ERR unknown subcommand '{name}'. Try {} HELP.", command.name.to_ascii_uppercase())
}

/// An argument in lower case, for comparison with the names of options.
pub(super) struct Keyword([u8; KEYWORD_BYTES_MAX], usize);

/// No name of an option is this long, so the rest of an argument is not needed.
const KEYWORD_BYTES_MAX: usize = 32;

pub(super) fn keyword(word: &[u8]) -> Keyword {
    let (mut bytes, len) = ([0; KEYWORD_BYTES_MAX], word.len().min(KEYWORD_BYTES_MAX));
    bytes[..len].copy_from_slice(&word[..len]);
    bytes.make_ascii_lowercase();
    Keyword(bytes, len)
}

impl Keyword {
    pub(super) fn as_slice(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

/// An argument as an error quotes it, shortened if it is long.
pub fn quoted(word: &[u8]) -> Cow<'_, str> {
    preview(word, PREVIEW_BYTES_MAX)
}

fn preview(bytes: &[u8], bytes_max: usize) -> Cow<'_, str> {
    let bytes = c_string(bytes);
    String::from_utf8_lossy(&bytes[..bytes.len().min(bytes_max)])
}

/// The bytes before the first zero byte, which is what Redis prints.
fn c_string(bytes: &[u8]) -> &[u8] {
    bytes.split(|&b| b == 0).next().unwrap_or_default()
}
