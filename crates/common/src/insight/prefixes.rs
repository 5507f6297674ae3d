//! Counts keys by prefix in a table of bounded size.
//!
//! The table is a tree of segments. Unless it is full or has too many first segments or patterns,
//! its rows do not depend on the order of the keys or on how they are divided among nodes.

use super::report::{Counts, Example, PrefixRow};
use super::segments::Segment;
use crabcache_engine::limits::insight::{
    EXAMPLE_BYTES_MAX, FAMILY_VALUES_MAX, NAMESPACES_MAX, PREFIX_BYTES_MAX, PREFIX_SEGMENTS_MAX,
    SEGMENT_VALUES_MAX, TABLE_ROWS_MAX,
};
use std::collections::BTreeMap;

const WILDCARD: &[u8] = b"*";
/// A segment is rare beside `*` if it has at most two keys and this part of those of `*`, …
const RARE_KEYS_PART: u64 = 500;
/// … and at most this part of its memory and traffic.
const RARE_WEIGHT_PART: u64 = 20;

/// Counts by prefix.
#[derive(Clone, Debug, Default)]
pub(super) struct PrefixTable {
    configured: BTreeMap<Box<[u8]>, Row>,
    root: Node,
    /// The number of rows below `root`.
    rows: usize,
    other: Counts,
}

/// A segment, and all prefixes that continue after it. A last segment has a row and no children.
#[derive(Clone, Debug, Default)]
struct Node {
    text: Box<[u8]>,
    delimiter: Option<u8>,
    is_pattern: bool,
    /// Whether this wildcard has replaced the literal siblings with the same delimiter, and takes
    /// all further ones. Many plain keys thus leave `user:` and `sess_*` alone.
    is_collapsed: bool,
    children: Vec<Node>,
    row: Option<Box<Row>>,
}

#[derive(Clone, Debug, Default)]
struct Row {
    counts: Counts,
    example: Option<Example>,
}

/// The fields of an [`Example`], borrowed. The least candidate wins, whichever comes first.
type Candidate<'a> = (bool, &'a [u8], bool);

fn candidate(example: Option<&Example>) -> Option<Candidate<'_>> {
    example.map(|it| (it.is_sampled, &it.name[..], it.is_truncated))
}

impl Row {
    fn add(&mut self, counts: &Counts, example: Option<Candidate<'_>>) {
        self.counts.add(counts);
        if let Some(new @ (is_sampled, name, is_truncated)) = example
            && candidate(self.example.as_ref()).is_none_or(|old| new < old)
        {
            self.example = Some(Example { is_sampled, name: name.into(), is_truncated });
        }
    }

    fn named(&self, name: PrefixRow) -> PrefixRow {
        PrefixRow { counts: self.counts, example: self.example.clone(), ..name }
    }
}

/// The longest of the configured prefixes that a key begins with.
pub(super) fn configured_prefix<'a>(prefixes: &'a [String], key: &[u8]) -> Option<&'a [u8]> {
    let matching = prefixes.iter().map(String::as_bytes).filter(|prefix| key.starts_with(prefix));
    matching.max_by_key(|prefix| prefix.len())
}

impl PrefixTable {
    /// Adds to the row of a key. Counts without keys are those of a traffic sample, which has only
    /// the beginning of a long name.
    pub(super) fn add_key(&mut self, prefixes: &[String], key: &[u8], counts: &Counts) {
        let is_sampled = counts.keys == 0;
        let len = key.len().min(if is_sampled { PREFIX_BYTES_MAX } else { EXAMPLE_BYTES_MAX });
        let example = Some((is_sampled, &key[..len], len < key.len()));
        match configured_prefix(prefixes, key) {
            Some(prefix) => self.add_configured(prefix, counts, example),
            None => {
                let head = &key[..key.len().min(PREFIX_BYTES_MAX)];
                self.add_derived((head, head.len() < key.len()), 0, counts, example);
            }
        }
    }

    pub(super) fn add_configured(
        &mut self,
        prefix: &[u8],
        counts: &Counts,
        example: Option<Candidate<'_>>,
    ) {
        match self.configured.get_mut(prefix) {
            Some(row) => row.add(counts, example),
            None => self.configured.entry(prefix.into()).or_default().add(counts, example),
        }
    }

