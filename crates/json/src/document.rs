//! Reads normalised text: finds where values end, and visits the contents of arrays and objects.

use crate::limits::{DEPTH_MAX, UNMARKED_ELEMENTS};
use crate::members::Members;
use crate::seek::Marked;
use crate::{Budget, Error, Number};
use std::borrow::Cow;
use std::cmp::Ordering;
use values::{Large, Outline, View};

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// `null`.
    Null,
    /// `true` or `false`.
    Boolean,
    /// A number without a fraction or an exponent.
    Integer,
    /// Any other number.
    Number,
    /// A string.
    String,
    /// An array.
    Array,
    /// An object.
    Object,
}

impl Type {
    /// The name that JSON.TYPE returns.
    pub fn name(self) -> &'static str {
        match self {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Integer => "integer",
            Type::Number => "number",
            Type::String => "string",
            Type::Array => "array",
            Type::Object => "object",
        }
    }
}

/// The position of a value in its document. Nodes sort in the order of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node {
    /// Where its name begins if it is a member of an object, and otherwise `start`.
    pub(crate) from: usize,
    pub(crate) start: usize,
    pub(crate) end: usize,
    /// The number of arrays and objects around it.
    pub(crate) depth: usize,
}

/// Normalised text that is being read.
#[derive(Clone, Copy, Debug)]
pub struct Document<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) budget: &'a Budget,
    outline: Option<&'a Outline>,
}

impl<'a> Document<'a> {
    /// Begins to read the text, and increases the budget in proportion to it.
    pub fn new(text: &'a [u8], budget: &'a Budget) -> Document<'a> {
        budget.grant(text.len());
        Document::within(text, budget)
    }

    /// Begins to read text for which the budget was already increased.
    pub fn within(text: &'a [u8], budget: &'a Budget) -> Document<'a> {
        Document { text, budget, outline: None }
    }

    /// Like [`Document::new`], for a stored value. Returns `None` if that is empty.
    pub fn stored(view: View<'a>, budget: &'a Budget) -> Option<Document<'a>> {
        view.get(0).map(|text| Document::new(text, budget).with_outline_of(view))
    }

    /// Lets it use the outline of the stored value whose text it reads.
    pub fn with_outline_of(self, view: View<'a>) -> Document<'a> {
        Document { outline: view.as_large().and_then(Large::outline), ..self }
    }

    /// The whole document.
    pub fn root(self) -> Node {
        Node { from: 0, start: 0, end: self.text.len(), depth: 0 }
    }

    /// The text of a value.
    pub fn text(self, node: Node) -> &'a [u8] {
        &self.text[node.start..node.end]
    }

    /// The type of a value.
    pub fn type_of(self, node: Node) -> Type {
        match self.text(node) {
            [b'{', .., _] => Type::Object,
            [b'[', .., _] => Type::Array,
            [b'"', .., _] => Type::String,
            [b't' | b'f', ..] => Type::Boolean,
            text @ [b'-' | b'0'..=b'9', ..] => match text.iter().any(|it| b".e".contains(it)) {
                true => Type::Number,
                false => Type::Integer,
            },
            _ => Type::Null,
        }
    }

    /// The value of a number.
    pub fn number(self, node: Node) -> Option<Number> {
        Number::of(self.text(node))
    }

    /// The contents of a string, as UTF-8.
    pub fn string(self, node: Node) -> Cow<'a, [u8]> {
        unescape(self.text(node))
    }

    /// The length of [`Document::string`], which needs no copy.
    pub fn string_len(self, node: Node) -> usize {
        let quoted = self.text(node);
        plain(quoted).map_or_else(|| unescaped(quoted).count(), <[u8]>::len)
    }

    /// Compares the contents of a string with those of one in another document.
    pub(crate) fn compare_strings(self, node: Node, other: Document<'_>, peer: Node) -> Ordering {
        let (a, b) = (self.text(node), other.text(peer));
        self.budget.spend(2 * a.len().min(b.len()));
        unescaped(a).cmp(unescaped(b))
    }

    /// The name of a member, as UTF-8.
    pub fn name(self, node: Node) -> Cow<'a, [u8]> {
        unescape(self.quoted_name(node))
    }

    /// The name of a member as it is stored, with its quotes. It is empty for other values.
    pub fn quoted_name(self, node: Node) -> &'a [u8] {
        self.text[node.from..node.start].strip_suffix(b":").unwrap_or_default()
    }

    /// The elements of an array or the members of an object. Other values have none.
    pub fn children(self, node: Node) -> Children<'a> {
        let first = self.text(node).first().filter(|_| node.depth < DEPTH_MAX);
        let end = if matches!(first, Some(b'[' | b'{')) { node.end - 1 } else { 0 };
        Children {
            document: self,
            start: node.start,
            end,
            at: node.start + 1,
            index: 0,
            has_names: first == Some(&b'{'),
            depth: node.depth + 1,
        }
    }

    /// Whether a value equals one of another document, apart from the order of members.
    pub(crate) fn equals(self, node: Node, other: Document<'_>, peer: Node) -> bool {
        let (a, b) = (self.text(node), other.text(peer));
        // Reordering keeps the length.
        if a.len() != b.len() || a.first() != b.first() || self.budget.check().is_err() {
            return false;
        }
        self.budget.spend(a.len());
        if a == b {
            return true;
        }
        if self.type_of(node) == Type::Array {
            let mut theirs = other.children(peer);
            let is_same = |a| theirs.next().is_some_and(|b| self.equals(a, other, b));
            return self.children(node).all(is_same) && theirs.next().is_none();
        }
        if self.type_of(node) != Type::Object {
            return false;
        }
        // A lack of memory exhausts the budget, which the callers check.
        let Ok(mut ours) = Members::of(self, node) else { return false };
        // If all their members match, ours have no space left for others.
        other.children(peer).all(|theirs| {
            ours.take(other.quoted_name(theirs)).is_some_and(|it| self.equals(it, other, theirs))
        })
    }

    /// The index of the first element from `start` on, and before `stop`, that equals a value.
    /// Negative bounds count from the end, and a `stop` of 0 is the end.
    ///
    /// # Errors
    /// When the budget is exhausted.
    pub fn index_of(
        self,
        array: Node,
        value: Document<'_>,
        (start, stop): (i64, i64),
    ) -> Result<Option<usize>, Error> {
        let len = if (start, stop) == (0, 0) { usize::MAX } else { self.children(array).count() };
        let start = clamp(start, len).min(len.saturating_sub(1));
        let stop = if stop == 0 { len } else { clamp(stop, len) };
        let mut candidates = self.children(array).enumerate().take(stop).skip(start);
        let found = candidates.find(|(_, element)| self.equals(*element, value, value.root()));
        self.budget.check().map(|()| found.map(|(index, _)| index))
    }
}

