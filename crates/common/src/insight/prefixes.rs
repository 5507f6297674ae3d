//! Names the prefix of a key, and counts by prefix in a table of bounded size.
//!
//! The table is a tree of segments. Unless it is full or has too many namespaces (first segments),
//! its rows do not depend on the order of the keys or on how they are divided among nodes.

use super::report::{Counts, PrefixRow};
use crate::limits::insight::{
    NAMESPACES_MAX, PREFIX_BYTES_MAX, PREFIX_SEGMENTS_MAX, SEGMENT_VALUES_MAX, TABLE_ROWS_MAX,
};
use std::collections::BTreeMap;

const WILDCARD: &[u8] = b"*";

/// Counts by prefix.
#[derive(Clone, Debug, Default)]
pub(super) struct PrefixTable {
    configured: BTreeMap<Box<[u8]>, Counts>,
    root: Node,
    /// The number of rows below `root`.
    rows: usize,
    other: Counts,
}

/// A segment, and all prefixes that continue after it.
#[derive(Clone, Debug, Default)]
struct Node {
    text: Box<[u8]>,
    /// The byte after the segment; `None` for the last one, which has `counts` and no children.
    delimiter: Option<u8>,
    /// Whether this wildcard has replaced the siblings with the same delimiter. Many plain keys
    /// thus leave `user:` alone. It comes after the namespaces that it has not replaced.
    is_collapsed: bool,
    children: Vec<Node>,
    counts: Option<Box<Counts>>,
}

/// The longest of the configured prefixes that a key begins with.
pub(super) fn configured_prefix<'a>(prefixes: &'a [String], key: &[u8]) -> Option<&'a [u8]> {
    let matching = prefixes.iter().map(String::as_bytes).filter(|prefix| key.starts_with(prefix));
    matching.max_by_key(|prefix| prefix.len())
}

/// Splits off the first segment, and returns it with its delimiter. An identifier becomes `*`.
fn next_segment<'a>(rest: &mut &'a [u8], is_truncated: bool) -> (&'a [u8], Option<u8>) {
    let end = rest.iter().position(|byte| matches!(byte, b':' | b'/' | b'|'));
    let (text, delimiter) = end.map_or((*rest, None), |end| (&rest[..end], Some(rest[end])));
    *rest = rest.get(text.len() + 1..).unwrap_or_default();
    let is_variable = is_truncated && end.is_none() || text.iter().any(u8::is_ascii_digit);
    (if is_variable { WILDCARD } else { text }, delimiter)
}

impl PrefixTable {
    /// Adds to the row of a key.
    pub(super) fn add_key(&mut self, prefixes: &[String], key: &[u8], counts: &Counts) {
        match configured_prefix(prefixes, key) {
            Some(prefix) => self.add_configured(prefix, counts),
            None => self.add_derived(key, 0, counts),
        }
    }

    pub(super) fn add_configured(&mut self, prefix: &[u8], counts: &Counts) {
        match self.configured.get_mut(prefix) {
            Some(row) => row.add(counts),
            None => _ = self.configured.insert(prefix.into(), *counts),
        }
    }

    /// Adds a key, or a row's name with its [`PrefixRow::collapsed`].
    fn add_derived(&mut self, name: &[u8], collapsed: u8, counts: &Counts) {
        let mut rest = &name[..name.len().min(PREFIX_BYTES_MAX)];
        let mut node = &mut self.root;
        for depth in 0..=PREFIX_SEGMENTS_MAX {
            let (text, delimiter) = match depth {
                PREFIX_SEGMENTS_MAX => (WILDCARD, None),
                _ => next_segment(&mut rest, name.len() > PREFIX_BYTES_MAX),
            };
            let is_collapsed = collapsed >> depth & 1 == 1;
            let found = node.find(text, delimiter);
            let at = match found.filter(|at| !is_collapsed || node.children[*at].is_collapsed) {
                Some(at) => at,
                None if self.rows >= TABLE_ROWS_MAX => return self.other.add(counts),
                None => {
                    let child =
                        Node { text: text.into(), delimiter, is_collapsed, ..Node::default() };
                    node.adopt(child, depth, &mut self.rows)
                }
            };
            node = &mut node.children[at];
            if delimiter.is_none() {
                break;
            }
        }
        self.rows += usize::from(node.counts.is_none());
        node.counts.get_or_insert_default().add(counts);
    }

    /// Adds the result of [`PrefixTable::rows`].
    pub(super) fn add_rows(&mut self, rows: &[PrefixRow], other: &Counts) {
        for PrefixRow { name, is_configured, collapsed, counts } in rows {
            match name.strip_suffix(WILDCARD).filter(|_| *is_configured) {
                Some(prefix) => self.add_configured(prefix, counts),
                None => self.add_derived(name, *collapsed, counts),
            }
        }
        self.other.add(other);
    }

