//! Streams. As in Redis, some errors depend on what the key has, so the engine has options parsed
//! when it executes a command.

mod groups;
mod producers;

pub use groups::{AutoClaimOp, ClaimOp, DeleteOp, GroupOp, PendingOp, ReadOp, References};
pub use producers::{PRODUCER_ID_TOO_LONG, ProducerOption, retention};

use super::{SeveralOp, TypedOp, on_several};
use crate::command::parse::{Action, Call, Parsed, number, wrong_number, wrong_subcommand};
use crate::command::reply::errors;
use crate::command::{Args, Command, KeyOp, Names, spec};
use std::borrow::Cow;
use values::stream::{Id, Keep};

/// An operation on one stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamOp<'a> {
    /// Which.
    pub command: StreamCommand,
    /// All arguments, including names.
    pub args: Args<'a>,
}

/// The commands on one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamCommand {
    /// XADD; see [`AddOp`].
    Add,
    /// XLEN.
    Len,
    /// XRANGE; see [`RangeOp`].
    Range,
    /// XREVRANGE.
    RangeBack,
    /// XDEL.
    Delete,
    /// XDELEX; see [`DeleteOp`].
    DeleteWith,
    /// XACKDEL; see [`DeleteOp`].
    AcknowledgeAndDelete,
    /// XTRIM; see [`TrimOp`].
    Trim,
    /// XSETID; see [`CountersOp`].
    SetId,
    /// XACK.
    Acknowledge,
    /// XPENDING; see [`PendingOp`].
    Pending,
    /// XCLAIM; see [`ClaimOp`].
    Claim,
    /// XAUTOCLAIM; see [`AutoClaimOp`].
    AutoClaim,
    /// XGROUP CREATE; see [`GroupOp`].
    CreateGroup,
    /// XGROUP SETID; see [`GroupOp`].
    SetGroup,
    /// XGROUP DESTROY.
    DropGroup,
    /// XGROUP CREATECONSUMER.
    CreateConsumer,
    /// XGROUP DELCONSUMER.
    DropConsumer,
    /// XINFO STREAM; see [`full_count`].
    Info,
    /// XINFO GROUPS.
    InfoGroups,
    /// XINFO CONSUMERS.
    InfoConsumers,
    /// XCFGSET; see [`retention`].
    Configure,
    /// XIDMPRECORD.
    RecordMessage,
}

type Refused = Cow<'static, str>;

const XADD: spec::CommandId = spec::id_of("xadd");
const INVALID_ID: &str = "ERR Invalid stream ID specified as stream command argument";
/// Longest text of an ID.
const ID_BYTES_MAX: usize = 127;

fn on_stream(call: Call<'_>, key: usize, command: StreamCommand) -> Parsed<'_> {
    let op = TypedOp::Stream(StreamOp { command, args: call.args });
    Ok(Action::Data(Command::Key(call.args.get(key), KeyOp::Typed(op))))
}

pub(in crate::command) fn xadd(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Add)
}

pub(in crate::command) fn xlen(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Len)
}

pub(in crate::command) fn xrange(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Range)
}

pub(in crate::command) fn xrevrange(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::RangeBack)
}

pub(in crate::command) fn xdel(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Delete)
}

pub(in crate::command) fn xdelex(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::DeleteWith)
}

pub(in crate::command) fn xackdel(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::AcknowledgeAndDelete)
}

pub(in crate::command) fn xtrim(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Trim)
}

pub(in crate::command) fn xsetid(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::SetId)
}

pub(in crate::command) fn xcfgset(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Configure)
}

pub(in crate::command) fn xidmprecord(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::RecordMessage)
}

pub(in crate::command) fn xack(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Acknowledge)
}

pub(in crate::command) fn xpending(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Pending)
}

pub(in crate::command) fn xclaim(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::Claim)
}

pub(in crate::command) fn xautoclaim(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 1, StreamCommand::AutoClaim)
}

pub(in crate::command) fn xgroup_create(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 2, StreamCommand::CreateGroup)
}

pub(in crate::command) fn xgroup_setid(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 2, StreamCommand::SetGroup)
}

pub(in crate::command) fn xgroup_destroy(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 2, StreamCommand::DropGroup)
}

pub(in crate::command) fn xgroup_createconsumer(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 2, StreamCommand::CreateConsumer)
}

pub(in crate::command) fn xgroup_delconsumer(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 2, StreamCommand::DropConsumer)
}