/// The place from 0 to `len` that is nearest to an index. A negative index counts from the end.
pub(crate) fn clamp(index: i64, len: usize) -> usize {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { len.saturating_sub(distance) } else { distance.min(len) }
}

/// The elements or members of a value, in order.
#[derive(Clone, Debug)]
pub struct Children<'a> {
    document: Document<'a>,
    /// The offsets of the brackets.
    start: usize,
    end: usize,
    /// The offset and the index of the next child.
    at: usize,
    index: usize,
    has_names: bool,
    depth: usize,
}

impl<'a> Children<'a> {
    #[inline]
    fn marked(&self) -> Option<Marked<'a>> {
        self.document.outline.map(|outline| Marked { text: self.document.text, outline })
    }

    /// Advances to the element of a large array with this index, or else to its last one.
    fn approach(&mut self, goal: usize) {
        let (bytes, depth) = (self.end.saturating_sub(self.at), self.depth - 1);
        let is_far = goal - self.index > UNMARKED_ELEMENTS && !self.has_names;
        if let Some(marked) = self.marked().filter(|it| is_far && it.is_far(bytes, depth)) {
            let found = marked.seek((self.start, depth), (self.index, self.at), goal);
            // The cost must not depend on the marks, or a path would be refused only sometimes.
            self.document.budget.spend(found.from.saturating_sub(self.at));
            (self.at, self.index) = (found.from, found.index);
        }
    }
}

