//! An ordered map whose nodes are shared with its clones until one of them changes: a B+ tree. Each
//! node knows how many entries are below it, so that places can be looked up, too.

mod compact;

use std::borrow::Borrow;
use std::slice;
use std::sync::Arc;

/// Most entries of a node. Tests use small nodes, so that small trees are high.
const NODE_MAX: usize = if cfg!(test) { 4 } else { 64 };
/// A node with fewer entries is merged with a neighbour if they fit into one.
const NODE_MIN: usize = NODE_MAX / 4;
/// What an allocation of a shared node has beside the entries.
const NODE_OVERHEAD: usize = size_of::<usize>() * 2 + size_of::<Node<u64, u64>>() + 16;

/// A map in the order of its keys. A clone costs as much as one node.
#[derive(Clone, Debug)]
pub(super) struct Tree<K, V> {
    root: Node<K, V>,
    len: usize,
    /// Memory of all nodes but the root.
    below: usize,
}

#[derive(Clone, Debug)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    /// All of them have the same height, and none is empty.
    Inner(Vec<Child<K, V>>),
}

#[derive(Clone, Debug)]
struct Child<K, V> {
    /// No key below is smaller, unless this is the first child.
    from: K,
    len: usize,
    node: Arc<Node<K, V>>,
}

impl<K, V> Default for Tree<K, V> {
    fn default() -> Tree<K, V> {
        Tree { root: Node::default(), len: 0, below: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> Tree<K, V> {
    /// Number of entries.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Memory of the nodes; what keys and values refer to is not included.
    pub(super) fn bytes(&self) -> usize {
        self.below + self.root.bytes() - NODE_OVERHEAD
    }

    /// The value of a key.
    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(items) => {
                    return Some(&items[position(items, key).ok()?].1);
                }
                Node::Inner(children) => node = &children[child_of(children, key)].node,
            }
        }
    }

    /// The value of a key, to be changed.
    pub(super) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let mut node = &mut self.root;
        loop {
            match node {
                Node::Leaf(items) => {
                    let at = position(items, key).ok()?;
                    return Some(&mut items[at].1);
                }
                Node::Inner(children) => {
                    let at = child_of(children, key);
                    node = own(&mut children[at].node, &mut self.below);
                }
            }
        }
    }

    /// Adds an entry or replaces the value of the one with this key, and returns the old value.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (old, right) = self.root.insert(key, value, &mut self.below);
        self.len += usize::from(old.is_none());
        if let Some(right) = right {
            let left = std::mem::replace(&mut self.root, Node::Inner(Vec::with_capacity(2)));
            self.below += left.bytes() + right.bytes();
            if let Node::Inner(children) = &mut self.root {
                children.extend([Child::new(left), Child::new(right)].into_iter().flatten());
            }
        }
        old
    }

    /// Removes an entry and returns its value.
    pub(super) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get(key)?;
        let old = self.root.remove(key, &mut self.below)?;
        self.len -= 1;
        while let Node::Inner(children) = &mut self.root
            && children.len() <= 1
        {
            let only = children.pop();
            self.below -= only.as_ref().map_or(0, |child| child.node.bytes());
            self.root = match only {
                Some(child) => Arc::unwrap_or_clone(child.node),
                None => Node::Leaf(Vec::new()),
            };
        }
        Some(old)
    }

    /// All entries in order.
    pub(super) fn iter(&self) -> Iter<'_, K, V> {
        self.at(0)
    }

    /// The entries in order from this place on.
    pub(super) fn at(&self, place: usize) -> Iter<'_, K, V> {
        let (mut above, mut node, mut place) = (Vec::new(), &self.root, place);
        loop {
            match node {
                Node::Leaf(items) => {
                    let leaf = items[place.min(items.len())..].iter();
                    return Iter { above, leaf };
                }
                Node::Inner(children) => {
                    let mut rest = children.iter();
                    let Some(child) = rest.find(|child| {
                        let found = place < child.len;
                        place -= if found { 0 } else { child.len };
                        found
                    }) else {
                        return Iter { above, leaf: [].iter() };
                    };
                    above.push(rest);
                    node = &child.node;
                }
            }
        }
    }

    /// The entries in order from the first whose key is not smaller than this.
    pub(super) fn from<Q: Ord + ?Sized>(&self, key: &Q) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let (mut above, mut node) = (Vec::new(), &self.root);
        loop {
            match node {
                Node::Leaf(items) => {
                    let at = items.partition_point(|(k, _)| k.borrow() < key);
                    return Iter { above, leaf: items[at..].iter() };
                }
                Node::Inner(children) => {
                    let at = child_of(children, key);
                    above.push(children[at + 1..].iter());
                    node = &children[at].node;
                }
            }
        }
    }

    /// The entries in reverse order from the last whose key is not larger than this.
    pub(super) fn back_from<Q: Ord + ?Sized>(&self, key: &Q) -> Back<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let (mut above, mut node) = (Vec::new(), &self.root);
        loop {
            match node {
                Node::Leaf(items) => {
                    let end = items.partition_point(|(k, _)| k.borrow() <= key);
                    return Back(Iter { above, leaf: items[..end].iter() });
                }
                Node::Inner(children) => {
                    let at = child_of(children, key);
                    above.push(children[..at].iter());
                    node = &children[at].node;
                }
            }
        }
    }

    /// The last entry.
    pub(super) fn last(&self) -> Option<(&K, &V)> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(items) => return items.last().map(|(key, value)| (key, value)),
                Node::Inner(children) => node = &children.last()?.node,
            }
        }
    }

    /// Frees the last node with entries, after `leave` has seen its values, and returns whether
    /// there are more. The map must not be used for anything else afterwards.
    pub(super) fn free_leaf(&mut self, leave: &mut dyn FnMut(&V)) -> bool {
        if self.root.free_leaf(&mut self.below, leave) {
            *self = Tree::default();
        }
        !matches!(&self.root, Node::Leaf(items) if items.is_empty())
    }
}

