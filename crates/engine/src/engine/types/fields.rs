//! Deadlines of a hash's fields.

use super::Done;
use super::hashes::{live, live_for, values_bytes, write_values};
use super::lookup::NameMap;
use crate::engine::execute::{Target, wanted};
use crate::engine::listen::Names;
use crate::engine::{Full, Working};
use crate::limits::commands::CHANGED_FIELD_BYTES;
use crabcache_protocol::command::Time;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::FieldExpiry;
use crabcache_protocol::command::{Args, ExpireCondition};
use values::{Edits, Field, Kind, View};

const NO_FIELD: i64 = -2;

/// A hash with the changes that a command has made so far. The command may name a field twice, and
/// gives the same deadline to all fields.
struct Draft<'a> {
    view: View<'a>,
    now: Time,
    /// `None` for a deleted field.
    changed: NameMap<'a, Option<Field<'a>>>,
    /// The names in `changed`, in the order of their first change.
    order: Vec<&'a [u8]>,
    /// The length of the changed fields.
    bytes: usize,
}

impl<'a> Draft<'a> {
    fn new(view: View<'a>, now: Time) -> Draft<'a> {
        Draft { view, now, changed: NameMap::default(), order: Vec::new(), bytes: 0 }
    }

    fn get(&self, name: &[u8]) -> Option<Field<'a>> {
        self.changed.get(name).copied().unwrap_or_else(|| live(self.view, name, self.now))
    }

    /// Changes the deadline of a field, or deletes the field if the deadline has passed.
    fn set_deadline(
        &mut self,
        field: Field<'a>,
        deadline: Option<u64>,
        working: &mut Working,
    ) -> Result<(), Full> {
        let new = Some(Field { deadline, ..field }).filter(|new| !new.is_expired(self.now.0));
        if self.changed.insert(field.name, new).is_none() {
            working.add(CHANGED_FIELD_BYTES)?;
            self.bytes += field.name.len() + new.map_or(0, |new| new.value.len());
            self.order.push(field.name);
        }
        Ok(())
    }

    /// One edit for each field, however often it was named: an edit contains the whole value.
    /// `later` is what the command reserves afterwards.
    fn into_edits(self, later: usize, working: &mut Working) -> Result<Edits, Full> {
        // The edit has a copy of the field, and the hash has two while it is applied.
        working.check(2 * self.bytes + later)?;
        working.add(2 * self.bytes)?;
        let mut edits = Edits::new();
        for name in self.order {
            match &self.changed[name] {
                Some(new) => edits.field(new),
                None => edits.remove(name),
            }
        }
        Ok(edits)
    }
}

/// Calls `change`, which applies the edits of a draft, so that the log can leave out the values.
fn apply(at: &mut Target<'_>, edits: &Edits, change: impl FnOnce(&mut Target<'_>) -> Done) -> Done {
    let Target { key, now, access, .. } = *at;
    at.store.keeping_field_values(edits, |store| change(&mut Target { store, key, now, access }))
}

/// HEXPIRE and its kin. For each field: -2 if it is missing, 0 if the condition was false, 1 if the
/// deadline was set, 2 if it has passed and the field was deleted.
pub(super) fn expire(
    at: &mut Target<'_>,
    deadline: u64,
    condition: ExpireCondition,
    names: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    let mut working = at.working(0)?;
    let (now, mut draft) = (at.now, Draft::new(at.look(Kind::Hash)?, at.now));
    let mut results = Vec::with_capacity(names.len());
    for name in names.iter() {
        results.push(match draft.get(name) {
            None => NO_FIELD,
            Some(field) if !wanted(condition, field.deadline.map(Time), Time(deadline)) => 0,
            Some(field) => {
                draft.set_deadline(field, Some(deadline), &mut working)?;
                if deadline <= now.0 { 2 } else { 1 }
            }
        });
    }
    let edits = draft.into_edits(0, &mut working)?;
    let names: Names = if deadline <= now.0 { &["hdel"] } else { &["hexpire"] };
    apply(at, &edits, |at| at.change_as(names, Kind::Hash, &edits))?;
    write_numbers(&results, out);
    Ok(())
}

fn write_numbers(numbers: &[i64], out: &mut dyn ReplyWriter) {
    out.array(numbers.len());
    numbers.iter().for_each(|number| out.integer(*number));
}

