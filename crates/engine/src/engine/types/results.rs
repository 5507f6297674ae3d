//! Builds the collections that commands store, and predicts the memory for that.

use super::selection::Extent;
use crate::engine::{Full, Working};
use crate::limits::commands::{BUILT_ELEMENT_BYTES, SELECTED_COPIES};
use values::{Collection, Edits, Hint, Kind};

/// What the memory for the result of a command depends on, beside its elements.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) struct Results {
    /// How often the elements of a stored result are copied for the log and replicas.
    pub(in crate::engine) record_copies: usize,
    /// Whether the command is a read that measures a stored result for a transaction.
    pub(in crate::engine) is_forecast: bool,
}

impl Results {
    /// What [`built`] takes.
    pub(super) fn building_bytes(self, kind: Kind, Extent { len, bytes }: Extent) -> usize {
        // Each element has its length before it, and leaves are not full.
        let stored = (bytes + 2 * len) / 8 * 9;
        let building = match kind {
            Kind::List => stored,
            Kind::Sorted => 2 * stored + len * BUILT_ELEMENT_BYTES,
            _ => stored + len * BUILT_ELEMENT_BYTES,
        };
        building + self.record_copies * (bytes + len)
    }

    /// What [`collected`] takes for members with these names. The edits and the list of their
    /// elements are needed beside the result.
    pub(super) fn collected_bytes(self, Extent { len, bytes }: Extent) -> usize {
        let members = Extent { len, bytes: bytes + len * size_of::<f64>() };
        members.bytes + len * (4 + size_of::<&[u8]>()) + self.building_bytes(Kind::Sorted, members)
    }

    /// The memory that must be available before a read selects these elements for a reply, each
    /// with `more` bytes of numbers. A forecast must not evict for a result that it will refuse.
    pub(super) fn required_for_reply(self, all: Extent, more: usize) -> usize {
        match self.is_forecast {
            true => {
                SELECTED_COPIES as usize * all.reply_bytes(0) + 2 * BUILT_ELEMENT_BYTES * all.len
            }
            false => all.reply_bytes(more),
        }
    }
}

/// Builds the collection that a command stores. That ends its reservation, since the store counts
/// the result.
pub(super) fn built(
    kind: Kind,
    elements: Vec<&[u8]>,
    seed: u64,
    mut working: Working,
) -> Result<Collection, Full> {
    working.add(working.results.building_bytes(kind, Extent::of(elements.iter().copied())))?;
    let new = Collection::from_elements(kind, &elements, seed);
    drop(elements);
    Ok(new)
}

/// A sorted set of these scores and members.
pub(super) fn collected<'a>(
    seed: u64,
    members: impl Iterator<Item = (f64, &'a [u8])> + Clone,
    working: &mut Working,
) -> Result<Collection, Full> {
    let names = members.clone().map(|(_, name)| name);
    // Each member is copied once more while it is inserted.
    let longest = names.clone().map(<[u8]>::len).max().unwrap_or(0);
    working.add(longest + working.results.collected_bytes(Extent::of(names)))?;
    let (mut result, mut edits) = (Collection::new(Kind::Sorted, seed), Edits::new());
    members.for_each(|(score, name)| edits.score(name, score));
    result.apply_all(edits.bytes(), Hint::default(), seed);
    Ok(result)
}