/// The node behind the pointer, which no clone shares afterwards.
fn own<'n, K: Clone, V: Clone>(
    node: &'n mut Arc<Node<K, V>>,
    bytes: &mut usize,
) -> &'n mut Node<K, V> {
    let before = node.bytes();
    let owned = Arc::make_mut(node);
    *bytes = *bytes + owned.bytes() - before;
    owned
}

fn position<K: Borrow<Q>, V, Q: Ord + ?Sized>(items: &[(K, V)], key: &Q) -> Result<usize, usize> {
    items.binary_search_by(|(k, _)| k.borrow().cmp(key))
}

/// Place of the child below which this key is, if it is there.
fn child_of<K: Borrow<Q>, V, Q: Ord + ?Sized>(children: &[Child<K, V>], key: &Q) -> usize {
    children.partition_point(|child| child.from.borrow() <= key).saturating_sub(1)
}

impl<K: Clone, V> Child<K, V> {
    /// `None` for a node without entries.
    fn new(node: Node<K, V>) -> Option<Child<K, V>> {
        let (from, len) = match &node {
            Node::Leaf(items) => (items.first()?.0.clone(), items.len()),
            Node::Inner(children) => {
                (children.first()?.from.clone(), children.iter().map(|child| child.len).sum())
            }
        };
        Some(Child { from, len, node: Arc::new(node) })
    }
}

impl<K, V> Node<K, V> {
    fn count(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(children) => children.len(),
        }
    }

    fn bytes(&self) -> usize {
        NODE_OVERHEAD
            + match self {
                Node::Leaf(items) => items.capacity() * size_of::<(K, V)>(),
                Node::Inner(children) => children.capacity() * size_of::<Child<K, V>>(),
            }
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    /// Returns the old value, and the upper part of this node if it had to be split.
    fn insert(&mut self, key: K, value: V, bytes: &mut usize) -> (Option<V>, Option<Node<K, V>>) {
        match self {
            Node::Leaf(items) => match position(items, &key) {
                Ok(at) => (Some(std::mem::replace(&mut items[at].1, value)), None),
                Err(at) => (None, put(items, at, (key, value)).map(Node::Leaf)),
            },
            Node::Inner(children) => {
                let at = child_of(children, &key);
                let child = &mut children[at];
                let before = child.node.bytes();
                let node = Arc::make_mut(&mut child.node);
                let (old, right) = node.insert(key, value, bytes);
                *bytes = *bytes + node.bytes() - before;
                child.len += usize::from(old.is_none());
                let Some(right) = right.and_then(Child::new) else { return (old, None) };
                child.len -= right.len;
                *bytes += right.node.bytes();
                (old, put(children, at + 1, right).map(Node::Inner))
            }
        }
    }

    fn remove<Q: Ord + ?Sized>(&mut self, key: &Q, bytes: &mut usize) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self {
            Node::Leaf(items) => Some(items.remove(position(items, key).ok()?).1),
            Node::Inner(children) => {
                let at = child_of(children, key);
                let child = &mut children[at];
                let node = own(&mut child.node, bytes);
                let before = node.bytes();
                let old = node.remove(key, bytes)?;
                *bytes = *bytes + node.bytes() - before;
                child.len -= 1;
                if child.len == 0 {
                    *bytes -= children.remove(at).node.bytes();
                } else if child.node.count() < NODE_MIN {
                    merge(children, at.saturating_sub(1), bytes);
                }
                Some(old)
            }
        }
    }

    /// Returns whether nothing is left.
    fn free_leaf(&mut self, bytes: &mut usize, leave: &mut dyn FnMut(&V)) -> bool {
        let children = match self {
            Node::Leaf(items) => {
                items.iter().for_each(|(_, value)| leave(value));
                return true;
            }
            Node::Inner(children) => children,
        };
        if let Some(last) = children.last_mut() {
            // What a clone still uses is not ours to free.
            let node = Arc::get_mut(&mut last.node);
            if node.is_none_or(|node| node.free_leaf(bytes, leave)) {
                *bytes = bytes.saturating_sub(last.node.bytes());
                children.pop();
            }
        }
        children.is_empty()
    }
}

