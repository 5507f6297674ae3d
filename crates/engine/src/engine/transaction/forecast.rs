//! Predicts what a transaction will store, return and reserve, under its locks and before its first
//! write.
//!
//! A rough forecast takes one lookup per key, and assumes that each command uses its whole key.
//! Only if that does not fit, a measured forecast executes the reads without keeping their replies.

use super::costs::{self, ANY, Returned, Stored, Temporary};
use super::filters::{self, Filters, Restored};
use super::{Requirements, Transaction};
use crate::engine::store::Unit;
use crate::engine::{Access, ItemValue, Key, types};
use crate::limits::TRANSIENT_BYTES_MIN;
use crate::limits::commands::{RESTORED_FACTOR, SELECTED_COPIES, SELECTED_ELEMENT_BYTES};
use bytes::Bytes;
use crabcache_protocol::command::reply::ReplyWriter;
use crabcache_protocol::command::types::{Combine, SerialisedOp, TypedOp};
use crabcache_protocol::command::{Command, KeyOp, KeysOp};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use values::{Kind, Large};

/// About what a value takes in a reply or a collection beyond its length.
const VALUE_OVERHEAD_BYTES: u64 = 8;
/// About the length of a number in a reply.
const NUMBER_BYTES: usize = 8;
/// What an edit of a document takes for each match, beside its text.
const EDIT_BYTES: u64 = 32;
/// The size of a dense HyperLogLog.
const SKETCH_BYTES: u64 = 12 * 1024 + 16;

/// The memory that the replies of a transaction may take.
#[derive(Clone, Copy, Debug)]
pub struct ReplyLimit {
    /// The most bytes.
    pub bytes: u64,
    /// Whether large strings count as well, because they are not sent by reference.
    pub copies_values: bool,
}

/// What the commands of a transaction need beyond their arguments.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Forecast {
    /// Copies, padding and restored values.
    certain_bytes: u64,
    /// Results of combinations and searches, which may be smaller than this.
    possible_bytes: u64,
    pub(super) reply_bytes: u64,
    /// The most working memory of one command.
    pub(super) temporary_bytes: u64,
}

impl Forecast {
    /// The free memory that the transaction needs. Uncertain results may use half of the overdraft.
    pub(super) fn stored_bytes(self, overdraft: u64) -> u64 {
        self.certain_bytes.saturating_add(self.possible_bytes.saturating_sub(overdraft / 2))
    }
}

/// What earlier commands of the transaction will have done to a key.
#[derive(Clone, Copy, Default)]
struct Pending {
    added_bytes: u64,
    /// The part of them that no reply has been charged for.
    unread_bytes: u64,
    /// Bytes of its present value that were removed and returned.
    taken_bytes: u64,
}

struct Forecaster<'t, 'e, 'c> {
    transaction: &'t mut Transaction<'e>,
    /// The limit up to which commands are measured; `None` in a rough forecast.
    measured: Option<ReplyLimit>,
    /// A rough forecast assumes that each key has received all bytes so far.
    added_bytes: u64,
    pending: BTreeMap<&'c [u8], Pending>,
    total: Forecast,
}