    /// Adds the beginning of a key, or a row's name with its [`PrefixRow::collapsed`].
    fn add_derived(
        &mut self,
        (mut rest, is_truncated): (&[u8], bool),
        collapsed: u8,
        counts: &Counts,
        example: Option<Candidate<'_>>,
    ) {
        let mut node = &mut self.root;
        for depth in 0..=PREFIX_SEGMENTS_MAX {
            let segment = match depth {
                PREFIX_SEGMENTS_MAX => Segment::wildcard(None),
                _ => Segment::take(&mut rest, depth, is_truncated),
            };
            let is_collapsed = collapsed >> depth & 1 == 1;
            let found = node.find(segment, depth);
            let at = match found.filter(|at| !is_collapsed || node.children[*at].is_collapsed) {
                Some(at) => at,
                None if self.rows >= TABLE_ROWS_MAX => return self.other.add(counts),
                None => {
                    node.adopt(Node { is_collapsed, ..Node::new(segment) }, depth, &mut self.rows)
                }
            };
            node = &mut node.children[at];
            if segment.delimiter.is_none() {
                break;
            }
        }
        self.rows += usize::from(node.row.is_none());
        node.row.get_or_insert_default().add(counts, example);
    }

    /// Adds the result of [`PrefixTable::rows`].
    pub(super) fn add_rows(&mut self, rows: &[PrefixRow], other: &Counts) {
        for PrefixRow { name, is_configured, collapsed, counts, example } in rows {
            let example = candidate(example.as_ref());
            match name.strip_suffix(WILDCARD).filter(|_| *is_configured) {
                Some(prefix) => self.add_configured(prefix, counts, example),
                None => self.add_derived((name, false), *collapsed, counts, example),
            }
        }
        self.other.add(other);
    }

    /// Adds rare segments to the `*` beside them. They come from random identifiers that happen to
    /// begin like a word, as in `sess:Qx-7…`.
    pub(super) fn fold_rare(&mut self) {
        self.root.fold_rare(0, &mut self.rows);
    }

    pub(super) fn add_table(&mut self, table: &PrefixTable) {
        let (rows, other) = table.rows();
        self.add_rows(&rows, &other);
    }

    /// The counts of a configured prefix.
    pub(super) fn configured(&self, prefix: &str) -> Counts {
        self.configured.get(prefix.as_bytes()).map(|row| row.counts).unwrap_or_default()
    }

    /// The rows, largest first, and the sum of what did not fit.
    pub(super) fn rows(&self) -> (Vec<PrefixRow>, Counts) {
        let configured = self.configured.iter().map(|(prefix, row)| {
            let name = [prefix, WILDCARD].concat();
            row.named(PrefixRow { name, is_configured: true, ..PrefixRow::default() })
        });
        let mut rows: Vec<_> = configured.collect();
        self.root.list(&PrefixRow::default(), 0, &mut rows);
        let size = |row: &PrefixRow| (row.counts.bytes, row.counts.reads());
        rows.sort_by(|a, b| (size(b), &a.name).cmp(&(size(a), &b.name)));
        (rows, self.other)
    }
}

impl Node {
    fn new(Segment { delimiter, is_pattern, text }: Segment<'_>) -> Node {
        Node { text: text.into(), delimiter, is_pattern, ..Node::default() }
    }

