//! Changes a sequence: replaces bytes of one leaf, cuts ranges, and keeps leaves and chunks neither
//! too large nor too small.

use std::mem;
use std::sync::Arc;

use super::leaf::Leaf;
use super::pack::{Growth, divide, insert, into_leaves, new_size, trim};
use super::read::{Position, Spot};
use super::{Below, Chunk, Entry, Order, Path, Sequence, chunk_size};
use crate::edits::Elements;
use crate::limits::{CHUNK_ENTRIES_MAX, SHARED_PART_BYTES};
use crate::run::{Number, spans};

/// What is replaced in a leaf.
#[derive(Clone, Copy, Debug)]
struct Patch<'p> {
    path: Path,
    from: usize,
    to: usize,
    leaf_bytes: usize,
    removed: u64,
    /// Packed elements in two pieces.
    new: [&'p [u8]; 2],
    added: u64,
}

impl<'p> Patch<'p> {
    /// Removes the element that was found, if there is one.
    fn remove(spot: &Spot<'_>) -> Patch<'p> {
        Patch::remove_at(spot.at)
    }

    fn remove_at(Position { path, from, to, leaf_bytes }: Position) -> Patch<'p> {
        Patch { path, from, to, leaf_bytes, removed: u64::from(from < to), new: [&[]; 2], added: 0 }
    }

    /// Inserts an element before what was found.
    fn insert(spot: &Spot<'_>) -> Patch<'p> {
        Patch { removed: 0, to: spot.at.from, ..Patch::remove(spot) }
    }

    /// The size of the leaf's elements afterwards.
    fn bytes_after(&self) -> usize {
        self.leaf_bytes - (self.to - self.from) + self.new[0].len() + self.new[1].len()
    }

    fn shrinks(&self) -> bool {
        self.bytes_after() < self.leaf_bytes
    }
}

impl Sequence {
    /// Puts an element where [`Sequence::search`] has ended for its name.
    pub(crate) fn put_at(&mut self, at: Option<Position>, element: &[u8]) {
        match at {
            Some(at) => self.put_by(Some(Patch::remove_at(at)), element),
            None => self.push(element),
        }
    }

    /// Removes the element that [`Sequence::search`] has found, if there is one.
    pub(crate) fn remove_at(&mut self, at: Option<Position>) {
        if let Some(at) = at.filter(|at| at.from < at.to) {
            self.change(&Patch::remove_at(at));
        }
    }

    /// Adds an element that is not there. Only for the order of bytes.
    pub(crate) fn insert_sorted(&mut self, element: &[u8]) {
        self.plant();
        let patch = self.spot_from(element).as_ref().map(Patch::insert);
        self.put_by(patch, element);
    }

    /// Removes an element that is there. Only for the order of bytes.
    pub(crate) fn remove_sorted(&mut self, element: &[u8]) {
        let spot = self.spot_from(element).filter(|spot| spot.element == Some(element));
        if let Some(patch) = spot.as_ref().map(Patch::remove) {
            self.change(&patch);
        }
    }

    /// Appends an element. Only for the order of places, or for the first element.
    pub(crate) fn push(&mut self, element: &[u8]) {
        self.plant();
        let patch = self.spot_at(self.len()).as_ref().map(Patch::insert);
        self.put_by(patch, element);
    }

    /// Appends `count` packed elements that belong behind all others.
    pub(super) fn push_packed(&mut self, elements: &[u8], count: u64) {
        self.plant();
        if let Some(patch) = self.spot_at(self.len()).as_ref().map(Patch::insert) {
            self.change(&Patch { new: [elements, &[]], added: count, ..patch });
        }
    }

    /// Replaces elements from a place on. Only for the order of places.
    pub(crate) fn splice(&mut self, at: usize, remove: usize, new: Elements<'_>) {
        let at = at.min(self.len());
        let remove = remove.min(self.len() - at);
        let replaces_one = remove == 1 && !new.is_empty();
        if remove > 0 && !replaces_one {
            self.cut(at, remove);
        }
        if new.is_empty() {
            return;
        }
        self.plant();
        if let Some(spot) = self.spot_at(at) {
            let patch = if replaces_one { Patch::remove(&spot) } else { Patch::insert(&spot) };
            self.change(&Patch { new: [new.bytes(), &[]], added: new.len() as u64, ..patch });
        }
    }

