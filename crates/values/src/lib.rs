//! Collections in memory: lists, sets, sorted sets, hashes, streams, JSON documents and Bloom
//! filters. A small one is a run of packed bytes, a large one has memory of its own. All changes
//! are [`Edits`], which the log and replicas repeat. Knows no key, lock, command or clock.

mod buffer;
mod collection;
mod compaction;
mod edits;
mod element;
mod large;
mod limits;
mod outline;
mod rewrite;
mod run;
mod sequence;
pub mod stream;
mod text;
mod view;

pub use buffer::{TEXT_HEAD_BYTES, adoption_bytes};
pub use collection::Collection;
pub use compaction::{Census, Compactor, Cursor};
pub use edits::each_edit;
pub use edits::{Edit, Edits, EditsError, Hint, decode};
pub use element::{Field, Member, field, member, score_bytes};
pub use large::Large;
pub use limits::{PACKED_BYTES_MAX, PACKED_ELEMENTS_MAX};
pub use outline::{Mark, Outline};
pub use rewrite::edit_run;
pub use run::Packed;
pub use text::Replacements;
pub use view::{Back, Iter, View};

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Kind {
    /// Values in the order of their places.
    List = 1,
    /// Distinct members.
    Set = 2,
    /// Distinct members, ordered by score and then by their bytes.
    Sorted = 3,
    /// Fields with values, and perhaps deadlines.
    Hash = 4,
    /// Entries in the order of their IDs, with consumer groups.
    Stream = 5,
    /// One element: the text of a JSON document.
    Json = 6,
    /// One element: the bytes of a Bloom filter. It is large at any size.
    Bloom = 7,
}

impl Kind {
    /// The type with this number.
    pub fn from_number(number: u8) -> Option<Kind> {
        [Kind::List, Kind::Set, Kind::Sorted, Kind::Hash, Kind::Stream, Kind::Json, Kind::Bloom]
            .into_iter()
            .find(|kind| *kind as u8 == number)
    }

    /// Whether a value is a single element, which changes by [`Replacements`].
    #[inline]
    pub fn is_buffer(self) -> bool {
        matches!(self, Kind::Json | Kind::Bloom)
    }

    /// Name as TYPE returns it.
    pub fn name(self) -> &'static str {
        match self {
            Kind::List => "list",
            Kind::Set => "set",
            Kind::Sorted => "zset",
            Kind::Hash => "hash",
            Kind::Stream => "stream",
            Kind::Json => "ReJSON-RL",
            Kind::Bloom => "MBbloom--",
        }
    }
}
