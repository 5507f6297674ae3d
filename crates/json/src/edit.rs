//! Plans the changes of one command as replaced ranges of the text. All of them refer to the
//! document as it was, so a command that fails has changed nothing.

use crate::document::clamp;
use crate::limits::{DEPTH_MAX, OUTGROWN_PART, SPARE_BYTES, TEXT_BYTES_MAX, UNMEASURED_RANGES_MAX};
use crate::members::Members;
use crate::path::Selector;
use crate::{Arithmetic, Document, Error, Matches, Node, Number, Path, Text, Type, Value};
use std::ops::Range;

/// A range of a document, and that of its new text in [`Splices::bytes`].
#[derive(Clone, Debug)]
struct Splice {
    old: Range<u32>,
    new: Range<u32>,
}

fn widen(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}

/// Ranges of a document with their new text, in order and without overlaps.
#[derive(Clone, Debug, Default)]
pub struct Splices {
    ranges: Vec<Splice>,
    bytes: Vec<u8>,
    results: Vec<u8>,
}

impl Splices {
    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The ranges and their new text.
    pub fn iter(&self) -> impl Iterator<Item = (Range<usize>, &[u8])> + Clone {
        self.ranges.iter().map(|it| (widen(&it.old), &self.bytes[widen(&it.new)]))
    }

    /// Takes what was passed to [`Editor::report`].
    pub fn take_results(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.results)
    }

    /// The length that they give a document of this length.
    pub fn len_after(&self, before: usize) -> usize {
        self.ranges.iter().fold(before, |len, it| len + it.new.len() - it.old.len())
    }

    /// The new text of the document for which they were planned, with a few unused bytes behind it.
    ///
    /// # Errors
    /// When the budget has no work or memory for the copy.
    pub fn apply(&self, Document { text, budget, .. }: Document<'_>) -> Result<Vec<u8>, Error> {
        let capacity = self.len_after(text.len()) + SPARE_BYTES;
        budget.copy(text.len()).and_then(|()| budget.reserve(capacity))?;
        let (mut out, mut at) = (Vec::with_capacity(capacity), 0);
        for (old, new) in self.iter() {
            out.extend_from_slice(&text[at..old.start]);
            out.extend_from_slice(new);
            at = old.end;
        }
        out.extend_from_slice(&text[at..]);
        Ok(out)
    }
}

/// What an [`Editor`] records at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Recording {
    All,
    Changes,
    Results,
}

/// Collects changes of one kind. A value that is matched twice changes once, and a change within
/// text that another one replaces is dropped. The caller checks the types of the nodes.
#[derive(Debug)]
pub struct Editor<'a> {
    document: Document<'a>,
    /// Like a [`Text`], this is incomplete once `len` exceeds `kept_max`.
    ranges: Vec<Splice>,
    len: usize,
    kept_max: usize,
    bytes: Text,
    results: Text,
    recording: Recording,
    /// The end of the last range.
    last_end: Option<usize>,
    /// The length of all ranges, as long as they come in order and without overlaps.
    removed_bytes: Option<usize>,
}