    fn segment(&self) -> Segment<'_> {
        Segment { delimiter: self.delimiter, is_pattern: self.is_pattern, text: &self.text }
    }

    fn position(&self, segment: Segment<'_>) -> Option<usize> {
        self.children.iter().position(|child| child.segment() == segment)
    }

    fn collapsed(&self, delimiter: Option<u8>) -> Option<usize> {
        self.children.iter().position(|child| child.is_collapsed && child.delimiter == delimiter)
    }

    fn count(&self, test: impl Fn(&Node) -> bool) -> usize {
        self.children.iter().filter(|child| test(child)).count()
    }

    /// The child to which a segment at `depth` belongs, if there is one.
    fn find(&self, segment: Segment<'_>, depth: usize) -> Option<usize> {
        self.position(segment).or_else(|| match segment.family(depth) {
            Some(family) => self.position(family),
            None => self.collapsed(segment.delimiter).filter(|_| !segment.is_pattern),
        })
    }

    /// Adds a subtree whose segment is at `depth`, and returns the child that now contains it.
    /// `rows` is decreased for rows that are joined.
    fn adopt(&mut self, child: Node, depth: usize, rows: &mut usize) -> usize {
        if child.is_collapsed && self.collapsed(child.delimiter).is_none() {
            self.collapse(child.delimiter, depth, rows);
        }
        let at = self.place(child.segment(), depth, rows);
        self.children[at].absorb(child, depth, rows);
        at
    }

    /// Finds or creates the child for a segment. If there are too many like it, they are joined.
    fn place(&mut self, segment: Segment<'_>, depth: usize, rows: &mut usize) -> usize {
        if let Some(at) = self.find(segment, depth) {
            return at;
        }
        let (delimiter, mut new) = (segment.delimiter, Node::new(segment));
        if let Some(family) = segment.family(depth)
            && (self.collapsed(delimiter).is_some()
                || self.count(|it| it.segment().family(depth) == Some(family)) >= FAMILY_VALUES_MAX)
        {
            return self.place(family, depth, rows);
        }
        let is_namespace = depth == 0 && (delimiter.is_some() || segment.is_pattern);
        let values_max = if is_namespace { NAMESPACES_MAX } else { SEGMENT_VALUES_MAX };
        if !segment.is_pattern && self.count(|it| it.is_literal(delimiter)) >= values_max {
            self.collapse(delimiter, depth, rows);
            return self.place(segment, depth, rows);
        }
        if segment.has_stem() {
            let is_rival = |it: &Node| it.delimiter == delimiter && it.segment().has_stem();
            if self.count(is_rival) >= values_max {
                let median = self.median_weight(is_rival);
                self.fold(|it| is_rival(it) && it.weight() <= median, depth, rows);
            }
            for member in self.extract(|it| it.segment().family(depth) == Some(segment)) {
                new.absorb(member, depth, rows);
            }
        }
        // Most nodes have one child.
        self.children.reserve_exact(1);
        self.children.push(new);
        self.children.len() - 1
    }

    /// Replaces the literal children with this delimiter by their families, or else by `*`.
    fn collapse(&mut self, delimiter: Option<u8>, depth: usize, rows: &mut usize) {
        // Many small namespaces must not hide the few that fill the memory.
        let kept_above = match depth == 0 && delimiter.is_some() {
            true => 2 * self.median_weight(|it| it.is_literal(delimiter)),
            false => u64::MAX,
        };
        let at = self.place(Segment::wildcard(delimiter), depth, rows);
        self.children[at].is_collapsed = true;
        for child in self.extract(|it| it.is_literal(delimiter) && it.weight() <= kept_above) {
            self.adopt(child, depth, rows);
        }
    }

    /// Adds the children that pass a test to `*`.
    fn fold(&mut self, test: impl Fn(&Node) -> bool, depth: usize, rows: &mut usize) {
        for child in self.extract(test) {
            self.adopt(Node { text: Box::default(), is_pattern: true, ..child }, depth, rows);
        }
    }

    fn fold_rare(&mut self, depth: usize, rows: &mut usize) {
        let wildcards = self.children.iter().filter(|it| it.is_pattern && it.text.is_empty());
        for (delimiter, all) in wildcards.map(|it| (it.delimiter, it.total())).collect::<Vec<_>>() {
            let is_rare = |own: Counts| {
                own.keys <= 2 + all.keys / RARE_KEYS_PART
                    && own.bytes <= all.bytes / RARE_WEIGHT_PART
                    && own.reads() + own.writes <= (all.reads() + all.writes) / RARE_WEIGHT_PART
            };
            let is_rival = |it: &Node| it.delimiter == delimiter && it.segment().may_be_random();
            self.fold(|it| is_rival(it) && is_rare(it.total()), depth, rows);
        }
        self.children.iter_mut().for_each(|child| child.fold_rare(depth + 1, rows));
    }

    fn extract(&mut self, test: impl Fn(&Node) -> bool) -> Vec<Node> {
        let extracted = self.children.extract_if(.., |child| test(child)).collect();
        self.children.shrink_to_fit();
        extracted
    }

    fn is_literal(&self, delimiter: Option<u8>) -> bool {
        self.delimiter == delimiter && !self.is_pattern
    }

    fn total(&self) -> Counts {
        let mut total = self.row.as_ref().map(|row| row.counts).unwrap_or_default();
        self.children.iter().for_each(|child| total.add(&child.total()));
        total
    }

    /// The memory and traffic of a subtree. Most tables have only one of the two.
    fn weight(&self) -> u64 {
        let total = self.total();
        total.bytes + total.reads() + total.writes
    }

    fn median_weight(&self, test: impl Fn(&Node) -> bool) -> u64 {
        let children = self.children.iter().filter(|child| test(child));
        let mut weights: Vec<u64> = children.map(Node::weight).collect();
        weights.sort_unstable();
        weights.get(weights.len() / 2).copied().unwrap_or(0)
    }

    fn absorb(&mut self, other: Node, depth: usize, rows: &mut usize) {
        if let Some(row) = other.row {
            *rows -= usize::from(self.row.is_some());
            self.row.get_or_insert_default().add(&row.counts, candidate(row.example.as_ref()));
        }
        for child in other.children {
            self.adopt(child, depth + 1, rows);
        }
    }

    fn list(&self, parent: &PrefixRow, depth: usize, rows: &mut Vec<PrefixRow>) {
        for child in &self.children {
            let mut row = parent.clone();
            let wildcard = if child.is_pattern { WILDCARD } else { b"" };
            row.name.extend(child.text.iter().chain(wildcard).chain(&child.delimiter));
            // Each table decides for itself which namespaces it keeps.
            let is_namespace = depth == 0 && child.delimiter.is_some();
            row.collapsed |= u8::from(child.is_collapsed && !is_namespace) << depth;
            match &child.row {
                Some(own) => rows.push(own.named(row)),
                None => child.list(&row, depth + 1, rows),
            }
        }
    }
}

#[cfg(test)]
mod tests;
