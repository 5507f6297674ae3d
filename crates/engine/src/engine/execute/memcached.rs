//! Commands of memcached clients. They see only strings: a collection reads as a miss, but blocks
//! `add`, and can be overwritten and deleted.

use super::change::Change;
use super::{Full, Held, Item, ItemValue, Target, text, write_value};
use crabcache_protocol::command::memcached::{
    Details, MemcachedOp, Options, Status, Verb, deadline, unsigned,
};
use crabcache_protocol::command::metadata::random_token;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::{Metadata, Time, Value};

/// Why a command has changed nothing.
enum Failure {
    Status(Status),
    Full,
    Error(&'static str),
}

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        Failure::Status(status)
    }
}

impl From<Full> for Failure {
    fn from(Full: Full) -> Failure {
        Failure::Full
    }
}

type Outcome = Result<(), Failure>;

/// A command with its parsed options.
struct Call<'a> {
    op: &'a MemcachedOp<'a>,
    options: Options,
    now: Time,
}

/// Executes `op` and writes its reply.
#[inline(never)]
pub(super) fn execute<W: ReplyWriter>(at: &mut Target<'_>, op: &MemcachedOp<'_>, out: &mut W) {
    let Some(options) = Options::parse(op.options) else { return out.error(errors::SYNTAX) };
    let call = Call { op, options, now: at.now };
    let outcome = match op.verb {
        Verb::Get | Verb::GetAndTouch | Verb::GetOrCreate => call.get(at, out),
        Verb::Set | Verb::Add | Verb::Replace => call.set(at, out),
        Verb::Append | Verb::Prepend => call.extend(at, out),
        Verb::Delete => call.delete(at, out),
        Verb::Touch => call.touch(at, out),
        Verb::Increment | Verb::Decrement => call.count(at, out),
    };
    match outcome {
        Ok(()) => {}
        Err(Failure::Status(status)) => out.integer(status as i64),
        Err(Failure::Full) => out.error(at.store.out_of_memory()),
        Err(Failure::Error(text)) => out.error(text),
    }
}