impl Transaction<'_> {
    /// A rough upper bound of the stored data in a reply, if earlier commands add `added_bytes`.
    /// It is `u64::MAX` for a command that only [`Transaction::admit_planned`] can judge.
    #[inline]
    pub fn reply_bytes_max(&mut self, key: &Key<'_>, op: &KeyOp<'_>, added_bytes: u64) -> u64 {
        match *op {
            KeyOp::Typed(TypedOp::Serialised(SerialisedOp::Restore(_))) => return u64::MAX,
            _ if filters::may_grow(op) || self.may_reserve_much(key, op) => return u64::MAX,
            KeyOp::Typed(TypedOp::Json(op))
                if matches!(costs::stored_by_document(op), Stored::PerMatch(..)) =>
            {
                return u64::MAX;
            }
            _ => {}
        }
        match rough_factor(costs::returned_by_key(op)) {
            0 => 0,
            factor => self.item_bytes(key).saturating_add(added_bytes).saturating_mul(factor),
        }
    }

    /// Whether a command may need more working memory than it always gets.
    #[inline]
    fn may_reserve_much(&mut self, key: &Key<'_>, op: &KeyOp<'_>) -> bool {
        !matches!(costs::temporary_by_key(op), Temporary::Nothing)
            && self.item_bytes(key) > TRANSIENT_BYTES_MIN / SELECTED_ELEMENT_BYTES
    }

    /// Makes a rough forecast, or with a limit a measured one, which ends once it exceeds that.
    pub(super) fn forecast(
        &mut self,
        needs: &Requirements<'_>,
        measured: Option<ReplyLimit>,
    ) -> Forecast {
        let (added_bytes, pending, total) = Default::default();
        let mut forecaster =
            Forecaster { transaction: self, measured, added_bytes, pending, total };
        let grows_filter =
            |it: &Command<'_>| matches!(it, Command::Key(_, op) if filters::may_grow(op));
        let mut filters =
            needs.commands.iter().any(|it| grows_filter(&it.0)).then(Filters::default);
        for (command, arg_bytes) in &needs.commands {
            if let Some(filters) = &mut filters {
                forecaster.add_layers(filters, command);
            }
            forecaster.add(command, *arg_bytes);
            if measured.is_some_and(|limit| forecaster.total.reply_bytes > limit.bytes) {
                break;
            }
        }
        forecaster.total
    }

    fn item_bytes(&mut self, key: &Key<'_>) -> u64 {
        let shard = self.guards.get_mut(self.engine.shard_of(key));
        shard.and_then(|shard| shard.store().item_bytes(key, self.when.now)).unwrap_or(0)
    }

    /// The size of what a command returns or stores, on the data as it is now.
    fn measure(&mut self, command: &Command<'_>, limit: ReplyLimit) -> u64 {
        self.count(command, limit).bytes
    }

    fn count(&mut self, command: &Command<'_>, limit: ReplyLimit) -> Counter {
        let mut counter = Counter { bytes: 0, values: 0, limit };
        let before = (self.unit, self.when.access);
        let stores = !matches!(costs::stored(command), Stored::Nothing);
        self.unit = if stores { Unit::MeasuringResult } else { Unit::Measuring };
        self.when.access = Access::Untouched;
        // A command that is out of reach has no reply.
        let _ = self.run(&costs::as_read(command), &mut counter);
        (self.unit, self.when.access) = before;
        counter
    }
}

/// How many times the size of its keys a reply can take.
#[inline]
fn rough_factor(returned: Returned) -> u64 {
    match returned {
        Returned::Nothing => 0,
        Returned::Taken(_) => 1,
        Returned::Read(factor) | Returned::Elements(factor) => factor,
    }
}

fn increase(sum: &mut u64, bytes: u64) {
    *sum = sum.saturating_add(bytes);
}