pub(in crate::command) fn xinfo_stream(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 2, StreamCommand::Info)
}

pub(in crate::command) fn xinfo_groups(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 2, StreamCommand::InfoGroups)
}

pub(in crate::command) fn xinfo_consumers(call: Call<'_>) -> Parsed<'_> {
    on_stream(call, 2, StreamCommand::InfoConsumers)
}

pub(in crate::command) fn xread(call: Call<'_>) -> Parsed<'_> {
    read(call, false)
}

pub(in crate::command) fn xreadgroup(call: Call<'_>) -> Parsed<'_> {
    read(call, true)
}

fn read(call: Call<'_>, by_group: bool) -> Parsed<'_> {
    let (op, _) = ReadOp::parse(call.args, by_group)?;
    let names = Names { first: None, words: op.keys };
    on_several(
        names,
        SeveralOp::Streams(SeveralStreams { args: call.args, by_group, is_again: false }),
    )
}

/// XREAD and XREADGROUP; see [`ReadOp`].
#[derive(Clone, Copy, Debug)]
pub struct SeveralStreams<'a> {
    /// All arguments, including the name.
    pub args: Args<'a>,
    /// XREADGROUP.
    pub by_group: bool,
    /// Whether it has waited. XREAD then ignores keys of another type.
    pub is_again: bool,
}

fn unsigned(text: &[u8]) -> Option<u64> {
    let digits = text.strip_prefix(b"+").unwrap_or(text);
    if digits.is_empty() {
        return None;
    }
    digits.iter().try_fold(0u64, |n, b| {
        let digit = b.wrapping_sub(b'0');
        if digit > 9 { None } else { n.checked_mul(10)?.checked_add(u64::from(digit)) }
    })
}

/// An ID; without its second part, that is `seq`.
pub fn id(text: &[u8], seq: u64) -> Result<Id, Refused> {
    let parse = || {
        let (ms, seq) = match text.iter().position(|b| *b == b'-') {
            Some(dash) => (&text[..dash], unsigned(&text[dash + 1..])?),
            None => (text, seq),
        };
        Some(Id { ms: unsigned(ms)?, seq })
    };
    parse().filter(|_| text.len() <= ID_BYTES_MAX).ok_or(INVALID_ID.into())
}

/// An ID, or `-` or `+` for the smallest and the largest.
pub fn id_or_end(text: &[u8], seq: u64) -> Result<Id, Refused> {
    match text {
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        _ => id(text, seq),
    }
}

/// The first ID of an interval, which may be excluded by a `(`.
pub fn interval_start(text: &[u8]) -> Result<Id, Refused> {
    match text.strip_prefix(b"(").filter(|rest| !rest.is_empty()) {
        Some(text) => id(text, 0)?.next().ok_or("ERR invalid start ID for the interval".into()),
        None => id_or_end(text, 0),
    }
}

/// The last ID of an interval, which may be excluded by a `(`.
pub fn interval_end(text: &[u8]) -> Result<Id, Refused> {
    match text.strip_prefix(b"(").filter(|rest| !rest.is_empty()) {
        Some(text) => {
            id(text, u64::MAX)?.previous().ok_or("ERR invalid end ID for the interval".into())
        }
        None => id_or_end(text, u64::MAX),
    }
}

/// All these words as IDs.
pub fn ids(words: Args<'_>) -> Result<Vec<Id>, Refused> {
    words.iter().map(|word| id(word, 0)).collect()
}

fn integer(text: &[u8]) -> Result<i64, Refused> {
    number::integer(text).ok_or(errors::NOT_AN_INTEGER.into())
}

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

/// The ID of a new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewId {
    /// `*`
    Next,
    /// `ms-*`
    In(u64),
    /// Given.
    At(Id),
}

/// XADD.
#[derive(Clone, Copy, Debug)]
pub struct AddOp<'a> {
    /// ID of the entry.
    pub id: NewId,
    /// Whether a missing stream is created: not with NOMKSTREAM.
    pub creates: bool,
    /// MAXLEN or MINID.
    pub trim: Option<TrimOp>,
    /// Field, value, field, value …
    pub fields: Args<'a>,
}

/// MAXLEN and MINID of XADD and XTRIM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrimOp {
    /// Which entries stay.
    pub keep: Keep,
    /// `~`: only whole blocks are removed.
    pub is_approximate: bool,
    /// LIMIT: most entries to remove, or 0.
    pub limit: Option<u64>,
}

