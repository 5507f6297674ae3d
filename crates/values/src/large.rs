//! A large collection: its elements in one or two sequences.

mod bulk;
mod deadlines;

use crate::buffer::Buffer;
use crate::compaction::{Compactor, Cursor};
use crate::edits::{Edit, Edits, Hint};
use crate::element::{self, field};
use crate::run::{Packed, fits_packed};
use crate::sequence::{Names, Order, Sequence, block_bytes};
use crate::stream::Stream;
use crate::{Kind, Outline, View};
use deadlines::Deadlines;
use std::ops::ControlFlow::{self, Continue};
use std::sync::Arc;

/// A collection that has outgrown the packed form. A clone shares its memory, and a change copies
/// only the part that it changes.
#[derive(Clone, Debug)]
pub struct Large {
    kind: Kind,
    form: Form,
    /// Those of the fields of a hash.
    deadlines: Deadlines,
}

/// How the elements are stored.
#[derive(Clone, Debug)]
enum Form {
    /// Lists, sets and hashes.
    Plain(Sequence),
    /// Sorted sets: the same elements in order and by the hash of the member.
    Sorted {
        /// By score and member.
        ordered: Sequence,
        /// By the member's hash.
        named: Sequence,
    },
    /// Streams.
    Stream(Stream),
    /// JSON documents and Bloom filters.
    Buffer(Buffer),
}

impl Large {
    /// A collection with the elements of a packed one. `seed` decides the order of sets and hashes.
    pub fn new(packed: Packed, kind: Kind, seed: u64) -> Large {
        let named = |kind| Sequence::new(Order::Hash(Names::new(kind, seed)));
        let form = match kind {
            Kind::List => Form::Plain(Sequence::new(Order::Place)),
            Kind::Set | Kind::Hash => Form::Plain(named(kind)),
            Kind::Sorted => {
                Form::Sorted { ordered: Sequence::new(Order::Bytes), named: named(kind) }
            }
            Kind::Stream => Form::Stream(Stream::new()),
            Kind::Json | Kind::Bloom => return Large::of_buffer(kind, packed.into_buffer()),
        };
        let mut large = Large { kind, form, deadlines: Deadlines::default() };
        large.put_all(&packed.view().iter().collect::<Vec<_>>());
        large
    }

    pub(crate) fn of_buffer(kind: Kind, buffer: Buffer) -> Large {
        Large { kind, form: Form::Buffer(buffer), deadlines: Deadlines::default() }
    }

