//! Options of commands on consumer groups, and of XREAD.

use super::{Refused, id, id_or_end, ids, integer, interval_end, interval_start, is};
use crate::command::Args;
use crate::command::parse::{keyword, number, quoted, wrong_subcommand};
use crate::command::reply::errors;
use values::stream::Id;

/// Largest COUNT of XAUTOCLAIM.
const AUTO_CLAIM_MAX: u64 = i64::MAX as u64 / 16;

/// XREAD and XREADGROUP.
#[derive(Clone, Copy, Debug)]
pub struct ReadOp<'a> {
    /// Most entries of each stream; 0: all.
    pub count: u64,
    /// How many milliseconds to wait for entries; 0: for ever.
    pub block: Option<u64>,
    /// Names of the group and the consumer.
    pub group: Option<(&'a [u8], &'a [u8])>,
    /// NOACK: the entries do not become pending.
    pub no_ack: bool,
    /// The streams.
    pub keys: Args<'a>,
    /// For each of them: behind which ID to read.
    pub ids: Args<'a>,
    /// Position of the first ID among all arguments.
    pub ids_at: usize,
}

impl<'a> ReadOp<'a> {
    /// Parses all arguments, including the minimum idle time of CLAIM, in milliseconds.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'a>, by_group: bool) -> Result<(ReadOp<'a>, Option<u64>), Refused> {
        let none = args.from(args.len());
        let mut op = ReadOp {
            count: 0,
            block: None,
            group: None,
            no_ack: false,
            keys: none,
            ids: none,
            ids_at: 0,
        };
        let (mut claim, mut i) = (None, 1);
        while i < args.len() && op.keys.is_empty() {
            let (word, more) = (args.get(i), args.len() - i - 1);
            if is(word, "block") && more > 0 {
                op.block = Some(timeout(args.get(i + 1))?);
                i += 2;
            } else if is(word, "count") && more > 0 {
                op.count = u64::try_from(integer(args.get(i + 1))?).unwrap_or(0);
                i += 2;
            } else if is(word, "streams") && more > 0 {
                if !more.is_multiple_of(2) {
                    return Err(unbalanced(by_group));
                }
                let words = args.from(i + 1);
                (op.keys, op.ids) = (words.take(more / 2), words.from(more / 2));
                op.ids_at = i + 1 + more / 2;
            } else if is(word, "group") && more > 1 {
                needs_group("GROUP", by_group)?;
                op.group = Some((args.get(i + 1), args.get(i + 2)));
                i += 3;
            } else if is(word, "noack") {
                needs_group("NOACK", by_group)?;
                (op.no_ack, i) = (true, i + 1);
            } else if is(word, "claim") && more > 0 {
                needs_group("CLAIM", by_group)?;
                (claim, i) = (Some(min_idle_time(args.get(i + 1))?), i + 2);
            } else {
                return Err(errors::SYNTAX.into());
            }
        }
        if op.keys.is_empty() {
            return Err(errors::SYNTAX.into());
        }
        if by_group && op.group.is_none() {
            return Err("ERR Missing GROUP option for XREADGROUP".into());
        }
        Ok((op, claim))
    }
}

fn unbalanced(by_group: bool) -> Refused {
    let (name, ids) = if by_group { ("xreadgroup", " or '>'") } else { ("xread", ", '+', or '$'") };
    format!(
        "ERR Unbalanced '{name}' list of streams: for each stream key an ID{ids} must be specified."
    )
    .into()
}

/// Refuses an option of XREADGROUP in XREAD.
fn needs_group(option: &str, by_group: bool) -> Result<(), Refused> {
    if by_group {
        return Ok(());
    }
    Err(format!(
        "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
    )
    .into())
}

fn min_idle_time(text: &[u8]) -> Result<u64, Refused> {
    let millis =
        number::integer(text).ok_or("ERR min-idle-time is not an integer or out of range")?;
    u64::try_from(millis).map_err(|_| "ERR min-idle-time must be a positive integer".into())
}

fn timeout(text: &[u8]) -> Result<u64, Refused> {
    let millis = number::integer(text).ok_or("ERR timeout is not an integer or out of range")?;
    u64::try_from(millis).map_err(|_| "ERR timeout is negative".into())
}

/// XDELEX and XACKDEL.
#[derive(Clone, Debug)]
pub struct DeleteOp {
    /// What happens to pending entries.
    pub references: References,
    /// Which entries.
    pub ids: Vec<Id>,
}

