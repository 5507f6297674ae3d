//! Writes whose result is mostly stored already, and which the log therefore records as short
//! effects. Also repeats those effects.

use super::item::Draft;
use super::{Full, ItemValue, Key, Operation, Origin, Store};
use crate::engine::Change;
use crate::engine::execute::Held;
use crate::engine::journal::Scope;
use crate::limits::SHORT_EFFECT_SAVING_BYTES_MIN;
use crabcache_protocol::command::effect::{Effect, FieldNames, Splices};
use crabcache_protocol::command::{Metadata, Time, Value};
use values::{Edit, Edits, Field, Kind, decode, field};

impl Store {
    /// Whether a short effect could stand for a change of this size.
    #[inline]
    pub(in crate::engine) fn may_shorten(&self, bytes: usize) -> bool {
        bytes >= SHORT_EFFECT_SAVING_BYTES_MIN && self.is_recording()
    }

    /// Like [`Store::set_with`], for the string and deadline of another key of the same group.
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn set_from(
        &mut self,
        Origin { key: from, is_move }: Origin<'_>,
        key: &Key<'_>,
        value: Value<'_>,
        (deadline, edited, metadata): (Option<Time>, bool, Metadata),
        now: Time,
    ) -> Result<(), Full> {
        let (bytes, metadata) = (value.bytes(), metadata.stored());
        self.has_metadata |= metadata.is_some_and(|it| *it != Metadata::STATE);
        let shared = if bytes.len() > self.inline_max() {
            let id = self.write_big(key, value, deadline, metadata, now)?;
            Some(self.bigs.get(id).clone())
        } else {
            let (value, kind, big) = (bytes, None, false);
            let draft = Draft { key: key.bytes, value, kind, big, edited, deadline, metadata };
            self.write(key, &draft, now)?;
            None
        };
        let position = key.position();
        let scope = shared.as_ref().map_or(Scope::Item(position), |it| Scope::Shared(position, it));
        let plain = Effect::of_string(key.bytes, bytes, deadline, metadata);
        let short = Effect::CopyString { key: key.bytes, from: from.bytes, is_move };
        // Making room may have evicted the other key.
        let is_known = self.find(&from).is_some() && !self.may_lack_elsewhere(key, deadline);
        self.log_string(key, is_known.then_some(&short), &plain, scope);
        self.sample(key, Operation::Write, now);
        Ok(())
    }

    /// Like [`Store::set_as`], for an edited string that differs little from the key's present one.
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn set_similar(
        &mut self,
        key: &Key<'_>,
        value: &[u8],
        now: Time,
    ) -> Result<(), Full> {
        let item = self.peek(key, now);
        let (deadline, mut buffer) = (item.and_then(|item| item.deadline), Vec::new());
        let may_refer = self.may_shorten(value.len())
            && value.len() <= self.inline_max()
            && !self.may_lack_elsewhere(key, deadline);
        let Some(old) = item.and_then(|item| item.value.string()).filter(|_| may_refer) else {
            return self.set_as(key, Value::Slice(value), deadline, true, now);
        };
        let splices = Splices::between(&old, value, &mut buffer);
        let (kind, big, edited, metadata) = (None, false, true, None);
        let draft = Draft { key: key.bytes, value, kind, big, edited, deadline, metadata };
        // The record relies on the old string, so that must not be evicted.
        self.editing(|store| store.write(key, &draft, now))?;
        let short = Effect::Splice { key: key.bytes, splices };
        let plain = Effect::Set { key: key.bytes, value, deadline };
        self.log_string(key, Some(&short), &plain, Scope::Item(key.position()));
        self.sample(key, Operation::Write, now);
        Ok(())
    }

    fn log_string(
        &mut self,
        key: &Key<'_>,
        short: Option<&Effect<'_>>,
        plain: &Effect<'_>,
        scope: Scope<'_>,
    ) {
        self.tell(key.bytes, Change::Value);
        let local = self.local(key.group());
        match (&mut self.journal, short) {
            (Some(journal), Some(short)) => journal.record_shorter(local, short, plain, scope),
            (Some(journal), None) => journal.record(local, plain, scope),
            (None, _) => {}
        }
    }