/// Options of XADD and XTRIM that were read so far.
#[derive(Default)]
struct TrimWords {
    keep: Option<Keep>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<References>,
}

impl TrimWords {
    /// Reads an option at word `i`, and returns the position behind it; `None` if it is no option
    /// for trimming.
    fn take(&mut self, args: Args<'_>, i: usize) -> Result<Option<usize>, Refused> {
        let (word, more) = (args.get(i), args.len() - i - 1);
        let is_by_len = is(word, "maxlen");
        if more > 0 && (is_by_len || is(word, "minid")) {
            if self.keep.is_some() {
                let text = "ERR syntax error, MAXLEN and MINID options at the same time are not \
                     compatible";
                return Err(text.into());
            }
            let operator = args.get(i + 1);
            self.is_approximate = more > 1 && operator == b"~";
            let at = i + 1 + usize::from(self.is_approximate || more > 1 && operator == b"=");
            self.keep = Some(match is_by_len {
                true => Keep::Newest(
                    u64::try_from(integer(args.get(at))?)
                        .map_err(|_| "ERR The MAXLEN argument must be >= 0.")?,
                ),
                false => Keep::From(id(args.get(at), 0)?),
            });
            return Ok(Some(at + 1));
        }
        if more > 0 && is(word, "limit") {
            let limit = u64::try_from(integer(args.get(i + 1))?);
            self.limit = Some(limit.map_err(|_| "ERR The LIMIT argument must be >= 0.")?);
            return Ok(Some(i + 2));
        }
        if let (None, Some(references)) = (self.references, References::named(word)) {
            self.references = Some(references);
            return Ok(Some(i + 1));
        }
        Ok(None)
    }

    fn finish(self) -> Result<(Option<TrimOp>, References), Refused> {
        let TrimWords { keep, is_approximate, limit, references } = self;
        if limit.is_some_and(|limit| limit > 0) && keep.is_none() {
            let text = "ERR syntax error, LIMIT cannot be used without specifying a trimming \
                 strategy";
            return Err(text.into());
        }
        if limit.is_some() && !is_approximate {
            let text = "ERR syntax error, LIMIT cannot be used without the special ~ option";
            return Err(text.into());
        }
        let trim = keep.map(|keep| TrimOp { keep, is_approximate, limit });
        Ok((trim, references.unwrap_or(References::Keep)))
    }
}

impl<'a> AddOp<'a> {
    /// Parses all arguments, including KEEPREF, DELREF or ACKED, and IDMP or IDMPAUTO.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(
        args: Args<'a>,
    ) -> Result<(AddOp<'a>, References, Option<ProducerOption<'a>>), Refused> {
        let (mut trim, mut creates, mut producer, mut i) = (TrimWords::default(), true, None, 2);
        let id = loop {
            if i >= args.len() {
                return Err(wrong_number(spec::by_id(XADD)).into());
            }
            let word = args.get(i);
            if word == b"*" {
                break NewId::Next;
            } else if let Some(next) = trim.take(args, i)? {
                i = next;
            } else if is(word, "nomkstream") {
                (creates, i) = (false, i + 1);
            } else if let Some(next) = ProducerOption::take(&mut producer, args, i)? {
                i = next;
            } else if let Some(ms) = word.strip_suffix(b"-*") {
                break NewId::In(unsigned(ms).ok_or(INVALID_ID)?);
            } else {
                break NewId::At(id(word, 0)?);
            }
        };
        if producer.is_some() && id != NewId::Next {
            let text = "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs";
            return Err(text.into());
        }
        let ((trim, references), fields) = (trim.finish()?, args.from(i + 1));
        if fields.is_empty() || !fields.len().is_multiple_of(2) {
            return Err(wrong_number(spec::by_id(XADD)).into());
        }
        if id == NewId::At(Id::MIN) {
            return Err("ERR The ID specified in XADD must be greater than 0-0".into());
        }
        Ok((AddOp { id, creates, trim, fields }, references, producer))
    }
}

impl TrimOp {
    /// Parses the arguments of XTRIM, including KEEPREF, DELREF or ACKED.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'_>) -> Result<(TrimOp, References), Refused> {
        let (mut trim, mut i) = (TrimWords::default(), 2);
        while i < args.len() {
            i = trim.take(args, i)?.ok_or(errors::SYNTAX)?;
        }
        let text = "ERR syntax error, XTRIM must be called with a trimming strategy";
        let (op, references) = trim.finish()?;
        Ok((op.ok_or(text)?, references))
    }
}