    pub(super) fn add_table(&mut self, table: &PrefixTable) {
        let (rows, other) = table.rows();
        self.add_rows(&rows, &other);
    }

    /// The counts of a configured prefix.
    pub(super) fn configured(&self, prefix: &str) -> Counts {
        self.configured.get(prefix.as_bytes()).copied().unwrap_or_default()
    }

    /// The rows, largest first, and the sum of what did not fit.
    pub(super) fn rows(&self) -> (Vec<PrefixRow>, Counts) {
        let configured = self.configured.iter().map(|(prefix, counts)| PrefixRow {
            name: [prefix, WILDCARD].concat(),
            is_configured: true,
            collapsed: 0,
            counts: *counts,
        });
        let mut rows: Vec<_> = configured.collect();
        self.root.list(&PrefixRow::default(), 0, &mut rows);
        let size = |row: &PrefixRow| (row.counts.bytes, row.counts.reads());
        rows.sort_by(|a, b| (size(b), &a.name).cmp(&(size(a), &b.name)));
        (rows, self.other)
    }
}

impl Node {
    fn find(&self, text: &[u8], delimiter: Option<u8>) -> Option<usize> {
        self.children.iter().position(|child| {
            child.delimiter == delimiter && (child.is_collapsed || *child.text == *text)
        })
    }

    /// Adds a subtree whose segment is at `depth`, and returns the child that now contains it.
    /// `rows` is decreased for rows that are joined.
    fn adopt(&mut self, mut child: Node, depth: usize, rows: &mut usize) -> usize {
        let delimiter = child.delimiter;
        if let Some(at) = self.find(&child.text, delimiter).filter(|_| !child.is_collapsed) {
            self.children[at].absorb(child, depth, rows);
            return at;
        }
        let is_namespace = depth == 0 && delimiter.is_some();
        let values_max = if is_namespace { NAMESPACES_MAX } else { SEGMENT_VALUES_MAX };
        let values = self.children.iter().filter(|it| it.delimiter == delimiter).count();
        if child.is_collapsed || values >= values_max {
            (child.text, child.is_collapsed) = (WILDCARD.into(), true);
            // Many small namespaces must not hide the few that fill the memory.
            let kept_above =
                if is_namespace { 2 * self.median_weight(delimiter) } else { u64::MAX };
            let is_replaced = |it: &mut Node| {
                it.delimiter == delimiter && (*it.text == *WILDCARD || it.weight() <= kept_above)
            };
            for sibling in self.children.extract_if(.., is_replaced) {
                child.absorb(sibling, depth, rows);
            }
            self.children.shrink_to_fit();
        }
        // Most nodes have one child.
        self.children.reserve_exact(1);
        self.children.push(child);
        self.children.len() - 1
    }

    /// The memory and traffic of a subtree. Most tables have only one of the two.
    fn weight(&self) -> u64 {
        let own = self.counts.as_ref().map_or(0, |it| it.bytes + it.reads() + it.writes);
        own + self.children.iter().map(Node::weight).sum::<u64>()
    }

    fn median_weight(&self, delimiter: Option<u8>) -> u64 {
        let children = self.children.iter().filter(|child| child.delimiter == delimiter);
        let mut weights: Vec<u64> = children.map(Node::weight).collect();
        weights.sort_unstable();
        weights.get(weights.len() / 2).copied().unwrap_or(0)
    }

    fn absorb(&mut self, other: Node, depth: usize, rows: &mut usize) {
        if let Some(counts) = other.counts {
            *rows -= usize::from(self.counts.is_some());
            self.counts.get_or_insert_default().add(&counts);
        }
        for child in other.children {
            self.adopt(child, depth + 1, rows);
        }
    }