/// What a deletion does to the pending entries of groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum References {
    /// KEEPREF: they stay.
    Keep,
    /// DELREF: they are removed.
    Delete,
    /// ACKED: only entries that all groups have read and acknowledged are deleted.
    Acknowledged,
}

impl References {
    /// The option with this name.
    pub(super) fn named(word: &[u8]) -> Option<References> {
        let all = [
            ("keepref", References::Keep),
            ("delref", References::Delete),
            ("acked", References::Acknowledged),
        ];
        all.into_iter().find(|(name, _)| is(word, name)).map(|(_, references)| references)
    }
}

impl DeleteOp {
    /// Parses all arguments.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'_>, by_group: bool) -> Result<DeleteOp, Refused> {
        let (mut references, mut found, mut i) = (None, None, if by_group { 3 } else { 2 });
        while i < args.len() {
            let word = args.get(i);
            let new = match keyword(word).as_slice() {
                b"ids" if found.is_none() && i + 1 < args.len() => {
                    let count = number::integer(args.get(i + 1));
                    let count = count.and_then(|count| usize::try_from(count).ok());
                    let count = count.filter(|count| *count > 0);
                    let count = count.ok_or("ERR Number of IDs must be a positive integer")?;
                    let words = args.from(i + 2);
                    if words.len() < count {
                        let text = "ERR The `numids` parameter must match the number of arguments";
                        return Err(text.into());
                    }
                    found = Some(ids(words.take(count))?);
                    i += 2 + count;
                    continue;
                }
                _ => References::named(word).ok_or(errors::SYNTAX)?,
            };
            if references.replace(new).is_some() {
                return Err(errors::SYNTAX.into());
            }
            i += 1;
        }
        let references = references.unwrap_or(References::Keep);
        Ok(DeleteOp { references, ids: found.ok_or(errors::SYNTAX)? })
    }
}

/// XGROUP CREATE and SETID.
#[derive(Clone, Copy, Debug)]
pub struct GroupOp<'a> {
    /// The last delivered ID; `None`: that of the last entry.
    pub last: Option<Id>,
    /// ENTRIESREAD.
    pub read: Option<u64>,
    /// MKSTREAM.
    pub creates: bool,
    /// Name of the group.
    pub name: &'a [u8],
}

impl<'a> GroupOp<'a> {
    /// Parses all arguments but the ID, which Redis looks at later; see [`GroupOp::with_id`].
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'a>, is_new: bool) -> Result<GroupOp<'a>, Refused> {
        let mut op = GroupOp { last: None, read: None, creates: false, name: args.get(3) };
        let mut i = 5;
        while i < args.len() {
            if is_new && is(args.get(i), "mkstream") {
                (op.creates, i) = (true, i + 1);
            } else if is(args.get(i), "entriesread") && i + 1 < args.len() {
                let read = integer(args.get(i + 1))?;
                if read < -1 {
                    return Err("ERR value for ENTRIESREAD must be positive or -1".into());
                }
                (op.read, i) = (u64::try_from(read).ok(), i + 2);
            } else {
                return Err(wrong_subcommand(args).into());
            }
        }
        Ok(op)
    }

    /// Parses the ID.
    ///
    /// # Errors
    /// Redis's text.
    pub fn with_id(mut self, args: Args<'_>, is_new: bool) -> Result<GroupOp<'a>, Refused> {
        self.last = match args.get(4) {
            b"$" => None,
            text if is_new => Some(id(text, 0)?),
            text => Some(id_or_end(text, 0)?),
        };
        Ok(self)
    }
}

/// XPENDING with a range.
#[derive(Clone, Copy, Debug)]
pub struct PendingOp<'a> {
    /// IDLE, in milliseconds.
    pub idle_min: u64,
    /// First ID.
    pub from: Id,
    /// Last ID.
    pub to: Id,
    /// Most entries.
    pub count: u64,
    /// Only those of this consumer.
    pub consumer: Option<&'a [u8]>,
}