impl Iterator for Children<'_> {
    type Item = Node;

    fn next(&mut self) -> Option<Node> {
        let (text, from) = (&self.document.text[..self.end], self.at);
        if from >= text.len() {
            return None;
        }
        let start = if self.has_names { text.len().min(string_end(text, from) + 1) } else { from };
        let end = match (self.marked(), text.get(start)) {
            (Some(it), Some(b'[' | b'{')) => it.container_end(start, self.depth).min(self.end),
            _ => value_end(text, start),
        };
        self.document.budget.spend(end - from);
        (self.at, self.index) = (end + 1, self.index + 1);
        Some(Node { from, start, end, depth: self.depth })
    }

    fn nth(&mut self, skipped: usize) -> Option<Node> {
        let goal = self.index.saturating_add(skipped);
        self.approach(goal);
        while self.index < goal {
            self.next()?;
        }
        self.next()
    }

    fn count(mut self) -> usize {
        let first = self.index;
        self.nth(usize::MAX);
        self.index - first
    }

    fn last(mut self) -> Option<Node> {
        self.approach(usize::MAX);
        self.reduce(|_, next| next)
    }
}

/// The position of the first of these bytes. Most are so near that testing a word at a time takes
/// less than the call of `memchr`.
#[inline(always)]
fn find(needles: [u8; 3], text: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // The lowest set bit lies in the first byte that is zero.
    let zeros = |word: u64| word.wrapping_sub(ONES) & !word & (ONES << 7);
    let [a, b, c] = needles;
    for (number, word) in text.as_chunks::<8>().0.iter().take(2).enumerate() {
        let equals = |needle| zeros(u64::from_le_bytes(*word) ^ u64::from_le_bytes([needle; 8]));
        let found = equals(a) | equals(b) | equals(c);
        if found != 0 {
            return Some(8 * number + found.trailing_zeros() as usize / 8);
        }
    }
    memchr::memchr3(a, b, c, text)
}

/// The offset after the string whose opening quote is at `start`.
#[inline]
pub(crate) fn string_end(text: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while let Some(found) = text.get(at..).and_then(|rest| find(*br#""\\"#, rest)) {
        if text[at + found] == b'"' {
            return at + found + 1;
        }
        at += found + 2;
    }
    text.len()
}

/// The offset after the value that begins at `at`.
pub(crate) fn value_end(text: &[u8], at: usize) -> usize {
    match text.get(at) {
        Some(b'"') => string_end(text, at),
        Some(b'[' | b'{') => container_end(text, at).unwrap_or(text.len()),
        _ => at + text[at..].iter().take_while(|byte| **byte != b',').count(),
    }
}

/// The offset after the array or object that begins at `at`, unless the text ends first.
#[inline]
pub(crate) fn container_end(text: &[u8], mut at: usize) -> Option<usize> {
    // Brackets of the other kind are balanced within the value, so they need no count.
    let structure = if text[at] == b'[' { *b"\"[]" } else { *b"\"{}" };
    let mut depth = 0_usize;
    loop {
        at += find(structure, &text[at..])?;
        match text[at] {
            b'"' => at = string_end(text, at),
            b'[' | b'{' => (depth, at) = (depth + 1, at + 1),
            _ if depth == 1 => return Some(at + 1),
            _ => (depth, at) = (depth - 1, at + 1),
        }
    }
}

/// The contents of a string with its quotes.
fn unescape(quoted: &[u8]) -> Cow<'_, [u8]> {
    let copy = || {
        let mut contents = Vec::with_capacity(quoted.len());
        contents.extend(unescaped(quoted));
        Cow::Owned(contents)
    };
    plain(quoted).map_or_else(copy, Cow::Borrowed)
}

fn without_quotes(quoted: &[u8]) -> &[u8] {
    if let [_, inside @ .., _] = quoted { inside } else { &[] }
}

/// The contents of a string, unless it has escapes.
fn plain(quoted: &[u8]) -> Option<&[u8]> {
    Some(without_quotes(quoted)).filter(|inside| memchr::memchr(b'\\', inside).is_none())
}

/// The bytes of a string. In the normal form, only control characters have a numeric escape.
fn unescaped(quoted: &[u8]) -> impl Iterator<Item = u8> {
    let digit = |hex: u8| char::from(hex).to_digit(16).unwrap_or(0) as u8;
    let mut rest = without_quotes(quoted);
    std::iter::from_fn(move || {
        let (byte, len) = match *rest {
            [] => return None,
            [b'\\', b'u', _, _, high, low, ..] => (digit(high) << 4 | digit(low), 6),
            [b'\\', b'b', ..] => (0x08, 2),
            [b'\\', b'f', ..] => (0x0c, 2),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', byte, ..] => (byte, 2),
            [byte, ..] => (byte, 1),
        };
        rest = &rest[len..];
        Some(byte)
    })
}