impl<'a> Editor<'a> {
    /// Returns the changes that `edit` makes to a document, and its result. If there are many, they
    /// are only measured at first, and `edit` is called again.
    ///
    /// # Errors
    /// When `edit` fails, the document would grow beyond `bytes_max`, or there is no memory.
    pub fn plan<T>(
        document: Document<'a>,
        bytes_max: usize,
        mut edit: impl FnMut(&mut Editor<'a>) -> Result<T, Error>,
    ) -> Result<(Splices, T), Error> {
        let (budget, before) = (document.budget, document.text.len());
        let check_len =
            |len| if len > bytes_max.max(before) { Err(Error::TooLarge) } else { Ok(()) };
        let work_bytes = budget.work_bytes.get();
        let texts = [bytes_max.min(TEXT_BYTES_MAX), usize::MAX].map(Text::new);
        let mut editor = Editor::new(document, (Vec::new(), UNMEASURED_RANGES_MAX), texts);
        let mut result = edit(&mut editor)?;
        let Editor { len, bytes, results, removed_bytes, .. } = &editor;
        if *len > editor.kept_max || !bytes.is_complete() || !results.is_complete() {
            let after = removed_bytes.map(|removed| before - removed + bytes.len);
            after.map_or(Ok(()), check_len)?;
            // The caller copies the new text and the results, and a document that outgrows its
            // spare bytes.
            let copied = after.filter(|after| *after > before + before / OUTGROWN_PART);
            let texts = bytes.len + results.len;
            budget
                .reserve_before(len * size_of::<Splice>() + texts, texts + copied.unwrap_or(0))?;
            budget.work_bytes.set(work_bytes);
            let texts = [bytes, results].map(Text::with_space);
            editor = Editor::new(document, (Vec::with_capacity(*len), usize::MAX), texts);
            result = edit(&mut editor)?;
        }
        let Editor { mut ranges, bytes, results, removed_bytes, .. } = editor;
        if removed_bytes.is_none() {
            ranges.sort_unstable_by_key(|it| (it.old.start, it.new.start));
            ranges.dedup_by(|next, kept| next.old.start < kept.old.end);
        }
        let splices = Splices { ranges, bytes: bytes.bytes, results: results.bytes };
        check_len(splices.len_after(before)).map(|()| (splices, result))
    }

    fn new(
        document: Document<'a>,
        (ranges, kept_max): (Vec<Splice>, usize),
        [bytes, results]: [Text; 2],
    ) -> Editor<'a> {
        let (recording, last_end, removed_bytes) = (Recording::All, None, Some(0));
        Editor {
            document,
            ranges,
            len: 0,
            kept_max,
            bytes,
            results,
            recording,
            last_end,
            removed_bytes,
        }
    }

    /// Calls `edit` so that each value changes once, and each match reports its results in the
    /// order of the path.
    pub fn each(
        &mut self,
        matches: &Matches<'_>,
        mut edit: impl FnMut(&mut Editor<'a>, Node) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if !matches.is_ordered {
            self.recording = Recording::Results;
            matches.try_for_each(|node| edit(self, node))?;
            self.recording = Recording::Changes;
        }
        matches.each_distinct(|node| edit(self, node))?;
        self.recording = Recording::All;
        Ok(())
    }

    /// Adds to the results of the command, which outlive the document's old text.
    pub fn report(&mut self, part: &[u8]) -> Result<(), Error> {
        if self.recording == Recording::Changes { Ok(()) } else { self.results.put(part) }
    }

    fn splice(&mut self, old: Range<usize>, parts: &[&[u8]]) -> Result<(), Error> {
        if self.recording == Recording::Results {
            return Ok(());
        }
        let is_in_order = self.last_end.replace(old.end).is_none_or(|end| end <= old.start);
        self.removed_bytes = self.removed_bytes.filter(|_| is_in_order).map(|sum| sum + old.len());
        self.len += 1;
        if self.len <= self.kept_max {
            let at = self.bytes.len as u32;
            self.ranges.push(Splice { old: old.start as u32..old.end as u32, new: at..at });
        }
        parts.iter().try_for_each(|part| self.extend(part))
    }

    /// Adds to the new text of the last splice.
    fn extend(&mut self, part: &[u8]) -> Result<(), Error> {
        if self.recording != Recording::Results {
            self.bytes.put(part).map_err(|_| Error::TooLarge)?;
            self.ranges.last_mut().into_iter().for_each(|it| it.new.end = self.bytes.len as u32);
        }
        Ok(())
    }

    fn replace(&mut self, node: Node, text: &[u8]) -> Result<(), Error> {
        self.splice(node.start..node.end, &[text])
    }

    /// Replaces values.
    pub fn set(&mut self, matches: &Matches<'_>, value: &Value) -> Result<(), Error> {
        matches.each_outermost(|node| {
            check_depth(node.depth, value)?;
            self.replace(node, value.text())
        })
    }