    /// Calls `change`, which applies `edits` to a hash. They must give the same deadline to
    /// existing fields without changing their values, or only remove fields.
    pub(in crate::engine) fn keeping_field_values<T>(
        &mut self,
        edits: &Edits,
        change: impl FnOnce(&mut Store) -> T,
    ) -> T {
        self.keeps_field_values = self.may_shorten(edits.bytes().len());
        let done = change(self);
        self.keeps_field_values = false;
        done
    }

    /// Reports the edits of [`Store::keeping_field_values`] to the log.
    pub(super) fn log_field_deadline(&mut self, key: &Key<'_>, edits: &[u8]) {
        let (local, scope) = (self.local(key.group()), Scope::Item(key.position()));
        let Some(journal) = &mut self.journal else { return };
        let plain = Effect::Change { kind: Kind::Hash, key: key.bytes, edits };
        let (mut rest, mut buffer) = (edits, Vec::new());
        let fields = std::iter::from_fn(|| match decode(Kind::Hash, &mut rest) {
            Ok(Some(Edit::Put(element))) => Some(field(element)),
            _ => None,
        });
        let mut fields = fields.peekable();
        let Some(deadline) = fields.peek().map(|first| first.deadline.map(Time)) else {
            return journal.record(local, &plain, scope);
        };
        let names = FieldNames::new(fields.map(|field| field.name), &mut buffer);
        let short = Effect::FieldDeadline { key: key.bytes, names, deadline };
        journal.record_shorter(local, &short, &plain, scope);
    }

    /// Applies [`Effect::CopyString`].
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn repeat_copy_string(
        &mut self,
        key: &Key<'_>,
        from: &[u8],
        is_move: bool,
        now: Time,
    ) -> Result<(), Full> {
        let from = self.key(from);
        let Some((value, deadline)) = self.stored_string(&from, now) else {
            self.remove(key, now);
            return Ok(());
        };
        let (value, marks) = (Held::of(value), (deadline, self.is_edited(&from)));
        let metadata = self.find_metadata(&from).after_move();
        let set = |store: &mut Store| store.set_with(key, value.value(), marks, &metadata, now);
        if !is_move {
            return set(self);
        }
        self.moving_in(set)?;
        self.remove_moved(&from, now);
        Ok(())
    }

    /// Applies [`Effect::Splice`].
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn repeat_splice(
        &mut self,
        key: &Key<'_>,
        splices: Splices<'_>,
        now: Time,
    ) -> Result<(), Full> {
        let Some((old, deadline)) = self.stored_string(key, now) else { return Ok(()) };
        let Some(new) = splices.apply(&old.bytes()) else { return Ok(()) };
        self.set_as(key, Value::Slice(&new), deadline, true, now)
    }

    /// Applies [`Effect::FieldDeadline`], also to fields that have expired by this node's clock.
    ///
    /// # Errors
    /// [`Full`] when there is no room.
    pub(in crate::engine) fn repeat_field_deadline(
        &mut self,
        key: &Key<'_>,
        names: FieldNames<'_>,
        deadline: Option<Time>,
        now: Time,
    ) -> Result<(), Full> {
        let Some((_, word)) = self.find_live(key, now) else { return Ok(()) };
        let view = self.view(word.offset()).value.elements();
        let Some(hash) = view.filter(|view| view.kind() == Kind::Hash) else { return Ok(()) };
        let (deadline, mut edits) = (deadline.map(|time| time.0), Edits::new());
        for old in names.iter().filter_map(|name| hash.field(name)) {
            edits.field(&Field { deadline, ..old });
        }
        self.change(key, Kind::Hash, &edits, now)
    }

    /// The string and deadline that a replayed record finds.
    fn stored_string(&mut self, key: &Key<'_>, now: Time) -> Option<(ItemValue<'_>, Option<Time>)> {
        let (_, word) = self.find_live(key, now)?;
        let item = self.view(word.offset());
        item.value.is_string().then_some((item.value, item.deadline))
    }
}