/// Inserts into a node and returns its upper part if it was full. A node that grows at its end
/// stays full, as most keys ascend.
fn put<T>(items: &mut Vec<T>, at: usize, item: T) -> Option<Vec<T>> {
    if items.len() < NODE_MAX {
        items.insert(at, item);
        return None;
    }
    let cut = if at == items.len() { at } else { items.len() / 2 };
    let mut right = items.split_off(cut);
    if at >= cut {
        right.insert(at - cut, item);
    } else {
        items.insert(at, item);
    }
    Some(right)
}

/// Makes one of a child and the next, if they fit into one node.
fn merge<K: Clone, V: Clone>(children: &mut Vec<Child<K, V>>, at: usize, bytes: &mut usize) {
    let Some([left, right]) = children.get_mut(at..at + 2) else { return };
    if left.node.count() + right.node.count() > NODE_MAX {
        return;
    }
    *bytes -= left.node.bytes() + right.node.bytes();
    let len = left.len + right.len;
    match (Arc::make_mut(&mut left.node), Arc::make_mut(&mut right.node)) {
        (Node::Leaf(items), Node::Leaf(more)) => items.append(more),
        (Node::Inner(items), Node::Inner(more)) => {
            // No longer a first child, so its keys must not be smaller.
            more[0].from = right.from.clone();
            items.append(more);
        }
        // All children of a node have the same height.
        (Node::Leaf(_), Node::Inner(_)) | (Node::Inner(_), Node::Leaf(_)) => unreachable!(),
    }
    left.len = len;
    *bytes += left.node.bytes();
    children.remove(at + 1);
}

/// Entries in order.
#[derive(Clone, Debug)]
pub(super) struct Iter<'a, K, V> {
    /// The children that are still to come, of each node above the leaf.
    above: Vec<slice::Iter<'a, Child<K, V>>>,
    leaf: slice::Iter<'a, (K, V)>,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<(&'a K, &'a V)> {
        loop {
            if let Some((key, value)) = self.leaf.next() {
                return Some((key, value));
            }
            let mut node = loop {
                match self.above.last_mut()?.next() {
                    Some(child) => break &*child.node,
                    None => self.above.pop(),
                };
            };
            while let Node::Inner(children) = node {
                let mut rest = children.iter();
                node = &rest.next()?.node;
                self.above.push(rest);
            }
            if let Node::Leaf(items) = node {
                self.leaf = items.iter();
            }
        }
    }
}

/// Entries in reverse order.
#[derive(Clone, Debug)]
pub(super) struct Back<'a, K, V>(Iter<'a, K, V>);