    /// Adds the member that a path names, unless it exists or its object does not. Returns whether
    /// it was added.
    pub fn create(&mut self, path: &Path, value: &Value) -> Result<bool, Error> {
        let document = self.document;
        let Some((last, steps)) = path.steps.split_last() else { return Ok(false) };
        if !path.is_static() {
            return Err(Error::NotStatic);
        } else if document.find(&path.steps)?.is_some() {
            return Ok(false);
        }
        let Selector::Names(names) = &last.selector else { return Err(Error::NoElement) };
        let parent = document.find(steps)?;
        let Some(object) = parent.filter(|it| document.type_of(*it) == Type::Object) else {
            return Ok(false);
        };
        check_depth(object.depth + 1, value)?;
        let end = object.end - 1;
        let comma = comma(end > object.start + 1);
        self.splice(end..end, &[comma, &names[0], b":", value.text()]).map(|()| true)
    }

    /// Deletes elements and members, and returns how many of them were not within others.
    pub fn delete(&mut self, matches: &Matches<'_>) -> Result<usize, Error> {
        matches.each_outermost(|node| if node.depth > 0 { self.remove(node) } else { Ok(()) })?;
        Ok(self.len)
    }

    /// Removes a child and one comma. Siblings must be removed in order.
    fn remove(&mut self, Node { from, end, .. }: Node) -> Result<(), Error> {
        let text = self.document.text;
        let is_taken = self.last_end == Some(from);
        match text[..from].ends_with(b",") && !is_taken {
            true => self.splice(from - 1..end, &[]),
            false => self.splice(from..end + usize::from(text.get(end) == Some(&b',')), &[]),
        }
    }

    /// Applies a merge patch of RFC 7396 to values.
    pub fn merge(&mut self, matches: &Matches<'_>, value: &Value) -> Result<(), Error> {
        let patch = Document::new(value.text(), self.document.budget);
        matches.each_outermost(|node| {
            check_depth(node.depth, value)?;
            self.merge_into(node, patch, patch.root())
        })
    }

    fn merge_into(&mut self, node: Node, patch: Document<'_>, part: Node) -> Result<(), Error> {
        let document = self.document;
        document.budget.check()?;
        if (document.type_of(node), patch.type_of(part)) != (Type::Object, Type::Object) {
            return self.replace(node, b"").and_then(|()| self.extend_without_nulls(patch, part));
        }
        let mut new = Members::of(patch, part)?;
        let mut has_members = false;
        for member in document.children(node) {
            match new.take(document.quoted_name(member)) {
                Some(change) if patch.type_of(change) == Type::Null => {
                    self.remove(member)?;
                    continue;
                }
                Some(change) => self.merge_into(member, patch, change)?,
                None => {}
            }
            has_members = true;
        }
        let mut added = new.remaining().filter(|it| patch.type_of(*it) != Type::Null).peekable();
        if added.peek().is_some() {
            self.splice(node.end - 1..node.end - 1, &[comma(has_members)])?;
        }
        self.extend_by_members(patch, added)
    }

    fn extend_without_nulls(&mut self, patch: Document<'_>, part: Node) -> Result<(), Error> {
        patch.budget.check()?;
        if patch.type_of(part) != Type::Object {
            return self.extend(patch.text(part));
        }
        self.extend(b"{")?;
        let members = patch.children(part).filter(|it| patch.type_of(*it) != Type::Null);
        self.extend_by_members(patch, members)?;
        self.extend(b"}")
    }

    fn extend_by_members(
        &mut self,
        patch: Document<'_>,
        members: impl Iterator<Item = Node>,
    ) -> Result<(), Error> {
        for (index, member) in members.enumerate() {
            self.extend(comma(index > 0))?;
            self.extend(&patch.text[member.from..member.start])?;
            self.extend_without_nulls(patch, member)?;
        }
        Ok(())
    }