    /// Removes `count` elements from a place on, whole subtrees at once.
    pub(crate) fn cut(&mut self, at: usize, count: usize) {
        if count == 1 && at < self.len() {
            let patch = self.spot_at(at).as_ref().map(Patch::remove);
            return patch.iter().for_each(|patch| self.change(patch));
        }
        let at = at as u64;
        let end = at.saturating_add(count as u64).min(self.len);
        if at < end {
            let mut gardener = Gardener { order: &self.order, bytes: &mut self.bytes };
            gardener.cut(&mut self.root, at, end);
            self.len -= end - at;
            self.lower();
        }
    }

    /// Frees about so many leaves at the end, and returns whether there are more.
    pub(crate) fn free_some(&mut self, parts: &mut usize) -> bool {
        let mut gardener = Gardener { order: &self.order, bytes: &mut self.bytes };
        match Arc::get_mut(&mut self.root) {
            Some(root) => self.len -= gardener.free(root, parts),
            None => self.clear(),
        }
        !self.root.is_empty()
    }

    fn put_by(&mut self, patch: Option<Patch<'_>>, element: &[u8]) {
        let head = Number::new(element.len() as u64);
        if let Some(patch) = patch {
            self.change(&Patch { new: [&head, element], added: 1, ..patch });
        }
    }

    /// Gives an empty sequence the leaf that a change begins with.
    fn plant(&mut self) {
        if self.root.is_empty() {
            let leaf = Leaf::new(&[]);
            self.bytes += leaf.size();
            self.bytes -= chunk_size(&self.root);
            self.root = Arc::new(vec![Entry { mark: 0, len: 0, below: Below::Leaf(leaf) }]);
            self.bytes += chunk_size(&self.root);
        }
    }

    fn change(&mut self, patch: &Patch<'_>) {
        self.len = self.len + patch.added - patch.removed;
        let (bytes, max) = (patch.bytes_after(), self.order.leaf_bytes_max());
        if bytes > max || patch.shrinks() && is_small(bytes, max) {
            return self.reshape(patch);
        }
        // The usual case: no leaf is divided or joined, so nothing happens on the way back up.
        let (mut chunk, mut path) = (&mut self.root, patch.path);
        while let Some(step) = path.take_step() {
            if Arc::strong_count(chunk) > 1 {
                self.bytes -= chunk_size(chunk);
                self.bytes += chunk_size(Arc::make_mut(chunk));
            }
            let entry = &mut Arc::make_mut(chunk)[step];
            entry.len = entry.len + patch.added - patch.removed;
            match &mut entry.below {
                Below::Chunk(below) => chunk = below,
                Below::Leaf(leaf) => {
                    self.bytes -= leaf.size();
                    leaf.splice(patch.from, patch.to, patch.new);
                    self.bytes += leaf.size();
                    break;
                }
            }
        }
    }

    /// Applies a patch after which its leaf may be too large or too small.
    #[inline(never)]
    fn reshape(&mut self, patch: &Patch<'_>) {
        let mut gardener = Gardener { order: &self.order, bytes: &mut self.bytes };
        let ends = Ends { first: true, last: true };
        let more = gardener.change(&mut self.root, patch.path, ends, patch);
        if more.is_empty() { self.lower() } else { self.raise(more) }
    }

    /// Replaces all elements by those of these leaves.
    pub(super) fn set_leaves(&mut self, mut leaves: Vec<Entry>) {
        self.len = leaves.iter().map(|entry| entry.len).sum();
        self.bytes = leaves.iter().map(new_size).sum();
        let more = divide(&mut leaves, Growth::Inside);
        trim(&mut leaves);
        self.bytes += chunk_size(&leaves) + more.iter().map(new_size).sum::<usize>();
        self.root = Arc::new(leaves);
        self.raise(more);
    }

    /// Puts a root above the old one and its new neighbours.
    fn raise(&mut self, mut more: Vec<Entry>) {
        while !more.is_empty() {
            let below = mem::take(&mut self.root);
            let len = below.iter().map(|entry| entry.len).sum();
            let mut root = vec![Entry { mark: 0, len, below: Below::Chunk(below) }];
            insert(&mut root, 1, more);
            more = divide(&mut root, Growth::Back);
            trim(&mut root);
            self.bytes += chunk_size(&root) + more.iter().map(new_size).sum::<usize>();
            self.root = Arc::new(root);
        }
    }

