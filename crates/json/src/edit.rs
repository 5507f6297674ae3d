//! Plans the changes of one command as replaced ranges of the text. All of them refer to the
//! document as it was, so a command that fails has changed nothing.

use crate::document::clamp;
use crate::limits::DEPTH_MAX;
use crate::path::Selector;
use crate::{Arithmetic, Document, Error, Node, Number, Path, Type, Value};
use std::collections::BTreeMap;
use std::ops::Range;

/// Ranges of a document with their new text, in order and without overlaps.
#[derive(Clone, Debug, Default)]
pub struct Splices {
    /// Each old range, and that of its new text in `bytes`.
    ranges: Vec<(Range<usize>, Range<usize>)>,
    bytes: Vec<u8>,
}

impl Splices {
    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The ranges and their new text.
    pub fn iter(&self) -> impl Iterator<Item = (Range<usize>, &[u8])> {
        self.ranges.iter().map(|(old, new)| (old.clone(), &self.bytes[new.clone()]))
    }

    /// The result for the text for which they were planned.
    pub fn apply(&self, text: &[u8]) -> Vec<u8> {
        let (mut out, mut at) = (Vec::with_capacity(text.len() + self.bytes.len()), 0);
        for (old, new) in self.iter() {
            out.extend_from_slice(&text[at..old.start]);
            out.extend_from_slice(new);
            at = old.end;
        }
        out.extend_from_slice(&text[at..]);
        out
    }
}

/// Collects changes of one kind. A value that is given twice changes once, and a change within
/// text that another one replaces is dropped. The caller checks the types of the nodes.
#[derive(Debug)]
pub struct Editor<'a> {
    document: Document<'a>,
    splices: Splices,
    bytes_max: usize,
}