    /// Its type.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Reads it.
    pub fn view(&self) -> View<'_> {
        View::large(self)
    }

    /// The stream, if it is one.
    pub fn as_stream(&self) -> Option<&Stream> {
        match &self.form {
            Form::Stream(stream) => Some(stream),
            Form::Plain(_) | Form::Sorted { .. } | Form::Buffer(_) => None,
        }
    }

    /// The bytes of a document or filter, as its only element.
    pub(crate) fn document(&self) -> Option<View<'_>> {
        self.buffer().map(|buffer| buffer.view(self.kind))
    }

    fn buffer(&self) -> Option<&Buffer> {
        if let Form::Buffer(buffer) = &self.form { Some(buffer) } else { None }
    }

    /// The marks of a document that is long enough to have any.
    pub fn outline(&self) -> Option<&Outline> {
        self.buffer().filter(|buffer| Outline::bytes(buffer.0.len()) > 0).map(|buffer| &buffer.1)
    }

    /// The packed run of a document or filter.
    pub fn run(&self) -> Option<&[u8]> {
        self.buffer().map(|buffer| &buffer.0[..])
    }

    /// The size of the new buffer that a document or filter needs for some checked edits. It is 0
    /// if they are applied in place.
    pub fn copy_bytes(&self, edits: &[u8]) -> usize {
        self.buffer().map_or(0, |buffer| buffer.copy_bytes(self.kind, edits))
    }

    /// The size of the buffer to which [`Large::trim`] moves a document that has shrunk.
    #[inline]
    pub fn trimmed_bytes(&self) -> Option<usize> {
        self.buffer()?.trimmed_bytes()
    }

    /// Frees the memory that a document no longer needs. Edits never do, since that takes a copy.
    pub fn trim(&mut self) {
        if let Form::Buffer(buffer) = &mut self.form {
            buffer.trim();
        }
    }

    /// The elements by the hashes of their names; none of lists and streams.
    pub(crate) fn named(&self) -> Option<&Sequence> {
        match &self.form {
            Form::Plain(elements) if self.kind != Kind::List => Some(elements),
            Form::Sorted { named, .. } => Some(named),
            Form::Plain(_) | Form::Stream(_) | Form::Buffer(_) => None,
        }
    }

    /// Passes to `fetch` the addresses that searches for these fields or members will read.
    pub fn prefetch(&self, names: &[&[u8]], fetch: impl Fn(*const u8) + Copy) {
        if let Some(named) = self.named() {
            named.prefetch(names, fetch);
        }
    }

    /// The deadlines of a hash's fields; none of others.
    pub(crate) fn deadlines(&self) -> &Deadlines {
        &self.deadlines
    }

    /// The elements in order; none of a stream or document.
    pub(crate) fn elements(&self) -> Option<&Sequence> {
        match &self.form {
            Form::Plain(elements) | Form::Sorted { ordered: elements, .. } => Some(elements),
            Form::Stream(_) | Form::Buffer(_) => None,
        }
    }

    /// Memory that it uses, with what the allocator adds. What clones share counts for each.
    #[inline]
    pub fn bytes(&self) -> usize {
        size_of::<Large>()
            + self.deadlines.bytes()
            + match &self.form {
                Form::Plain(elements) => elements.bytes(),
                Form::Sorted { ordered, named } => ordered.bytes() + named.bytes(),
                Form::Stream(stream) => stream.bytes(),
                Form::Buffer(Buffer(run, _)) => {
                    let marks = if self.kind == Kind::Json { Outline::bytes(run.len()) } else { 0 };
                    2 * size_of::<Vec<u8>>() + block_bytes(run.capacity()) + marks
                }
            }
    }

    /// Memory of its elements, without the index of a sorted set or of deadlines.
    pub fn element_bytes(&self) -> usize {
        self.elements().map_or_else(|| self.bytes(), Sequence::bytes)
    }

    /// Whether there are no elements. A stream without entries is not empty.
    pub fn is_empty(&self) -> bool {
        self.elements().is_some_and(|elements| elements.len() == 0)
    }

    /// Applies one change.
    pub fn apply(&mut self, edit: &Edit<'_>) {
        self.apply_with(edit, Hint::default());
    }

    /// Applies one change, without a search if the hint has the position of its element.
    pub fn apply_with(&mut self, edit: &Edit<'_>, hint: Hint) {
        match (&mut self.form, *edit) {
            (Form::Buffer(buffer), Edit::Text(replacements)) => buffer.apply(replacements),
            (Form::Plain(list), Edit::Put(element)) if self.kind == Kind::List => {
                list.push(element)
            }
            (_, Edit::Put(new)) => self.replace(element::name(self.kind, new), Some(new), hint),
            (_, Edit::Drop(name)) => self.replace(name, None, hint),
            (Form::Plain(list), Edit::Splice { at, remove, elements }) => {
                if self.kind == Kind::List {
                    list.splice(place(at), place(remove), elements);
                }
            }
            (Form::Sorted { ordered, named }, Edit::Splice { at, remove, .. }) => {
                bulk::cut_sorted(ordered, named, place(at), place(remove));
            }
            (Form::Stream(stream), Edit::Stream(change)) => stream.apply(change),
            (Form::Stream(_) | Form::Buffer(_), _) | (_, Edit::Stream(_) | Edit::Text(_)) => {}
        }
    }

    /// Adds, replaces or removes the element with this name.
    fn replace(&mut self, name: &[u8], new: Option<&[u8]>, hint: Hint) {
        let (named, ordered) = match &mut self.form {
            Form::Plain(named) => (named, None),
            Form::Sorted { ordered, named } => (named, Some(ordered)),
            Form::Stream(_) | Form::Buffer(_) => return,
        };
        let hint = hint.leaf();
        debug_assert!(hint.is_none() || hint == named.search(name).1, "an outdated hint");
        let at = hint.or_else(|| named.search(name).1);
        let old = || named.element_at(at?);
        if let Some(ordered) = ordered {
            let old = old();
            if old == new {
                return;
            }
            old.into_iter().for_each(|old| ordered.remove_sorted(old));
            new.into_iter().for_each(|new| ordered.insert_sorted(new));
        } else if self.kind == Kind::Hash {
            let new = new.and_then(|new| field(new).deadline);
            if !self.deadlines.is_empty() || new.is_some() {
                self.deadlines.change(named, name, old().and_then(|old| field(old).deadline), new);
            }
        }
        match new {
            Some(new) => named.put_at(at, new),
            None => named.remove_at(at),
        }
    }

    /// The packed form, if it is small enough again. It must have room to grow to twice its size,
    /// so that a collection near the limit does not change its form all the time.
    #[inline]
    pub fn shrunk(&self) -> Option<Packed> {
        let Some(elements) = self.elements() else {
            let text = self.document().filter(|_| self.kind == Kind::Json)?.get(0)?;
            let is_small = fits_packed(self.kind, 1, 2 * text.len());
            return is_small.then(|| Packed::of_elements(self.kind, std::iter::once(text)));
        };
        let fits = |bytes: usize| fits_packed(self.kind, 2 * elements.len(), 2 * bytes);
        let mut bytes = 0;
        let is_small = fits(0)
            && elements.leaves_from(0).0.all(|leaf| {
                bytes += leaf.bytes();
                fits(bytes)
            });
        is_small.then(|| Packed::of_elements(self.kind, self.view().iter()))
    }

    /// Writes changes that make a part of this collection, from `cursor` on: about `bytes` of them,
    /// in order. An empty collection with all parts applied equals this one. Returns where the next
    /// part begins, if there is one. The first part begins at 0; other cursors belong to this clone
    /// alone. A document has no parts; see [`View::write_run`].
    pub fn export(&self, cursor: u64, bytes: usize, edits: &mut Edits) -> Option<u64> {
        if let Some(stream) = self.as_stream() {
            return stream.export(cursor, bytes, edits);
        }
        let elements = self.elements()?;
        let begin = edits.bytes().len();
        let mut at = place(cursor);
        let (leaves, mut skipped) = elements.leaves_from(at);
        for leaf in leaves {
            for (_, element) in elements.by_mark(leaf).into_iter().skip(skipped) {
                if edits.bytes().len() - begin >= bytes.max(1) {
                    return Some(at as u64);
                }
                edits.add(element);
                at += 1;
            }
            skipped = 0;
        }
        None
    }

    /// Passes its allocations to the compactor, from the cursor on. If the step ends first, it
    /// breaks with the cursor for the next one. Its elements and its size do not change.
    pub fn compact(&mut self, from: Cursor, compactor: &mut Compactor) -> ControlFlow<Cursor> {
        let deadlines = self.deadlines.sequence_mut();
        if from == Cursor::default() {
            compactor.visit_box(deadlines);
        }
        let sequences = match &mut self.form {
            Form::Plain(elements) => [Some(elements), deadlines.as_deref_mut()],
            Form::Sorted { ordered, named } => [Some(ordered), Some(named)],
            Form::Stream(stream) => return stream.compact(from, compactor),
            Form::Buffer(Buffer(run, outline)) => {
                // Its memory may be all that keeps a page.
                *outline = Outline::default();
                Arc::get_mut(run).into_iter().for_each(|run| compactor.visit_vec(run));
                return Continue(());
            }
        };
        for (tree, sequence) in sequences.into_iter().flatten().enumerate().skip(from.tree) {
            let at = if tree == from.tree { from.at } else { 0 };
            sequence.compact(at, compactor).map_break(|at| Cursor { tree, at })?;
        }
        Continue(())
    }

    /// Frees about `parts` parts of its memory, and returns whether there is more. What other
    /// clones share is not freed. The collection is only good for this and for being dropped then.
    pub fn free_some(&mut self, mut parts: usize) -> bool {
        match &mut self.form {
            Form::Plain(elements) => {
                elements.free_some(&mut parts) || self.deadlines.free_some(&mut parts)
            }
            Form::Sorted { ordered, named } => {
                ordered.free_some(&mut parts) || named.free_some(&mut parts)
            }
            Form::Stream(stream) => stream.free_some(parts),
            Form::Buffer(_) => false,
        }
    }
}

fn place(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