/// HTTL and its kin. For each field: -2 if it is missing, -1 if it has no deadline.
pub(super) fn ttl(
    at: &mut Target<'_>,
    (absolute, millis): (bool, bool),
    names: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    let now = at.now;
    let view = at.read(Kind::Hash)?;
    let time = |name| match live(view, name, now).map(|field| field.deadline) {
        None => NO_FIELD,
        Some(None) => -1,
        Some(Some(deadline)) => {
            let time = if absolute { deadline } else { deadline.saturating_sub(now.0) };
            (if millis { time } else { time.div_ceil(1000) }) as i64
        }
    };
    write_numbers(&names.iter().map(time).collect::<Vec<_>>(), out);
    Ok(())
}

/// HPERSIST. For each field: -2 if it is missing, -1 if it had no deadline, 1 if that was removed.
pub(super) fn persist(at: &mut Target<'_>, names: Args<'_>, out: &mut dyn ReplyWriter) -> Done {
    let mut working = at.working(0)?;
    let mut draft = Draft::new(at.look(Kind::Hash)?, at.now);
    let mut results = Vec::with_capacity(names.len());
    for name in names.iter() {
        results.push(match draft.get(name) {
            None => NO_FIELD,
            Some(Field { deadline: None, .. }) => -1,
            Some(field) => {
                draft.set_deadline(field, None, &mut working)?;
                1
            }
        });
    }
    let edits = draft.into_edits(0, &mut working)?;
    apply(at, &edits, |at| at.change(Kind::Hash, &edits))?;
    write_numbers(&results, out);
    Ok(())
}

/// HGETEX.
pub(super) fn get_expire(
    at: &mut Target<'_>,
    expiry: FieldExpiry,
    names: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    let now = at.now;
    let mut working = at.working(0)?;
    let mut draft = Draft::new(at.read(Kind::Hash)?, now);
    let mut values = Vec::with_capacity(names.len());
    for name in names.iter() {
        let found = draft.get(name);
        values.push(found.map(|field| field.value));
        match (found, expiry) {
            (None, _) | (_, FieldExpiry::Keep) => {}
            (Some(Field { deadline: None, .. }), FieldExpiry::Clear) => {}
            (Some(field), FieldExpiry::At(deadline)) => {
                draft.set_deadline(field, Some(deadline), &mut working)?
            }
            (Some(field), FieldExpiry::Clear) => draft.set_deadline(field, None, &mut working)?,
        }
    }
    let edits = draft.into_edits(values_bytes(&values, out)?, &mut working)?;
    write_values(&values, &mut working, out)?;
    let names: Names = match expiry {
        FieldExpiry::At(deadline) if deadline <= now.0 => &["hdel"],
        FieldExpiry::At(_) => &["hexpire"],
        FieldExpiry::Clear | FieldExpiry::Keep => &["hpersist"],
    };
    // Deadlines are what frees memory later: like those of keys, they may exceed the limit.
    apply(at, &edits, |at| at.named(names, |at| at.change_anyway(Kind::Hash, &edits)))
}

/// HSETEX: 1 if the fields were set, 0 if the condition was false.
pub(super) fn set_expire(
    at: &mut Target<'_>,
    expiry: FieldExpiry,
    if_there: Option<bool>,
    pairs: Args<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    let (view, now, mut edits) = (at.look(Kind::Hash)?, at.now, Edits::new());
    let is_there = |i: usize| live(view, pairs.get(i), now).is_some();
    if if_there.is_some_and(|there| (0..pairs.len()).step_by(2).any(|i| is_there(i) != there)) {
        out.integer(0);
        return Ok(());
    }
    for i in (0..pairs.len()).step_by(2) {
        let (name, value) = (pairs.get(i), pairs.get(i + 1));
        let deadline = match expiry {
            FieldExpiry::Keep => {
                live_for(&mut edits, view, name, now).and_then(|field| field.deadline)
            }
            FieldExpiry::Clear => None,
            FieldExpiry::At(deadline) => Some(deadline),
        };
        match deadline {
            Some(deadline) if deadline <= now.0 => edits.remove(name),
            deadline => edits.field(&Field { name, value, deadline }),
        }
    }
    let names: Names = match expiry {
        FieldExpiry::At(deadline) if deadline <= now.0 => &["hset", "hdel"],
        FieldExpiry::At(_) => &["hset", "hexpire"],
        FieldExpiry::Clear | FieldExpiry::Keep => &["hset"],
    };
    at.change_as(names, Kind::Hash, &edits)?;
    out.integer(1);
    Ok(())
}