impl<'a> Editor<'a> {
    /// Begins to change a document, which may grow to `bytes_max`.
    pub fn new(document: Document<'a>, bytes_max: usize) -> Editor<'a> {
        Editor { document, splices: Splices::default(), bytes_max }
    }

    /// Returns the changes.
    ///
    /// # Errors
    /// When the document would become too large.
    pub fn finish(self) -> Result<Splices, Error> {
        let Editor { document, mut splices, bytes_max } = self;
        splices.ranges.sort_by_key(|(old, _)| old.start);
        splices.ranges.dedup_by(|(next, _), (kept, _)| next == kept || next.start < kept.end);
        let before = document.text.len();
        let after = splices.iter().fold(before, |len, (old, new)| len + new.len() - old.len());
        if after > bytes_max.max(before) { Err(Error::TooLarge) } else { Ok(splices) }
    }

    fn splice(&mut self, old: Range<usize>, parts: &[&[u8]]) -> Result<(), Error> {
        let Splices { ranges, bytes } = &mut self.splices;
        ranges.push((old, bytes.len()..bytes.len()));
        parts.iter().try_for_each(|part| self.extend(part))
    }

    /// Adds to the new text of the last splice.
    fn extend(&mut self, part: &[u8]) -> Result<(), Error> {
        let Splices { ranges, bytes } = &mut self.splices;
        if bytes.len() + part.len() > self.bytes_max {
            return Err(Error::TooLarge);
        }
        bytes.extend_from_slice(part);
        ranges.last_mut().into_iter().for_each(|(_, new)| new.end = bytes.len());
        Ok(())
    }

    fn replace(&mut self, node: Node, text: &[u8]) -> Result<(), Error> {
        self.splice(node.start..node.end, &[text])
    }

    /// Replaces values.
    pub fn set(&mut self, nodes: &[Node], value: &Value) -> Result<(), Error> {
        outermost(nodes).into_iter().try_for_each(|node| {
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
        } else if !document.select(path)?.is_empty() {
            return Ok(false);
        }
        let Selector::Names(names) = &last.selector else { return Err(Error::NoElement) };
        let parent = document.follow(document.root(), steps)?.pop();
        let Some(object) = parent.filter(|it| document.type_of(*it) == Type::Object) else {
            return Ok(false);
        };
        check_depth(object.depth + 1, value)?;
        let end = object.end - 1;
        let comma = comma(end > object.start + 1);
        self.splice(end..end, &[comma, &names[0], b":", value.text()]).map(|()| true)
    }

    /// Deletes elements and members, and returns how many of them were not within others.
    pub fn delete(&mut self, nodes: &[Node]) -> Result<usize, Error> {
        let mut nodes = outermost(nodes);
        nodes.retain(|node| node.depth > 0);
        nodes.iter().try_for_each(|node| self.remove(*node)).map(|()| nodes.len())
    }

    /// Removes a child and one comma. Siblings must be removed in order.
    fn remove(&mut self, Node { from, end, .. }: Node) -> Result<(), Error> {
        let text = self.document.text;
        let is_taken = self.splices.ranges.last().is_some_and(|(old, _)| old.end == from);
        match text[..from].ends_with(b",") && !is_taken {
            true => self.splice(from - 1..end, &[]),
            false => self.splice(from..end + usize::from(text.get(end) == Some(&b',')), &[]),
        }
    }

    /// Applies a merge patch of RFC 7396 to values.
    pub fn merge(&mut self, nodes: &[Node], value: &Value) -> Result<(), Error> {
        let patch = Document::new(value.text(), self.document.budget);
        outermost(nodes).into_iter().try_for_each(|node| {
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
        let mut new: BTreeMap<_, _> =
            patch.children(part).map(|member| (patch.quoted_name(member), member)).collect();
        let mut has_members = false;
        for member in document.children(node) {
            match new.remove(document.quoted_name(member)) {
                Some(change) if patch.type_of(change) == Type::Null => {
                    self.remove(member)?;
                    continue;
                }
                Some(change) => self.merge_into(member, patch, change)?,
                None => {}
            }
            has_members = true;
        }
        let mut added: Vec<Node> = new.into_values().collect();
        added.retain(|member| patch.type_of(*member) != Type::Null);
        added.sort_unstable();
        if !added.is_empty() {
            self.splice(node.end - 1..node.end - 1, &[comma(has_members)])?;
        }
        self.extend_by_members(patch, added.into_iter())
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
    pub fn clear(&mut self, nodes: &[Node]) -> Result<usize, Error> {
        for node in outermost(nodes) {
            match self.document.type_of(node) {
                Type::Array | Type::Object if node.end - node.start > 2 => {
                    self.splice(node.start + 1..node.end - 1, &[])?;
                }
                _ if self.document.number(node).is_some_and(|it| !it.is_zero()) => {
                    self.replace(node, b"0")?;
                }
                _ => {}
            }
        }
        Ok(self.splices.ranges.len())
    }

    /// Negates a boolean, and returns its new value.
    pub fn toggle(&mut self, node: Node) -> Result<bool, Error> {
        let new = self.document.text(node) != b"true";
        self.replace(node, if new { b"true" } else { b"false" }).map(|()| new)
    }

    /// Calculates with a number, and returns its new value.
    pub fn calculate(&mut self, node: Node, how: Arithmetic, by: Number) -> Result<Number, Error> {
        let new = self.document.number(node).ok_or(Error::NotFinite)?.calculate(how, by)?;
        let mut text = Vec::new();
        new.write(&mut text);
        self.replace(node, &text).map(|()| new)
    }

    /// Appends a string to another one, and returns the new length in bytes.
    pub fn append(&mut self, node: Node, string: &Value) -> Result<usize, Error> {
        let more = Document { text: string.text(), ..self.document };
        let escaped = more.text.get(1..more.text.len() - 1).unwrap_or_default();
        self.splice(node.end - 1..node.end - 1, &[escaped])?;
        Ok(self.document.string(node).len() + more.string(more.root()).len())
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
            0.. => elements.take(clamp(index, usize::MAX).saturating_add(1)).last(),
        };
        element.map(|element| self.remove(element).map(|()| element)).transpose()
    }

    /// Keeps the elements of an array from `start` to `stop`, both included. Returns their number.
    pub fn trim(&mut self, array: Node, start: i64, stop: i64) -> Result<usize, Error> {
        let elements = self.document.children(array);
        let len = elements.clone().count();
        let (start, end) = (clamp(start, len), (clamp(stop, len) + 1).min(len));
        let mut kept = elements.take(end).skip(start);
        let (inside, first) = (array.start + 1..array.end - 1, kept.next());
        let (from, to) = match first {
            Some(first) => (first.start, kept.last().unwrap_or(first).end),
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

/// The nodes that are not within others, each once and in the order of the text.
fn outermost(nodes: &[Node]) -> Vec<Node> {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    nodes.dedup_by(|next, kept| next.from < kept.end);
    nodes
}
