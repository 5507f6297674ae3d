//! Idempotent producers: the options IDMP and IDMPAUTO of XADD, and XCFGSET.

use super::{Refused, integer, is};
use crate::command::Args;
use crate::command::reply::errors;
use crate::limits::PRODUCER_ID_BYTES_MAX;
use std::borrow::Cow;
use values::stream::Retention;
use xxhash_rust::xxh3::Xxh3Default;

/// The reply to a producer ID above [`PRODUCER_ID_BYTES_MAX`].
pub const PRODUCER_ID_TOO_LONG: &str = "ERR producer ID must be at most 256 bytes";
const _: () = assert!(PRODUCER_ID_BYTES_MAX == 256, "the reply names the limit");

/// IDMP or IDMPAUTO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerOption<'a> {
    /// The producer ID.
    pub producer: &'a [u8],
    /// The idempotent ID; `None` with IDMPAUTO.
    pub message: Option<&'a [u8]>,
}

impl<'a> ProducerOption<'a> {
    /// Reads the option at word `i` into `found`, and returns the position behind it; `None` if
    /// the word is no such option.
    pub(super) fn take(
        found: &mut Option<ProducerOption<'a>>,
        args: Args<'a>,
        i: usize,
    ) -> Result<Option<usize>, Refused> {
        let (name, end) = match args.get(i) {
            word if is(word, "idmp") => ("IDMP", i + 3),
            word if is(word, "idmpauto") => ("IDMPAUTO", i + 2),
            _ => return Ok(None),
        };
        if end > args.len() {
            return Ok(None);
        }
        let (producer, message) = (args.get(i + 1), (end > i + 2).then(|| args.get(i + 2)));
        if found.replace(ProducerOption { producer, message }).is_some() {
            Err("ERR syntax error, IDMP/IDMPAUTO specified multiple times".into())
        } else if producer.is_empty() {
            Err(format!("ERR syntax error, {name} requires a non-empty producer ID").into())
        } else if producer.len() > PRODUCER_ID_BYTES_MAX {
            Err(PRODUCER_ID_TOO_LONG.into())
        } else if message.is_some_and(<[u8]>::is_empty) {
            Err("ERR syntax error, IDMP requires a non-empty idempotent ID".into())
        } else {
            Ok(Some(end))
        }
    }

    /// The idempotent ID of the message with these fields and values.
    pub fn message_id(&self, fields: Args<'_>) -> Cow<'a, [u8]> {
        self.message.map_or_else(|| Cow::Owned(content_id(fields)), Cow::Borrowed)
    }
}

/// The idempotent ID of IDMPAUTO, which does not depend on the order of the fields. It is stored,
/// and it equals that of Redis so that a retry is also recognised after a migration.
fn content_id(fields: Args<'_>) -> Vec<u8> {
    let (mut sums, mut parities) = ([0u64; 2], [0u64; 2]);
    for i in (0..fields.len()).step_by(2) {
        let (name, mut hasher) = (fields.get(i), Xxh3Default::new());
        hasher.update(name);
        hasher.update(&(name.len() as u64).to_le_bytes());
        hasher.update(fields.get(i + 1));
        let hash = hasher.digest128();
        let (low, high) = (hash as u64, (hash >> 64) as u64);
        sums = [sums[0].wrapping_add(low), sums[1].wrapping_add(high)];
        parities = [parities[0] ^ high, parities[1] ^ low];
    }
    [0, 1].map(|half| (sums[half] ^ parities[half].rotate_left(1)).to_le_bytes()).concat()
}

/// Parses the arguments of XCFGSET, and returns `current` with their changes.
///
/// # Errors
/// Redis's text.
pub fn retention(args: Args<'_>, current: Retention) -> Result<Retention, Refused> {
    let (mut seconds, mut messages) = (None, None);
    for i in (2..args.len()).step_by(2) {
        let (name, setting, max, unit) = match args.get(i) {
            _ if i + 1 == args.len() => return Err(errors::SYNTAX.into()),
            word if is(word, "idmp-duration") => {
                ("IDMP-DURATION", &mut seconds, Retention::MAX.seconds, "seconds")
            }
            word if is(word, "idmp-maxsize") => {
                ("IDMP-MAXSIZE", &mut messages, Retention::MAX.messages, "entries")
            }
            _ => return Err(errors::SYNTAX.into()),
        };
        if setting.is_some() {
            return Err(format!("ERR {name} specified multiple times").into());
        }
        *setting = u64::try_from(integer(args.get(i + 1))?).ok().filter(|n| (1..=max).contains(n));
        if setting.is_none() {
            return Err(format!("ERR {name} must be between 1 and {max} {unit}").into());
        }
    }
    if seconds.or(messages).is_none() {
        return Err("ERR At least one parameter must be specified".into());
    }
    Ok(Retention {
        seconds: seconds.unwrap_or(current.seconds),
        messages: messages.unwrap_or(current.messages),
    })
}
