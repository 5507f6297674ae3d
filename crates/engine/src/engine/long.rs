//! Answers that may be too long to be written at once. A command writes as much as the writer has
//! room for and says what is left; whoever executes it goes on when the client has taken that. What
//! one step writes is of one moment. Knows no connection.

use super::execute::write_value;
use super::keys::{Locked, When};
use super::names::Found;
use super::repeats::{Repeats, TooManyRepeats};
use super::{Access, Duty, Engine, Item, ItemValue, Rows, Unserved, Waits, keys, space};
use crate::limits::LONG_STEP_KEYS_MAX;
use cluster::group_set::GroupSet;
use crabcache_protocol::command::reply::{Buffering, ReplyWriter, errors};
use crabcache_protocol::command::{Args, Command, KeysOp, SpaceOp, Time};
use crabcache_protocol::limits::SHARED_VALUE_BYTES_MIN;

/// What is left of an answer. A command on a large collection keeps here what it needs to go on,
/// whatever becomes of the collection meanwhile.
#[derive(Debug)]
pub enum Rest {
    /// The values of its keys, from this one on.
    Values {
        /// Counted from the first key of the command.
        from: usize,
    },
    /// These names.
    Names(Found),
    /// Elements of a large collection.
    Elements(Box<Rows>),
    /// All, as there was nothing to take yet.
    Waits(Waits),
}

impl Rest {
    /// Bytes of memory that it takes.
    pub fn held_bytes(&self) -> usize {
        match self {
            Rest::Values { .. } => 0,
            Rest::Names(found) => found.own_bytes(),
            Rest::Elements(rows) => rows.bytes(),
            Rest::Waits(_) => 0,
        }
    }
}

impl Engine {
    /// Executes a command on keys if this node is what it has to be to all their groups, and writes
    /// as much of the answer as there is room for: what is left of it.
    ///
    /// # Errors
    /// When the node is not: then nothing was done.
    pub fn begin<W: ReplyWriter>(
        &self,
        command: &Command<'_>,
        duty: Duty,
        now: Time,
        access: Access,
        out: &mut W,
    ) -> Result<Option<Rest>, Unserved> {
        match command {
            Command::Key(bytes, op) => {
                let key = self.key(bytes);
                let mut shard = self.lock(self.shard_of(&key));
                duty.check(&shard, key.group())?;
                shard.execute_as(&key, op, now, access, out);
                Ok(shard.take_rest())
            }
            Command::Keys(op) => keys::execute(self, op, When { now, access, duty }, out),
            Command::Space(op) => space::execute(self, op, None, now, out),
        }
    }

    /// The same for a command on all keys of some groups that this node is primary of.
    ///
    /// # Errors
    /// When it is not primary of one of them. Nothing was answered then, and what was done may be
    /// done again.
    pub fn begin_within<W: ReplyWriter>(
        &self,
        op: &SpaceOp<'_>,
        groups: &GroupSet,
        now: Time,
        out: &mut W,
    ) -> Result<Option<Rest>, Unserved> {
        space::execute(self, op, Some(groups), now, out)
    }

    /// Writes more of the answer to a command, of which `rest` is left: at least one value, and as
    /// much as there is room for. Whether there is still more.
    ///
    /// # Errors
    /// When the node does not serve a group of the command now: nothing was written.
    pub fn go_on<W: ReplyWriter>(
        &self,
        command: &Command<'_>,
        rest: &mut Rest,
        duty: Duty,
        now: Time,
        access: Access,
        out: &mut W,
    ) -> Result<bool, Unserved> {
        match (&mut *rest, command) {
            (Rest::Names(found), _) => Ok(found.write(out)),
            (Rest::Elements(rows), _) => Ok(rows.write(out)),
            // Who does not wait has waited long enough.
            (Rest::Waits(_), _) => {
                out.null_array();
                Ok(false)
            }
            (Rest::Values { from }, Command::Keys(KeysOp::MGet(names))) => {
                let left = values(self, *names, *from, When { now, access, duty }, out)?;
                Ok(left.map(|left| *rest = left).is_some())
            }
            (Rest::Values { .. }, _) => unreachable!("what is left belongs to its command"),
        }
    }
}

/// Whether the values of all keys take at most `room` bytes, without those sent by reference.
pub(super) fn fit(locked: &mut Locked<'_, '_>, room: usize) -> bool {
    let keys = locked.len();
    if keys.saturating_mul(SHARED_VALUE_BYTES_MIN) <= room {
        return true;
    }
    let bytes = |i| match locked.at(i).peek().map(|item| item.value) {
        Some(value @ (ItemValue::Inline(_) | ItemValue::Compressed(_))) => value.string_len(),
        Some(ItemValue::Shared(_) | ItemValue::Elements(_)) | None => 0,
    };
    (0..keys).map(bytes).sum::<usize>() <= room
}

/// Checks the reply to an MGET that may name a key many times, if `out` copies even large values.
pub(super) fn check_repeats<W: ReplyWriter>(
    locked: &Locked<'_, '_>,
    out: &W,
) -> Result<(), TooManyRepeats> {
    if out.buffering() != Buffering::Copied {
        return Ok(());
    }
    let mut values = (0..locked.len()).map(|i| locked.string(i).unwrap_or(ItemValue::EMPTY));
    let mut repeats = Repeats::of_reply(out, locked.len());
    values.try_for_each(|value| repeats.add_at(value.address(), value.string_len()))
}

/// Writes the value of an item, if there is one.
pub(super) fn write_found<W: ReplyWriter>(item: Option<Item<'_>>, out: &mut W) {
    match item {
        Some(item) if item.value.elements().is_none() => write_value(item.value, out),
        Some(_) | None => out.null(),
    }
}

/// MGET from one of its keys on. The first step locks the shards of all keys, so that an answer for
/// which there is room is of one moment; further ones take some keys at a time.
pub(super) fn values<W: ReplyWriter>(
    engine: &Engine,
    names: Args<'_>,
    from: usize,
    when: When,
    out: &mut W,
) -> Result<Option<Rest>, Unserved> {
    let most = if from == 0 { names.len() } else { LONG_STEP_KEYS_MAX };
    let mut locked = Locked::new(engine, names.from(from).iter().take(most), when)?;
    if from == 0 {
        if check_repeats(&locked, out).is_err() {
            out.error(errors::MANY_REPEATS);
            return Ok(None);
        }
        out.array(names.len());
    }
    let mut done = 0;
    while done < locked.len() && (done == 0 || out.room() > 0) {
        write_found(locked.at(done).get(), out);
        done += 1;
    }
    let from = from + done;
    Ok((from < names.len()).then_some(Rest::Values { from }))
}