impl<'a, K, V> Iterator for Back<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<(&'a K, &'a V)> {
        loop {
            if let Some((key, value)) = self.0.leaf.next_back() {
                return Some((key, value));
            }
            let mut node = loop {
                match self.0.above.last_mut()?.next_back() {
                    Some(child) => break &*child.node,
                    None => self.0.above.pop(),
                };
            };
            while let Node::Inner(children) = node {
                let mut rest = children.iter();
                node = &rest.next_back()?.node;
                self.0.above.push(rest);
            }
            if let Node::Leaf(items) = node {
                self.0.leaf = items.iter();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Child, NODE_MAX, NODE_OVERHEAD, Node, Tree};
    use proptest::prelude::{Just, Strategy, any, prop_oneof};
    use proptest::{collection, proptest};
    use std::collections::BTreeMap;

    #[derive(Clone, Debug)]
    enum Op {
        Insert(u16),
        Change(u16),
        Remove(u16),
        RemoveFirst,
        Clone,
    }

    fn ops() -> impl Strategy<Value = Vec<Op>> {
        let key = || any::<u16>().prop_map(|key| key % 300);
        let op = prop_oneof![
            4 => key().prop_map(Op::Insert),
            1 => key().prop_map(Op::Change),
            3 => key().prop_map(Op::Remove),
            1 => Just(Op::RemoveFirst),
            1 => Just(Op::Clone),
        ];
        collection::vec(op, 0..400)
    }

    /// Height, after a check of everything below.
    fn check(node: &Node<u16, u16>, from: Option<u16>, below: &mut usize) -> usize {
        match node {
            Node::Leaf(items) => {
                assert!(items.iter().all(|(key, _)| from.is_none_or(|from| from <= *key)));
                1
            }
            Node::Inner(children) => {
                assert!(!children.is_empty() && children.len() <= NODE_MAX);
                let mut heights = children.iter().enumerate().map(|(i, child)| {
                    *below += child.node.bytes();
                    let len = match &*child.node {
                        Node::Leaf(items) => items.len(),
                        Node::Inner(children) => children.iter().map(|child| child.len).sum(),
                    };
                    assert!(len == child.len && len > 0);
                    check(&child.node, if i == 0 { from } else { Some(child.from) }, below)
                });
                let height = heights.next().unwrap();
                assert!(heights.all(|other| other == height));
                height + 1
            }
        }
    }

    fn compare(tree: &Tree<u16, u16>, model: &BTreeMap<u16, u16>, key: u16) {
        let mut below = 0;
        check(&tree.root, None, &mut below);
        assert_eq!(tree.bytes(), below + tree.root.bytes() - NODE_OVERHEAD);
        assert_eq!((tree.len(), tree.is_empty()), (model.len(), model.is_empty()));
        assert_eq!(tree.get(&key), model.get(&key));
        assert_eq!(tree.last(), model.last_key_value());
        assert!(tree.iter().eq(model.iter()));
        assert!(tree.from(&key).eq(model.range(key..)));
        assert!(tree.back_from(&key).eq(model.range(..=key).rev()));
        let place = usize::from(key) % (model.len() + 2);
        assert!(tree.at(place).eq(model.iter().skip(place)));
    }

    proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

        #[test]
        fn equals_a_map(ops in ops()) {
            let (mut tree, mut model) = (Tree::default(), BTreeMap::new());
            let mut clones = Vec::new();
            for (value, op) in (0..).zip(ops) {
                let key = match op {
                    Op::Insert(key) => {
                        assert_eq!(tree.insert(key, value), model.insert(key, value));
                        key
                    }
                    Op::Change(key) => {
                        assert_eq!(tree.get_mut(&key).is_some(), model.contains_key(&key));
                        tree.get_mut(&key).into_iter().for_each(|at| *at = value);
                        model.get_mut(&key).into_iter().for_each(|at| *at = value);
                        key
                    }
                    Op::Remove(key) => {
                        assert_eq!(tree.remove(&key), model.remove(&key));
                        key
                    }
                    Op::RemoveFirst => {
                        let first = model.pop_first();
                        let key = first.map_or(0, |(key, _)| key);
                        assert_eq!(tree.remove(&key), first.map(|(_, value)| value));
                        key
                    }
                    Op::Clone => {
                        clones.push((tree.clone(), model.clone()));
                        0
                    }
                };
                compare(&tree, &model, key);
            }
            clones.iter().for_each(|(tree, model)| compare(tree, model, 7));
            let mut freed = 0;
            while tree.free_leaf(&mut |_| freed += 1) {}
            assert!(freed <= model.len() && tree.is_empty() && tree.bytes() == 0);
            assert!(freed == model.len() || !clones.is_empty());
            clones.iter().for_each(|(tree, model)| compare(tree, model, 8));
        }
    }

    #[test]
    fn ascending_keys_fill_nodes() {
        let mut tree = Tree::default();
        (0..1000).for_each(|key| _ = tree.insert(key, ()));
        let Node::Inner(children) = &tree.root else { panic!("a high tree") };
        let mut leaves: Vec<&Arc<Node<i32, ()>>> =
            children.iter().map(|child| &child.node).collect();
        while let Node::Inner(_) = &**leaves[0] {
            let below = |node: &&'_ Arc<Node<i32, ()>>| match &***node {
                Node::Inner(children) => children.len(),
                Node::Leaf(_) => 0,
            };
            assert!(leaves.iter().map(below).sum::<usize>() > 0);
            leaves =
                leaves.into_iter().flat_map(|node| inner(node)).map(|child| &child.node).collect();
        }
        assert_eq!(leaves.len(), 1000 / NODE_MAX);
    }

    fn inner(node: &Node<i32, ()>) -> &[Child<i32, ()>] {
        match node {
            Node::Inner(children) => children,
            Node::Leaf(_) => &[],
        }
    }
}