impl<'c> Forecaster<'_, '_, 'c> {
    fn add(&mut self, command: &Command<'c>, arg_bytes: u64) {
        let names: SmallVec<&'c [u8], 4> = match command {
            Command::Key(name, _) => SmallVec::from([*name]),
            Command::Keys(op) => op.keys().collect(),
            Command::Space(_) => SmallVec::new(),
        };
        let reply_bytes = self.reply_bytes(command, &names);
        increase(&mut self.total.reply_bytes, reply_bytes);
        let temporary_bytes = self.temporary_bytes(command, &names);
        self.total.temporary_bytes = self.total.temporary_bytes.max(temporary_bytes);
        self.add_stored(command, &names);
        names.iter().for_each(|name| self.grow(name, arg_bytes / names.len() as u64));
    }

    fn reply_bytes(&mut self, command: &Command<'c>, names: &[&'c [u8]]) -> u64 {
        let mut bytes = 0;
        match (costs::returned(command), self.measured) {
            (Returned::Nothing, _) => return 0,
            (returned, None) => {
                let size = self.combined(Combine::Union, names, Self::size).max(1);
                return size.saturating_mul(rough_factor(returned));
            }
            (Returned::Read(_), Some(mut limit)) => {
                // A reply keeps its own version of a string that changes.
                limit.copies_values |= names.iter().any(|name| self.pending_bytes(name) > 0);
                bytes = self.transaction.measure(command, limit);
            }
            (Returned::Elements(count), Some(limit)) => {
                names.iter().for_each(|name| increase(&mut bytes, self.part(name, count, limit)));
            }
            (Returned::Taken(count), Some(limit)) => {
                for name in names {
                    let count = self.deliverable(command, name).unwrap_or(count);
                    let [part, all] = [count, ANY].map(|count| self.part(name, count, limit));
                    let taken = &mut self.pending.entry(name).or_default().taken_bytes;
                    let part = part.min(all.saturating_sub(*taken));
                    *taken += part;
                    increase(&mut bytes, part);
                }
            }
        }
        // What the transaction itself writes cannot be measured. It counts once, or many short
        // reads of a growing key would be refused.
        for name in names {
            if let Some(pending) = self.pending.get_mut(name) {
                increase(&mut bytes, std::mem::take(&mut pending.unread_bytes));
            }
        }
        bytes
    }

    fn temporary_bytes(&mut self, command: &Command<'c>, names: &[&'c [u8]]) -> u64 {
        let most = match costs::temporary(command) {
            Temporary::Nothing => return 0,
            Temporary::Selected => self.combined(Combine::Union, names, Self::selection_bytes),
            Temporary::Combined(how) => self.combined(how, &names[1..], Self::selection_bytes),
            Temporary::Record => return self.record_bytes(command, names),
            Temporary::Edited(path) => {
                let matches = path.map_or(0, |path| self.matches(names[0], path));
                let documents = self.combined(Combine::Union, names, Self::known_size);
                return documents.saturating_add(matches.saturating_mul(EDIT_BYTES));
            }
        };
        if self.measured.is_none() || most <= TRANSIENT_BYTES_MIN {
            return most;
        }
        // A read that lacks memory counts as endless. Building a result takes more than reading it.
        let limit = ReplyLimit { bytes: self.transaction.working_bytes(), copies_values: true };
        let read = self.transaction.count(command, limit);
        if matches!(costs::stored(command), Stored::Nothing) {
            return most.min(read.bytes);
        }
        let logged = self.transaction.guards.first().map_or(0, |it| it.store.record_copies());
        let copies = read.bytes.saturating_mul(SELECTED_COPIES + logged as u64);
        most.min(copies.saturating_add(read.values * SELECTED_ELEMENT_BYTES))
    }

    /// What logging the collection of the first key under the second one takes.
    fn record_bytes(&self, command: &Command<'_>, names: &[&[u8]]) -> u64 {
        let Transaction { engine, guards, when, .. } = &*self.transaction;
        let [from, to] = [0, names.len() - 1].map(|i| engine.key(names[i]));
        let is_transfer = matches!(command, Command::Keys(KeysOp::Transfer(_)));
        let shard = guards.get(engine.shard_of(&from));
        let shard = shard.filter(|_| is_transfer || from.group() != to.group());
        shard.map_or(0, |shard| shard.store.record_bytes(&from, when.now) as u64)
    }

    /// The number of values that a path matches in a key's document. In text that is not examined,
    /// any two bytes may be a match.
    fn matches(&mut self, name: &[u8], path: &[u8]) -> u64 {
        if self.measured.is_none() {
            return self.size(name) / 2;
        }
        let view = self.value(name).and_then(ItemValue::elements);
        view.map_or(0, |view| types::document_matches(view, path))
    }

    /// The working memory for selecting all elements of a key.
    fn selection_bytes(&mut self, name: &[u8]) -> u64 {
        let view = self.value(name).and_then(ItemValue::elements);
        let len = view.map_or(0, |view| match view.kind() {
            // Any two bytes of a document may be a match.
            Kind::Json => view.get(0).map_or(0, |text| text.len() / 2),
            _ => view.len(),
        });
        let copies = self.size(name).saturating_mul(SELECTED_COPIES);
        copies.saturating_add(len as u64 * SELECTED_ELEMENT_BYTES)
    }

    fn value(&self, name: &[u8]) -> Option<ItemValue<'_>> {
        let Transaction { engine, guards, when, .. } = &*self.transaction;
        let key = engine.key(name);
        Some(guards.get(engine.shard_of(&key))?.store.peek(&key, when.now)?.value)
    }

    fn deliverable(&self, command: &Command<'_>, name: &[u8]) -> Option<u64> {
        let ItemValue::Elements(view) = self.value(name)? else { return None };
        costs::deliverable(command, name, view.as_large()?.as_stream()?)
    }

    /// The size in a reply of a key's string, or of `count` average elements of its collection.
    fn part(&self, name: &[u8], count: u64, limit: ReplyLimit) -> u64 {
        let view = match self.value(name) {
            Some(ItemValue::Elements(view)) => view,
            Some(ItemValue::Shared(_)) if !limit.copies_values => return 0,
            string => return string.map_or(0, |string| string.string_len() as u64),
        };
        let large = view.as_large();
        let len = large.and_then(Large::as_stream).map_or(view.len() as u64, |stream| stream.len());
        let bytes = large.map_or_else(|| view.iter().map(<[u8]>::len).sum(), Large::element_bytes);
        let each = bytes as u64 / len.max(1) + VALUE_OVERHEAD_BYTES;
        each.saturating_mul(if count == ANY { len } else { count })
    }

    fn add_stored(&mut self, command: &Command<'c>, names: &[&'c [u8]]) {
        let (Some(&first), Some(&last)) = (names.first(), names.last()) else { return };
        let (target, bytes, is_certain) = match costs::stored(command) {
            Stored::Nothing => return,
            Stored::Renamed => {
                let bytes = self.size(first).saturating_sub(self.known_size(last));
                return self.grow(last, bytes);
            }
            // A command that would exceed the longest value fails by itself.
            Stored::Padding(len) if len >= self.value_bytes_max() => return,
            Stored::Padding(len) => (first, len.saturating_sub(self.known_size(first)), true),
            Stored::Duplicate(bytes) => (first, bytes, true),
            Stored::PerMatch(path, bytes) => return self.add_per_match(first, path, bytes),
            Stored::Assignments(triples) => {
                for at in (0..triples.len()).step_by(3) {
                    let [name, path, value] = [0, 1, 2].map(|word| triples.get(at + word));
                    if costs::is_pattern(path) {
                        self.add_per_match(name, path, value.len() as u64);
                    }
                }
                return;
            }
            Stored::Restored(op) => (first, self.unpacked_bytes(first, op.payload), true),
            Stored::Copy => (last, self.size(first), true),
            Stored::Combined(how) => (first, self.combined(how, &names[1..], Self::size), false),
            Stored::Sketch => (first, SKETCH_BYTES.saturating_sub(self.known_size(first)), false),
            Stored::Members => {
                // A large sorted set has each member by score and by name.
                let bytes = self.result_bytes(command, last, 1).saturating_mul(2);
                (first, bytes.min(self.size(last)), false)
            }
            Stored::Sorted { reads_others: true, .. } if self.measured.is_none() => {
                (last, u64::MAX, false)
            }
            Stored::Sorted { values, .. } => {
                (last, self.result_bytes(command, first, values), false)
            }
        };
        let Forecast { certain_bytes, possible_bytes, .. } = &mut self.total;
        increase(if is_certain { certain_bytes } else { possible_bytes }, bytes);
        // A result replaces the old value, which may be among its sources.
        let replaced = if is_certain { 0 } else { self.known_size(target) };
        self.grow(target, bytes.saturating_sub(replaced));
    }

    /// The size of a stored result that has up to `values` values for each element of `source`.
    fn result_bytes(&mut self, command: &Command<'_>, source: &[u8], values: u64) -> u64 {
        if self.measured.is_none() {
            return self.size(source).saturating_mul(values);
        }
        let limit = ReplyLimit { bytes: self.transaction.working_bytes(), copies_values: true };
        let pending = self.pending_bytes(source).saturating_mul(values);
        self.transaction.measure(command, limit).saturating_add(pending)
    }

    /// Adds `bytes` for each value that a path matches in a key's document.
    fn add_per_match(&mut self, name: &'c [u8], path: &[u8], bytes: u64) {
        let (found, unexamined) = (self.matches(name, path), self.pending_bytes(name));
        let [certain, possible] = [found, unexamined / 2]
            .map(|matches| matches.saturating_mul(bytes).min(self.value_bytes_max()));
        increase(&mut self.total.certain_bytes, certain);
        increase(&mut self.total.possible_bytes, possible);
        self.grow(name, certain);
    }

    /// Adds the layers that a command gives a Bloom filter, and the largest temporary copy.
    fn add_layers(&mut self, filters: &mut Filters<'c>, command: &Command<'c>) {
        let restored = self.restored(command);
        let stored = |name: &[u8]| types::bloom::last_layer(self.value(name)?.elements()?);
        let counted = filters.temporary_bytes;
        let bytes = filters.follow(command, self.value_bytes_max() as usize, restored, stored);
        increase(&mut self.total.certain_bytes, bytes + filters.temporary_bytes - counted);
        if let Command::Key(name, _) = *command {
            self.grow(name, bytes);
        }
    }

    /// `None` unless the command is a RESTORE with a valid payload.
    fn restored(&mut self, command: &Command<'_>) -> Option<Restored> {
        let (Command::Key(name, _), Stored::Restored(op)) = (command, costs::stored(command))
        else {
            return None;
        };
        let Transaction { engine, guards, when, .. } = &mut *self.transaction;
        let shard = guards.get_mut(engine.shard_of(&engine.key(name)))?;
        let last_layer = types::restored_layer(shard.store(), &op, when.now).ok()?;
        Some(Restored { last_layer, replaces: op.replace })
    }

    /// By how much the value of a RESTORE is larger than its payload.
    fn unpacked_bytes(&mut self, name: &[u8], payload: &[u8]) -> u64 {
        let Transaction { engine, guards, when, .. } = &mut *self.transaction;
        let bytes = match guards.get_mut(engine.shard_of(&engine.key(name))) {
            Some(shard) if self.measured.is_some() => {
                types::restored_bytes(shard.store(), payload, when.now)
            }
            _ => (payload.len() * RESTORED_FACTOR) as u64,
        };
        bytes.saturating_sub(payload.len() as u64)
    }

    /// The most that a combination of keys takes, given the `bytes` of each.
    fn combined(
        &mut self,
        how: Combine,
        names: &[&[u8]],
        bytes: fn(&mut Self, &[u8]) -> u64,
    ) -> u64 {
        let mut sizes = names.iter().map(|name| bytes(self, name));
        match how {
            Combine::Union => sizes.fold(0, u64::saturating_add),
            Combine::Inter => sizes.min().unwrap_or(0),
            Combine::Diff => sizes.next().unwrap_or(0),
        }
    }

    fn value_bytes_max(&self) -> u64 {
        self.transaction.guards.first().map_or(0, |shard| shard.store.value_bytes_max() as u64)
    }

    /// The most that a key takes after the commands so far.
    fn size(&mut self, name: &[u8]) -> u64 {
        self.known_size(name).saturating_add(self.added_bytes)
    }

    /// Like [`Forecaster::size`], without the bytes that may have gone to other keys.
    fn known_size(&mut self, name: &[u8]) -> u64 {
        let key = self.transaction.key(name);
        self.transaction.item_bytes(&key).saturating_add(self.pending_bytes(name))
    }

    fn pending_bytes(&self, name: &[u8]) -> u64 {
        self.pending.get(name).map_or(0, |pending| pending.added_bytes)
    }

    fn grow(&mut self, name: &'c [u8], bytes: u64) {
        if self.measured.is_none() {
            increase(&mut self.added_bytes, bytes);
        } else if bytes > 0 {
            let pending = self.pending.entry(name).or_default();
            increase(&mut pending.added_bytes, bytes);
            increase(&mut pending.unread_bytes, bytes);
        }
    }
}