    /// Empties arrays and objects and sets numbers to 0. Returns how many values change.
    pub fn clear(&mut self, matches: &Matches<'_>) -> Result<usize, Error> {
        matches.each_outermost(|node| match self.document.type_of(node) {
            Type::Array | Type::Object if node.end - node.start > 2 => {
                self.splice(node.start + 1..node.end - 1, &[])
            }
            _ if self.document.number(node).is_some_and(|it| !it.is_zero()) => {
                self.replace(node, b"0")
            }
            _ => Ok(()),
        })?;
        Ok(self.len)
    }

    /// Negates a boolean, and returns its new value.
    pub fn toggle(&mut self, node: Node) -> Result<bool, Error> {
        let new = self.document.text(node) != b"true";
        self.replace(node, if new { b"true" } else { b"false" }).map(|()| new)
    }

    /// Calculates with a number, and returns its new value.
    pub fn calculate(&mut self, node: Node, how: Arithmetic, by: Number) -> Result<Number, Error> {
        let new = self.document.number(node).ok_or(Error::NotFinite)?.calculate(how, by)?;
        new.with_text(|text| self.replace(node, text)).map(|()| new)
    }

    /// Appends a string to another one, and returns the new length in bytes.
    pub fn append(&mut self, node: Node, string: &Value) -> Result<usize, Error> {
        let more = Document::within(string.text(), self.document.budget);
        let escaped = more.text.get(1..more.text.len() - 1).unwrap_or_default();
        self.splice(node.end - 1..node.end - 1, &[escaped])?;
        Ok(self.document.string_len(node) + more.string_len(more.root()))
    }

    /// Inserts values into an array before an index, or at its end. Returns the new length.
    pub fn insert(
        &mut self,
        array: Node,
        index: Option<i64>,
        values: &[Value],
    ) -> Result<usize, Error> {
        let mut elements = self.document.children(array);
        let len = elements.clone().count();
        if index.is_some_and(|index| index.unsigned_abs() > len as u64) {
            return Err(Error::OutOfBounds);
        }
        let next = index.and_then(|index| elements.nth(clamp(index, len)));
        let at = next.map_or(array.end - 1, |next| next.start);
        self.splice(at..at, &[])?;
        for (added, value) in values.iter().enumerate() {
            check_depth(array.depth + 1, value)?;
            let (before, after) = (next.is_none() && len + added > 0, next.is_some());
            [comma(before), value.text(), comma(after)]
                .iter()
                .try_for_each(|it| self.extend(it))?;
        }
        Ok(len + values.len())
    }

    /// Removes the element of an array that is nearest to an index, and returns it.
    pub fn pop(&mut self, array: Node, index: i64) -> Result<Option<Node>, Error> {
        let mut elements = self.document.children(array);
        let element = match index {
            -1 => elements.last(),
            ..0 => elements.nth(clamp(index, elements.clone().count())),
            0.. => elements.clone().nth(clamp(index, usize::MAX)).or_else(|| elements.last()),
        };
        element.map(|element| self.remove(element).map(|()| element)).transpose()
    }

    /// Keeps the elements of an array from `start` to `stop`, both included. Returns their number.
    pub fn trim(&mut self, array: Node, start: i64, stop: i64) -> Result<usize, Error> {
        let mut elements = self.document.children(array);
        let len = elements.clone().count();
        let (start, end) = (clamp(start, len), (clamp(stop, len) + 1).min(len));
        let (inside, first) = (array.start + 1..array.end - 1, elements.nth(start));
        let (from, to) = match first.filter(|_| start < end) {
            Some(first) => {
                let last = (end - start).checked_sub(2).and_then(|between| elements.nth(between));
                (first.start, last.unwrap_or(first).end)
            }
            None => (inside.end, inside.end),
        };
        for removed in [inside.start..from, to..inside.end] {
            if !removed.is_empty() {
                self.splice(removed, &[])?;
            }
        }
        Ok(end.saturating_sub(start))
    }
}

fn comma(is_needed: bool) -> &'static [u8] {
    if is_needed { b"," } else { b"" }
}

fn check_depth(around: usize, value: &Value) -> Result<(), Error> {
    if around + value.depth > DEPTH_MAX { Err(Error::TooDeep) } else { Ok(()) }
}