    fn list(&self, parent: &PrefixRow, depth: usize, rows: &mut Vec<PrefixRow>) {
        for child in &self.children {
            let mut row = parent.clone();
            row.name.extend(child.text.iter().chain(&child.delimiter));
            // Each table decides for itself which namespaces it keeps.
            let is_namespace = depth == 0 && child.delimiter.is_some();
            row.collapsed |= u8::from(child.is_collapsed && !is_namespace) << depth;
            match &child.counts {
                Some(counts) => rows.push(PrefixRow { counts: **counts, ..row }),
                None => child.list(&row, depth + 1, rows),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Counts, Node, PREFIX_BYTES_MAX, PrefixTable, TABLE_ROWS_MAX};

    fn table<K: AsRef<[u8]>>(keys: impl IntoIterator<Item = K>) -> PrefixTable {
        let (mut table, prefixes) = (PrefixTable::default(), ["v1".into(), "v1:img".into()]);
        let one = Counts { keys: 1, bytes: 1, ..Counts::default() };
        keys.into_iter().for_each(|key| table.add_key(&prefixes, key.as_ref(), &one));
        table
    }

    fn names(table: &PrefixTable) -> Vec<String> {
        table.rows().0.iter().map(|row| row.name.escape_ascii().to_string()).collect()
    }

    /// A word without digits that is different for each number.
    fn word(number: u64) -> String {
        number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
    }

    #[test]
    fn keys_are_named_by_their_segments() {
        let long = format!("long:{}:end", "x".repeat(100));
        for (key, name) in [
            ("page:17", "page:*"),
            ("user:{a1}:cart", "user:*:cart"),
            ("a/b|c:d:e", "a/b|c:*"),
            ("plain", "plain"),
            ("", ""),
            ("::", "::"),
            (&long, "long:*"),
            ("v1:page:3", "v1*"),
            ("v1:img:3", "v1:img*"),
        ] {
            assert_eq!(names(&table([key])), [name]);
        }
    }

    #[test]
    fn a_segment_with_too_many_values_collapses() {
        let carts = |users| (0..users).map(|user| format!("user:{}:cart", word(user)));
        assert_eq!(names(&table(carts(32))).len(), 32);
        assert_eq!(names(&table(carts(33).chain((0..99).map(word)))), ["*", "user:*:cart"]);
    }

    #[test]
    fn many_small_namespaces_do_not_hide_a_large_one() {
        let noise = |i| format!("{}:code", word(i));
        let mut sum = table((0..1000).flat_map(|i| [format!("page:{i}"), noise(i)]));
        sum.add_table(&table((0..1000).map(noise)));
        assert_eq!(names(&sum), ["*:code", "page:*"]);
        assert_eq!(sum.rows().0[1].counts.keys, 1000);
    }

    #[test]
    fn rows_do_not_depend_on_how_keys_are_divided() {
        let key =
            |i: u64| format!("{}:{}:{}", word(i % 3), word(i % 35), word(i % (20 + i % 3 * 9)));
        let keys: Vec<_> = (0..400).map(key).collect();
        for len in [1, 50, 390] {
            let mut sum = PrefixTable::default();
            keys.chunks(len).rev().for_each(|part| sum.add_table(&table(part)));
            assert_eq!(sum.rows(), table(&keys).rows());
        }
    }

    /// The bound that the documentation states, for the longest names with the most segments.
    #[test]
    fn a_full_table_takes_less_than_190_kb() {
        fn bytes(node: &Node) -> usize {
            let own = node.text.len() + node.counts.as_ref().map_or(0, |_| size_of::<Counts>());
            let children: usize = node.children.iter().map(bytes).sum();
            own + node.children.capacity() * size_of::<Node>() + children
        }
        let key = |i: u64| {
            let delimiter = [':', '/', '|'][i as usize % 3];
            format!("{}{delimiter}{}:{}:rest", word(i / 3 % 128), word(i), "x".repeat(54))
        };
        let table = table((0..2000).map(key));
        assert_eq!(table.rows, TABLE_ROWS_MAX);
        assert!((170_000..190_000).contains(&bytes(&table.root)), "{}", bytes(&table.root));
    }

    #[test]
    fn a_million_binary_prefixes_stay_within_the_bounds() {
        fn nodes(node: &Node) -> usize {
            node.children.iter().map(|child| 1 + nodes(child)).sum()
        }
        let random = |i: u64| i.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes().repeat(9);
        // Few enough values in each segment that none collapses.
        let dense = |i: u64| {
            let [a, b, c] = [i % 100, i / 100 % 30, i / 3000 % 30].map(|value| 128 + value as u8);
            [a, b':', b, b'/', c]
        };
        let tables = [table((0..1_000_000).map(random)), table((0..90_000).map(dense))];
        for (table, keys) in tables.iter().zip([1_000_000, 90_000]) {
            let (rows, other) = table.rows();
            assert_eq!(rows.iter().filter(|row| !row.is_configured).count(), table.rows);
            assert!(table.rows <= TABLE_ROWS_MAX && nodes(&table.root) <= 4 * TABLE_ROWS_MAX);
            assert!(rows.iter().all(|row| row.name.len() <= PREFIX_BYTES_MAX + 4));
            assert_eq!(rows.iter().map(|row| row.counts.keys).sum::<u64>() + other.keys, keys);
        }
    }
}