/// XRANGE, XREVRANGE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeOp {
    /// First ID.
    pub from: Id,
    /// Last ID.
    pub to: Id,
    /// COUNT.
    pub count: Option<u64>,
}

impl RangeOp {
    /// Parses all arguments.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'_>, is_back: bool) -> Result<RangeOp, Refused> {
        let (from, to) = if is_back { (3, 2) } else { (2, 3) };
        let (from, to) = (interval_start(args.get(from))?, interval_end(args.get(to))?);
        let mut count = None;
        for i in (4..args.len()).step_by(2) {
            if i + 1 == args.len() || !is(args.get(i), "count") {
                return Err(errors::SYNTAX.into());
            }
            count = Some(u64::try_from(integer(args.get(i + 1))?).unwrap_or(0));
        }
        Ok(RangeOp { from, to, count })
    }
}

/// XSETID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CountersOp {
    /// The last ID.
    pub last: Id,
    /// ENTRIESADDED.
    pub added: Option<u64>,
    /// MAXDELETEDID.
    pub deleted: Option<Id>,
}

impl CountersOp {
    /// Parses all arguments.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'_>) -> Result<CountersOp, Refused> {
        let mut op = CountersOp { last: id(args.get(2), 0)?, added: None, deleted: None };
        for i in (3..args.len()).step_by(2) {
            let (word, value) = (args.get(i), args.get(i + 1));
            if i + 1 == args.len() {
                return Err(errors::SYNTAX.into());
            } else if is(word, "entriesadded") {
                let added = u64::try_from(integer(value)?);
                op.added = Some(added.map_err(|_| "ERR entries_added must be positive")?);
            } else if is(word, "maxdeletedid") {
                op.deleted = Some(id(value, 0)?);
                if op.deleted > Some(op.last) {
                    let text = "ERR The ID specified in XSETID is smaller than the provided \
                         max_deleted_entry_id";
                    return Err(text.into());
                }
            } else {
                return Err(errors::SYNTAX.into());
            }
        }
        Ok(op)
    }
}

/// The COUNT of XINFO STREAM … FULL; `None` without FULL.
///
/// # Errors
/// Redis's text.
pub fn full_count(args: Args<'_>) -> Result<Option<u64>, Refused> {
    const COUNT: u64 = 10;
    match args.len() {
        3 => Ok(None),
        4 if is(args.get(3), "full") => Ok(Some(COUNT)),
        6 if is(args.get(3), "full") && is(args.get(4), "count") => {
            Ok(Some(u64::try_from(integer(args.get(5))?).unwrap_or(COUNT)))
        }
        _ => Err(wrong_subcommand(args).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Id, id, id_or_end, interval_end, interval_start};

    #[test]
    fn ids_are_read_as_redis_reads_them() {
        let max = u64::MAX;
        for (text, parts) in [
            ("5", Some((5, 9))),
            ("5-3", Some((5, 3))),
            ("+5-03", Some((5, 3))),
            ("18446744073709551615-18446744073709551615", Some((max, max))),
            ("18446744073709551616", None),
            ("5-", None),
            ("-5", None),
            ("5-3-1", None),
            ("5-*", None),
            ("", None),
            ("+", None),
            ("-", None),
        ] {
            let expected = parts.map(|(ms, seq)| Id { ms, seq });
            assert_eq!(id(text.as_bytes(), 9).ok(), expected, "{text}");
        }
        assert_eq!((id_or_end(b"-", 9), id_or_end(b"+", 9)), (Ok(Id::MIN), Ok(Id::MAX)));
    }

    #[test]
    fn intervals_may_exclude_their_ends() {
        assert_eq!(interval_start(b"(5"), Ok(Id::new(5, 1)));
        assert_eq!(interval_end(b"(5-0"), Ok(Id::new(4, u64::MAX)));
        assert_eq!(interval_end(b"5"), Ok(Id::new(5, u64::MAX)));
        let largest = format!("({}", Id::MAX);
        assert!(interval_start(largest.as_bytes()).is_err() && interval_end(b"(0-0").is_err());
        assert!(interval_start(b"(").is_err() && interval_start(b"(-").is_err());
    }
}