/// Counts the bytes of a reply. One that fails for lack of memory counts as endless.
struct Counter {
    bytes: u64,
    values: u64,
    limit: ReplyLimit,
}

impl Counter {
    fn add(&mut self, len: usize) {
        self.values += 1;
        increase(&mut self.bytes, len as u64 + VALUE_OVERHEAD_BYTES);
    }
}

impl ReplyWriter for Counter {
    fn simple(&mut self, text: &str) {
        self.add(text.len());
    }
    fn error(&mut self, text: &str) {
        if text.starts_with("OOM ") {
            self.bytes = u64::MAX;
        }
    }
    fn integer(&mut self, _: i64) {
        self.add(NUMBER_BYTES);
    }
    fn bulk(&mut self, bytes: &[u8]) {
        self.add(bytes.len());
    }
    fn bulk_shared(&mut self, bytes: &Bytes) {
        // Nothing else holds a value that was built for this reply, as by DUMP.
        self.add(if self.limit.copies_values || bytes.is_unique() { bytes.len() } else { 0 });
    }
    fn null(&mut self) {
        self.add(0);
    }
    fn array(&mut self, _: usize) {
        self.add(0);
    }
    fn map(&mut self, _: usize) {
        self.add(0);
    }
    fn set(&mut self, _: usize) {
        self.add(0);
    }
    fn double(&mut self, _: f64) {
        self.add(NUMBER_BYTES);
    }
    fn boolean(&mut self, _: bool) {
        self.add(0);
    }
    fn verbatim(&mut self, text: &str) {
        self.add(text.len());
    }
    fn repeated_bytes_max(&self) -> usize {
        usize::try_from(self.limit.bytes).unwrap_or(usize::MAX)
    }
}