impl<'a> PendingOp<'a> {
    /// Parses all arguments; `None` without a range.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'a>) -> Result<Option<PendingOp<'a>>, Refused> {
        match args.len() {
            3 => return Ok(None),
            6..=9 => {}
            _ => return Err(errors::SYNTAX.into()),
        }
        let (mut idle_min, mut i) = (0, 3);
        if is(args.get(3), "idle") {
            idle_min = u64::try_from(integer(args.get(4))?).unwrap_or(0);
            if args.len() < 8 {
                return Err(errors::SYNTAX.into());
            }
            i = 5;
        }
        let count = u64::try_from(integer(args.get(i + 2))?).unwrap_or(0);
        let (from, to) = (interval_start(args.get(i))?, interval_end(args.get(i + 1))?);
        let consumer = (i + 3 < args.len()).then(|| args.get(i + 3));
        Ok(Some(PendingOp { idle_min, from, to, count, consumer }))
    }
}

/// XCLAIM.
#[derive(Clone, Debug)]
pub struct ClaimOp {
    /// Which entries.
    pub ids: Vec<Id>,
    /// Milliseconds since the last delivery that an entry must have at least.
    pub idle_min: u64,
    /// TIME or IDLE: when the entries were delivered, if that is not now.
    pub time: Option<u64>,
    /// RETRYCOUNT.
    pub count: Option<u64>,
    /// FORCE: entries that are not pending become so.
    pub force: bool,
    /// JUSTID: return IDs only.
    pub just_id: bool,
    /// LASTID.
    pub last: Id,
}

impl ClaimOp {
    /// Parses all arguments; `now` is in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'_>, now: u64) -> Result<ClaimOp, Refused> {
        let number = |i: usize, name: &str| {
            number::integer(args.get(i))
                .ok_or_else(|| Refused::from(format!("ERR Invalid {name} argument for XCLAIM")))
        };
        let idle_min = u64::try_from(number(4, "min-idle-time")?).unwrap_or(0);
        let words = args.from(5);
        let count = words.iter().take_while(|word| id(word, 0).is_ok()).count();
        let mut op = ClaimOp {
            ids: ids(words.take(count))?,
            idle_min,
            time: None,
            count: None,
            force: false,
            just_id: false,
            last: Id::MIN,
        };
        let mut i = 5 + count;
        while i < args.len() {
            let (word, has_value) = (args.get(i), i + 1 < args.len());
            let mut len = 2;
            if is(word, "force") {
                (op.force, len) = (true, 1);
            } else if is(word, "justid") {
                (op.just_id, len) = (true, 1);
            } else if is(word, "idle") && has_value {
                let idle = number(i + 1, "IDLE option")?;
                op.time = now.checked_add_signed(idle.saturating_neg());
            } else if is(word, "time") && has_value {
                op.time = u64::try_from(number(i + 1, "TIME option")?).ok();
            } else if is(word, "retrycount") && has_value {
                op.count = u64::try_from(number(i + 1, "RETRYCOUNT option")?).ok();
            } else if is(word, "lastid") && has_value {
                op.last = id(args.get(i + 1), 0)?;
            } else {
                let word = quoted(word);
                return Err(format!("ERR Unrecognized XCLAIM option '{word}'").into());
            }
            i += len;
        }
        op.time = op.time.filter(|time| *time <= now);
        Ok(op)
    }
}

/// XAUTOCLAIM.
#[derive(Clone, Copy, Debug)]
pub struct AutoClaimOp {
    /// Milliseconds since the last delivery that an entry must have at least.
    pub idle_min: u64,
    /// Where to begin.
    pub from: Id,
    /// Most entries to return.
    pub count: u64,
    /// JUSTID: return IDs only.
    pub just_id: bool,
}

impl AutoClaimOp {
    /// Parses all arguments.
    ///
    /// # Errors
    /// Redis's text.
    pub fn parse(args: Args<'_>) -> Result<AutoClaimOp, Refused> {
        let idle = number::integer(args.get(4))
            .ok_or("ERR Invalid min-idle-time argument for XAUTOCLAIM")?;
        let from = interval_start(args.get(5))?;
        let mut op = AutoClaimOp {
            idle_min: u64::try_from(idle).unwrap_or(0),
            from,
            count: 100,
            just_id: false,
        };
        let mut i = 6;
        while i < args.len() {
            if is(args.get(i), "count") && i + 1 < args.len() {
                let count = number::integer(args.get(i + 1));
                op.count = count
                    .and_then(|count| u64::try_from(count).ok())
                    .filter(|count| (1..=AUTO_CLAIM_MAX).contains(count))
                    .ok_or("ERR COUNT must be > 0")?;
                i += 2;
            } else if is(args.get(i), "justid") {
                (op.just_id, i) = (true, i + 1);
            } else {
                return Err(errors::SYNTAX.into());
            }
        }
        Ok(op)
    }
}