    /// Takes away roots that have a single chunk below.
    fn lower(&mut self) {
        while let [Entry { below: Below::Chunk(below), .. }] = self.root.as_slice() {
            let below = Arc::clone(below);
            self.bytes -= chunk_size(&self.root);
            self.root = below;
        }
    }
}

/// Whether a subtree is at an end of the sequence.
#[derive(Clone, Copy, Debug)]
struct Ends {
    first: bool,
    last: bool,
}

impl Ends {
    fn growth(self) -> Growth {
        match self {
            Ends { last: true, .. } => Growth::Back,
            Ends { first: true, .. } => Growth::Front,
            Ends { .. } => Growth::Inside,
        }
    }
}

/// Changes subtrees and counts their memory.
struct Gardener<'s> {
    order: &'s Order,
    bytes: &'s mut usize,
}

impl Gardener<'_> {
    /// Applies a patch below `chunk`. Returns new neighbours that belong behind `chunk`.
    fn change(
        &mut self,
        chunk: &mut Arc<Chunk>,
        mut path: Path,
        ends: Ends,
        patch: &Patch<'_>,
    ) -> Vec<Entry> {
        let Some(at) = path.take_step() else { return Vec::new() };
        *self.bytes -= chunk_size(chunk);
        let chunk = Arc::make_mut(chunk);
        let ends = Ends { first: ends.first && at == 0, last: ends.last && at + 1 == chunk.len() };
        let entry = &mut chunk[at];
        let len = entry.len + patch.added - patch.removed;
        let more = match &mut entry.below {
            Below::Leaf(leaf) => self.change_leaf(leaf, len, ends, patch),
            Below::Chunk(below) => self.change(below, path, ends, patch),
        };
        entry.len = len - more.iter().map(|entry| entry.len).sum::<u64>();
        let mut neighbours = Vec::new();
        if !more.is_empty() {
            insert(chunk, at + 1, more);
            neighbours = divide(chunk, ends.growth());
            *self.bytes += neighbours.iter().map(new_size).sum::<usize>();
        } else if patch.shrinks() {
            self.join(chunk, at);
        }
        trim(chunk);
        *self.bytes += chunk_size(chunk);
        neighbours
    }

    /// Applies a patch to a leaf, which has `len` elements then. Returns the leaves behind it when
    /// it had to be divided.
    fn change_leaf(
        &mut self,
        leaf: &mut Leaf,
        len: u64,
        ends: Ends,
        patch: &Patch<'_>,
    ) -> Vec<Entry> {
        *self.bytes -= leaf.size();
        let old = leaf.elements();
        let mut more = Vec::new();
        if self.order.fits_leaf(patch.bytes_after(), len as usize) {
            leaf.splice(patch.from, patch.to, patch.new);
        } else {
            let growth = match ends {
                Ends { last: true, .. } if patch.to == old.len() => Growth::Back,
                Ends { first: true, .. } if patch.from == 0 => Growth::Front,
                Ends { .. } => Growth::Inside,
            };
            let bytes = [&old[..patch.from], patch.new[0], patch.new[1], &old[patch.to..]].concat();
            let mut leaves = into_leaves(self.order, &bytes, patch.from, growth).into_iter();
            if let Some(Entry { below: Below::Leaf(first), .. }) = leaves.next() {
                *leaf = first;
            }
            more = leaves.collect();
            *self.bytes += more.iter().map(new_size).sum::<usize>();
        }
        *self.bytes += leaf.size();
        more
    }

    /// Removes the elements `from..to` below `chunk`.
    fn cut(&mut self, chunk: &mut Arc<Chunk>, from: u64, to: u64) {
        *self.bytes -= chunk_size(chunk);
        let chunk = Arc::make_mut(chunk);
        let (mut start, mut first) = (0, None);
        for (i, entry) in chunk.iter_mut().enumerate() {
            let end = start + entry.len;
            let (from, to) = (from.max(start), to.min(end));
            if from < to {
                first.get_or_insert(i);
                if to - from < entry.len {
                    match &mut entry.below {
                        Below::Leaf(leaf) => self.cut_leaf(leaf, from - start, to - start),
                        Below::Chunk(below) => self.cut(below, from - start, to - start),
                    }
                }
                entry.len -= to - from;
            }
            start = end;
        }
        chunk.retain(|entry| {
            if entry.len == 0 {
                *self.bytes -= entry.below.size();
            }
            entry.len > 0
        });
        let first = first.unwrap_or(0);
        self.join(chunk, first + 1);
        self.join(chunk, first);
        trim(chunk);
        *self.bytes += chunk_size(chunk);
    }

    fn cut_leaf(&mut self, leaf: &mut Leaf, from: u64, to: u64) {
        *self.bytes -= leaf.size();
        let count = (to - from) as usize;
        let mut cut = spans(leaf.elements()).skip(from as usize).take(count);
        if let Some(first) = cut.next() {
            let last = cut.last().unwrap_or(first);
            leaf.splice(first.from, last.to, [&[]; 2]);
        }
        *self.bytes += leaf.size();
    }

    /// Removes an empty entry; joins a small one with a neighbour that has room for it.
    fn join(&mut self, chunk: &mut Chunk, at: usize) {
        let Some(entry) = chunk.get(at) else { return };
        if entry.len == 0 {
            *self.bytes -= entry.below.size();
            chunk.remove(at);
            return;
        }
        let (size, max) = fill(self.order, &entry.below);
        if !is_small(size, max) {
            return;
        }
        let has_room = |other: Option<&Entry>| {
            other.is_some_and(|other| fill(self.order, &other.below).0 + size <= max / 4 * 3)
        };
        if at > 0 && has_room(chunk.get(at - 1)) {
            self.merge(chunk, at - 1);
        } else if has_room(chunk.get(at + 1)) {
            self.merge(chunk, at);
        }
    }

    /// Merges an entry with the one behind it.
    fn merge(&mut self, chunk: &mut Chunk, at: usize) {
        let right = chunk.remove(at + 1);
        let left = &mut chunk[at];
        left.len += right.len;
        match (&mut left.below, right.below) {
            (Below::Leaf(left), Below::Leaf(right)) => {
                *self.bytes -= left.size() + right.size();
                *left = Leaf::new(&[left.elements(), right.elements()]);
                *self.bytes += left.size();
            }
            (Below::Chunk(left), Below::Chunk(below)) => {
                *self.bytes -= chunk_size(left) + chunk_size(&below);
                let mut moved = Arc::unwrap_or_clone(below);
                if let Some(first) = moved.first_mut() {
                    first.mark = right.mark;
                }
                let left = Arc::make_mut(left);
                insert(left, left.len(), moved);
                *self.bytes += chunk_size(left);
            }
            (Below::Leaf(_), Below::Chunk(_)) | (Below::Chunk(_), Below::Leaf(_)) => {
                unreachable!("all leaves have the same depth")
            }
        }
    }

    /// Frees leaves at the end of a chunk, and returns how many elements they had.
    fn free(&mut self, chunk: &mut Chunk, parts: &mut usize) -> u64 {
        let mut freed = 0;
        while *parts > 0
            && let Some(last) = chunk.last_mut()
        {
            if let Below::Chunk(below) = &mut last.below
                && let Some(below) = Arc::get_mut(below)
            {
                let count = self.free(below, parts);
                last.len -= count;
                freed += count;
                if !below.is_empty() {
                    break;
                }
            }
            freed += last.len;
            // A subtree that a clone shares is not freed, but adding up its size takes time too.
            let size = last.below.size();
            *self.bytes -= size;
            *parts = parts.saturating_sub(1 + size / SHARED_PART_BYTES);
            chunk.pop();
        }
        freed
    }
}

/// Whether a leaf or chunk of this size is joined with a neighbour that has room.
fn is_small(size: usize, max: usize) -> bool {
    size < max / 4
}

/// How much a subtree's uppermost part has of what it may have.
fn fill(order: &Order, below: &Below) -> (usize, usize) {
    match below {
        Below::Leaf(leaf) => (leaf.elements().len(), order.leaf_bytes_max()),
        Below::Chunk(chunk) => (chunk.len(), CHUNK_ENTRIES_MAX),
    }
}