impl Call<'_> {
    #[inline]
    fn get<W: ReplyWriter>(&self, at: &mut Target<'_>, out: &mut W) -> Outcome {
        let found = at.store.get_with_metadata(at.key, at.now);
        let Some((item, metadata)) = found.filter(|(item, _)| item.value.is_string()) else {
            let is_free = found.is_none();
            return match self.options.create {
                Some(expiry) if is_free => self.create_placeholder(at, expiry, out),
                _ => Err(Status::NotFound.into()),
            };
        };
        let expiry = self.new_deadline(item.deadline);
        let limit = self.options.recache.and_then(|time| deadline(time, self.now));
        let is_due = expiry.zip(limit).is_some_and(|(expiry, limit)| expiry < limit);
        let wins = self.options.claims && !metadata.is_claimed && (is_due || metadata.is_stale);
        let mut details = self.details(item.value, expiry, &metadata);
        if !wins && expiry == item.deadline {
            self.reply(&details, item.value, out);
            return Ok(());
        }
        let held = Held::of(item.value);
        // Without memory for the claim, the item is still served.
        let claimed = Metadata { is_claimed: true, ..metadata };
        details.has_won = wins && at.put_with(held.value(), expiry, false, &claimed).is_ok();
        if !details.has_won {
            at.set_deadline(expiry)?;
        }
        let value = match &held {
            Held::Shared(bytes) => ItemValue::Shared(bytes),
            held => ItemValue::Inline(held.bytes()),
        };
        self.reply(&details, value, out);
        Ok(())
    }

    /// Stores an empty item whose refresh the caller has claimed.
    #[cold]
    fn create_placeholder(
        &self,
        at: &mut Target<'_>,
        expiry: i64,
        out: &mut dyn ReplyWriter,
    ) -> Outcome {
        let expiry = self.new_deadline(deadline(expiry, self.now));
        let metadata = Metadata { cas: self.new_token(), is_claimed: true, ..Metadata::NONE };
        at.put_with(Value::Slice(b""), expiry, false, &metadata)?;
        let details = self.details(ItemValue::EMPTY, expiry, &metadata);
        reply_with(&Details { was_claimed: false, has_won: true, ..details }, b"", out);
        Ok(())
    }

    #[inline]
    fn set<W: ReplyWriter>(&self, at: &mut Target<'_>, out: &mut W) -> Outcome {
        let (verb, options) = (self.op.verb, &self.options);
        let compares = options.compare.is_some() && verb != Verb::Add;
        let mut expiry = self.new_deadline(None);
        let (is_stale, is_claimed) = self.op.imported_marks();
        let mut metadata = Metadata {
            flags: options.flags,
            cas: self.new_token(),
            is_stale,
            is_claimed,
            is_state: false,
        };
        if compares {
            let (item, old) = string(at).ok_or(Status::NotFound)?;
            match self.compare(&item, &old) {
                Err(_) if options.invalidates => {
                    (metadata.is_stale, metadata.is_claimed) = (true, old.is_claimed);
                    expiry = item.deadline;
                }
                compared => compared?,
            }
        } else if verb == Verb::Add && at.peek().is_some()
            || verb == Verb::Replace && string(at).is_none()
        {
            at.count_access();
            return Err(Status::NotStored.into());
        }
        at.put_with(self.op.value, expiry, false, &metadata)?;
        if options.wants_cas {
            reply_with(
                &self.details(ItemValue::Inline(self.op.value.bytes()), expiry, &metadata),
                b"",
                out,
            );
        } else {
            out.integer(Status::Done as i64);
        }
        Ok(())
    }

    /// `append` and `prepend`, which keep the deadline and the flags.
    fn extend(&self, at: &mut Target<'_>, out: &mut dyn ReplyWriter) -> Outcome {
        let more = self.op.value.bytes();
        let Some((item, old)) = string(at) else {
            let expiry = self.options.create.filter(|_| at.peek().is_none());
            let expiry = deadline(expiry.ok_or(Status::NotStored)?, self.now);
            let (flags, cas) = (self.options.flags, self.new_token());
            let metadata = Metadata { flags, cas, ..Metadata::NONE };
            at.put_with(self.op.value, expiry, false, &metadata)?;
            reply_with(&self.details(ItemValue::Inline(more), expiry, &metadata), b"", out);
            return Ok(());
        };
        self.compare(&item, &old)?;
        if more.len() + item.value.string_len() > at.store.value_bytes_max() {
            return Err(Failure::Error(errors::TOO_LONG));
        }
        let mut metadata = old.after_change();
        let is_plain = self.op.verb == Verb::Append && self.options.new_cas == 0;
        if is_plain && metadata.is_random() && !more.is_empty() {
            // This records only the new bytes of a long value, and they change its token.
            text::change(at, Change::append(more)).map_err(Failure::Error)?;
        } else {
            metadata.cas = self.new_token();
            let old = &*item.value.bytes();
            let (head, tail) = if self.op.verb == Verb::Append { (old, more) } else { (more, old) };
            let new = Held::changed(at.store, head, Change::append(tail));
            let kept = text::Kept::of(at, Some(item), head.len() + tail.len());
            text::put_changed(at, new, kept, &metadata)?;
        }
        let details = |item: Item<'_>| self.details(item.value, item.deadline, &metadata);
        reply_with(&at.peek().map(details).unwrap_or_default(), b"", out);
        Ok(())
    }

    fn delete(&self, at: &mut Target<'_>, out: &mut dyn ReplyWriter) -> Outcome {
        if self.options.compare.is_some() || self.options.invalidates {
            let (item, old) = string(at).ok_or(Status::NotFound)?;
            self.compare(&item, &old)?;
            if self.options.invalidates {
                let (held, expiry) = (Held::of(item.value), self.new_deadline(item.deadline));
                let cas = self.new_token();
                let metadata = Metadata { cas, is_stale: true, ..old.after_change() };
                at.put_with(held.value(), expiry, false, &metadata)?;
                out.integer(Status::Done as i64);
                return Ok(());
            }
        }
        out.integer(if at.remove() { Status::Done } else { Status::NotFound } as i64);
        Ok(())
    }

    fn touch(&self, at: &mut Target<'_>, out: &mut dyn ReplyWriter) -> Outcome {
        let (item, metadata) = string(at).ok_or(Status::NotFound)?;
        let expiry = self.new_deadline(item.deadline);
        let details = self.details(item.value, expiry, &metadata);
        at.count_access();
        at.set_deadline(expiry)?;
        reply_with(&details, b"", out);
        Ok(())
    }

    /// `incr` and `decr`. The reply always has the new value.
    fn count(&self, at: &mut Target<'_>, out: &mut dyn ReplyWriter) -> Outcome {
        let options = &self.options;
        let (number, expiry, old) = match (string(at), options.create) {
            (Some((item, old)), _) => {
                self.compare(&item, &old)?;
                let number = counter(&item.value.bytes()).ok_or(Status::NotNumeric)?;
                match self.op.verb {
                    Verb::Increment => (number.wrapping_add(options.delta), item.deadline, old),
                    _ => (number.saturating_sub(options.delta), item.deadline, old),
                }
            }
            (None, None) => return Err(Status::NotFound.into()),
            (None, Some(_)) if at.peek().is_some() => return Err(Status::NotStored.into()),
            (None, Some(expiry)) => (options.initial, deadline(expiry, self.now), Metadata::NONE),
        };
        let mut digits = itoa::Buffer::new();
        let (value, expiry) = (digits.format(number).as_bytes(), self.new_deadline(expiry));
        let metadata = Metadata { cas: self.new_token(), ..old.after_change() };
        at.put_with(Value::Slice(value), expiry, false, &metadata)?;
        reply_with(&self.details(ItemValue::Inline(value), expiry, &metadata), value, out);
        Ok(())
    }

    /// Fails if the command names a token that the item does not have, in either form.
    fn compare(&self, item: &Item<'_>, metadata: &Metadata) -> Result<(), Status> {
        let Some(given) = self.options.compare else { return Ok(()) };
        let token = metadata.token(&item.value.bytes());
        if given == token || given == metadata.shorten(token) {
            Ok(())
        } else {
            Err(Status::Exists)
        }
    }

    /// The token of an item, in the form that the command asks for.
    fn token(&self, value: &[u8], metadata: &Metadata) -> u64 {
        let token = metadata.token(value);
        if self.op.wants_short_token() { metadata.shorten(token) } else { token }
    }

    /// The token to store. It is new even if the value is not, because clients store constant
    /// markers to invalidate the tokens that others hold.
    #[inline]
    fn new_token(&self) -> u64 {
        match self.options.new_cas {
            0 => random_token(self.op.chance, self.now.0),
            given => given,
        }
    }

    /// The deadline that the command sets, or else `old`.
    #[inline]
    fn new_deadline(&self, old: Option<Time>) -> Option<Time> {
        self.options.expiry.map_or(old, |expiry| deadline(expiry, self.now))
    }

    #[inline]
    fn details(
        &self,
        value: ItemValue<'_>,
        deadline: Option<Time>,
        metadata: &Metadata,
    ) -> Details {
        let seconds = |deadline: Time| deadline.0.saturating_sub(self.now.0).div_ceil(1000);
        Details {
            flags: metadata.flags,
            len: u32::try_from(value.string_len()).unwrap_or(u32::MAX),
            cas: if self.options.wants_cas { self.token(&value.bytes(), metadata) } else { 0 },
            ttl: deadline.map_or(-1, |deadline| seconds(deadline) as i64),
            is_stale: metadata.is_stale,
            was_claimed: metadata.is_claimed,
            has_won: false,
        }
    }

    #[inline]
    fn reply<W: ReplyWriter>(&self, details: &Details, value: ItemValue<'_>, out: &mut W) {
        out.array(2);
        out.bulk(&details.encode());
        write_value(if self.options.wants_value { value } else { ItemValue::EMPTY }, out);
    }
}

fn reply_with(details: &Details, value: &[u8], out: &mut dyn ReplyWriter) {
    out.array(2);
    out.bulk(&details.encode());
    out.bulk(value);
}

/// The item, if it is a string.
fn string<'a>(at: &'a Target<'_>) -> Option<(Item<'a>, Metadata)> {
    let item = at.peek().filter(|item| item.value.is_string())?;
    Some((item, at.metadata()))
}

/// The number in a value. As in memcached, white space may precede it, and ends it.
fn counter(value: &[u8]) -> Option<u64> {
    unsigned(value.trim_ascii_start().split(u8::is_ascii_whitespace).next()?)
}
